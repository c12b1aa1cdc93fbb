//! The subcommands of `lb cluster`.

mod address;
mod import;
mod init;
mod join;
mod keygen;
mod moves;
mod orders;
mod push;
mod start;
mod status;

use super::errors::report;
use crate::cli::Fallible;
use crate::cli::message::{fail, show};
use crate::cli::suggest::closest;
use lb_cluster::status::OPERATOR_COMMANDS;

/// The line of a subcommand in the help and the manual page.
pub(super) struct Description {
    pub(super) name: &'static str,
    /// The arguments, as the manual page shows them.
    pub(super) synopsis: &'static str,
    pub(super) summary: &'static str,
}

/// A subcommand that does more than send the runtime command of its name.
struct Subcommand {
    name: &'static str,
    synopsis: &'static str,
    summary: &'static str,
    usage: &'static str,
    run: fn(&[String]) -> Fallible<u8>,
    /// The exit code after an error.
    failure_code: u8,
}

const SUBCOMMANDS: &[Subcommand] = &[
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
        synopsis: "[<options>] [<node>] [<vip>]",
        summary: "move the VIPs to the given node, or off this one",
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
        synopsis: "<keepalived.conf>...",
        summary: "convert a keepalived configuration",
        usage: import::USAGE,
        run: |words| print(import::run(words)),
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

    let (name, arguments) = match words.split_first() {
        Some((name, arguments)) => (name.as_str(), arguments),
        None => ("", words),
    };
    let finish = |usage: &str, failure_code, run: &dyn Fn() -> Fallible<u8>| {
        if wants_help {
            show(usage);
            return 0;
        }
        run().unwrap_or_else(|error| report(error, &format!("cluster {name}"), usage, failure_code))
    };

    if let Some(command) = SUBCOMMANDS.iter().find(|command| command.name == name) {
        return finish(command.usage, command.failure_code, &|| (command.run)(arguments));
    }
    if let Some(command) = OPERATOR_COMMANDS.iter().find(|command| command.name() == name) {
        return finish(&orders::usage(command), 1, &|| orders::forward(command, arguments));
    }
    if !wants_help {
        return fail(unknown_command(name), 1);
    }
    let list: String = descriptions()
        .iter()
        .map(|command| format!("    {:13}{}\n", command.name, command.summary))
        .collect();
    show(&format!("Usage: lb cluster COMMAND [--help]\n\n{list}"));
    0
}

/// Lists [`SUBCOMMANDS`], and then the other runtime commands that start with `cluster`.
pub(super) fn descriptions() -> Vec<Description> {
    let mut all = Vec::new();
    for &Subcommand { name, synopsis, summary, .. } in SUBCOMMANDS {
        all.push(Description { name, synopsis, summary });
    }
    for command in OPERATOR_COMMANDS {
        let name = command.name();
        if SUBCOMMANDS.iter().all(|own| own.name != name) {
            all.push(Description { name, synopsis: command.synopsis(), summary: command.summary() });
        }
    }
    all
}

fn unknown_command(word: &str) -> String {
    let names: Vec<&str> = descriptions().iter().map(|command| command.name).collect();
    let hint =
        closest(word, &names).map(|name| format!(" Did you mean 'lb cluster {name}'?")).unwrap_or_default();
    format!("'{word}' is not a command of 'lb cluster'.{hint}\nSee 'lb cluster --help'.")
}

/// Prints the output of a subcommand, and returns the exit code.
fn print(result: Fallible<String>) -> Fallible<u8> {
    show(&result?);
    Ok(0)
}
