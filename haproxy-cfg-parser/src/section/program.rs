//! `program` sections (manual 3.6 of versions up to 3.2).

use super::modifier::Modifier;
use crate::context::{Args, Cx};
use crate::model::Program;
use crate::{Diagnostic, Severity};

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let allowed = cx.config.uses.first(|word| word.name == "expose-deprecated-directives").is_some();
    // Warn that `program` sections are deprecated, but only at the first one.
    if !name.is_empty() && !allowed && cx.config.programs.is_empty() {
        let text = format!(
            "{}: The 'program' section is deprecated and will be eventually removed, it can be still allowed by setting \
             'expose-deprecated-directives' keyword in the 'global' section defined before any 'program' section. Please, \
             consider to use a process manager instead of 'program' section, such as sysvinit, systemd, supervisord or s6.",
            cx.location_prefix()
        );
        cx.report(Severity::Warning, None, text);
    }
    let place = cx.place.clone();
    cx.config.programs.push(Program { name: name.to_owned(), place, ..Program::default() });
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut Program)) {
    if let Some(program) = cx.config.programs.last_mut() {
        update(program);
    }
}

/// Parses `command PROGRAM ARGUMENTS`.
pub(crate) fn command(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if require_argument(cx, args, "a command with optional arguments separated in words") {
        let words = args.bytes(1);
        update_section(cx, |program| program.command = words);
    }
}

/// Parses `user NAME` and `group NAME`.
pub(crate) fn identity(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(0);
    if cx.reject_extra_args(args, 1) || !require_argument(cx, args, &format!("a {word} name")) {
        return;
    }
    let name = Some(args.get(1).to_owned());
    update_section(cx, |program| match word {
        "user" => program.user = name,
        _ => program.group = name,
    });
}

/// Parses `option start-on-reload`.
pub(crate) fn option(cx: &mut Cx<'_>, modifier: &mut Modifier, args: &Args<'_>) {
    let kept = *modifier == Modifier::No;
    match args.get(1) {
        "start-on-reload" => {
            if !cx.reject_extra_args_for(args, 2, 1) {
                update_section(cx, |program| program.kept_on_reload = kept);
            }
        }
        "" => {
            require_argument(cx, args, "an option name");
        }
        other => cx.error(args, 1, format!("unknown option '{other}'.")),
    }
}

fn require_argument(cx: &mut Cx<'_>, args: &Args<'_>, expected: &str) -> bool {
    let is_present = !args.get(1).is_empty();
    if !is_present {
        let text = format!("{}: '{}' expects {expected}.", cx.location_prefix(), args.get(0));
        cx.alert_word(args, 0, text);
    }
    is_present
}

/// Reports `program` sections that have no `command`.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let incomplete = cx
        .config
        .programs
        .iter()
        .filter(|program| program.command.is_empty() && !cx.invalid_sections.contains(&program.place));
    let diagnostic = |program: &Program| {
        Diagnostic::new(
            Severity::Alert,
            Some(program.place.clone()),
            format!("The program section '{}' lacks a command to launch.", program.name),
        )
    };
    incomplete.map(diagnostic).collect()
}
