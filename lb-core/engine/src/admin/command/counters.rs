//! The `clear counters` command.

use super::server::server_arg;
use super::{Call, Command, Outcome};
use haproxy_cfg_parser::model::Level;
use lb_wire::change::Change;

pub(super) const CLEAR: Command = Command {
    words: &["clear", "counters"],
    usage: "clear counters [all|server <bk>/<srv> [force]]",
    doc: "clear max statistics counters (or all, or one server's)",
    level: Level::Operator,
    run: |call| clear(call).into(),
};

fn clear(call: &Call<'_>) -> Result<Outcome, String> {
    let word = call.arg(0);
    if matches!(word, "all" | "server") && call.level < Level::Admin {
        return Err("Permission denied".into());
    }
    if word == "server" {
        // `<backend>/<server>` follows the `server` keyword. lb's counters are never in shared memory, so
        // clearing them does not depend on `force`.
        let args = call.args.get(1..).unwrap_or_default();
        let (backend, server, _) = server_arg(&Call { args, ..*call })?;
        return Ok(Outcome::ChangeWithMessage(
            Change::ClearServer { backend, server },
            "Server counters cleared.".into(),
        ));
    }
    Ok(Outcome::Change(Change::ClearCounters { all: word == "all" }))
}
