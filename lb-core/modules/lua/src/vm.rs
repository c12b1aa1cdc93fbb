//! The Lua interpreters of a configuration, and the script functions that rules call.
//!
//! A `Vm` is one interpreter with the *prelude*, the part of the API that is written in Lua. `lua-load` uses a single
//! shared interpreter, and `lua-load-per-thread` one for each traffic thread. A `Callback` finds a registered function in
//! whichever applies. Note that mlua's `Thread` is a Lua coroutine.

use crate::events::Events;
use crate::failure::Failure;
use crate::host::{self, Environment};
use crate::refresh::Rebinding;
use crate::run::{Call, Inputs, Run};
use crate::shared::Shared;
use crate::status::Results;
use crate::sys::{self, PRELUDE_PREFIX};
use crate::value::Datum;
use haproxy_cfg_parser::ByteString;
use lb_proxy::model::module::scripted::ScriptNeeds;
use lb_proxy::model::plan::Context;
use lb_wire::thread::{self, Label};
use mlua::{Function, Lua, MultiValue, Table, Thread, Value};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The parts of the API that are written in Lua, in the order in which they build on each other.
const PRELUDE: [(&str, &str); 12] = [
    ("base", include_str!("prelude/base.lua")),
    ("core", include_str!("prelude/core.lua")),
    ("coroutines", include_str!("prelude/coroutines.lua")),
    ("dates", include_str!("prelude/dates.lua")),
    ("files", include_str!("prelude/files.lua")),
    ("channel", include_str!("prelude/channel.lua")),
    ("txn", include_str!("prelude/txn.lua")),
    ("streams", include_str!("prelude/streams.lua")),
    ("events", include_str!("prelude/events.lua")),
    ("patterns", include_str!("prelude/patterns.lua")),
    ("proxies", include_str!("prelude/proxies.lua")),
    ("registry", include_str!("prelude/registry.lua")),
];

/// Maximum number of finished coroutines that an interpreter keeps for reuse.
const MAX_SPARE_THREADS: usize = 128;

pub(crate) struct Vm {
    pub(crate) environment: Arc<Environment>,
    /// The functions that the prelude provides to Rust.
    pub(crate) exports: Table,
    spare_threads: Mutex<Vec<Thread>>,
    pub(crate) lua: Lua,
}

impl Vm {
    /// Creates an interpreter. `number` is its value of `core.thread`, which is 0 for the shared one.
    pub(crate) fn new(shared: &Arc<Shared>, number: usize) -> mlua::Result<Arc<Self>> {
        let lua = sys::new_interpreter();
        let environment = Arc::new(Environment {
            shared: Arc::clone(shared),
            number,
            events: Events::new(shared),
            samples: Mutex::default(),
            variables: Mutex::default(),
            maps: Default::default(),
            memory: Default::default(),
        });

        let exports = lua.create_table()?;
        let host = host::table(&lua, &environment, &exports)?;
        host.set("thread", number)?;
        host.set("libraries", shared.settings.libraries.as_str())?;
        host.set("allows_fork", shared.settings.allows_fork)?;
        host.set("max_memory", shared.settings.max_memory)?;
        host.set("architecture", std::env::consts::ARCH)?;

        for (name, source) in PRELUDE {
            lua.load(source).set_name(format!("={PRELUDE_PREFIX}{name}]")).call::<()>((&host, &exports))?;
        }
        lua.set_memory_limit(shared.settings.max_memory)?;
        Ok(Arc::new(Self { environment, exports, spare_threads: Mutex::default(), lua }))
    }

    /// Returns a coroutine that will run `function`.
    pub(crate) fn take_thread(&self, function: Function) -> mlua::Result<Thread> {
        let spare = self.spare_threads.lock().pop();
        match spare {
            Some(thread) => thread.reset(function).map(|()| thread),
            None => self.lua.create_thread(function),
        }
    }

    pub(crate) fn recycle(&self, thread: Thread) {
        let mut spare = self.spare_threads.lock();
        if spare.len() < MAX_SPARE_THREADS {
            spare.push(thread);
        }
    }

