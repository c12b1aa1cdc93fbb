//! `peers` sections (manual 3.5).

use super::modifier::Modifier;
use super::proxy::table;
use super::server::{self, Label};
use super::{bind, log};
use crate::context::{Args, Cx};
use crate::model::{Address, Bind, BindOptions, Host, LogTarget, Peer, Peers, Place, ServerLine};
use crate::{Diagnostic, Severity, value};
use std::collections::HashMap;

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let place = cx.place.clone();
    cx.config.peers.push(Peers {
        name: name.to_owned(),
        default_server: ServerLine::blank(place.clone()),
        place,
        disabled: false,
        bind: None,
        default_bind: BindOptions::default(),
        peers: Vec::new(),
        tables: Vec::new(),
        stick_tables: Vec::new(),
        logs: Vec::new(),
        shards: 0,
    });
}

/// Moves a field out of the current `peers` section, leaving its default value.
fn take<T: Default>(cx: &mut Cx<'_>, field: fn(&mut Peers) -> &mut T) -> T {
    cx.config.peers.last_mut().map(|peers| std::mem::take(field(peers))).unwrap_or_default()
}

fn update_section(cx: &mut Cx<'_>, update: impl FnOnce(&mut Peers)) {
    if let Some(peers) = cx.config.peers.last_mut() {
        update(peers);
    }
}

/// Parses `disabled` and `enabled`.
pub(crate) fn switch(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let disabled = args.get(0) == "disabled";
    update_section(cx, |peers| peers.disabled = disabled);
}

/// Parses `shards COUNT`.
pub(crate) fn shards(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let text = args.get(1);
    match text.parse::<i32>() {
        Ok(count) if count > 0 => update_section(cx, |peers| peers.shards = count),
        Ok(_) => cx.error(args, 1, "'shards' : expects a strictly positive integer argument"),
        Err(_) if text.is_empty() => cx.error(args, 0, "'shards' : missing value"),
        Err(_) => cx.error(args, 1, format!("'shards' : expects an integer argument, found '{text}'")),
    }
}

/// Parses `log ADDRESS FACILITY ...`.
pub(crate) fn log(cx: &mut Cx<'_>, modifier: &mut Modifier, args: &Args<'_>) {
    let mut logs: Vec<LogTarget> = take(cx, |peers| &mut peers.logs);
    log::line(cx, &mut logs, args, *modifier, false);
    update_section(cx, |peers| peers.logs = logs);
}

/// Parses `table NAME type ...`.
pub(crate) fn table(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let name = format!("{}/{}", cx.section_name, args.get(1));
    match table::table(cx, args, 2, &name) {
        Ok(table) => {
            if let Some(place) = cx.previous_declaration("table of peers", &name) {
                let text = format!(
                    "stick-table name '{}' conflicts with table declared in peers '{}' at {place}.",
                    args.get(1),
                    cx.section_name
                );
                cx.error(args, 1, text);
            }
            cx.named.insert(("table", name));
            update_section(cx, |peers| {
                peers.tables.push((args.get(1).to_owned(), args.owned(2)));
                peers.stick_tables.push(table);
            });
        }
        Err((index, text)) => cx.error(args, index, text),
    }
}

/// Parses `bind ADDRESS OPTIONS` and `default-bind OPTIONS`.
pub(crate) fn bind(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let text = args.get(1);
    let mut options = cx.config.peers.last().map(|peers| peers.default_bind.clone()).unwrap_or_default();
    if args.get(0) == "default-bind" {
        let label = format!("'default-bind {text}' in section 'peers'");
        bind::options(cx, args, 1, &label, &mut options);
        update_section(cx, |peers| peers.default_bind = options);
        return;
    }

    let Some(peers) = cx.config.peers.last() else { return };
    if peers.peers.iter().any(|peer| peer.listens) {
        cx.error(args, 0, "mixing \"peer\" and \"bind\" line is forbidden");
        return;
    }
    if let Some(Bind { place, .. }) = &peers.bind {
        let text = format!(
            "One listener per \"peers\" section is authorized but another is already configured at [{place}]."
        );
        cx.error(args, 0, text);
        return;
    }
    if text.is_empty() {
        return;
    }

    let Some(addresses) = bind::addresses(cx, args, &format!("'bind {text}'"), text) else { return };
    let has_port_range =
        |address: &Address| matches!(address, Address::Inet { ports: (low, high), .. } if low != high);
    if addresses.len() > 1 || addresses.iter().any(|(address, _)| has_port_range(address)) {
        cx.error(
                args,
                1,
                "Only one listener per \"peers\" section is authorized. Multiple listening addresses or port range are not supported.",
            );
        return;
    }
    bind::options(cx, args, 2, &format!("'bind {text}' in section 'peers'"), &mut options);
    let place = cx.place.clone();
    update_section(cx, |peers| peers.bind = Some(Bind { addresses, options, place }));
}

