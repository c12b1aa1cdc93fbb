//! Evaluates the value of a `set var` command (management guide 9.3 "set var").

use super::dynamic::{message_without_location, quoted};
use super::supported;
use crate::base::sample::Sample;
use crate::model::plan::{Plan, Variables};
use crate::model::sample::VarKey;
use haproxy_cfg_parser::{Severity, Source, SystemWorld, parse, raw};

/// Evaluates the arguments after `set var <name>` as an expression, or as a log format after `fmt`.
/// Returns `None` if the result has no value.
///
/// # Errors
/// Returns HAProxy's error message.
pub fn evaluate(plan: &Plan, name: &str, words: &[String]) -> Result<Option<Sample<'static>>, String> {
    const NEITHER: &str = "Missing either 'expr', 'fmt' or expression.";
    let (keyword, words) = match words {
        [] => return Err(NEITHER.into()),
        [kind, rest @ ..] if kind == "expr" && !rest.is_empty() => ("set-var", rest),
        [kind, rest @ ..] if kind == "fmt" && !rest.is_empty() => ("set-var-fmt", rest),
        words => ("set-var", words),
    };
    if VarKey::known(name).is_none() && VarKey::is_full() {
        return Err("Too many variables.".into());
    }

    let words: Vec<String> =
        std::iter::once(name).chain(words.iter().map(String::as_str)).map(quoted).collect();
    let text = format!("global\n {keyword} {}\n", words.join(" "));
    let (mut config, parsed) = parse(&[Source::new("CLI", raw::bytes(&text))], &SystemWorld::default());
    config.environment.clone_from(&plan.config.environment);
    let (variables, compiled) = Variables::compile(&config, &SystemWorld::default());

    let unsupported = supported::check(&config);
    let mut diagnostics = parsed.iter().chain(&unsupported).chain(&compiled);
    if let Some(finding) = diagnostics.find(|finding| finding.severity == Severity::Alert) {
        // The `set var` command was parsed as a line of a `global` section. Reword the parser's error so that
        // it refers to the command instead.
        let text = message_without_location(&finding.message).replace("in the global section.", "here.");
        let keyword = format!("'{keyword}': cannot set");
        return Err(text.replace(&keyword, "'set var': cannot set"));
    }
    let exchange = plan.checks.exchange();
    Ok(variables.first(&exchange))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use crate::base::sample::Sample;
    use crate::model::sample::VarKey;
    use crate::testing::{exchange, frontend};

    #[test]
    fn process_variables_are_set_before_first_connection() {
        let text = "global\n set-var proc.one int(5)\n set-var proc.two var(proc.one),add(1)\n set-var-fmt proc.three <%[var(proc.two)]>\nlisten f\n mode http\n bind 127.0.0.1:80\n";
        let exchange = exchange(frontend(text).unwrap(), b"");
        assert_eq!(exchange.var(VarKey::parse("proc.two").unwrap()), Some(Sample::Int(6)));
        assert_eq!(exchange.var(VarKey::parse("proc.three").unwrap()), Some(Sample::str(b"<6>")));
    }
}
