//! Rejects `option session-failover` where another node could not continue the sessions.

use super::fullconn::targets;
use haproxy_cfg_parser::model::{Address, Config, Guard, Holding, Host, Mode, Place, Proxy, ServerLine};
use haproxy_cfg_parser::{Diagnostic, Severity, setting};
use std::collections::HashSet;
use std::net::IpAddr;

const OPTION: &str = setting::OPTION_SESSION_FAILOVER.name;

/// The place and the description of a setting that rules the option out.
type Obstacle<'a> = (&'a Place, &'static str);

/// Returns an error for each setting that conflicts with the option. An unsuitable `cluster` section
/// affects every proxy, so it is reported once and ends the check.
pub(super) fn check(config: &Config) -> Vec<Diagnostic> {
    let proxies = || config.proxies.iter().filter(|proxy| !proxy.disabled);
    let with_option: Vec<_> =
        proxies().filter(|proxy| proxy.options.has(setting::OPTION_SESSION_FAILOVER)).collect();
    let Some(first) = with_option.first() else { return Vec::new() };
    // A simulation such as `lb explain` moves no sessions.
    if config.modules.is_rehearsal {
        return Vec::new();
    }

    let vips = match &config.cluster {
        Some(cluster) if cluster.guard == Guard::Kernel => cluster.addresses.as_slice(),
        _ => &[],
    };
    if vips.is_empty() || vips.iter().any(|vip| vip.holding == Holding::BindOnly) {
        let text = "needs a 'cluster' section with 'guard kernel' and every 'virtual-ip' on an interface";
        let help = config.cluster.is_none().then(|| "'lb cluster init' adds that section".to_owned());
        return vec![Diagnostic { help, ..to_alert(first, (&first.place, text)) }];
    }

    let vips: Vec<_> = vips.iter().map(|vip| vip.ip).collect();
    // The option applies to a session if either of its proxies has it.
    let backends_with_option: HashSet<_> =
        with_option.iter().filter(|proxy| proxy.kind.is_backend()).map(|proxy| proxy.name.as_str()).collect();
    let targeted_backends: HashSet<_> = with_option
        .iter()
        .filter(|proxy| proxy.kind.is_frontend())
        .flat_map(|proxy| targets(proxy))
        .collect();

    let mut errors = Vec::new();
    for proxy in proxies() {
        let sets_option = proxy.options.has(setting::OPTION_SESSION_FAILOVER);
        let mut obstacles = Vec::new();
        if proxy.mode == Mode::Tcp {
            let affects_clients = sets_option
                || proxy.kind.is_frontend()
                    && targets(proxy).into_iter().any(|name| backends_with_option.contains(name));
            let affects_servers =
                sets_option || proxy.kind.is_backend() && targeted_backends.contains(proxy.name.as_str());

            if affects_clients {
                obstacles.extend(bind_obstacles(proxy, &vips, sets_option));
            }
            if affects_servers {
                for server in &proxy.servers {
                    if let Some(text) = server_obstacle(proxy, server, &vips) {
                        obstacles.push((&server.place, text));
                    }
                }
            }
            if affects_clients || affects_servers {
                let filters = proxy.lines().filter(|(key, ..)| key.concerns_filters());
                obstacles.extend(filters.map(|(.., place)| (place, "cannot move the state of a filter")));
            }
        } else if sets_option {
            obstacles.push((&proxy.place, "needs 'mode tcp'"));
        }
        errors.extend(obstacles.into_iter().map(|obstacle| to_alert(proxy, obstacle)));
    }
    errors
}

/// Checks the `bind` lines that may accept connections to a VIP, since only those connections move.
/// A proxy may have no such line if only its backend sets the option.
fn bind_obstacles<'a>(proxy: &'a Proxy, vips: &[IpAddr], sets_option: bool) -> Vec<Obstacle<'a>> {
    let covers_vip = |(address, _): &(Address, String)| match address {
        Address::Inet { host: Host::Ip(ip), .. } => ip.is_unspecified() || vips.contains(ip),
        address => matches!(address, Address::Inet { .. }),
    };
    let binds: Vec<_> = proxy.binds.iter().filter(|bind| bind.addresses.iter().any(covers_vip)).collect();
    if binds.is_empty() && sets_option && !proxy.binds.is_empty() {
        return vec![(&proxy.place, "needs a 'bind' line for a VIP or for all addresses")];
    }

    let obstacles = binds.into_iter().filter_map(|bind| {
        let obstacle =
            |(_, text): &(_, String)| transport_obstacle(bind.options.ssl, text, |key| bind.options.has(key));
        Some((&bind.place, bind.addresses.iter().find_map(obstacle)?))
    });
    obstacles.collect()
}