    /// Calls a function of the prelude while the configuration loads.
    pub(crate) fn call(self: &Arc<Self>, name: &str, args: Vec<Datum>) -> Result<MultiValue, String> {
        let function = self.exports.get(name).map_err(|error| error.to_string())?;
        Run::new(self, function, args, Call::LOADING, Label::default())
            .and_then(|mut run| run.finish(Inputs::default()))
            .map_err(|failure| failure.to_string())
    }
}

/// The interpreters of one configuration: the shared one, then one per thread if any script is loaded that way.
pub(crate) struct Scripts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) vms: Vec<Arc<Vm>>,
    pub(crate) needs: Arc<ScriptNeeds>,
    pub(crate) task_guard: Arc<TaskGuard>,
    /// Set if the interpreters were already running under the previous plan.
    pub(crate) rebinding: Option<Rebinding>,
}

impl Scripts {
    /// Returns whether a script did more than read files while it loaded.
    pub(crate) fn uses_system(&self) -> bool {
        self.vms.iter().any(|vm| vm.exports.get::<bool>("uses_system").unwrap_or(true))
    }
}

/// Stops the tasks when the last plan with these interpreters is dropped.
pub(crate) struct TaskGuard(pub(crate) Arc<Shared>);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
        self.0.wake_tasks.notify_one();
    }
}

/// A registered function with its arguments, in the shared interpreter or in that of each thread.
pub(crate) struct Callback {
    /// The name with its `lua.` prefix.
    pub(crate) name: String,
    pub(crate) label: Label,
    /// Each line of the configuration has its own results, so that a busy line cannot hide the failures of a quiet one.
    pub(crate) results: Results,
    functions: Vec<(Arc<Vm>, Function)>,
    pub(crate) scripts: Arc<Scripts>,
}

impl Callback {
    /// Finds what a script registered as `kind`, such as `action`, and binds `args` to it. For an action, `usage` names
    /// the calling ruleset, such as `http-req`.
    pub(crate) fn bind(
        context: &Context<'_>,
        kind: &str,
        name: &str,
        usage: &str,
        args: &[ByteString],
    ) -> Result<Self, String> {
        let unknown = || format!("unknown Lua {kind} '{name}'");
        let scripts = context.modules.get::<Scripts>().ok_or_else(unknown)?;
        let is_http = context.proxy.is_some_and(|proxy| proxy.mode == haproxy_cfg_parser::model::Mode::Http);
        let short_name = name.strip_prefix("lua.").unwrap_or(name);

        let mut functions = Vec::new();
        for vm in &scripts.vms {
            let args = Datum::list(args.iter().map(|arg| Datum::from(arg.as_bytes())));
            let results =
                vm.call("bind", vec![kind.into(), short_name.into(), usage.into(), is_http.into(), args])?;
            match results.front() {
                Some(Value::Function(function)) => functions.push((Arc::clone(vm), function.clone())),
                Some(Value::String(reason)) => return Err(reason.to_string_lossy()),
                _ => {}
            }
        }

        let is_shared = functions.first().is_some_and(|(vm, _)| vm.environment.number == 0);
        match functions.len() {
            0 => Err(unknown()),
            2.. if is_shared => {
                Err(format!("Lua {kind} '{name}' is registered both by lua-load and by lua-load-per-thread"))
            }
            count if !is_shared && count < scripts.shared.threads => {
                Err(format!("Lua {kind} '{name}' is not registered in all threads"))
            }
            _ => Ok(Self {
                name: name.to_owned(),
                label: Label::new(&format!("the Lua {kind} '{name}'")),
                results: Results::of_function(kind, name),
                functions,
                scripts,
            }),
        }
    }

    /// Prepares a call in the interpreter that the calling thread uses.
    pub(crate) fn start(&self, args: Vec<Datum>, call: Call) -> Result<Run, Failure> {
        let (vm, function) = self.for_current_thread();
        Run::new(vm, function.clone(), args, call, self.label)
    }

    pub(crate) fn for_current_thread(&self) -> &(Arc<Vm>, Function) {
        &self.functions[thread::index().min(self.functions.len() - 1)]
    }
}
