//! The `show resolvers` command.

use super::{Call, Command, Outcome};
use haproxy_cfg_parser::model::Level;
use std::fmt::Write;
use std::sync::atomic::Ordering;

pub(in super::super) const RESOLVERS: Command = Command {
    words: &["show", "resolvers"],
    usage: "show resolvers [id]",
    doc: "dump counters from all resolvers section and associated name servers",
    level: Level::User,
    run: resolvers,
};

fn resolvers(call: &Call<'_>) -> Outcome {
    let requested = call.arg(0);
    let known = |name: &str| call.plan.resolvers.iter().any(|section| section.config.name == name);
    if !requested.is_empty() && !known(requested) {
        return Outcome::Error("Can't find that resolvers section".into());
    }

    let mut out = String::new();
    for section in &call.plan.resolvers {
        if !requested.is_empty() && section.config.name != requested {
            continue;
        }
        // Writing to a string cannot fail.
        let _ = writeln!(out, "Resolvers section {}", section.config.name);
        for server in section.nameservers.iter() {
            let _ = writeln!(out, " nameserver {}:", server.name);
            for (name, counter) in server.counters.all() {
                let _ = writeln!(out, "  {:<12} {}", format!("{name}:"), counter.load(Ordering::Relaxed));
            }
        }
    }
    Outcome::Dump(out)
}
