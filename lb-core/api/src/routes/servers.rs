//! API routes that list, add, change and delete the servers of the running configuration.
//!
//! In each path, parameter 0 is the backend's name and parameter 1 the server's. In `schema!`, `a | b: T` declares two
//! members of one type, and `= Choice(..)` lists the allowed values.

use crate::access::Role::Operator;
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list, reply};
use crate::record::{Described, Name, Report, UpTo, Word, fields, schema};
use crate::route::{Route, change, read};
use crate::shape::Member;
use crate::shape::Shape::{Choice, Flag, List};
use lb_engine::admin::{ServerRecord, until_server_is_removable};
use lb_proxy::change::CheckChange;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::{Operational, Server, admin};
use lb_wire::change::tls::Kind;
use lb_wire::change::{Change, ServerState};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const SWITCH: &str = "enabled disabled";

schema! {
    struct RuntimeServer {
        admin_state: Option<String> = Choice("ready maint drain"),
        operational_state: Option<String> = Choice("up down stopping"),
        weight: Option<UpTo<256>>,
        address: Option<Name>,
        port: Option<UpTo<65_535>>,
        agent_addr | backend_name | check_addr | fqdn | id | name | srvrecord: Option<String>,
        agent_port | agent_state | backend_forced_id | backend_id | check_health | check_port | check_result
            | check_state | check_status | forced_id | iweight | last_time_change | uweight: Option<i64>,
        use_ssl: Option<bool>,
    }

    struct NewServer {
        name | address: Name,
        "agent-addr" | health_check_address | id: Option<Name>,
        port | "agent-port" | health_check_port: Option<UpTo<65_535>>,
        "agent-inter" | downinter | error_limit | fall | fastinter | inter | maxconn | maxqueue | minconn
            | pool_low_conn | pool_max_conn | pool_purge_delay | rise | slowstart | weight: Option<i64>,
        "agent-check" | backup | check | "check-send-proxy" | "check-ssl" | check_via_socks4 | force_sslv3
            | force_tlsv10 | force_tlsv11 | force_tlsv12 | force_tlsv13 | maintenance | no_sslv3 | no_tlsv10
            | no_tlsv11 | no_tlsv12 | no_tlsv13 | "send-proxy" | "send-proxy-v2" | send_proxy_v2_ssl
            | send_proxy_v2_ssl_cn | ssl | ssl_reuse | tfo | tls_tickets: Option<String> = Choice(SWITCH),
        alpn | "check-sni" | check_alpn | check_proto | ciphers | ciphersuites | crl_file | npn | observe
            | "on-error" | "on-marked-down" | "on-marked-up" | proto | sni | source | ssl_cafile
            | ssl_certificate | ssl_max_ver | ssl_min_ver | track | verify | verifyhost | ws: Option<Word>,
        "agent-send": Option<String>,
        allow_0rtt: Option<bool>,
        "proxy-v2-options": Option<Vec<Name>>,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/backends/{parent_name}/servers", "List a backend's servers", |call| {
        Box::pin(list_servers(call))
    })
    .replies::<Vec<RuntimeServer>>(),
    change("POST runtime/backends/{parent_name}/servers", &[201], "Add a server, in maintenance", |call| {
        Box::pin(add(call))
    })
    .takes::<NewServer>()
    .replies::<NewServer>(),
    read("GET runtime/backends/{parent_name}/servers/{name}", "Show a server", |call| {
        Box::pin(show_server(call))
    })
    .replies::<RuntimeServer>(),
    change(
        "PUT runtime/backends/{parent_name}/servers/{name}",
        &[200],
        "Set the state or weight, or as an admin the address",
        |call| Box::pin(update(call)),
    )
    .role(Operator)
    .takes::<RuntimeServer>()
    .replies::<RuntimeServer>(),
    change("DELETE runtime/backends/{parent_name}/servers/{name}", &[204], "Delete an idle server", |call| {
        Box::pin(delete(call))
    }),
    change(
        "POST /lb/v1/backends/{backend}/servers/{name}/drain",
        &[200],
        "Put a server into maintenance, and wait until no node uses it",
        |call| Box::pin(drain(call)),
    )
    .role(Operator)
    .query(fields! { seconds: Option<UpTo<3600>> })
    .replies::<Report>(),
];

pub(super) fn backend(call: &Call, name: &str) -> Result<Arc<Backend>> {
    call.plan().backends.load().named(name).cloned().ok_or_else(|| Error::missing("backend", name))
}

