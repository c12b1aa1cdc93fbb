//! The Rust functions behind the Lua API for proxies, servers and certificates. Scripts refer to these objects by name,
//! so no Lua value keeps one alive.

use super::{Args, Environment, Immediate, Outcome};
use crate::events::revision;
use crate::run::Frame;
use crate::value::Datum;
use haproxy_cfg_parser::model::{Address, Config, Host, Mode, Proxy};
use haproxy_cfg_parser::raw;
use lb_proxy::change::Applied;
use lb_proxy::model::module;
use lb_proxy::model::module::scripted::Subject;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::numbers::{parse_maxconn, parse_weight};
use lb_proxy::model::server::{Operational, Server};
use lb_proxy::model::written;
use lb_wire::change::tls::{Edit, Kind, Secret};
use lb_wire::change::{Change, FrontendState, ServerState};
use lb_wire::net::ServerAddress;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

/// The functions that the Lua classes in `prelude/` call as `host.NAME(...)`. None of them waits. Each receives the
/// interpreter's state, the current call with its request, and the Lua arguments. An `Err` is raised in the script.
pub(super) const IMMEDIATE: &[Immediate] = &[
    ("proxies", list_proxies),
    ("server_names", server_names),
    ("count_usable", count_usable),
    ("server", get_server),
    ("statistics", statistics),
    ("change_server", change_server),
    ("change_frontend", change_frontend),
    ("end_sessions", end_sessions),
    ("confirm_challenge", confirm_challenge),
    ("set_certificate", set_certificate),
];

/// Returns a description of every proxy.
fn list_proxies(environment: &Environment, _: &mut Frame<'_>, _: &Args) -> Outcome {
    let proxies = &environment.linked()?.config.proxies;
    Ok(Datum::list(proxies.iter().filter_map(|proxy| describe_proxy(environment, proxy))))
}

/// Takes a backend's name, and returns the names of its servers.
fn server_names(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let backend = environment.shared.bindings.load().directory.backend(&args.word(0)?);
    let Some(backend) = backend else { return Ok(Datum::list([])) };
    let servers = backend.servers.load();
    Ok(Datum::list(servers.iter().map(|server| server.name.as_str().into())))
}

/// Counts the servers that can receive traffic. Takes a backend's name, and true for backup or false for active
/// servers.
fn count_usable(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let is_counted = |server: &&Arc<Server>| server.usable() && server.config.backup == args.flag(1);
    let count = environment
        .shared
        .bindings
        .load()
        .directory
        .read_backend(&args.word(0)?, |backend| backend.servers.load().iter().filter(is_counted).count());
    Ok(Datum::int(count.unwrap_or(0)))
}

/// Takes the names of a backend, a server and one of its properties. Returns nil if the server does not exist.
fn get_server(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let Some((_, server)) = find_server(environment, args)? else { return Ok(Datum::Nil) };
    Ok(server_property(&server, &args.bytes(2)?))
}

/// Pauses, resumes or stops a frontend. Takes its name and the method's. Returns a message if it fails.
fn change_frontend(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let state = match &*args.bytes(1)? {
        b"pause" => FrontendState::Paused,
        b"resume" => FrontendState::Open,
        _ => FrontendState::Shut,
    };
    Ok(apply_everywhere(environment, frame, Change::Frontend { frontend: args.word(0)?, entrance: state })
        .err()
        .into())
}

/// Takes the names of a backend and a server, and closes that server's sessions.
fn end_sessions(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let servers = match find_server(environment, args)? {
        Some((_, server)) => vec![server],
        None => Vec::new(),
    };
    if let Some(console) = environment.shared.active_console() {
        console.end_sessions(&servers);
    }
    Ok(Datum::Nil)
}

