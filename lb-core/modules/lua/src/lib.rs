//! Lua 5.4 scripting with HAProxy's API (`lua-load`, `lua-load-per-thread`).
//!
//! Each configuration has one shared interpreter and one per traffic thread (`vm`). Every call into a script is a
//! coroutine (`run`), so that it can wait for I/O and be stopped at its limits. The classes that scripts see are
//! written in Lua (`prelude/`), on top of a table of primitives (`host`). Primitives reach the current request
//! through a thread-local `Frame`, so no Lua value ever points to one. A script therefore cannot keep an exchange
//! alive or use it after it has ended.

mod events;
mod failure;
mod filter;
mod host;
mod load;
mod refresh;
mod rule;
mod run;
mod service;
mod settings;
mod shared;
mod status;
mod stopwatch;
mod sys;
mod task;
mod value;
mod vm;

pub use load::scripts_use_system;
pub use sys::lua_release;

use lb_proxy::model::module::scripted::ScriptHooks;
use lb_proxy::model::module::{FilterSpec, Module};

/// The Lua module.
pub static MODULE: Module = Module {
    name: "lua",
    filters: &[FilterSpec { name: "lua", label: "LUA", build: filter::build, is_implied: None }],
    actions: &[rule::ACTION],
    fetches: &[rule::FETCH],
    converters: &[rule::CONVERTER],
    compile: Some(load::compile),
    task: Some(task::TASK),
    scripted: Some(ScriptHooks {
        service: service::find,
        commands: service::commands,
        command: service::command,
        link: load::link,
        prepare: task::prepare,
        notify: events::notify,
    }),
    keywords: &[("global", settings::KEYWORDS)],
    ..Module::EMPTY
};
