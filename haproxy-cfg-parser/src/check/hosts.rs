//! Checks that server host names resolve at start-up (manual 5.2, `init-addr`).

use super::names::alert;
use crate::context::Cx;
use crate::model::{Address, Host, Proxy, ServerLine};
use crate::{Diagnostic, Severity};
use std::collections::HashMap;

/// Reports servers whose host name does not resolve.
pub(super) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut resolved: HashMap<&str, bool> = HashMap::new();
    let mut diagnostics = Vec::new();
    for proxy in cx.config.proxies.iter().filter(|proxy| !proxy.disabled) {
        for server in &proxy.servers {
            let Address::Inet { host: Host::Name(host), .. } = &server.address else { continue };
            // SRV names are only resolved at run time, through the `resolvers` section.
            let is_srv_name = host.starts_with('_') && server.resolve.resolvers.is_some();
            if is_srv_name || has_init_addr_fallback(server) {
                continue;
            }

            let resolves = *resolved.entry(host).or_insert_with(|| cx.resolves(host));
            if !resolves {
                diagnostics.push(unresolved(proxy, server, host));
            }
        }
    }

    if !diagnostics.is_empty() {
        let message = "Failed to initialize server(s) addr.".to_owned();
        diagnostics.push(Diagnostic::new(Severity::Alert, None, message));
    }
    diagnostics
}

/// Returns true if `init-addr` lists a fallback that needs no DNS lookup (`none` or an IP address).
fn has_init_addr_fallback(server: &ServerLine) -> bool {
    let Some(methods) = server.init_addr.as_deref() else { return server.resolve.resolvers.is_some() };
    methods.split(',').any(|method| !matches!(method, "" | "libc" | "last"))
}

fn unresolved(proxy: &Proxy, server: &ServerLine, host: &str) -> Diagnostic {
    let name = match server.template {
        Some((first, _)) => format!("{}{first}", server.name),
        None => server.name.clone(),
    };
    let message =
        format!("[{}] : 'server {}/{name}' : could not resolve address '{host}'.", server.place, proxy.name);
    let help = format!(
        "add `init-addr none` to start {} '{}' without this server's address",
        proxy.kind.title(),
        proxy.name
    );
    Diagnostic { help: Some(help), ..alert(&server.place, message) }
}
