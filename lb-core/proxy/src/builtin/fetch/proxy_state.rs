//! Fetches for the state of named backends, frontends and servers (HAProxy manual 7.3.2).
//!
//! The proxy or server is looked up by name on every evaluation, because it may not exist yet when the
//! expression is compiled. These fetches are used rarely enough that the lookup cost does not matter.

use super::constant::constant;
use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::model::plan::{Context, Directory};
use crate::model::proxy::{Backend, Frontend};
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, with};
use crate::model::server::Server;
use lb_wire::clock;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("nbsrv", Type::Int, Nothing, |args, context| {
        backend(args, context, |backend| usable_servers(backend).into())
    }),
    fetch("be_conn", Type::Int, Nothing, |args, context| {
        backend(args, context, |backend| backend.stats.current.load(Relaxed).into())
    }),
    fetch("be_sess_rate", Type::Int, Nothing, |args, context| {
        backend(args, context, |backend| {
            rate(backend.stats.counters.rate(clock::millis(), |counters| &counters.sess_rate))
        })
    }),
    fetch("queue", Type::Int, Nothing, |args, context| {
        backend(args, context, |backend| queued_requests(backend).into())
    }),
    fetch("avg_queue", Type::Int, Nothing, |args, context| {
        backend(args, context, |backend| match usable_servers(backend) {
            // There is no usable server to divide by. Like HAProxy, return ten times the queue length.
            0 => i64::from(queued_requests(backend)) * 10,
            servers => i64::from(queued_requests(backend).div_ceil(servers)),
        })
    }),
    fetch("connslots", Type::Int, Nothing, |args, context| backend(args, context, slots)),
    fetch("be_conn_free", Type::Int, Nothing, |args, context| backend(args, context, free)),
    fetch("fe_conn", Type::Int, Nothing, |args, context| {
        frontend(args, context, |frontend| frontend.stats.current.load(Relaxed).into())
    }),
    fetch("fe_req_rate", Type::Int, Nothing, |args, context| {
        frontend(args, context, |frontend| {
            rate(frontend.stats.counters.rate(clock::millis(), |counters| &counters.req_rate))
        })
    }),
    fetch("fe_sess_rate", Type::Int, Nothing, |args, context| {
        frontend(args, context, |frontend| {
            rate(frontend.stats.counters.rate(clock::millis(), |counters| &counters.sess_rate))
        })
    }),
    fetch("srv_conn", Type::Int, Nothing, |args, context| {
        server(args, context, |server| Sample::int(server.served.load(Relaxed)))
    }),
    fetch("srv_conn_free", Type::Int, Nothing, |args, context| {
        server(args, context, |server| Sample::Int(free_slots(server).unwrap_or(-1)))
    }),
    fetch("srv_queue", Type::Int, Nothing, |args, context| {
        server(args, context, |server| Sample::int(server.queued.load(Relaxed)))
    }),
    fetch("srv_is_up", Type::Bool, Nothing, |args, context| {
        server(args, context, |server| Sample::Bool(server.up()))
    }),
    fetch("srv_iweight", Type::Int, Nothing, |args, context| {
        server(args, context, |server| Sample::int(server.config.weight))
    }),
    fetch("srv_uweight", Type::Int, Nothing, |args, context| {
        server(args, context, |server| Sample::int(server.weight()))
    }),
    fetch("srv_weight", Type::Int, Nothing, |args, context| {
        let (backend, server) = server_names(args, context)?;
        with((backend, server, Arc::clone(&context.directory)), |(backend, server, directory), _| {
            directory.read_backend(backend, |backend| {
                let server = backend.servers.find(server)?;
                Some(Sample::int(backend.balance.effective_weight(&server)))
            })?
        })
    }),
    fetch("srv_sess_rate", Type::Int, Nothing, |args, context| {
        server(args, context, |server| {
            Sample::int(server.counters.rate(clock::millis(), |counters| &counters.sess_rate))
        })
    }),
];

