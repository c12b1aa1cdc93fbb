//! Commands of the master CLI.

use super::session::{Session, Severity};
use super::{CommandContext, WorkerInfo};
use crate::channel::reload_socket::reload_response;
use haproxy_cfg_parser::model::Level;

/// Specification of one master CLI command.
pub(super) struct Command {
    pub(super) words: &'static [&'static str],
    /// Usage shown by `help`, if it differs from the command's words.
    usage: &'static str,
    pub(super) level: Level,
    doc: &'static str,
    /// Whether the command acts on the session, and so runs in the master even if a worker is selected.
    pub(super) is_setting: bool,
    pub(super) run: fn(&mut Session, &mut CommandContext<'_>, &[&str]) -> CommandOutput,
}

/// Result of a master CLI command.
pub(super) enum CommandOutput {
    /// Response text, without the terminating empty line.
    Text(String),
    /// No output, not even the terminating empty line.
    Silent,
    /// An error message, without a newline.
    Error(&'static str),
    /// An error that also cancels the commands received after it, which would otherwise run with the wrong
    /// target or settings.
    Abort(String),
    Close,
}

const fn command(
    words: &'static [&'static str],
    level: Level,
    doc: &'static str,
    run: fn(&mut Session, &mut CommandContext<'_>, &[&str]) -> CommandOutput,
) -> Command {
    Command { words, usage: "", level, doc, is_setting: false, run }
}

const fn session_setting(
    words: &'static [&'static str],
    level: Level,
    doc: &'static str,
    run: fn(&mut Session, &mut CommandContext<'_>, &[&str]) -> CommandOutput,
) -> Command {
    Command { words, usage: "", level, doc, is_setting: true, run }
}

const fn prefix_help(usage: &'static str, doc: &'static str) -> Command {
    Command {
        words: &[],
        usage,
        level: Level::User,
        doc,
        is_setting: false,
        run: |_, _, _| CommandOutput::Silent,
    }
}

/// All commands, in the order that `help` lists them. The `@` entries only provide help text; the `@`
/// prefixes themselves are parsed elsewhere.
pub(super) const COMMANDS: &[Command] = &[
    prefix_help("@!<pid>", "send a command to the <pid> process"),
    prefix_help("@<relative pid>", "send a command to the <relative pid> process"),
    prefix_help("@@<pid>", "attach the session to the <pid> process"),
    prefix_help("@master", "send a command to the master process"),
    command(&["echo"], Level::User, "print text to the output", |_, _, args| {
        CommandOutput::Text(args.join(" ") + "\n")
    }),
    session_setting(
        &["experimental-mode"],
        Level::Admin,
        "allow a worker's experimental commands",
        |session, _, args| {
            session.is_experimental = args.first() == Some(&"on");
            CommandOutput::Silent
        },
    ),
    session_setting(
        &["expert-mode"],
        Level::Admin,
        "allow a worker's expert commands",
        |session, _, args| {
            session.is_expert = args.first() == Some(&"on");
            CommandOutput::Silent
        },
    ),
    command(
        &["hard-reload"],
        Level::Admin,
        "reload and immediately close the previous configuration's connections",
        |session, context, _| reload(session, context, true),
    ),
    session_setting(
        &["operator"],
        Level::Operator,
        "lower the level of the current CLI session to operator",
        |session, _, _| {
            session.level = Level::Operator;
            CommandOutput::Silent
        },
    ),
    command(&["reload"], Level::Admin, "reload haproxy", |session, context, _| {
        reload(session, context, false)
    }),
    session_setting(
        &["set", "severity-output"],
        Level::User,
        "prefix messages with their severity",
        set_severity,
    ),
    command(
        &["show", "cli", "level"],
        Level::User,
        "display the level of the current CLI session",
        |session, _, _| CommandOutput::Text(format!("{}\n", level_name(session.level))),
    ),
    command(&["show", "cli", "sockets"], Level::User, "dump list of cli sockets", |_, context, _| {
        CommandOutput::Text(format!("# socket lvl processes\n{}", context.sockets))
    }),
    command(&["show", "env"], Level::Operator, "dump environment variables known to the process", show_env),
    command(&["show", "proc"], Level::Operator, "show processes status", |_, context, args| match args {
        [] | ["debug", ..] => CommandOutput::Text(processes(context)),
        _ => CommandOutput::Error("'show proc' only supports 'debug' as argument"),
    }),
    command(
        &["show", "startup-logs"],
        Level::Operator,
        "report logs emitted during the last start or reload",
        |_, context, _| CommandOutput::Text(context.reloads.logs.clone()),
    ),
    command(&["show", "version"], Level::User, "show version of the current process", |_, context, _| {
        CommandOutput::Text(format!("{}\n", context.version))
    }),
    session_setting(
        &["user"],
        Level::User,
        "lower the level of the current CLI session to user",
        |session, _, _| {
            session.level = Level::User;
            CommandOutput::Silent
        },
    ),
    command(&["help"], Level::User, "list matching or all commands", |session, _, args| {
        let matching = list(session.level, &args.join(" "));
        CommandOutput::Text(match args {
            [_, ..] if !matching.is_empty() => format!("The following commands match:\n{matching}"),
            _ => format!("The following commands are valid at this level:\n{}", list(session.level, "")),
        })
    }),
    session_setting(&["prompt"], Level::User, "toggle interactive mode with prompt", set_prompt),
    session_setting(&["quit"], Level::User, "disconnect", |_, _, _| CommandOutput::Close),
];

/// Formats the commands available at `level`, as `help` prints them.
pub(super) fn list(level: Level, prefix: &str) -> String {
    let mut text = String::new();
    for command in COMMANDS {
        let words = command.words.join(" ");
        if command.level <= level && words.starts_with(prefix) {
            let usage = if command.usage.is_empty() { &words } else { command.usage };
            text += &format!("  {usage:<40}: {}\n", command.doc);
        }
    }
    text
}

fn show_env(_: &mut Session, context: &mut CommandContext<'_>, args: &[&str]) -> CommandOutput {
    let mut text = String::new();
    for (name, value) in context.master.environment() {
        if args.first().is_none_or(|requested| name == requested) {
            text += &format!("{name}={value}\n");
        }
    }
    if text.is_empty() { CommandOutput::Error("Variable not found") } else { CommandOutput::Text(text) }
}

fn reload(session: &mut Session, context: &mut CommandContext<'_>, hard: bool) -> CommandOutput {
    let outcome = context.master.reload(hard);
    context.reloads.record(&outcome);
    session.has_reloaded = true;
    CommandOutput::Text(reload_response(&outcome))
}

fn set_severity(session: &mut Session, _: &mut CommandContext<'_>, args: &[&str]) -> CommandOutput {
    session.severity = match args {
        ["none", ..] => Severity::None,
        ["number", ..] => Severity::Number,
        ["string", ..] => Severity::Word,
        _ => return CommandOutput::Abort("one of 'none', 'number', 'string' is a required argument".into()),
    };
    CommandOutput::Silent
}

fn set_prompt(session: &mut Session, _: &mut CommandContext<'_>, args: &[&str]) -> CommandOutput {
    if args.iter().any(|word| !matches!(*word, "i" | "p" | "timed")) {
        return CommandOutput::Abort("Usage: prompt [help | i | p | timed]*".into());
    }
    let toggles_time = args.contains(&"timed");
    if toggles_time {
        session.shows_uptime = !session.shows_uptime;
    }
    session.has_prompt = match args.iter().rfind(|word| **word != "timed") {
        Some(mode) => *mode == "p",
        None => toggles_time || !session.has_prompt,
    };
    CommandOutput::Silent
}

/// Returns the output of `show proc`.
fn processes(context: &CommandContext<'_>) -> String {
    let format_uptime = |uptime: std::time::Duration| {
        let seconds = uptime.as_secs();
        format!(
            "{}d{:02}h{:02}m{:02}s",
            seconds / 86_400,
            seconds / 3600 % 24,
            seconds / 60 % 60,
            seconds % 60
        )
    };
    let row = |pid: &str, kind: &str, reloads: &str, uptime: &str, version: &str| {
        format!("{pid:<15} {kind:<15} {reloads:<15} {uptime:<15} {version:<15}\n")
    };

    let mut text = row("#<PID>", "<type>", "<reloads>", "<uptime>", "<version>");
    let reloads = format!("{} [failed: {}]", context.reloads.total, context.reloads.failed);
    text += &row(
        &context.master_pid.to_string(),
        "master",
        &reloads,
        &format_uptime(context.uptime),
        context.version,
    );

    // The first worker is the current one.
    text += "# workers\n";
    for (index, worker) in context.master.workers().into_iter().enumerate() {
        if index == 1 {
            text += "# old workers\n";
        }
        let WorkerInfo { pid, version, uptime, reloads } = worker;
        text += &row(&pid.to_string(), "worker", &reloads.to_string(), &format_uptime(uptime), &version);
    }

    let programs = context.master.programs();
    if !programs.is_empty() {
        text += "# programs\n";
    }
    for (pid, name, uptime) in programs {
        text += &row(&pid.to_string(), &name, "0", &format_uptime(uptime), "-");
    }
    text
}

pub(super) fn level_name(level: Level) -> &'static str {
    match level {
        Level::User => "user",
        Level::Operator => "operator",
        Level::Admin => "admin",
    }
}
