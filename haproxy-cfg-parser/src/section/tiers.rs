//! Parses the keywords for priority tiers, zones and the panic threshold, which are lb extensions.

use super::draft::Draft;
use super::proxy::verbatim;
use super::server::set;
use crate::ByteString;
use crate::context::{Args, Cx};
use crate::model::ServerLine;
use crate::setting::{self, Kind, Percent, Zone};

const ZONE_SYNTAX: &str = "a name of 1 to 63 letters, digits, '-', '_' and '.'";

/// Parses the global `zone NAME [nodes NODE...]`.
pub(crate) fn node_zone(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if Zone::parse(args.get(1)).is_none() {
        cx.error(args, 1, format!("'zone' expects {ZONE_SYNTAX}, other than 'auto'."));
        return;
    }
    if args.has(2) && (args.get(2) != "nodes" || !args.has(3)) {
        cx.error(args, 2, "'zone' expects only 'nodes' and a list of node names after the zone.");
        return;
    }

    if let Some(conflict) = zone_conflict(cx, &args.bytes(3)) {
        cx.error(args, 0, format!("'zone' : {conflict}."));
    }
}

/// Returns the reason why a `zone` line for `nodes` contradicts an earlier one, if it does.
fn zone_conflict(cx: &Cx<'_>, nodes: &[ByteString]) -> Option<String> {
    // The last stored line is the current one.
    for earlier in cx.config.global.all(setting::NODE_ZONE).rev().skip(1) {
        let listed = earlier.get(2..).unwrap_or_default();
        if listed.is_empty() && nodes.is_empty() {
            return Some("only one line may omit 'nodes'".to_owned());
        }
        if let Some(node) = nodes.iter().find(|node| listed.contains(node)) {
            return Some(format!("node '{}' already has a zone", node.display()));
        }
    }
    None
}

/// Parses `spill-threshold` and `panic-threshold`.
pub(crate) fn threshold(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if Percent::parse(args.get(1)).is_none() {
        cx.error(args, 1, format!("'{}' expects a percentage from 0 to 100.", args.get(0)));
    } else if !cx.reject_extra_args(args, 1) {
        verbatim::store_verbatim(cx, draft, args);
    }
}

/// Parses `spill-when-full on|off`.
pub(crate) fn when_full(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !matches!(args.get(1), "on" | "off") {
        cx.error(args, 1, "'spill-when-full' expects 'on' or 'off'.");
    } else if !cx.reject_extra_args(args, 1) {
        verbatim::store_verbatim(cx, draft, args);
    }
}

pub(crate) fn server_tier(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    if value != "auto" && value.parse::<u16>().is_err() {
        return Err(format!("'{name}' expects 'auto' or a number from 0 to 65535"));
    }
    set::store_verbatim(cx, server, name, value)
}

pub(crate) fn server_zone(
    cx: &mut Cx<'_>,
    server: &mut ServerLine,
    name: &'static str,
    value: &str,
) -> Result<(), String> {
    if value != "auto" && Zone::parse(value).is_none() {
        return Err(format!("'{name}' expects 'auto' or {ZONE_SYNTAX}"));
    }
    set::store_verbatim(cx, server, name, value)
}