/// Implements `ACME.challenge_ready`. Takes a certificate and a domain, and returns the number of remaining
/// challenges.
fn confirm_challenge(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let certificate = args.word(0)?;
    let domain = args.word(1)?;
    // Modules do not depend on each other, so the ACME module is found through the registry.
    let confirm = module::all().iter().find_map(|module| module.confirm_challenge);
    let plan = environment.shared.console().and_then(|console| console.plan());
    let remaining = confirm.zip(plan).and_then(|(confirm, plan)| confirm(&plan, &certificate, &domain));
    remaining.map(Datum::int).ok_or_else(|| {
        format!("ACME.challenge_ready: domain '{domain}' not found for certificate '{certificate}'")
    })
}

/// Replaces a certificate in one transaction. Takes its name and a list of file extensions and contents.
fn set_certificate(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    // Reloading the certificate's file would undo this change, so the scripts must then restart.
    environment.shared.dependencies.require_restart();
    let name = args.word(0)?;
    let cause = frame.call.cause;
    let apply = |edit: Edit| environment.shared.apply(Change::Tls(edit), cause);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let set = |(extension, content): &(Vec<u8>, Vec<u8>)| {
        apply(Edit::Set(Kind::Certificate, name.clone() + &text(extension), Secret(text(content)), false))
    };

    let mut result = args.pairs(1)?.iter().try_for_each(set);
    if result.is_ok() {
        result = apply(Edit::Commit(Kind::Certificate, name.clone()));
    }
    if result.is_err() {
        // The script receives the first error. The abort fails if no transaction was opened.
        let _ = apply(Edit::Abort(Kind::Certificate, name.clone()));
    }
    result.map(|()| Datum::Nil)
}

/// Applies a change on this node, and has a cluster copy its result to the others.
fn apply_everywhere(environment: &Environment, frame: &mut Frame<'_>, change: Change) -> Applied {
    let key = written::Key::of(&change);
    environment.shared.apply(change, frame.call.cause)?;
    if let Some(key) = key {
        written::mark(frame.call.cause, false, || key);
    }
    Ok(())
}

type FoundServer = Option<(Arc<Backend>, Arc<Server>)>;

/// Finds the backend and the server that the first two arguments name.
fn find_server(environment: &Environment, args: &Args) -> Result<FoundServer, String> {
    let backend = environment.shared.bindings.load().directory.backend(&args.word(0)?);
    let name = args.word(1)?;
    Ok(backend.and_then(|backend| backend.servers.find(&name).map(|server| (backend, server))))
}

/// Returns the fields of a Lua `Proxy` object, or `None` if the proxy is not running.
fn describe_proxy(environment: &Environment, proxy: &Proxy) -> Option<Datum> {
    let bindings = environment.shared.bindings.load();
    let directory = &bindings.directory;
    let frontend = if proxy.kind.is_frontend() { directory.frontend(&proxy.name) } else { None };
    let backend = if proxy.kind.is_backend() { directory.backend(&proxy.name) } else { None };
    let id = frontend.as_ref().map(|frontend| frontend.id).or(backend.as_ref().map(|backend| backend.id))?;
    let listeners = frontend.iter().flat_map(|frontend| &frontend.listeners).filter_map(Weak::upgrade);
    let mode = match proxy.mode {
        Mode::Http => "http",
        Mode::Tcp => "tcp",
        _ => "unknown",
    };

    Some(Datum::record([
        ("name", proxy.name.as_str().into()),
        ("uuid", id.to_string().into()),
        ("is_frontend", frontend.is_some().into()),
        ("is_backend", backend.is_some().into()),
        ("mode", mode.into()),
        ("table", proxy.stick_table.as_ref().map(|table| table.name.as_str()).into()),
        ("listeners", Datum::list(listeners.map(|listener| listener.name.as_str().into()))),
        ("mailers", describe_mailers(&environment.linked().ok()?.config, proxy).into()),
    ]))
}

