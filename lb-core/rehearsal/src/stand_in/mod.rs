//! Stand-ins for the fetches, converters, actions and services that depend on a running process.
//!
//! Each takes the value that the user has supplied. Otherwise it behaves as in an idle, newly started process, and
//! records that assumption. A stand-in replaces only the outside world, never a decision of lb.
//!
//! The compiler calls the modules `samples` and `actions` to wrap each real keyword. For example, `nbsrv(app)` yields
//! 1 after `--assume 'nbsrv(app)=1'`. That spelling of a call is its *key*. A keyword is *live* if its value depends on
//! earlier traffic or on time, and *opaque* if it runs a script or contacts a service, which a rehearsal never does.

mod actions;
mod context;
mod samples;

pub(crate) use actions::{StandInService, is_guard};
pub(crate) use context::{
    Assumption, RUN_CONTEXT, RunContext, note_ineffective, reject_value, report_assumption,
    report_log_alias_assumptions, report_server_choice, supplied_value,
};

use haproxy_cfg_parser::model::{Arg, Call, Scope};
use haproxy_cfg_parser::tables;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::module::{self, Module};
use lb_proxy::model::recorder::StandIns;

/// Modules whose keywords have no side effects. The keywords of all other modules are opaque.
const PURE_MODULES: &[&str] = &["binary", "compression", "diagnostics", "geoip", "quic"];
/// Prefixes of the keywords that read credentials.
const AUTHENTICATORS: &[&str] = &["forward-auth", "http_auth", "jwt-auth", "jwt_verify", "ssl_c_"];

inventory::submit!(StandIns {
    fetch: samples::wrap_fetch,
    converter: samples::wrap_converter,
    action: actions::wrap_action
});

/// Returns the name under which the user supplies the result of a call.
pub(crate) fn key(call: &Call) -> String {
    let mut args: Vec<String> = call
        .args
        .iter()
        .filter_map(|arg| {
            Some(match arg {
                Arg::Str(text) | Arg::Regex(text, _) => text.display().to_owned(),
                Arg::Int(number) => number.to_string(),
                Arg::Time(number) | Arg::Size(number) => number.to_string(),
                Arg::Ip(ip) | Arg::Mask(ip) => ip.to_string(),
                Arg::Var(name) => format!("{}.{}", scope_name(name.scope), name.name),
                Arg::Absent => return None,
            })
        })
        .collect();
    // A variable's default value is no part of its name.
    if call.name == "var" {
        args.truncate(1);
    }

    let name = if call.name == "lua" && !args.is_empty() { args.remove(0) } else { call.name.into() };
    if args.is_empty() { name } else { format!("{name}({})", args.join(",")) }
}

/// Returns the prefix of a variable's name in a key.
fn scope_name(scope: Scope) -> &'static str {
    match scope {
        Scope::Proc => "proc",
        Scope::Sess => "sess",
        Scope::Txn => "txn",
        Scope::Req => "req",
        Scope::Res => "res",
        Scope::Check => "check",
        Scope::Parent => "parent",
    }
}

fn is_in_opaque_module(has_keyword: impl Fn(&Module) -> bool) -> bool {
    module::all().iter().any(|module| !PURE_MODULES.contains(&module.name) && has_keyword(module))
}

fn is_opaque_fetch(name: &str) -> bool {
    is_in_opaque_module(|module| module.fetches.iter().any(|row| row.name == name))
}

fn is_opaque_converter(name: &str) -> bool {
    is_in_opaque_module(|module| module.converters.iter().any(|row| row.name == name))
}

pub(crate) fn is_live_fetch(name: &str) -> bool {
    tables::fetch::traits(name).is_live || is_opaque_fetch(name)
}

pub(crate) fn is_live_converter(name: &str) -> bool {
    tables::converter::traits(name).is_live || is_opaque_converter(name)
}

/// Records that the replaced keyword `key` would have read credentials, so that the cache treats the response as personal.
fn note_credentials(key: &str, exchange: &Exchange) {
    if AUTHENTICATORS.iter().any(|name| key.starts_with(name)) {
        exchange.mark_authenticated();
    }
}
