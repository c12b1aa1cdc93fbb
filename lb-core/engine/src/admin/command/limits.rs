//! The `set maxconn frontend`, `set maxconn global` and `set rate-limit` commands.

use super::{Call, Command, Outcome, ids};
use haproxy_cfg_parser::model::{Level, Mode};
use lb_wire::change::Change;

pub(super) const FRONTEND: Command = Command {
    words: &["set", "maxconn", "frontend"],
    usage: "set maxconn frontend <frontend> <value>",
    doc: "change a frontend's maxconn setting",
    level: Level::Admin,
    run: frontend,
};

pub(super) const GLOBAL: Command = Command {
    words: &["set", "maxconn", "global"],
    usage: "set maxconn global <value>",
    doc: "change the per-process maxconn setting",
    level: Level::Admin,
    run: global,
};

pub(super) const RATE: Command = Command {
    words: &["set", "rate-limit"],
    usage: "set rate-limit <setting> <value>",
    doc: "change a rate limiting value",
    level: Level::Admin,
    run: rate,
};

fn rate(call: &Call<'_>) -> Outcome {
    let sessions = match (call.arg(0), call.arg(1)) {
        ("connections", "global") => false,
        ("sessions", "global") => true,
        _ => {
            return Outcome::Error(
                "'set rate-limit' only supports :\n\
                 \x20  - 'connections global' to set the per-process maximum connection rate\n\
                 \x20  - 'sessions global' to set the per-process maximum session rate\n\
                 \x20  - 'ssl-sessions global' to set the per-process maximum SSL session rate\n\
                 \x20  - 'http-compression global' to set the per-process maximum compression speed in kB/s"
                    .into(),
            );
        }
    };
    match call.arg(2).parse() {
        Ok(max) => Outcome::Change(Change::RateLimit { sessions, max }),
        Err(_) => Outcome::Error("Expects an integer value.".into()),
    }
}

fn frontend(call: &Call<'_>) -> Outcome {
    let name = &ids::frontend_name(call.plan, call.arg(0));
    if name.is_empty() {
        return Outcome::Error("A frontend name is expected.".into());
    }
    if call.plan.frontend_named(name).is_none() {
        return Outcome::Error("No such frontend.".into());
    }

    // The file descriptors of UDP sessions are reserved for the configured limit.
    let udp = call.plan.sections_named(name).find(|proxy| proxy.mode == Mode::UDP);
    let reserved = udp.and_then(|proxy| proxy.maxconn);
    match call.arg(1).parse() {
        Ok(maxconn) if reserved.is_some_and(|reserved| !(1..=reserved).contains(&u64::from(maxconn))) => {
            Outcome::Error("The value must be between 1 and the 'maxconn' of the 'udp-lb' section.".into())
        }
        Ok(maxconn) => Outcome::Change(Change::FrontendMaxconn { frontend: name.clone(), maxconn }),
        Err(_) => Outcome::Error("Integer value expected.".into()),
    }
}

fn global(call: &Call<'_>) -> Outcome {
    let hard = call.context.process.hard_maxconn.load(std::sync::atomic::Ordering::Relaxed);
    match call.arg(0).parse() {
        Err(_) => Outcome::Error("Expects an integer value.".into()),
        // Reject values above the `maxconn` in effect at startup, because the file descriptor limit was
        // sized for that value.
        Ok(maxconn) if maxconn > hard => Outcome::Error("Value out of range.".into()),
        // 0 restores the startup value.
        Ok(0) => Outcome::Change(Change::GlobalMaxconn { maxconn: hard }),
        Ok(maxconn) => Outcome::Change(Change::GlobalMaxconn { maxconn }),
    }
}
