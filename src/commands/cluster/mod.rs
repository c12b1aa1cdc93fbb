//! The subcommands of `lb cluster`.

mod address;
mod import;
mod init;
mod join;
mod keygen;
mod orders;
mod push;
mod start;
mod status;

use super::errors::report;
use crate::cli::Fallible;
use crate::cli::message::{fail, show};
use crate::cli::suggest::closest;

pub(super) struct Subcommand {
    pub(super) name: &'static str,
    /// The arguments, as the manual page shows them.
    pub(super) synopsis: &'static str,
    pub(super) summary: &'static str,
    usage: &'static str,
    run: fn(&[String]) -> Fallible<u8>,
    /// The exit code after an error.
    failure_code: u8,
}

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "init",
        synopsis: "[<options>] --vip <ip>...",
        summary: "make this machine the first node of a cluster",
        usage: init::USAGE,
        run: init::run,
        failure_code: 1,
    },
    Subcommand {
        name: "invite",
        synopsis: "[<options>] <name>",
        summary: "create the token for another node",
        usage: join::INVITE_USAGE,
        run: join::invite,
        failure_code: 1,
    },
    Subcommand {
        name: "join",
        synopsis: "[<options>] <token>",
        summary: "join a cluster with a token",
        usage: join::USAGE,
        run: join::run,
        failure_code: 1,
    },
    Subcommand {
        name: "status",
        synopsis: "[<options>]",
        summary: "show the nodes, the VIPs and any problems",
        usage: status::USAGE,
        run: status::run,
        failure_code: 3,
    },
    Subcommand {
        name: "maintenance",
        synopsis: "[<options>] on|off [<node>]",
        summary: "drain a node, or put it back into service",
        usage: orders::MAINTENANCE_USAGE,
        run: orders::maintenance,
        failure_code: 1,
    },
    Subcommand {
        name: "step-down",
        synopsis: "[<options>] [<vip>]",
        summary: "move this node's VIPs to another node",
        usage: orders::STEP_DOWN_USAGE,
        run: orders::step_down,
        failure_code: 1,
    },
    Subcommand {
        name: "push",
        synopsis: "[<options>] <file>",
        summary: "load a configuration on all nodes",
        usage: push::USAGE,
        run: push::run,
        failure_code: 1,
    },
    Subcommand {
        name: "store",
        synopsis: "[<options>] <name> [<part>...]",
        summary: "replace a certificate, CRL, list or map on all nodes",
        usage: push::store::USAGE,
        run: push::store::run,
        failure_code: 1,
    },
    Subcommand {
        name: "history",
        synopsis: "[<options>] [<version>]",
        summary: "list the recent versions of the configuration",
        usage: push::history::USAGE,
        run: push::history::run,
        failure_code: 1,
    },
    Subcommand {
        name: "rollback",
        synopsis: "[<options>] [<version>]",
        summary: "return to an earlier version",
        usage: push::history::ROLLBACK_USAGE,
        run: push::history::rollback,
        failure_code: 1,
    },
    Subcommand {
        name: "keygen",
        synopsis: "<dir> <node>...",
        summary: "issue node certificates",
        usage: keygen::USAGE,
        run: |words| print(keygen::command(words)),
        failure_code: 1,
    },
    Subcommand {
        name: "import",
        synopsis: "[<options>] <keepalived.conf>...",
        summary: "convert a keepalived configuration",
        usage: import::USAGE,
        run: |words| print(import::run(words, &super::client::default_file())),
        failure_code: 1,
    },
];

/// Runs the subcommand in `words`, the arguments after `cluster`.
pub(super) fn run(words: &[String]) -> u8 {
    let starts_with_help = words.first().is_some_and(|word| word == "help");
    let words = if starts_with_help { &words[1..] } else { words };
    let wants_help = starts_with_help
        || words.is_empty()
        || words.iter().any(|word| matches!(word.as_str(), "--help" | "-h"));

    match SUBCOMMANDS.iter().find(|command| words.first().is_some_and(|word| word == command.name)) {
        Some(command) if wants_help => show(command.usage),
        Some(command) => {
            let name = format!("cluster {}", command.name);
            return (command.run)(&words[1..])
                .unwrap_or_else(|error| report(error, &name, command.usage, command.failure_code));
        }
        None if wants_help => {
            let list: String = SUBCOMMANDS
                .iter()
                .map(|command| format!("    {:13}{}\n", command.name, command.summary))
                .collect();
            show(&format!("Usage: lb cluster COMMAND [--help]\n\n{list}"));
        }
        None => return fail(unknown_command(&words[0]), 1),
    }
    0
}

fn unknown_command(word: &str) -> String {
    let names: Vec<&str> = SUBCOMMANDS.iter().map(|command| command.name).collect();
    let hint =
        closest(word, &names).map(|name| format!(" Did you mean 'lb cluster {name}'?")).unwrap_or_default();
    format!("'{word}' is not a command of 'lb cluster'.{hint}\nSee 'lb cluster --help'.")
}

/// Prints the output of a subcommand, and returns the exit code.
fn print(result: Fallible<String>) -> Fallible<u8> {
    show(&result?);
    Ok(0)
}
