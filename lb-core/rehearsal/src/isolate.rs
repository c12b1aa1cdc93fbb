//! Prepares a configuration for running requests offline, by removing the parts that would log, connect, wait or run
//! scripts.

use haproxy_cfg_parser::model::{Address, Balance, Config, HttpReuse, Mode, Proxy, ServerLine};
use haproxy_cfg_parser::{Source, SystemWorld, setting};
use std::sync::Arc;

/// The value that replaces every nonzero `tcp-request inspect-delay`.
const INSPECT_DELAY: std::time::Duration = std::time::Duration::from_secs(3);
/// Filters that only transform messages.
const PURE_FILTERS: &[&str] = &["comp-req", "comp-res", "compression", "grpc-web"];
/// Filters that never change where a request goes.
const NEUTRAL_FILTERS: &[&str] = &["bwlim-in", "bwlim-out", "cache", "fcgi-app", "opentelemetry", "trace"];
const TIER_OPTIONS: [setting::Key<setting::Line, setting::Flag>; 2] =
    [setting::TIER.flag(), setting::ZONE.flag()];
/// Algorithms that select by the request or by a fixed order.
const DETERMINISTIC_ALGORITHMS: &[&str] =
    &["first", "hash", "hdr", "rdp-cookie", "source", "uri", "url_param"];

/// Returns whether the filter `name` is removed although it could change the result, by setting variables or
/// responding.
pub(crate) fn is_opaque_filter(name: &str) -> bool {
    !PURE_FILTERS.contains(&name) && !NEUTRAL_FILTERS.contains(&name)
}

/// Returns `config` without its effects on the outside world. `node` overrides the node name that selects the zone.
pub(crate) fn isolate(mut config: Config, node: Option<String>) -> Config {
    config.modules.is_rehearsal = true;
    config.modules.lua.clear();

    // Determine the zone now, because it can depend on the cluster section.
    let localpeer = config.global.localpeer.take();
    config.global.localpeer = node.or_else(|| localpeer.clone());
    let zone = lb_proxy::base::tiers::node_zone(&config);
    config.global.localpeer = localpeer;
    config.global.remove(setting::NODE_ZONE);
    if let Some(zone) = zone {
        config.global.set(setting::NODE_ZONE, vec![zone.into()]);
    }

    config.global.logs.clear();
    config.global.stats_sockets.clear();
    config.private_socket = None;
    config.global.stats_file = None;
    config.cluster = None;
    config.log_forwards.clear();
    for proxy in &mut config.proxies {
        isolate_proxy(proxy);
    }
    config
}

fn isolate_proxy(proxy: &mut Proxy) {
    proxy.logs.clear();
    proxy.otel.clear();
    // `isolate` removes the `cluster` section, without which this option would cause a warning.
    if let Some(table) = &mut proxy.stick_table {
        table.cluster = false;
    }
    proxy.load_server_state = None;
    proxy.source = None;
    proxy.email_alert = Default::default();
    proxy.checks = Default::default();
    proxy.retain_settings(|key, _| {
        key != setting::USE_FCGI_APP
            && key != setting::FILTER_SEQUENCE
            && key.filter_name().is_none_or(|name| PURE_FILTERS.contains(&name))
    });

    for bind in &mut proxy.binds {
        // A reverse HTTP listener would connect to a server, so make it an ordinary abstract socket.
        for (address, text) in bind.addresses.iter_mut().filter(|(_, text)| text.starts_with("rhttp@")) {
            *address = Address::Abstract(text.as_str().into(), false);
            text.insert_str(0, "abns@");
            bind.options.nbconn = Default::default();
        }
        bind.options.retain_settings(|key, _| key != setting::NAMESPACE && key != setting::TLS_TICKET_KEYS);
    }

    // The simulated client half-closes after its request, to end every wait for more data at once. That must not abort
    // the request.
    proxy.options.abortonclose = Some(false);
    // An HTTP/2 client cannot half-close, so bound its wait.
    proxy.tcp_inspect_delay =
        proxy.tcp_inspect_delay.map(|delay| if delay.is_zero() { delay } else { INSPECT_DELAY });
    proxy.options.logasap = false;
    proxy.retries = Some(0);
    proxy.http_reuse = Some(HttpReuse::Never);
    isolate_servers(proxy);
}

/// Replaces service discovery with one server, and makes the selection of a server repeatable.
fn isolate_servers(proxy: &mut Proxy) {
    // Each `discover` line yields a candidate with the line's tier and zone. The one in the first tier is kept.
    let discovered = std::mem::take(&mut proxy.discover).into_iter().filter_map(|line| {
        let mut server = discovered_server()?;
        for key in TIER_OPTIONS {
            if let Some(value) = line.words.iter().skip_while(|word| *word != key.name).nth(1) {
                Arc::make_mut(&mut server).push(key, vec![value.as_str().into()]);
            }
        }
        Some(server)
    });
    proxy.servers.extend(discovered.min_by_key(|server| server.get(setting::TIER)));
    for server in &mut proxy.servers {
        isolate_server(Arc::make_mut(server));
    }

    // Replace a random or stateful algorithm with `first`. Skip a backend without servers, where setting an algorithm
    // would disable `dispatch` and `option transparent`.
    if proxy.kind.is_backend()
        && !proxy.servers.is_empty()
        && !matches!(proxy.mode, Mode::Other(_))
        && !DETERMINISTIC_ALGORITHMS.contains(&proxy.effective_balance().algorithm)
    {
        proxy.balance =
            Some(Balance { algorithm: "first", args: Vec::new(), expr: None, place: proxy.place.clone() });
        proxy.servers.sort_by(|one, other| one.name.cmp(&other.name));
    }
}

fn discovered_server() -> Option<Arc<ServerLine>> {
    let source = Source::new("discover", "backend b\n server discovered 127.0.0.1:80\n");
    let (mut config, _) = haproxy_cfg_parser::parse(&[source], &SystemWorld::default());
    config.proxies.pop()?.servers.pop()
}

/// Reduces `server` to an always healthy server with a fixed address and cleartext HTTP/1.
fn isolate_server(server: &mut ServerLine) {
    if server.resolve.resolvers.is_some()
        && let Some(resolved) = discovered_server()
    {
        server.address = resolved.address.clone();
    }
    server.check = Default::default();
    server.resolve = Default::default();
    server.init_addr = None;
    server.source = None;

    server
        .retain_settings(|key, words| TIER_OPTIONS.contains(&key) && words.iter().all(|word| word != "auto"));
    server.ssl = false;
    server.may_use_ssl = false;
    server.sni = None;
    server.slowstart = Default::default();
}
