//! The `show stat` command.

use super::{Call, Command, Outcome};
use crate::stats::{RowFilter, Style, Walk, print_resolvers, stream_stat};
use haproxy_cfg_parser::model::Level;

pub(in super::super) const STAT: Command = Command {
    words: &["show", "stat"],
    usage: "show stat [desc|json|no-maint|typed|up]*",
    doc: "report counters for each proxy and server",
    level: Level::User,
    run: |call| stat(call).into(),
};

fn stat(call: &Call<'_>) -> Result<Outcome, String> {
    let mut filter = RowFilter::default();
    let (args, resolvers) = match call.args {
        [domain, name, rest @ ..] if domain == "domain" && name == "resolvers" => (rest, true),
        [domain, name, rest @ ..] if domain == "domain" && name == "proxy" => (rest, false),
        [domain, ..] if domain == "domain" => return Err("Invalid statistics domain.".into()),
        args => (args, false),
    };

    let mut words = args;
    let mut proxy_name = None;
    // Optional filter of three arguments: proxy ID or name, bitmask of row types, and server ID. In
    // each, -1 selects all.
    if let [proxy, kinds, server, rest @ ..] = args
        && !resolvers
        && let (Ok(kinds), Ok(server)) = (kinds.parse::<i64>(), server.parse::<i64>())
    {
        filter.proxy = match proxy.parse::<i64>() {
            Ok(id) => u32::try_from(id).ok().filter(|id| *id > 0),
            Err(_) => {
                if !proxy.starts_with('#') {
                    proxy_name = Some(proxy);
                }
                Some(call.proxy_id(proxy).ok_or("No such proxy.")?)
            }
        };
        filter.kinds = u32::try_from(kinds).unwrap_or(u32::MAX);
        filter.server = u32::try_from(server).ok();
        words = rest;
    }

    let has = |word: &str| words.iter().any(|arg| arg == word);
    filter.up = has("up");
    filter.no_maint = has("no-maint");
    let style = Style {
        typed: has("typed"),
        json: has("json"),
        desc: has("desc"),
        float: false,
        private: call.level > Level::User,
    };
    if resolvers {
        return Ok(Outcome::Dump(print_resolvers(call.plan, style)));
    }

    let plan = call.context.active_plan.plan();
    let walk = match proxy_name {
        Some(name) => Walk::of_proxy(&plan, name),
        None => Walk::new(&plan),
    };
    Ok(Outcome::Chunks(stream_stat(
        plan,
        walk.narrowed_to(filter),
        call.totals.cloned().unwrap_or_default(),
        style,
        move |row| filter.wants(row),
    )))
}
