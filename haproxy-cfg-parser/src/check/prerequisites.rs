//! Warns about a backend's settings that work only together with another setting.

use super::names::advisory;
use super::proxies::title;
use crate::model::{Address, CheckKind, Proxy};
use crate::{Diagnostic, setting};

pub(super) fn check(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.kind.is_backend() {
        check_http_check_flags(proxy, diagnostics);
        check_fast_open(proxy, diagnostics);
        check_rdp_ports(proxy, diagnostics);
    }
}

fn check_http_check_flags(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let checks = &proxy.checks;
    if matches!(checks.kind, CheckKind::Http(_) | CheckKind::Connect | CheckKind::External) {
        return;
    }
    for (name, is_set) in [("disable-on-404", checks.disable_on_404), ("send-state", checks.send_state)] {
        if is_set {
            let text = format!("'{name}' will be ignored for {} (requires 'option httpchk').", title(proxy));
            diagnostics.push(advisory(&proxy.place, &text));
        }
    }
}

/// With TCP Fast Open, a failure to connect appears only while the response is awaited.
fn check_fast_open(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let retries = |event: &'static str| proxy.retry_on.contains(&event);
    if retries("all-retryable-errors") || (retries("empty-response") && retries("response-timeout")) {
        return;
    }
    for server in proxy.servers.iter().filter(|server| server.tfo) {
        let text = format!(
            "[{}] : 'server {}/{}' : server has tfo activated, the backend should be configured with at least \
             'conn-failure', 'empty-response' and 'response-timeout' or we wouldn't be able to retry the \
             connection on failure.",
            server.place, proxy.name, server.name
        );
        diagnostics.push(advisory(&server.place, &text));
    }
}

/// An RDP cookie identifies a server by its IP address and port.
fn check_rdp_ports(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if !proxy.has(setting::PERSIST_RDP_COOKIE) {
        return;
    }
    for server in &proxy.servers {
        if !matches!(server.address, Address::Inet { ports: (1.., _), offset: None, .. }) {
            let text = format!(
                "{} : RDP cookie persistence will not work for server '{}' because it lacks an explicit port \
                 number.",
                title(proxy),
                server.name
            );
            diagnostics.push(advisory(&server.place, &text));
        }
    }
}