/// Returns the result of `Proxy:get_mailers`, or `None` unless `email-alert` has mailers, a sender and a recipient.
fn describe_mailers(config: &Config, proxy: &Proxy) -> Option<Datum> {
    let alert = &proxy.email_alert;
    let section = config
        .mailers
        .iter()
        .find(|section| alert.mailers.as_ref().is_some_and(|(name, _)| *name == section.name))?;
    let address = |address: &Address| match address {
        Address::Inet { host: Host::Ip(ip), ports, .. } => {
            Some(std::net::SocketAddr::new(*ip, ports.0).to_string())
        }
        Address::Inet { host: Host::Name(name), ports, .. } => Some(format!("{name}:{}", ports.0)),
        _ => None,
    };
    let hostname = alert
        .myhostname
        .clone()
        .or_else(|| Some(nix::unistd::gethostname().ok()?.into_encoded_bytes().into()));

    Some(Datum::record([
        ("track_server_health", proxy.checks.log.into()),
        // The default is the syslog level `alert`.
        ("log_level", Datum::int(alert.level.unwrap_or(1))),
        (
            "mailservers",
            Datum::Table(
                section
                    .servers
                    .iter()
                    .map(|(name, mailer, _)| (name.as_str().into(), address(mailer).into()))
                    .collect(),
            ),
        ),
        ("mailservers_timeout", Datum::int(section.timeout.map_or(10_000, |timeout| timeout.as_millis()))),
        ("smtp_hostname", hostname.as_deref().into()),
        ("smtp_from", alert.from.as_deref()?.into()),
        ("smtp_to", alert.to.as_deref()?.into()),
    ]))
}

/// Returns the value behind a getter of a Lua `Server` object. The properties have HAProxy's names.
fn server_property(server: &Server, property: &[u8]) -> Datum {
    let names =
        |server: Arc<Server>| Datum::list([server.backend.as_str().into(), server.name.as_str().into()]);
    match property {
        b"puid" => server.id.to_string().into(),
        b"rid" => revision(server).to_string().into(),
        b"is_draining" => server.draining().into(),
        b"is_backup" => server.config.backup.into(),
        b"is_dynamic" => server.dynamic.into(),
        b"cur_sess" => Datum::int(server.served.load(Relaxed)),
        b"pend_conn" => Datum::int(server.queued.load(Relaxed)),
        b"maxconn" => Datum::int(server.maxconn()),
        b"weight" => Datum::int(server.weight()),
        b"addr" => address_text(server).into(),
        b"tracked" => server.tracked().map(names).into(),
        b"trackers" => Datum::list(server.live_trackers().into_iter().map(names)),
        _ => Datum::Nil,
    }
}

fn address_text(server: &Server) -> String {
    match server.address() {
        // As in HAProxy, an IPv6 address has no brackets.
        ServerAddress::Inet(address) => format!("{}:{}", address.ip(), address.port()),
        ServerAddress::Unix(path) => raw::text(&path).into_owned(),
        ServerAddress::Abstract(_) => String::new(),
        _ => "<unknown>".to_owned(),
    }
}

/// Returns one row of `show stat`. Takes the name of a proxy, the name of a server or listener, and the kind of row.
fn statistics(environment: &Environment, _: &mut Frame<'_>, args: &Args) -> Outcome {
    let read =
        module::all().iter().find_map(|module| module.statistics).ok_or("statistics are not available")?;
    let bindings = environment.shared.bindings.load();
    let directory = &bindings.directory;
    let proxy = args.word(0)?;
    let member = args.word(1)?;

    let fields = match &*args.bytes(2)? {
        b"server" => {
            find_server(environment, args)?.map(|(backend, server)| read(Subject::Server(&backend, &server)))
        }
        b"backend" => directory.backend(&proxy).map(|backend| read(Subject::Backend(&backend))),
        b"frontend" => directory.frontend(&proxy).map(|frontend| read(Subject::Frontend(&frontend))),
        _ => directory.frontend(&proxy).and_then(|frontend| {
            let listener = frontend
                .listeners
                .iter()
                .filter_map(Weak::upgrade)
                .find(|listener| listener.name == member)?;
            Some(read(Subject::Listener(&frontend, &listener)))
        }),
    };
    Ok(fields.into())
}

