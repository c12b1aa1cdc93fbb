//! `virtual-ip` lines.

use super::Draft;
use super::group::is_interface_name;
use crate::context::{Args, Cx};
use crate::model::{Holding, VirtualAddress};
use std::net::IpAddr;

/// Maximum number of `routed` and `anycast` addresses together.
const MAX_ROUTED_ADDRESSES: usize = 64;

/// Parses `virtual-ip IP anycast`, or `virtual-ip IP[/BITS]` with `[interface NAME] [label LABEL]`, `routed` or
/// `bind-only`, optionally followed by `with IP` or `prefer NODE...`.
pub(crate) fn virtual_ip(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let text = args.get(1);
    let (ip, prefix) = match parse_address(text) {
        Ok(parsed) => parsed,
        Err(message) => {
            cx.error(args, 1, message);
            return;
        }
    };
    let Some((holding, next)) = holding_clause(cx, draft, args, ip, prefix) else { return };
    let Some((with, preferred)) = placement_clause(cx, args, next) else { return };

    if let Some(other) = draft.cluster.addresses.iter().find(|other| other.ip == ip) {
        let there = other.place.clone();
        cx.error(args, 1, format!("'virtual-ip {text}' is already declared at {there}."));
        return;
    }
    if draft.cluster.anycast.contains(&ip) {
        cx.error(args, 1, format!("'virtual-ip {text}' is already declared as 'anycast'."));
        return;
    }

    // An anycast address has no holder, so it belongs to no VIP group.
    if args.get(2) == "anycast" {
        draft.cluster.anycast.push(ip);
        return;
    }
    if args.get(2) == "routed" {
        draft.cluster.routed.push(ip);
    }
    let place = cx.place.clone();
    draft.cluster.addresses.push(VirtualAddress { ip, prefix, holding, with, preferred, place });
}

fn max_prefix(ip: IpAddr) -> u8 {
    if ip.is_ipv4() { 32 } else { 128 }
}

/// Parses `IP[/BITS]` into the address and its prefix length.
fn parse_address(text: &str) -> Result<(IpAddr, u8), String> {
    let (ip, bits) = match text.split_once('/') {
        Some((ip, bits)) => (ip, Some(bits)),
        None => (text, None),
    };
    let Ok(ip) = ip.parse::<IpAddr>() else {
        return Err(format!(
            "'virtual-ip' expects an IP address with an optional prefix length (192.0.2.1/24), not '{text}'."
        ));
    };

    let max_prefix = max_prefix(ip);
    let prefix = match bits.map(str::parse) {
        None => max_prefix,
        Some(Ok(prefix)) if (1..=max_prefix).contains(&prefix) => prefix,
        Some(_) => {
            return Err(format!("'virtual-ip {text}' : prefix length must be between 1 and {max_prefix}."));
        }
    };
    if ip.is_unspecified() || ip.is_multicast() {
        return Err(format!("'virtual-ip {text}' : a VIP cannot be a wildcard or multicast address."));
    }
    Ok((ip, prefix))
}

/// Parses the words that select how a node holds the VIP. Also returns the index of the next word.
/// Returns `None` after reporting an error.
fn holding_clause(
    cx: &mut Cx<'_>,
    draft: &mut Draft,
    args: &Args<'_>,
    ip: IpAddr,
    prefix: u8,
) -> Option<(Holding, usize)> {
    let text = args.get(1);
    let (interface, mut next) = match args.get(2) {
        "bind-only" => return Some((Holding::BindOnly, 3)),
        kind @ ("routed" | "anycast") => {
            if let Err(problem) = check_routed(draft, args, ip, prefix) {
                cx.error(args, 2, format!("'virtual-ip {text}' : '{kind}' {problem}."));
                return None;
            }
            return Some((Holding::BindOnly, 3));
        }
        "interface" => {
            let name = args.get(3);
            if !is_interface_name(name) {
                cx.error(args, 3, format!("'virtual-ip {text}' : '{name}' is not a valid interface name."));
                return None;
            }
            (name, 4)
        }
        "label" | "with" | "prefer" | "" => ("", 2),
        other => {
            let message = format!(
                "'virtual-ip {text}' expects 'interface <name>', 'routed', 'anycast' or 'bind-only' after the address, not '{other}'."
            );
            cx.error(args, 2, message);
            return None;
        }
    };

    if args.get(next) == "label" {
        let label = args.get(next + 1);
        if ip.is_ipv6() || !is_interface_name(label) {
            let rule = "'label' needs an IPv4 address and a name of at most 15 characters";
            cx.error(args, next, format!("'virtual-ip {text}' : {rule}."));
            return None;
        }
        draft.cluster.labels.push((ip, label.to_owned()));
        next += 2;
    }
    Some((Holding::Interface(interface.to_owned()), next))
}

/// Checks a `routed` or `anycast` address.
fn check_routed(draft: &Draft, args: &Args<'_>, ip: IpAddr, prefix: u8) -> Result<(), String> {
    if prefix != max_prefix(ip) {
        return Err("announces a single address; remove the prefix length".into());
    }
    if ip.is_loopback() {
        return Err("cannot announce a loopback address".into());
    }
    if args.get(2) == "anycast" && !args.get(3).is_empty() {
        return Err("takes no further arguments, because it has no holder".into());
    }
    if draft.cluster.routed.len() + draft.cluster.anycast.len() == MAX_ROUTED_ADDRESSES {
        return Err(format!("is limited to {MAX_ROUTED_ADDRESSES} addresses per cluster"));
    }
    Ok(())
}

/// Parses the optional `with IP` or `prefer NODE...` clause at word `at`. Returns `None` after
/// reporting an error.
fn placement_clause(cx: &mut Cx<'_>, args: &Args<'_>, at: usize) -> Option<(Option<IpAddr>, Vec<String>)> {
    let text = args.get(1);
    match args.get(at) {
        "" => Some((None, Vec::new())),
        "with" => {
            let Ok(with) = args.get(at + 1).parse() else {
                cx.error(
                    args,
                    at + 1,
                    format!("'virtual-ip {text}' : 'with' expects the IP address of another VIP."),
                );
                return None;
            };
            if cx.reject_extra_args(args, at + 1) {
                return None;
            }
            Some((Some(with), Vec::new()))
        }
        "prefer" if args.has(at + 1) => Some((None, args.owned(at + 1))),
        "prefer" => {
            let text = format!("'virtual-ip {text}' : 'prefer' expects node names, highest priority first.");
            cx.error(args, at, text);
            None
        }
        other => {
            let text = format!("'virtual-ip {text}' : unexpected '{other}'; expected 'with' or 'prefer'.");
            cx.error(args, at, text);
            None
        }
    }
}
