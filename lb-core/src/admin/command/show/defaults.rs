//! The `show defaults` command.

use super::{Call, Command, Level, Outcome};

pub(in super::super) const DEFAULTS: Command = Command {
    words: &["show", "defaults"],
    usage: "show defaults",
    doc: "list all proxies defaults sections",
    level: Level::User,
    run: defaults,
};

/// Lists the named `defaults` sections, which are the only ones that `add backend` can use.
fn defaults(call: &Call<'_>) -> Outcome {
    let names = call.plan.config.defaults.iter().map(|known| format!("{}\n", known.name));
    Outcome::Dump(format!("# name\n{}", names.collect::<String>()))
}