/// Takes the names of a backend and a server, the name of a method and its arguments. Returns a message if it fails.
fn change_server(environment: &Environment, frame: &mut Frame<'_>, args: &Args) -> Outcome {
    let Some((_, found)) = find_server(environment, args)? else { return Ok(Datum::Nil) };
    let backend = found.backend.clone();
    let server = found.name.clone();
    let method = args.word(2)?;

    let change = match method.as_str() {
        "set_weight" => match parse_weight(&args.word(3)?, found.config.weight) {
            Ok(weight) => Change::Weight { backend, server, weight },
            Err(reason) => return Ok(reason.into()),
        },
        "set_maxconn" => match args.int(3) {
            Ok(maxconn) => Change::ServerMaxconn { backend, server, maxconn },
            Err(_) => match parse_maxconn(&args.word(3)?) {
                Ok(maxconn) => Change::ServerMaxconn { backend, server, maxconn },
                Err(reason) => return Ok(reason.into()),
            },
        },
        "set_addr" => return set_address(environment, frame, &found, args),
        // A server with `track` takes its health from another server, so its health cannot be forced.
        _ if method.starts_with("check_force") && found.tracked().is_some() => return Ok(Datum::Nil),
        "set_drain" => Change::State { backend, server, state: ServerState::Drain },
        "set_maint" => Change::State { backend, server, state: ServerState::Maint },
        "set_ready" => Change::State { backend, server, state: ServerState::Ready },
        "check_force_up" => Change::Health { backend, server, health: Operational::Running as u8 },
        "check_force_nolb" => Change::Health { backend, server, health: Operational::Stopping as u8 },
        "check_force_down" => Change::Health { backend, server, health: Operational::Stopped as u8 },
        "agent_force_up" | "agent_force_down" => {
            Change::Agent { backend, server, up: method.ends_with("up") }
        }
        // The remaining methods enable or disable the health check or the agent check.
        _ => Change::Checks {
            backend,
            server,
            agent: method.starts_with("agent"),
            enabled: method.ends_with("enable"),
        },
    };
    Ok(apply_everywhere(environment, frame, change).err().into())
}

/// Changes a server's address. Returns HAProxy's message, which describes either the change or the error.
fn set_address(environment: &Environment, frame: &mut Frame<'_>, server: &Server, args: &Args) -> Outcome {
    let Ok(ip) = args.word(3)?.parse::<IpAddr>() else {
        return Ok(format!("Invalid addr '{}'", args.word(3)?).into());
    };
    let Ok(port) = args.optional(4, Args::int::<u16>) else {
        return Ok(format!("problem converting port '{}' to an int", args.word(4)?).into());
    };

    let (old_ip, old_port) = match server.address() {
        ServerAddress::Inet(old) => (old.ip().to_string(), old.port()),
        ServerAddress::Unresolved(port) => ("(none)".to_owned(), port),
        _ => ("(none)".to_owned(), 0),
    };
    let mut changes = Vec::new();
    if old_ip != ip.to_string() {
        changes.push(format!("IP changed from '{old_ip}' to '{ip}'"));
    }
    if let Some(port) = port
        && port != old_port
    {
        changes.push(format!("port changed from '{old_port}' to '{port}'"));
    }

    let change =
        Change::Address { backend: server.backend.clone(), server: server.name.clone(), ip: Some(ip), port };
    Ok(match apply_everywhere(environment, frame, change) {
        Err(reason) => reason.into(),
        Ok(()) if changes.is_empty() => "nothing changed".into(),
        Ok(()) => format!("{} by 'Lua script'", changes.join(", ")).into(),
    })
}
