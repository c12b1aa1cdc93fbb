//! `lb help`, and the reply to an unknown command.

use super::{SUBCOMMANDS, find, leaves};
use crate::cli::message::{note, show};
use crate::cli::suggest::closest;

/// Prints the help of the subcommand that `words` name, or else the list of subcommands and flags. The exit code is 0
/// even for an unknown name.
pub(super) fn run(words: &[String]) -> u8 {
    let Some(name) = words.first().filter(|word| !word.starts_with('-')) else {
        show(&overview());
        return 0;
    };
    let Some(command) = find(name) else {
        note(&unknown_command(name));
        return 0;
    };

    // Only the name of a nested subcommand is passed on. After other words, such as `--`, `--help` could be an operand.
    let mut arguments = Vec::new();
    if !(command.nested)().is_empty() {
        arguments.extend(words.get(1).cloned());
    }
    arguments.push("--help".to_owned());
    (command.run)(&arguments)
}

fn overview() -> String {
    let list: String =
        leaves().iter().map(|leaf| format!("    {:21}{}\n", leaf.name, leaf.summary)).collect();
    format!(
        "Usage: lb COMMAND [--help]\n\n{list}\nWithout a command, lb runs the proxy, with HAProxy's flags.\n{}",
        crate::cli::usage("lb")
    )
}

/// Returns the error for a first argument that is neither a subcommand nor a flag.
pub(super) fn unknown_command(word: &str) -> String {
    let hint = suggestion(word).map(|line| format!(" Did you mean 'lb {line}'?")).unwrap_or_default();
    format!("'{word}' is not a command.{hint}\nSee 'lb --help'.")
}

/// Returns the arguments that `word` probably stands for: a subcommand, a nested one, a flag or a file.
fn suggestion(word: &str) -> Option<String> {
    match word {
        "tap" => return Some("ctl tap".to_owned()),
        "check" | "validate" => return Some("-c".to_owned()),
        _ if word.ends_with(".cfg") => return Some(format!("-f {word}")),
        _ => {}
    }

    let mut names: Vec<&str> = SUBCOMMANDS.iter().map(|command| command.name).collect();
    names.extend(SUBCOMMANDS.iter().flat_map(|group| (group.nested)()).map(|command| command.name));
    names.extend(crate::cli::long_flags());
    let name = closest(word, &names)?;

    if find(name).is_some() {
        return Some(name.to_owned());
    }
    match SUBCOMMANDS.iter().find(|group| (group.nested)().iter().any(|command| command.name == name)) {
        Some(group) => Some(format!("{} {name}", group.name)),
        None => Some(format!("-{name}")),
    }
}