fn describe(backend: &Backend, server: &Server, record: &ServerRecord) -> Value {
    let mut value = json!(record);
    for port in ["port", "check_port", "agent_port"] {
        if value[port] == 0 {
            value[port].take();
        }
    }

    value["name"] = json!(server.name);
    value["id"] = json!(server.id.to_string());
    value["backend_name"] = json!(backend.name);
    value["backend_id"] = json!(backend.id);
    value["weight"] = value["uweight"].clone();
    value["srvrecord"] = json!(server.service());
    value["use_ssl"] = json!(server.transport.encryption().is_some());

    value["admin_state"] = if server.in_maintenance() {
        "maint"
    } else if server.admin_state() & admin::DRAIN != 0 {
        "drain"
    } else {
        "ready"
    }
    .into();
    value["operational_state"] = match server.state() {
        _ if server.is_ejected() => "down",
        Operational::Stopped => "down",
        Operational::Stopping => "stopping",
        Operational::Starting | Operational::Running => "up",
    }
    .into();
    value
}

fn find(call: &Call, name: &str) -> Result<Arc<Server>> {
    backend(call, call.name(0))?.servers.find(name).ok_or_else(|| Error::missing("server", name))
}

/// Describes the server in the path.
fn describe_requested(call: &Call) -> Result<Value> {
    let backend = backend(call, call.name(0))?;
    let server = find(call, call.name(1))?;
    Ok(describe(&backend, &server, &ServerRecord::of(&backend, &server)))
}

async fn list_servers(call: &Call) -> Result {
    let backend = backend(call, call.name(0))?;
    list(ServerRecord::all(&backend).into_iter().map(|(server, record)| describe(&backend, &server, &record)))
        .await
}

async fn show_server(call: &Call) -> Result {
    Ok(describe_requested(call)?.into())
}

/// Formats a JSON value as one argument of a configuration line.
fn config_word(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(config_word)).join(","),
        _ => value.to_string(),
    }
}

async fn update(call: &Call) -> Result {
    let before = describe_requested(call)?;
    let backend = || call.name(0).to_owned();
    let server = || call.name(1).to_owned();
    // Clients send back what they have read, so only a difference is a request. Other members are read-only.
    let changed =
        |name: &str| Some(&call.json[name]).filter(|value| !value.is_null() && **value != before[name]);

    let mut changes = Vec::new();
    if changed("address").or(changed("port")).is_some() {
        let address = config_word(changed("address").unwrap_or(&before["address"]));
        let port = changed("port").and_then(|port| u16::try_from(port.as_u64()?).ok());
        call.note(&format!("addr {address}{}", port.map(|port| format!(" port {port}")).unwrap_or_default()));
        let ip = address.parse().map_err(|_| Error::invalid(format!("Invalid addr '{address}'")))?;
        changes.push(Change::Address { backend: backend(), server: server(), ip: Some(ip), port });
    }

    // Set the weight and the state even if they are unchanged here, because another node may have different ones.
    if let Some(weight) = call.json["weight"].as_u64() {
        call.note(&format!("weight {weight}"));
        changes.push(Change::Weight { backend: backend(), server: server(), weight: weight as u32 });
    }
    if let Some(name) = call.json["admin_state"].as_str() {
        call.note(&format!("state {name}"));
        let state = match name {
            "maint" => ServerState::Maint,
            "drain" => ServerState::Drain,
            _ => ServerState::Ready,
        };
        changes.push(Change::State { backend: backend(), server: server(), state });
    }

    if let Some(name) = changed("operational_state").and_then(Value::as_str) {
        call.note(&format!("health {name}"));
        let health = match name {
            "down" => Operational::Stopped,
            "stopping" => Operational::Stopping,
            _ => Operational::Running,
        };
        changes.push(Change::Health { backend: backend(), server: server(), health: health as u8 });
    }

    call.execute(changes).await?;
    show_server(call).await
}

/// Translates the members of a new server into the options of a `server` line.
fn options(server: &Value) -> Vec<String> {
    let mut words = Vec::new();
    for Member { name, shape, .. } in NewServer::SHAPE.members() {
        if server[name].is_null() {
            continue;
        }
        let keyword = match name {
            "name" | "address" | "port" | "maintenance" => continue,
            "health_check_address" => "addr",
            "health_check_port" => "port",
            "ssl_cafile" => "ca-file",
            "ssl_certificate" => "crt",
            _ => name,
        }
        .replace('_', "-");
        match shape {
            Flag | Choice(SWITCH) if server[name] == true || server[name] == "enabled" => words.push(keyword),
            Choice(SWITCH) if matches!(name, "ssl_reuse" | "tls_tickets" | "check-ssl") => {
                words.push(format!("no-{keyword}"))
            }
            Flag | Choice(SWITCH) => {}
            List(_) if server[name] == json!([]) => {}
            _ => words.extend([keyword, config_word(&server[name])]),
        }
    }
    words
}

/// Refuses converters such as `map`, which would read a file regardless of `shared-config restricted`.
fn check_sni(expression: &str) -> Result<()> {
    const CONVERTERS: [&str; 4] = ["field", "host_only", "lower", "word"];
    // A comma separates both converters and their arguments, as in `field(1,:)`. So each part after the fetch must
    // have no letters, apart from the name of an allowed converter.
    let is_allowed = |part: &str| {
        let (name, rest) = part.split_once('(').unwrap_or((part, ""));
        let arguments = if CONVERTERS.contains(&name) { rest } else { part };
        !arguments.contains(char::is_alphabetic)
    };
    if expression.split(',').skip(1).all(is_allowed)
        && expression.split(',').all(|part| part.matches('(').count() <= 1)
    {
        return Ok(());
    }
    Err(Error::invalid(format!("'sni' may only use these converters: {}.", CONVERTERS.join(", "))))
}

