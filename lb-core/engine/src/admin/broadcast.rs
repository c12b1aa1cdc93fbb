//! Commands that a cluster broadcasts to its nodes instead of writing them to the Raft log. The log would store
//! the secret key of dynamic cookies.
//!
//! A node that missed a broadcast catches up from its peers' memory. The public items here are for that purpose.

use haproxy_cfg_parser::model::Level;
use haproxy_cfg_parser::{pinned, setting};
use lb_proxy::model::module::{self, CommandOutput, CommandSpec, Module};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::server::cookie::DynamicCookie;

/// A setting that a broadcast command changes. Only the last command for each has a lasting effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting<'a> {
    /// Whether the named backend has dynamic cookies.
    DynamicCookie(&'a str),
    /// The key of the named backend's dynamic cookies.
    DynamicCookieKey(&'a str),
    /// `maxsslrate`.
    TlsRate,
    /// `maxcomprate`.
    CompressionRate,
}

impl<'a> Setting<'a> {
    /// Returns the setting that the command `words` changes, or `None` for an action such as `purge cache`.
    pub fn of(words: &'a [String]) -> Option<Self> {
        Some(match words.first_chunk::<4>()?.each_ref().map(String::as_str) {
            ["enable" | "disable", "dynamic-cookie", "backend", name] => Self::DynamicCookie(name),
            ["set", "dynamic-cookie-key", "backend", name] => Self::DynamicCookieKey(name),
            ["set", "rate-limit", "ssl-sessions", "global"] => Self::TlsRate,
            ["set", "rate-limit", "http-compression", "global"] => Self::CompressionRate,
            _ => return None,
        })
    }

    /// Returns the setting's value in the configuration, or its hash.
    pub fn configured(self, plan: &Plan) -> u64 {
        let cookie = |name: &str| {
            plan.backends
                .find(name)
                .map(|backend| DynamicCookie::clone(&backend.dynamic_cookie))
                .unwrap_or_default()
        };
        match self {
            Self::DynamicCookie(name) => cookie(name).is_enabled.into(),
            Self::DynamicCookieKey(name) => pinned::hash(&cookie(name).key),
            Self::TlsRate => plan.tls_rate.configured().into(),
            Self::CompressionRate => plan.config.global.get(setting::MAXCOMPRATE).unwrap_or(0),
        }
    }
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

/// Sets the key from which all nodes derive the tokens of QUIC's stateless resets.
pub fn set_quic_reset_key(key: [u8; 32]) {
    for set_key in module::all().iter().filter_map(|module| module.set_cluster_key) {
        set_key(key);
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