fn rate(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Counts the servers available for load balancing: the active ones, or else the backups.
pub(crate) fn usable_servers(backend: &Backend) -> u32 {
    let all = backend.servers.load();
    let count = |backup: bool| {
        let usable = all.iter().filter(|server| server.config.backup == backup && server.usable());
        u32::try_from(usable.count()).unwrap_or(u32::MAX)
    };
    let active = count(false);
    if active > 0 {
        return active;
    }
    let backups = count(true);
    // Without `option allbackups`, only the first backup server is used.
    if backend.options.allbackups { backups } else { backups.min(1) }
}

/// Counts the requests queued on the backend and on its servers.
fn queued_requests(backend: &Backend) -> u32 {
    let servers: u32 = backend.servers.load().iter().map(|server| server.queued.load(Relaxed)).sum();
    backend.stats.queued.load(Relaxed).saturating_add(servers)
}

/// Counts the free connection and queue slots of all usable servers. Returns -1 if any is
/// unlimited.
fn slots(backend: &Backend) -> i64 {
    let mut free = 0;
    for server in backend.servers.load().iter().filter(|server| server.up()) {
        let maxconn = server.maxconn();
        let maxqueue = server.config.maxqueue.unwrap_or(0);
        if maxconn == 0 || maxqueue == 0 {
            return -1;
        }
        free += i64::from(maxconn) - i64::from(server.served.load(Relaxed));
        free += i64::from(maxqueue) - i64::from(server.queued.load(Relaxed));
    }
    free
}

/// Counts the free connection slots of the servers available for load balancing. Returns -1 if any
/// is unlimited.
fn free(backend: &Backend) -> i64 {
    let active = backend.servers.load().iter().any(|server| server.usable() && !server.config.backup);
    let mut free = 0;
    for server in backend.servers.load().iter().filter(|server| server.usable()) {
        if server.config.backup && active {
            continue;
        }
        match free_slots(server) {
            Some(slots) => free += slots,
            None => return -1,
        }
        // Without `option allbackups`, only the first backup server is used.
        if server.config.backup && !backend.options.allbackups {
            break;
        }
    }
    free
}

/// Returns a server's free connection slots, or `None` if it has no `maxconn`.
fn free_slots(server: &Server) -> Option<i64> {
    match server.maxconn() {
        0 => None,
        maxconn => Some((i64::from(maxconn) - i64::from(server.served.load(Relaxed))).max(0)),
    }
}

/// Returns the proxy name given as the argument, or else that of the current section.
fn name(
    args: &Args<'_>,
    context: &Context<'_>,
    kind: &str,
    has_kind: fn(&haproxy_cfg_parser::model::Proxy) -> bool,
) -> Result<String, String> {
    let section_name = || context.proxy.map(|proxy| proxy.name.as_str());
    let name = args.text(0)?.filter(|name| !name.is_empty()).or_else(section_name).unwrap_or_default();
    if !context.has_proxy(name, has_kind) {
        return Err(format!("unable to find {kind} '{name}' referenced in arg 1"));
    }
    Ok(name.to_owned())
}

/// Returns whether the fetch reads the current section, although that is of the wrong kind. The parser allows this
/// only for a line of `defaults`, which both kinds inherit.
fn is_misplaced(
    args: &Args<'_>,
    context: &Context<'_>,
    has_kind: fn(&haproxy_cfg_parser::model::Proxy) -> bool,
) -> bool {
    args.bytes(0).is_none_or(|name| name.is_empty()) && context.proxy.is_some_and(|proxy| !has_kind(proxy))
}

fn backend(args: &Args<'_>, context: &mut Context<'_>, read: fn(&Backend) -> i64) -> Built {
    if is_misplaced(args, context, |proxy| proxy.kind.is_backend()) {
        return constant(Sample::Int(0));
    }
    let name = name(args, context, "backend", |proxy| proxy.kind.is_backend())?;
    context.referred.push((name.clone(), String::new()));
    with((name, Arc::clone(&context.directory), read), |(name, directory, read), _| {
        directory.read_backend(name, *read).map(Sample::Int)
    })
}

fn frontend(args: &Args<'_>, context: &mut Context<'_>, read: fn(&Frontend) -> i64) -> Built {
    if is_misplaced(args, context, |proxy| proxy.kind.is_frontend()) {
        return constant(Sample::Int(0));
    }
    let name = name(args, context, "frontend", |proxy| proxy.kind.is_frontend())?;
    with((name, Arc::clone(&context.directory), read), |(name, directory, read), _| {
        Some(Sample::Int(read(&*directory.frontend(name)?)))
    })
}

/// Compiles a fetch whose argument is `[backend/]server`.
fn server(args: &Args<'_>, context: &mut Context<'_>, read: fn(&Server) -> Sample<'static>) -> Built {
    let (backend, server) = server_names(args, context)?;
    let data = (backend, server, Arc::clone(&context.directory), read);
    with(data, |(backend, server, directory, read), _| {
        find(directory, backend, server).map(|server| read(&server))
    })
}

/// Returns the names of the backend and the server in the argument `[backend/]server`, and records the reference.
fn server_names(args: &Args<'_>, context: &mut Context<'_>) -> Result<(String, String), String> {
    let text = args.required(0)?;
    let section_name = || context.proxy.map(|proxy| proxy.name.as_str()).unwrap_or_default();
    let (backend, server) = text.split_once('/').unwrap_or((section_name(), text));
    if !context.has_proxy(backend, |proxy| proxy.servers.iter().any(|line| line.name == server)) {
        return Err(format!("unable to find server '{server}' in proxy '{backend}', referenced in arg 1"));
    }

    context.referred.push((backend.to_owned(), server.to_owned()));
    Ok((backend.to_owned(), server.to_owned()))
}

pub(crate) fn find(directory: &Directory, backend: &str, server: &str) -> Option<Arc<Server>> {
    directory.read_backend(backend, |backend| backend.servers.find(server))?
}
