//! The global keywords for Lua.

use crate::Severity;
use crate::context::{Args, Cx};
use crate::model::LuaScript;
use crate::setting;

/// Parses `lua-load` and `lua-load-per-thread`, checking that the file is readable.
pub(crate) fn load(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    let file = args.get(1);
    if !cx.is_lua_loaded && !cx.config.global.has(setting::LUA_BOOL_SAMPLE_CONVERSION) && !file.is_empty() {
        let text = "hlua: please set \"tune.lua.bool-sample-conversion\" tunable to either \"normal\" or \"pre-3.1-bug\" \
                    explicitly to avoid ambiguities. This must be set before any \"lua-load\" or \"lua-load-per-thread\" \
                    directive. Defaulting to \"pre-3.1-bug\".";
        cx.report(Severity::Warning, args.span(0), text.to_owned());
    }
    cx.is_lua_loaded = true;

    if file.is_empty() {
        cx.error(args, 0, format!("'{word}' expects a file name as parameter."));
        return;
    }
    if let Err(error) = cx.read(file) {
        let reason = crate::file::reason(&error);
        cx.error(args, 1, format!("error in Lua file '{file}': cannot open {file}: {reason}"));
        return;
    }

    cx.config.modules.lua.push(LuaScript {
        place: cx.place.clone(),
        file: file.into(),
        args: args.bytes(2),
        is_per_thread: word == "lua-load-per-thread",
        prepended_paths: cx.config.global.all(setting::LUA_PREPEND_PATH).count(),
    });
}

/// Validates `lua-prepend-path PATH [path|cpath]`.
pub(crate) fn prepend_path(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'lua-prepend-path' expects to receive a <path> as argument");
    } else if !matches!(args.get(2), "" | "path" | "cpath") {
        cx.error(args, 2, "'lua-prepend-path' expects <type> to either be 'path' or 'cpath'");
    }
}

/// Validates the `tune.lua.*` keywords that take one of a few words.
pub(crate) fn choice(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    let value = args.get(1);
    let (choices, expected): (&[&str], &str) = match word {
        "tune.lua.bool-sample-conversion" => (&["normal", "pre-3.1-bug"], "'normal' or 'pre-3.1-bug'"),
        "tune.lua.log.stderr" => (&["on", "auto", "off"], "'on', 'auto', or 'off'"),
        _ => (&["on", "off"], "'on' or 'off'"),
    };
    if cx.reject_extra_args(args, 1) {
        return;
    }
    if !choices.contains(&value) {
        cx.error(args, 1, format!("'{word}' expects either {expected} but got '{value}'."));
    } else if cx.is_lua_loaded && word == "tune.lua.bool-sample-conversion" {
        cx.config.global.lines.pop();
        cx.warn(args, 0, format!("'{word}' is ignored after \"lua-load\" or \"lua-load-per-thread\"."));
    }
}

/// Validates a `tune.lua.*-timeout` keyword.
pub(crate) fn timeout(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !args.has(1) || crate::value::time(args.get(1), "ms").is_err() {
        cx.error(args, 1, format!("{}: invalid timeout", args.get(0)));
    }
}

/// Validates `tune.lua.openlibs all|none|LIBRARY,...`.
pub(crate) fn libraries(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    const LIBRARIES: [&str; 8] = ["table", "io", "os", "string", "math", "utf8", "package", "debug"];
    let list = args.get(1);
    if cx.is_lua_loaded || cx.config.global.has(setting::LUA_PREPEND_PATH) {
        cx.error(args, 0, "'tune.lua.openlibs' must be set before any 'lua-load' or 'lua-prepend-path'.");
    } else if !matches!(list, "all" | "none")
        && let Some(name) = list.split(',').find(|name| !LIBRARIES.contains(name))
    {
        cx.error(args, 1, format!("'tune.lua.openlibs' : unknown library '{name}'."));
    }
}
