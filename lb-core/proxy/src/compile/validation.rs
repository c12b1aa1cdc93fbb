//! Lets validation drop each backend as soon as it is compiled. The next backend then reuses its memory, which saves
//! most of the page faults of a large configuration.

use crate::model::log::Logger;
use crate::model::proxy::Backend;
use haproxy_cfg_parser::model::{Config, Proxy};
use std::sync::Arc;

/// What remains of the backends that validation has dropped.
#[derive(Default)]
pub(super) struct DiscardedBackends {
    /// Keeps the log targets open, so that each backend does not resolve and open them again.
    loggers: Vec<Arc<Logger>>,
}

impl DiscardedBackends {
    /// Returns `None` if the diagnostics or the grants of `config` depend on compiled backends.
    pub(super) fn new(config: &Config) -> Option<Self> {
        let is_linked = |proxy: &Proxy| {
            !proxy.discover.is_empty() || proxy.servers.iter().any(|line| line.check.track.is_some())
        };
        let needs_backends = !config.modules.lua.is_empty()
            || config.global.stats_file.is_some()
            || config.proxies.iter().any(is_linked);
        (!needs_backends).then(Self::default)
    }

    pub(super) fn add(&mut self, backend: Backend) {
        self.loggers.extend(backend.announcer.logger.clone());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use crate::base::pattern::ListCache;
    use crate::compile::{Options, Plan, PlanUse};
    use crate::testing::options;
    use haproxy_cfg_parser::{Diagnostic, Source, SystemWorld, parse};
    use std::sync::Arc;

    /// Compiles two backends, the second with `lines`. Returns the plan if it is valid, and all messages.
    fn compile(lines: &str, plan_use: PlanUse<'_>) -> (Option<Plan>, Vec<String>) {
        let text = format!(
            "frontend f
                bind 127.0.0.1:80
                default_backend b
            backend a
                server s 127.0.0.1:1 check
            backend b
                {lines}\n"
        );
        let (config, _) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
        let messages = |diagnostics: Vec<Diagnostic>| {
            diagnostics.into_iter().map(|diagnostic| diagnostic.message).collect()
        };
        match crate::compile::compile(&Arc::new(config), &Options { plan_use, ..options(None) }) {
            Ok((plan, diagnostics)) => (Some(plan), messages(diagnostics)),
            Err(diagnostics) => (None, messages(diagnostics)),
        }
    }

    #[test]
    fn backends_are_kept_only_if_a_later_step_needs_them() {
        for (lines, count) in [("server s 127.0.0.1:1", 0), ("server s 127.0.0.1:1 track a/s", 2)] {
            let (plan, _) = compile(lines, PlanUse::Validation(&ListCache::default()));
            assert_eq!(plan.unwrap().backends.load().len(), count, "{lines}");
        }
    }

    #[test]
    fn validation_reports_the_same_errors_as_loading() {
        for lines in [
            "server s 127.0.0.1:1 track a/missing",
            "server s 127.0.0.1:1 ssl ca-file missing.crt",
            "use-server missing if TRUE",
        ] {
            let (loaded, messages) = compile(lines, PlanUse::Traffic);
            let (validated, repeated) = compile(lines, PlanUse::Validation(&ListCache::default()));
            assert!(loaded.is_none() && validated.is_none(), "{lines}");
            assert_eq!(repeated, messages);
        }
    }
}
