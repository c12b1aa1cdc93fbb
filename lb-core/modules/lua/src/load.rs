//! Loads the scripts of a configuration and runs their `register_init` functions.
//!
//! Loading has two phases:
//!
//! 1. `compile` runs before the proxies are compiled. It creates the interpreters and runs each script's top-level
//!    code, which registers the actions and fetches that rules use.
//! 2. `link` runs after the proxies are compiled. It gives the scripts the finished configuration (`Shared::linked`)
//!    and runs their `register_init` functions.
//!
//! A *refresh* is a reload that changes only data files, such as maps. It keeps the running interpreters if possible,
//! and then runs no script in either phase. Only their `Bindings`, the handles to tables, lists and proxies, change.
//!
//! While they load, scripts read files through the configuration's file system interface, `World`. A worker that has
//! dropped its privileges or changed its root directory therefore reads the same files as the monitor process did.

use crate::host::patterns::MapHandle;
use crate::host::results;
use crate::settings::Settings;
use crate::shared::{Bindings, Linked, Shared};
use crate::value::Datum;
use crate::vm::{Scripts, TaskGuard, Vm};
use crate::{refresh, sys};
use arc_swap::ArcSwap;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::LuaScript;
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::{Diagnostic, Severity, raw};
use lb_proxy::compile::{Options, check_settings, http_connector};
use lb_proxy::model::log::{Identity, LEVELS, Logger};
use lb_proxy::model::module::scripted::ScriptNeeds;
use lb_proxy::model::module::{Setup, State};
use lb_proxy::model::plan::{Context, Plan, Variables};
use mlua::{LuaString, MultiValue, Value};
use std::cell::RefCell;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// Runs the first phase of loading, or keeps the running interpreters during a refresh.
pub(crate) fn compile(context: &mut Context<'_>, setup: &Setup<'_>) -> State {
    let lines = &context.config.modules.lua;
    let global = &context.config.global;
    let Some(first) = lines.first() else { return Arc::new(()) };
    let options = Options { threads: setup.threads, maxconn: 0, ..Options::new(setup.world) };
    let previous = setup.previous.map(|plan| &plan.variables);
    // Compute the values that the `global` section will assign to `proc` variables, because scripts can read them while
    // loading. Like a health check, these expressions have no request, so they use the health checks' settings.
    let assignments =
        Variables::preview(context.config, setup.world, previous, &check_settings(context.config, &options));
    let bindings = Arc::new(Bindings {
        logger: Logger::compile(&global.logs, Identity::of(None, global), context),
        tables: Arc::clone(&context.tables),
        references: Arc::clone(&context.references),
        directory: Arc::clone(&context.directory),
        store: Arc::clone(&context.store),
        // The TLS client of `connect_ssl` has no CA file and does not verify certificates.
        connector: http_connector(&first.place, None, Some(false), context).ok(),
    });

    // Scripts may have copied the `proc` variables, so new values require new interpreters.
    if context.config.is_refresh
        && assignments.is_empty()
        && let Some(running) = setup.previous.and_then(|plan| plan.modules.get::<Scripts>())
        && let Some(kept) = refresh::keep(&running, &bindings, context)
    {
        return Arc::new(kept);
    }

    let shared = Arc::new(Shared {
        assignments,
        settings: Settings::new(global),
        limits: context.message_limits(),
        version: setup.world.version(),
        threads: setup.threads,
        bindings: ArcSwap::new(bindings),
        dependencies: Default::default(),
        linked: Default::default(),
        control: Default::default(),
        wake_tasks: Default::default(),
        task_count: Default::default(),
        is_replaced: Default::default(),
        is_dropped: Default::default(),
    });
    Arc::new(start_interpreters(shared, first, context))
}