/// Parses `default-server OPTIONS`.
pub(crate) fn default_server(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let mut server = server_defaults(cx);
    let label = Label { place: cx.place.clone(), names: None };
    server::options(cx, args, 1, &label, &mut server, true);
    update_section(cx, |peers| peers.default_server = server);
}

fn server_defaults(cx: &Cx<'_>) -> ServerLine {
    let defaults = cx.config.peers.last().map(|peers| peers.default_server.clone());
    defaults.unwrap_or_else(|| ServerLine::blank(cx.place.clone()))
}

/// Parses `peer` and `server` lines: `NAME [ADDRESS:PORT] OPTIONS`. The local peer omits its
/// address if the section has a `bind` line.
pub(crate) fn peer(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(0);
    let name = args.get(1);
    if name.is_empty() && word == "server" {
        return;
    }

    let is_local = cx.env.get("HAPROXY_LOCALPEER") == Some(name);
    let Some(peers) = cx.config.peers.last() else { return };
    let has_bind = peers.bind.is_some();
    if has_bind && word == "peer" {
        cx.error(args, 0, "mixing \"peer\" and \"bind\" line is forbidden");
        return;
    }
    if word == "peer" && args.get(2).is_empty() {
        let text = format!("'peer {name}' : ignoring invalid peer definition (missing address:port)");
        cx.warn(args, 0, text);
        return;
    }

    let previous_declaration = if is_local {
        cx.previous_declaration("local peer", &format!("{}/{name}", cx.section_name))
    } else {
        None
    };
    if let Some(place) = previous_declaration {
        let text = format!("'{word} {name}' : local peer name already referenced at {place}. {name}");
        cx.error(args, 1, text);
        return;
    }

    let mut server = server_defaults(cx);
    server.name = name.to_owned();
    server.place = cx.place.clone();
    // If the section has a `bind` line, the local peer has no address, so its options start one word earlier.
    let omits_address = is_local && has_bind;
    let first_option = if omits_address { 2 } else { 3 };
    let address = if omits_address { Ok(None) } else { address(cx, args, is_local) };
    let Ok(address) = address else { return };
    if word == "peer" && matches!(address, Some(Address::Inet { ports: (0, 0), .. })) {
        cx.advise(args, 2, format!("'peer {name}' : the address has no port, so lb cannot connect to it."));
    }

    // HAProxy's messages print `(null)` as the section name of a remote peer.
    let owner = if is_local { name } else { "(null)" };
    let label = Label { place: cx.place.clone(), names: Some((owner, name)) };
    if !server::options(cx, args, first_option, &label, &mut server, omits_address) {
        return;
    }

    let checked = server.check.enabled || server.check.agent.enabled;
    if checked || server.init_addr.is_some() || server.resolve.resolvers.is_some() {
        let text = format!("'{word} {name}' : init_addr, resolvers, check and agent are ignored for peers.");
        cx.warn(args, 0, text);
    }
    let shards = cx.config.peers.last().map_or(0, |peers| peers.shards);
    if shards > 0 && server.shard > shards {
        let shard = std::mem::take(&mut server.shard);
        let text = format!(
            "'{word} {name}' : {shard} peer shard greater value than {shards} shards value is ignored."
        );
        cx.warn(args, 0, text);
    }

    let peer =
        Peer { name: name.to_owned(), address, listens: word == "peer", server, place: cx.place.clone() };
    update_section(cx, |peers| peers.peers.push(peer));
}

