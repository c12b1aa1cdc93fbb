//! Settings that a trailing `for VIP` can restrict to one VIP group.

use super::Draft;
use crate::context::{Args, Cx};
use crate::model::{Scoped, VirtualRoute};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum number of `virtual-route` lines.
const MAX_ROUTES: usize = 256;

/// Parses the optional `for VIP` at the end of a line. Returns the VIP and the number of words before the
/// clause, or `None` after reporting an error.
pub(super) fn scope(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<(Option<IpAddr>, usize)> {
    let Some(at) = (2..args.len()).find(|at| args.get(*at) == "for") else { return Some((None, args.len())) };
    if let Ok(vip) = args.get(at + 1).parse()
        && !args.has(at + 2)
    {
        return Some((Some(vip), at));
    }
    cx.error(args, at, format!("'{}' : 'for' expects one VIP, and must end the line.", args.get(0)));
    None
}

/// Parses a line of the form `KEYWORD ARGUMENT [for VIP]`, and returns the argument.
fn scoped_argument<'a>(cx: &mut Cx<'_>, args: &Args<'a>, expected: &str) -> Option<Scoped<&'a str>> {
    let (vip, end) = scope(cx, args)?;
    if end != 2 {
        cx.error(
            args,
            0,
            format!("'{}' expects {expected}, optionally followed by 'for <vip>'.", args.get(0)),
        );
        return None;
    }
    Some(Scoped { vip, value: args.get(1) })
}

/// Returns whether the kernel accepts `name` for an interface or an address label.
pub(super) fn is_interface_name(name: &str) -> bool {
    (1..=15).contains(&name.len()) && !name.contains(['/', ' '])
}

/// Parses `track-interface NAME... [for VIP]`.
pub(crate) fn track_interface(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'track-interface' expects one or more interface names.");
        return;
    }
    let Some((vip, end)) = scope(cx, args) else { return };
    let names = (1..end).map(|at| args.get(at).to_owned());
    match vip {
        None => draft.cluster.interfaces.extend(names),
        Some(_) => draft.cluster.group_interfaces.extend(names.map(|value| Scoped { vip, value })),
    }
}

/// Parses `preempt-delay TIME [for VIP]`.
pub(crate) fn preempt_delay(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(Scoped { vip, .. }) = scoped_argument(cx, args, "a time")
        && let Some(value) = cx.time(args, 1, "ms", "'preempt-delay'")
    {
        draft.cluster.preempt_delays.push(Scoped { vip, value });
    }
}

/// Parses `virtual-mac MAC [for VIP]`.
pub(crate) fn virtual_mac(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some(Scoped { vip, value: text }) = scoped_argument(cx, args, "a MAC address") else { return };
    match unicast_mac(text) {
        Some(value) => draft.cluster.macs.push(Scoped { vip, value }),
        None => cx.error(
            args,
            1,
            format!("'virtual-mac' expects a unicast MAC address such as 00:00:5e:00:01:33, not '{text}'."),
        ),
    }
}

fn unicast_mac(text: &str) -> Option<[u8; 6]> {
    let mut octets = Vec::new();
    for digits in text.split(':') {
        if digits.len() != 2 || digits.starts_with('+') {
            return None;
        }
        octets.push(u8::from_str_radix(digits, 16).ok()?);
    }

    let mac: [u8; 6] = octets.try_into().ok()?;
    let is_multicast = mac[0] & 1 != 0;
    if is_multicast || mac == [0; 6] { None } else { Some(mac) }
}

/// Parses `virtual-route PREFIX|default [blackhole] [via IP] [dev NAME] [src IP] [metric N] [table N]
/// [for VIP]`.
pub(crate) fn virtual_route(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some((vip, end)) = scope(cx, args) else { return };
    let routes = &mut draft.cluster.routes;
    let key = |route: &VirtualRoute| (route.destination, route.prefix, route.metric, route.table);
    let problem = match route(args, end) {
        Err(problem) => problem,
        Ok(_) if routes.len() == MAX_ROUTES => format!("at most {MAX_ROUTES} routes are allowed"),
        Ok(route) if routes.iter().any(|other| key(&other.value) == key(&route)) => {
            "another route has the same destination, metric and table".to_owned()
        }
        Ok(value) => {
            routes.push(Scoped { vip, value });
            return;
        }
    };
    cx.error(args, 1, format!("'virtual-route {}' : {problem}.", args.get(1)));
}

/// Parses the words of a `virtual-route` line before index `end`.
fn route(args: &Args<'_>, end: usize) -> Result<VirtualRoute, String> {
    let mut gateway = None;
    let mut interface = None;
    let mut source = None;
    let mut metric = None;
    let mut table = None;

    let is_blackhole = args.get(2) == "blackhole";
    let first_option = if is_blackhole { 3 } else { 2 };
    for at in (first_option..end).step_by(2) {
        let word = args.get(at);
        let text = if at + 1 < end { args.get(at + 1) } else { "" };
        let ip = || text.parse::<IpAddr>().map_err(|_| format!("'{word}' expects an IP address"));
        let number = || text.parse::<u32>().map_err(|_| format!("'{word}' expects a number"));
        match word {
            "via" => gateway = Some(ip()?),
            "src" => source = Some(ip()?),
            "metric" => metric = Some(number()?),
            "table" => table = Some(number()?),
            "dev" if is_interface_name(text) => interface = Some(text.to_owned()),
            "dev" => return Err(format!("'{text}' is not a valid interface name")),
            _ => {
                return Err(format!(
                    "unexpected '{word}'; expected 'via', 'dev', 'src', 'metric', 'table' or 'for'"
                ));
            }
        }
    }

    let (destination, prefix) = match (args.get(1), gateway.or(source)) {
        ("default", Some(IpAddr::V6(_))) => (Ipv6Addr::UNSPECIFIED.into(), 0),
        ("default", _) => (Ipv4Addr::UNSPECIFIED.into(), 0),
        (text, _) => {
            network(text).ok_or("expects 'default', or a network without host bits such as 192.0.2.0/24")?
        }
    };

    let has_next_hop = gateway.is_some() || interface.is_some();
    if has_next_hop == is_blackhole {
        return Err("needs 'via' or 'dev', or else 'blackhole'".to_owned());
    }
    let is_other_family = |ip: IpAddr| ip.is_ipv4() != IpAddr::is_ipv4(&destination);
    if gateway.is_some_and(is_other_family) || source.is_some_and(is_other_family) {
        return Err("mixes IPv4 and IPv6".to_owned());
    }
    Ok(VirtualRoute { destination, prefix, gateway, interface, source, metric, table })
}

/// Parses `IP[/BITS]`, whose host bits must be zero.
fn network(text: &str) -> Option<(IpAddr, u8)> {
    let (ip, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    let ip: IpAddr = ip.parse().ok()?;
    let (length, zeros) = match ip {
        IpAddr::V4(ip) => (32u8, ip.to_bits().trailing_zeros()),
        IpAddr::V6(ip) => (128, ip.to_bits().trailing_zeros()),
    };
    let prefix = match bits {
        Some(bits) => bits.parse().ok()?,
        None => length,
    };
    let host_bits = length.checked_sub(prefix)?;
    (u32::from(host_bits) <= zeros).then_some((ip, prefix))
}