/// Refuses a server that reads an environment variable, regardless of `shared-config restricted`. The value would reach
/// that server, or the error message. The members with the shape [`Name`] cannot contain `$`.
fn check_reads_no_environment(server: &Value) -> Result<()> {
    if text(server, "sni").split(['(', ',']).next() == Some("env") {
        return Err(Error::invalid("'sni' may not read an environment variable."));
    }
    if text(server, "source").contains('$') {
        return Err(Error::invalid("'source' may not read an environment variable."));
    }
    Ok(())
}

/// Returns the argument with which a `server` line names the loaded `file`.
///
/// The line's arguments are relative to `crt-base` or `ca-base`. With the file's own name, `add server` could therefore
/// read another file from the disk.
fn loaded_file_argument(call: &Call, kind: Kind, file: &str) -> Result<String> {
    let name = super::tls::loaded_file(call, kind, file)?;
    let plan = call.plan();
    let defaults = &plan.store.defaults;

    let suffixes = name.match_indices('/').map(|(at, _)| &name[at + 1..]);
    for argument in std::iter::once(name.as_str()).chain(suffixes) {
        let path = match kind {
            Kind::Certificate => defaults.certificate_path(argument),
            _ => defaults.ca_path(argument),
        };
        if path == name {
            return Ok(argument.to_owned());
        }
    }
    Err(Error::invalid(format!("A server cannot use '{name}', because it is outside crt-base or ca-base.")))
}

async fn add(call: &Call) -> Result {
    check_sni(text(&call.json, "sni"))?;
    check_reads_no_environment(&call.json)?;
    let name = text(&call.json, "name");
    let host = text(&call.json, "address");
    let server = format!("{}/{name}", backend(call, call.name(0))?.name);
    if find(call, name).is_ok() {
        return Err(Error::exists(&server));
    }

    let host = if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.into() };
    let address = host + &call.json["port"].as_u64().map(|port| format!(":{port}")).unwrap_or_default();
    call.note(&format!("{name} {address}"));

    // Accept only TLS files that are already loaded. `add server` would read any other name from the disk, regardless
    // of `shared-config restricted`.
    let mut settings = call.json.clone();
    for (member, kind) in [
        ("ssl_certificate", Kind::Certificate),
        ("ssl_cafile", Kind::Authorities),
        ("crl_file", Kind::Revoked),
    ] {
        match call.json[member].as_str() {
            Some("@system-ca") if kind == Kind::Authorities => {}
            Some(file) => settings[member] = loaded_file_argument(call, kind, file)?.into(),
            None => {}
        }
    }

    let backend = || call.name(0).to_owned();
    let server = || name.to_owned();
    let words = [vec![address], options(&settings)].concat();
    let mut changes = vec![Change::AddServer { backend: backend(), server: server(), words }];
    for (member, agent) in [("check", false), ("agent-check", true)] {
        if call.json[member] == "enabled" {
            changes.push(Change::Checks { backend: backend(), server: server(), agent, enabled: true });
        }
    }
    if call.json["maintenance"] == "disabled" {
        changes.push(Change::State { backend: backend(), server: server(), state: ServerState::Enabled });
    }

    call.execute(changes).await?;
    Ok(call.json.clone().into())
}

/// Puts the server into maintenance, and waits for its last request on every node.
async fn disable_and_await_idle(call: &Call, seconds: u64) -> Result<String> {
    let state = ServerState::Maint;
    call.execute(vec![Change::State { backend: call.name(0).into(), server: call.name(1).into(), state }])
        .await?;

    let server = find(call, call.name(1))?;
    let wait =
        until_server_is_removable(&call.context, server, Duration::from_secs(seconds), !call.is_local());
    wait.await.map_err(|error| Error::new(409, error))
}

async fn drain(call: &Call) -> Result {
    find(call, call.name(1))?;
    let message = disable_and_await_idle(call, call.query["seconds"].as_u64().unwrap_or(30)).await?;
    reply(Report { message })
}

async fn delete(call: &Call) -> Result {
    find(call, call.name(1))?;
    let deletion = Change::DeleteServer { backend: call.name(0).into(), server: call.name(1).into() };
    // Check first, so that a server that can never be deleted is not put into maintenance.
    deletion.admit(&call.plan()).map_err(|error| Error::new(409, error))?;

    disable_and_await_idle(call, 1).await?;
    let result = call.execute(vec![deletion]).await;
    result.map_err(|error| Error::from(error).after("The server was put into maintenance."))?;
    empty()
}