/// Creates the interpreters and runs the scripts' bodies. A failure to start Lua is reported at the `first` script.
fn start_interpreters(shared: Arc<Shared>, first: &LuaScript, context: &mut Context<'_>) -> Scripts {
    let lines = &context.config.modules.lua;
    let per_thread_count = if lines.iter().any(|line| line.is_per_thread) { shared.threads } else { 0 };
    let mut vms = Vec::new();
    let mut needs = ScriptNeeds::default();

    // Interpreter 0 runs the `lua-load` scripts for all threads. The others run the `lua-load-per-thread` scripts.
    for number in 0..=per_thread_count {
        let vm = match Vm::new(&shared, number).and_then(|vm| set_environment(&vm, context).map(|()| vm)) {
            Ok(vm) => vm,
            Err(error) => {
                context.error(&first.place, format!("cannot start Lua: {error}"));
                break;
            }
        };
        let mut is_loaded = true;
        for line in lines.iter().filter(|line| line.is_per_thread == (number > 0)) {
            is_loaded = load(&vm, line, context);
            if !is_loaded {
                break;
            }
        }
        needs.calls_fetches |= vm.exports.get::<bool>("calls_fetches").unwrap_or(true);
        needs.sends_alerts |= vm.exports.get::<bool>("sends_alerts").unwrap_or(false);
        vms.push(vm);
        if !is_loaded {
            report_load_messages(&shared, context);
            break;
        }
    }

    let needs = Arc::new(needs);
    context.scripts = Some(Arc::clone(&needs));
    let task_guard = Arc::new(TaskGuard(Arc::clone(&shared)));
    Scripts { shared, vms, needs, task_guard, rebinding: None }
}

/// Supplies the variables for `os.getenv`.
fn set_environment(vm: &Vm, context: &Context<'_>) -> mlua::Result<()> {
    let variables = vm.lua.create_table()?;
    for (name, value) in &context.config.environment {
        variables.set(name.as_str(), vm.lua.create_string(&*raw::bytes(value))?)?;
    }
    vm.exports.set("environment", variables)
}

/// Returns whether a script of `plan` did more than read files while it loaded: it ran a program, wrote a file,
/// opened a device or loaded a C module.
pub fn scripts_use_system(plan: &Plan) -> bool {
    plan.modules.get::<Scripts>().is_some_and(|scripts| scripts.uses_system())
}

/// Runs the body of one script. Returns whether it succeeded.
fn load(vm: &Arc<Vm>, line: &LuaScript, context: &mut Context<'_>) -> bool {
    let texts = |texts: &[ByteString]| Datum::list(texts.iter().map(|text| text.as_bytes().into()));
    let paths = context.config.global.all(setting::LUA_PREPEND_PATH).map(texts);
    let args = vec![
        line.file.as_bytes().into(),
        texts(&line.args),
        Datum::list(paths),
        Datum::int(line.prepended_paths),
    ];
    context.here = line.place.clone();
    let result = call_with_loader(vm, "load", args, context);
    if let Err(reason) = &result {
        context.error(&line.place, format!("error in Lua file '{}': {reason}", line.file.display()));
    }
    result.is_ok()
}

/// Runs the second phase of loading: the `register_init` functions.
pub(crate) fn link(plan: &Plan, context: &mut Context<'_>) {
    let Some(scripts) = plan.modules.get::<Scripts>() else { return };
    // Interpreters that a refresh has kept are already initialised.
    if scripts.rebinding.is_some() {
        return;
    }

    let shared = &scripts.shared;
    plan.variables.adopt(shared.assignments.clone());
    shared.linked.get_or_init(|| Linked {
        config: Arc::clone(&plan.config),
        http_client: Arc::clone(&plan.http_client),
    });
    context.references = Arc::clone(&shared.bindings.load().references);

    let result = scripts.vms.iter().try_for_each(|vm| run_init_functions(vm, context));
    report_load_messages(shared, context);
    let mut control = shared.control.lock();
    control.is_loaded = true;
    control.startup_tasks = control.tasks.len();
    drop(control);

    if let Err(reason) = result {
        context.alert(format!("Lua init: {reason}."));
    }
}

