//! Commands that a cluster repeats on its nodes instead of writing them to the Raft log, which would store the secret key
//! of dynamic cookies, or the URL of a purge.
//!
//! A node that has missed one receives a setting from its peers' memory, and makes up for a purge by emptying its caches.

use super::confirm::{Absence, Route, Unconfirmed, confirm, repeat_and_list_absent};
use super::remote::Query;
use super::{Context, Invocation};
use haproxy_cfg_parser::model::Level;
use lb_overrides::{Key, Limit};
use lb_proxy::model::module::{self, CommandOutput, CommandSpec, Module};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::server::cookie::DynamicCookie;
use lb_proxy::model::written::{self, Cause};

/// Returns the setting that the command `words` changes, or `None` for an action such as `purge cache`.
pub fn setting_of(words: &[String]) -> Option<Key> {
    Some(match words.first_chunk::<4>()?.each_ref().map(String::as_str) {
        ["enable" | "disable", "dynamic-cookie", "backend", name] => Key::DynamicCookie(name.to_owned()),
        ["set", "dynamic-cookie-key", "backend", name] => Key::DynamicCookieKey(name.to_owned()),
        ["set", "rate-limit", "ssl-sessions", "global"] => Key::Limit(Limit::TlsRate),
        ["set", "rate-limit", "http-compression", "global"] => Key::Limit(Limit::CompressionRate),
        ["set", "http-hardening", name, _] => Key::Hardening(name.to_owned()),
        _ => return None,
    })
}

/// Has a cluster copy the setting that the command `words` has changed on this node, if it changes one.
pub fn share_setting(words: &[String]) {
    if let Some(key) = setting_of(words) {
        written::mark(Cause::Client, false, || key);
    }
}

/// Repeats a command that has succeeded on this node on the other nodes of a cluster.
///
/// # Errors
/// The error lists the nodes that have not confirmed the command, and may serve.
pub(super) async fn repeat(context: &Context, words: &[String], level: Level) -> Result<(), String> {
    let authority = &*context.authority;
    let Some(peers) = authority.peers() else { return Ok(()) };
    share_setting(words);

    let local_words = std::iter::once("@local".to_owned()).chain(words.iter().cloned()).collect();
    let query = Query::Command(Invocation::new(local_words, level));
    let (absent, result) = repeat_and_list_absent(&peers, &query, Absence::Harmless).await;
    if setting_of(words).is_some() {
        return result.and(confirm(authority, Route::Memory).await).map_err(|error| error.to_string());
    }

    if !absent.is_empty()
        && !context.active_plan.plan().config.caches.is_empty()
        && let Err(error) = peers.record_missed_purge(&context.active_plan, &absent).await
    {
        tracing::debug!("cannot record a missed purge: {error}");
        let nodes = absent.iter().map(|name| format!("{name} (it may have missed the command)"));
        return Err(Unconfirmed(nodes.collect()).to_string());
    }
    result.map_err(|error| error.to_string())
}

/// Invalidates the stored and in-flight responses of all caches, in constant time. [`free_discarded`] removes them.
pub fn discard_responses(plan: &Plan) {
    for hooks in module::all().iter().filter_map(|module| module.discard) {
        (hooks.invalidate)(plan);
    }
}

/// Removes the responses that [`discard_responses`] has invalidated, and their early hints.
pub async fn free_discarded(plan: &Plan) {
    for module in module::all() {
        if let Some(hooks) = module.discard {
            (hooks.free)(plan).await;
        }
    }
}

const fn command(
    words: &'static [&'static str],
    usage: &'static str,
    doc: &'static str,
    run: fn(&Plan, &[String]) -> CommandOutput,
) -> CommandSpec {
    CommandSpec { words, usage, doc, level: Level::Admin, is_broadcast: true, run }
}

pub(crate) static MODULE: Module = Module {
    name: "runtime",
    commands: &[
        command(
            &["disable", "dynamic-cookie", "backend"],
            "disable dynamic-cookie backend <bk>",
            "disable dynamic cookies on a specific backend",
            |plan, args| edit_cookie(plan, args, |cookie| cookie.is_enabled = false),
        ),
        command(
            &["enable", "dynamic-cookie", "backend"],
            "enable dynamic-cookie backend <bk>",
            "enable dynamic cookies on a specific backend",
            |plan, args| edit_cookie(plan, args, |cookie| cookie.is_enabled = true),
        ),
        command(
            &["set", "dynamic-cookie-key", "backend"],
            "set dynamic-cookie-key backend <bk> <k>",
            "change a backend secret key for dynamic cookies",
            |plan, args| match args.get(1) {
                Some(key) => edit_cookie(plan, args, |cookie| cookie.key = Some(key.clone())),
                None => CommandOutput::Error("String value expected.".into()),
            },
        ),
        command(
            &["set", "rate-limit", "ssl-sessions", "global"],
            "set rate-limit ssl-sessions global <n>",
            "change the maximum number of TLS sessions per second",
            set_tls_rate,
        ),
        command(
            &["set", "http-hardening"],
            "set http-hardening <name> <opt> on|off",
            "switch a check of an http-hardening profile",
            super::hardening::set,
        ),
        CommandSpec {
            words: &["show", "http-hardening"],
            usage: "show http-hardening [<name>]",
            doc: "list the http-hardening profiles, or the checks of one",
            level: Level::User,
            is_broadcast: false,
            run: super::hardening::show,
        },
    ],
    statistics: Some(super::console::statistics),
    ..Module::EMPTY
};

fn edit_cookie(plan: &Plan, args: &[String], edit: impl FnOnce(&mut DynamicCookie)) -> CommandOutput {
    let Some(name) = args.first() else { return CommandOutput::Error("A backend name is expected.".into()) };
    let Some(backend) = plan.backends.find(name) else {
        return CommandOutput::Error("No such backend.".into());
    };
    DynamicCookie::edit(&backend.pool, edit);
    CommandOutput::Dump(String::new())
}

fn set_tls_rate(plan: &Plan, args: &[String]) -> CommandOutput {
    let Some(max) = args.first().and_then(|text| text.parse().ok()) else {
        return CommandOutput::Error("Expects an integer value.".into());
    };
    plan.tls_rate.set_max(max);
    CommandOutput::Dump(String::new())
}
