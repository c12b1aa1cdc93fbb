//! Applies the preprocessor directives of a configuration or SPOE file (manual 2.4).

use crate::Severity;
use crate::context::{Args, Cx};
use crate::directive::{self, Blocks, Branch};
use crate::lex::Word;

/// Processes a preprocessor directive such as `.if`. Returns true if the line was consumed.
pub(crate) fn preprocessor_directive(cx: &mut Cx<'_>, blocks: &mut Blocks, words: &[Word<'_>]) -> bool {
    let args = Args::new(words);
    let name = args.get(0);
    let rest = args.rest(1).join(" ");
    let here = cx.location_prefix();
    if matches!(name, ".else" | ".endif") && args.has(1) {
        let text = format!("{here}: Unexpected argument '{}' for '{name}'.", args.get(1));
        cx.alert_word(&args, 1, text);
        return true;
    }
    match name {
        ".if" => {
            if blocks.is_full() {
                cx.alert(format!("{here}: too many nested '.if', max is {}.", directive::MAX_DEPTH));
            }
            let branch = match blocks.active() {
                true if evaluate_if(cx, name, &rest) => Branch::Taken,
                true => Branch::Waiting,
                false => Branch::Done,
            };
            blocks.open(branch);
        }
        ".elif" => match blocks.innermost() {
            Some((_, true)) => cx.alert(format!("{here}: '.elif' after '.else' is not permitted.")),
            None => cx.alert(format!("{here}: lone '.elif' with no matching '.if'.")),
            Some((branch @ Branch::Taken, _)) => *branch = Branch::Done,
            Some((Branch::Done, _)) => {}
            Some((branch, _)) => {
                if evaluate_if(cx, name, &rest) {
                    *branch = Branch::Taken;
                }
            }
        },
        ".else" => match blocks.innermost() {
            Some((_, true)) => cx.alert(format!("{here}: '.else' after '.else' is not permitted.")),
            None => cx.alert(format!("{here}: lone '.else' with no matching '.if'.")),
            Some((branch, seen)) => {
                *seen = true;
                *branch = if *branch == Branch::Waiting { Branch::Taken } else { Branch::Done };
            }
        },
        ".endif" => {
            if !blocks.close() {
                cx.alert(format!("{here}: lone '.endif' with no matching '.if'."));
            }
        }
        ".alert" | ".warning" | ".notice" | ".diag" => {
            if blocks.active() && args.has(2) {
                let text = format!(
                    "{here}: Unexpected argument '{}' for '{name}'. Use quotes if the message should contain spaces.",
                    args.get(2)
                );
                cx.alert_word(&args, 2, text);
            } else if blocks.active() {
                let severity = match name {
                    ".alert" => Severity::Alert,
                    ".warning" => Severity::Warning,
                    ".notice" => Severity::Notice,
                    _ => Severity::Diag,
                };
                cx.report(severity, None, format!("{here}: '{rest}'."));
            }
        }
        _ if !blocks.active() => {}
        _ => cx.alert_word(&args, 0, format!("{here}: unknown directive '{name}'.")),
    }
    true
}

fn evaluate_if(cx: &mut Cx<'_>, name: &str, text: &str) -> bool {
    match directive::evaluate(text, cx.world, &cx.env) {
        Ok(answer) => answer,
        Err(error) => {
            let here = cx.location_prefix();
            let column = error.at + name.len() + 1;
            cx.alert(format!(
                "{here}: {} in '{name}' at position {}:\n  {name} {text}\n  {}^",
                error.reason,
                error.at + 1,
                " ".repeat(column)
            ));
            false
        }
    }
}