/// Runs each `register_init` function in a call of its own, because `core.done` ends only that one.
fn run_init_functions(vm: &Arc<Vm>, context: &mut Context<'_>) -> Result<(), String> {
    loop {
        let results = call_with_loader(vm, "init_next", Vec::new(), context)?;
        // After the last function, `init_next` returns the marker `host.nothing_left`, which is a light userdata.
        if matches!(results.front(), Some(Value::LightUserData(_))) {
            return Ok(());
        }
    }
}

/// Adds what the scripts have logged while loading to the configuration's messages.
fn report_load_messages(shared: &Shared, context: &mut Context<'_>) {
    let is_logged = shared.bindings.load().logger.is_some() && shared.settings.uses_loggers;
    for (level, text) in
        shared.control.lock().messages.iter().filter(|(level, _)| shared.prints(*level, is_logged))
    {
        let message = format!("Lua [{}] {text}", LEVELS.get(usize::from(*level)).unwrap_or(&""));
        context.diagnostics.push(Diagnostic::new(Severity::Notice, None, message));
    }
}

/// Decodes the file of a script, unless `luac` has compiled it.
fn decode_source(file: Vec<u8>) -> Result<Datum, String> {
    if file.starts_with(b"\x1bLua") {
        return Ok(Datum::Bytes(file));
    }
    let text = haproxy_cfg_parser::file::text(&file).map_err(|error| error.to_string())?;
    Ok(Datum::Bytes(text.into_owned()))
}

/// Calls the function `name` of the prelude, the part of the API that is written in Lua. For the duration of the call,
/// a `loader` table lets the prelude read files and load maps.
fn call_with_loader(
    vm: &Arc<Vm>,
    name: &str,
    args: Vec<Datum>,
    context: &mut Context<'_>,
) -> Result<MultiValue, String> {
    let shared = &vm.environment.shared;
    let context = RefCell::new(context);
    let read = |path: &LuaString| {
        let bytes = path.as_bytes();
        let path = Path::new(OsStr::from_bytes(&bytes));
        // A device or a pipe may never end, so Lua opens it itself.
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return None;
        }
        let content = context.borrow().file(path).ok();
        shared.dependencies.add_file(path, content.as_deref());
        content
    };

    let scoped = vm.lua.scope(|scope| {
        let loader = vm.lua.create_table()?;
        let source =
            |lua: &_, path: LuaString| Ok(results(lua, read(&path).map_or(Ok(Datum::Nil), decode_source)));
        loader.set("source", scope.create_function(source)?)?;
        loader.set("exists", scope.create_function(|_, path: LuaString| Ok(read(&path).is_some()))?)?;

        let open = |lua: &_, path: LuaString| {
            let file = read(&path).map_or(Ok(Value::Nil), |content| sys::open_bytes(lua, &content));
            Ok(results(lua, file.map(Datum::Lua).map_err(|error| error.to_string())))
        };
        loader.set("open", scope.create_function(open)?)?;

        let map = |lua: &mlua::Lua, (file, matcher): (LuaString, String)| {
            let handle = MapHandle::load(&raw::text(&file.as_bytes()), &matcher, &mut context.borrow_mut());
            match &handle {
                // A map from the first phase belongs to the compiled configuration, so a refresh can reload it.
                Ok(map) if shared.linked.get().is_none() => shared.dependencies.add_map(map),
                // A refresh cannot reload a map that failed to load or that an init function has loaded.
                _ => shared.dependencies.require_restart(),
            }
            Ok(results(lua, handle.map(|map| Datum::int(vm.environment.maps.add(map)))))
        };
        loader.set("map", scope.create_function(map)?)?;

        vm.exports.set("loader", loader)?;
        let result = vm.call(name, args);
        vm.exports.set("loader", Value::Nil)?;
        Ok(result)
    });
    scoped.map_err(|error| error.to_string())?
}
