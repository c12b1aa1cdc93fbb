//! Read-only lists of the running configuration's sections. They omit rules, which may contain secrets.

use crate::call::{Call, text};
use crate::message::{Error, Result};
use crate::route::{Route, read};
use crate::shape::Shape;
use crate::shape::Shape::{Any, Integer, List, Object, Text};
use haproxy_cfg_parser::model::{Address, Host, Mode, Proxy};
use serde_json::{Value, json};

const SECTION: Shape = Object(&[
    ("name! mode description default_backend", Text),
    ("maxconn retries client_timeout connect_timeout server_timeout", Integer),
    ("balance", Object(&[("algorithm", Text)])),
]);
const MEMBER: Shape = Object(&[
    ("name! address check backup maintenance", Text),
    ("port weight maxconn", Integer),
    ("ssl", Any),
]);

pub(super) const ROUTES: &[Route] = &[
    read("GET configuration/frontends", "List the frontends", |call| Box::pin(frontends(call)))
        .returns(List(&SECTION)),
    read("GET configuration/frontends/{name}", "Show a frontend", |call| Box::pin(frontends(call)))
        .returns(SECTION),
    read("GET configuration/frontends/{parent_name}/binds", "List a frontend's addresses", |call| {
        Box::pin(binds(call, call.name(0)))
    })
    .returns(List(&MEMBER)),
    read("GET configuration/binds", "List a frontend's addresses", |call| {
        Box::pin(binds(call, text(&call.query, "frontend")))
    })
    .query(&[("frontend!", Text)])
    .returns(List(&MEMBER)),
    read("GET configuration/backends", "List the backends", |call| Box::pin(backends(call)))
        .returns(List(&SECTION)),
    read("GET configuration/backends/{name}", "Show a backend", |call| Box::pin(backends(call)))
        .returns(SECTION),
    read("GET configuration/backends/{parent_name}/servers", "List a backend's servers", |call| {
        Box::pin(servers(call, call.name(0)))
    })
    .returns(List(&MEMBER)),
    read("GET configuration/backends/{parent_name}/servers/{name}", "Show a server", |call| {
        Box::pin(servers(call, call.name(0)))
    })
    .returns(MEMBER),
    read("GET configuration/servers", "List a backend's servers", |call| {
        Box::pin(servers(call, text(&call.query, "backend")))
    })
    .query(&[("backend!", Text)])
    .returns(List(&MEMBER)),
];

/// Responds with the item called `name`, or with all if that is empty.
fn select(mut items: impl Iterator<Item = Value>, kind: &str, name: &str) -> Result {
    if name.is_empty() {
        return Ok(Value::from_iter(items).into());
    }
    Ok(items.find(|item| item["name"] == name).ok_or_else(|| Error::missing(kind, name))?.into())
}

fn mode(proxy: &Proxy) -> Option<&str> {
    match proxy.mode {
        Mode::Http => Some("http"),
        Mode::Tcp => Some("tcp"),
        Mode::Other(_) => None,
    }
}

fn millis(time: Option<std::time::Duration>) -> Option<u64> {
    time?.as_millis().try_into().ok()
}

async fn frontends(call: &Call) -> Result {
    let describe = |proxy: &Proxy| {
        json!({
            "name": proxy.name,
            "mode": mode(proxy),
            "description": proxy.description,
            "default_backend": proxy.default_backend.as_ref().map(|(name, _)| name),
            "maxconn": proxy.maxconn,
            "client_timeout": millis(proxy.timeouts.client),
        })
    };
    select(
        call.plan().config.proxies.iter().filter(|proxy| proxy.kind.is_frontend()).map(describe),
        "frontend",
        call.name(0),
    )
}

async fn backends(call: &Call) -> Result {
    let describe = |proxy: &Proxy| {
        json!({
            "name": proxy.name,
            "mode": mode(proxy),
            "description": proxy.description,
            "balance": proxy.balance.as_ref().map(|balance| json!({ "algorithm": balance.algorithm })),
            "retries": proxy.retries,
            "connect_timeout": millis(proxy.timeouts.connect),
            "server_timeout": millis(proxy.timeouts.server),
        })
    };
    select(
        call.plan().config.proxies.iter().filter(|proxy| proxy.kind.is_backend()).map(describe),
        "backend",
        call.name(0),
    )
}

fn split(address: &Address, written: &str) -> (String, Option<u16>) {
    let Address::Inet { host, ports, .. } = address else { return (written.into(), None) };
    let host = match host {
        Host::Ip(ip) => ip.to_string(),
        Host::Name(name) => name.clone(),
        Host::AnyV6 => "::".into(),
        Host::Any | Host::AnyV4 => "*".into(),
    };
    (host, Some(ports.0).filter(|port| *port != 0))
}

async fn binds(call: &Call, name: &str) -> Result {
    let plan = call.plan();
    let proxy = plan
        .config
        .proxies
        .iter()
        .find(|proxy| proxy.kind.is_frontend() && proxy.name == name)
        .ok_or_else(|| Error::missing("frontend", name))?;
    let all = proxy.binds.iter().flat_map(|bind| {
        bind.addresses.iter().map(|(address, written)| {
            let ((address, port), name) =
                (split(address, written), bind.options.name.as_ref().unwrap_or(written));
            json!({ "name": name, "address": address, "port": port, "ssl": bind.options.ssl })
        })
    });
    Ok(Value::from_iter(all).into())
}

async fn servers(call: &Call, backend: &str) -> Result {
    let servers = super::servers::backend(call, backend)?.servers.load();
    let switch = |is_on: bool| is_on.then_some("enabled");
    let all = servers.iter().filter(|server| !server.dynamic).map(|server| {
        let line = &server.config;
        let (address, port) = split(&line.address, &line.address_text);
        json!({
            "name": server.name,
            "address": address,
            "port": port,
            "weight": line.weight,
            "maxconn": line.maxconn,
            "check": switch(server.check.is_some()),
            "backup": switch(line.backup),
            "maintenance": switch(line.disabled),
            "ssl": switch(line.ssl),
        })
    });
    select(all, "server", call.name(1))
}
