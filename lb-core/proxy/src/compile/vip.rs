//! Rejects listeners that could accept connections to a VIP while this node does not hold the VIP's lease.
//!
//! A socket bound to the VIP itself can stop listening when the lease is lost. A wildcard socket cannot,
//! because it also serves other addresses. Wildcards are therefore only allowed if nftables blocks the VIP's
//! traffic instead.

use super::Options;
use haproxy_cfg_parser::model::{Address, Bind, Config, Host};
use haproxy_cfg_parser::{Diagnostic, Severity};
use std::net::IpAddr;

/// A virtual IP address (VIP), which this node holds only part of the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vip {
    /// The IP address of the VIP.
    pub ip: IpAddr,
    /// Whether nftables drops packets to the VIP while this node does not hold the VIP's lease. This makes it
    /// safe to listen on a wildcard address.
    pub guarded: bool,
}

/// Reports `bind` and `stats socket` addresses that would accept connections to a VIP even while another node
/// holds that VIP.
pub(super) fn check(config: &Config, options: &Options<'_>) -> Vec<Diagnostic> {
    if options.held.is_empty() {
        return Vec::new();
    }

    let mut diagnostics = Vec::new();
    let relays: Vec<_> = config.log_forwards.iter().map(|section| section.to_frontend()).collect();
    for proxy in config.proxies.iter().chain(&relays).filter(|proxy| !proxy.disabled) {
        for bind in &proxy.binds {
            diagnostics.extend(check_line(bind, "bind", options, |vip| {
                format!("use `bind {vip}:PORT` for the VIP")
            }));
        }
    }

    for socket in &config.global.stats_sockets {
        let help = |_| "bind it to one of the node's own addresses".to_owned();
        diagnostics.extend(check_line(&socket.bind, "stats socket", options, help));
        for (address, text) in &socket.bind.addresses {
            if let Address::Inet { host: Host::Ip(ip), .. } = address
                && options.held.iter().any(|vip| vip.ip == *ip)
            {
                diagnostics.push(vip_conflict(&socket.bind, "stats socket", text, *ip, &help(*ip)));
            }
        }
    }
    diagnostics
}

/// Reports each wildcard address or hostname in `bind` that covers a VIP. Such a listener would accept
/// connections while another node holds the VIP. VIPs that nftables protects (`guarded`) are exempt.
fn check_line(
    bind: &Bind,
    keyword: &str,
    options: &Options<'_>,
    help: impl Fn(IpAddr) -> String,
) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for (address, text) in &bind.addresses {
        if let Some(vip) = covered_vip(address, bind, options) {
            diagnostics.push(vip_conflict(bind, keyword, text, vip, &help(vip)));
        }
    }
    diagnostics
}

/// Returns the first unguarded VIP that a wildcard address or a host name covers.
fn covered_vip(address: &Address, bind: &Bind, options: &Options<'_>) -> Option<IpAddr> {
    let Address::Inet { host, .. } = address else { return None };
    let mut unguarded = options.held.iter().filter(|vip| !vip.guarded).map(|vip| vip.ip);
    let is_dual_stack = bind.options.v4v6 && !bind.options.v6only;
    match host {
        Host::Ip(ip) if !ip.is_unspecified() => None,
        Host::Any | Host::AnyV4 | Host::Ip(IpAddr::V4(_)) => unguarded.find(IpAddr::is_ipv4),
        Host::AnyV6 | Host::Ip(IpAddr::V6(_)) => unguarded.find(|ip| ip.is_ipv6() || is_dual_stack),
        Host::Name(name) => {
            let addresses = options.world.addresses(name).unwrap_or_default();
            unguarded.find(|ip| addresses.contains(ip))
        }
    }
}

