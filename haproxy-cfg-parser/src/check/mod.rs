//! Checks that need the whole configuration, such as undefined references and incompatible proxy
//! modes.

mod datagrams;
mod fetch_search;
mod hosts;
mod inspection;
mod logs;
mod modes;
mod names;
mod prerequisites;
mod proxies;
mod raw_bytes;
mod references;
mod servers;
mod tls;
mod users;

pub use names::may_serve_http;

use crate::Diagnostic;
use crate::context::Cx;
use crate::section::{acme, cache, fcgi_app, log_forward, mailers, peers, program, resolvers, ring};

/// Runs the whole-configuration checks, after all lines have been parsed.
pub(crate) fn check(cx: &mut Cx<'_>) {
    // HAProxy reports errors in `cache` and `ring` sections while it is still parsing. Report them before
    // `parsing` is cleared, so that they get the same `config : ` prefix.
    for diagnostic in cache::check(cx).into_iter().chain(ring::check(cx)) {
        cx.push(diagnostic);
    }
    cx.parsing = false;

    let diagnostics = [
        proxies::check(cx),
        peers::check(cx),
        check_server_references(cx),
        resolvers::check(cx),
        fcgi_app::check(cx),
        check_ports_and_error_pages(cx),
        users::check(cx),
        hosts::check(cx),
        log_forward::check(cx),
        logs::check(cx),
        mailers::check(cx),
        ring::timeouts(cx),
        program::check(cx),
        acme::check(cx),
    ];
    for diagnostic in diagnostics.into_iter().flatten() {
        cx.push(diagnostic);
    }
}

/// Checks the `resolvers` and `track` options of all servers.
fn check_server_references(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    let proxies = cx.config.proxies.iter().filter(|proxy| !proxy.disabled);
    for proxy in proxies.clone() {
        names::check_server_resolvers(cx, proxy, &mut diagnostics);
    }
    let backends: Vec<_> = proxies.filter(|proxy| proxy.kind.is_backend()).collect();
    servers::check_tracking(&backends, &mut diagnostics);
    diagnostics
}

/// Checks health check ports and error page references.
fn check_ports_and_error_pages(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for proxy in cx.config.proxies.iter().filter(|proxy| !proxy.disabled) {
        if proxy.kind.is_backend() {
            for server in &proxy.servers {
                let checks = &cx.config.check_section(server, proxy).unwrap_or(proxy).checks;
                servers::check_health_check_port(proxy, checks, server, &mut diagnostics);
            }
        }
        names::check_error_pages(cx, proxy, &mut diagnostics);
    }
    diagnostics
}