/// Returns the reason why another node could not take over a connection to `server`, if any.
fn server_obstacle(proxy: &Proxy, server: &ServerLine, vips: &[IpAddr]) -> Option<&'static str> {
    if server.source.is_some() || proxy.source.is_some() || server.socks4.is_some() {
        return Some("connects from the VIP, which rules out 'source' and 'socks4'");
    }
    match &server.address {
        Address::Inet { host: Host::Ip(ip), .. } if !vips.iter().any(|vip| vip.is_ipv4() == ip.is_ipv4()) => {
            Some("needs a VIP of this server's address family")
        }
        Address::Inet { host, .. } if !matches!(host, Host::Ip(ip) if ip.is_loopback()) => {
            transport_obstacle(server.ssl, &server.address_text, |key| server.has(key))
        }
        _ => Some("needs a server address that the other nodes can reach"),
    }
}

/// Checks that a `bind` or `server` line uses plain TCP, and returns the conflict if it does not.
fn transport_obstacle(
    has_tls: bool,
    address: &str,
    has_option: impl Fn(setting::Key<setting::Line, setting::Bytes>) -> bool,
) -> Option<&'static str> {
    if has_tls {
        return Some("cannot move TLS that lb terminates or initiates, only TLS that passes through");
    }

    (address.starts_with("mptcp") || has_option(setting::NAMESPACE) || has_option(setting::TCP_MD5SIG))
        .then_some("cannot move a connection with MPTCP, 'namespace' or 'tcp-md5sig'")
}

fn to_alert(proxy: &Proxy, (place, text): Obstacle<'_>) -> Diagnostic {
    Diagnostic {
        help: Some("set the option only in the 'listen' and 'backend' sections that allow it".to_owned()),
        ..Diagnostic::new(
            Severity::Alert,
            Some(place.clone()),
            format!("config : parsing [{place}] : proxy '{}' : '{OPTION}' {text}.", proxy.name),
        )
    }
}

#[cfg(test)]
mod tests {
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    const CLUSTER: &str = "cluster c\n node a 10.0.0.1:7000\n virtual-ip 10.0.0.9 interface eth0\n";

    fn errors(cluster: &str, proxies: &str) -> String {
        let text = format!("{cluster}{}\n", proxies.replace("OPTION", super::OPTION).replace(';', "\n"));
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        super::check(&config).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn sessions_that_cannot_move_are_refused() {
        let valid =
            "listen l; OPTION; bind :1; bind 10.0.0.1:2 ssl; server s 10.0.0.5:1 check-ssl send-proxy";
        assert_eq!(errors(CLUSTER, valid), "");
        for cluster in
            ["", &CLUSTER.replace("interface eth0", "bind-only"), &format!("{CLUSTER} guard weak\n")]
        {
            assert!(errors(cluster, valid).contains("needs a 'cluster' section"), "{cluster}");
        }
        for (proxies, expected) in [
            ("defaults; OPTION; listen l; mode http", "'mode tcp'"),
            ("listen l; OPTION; bind 10.0.0.1:1", "'bind' line"),
            ("frontend f; bind :1 ssl; default_backend b; backend b; OPTION", "TLS"),
            ("frontend f; OPTION; bind :1; use_backend b; backend b; server s 10.0.0.5:1 ssl", "TLS"),
            ("backend b; OPTION; server s 127.0.0.1:1", "can reach"),
            ("backend b; OPTION; server s /run/s", "can reach"),
            ("backend b; OPTION; server s [fd00::5]:1", "address family"),
            ("backend b; OPTION; source 10.0.0.1; server s 10.0.0.5:1", "'source'"),
            ("backend b; OPTION; server s 10.0.0.5:1 namespace n", "'namespace'"),
            ("backend b; OPTION; filter trace", "filter"),
        ] {
            assert!(errors(CLUSTER, proxies).contains(expected), "{proxies}");
        }
    }
}