fn vip_conflict(bind: &Bind, keyword: &str, text: &str, vip: IpAddr, help: &str) -> Diagnostic {
    let place = &bind.place;
    Diagnostic {
        help: Some(help.to_owned()),
        ..Diagnostic::new(
            Severity::Alert,
            Some(place.clone()),
            format!(
                "config : parsing [{place}] : '{keyword} {text}' would accept connections to the VIP {vip} even \
             while another node holds it; {help}."
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::compile::Vip;
    use crate::compile::{Options, compile};
    use crate::model::plan::Plan;
    use crate::testing::options;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use std::sync::Arc;

    /// Compiles `lines` on a node with the VIPs 127.0.9.9 and ::9, returning the plan or the error
    /// messages.
    fn compiled(lines: &str) -> Result<Plan, String> {
        compiled_with(lines, false)
    }

    fn compiled_with(lines: &str, guarded: bool) -> Result<Plan, String> {
        let held = ["127.0.9.9", "::9"].map(|ip| Vip { ip: ip.parse().unwrap(), guarded });
        let text = format!("{lines}\ndefaults\n timeout client 1s\n");
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        compile(&Arc::new(config), &Options { held: &held, ..options(None) })
            .map(|(plan, _)| plan)
            .map_err(|found| found.iter().map(|diagnostic| diagnostic.message.clone() + "\n").collect())
    }

    #[test]
    fn ipv6_wildcards_leave_out_an_unguarded_ipv4_vip() {
        let text = "global\n stats socket :::99\nfrontend f\n bind :::80\n";
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let config = Arc::new(config);
        for guarded in [false, true] {
            let held = [Vip { ip: [127, 0, 9, 9].into(), guarded }];
            let (plan, _) = compile(&config, &Options { held: &held, ..options(None) }).unwrap();
            assert_eq!(plan.binds.iter().map(|bind| bind.options.v6only).collect::<Vec<_>>(), [!guarded; 2]);
        }
    }

    #[test]
    fn listeners_that_ignore_the_lease_are_rejected() {
        let wrong = |lines: &str| compiled(lines).map(drop).unwrap_err();
        for line in ["bind :80", "bind *:80", "bind 0.0.0.0:80", "bind :::80 v4v6"] {
            let error = wrong(&format!("frontend f\n {line}"));
            assert!(
                error.contains("config : parsing [a.cfg:2] : 'bind ") && error.contains(" 127.0.9.9 "),
                "{line}: {error}"
            );
            assert!(error.contains("use `bind 127.0.9.9:PORT` for the VIP."), "{line}: {error}");
        }
        let error = wrong("frontend f\n bind :::80 v6only");
        assert!(error.contains("to the VIP ::9 "), "{error}");
        for socket in ["127.0.9.9:99", "*:99"] {
            let error = wrong(&format!("global\n stats socket {socket}\nfrontend f\n bind 127.0.0.1:80"));
            assert!(error.contains("'stats socket "), "{error}");
        }
    }

    #[test]
    fn guarded_vips_allow_wildcard_listeners() {
        let plan = compiled_with("frontend f\n bind :80\n bind 127.0.9.9:81", true).unwrap();
        let needs_lease: Vec<_> = plan.binds.iter().map(|spec| spec.listener.permit.is_some()).collect();
        assert_eq!(needs_lease, [false, true]);
        let covers: Vec<_> = plan.binds.iter().map(|spec| spec.listener.covered.is_some()).collect();
        assert_eq!(covers, [true, false], "a wildcard bind's VIP connections end with the lease");
        let error = compiled_with("global\n stats socket 127.0.9.9:99\nfrontend f\n bind :80", true);
        assert!(error.is_err(), "the stats socket would bind the VIP without a lease");
    }

    #[test]
    fn only_vip_listeners_need_a_lease() {
        let plan = compiled("frontend f\n bind 127.0.9.9:80,127.0.9.1:80\n bind ::9:80").unwrap();
        let needs_lease: Vec<_> = plan.binds.iter().map(|spec| spec.listener.permit.is_some()).collect();
        assert_eq!(needs_lease, [true, false, true]);
        plan.permit.grant(std::time::Instant::now() + std::time::Duration::from_secs(60));
        assert!(plan.binds.iter().all(|spec| {
            spec.listener.permit.as_ref().is_none_or(lb_wire::lease::ListenLease::is_granted)
        }));
    }
}
