//! The state that all interpreters of one configuration share. Interpreters and proxies own this state, so it must not
//! own them in turn: that would be a reference cycle.
//!
//! Scripts load while the configuration is compiled, when a reload can still fail. Their changes and log messages are
//! therefore queued in `Control`. Once the configuration is active, they use the `Console`, their access to the runtime
//! API. The *generation* numbers the loaded configurations; the `refresh` module can move scripts to a later one.

use crate::refresh::Dependencies;
use crate::settings::Settings;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::Config;
use lb_proxy::base::pattern::References;
use lb_proxy::base::problems::Raised;
use lb_proxy::base::sample::Sample;
use lb_proxy::base::table::Tables;
use lb_proxy::change::Applied;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::log::{LEVEL_ERR, LEVEL_WARNING, Logger};
use lb_proxy::model::module::scripted::Console;
use lb_proxy::model::plan::{Directory, MessageLimits};
use lb_proxy::model::sample::VarKey;
use lb_proxy::model::written::Cause;
use lb_tls::{Connector, Store};
use lb_wire::change::Change;
use lb_wire::process;
use mlua::Function;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

/// Maximum number of log messages, and of server changes, that scripts can queue while they load.
const MAX_DEFERRED: usize = 100_000;

const LEVEL_DEBUG: u8 = 7;

pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) limits: MessageLimits,
    pub(crate) version: String,
    pub(crate) threads: usize,
    pub(crate) bindings: ArcSwap<Bindings>,
    pub(crate) dependencies: Dependencies,
    /// The values that the `global` section assigns to `proc` variables when the configuration becomes active.
    pub(crate) assignments: Vec<(VarKey, Option<Sample<'static>>)>,
    pub(crate) linked: OnceLock<Linked>,
    pub(crate) control: Mutex<Control>,
    /// Wakes the runner of the tasks.
    pub(crate) wake_tasks: Notify,
    /// Number of tasks that are queued or running.
    pub(crate) task_count: AtomicUsize,
    /// Set when a reload has replaced the configuration.
    pub(crate) is_replaced: AtomicBool,
    /// Set when no request uses the configuration any more.
    pub(crate) is_dropped: AtomicBool,
}

/// The objects of the plan on which the scripts act.
pub(crate) struct Bindings {
    /// The log targets of the `global` section.
    pub(crate) logger: Option<Logger>,
    pub(crate) tables: Arc<Tables>,
    /// The maps and ACL pattern lists.
    pub(crate) references: Arc<References>,
    /// Finds frontends and backends by name.
    pub(crate) directory: Arc<Directory>,
    /// The TLS certificates.
    pub(crate) store: Arc<Store>,
    /// TLS settings for `connect_ssl`.
    pub(crate) connector: Option<Arc<Connector>>,
}

/// The parts of the configuration that only exist once all proxies are compiled.
pub(crate) struct Linked {
    pub(crate) config: Arc<Config>,
    pub(crate) http_client: Arc<lb_proxy::model::plan::http_client::Settings>,
}

/// Work that scripts have requested for the control thread, or for the time when the configuration is active.
#[derive(Default)]
pub(crate) struct Control {
    /// Set when the configuration becomes active.
    pub(crate) console: Option<Arc<dyn Console>>,
    /// The generation of the configuration, set together with `console`.
    pub(crate) generation: u64,
    /// Whether the scripts have finished loading.
    pub(crate) is_loaded: bool,
    pub(crate) changes: Vec<Change>,
    pub(crate) messages: Vec<(u8, String)>,
    pub(crate) tasks: Vec<QueuedTask>,
    /// Number of the first `tasks` that the scripts have registered while loading.
    pub(crate) startup_tasks: usize,
    /// Keeps the last failure of such a task in the status.
    pub(crate) ended_task: Option<Raised>,
}

/// A task that has not started yet.
pub(crate) struct QueuedTask {
    /// The index of the task's interpreter.
    pub(crate) interpreter: usize,
    pub(crate) function: Function,
    /// The cause of the call that has registered the task.
    pub(crate) cause: Cause,
}

impl Shared {
    pub(crate) fn console(&self) -> Option<Arc<dyn Console>> {
        self.control.lock().console.clone()
    }

    /// Returns the console unless a reload has replaced the configuration.
    pub(crate) fn active_console(&self) -> Option<Arc<dyn Console>> {
        let console = self.console()?;
        let active = console.plan()?.generation;
        // The scripts' generation can be ahead, because a refresh sets it just before the new plan becomes active.
        (active <= self.control.lock().generation).then_some(console)
    }

    /// Returns a `proc` variable. While the scripts load, this is the value that their configuration will start with.
    pub(crate) fn process_variable(&self, key: VarKey) -> Option<Sample<'static>> {
        match self.assignments.iter().find(|(assigned, _)| *assigned == key) {
            Some((_, value)) if !self.control.lock().is_loaded => value.clone(),
            _ => key.process_value(),
        }
    }

    /// Applies a change. Until the configuration is active, the change is queued, because a reload may still fail.
    pub(crate) fn apply(&self, change: Change, cause: Cause) -> Applied {
        let mut control = self.control.lock();
        match control.console.clone() {
            Some(console) => {
                let generation = control.generation;
                drop(control);
                let result = console.apply(generation, &change, cause);
                // A refresh may have moved the scripts to its plan while the change waited.
                let latest = self.control.lock().generation;
                if result.is_err() && latest != generation {
                    console.apply(latest, &change, cause)
                } else {
                    result
                }
            }
            None if control.changes.len() >= MAX_DEFERRED => Err("too many changes while loading".to_owned()),
            None => {
                control.changes.push(change);
                Ok(())
            }
        }
    }

    /// Logs a script's message to the targets of the proxy that handles `exchange`, or else to the global ones.
    pub(crate) fn log(&self, level: u8, text: &[u8], exchange: Option<&Exchange>) {
        let printable = |byte: &u8| if byte.is_ascii_control() { b'.' } else { *byte };
        let text: Vec<u8> = text.iter().take(self.limits.bufsize).map(printable).collect();

        let bindings = self.bindings.load();
        let logger = match exchange {
            Some(exchange) => exchange
                .backend
                .as_ref()
                .and_then(|backend| backend.logger.as_deref())
                .or(exchange.frontend.log.logger.as_deref()),
            None => {
                let mut control = self.control.lock();
                if !control.is_loaded {
                    if control.messages.len() < MAX_DEFERRED {
                        control.messages.push((level, String::from_utf8_lossy(&text).into_owned()));
                    }
                    return;
                }
                bindings.logger.as_ref()
            }
        };

        let logger = if self.settings.uses_loggers { logger } else { None };
        if let Some(logger) = logger {
            logger.send(level, &text);
        }
        if self.prints(level, logger.is_some()) {
            let severity = match level {
                ..=LEVEL_ERR => Severity::Alert,
                LEVEL_WARNING => Severity::Warning,
                _ => Severity::Notice,
            };
            process::report(severity, &String::from_utf8_lossy(&text));
        }
    }

    /// Returns whether a message goes to standard error.
    pub(crate) fn prints(&self, level: u8, is_logged: bool) -> bool {
        level < LEVEL_DEBUG && self.settings.uses_stderr.unwrap_or(!is_logged)
    }
}
