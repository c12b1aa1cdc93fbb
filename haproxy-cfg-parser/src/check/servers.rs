//! Checks server settings: health check ports, cookie values, `track` chains and email alerts.

use super::names::alert;
use crate::context::Cx;
use crate::model::{Address, CheckAction, CheckKind, CheckStep, Host, Place, Proxy, ServerLine};
use crate::{Diagnostic, Severity};
use std::collections::{HashMap, HashSet};

fn title(proxy: &Proxy, server: &ServerLine) -> String {
    format!("[{}] : 'server {}/{}'", server.place, proxy.name, server.name)
}

/// Returns true if the address has a port or is of a family that needs none.
fn has_port(address: &Address) -> bool {
    !matches!(address, Address::Inet { ports: (0, 0), offset: None, .. })
}

/// Returns true for an unspecified (wildcard) address. HAProxy does not require a check port for
/// such a server.
fn is_unspecified(address: &Address) -> bool {
    match address {
        Address::Inet { host: Host::Ip(ip), .. } => ip.is_unspecified(),
        Address::Inet { host: Host::Any | Host::AnyV4 | Host::AnyV6, .. } => true,
        _ => false,
    }
}

/// Reports a server whose health check has no port to connect to. The port can come from the server's
/// address, from its `port` or `addr` option, or from the check's `connect` rules.
pub(super) fn check_health_check_port(
    proxy: &Proxy,
    checks: &crate::model::Checks,
    server: &ServerLine,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let check = &server.check;
    let has_check_port =
        check.port.is_some_and(|port| port != 0) || check.addr.as_ref().is_some_and(has_port);
    // A server named by an SRV record (`_service...`) needs no configured port, because the record supplies
    // one.
    let name = server.address_text.rsplit(['@', '+']).next().unwrap_or_default();
    let is_srv_name = name.starts_with('_') && server.resolve.resolvers.is_some();
    if !check.enabled
        || check.track.is_some()
        || has_check_port
        || is_srv_name
        || has_port(&server.address)
        || is_unspecified(&server.address)
    {
        return;
    }

    let steps = match checks.kind {
        CheckKind::Tcp => &checks.tcp[..],
        CheckKind::Http(_) => &checks.http[..],
        _ => &[],
    };
    let first_step = steps.iter().find(|step| !matches!(step.action, CheckAction::Comment(_)));
    let connects_first = first_step.is_some_and(|step| matches!(step.action, CheckAction::Connect(_)));
    let has_port_if_needed = |step: &CheckStep| match &step.action {
        CheckAction::Connect(connect) => {
            let address = connect.address.as_ref();
            connect.port.is_some() || connect.port_expr.is_some() || address.is_some_and(has_port)
        }
        _ => true,
    };
    if connects_first && steps.iter().all(has_port_if_needed) {
        return;
    }

    // The error also mentions `connect` rules, unless the check uses no rules. Checks such as
    // `option httpchk` count as using rules, because they start with an implicit `connect`.
    let is_ruleless_kind = matches!(checks.kind, CheckKind::Connect | CheckKind::External);
    let uses_rules = !is_ruleless_kind && (!steps.is_empty() || !matches!(checks.kind, CheckKind::Tcp));
    let rule = if uses_rules { " nor tcp_check rule 'connect' with port information" } else { "" };
    let title = format!("{} '{}'", proxy.kind.title(), proxy.name);
    let name = &server.name;
    let text = format!("config: {title}: server '{name}' has neither service port nor check port{rule}.");
    diagnostics.push(Diagnostic {
        help: Some("add a port to the server's address, or set the check port with `port`".to_owned()),
        ..alert(&server.place, text)
    });
}

/// Reports servers that reuse the cookie value of an earlier non-backup server.
pub(super) fn check_cookies(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.kind.is_backend() {
        return;
    }

    let mut known = HashSet::new();
    for server in &proxy.servers {
        let Some(cookie) = &server.cookie else { continue };
        if known.contains(cookie) {
            let text = format!(
                "parsing [{}] : 'server {}' : same cookie value is set for a previous non-backup server in the same backend, it may break connection persistence",
                server.place, server.name
            );
            diagnostics.push(Diagnostic { severity: Severity::Diag, ..alert(&server.place, text) });
        }
        if !server.backup {
            known.insert(cookie);
        }
    }
}

