//! The subcommands of `lb cluster`.

use super::{init, join, keygen, push, status};
use crate::client::{Fallible, fail};
use crate::message::Messages;
use crate::show;

struct Subcommand {
    name: &'static str,
    summary: &'static str,
    usage: &'static str,
    run: fn(&[String]) -> Fallible<u8>,
    /// The exit code after an error.
    failure: u8,
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand { name: "init", summary: "make this machine the first node of a cluster", usage: init::USAGE, run: init::run, failure: 1 },
    Subcommand { name: "invite", summary: "create the token for another node", usage: join::INVITE_USAGE, run: join::invite, failure: 1 },
    Subcommand { name: "join", summary: "join a cluster with a token", usage: join::USAGE, run: join::run, failure: 1 },
    Subcommand { name: "status", summary: "show the nodes, the VIPs and any problems", usage: status::USAGE, run: status::run, failure: 3 },
    Subcommand { name: "push", summary: "load a configuration on all nodes", usage: push::USAGE, run: push::run, failure: 1 },
    Subcommand { name: "history", summary: "list the recent versions of the configuration", usage: push::history::USAGE, run: push::history::run, failure: 1 },
    Subcommand { name: "rollback", summary: "return to an earlier version", usage: push::history::ROLLBACK_USAGE, run: push::history::rollback, failure: 1 },
];

/// Runs the subcommand in `words`, the arguments after `cluster`.
pub(crate) fn run(words: &[String]) -> u8 {
    let wants_help = words.is_empty()
        || words == ["help"]
        || words.iter().any(|word| matches!(word.as_str(), "--help" | "-h"));
    match SUBCOMMANDS.iter().find(|known| words.first().is_some_and(|word| word == known.name)) {
        Some(known) if wants_help => show(known.usage),
        Some(known) => return (known.run)(&words[1..]).unwrap_or_else(|error| fail(error, known.failure)),
        None if wants_help => {
            let list: String =
                SUBCOMMANDS.iter().map(|known| format!("    {:10}{}\n", known.name, known.summary)).collect();
            show(&format!("Usage: lb cluster COMMAND [--help]\n\n{list}\n{}", keygen::USAGE));
        }
        None => match keygen::command(words) {
            Ok(text) => show(&text),
            Err(text) => {
                Messages::default().alert(&text);
                return 1;
            }
        },
    }
    0
}