/// Parses the peer's address, if present. Returns `Err` after reporting an error.
fn address(cx: &mut Cx<'_>, args: &Args<'_>, is_local: bool) -> Result<Option<Address>, ()> {
    let word = args.get(0);
    let name = args.get(1);
    let text = args.get(2);
    if text.is_empty() {
        return Ok(None);
    }
    match value::address(text, &cx.env) {
        // Only the local peer needs a port, because it listens on this address.
        Ok(Address::Inet { ports: (0, 0), .. }) if is_local => {
            cx.error(args, 2, format!("'{word} {name}' : missing port specification in '{text}'"));
        }
        Ok(Address::Inet { host: Host::Name(host), .. }) if !cx.resolves(&host) => {
            let place = cx.place.to_string();
            let text = format!("[{place}] : 'server (null)/{name}' : invalid address: '{host}' in '{text}'");
            cx.alert_word(args, 2, text);
        }
        Ok(address) => return Ok(Some(cx.select_family(address, text))),
        Err(error) => cx.error(args, 2, format!("'{word} {name}' : {error}")),
    }
    Err(())
}

/// Checks each `peers` section. Reports a missing local peer, duplicate peer names, `shard` options that have
/// no effect, and `ssl` set on only one of `bind` and the local peer.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let Some(local) = cx.env.get("HAPROXY_LOCALPEER") else { return Vec::new() };
    let mut diagnostics = Vec::new();
    let sections =
        cx.config.peers.iter().filter(|peers| !peers.disabled && !cx.invalid_sections.contains(&peers.place));
    // Check the last section first, so that the messages appear in the same order as HAProxy's.
    for peers in sections.rev() {
        if peers.peers.iter().any(|peer| peer.name == local) {
            check_duplicate_names(peers, local, &mut diagnostics);
        }

        let mut warn = |place: &Place, message: String, help: String| {
            let place = Some(place.clone());
            let help = Some(help);
            diagnostics.push(Diagnostic { help, ..Diagnostic::new(Severity::Warning, place, message) });
        };
        let Some(local_peer) = peers.peers.iter().find(|peer| peer.name == local) else {
            let message =
                format!("Removing incomplete section 'peers {}' (no peer named '{local}').", peers.name);
            let help =
                format!("add `peer {local}` with its address, or set the local peer name with `localpeer`");
            warn(&peers.place, message, help);
            continue;
        };

        let options = peers.bind.as_ref().map_or(&peers.default_bind, |bind| &bind.options);
        let ssl_mismatch = match (options.ssl, local_peer.server.ssl) {
            (true, false) => Some(("a SSL", "a non-SSL")),
            (false, true) => Some(("a non-SSL", "a SSL")),
            _ => None,
        };
        if let Some((listener, server)) = ssl_mismatch {
            let message = format!(
                "Peers section '{local}': local peer have {listener} listener and {server} server configured at line {}.",
                local_peer.place
            );
            warn(
                &peers.place,
                message,
                "set `ssl` on both `bind` and the local peer, or on neither".to_owned(),
            );
        }

        let has_ignored_shard = |peer: &&Peer| peer.server.shard != peers.shard(peer, local);
        for peer in peers.peers.iter().rev().filter(has_ignored_shard) {
            let message =
                format!("Peers section '{}': shard ignored for '{}' local peer", peers.name, peer.name);
            if peer.name == local {
                warn(&peer.place, message, "remove `shard` from the local peer".to_owned());
            } else {
                let shard = peer.server.shard;
                let count = peers.shards;
                let message = format!(
                    "{message} because {shard} shard value is greater than the section number of shards ({count})"
                );
                warn(
                    &peer.place,
                    message,
                    "set `shards` to at least that value, before the peers".to_owned(),
                );
            }
        }
    }
    diagnostics
}

fn check_duplicate_names(peers: &Peers, local: &str, diagnostics: &mut Vec<Diagnostic>) {
    let mut names = HashMap::new();
    for peer in &peers.peers {
        let Some(first) = names.insert(peer.name.as_str(), &peer.place) else { continue };
        let message = format!(
            "Peer section '{local}' [{first}]: another peer named '{}' was already defined at line {}, please use distinct names.",
            peer.name, peer.place
        );
        let place = Some(peer.place.clone());
        diagnostics.push(Diagnostic::new(Severity::Alert, place, message));
    }
}