/// Checks that each `track` target has a health check, an agent check or its own `track`, and that
/// tracking chains do not loop.
pub(super) fn check_tracking(proxies: &[&Proxy], diagnostics: &mut Vec<Diagnostic>) {
    /// The names of a backend and of one of its servers.
    type Key<'a> = (&'a str, &'a str);

    if proxies.iter().flat_map(|proxy| &proxy.servers).all(|server| server.check.track.is_none()) {
        return;
    }

    let mut servers: HashMap<Key<'_>, &ServerLine> = HashMap::new();
    for proxy in proxies {
        let plain = proxy.servers.iter().filter(|server| server.template.is_none());
        servers.extend(plain.map(|server| ((proxy.name.as_str(), server.name.as_str()), &**server)));
    }

    let mut track_targets: HashMap<Key<'_>, Key<'_>> = HashMap::new();
    for proxy in proxies {
        for server in &proxy.servers {
            let Some(track) = &server.check.track else { continue };
            let tracker = (proxy.name.as_str(), server.name.as_str());
            let target = track.split_once('/').unwrap_or((proxy.name.as_str(), track));
            // Skip an unknown target. Either it is missing, which `names::check_track_targets` reports, or
            // it comes from a `server-template` and is resolved at run time.
            let Some(tracked) = servers.get(&target) else { continue };
            let (backend, name) = target;
            let check = &tracked.check;

            let mut end = target;
            // Follow the `track` chain to see whether it leads back to this server. Limit the number of
            // steps, because the chain could loop among other servers.
            for _ in 0..track_targets.len() {
                match track_targets.get(&end) {
                    Some(next) if end != tracker => end = *next,
                    _ => break,
                }
            }

            let reason = if !check.enabled && !check.agent.enabled && check.track.is_none() {
                format!(
                    "unable to use {backend}/{name} for tracking as it does not have any check nor agent enabled."
                )
            } else if end == tracker {
                format!(
                    "unable to track {backend}/{name} as it belongs to a tracking chain looping back to {}/{}.",
                    end.0, end.1
                )
            } else {
                track_targets.insert(tracker, target);
                continue;
            };
            diagnostics.push(alert(&server.place, format!("{} : {reason}", title(proxy, server))));
        }
    }
}

/// Checks that `email-alert` has all required settings and that its `mailers` section exists. Missing
/// settings are not reported if the proxy had parse errors.
pub(super) fn check_email_alert(
    cx: &Cx<'_>,
    proxy: &Proxy,
    parsed_ok: bool,
    diagnostics: &mut Vec<Diagnostic>,
) {
    let mail = &proxy.email_alert;
    if let Some((name, place)) = &mail.mailers
        && mail.from.is_some()
        && mail.to.is_some()
    {
        if !cx.named.contains(&("mailers", name.clone())) {
            diagnostics
                .push(alert(place, format!("Proxy '{}': unable to find mailers '{name}'.", proxy.name)));
        }
        return;
    }

    let is_partly_set = mail.mailers.is_some()
        || mail.from.is_some()
        || mail.to.is_some()
        || mail.level.is_some()
        || mail.myhostname.is_some();
    if parsed_ok && is_partly_set {
        let title = format!("{} '{}'", proxy.kind.title(), proxy.name);
        let text = format!(
            "'email-alert' will be ignored for {title} (the presence any of 'email-alert from', 'email-alert level' 'email-alert mailers', 'email-alert myhostname', or 'email-alert to' requires each of 'email-alert from', 'email-alert mailers' and 'email-alert to' to be present)."
        );
        diagnostics.push(warning(&proxy.place, text));
    }
}

fn warning(place: &Place, message: String) -> Diagnostic {
    Diagnostic { severity: Severity::Warning, ..alert(place, message) }
}
