//! Table of the command-line flags.

use super::trace::Trace;
use super::{Action, CliError, Options, Page, ReportFormat, VersionForm};
use haproxy_cfg_parser::raw;

/// Specification of one command-line flag.
pub(crate) struct Flag {
    /// Flag name without the leading dash.
    pub(crate) name: &'static str,
    /// Whether the name is matched as a prefix, so that more characters may follow.
    matches_prefix: bool,
    /// How the flag and its arguments are applied.
    pub(crate) action: FlagAction,
    /// Argument placeholder shown in the usage text.
    pub(crate) argument: &'static str,
    /// Help line for the usage text and the man page; `None` hides the flag from both.
    pub(crate) doc: Option<&'static str>,
}

/// How a flag consumes arguments and changes the options.
pub(crate) enum FlagAction {
    /// Takes no argument. The function receives the characters after the flag's name.
    Switch(fn(&mut Options, &str)),
    /// Consumes the next argument, even if it starts with a dash.
    Value(fn(&mut Options, String) -> Result<(), CliError>),
    /// Consumes the following arguments as PIDs, up to the next flag.
    Pids {
        /// `true` for `-sf` (graceful stop), `false` for `-st`.
        graceful: bool,
    },
    /// Fails, because lb lacks the flag. Holds the advice for the error message.
    Refuse(&'static str),
}

const fn switch(name: &'static str, doc: Option<&'static str>, set: fn(&mut Options, &str)) -> Flag {
    Flag { name, matches_prefix: true, action: FlagAction::Switch(set), argument: "", doc }
}

const fn value(
    name: &'static str,
    argument: &'static str,
    doc: &'static str,
    set: fn(&mut Options, String) -> Result<(), CliError>,
) -> Flag {
    Flag { name, matches_prefix: true, action: FlagAction::Value(set), argument, doc: Some(doc) }
}

const fn refused(name: &'static str, advice: &'static str) -> Flag {
    Flag { name, matches_prefix: true, action: FlagAction::Refuse(advice), argument: "", doc: None }
}

/// Accepts and ignores a flag that only affects HAProxy's internals.
fn ignore(_: &mut Options, _: &str) {}

/// All flags. The first match wins, so a longer name such as `vv` must come before its prefix `v`.
pub(crate) const FLAGS: &[Flag] = &[
    value(
        "f",
        "<file|dir>",
        "load this file, or the *.cfg files in this directory; repeatable",
        |options, value| {
            options.files.push(raw::path(&value));
            Ok(())
        },
    ),
    Flag {
        name: "cc",
        matches_prefix: false,
        action: FlagAction::Value(|options, value| {
            options.action = Action::Condition(value);
            Ok(())
        }),
        argument: "<condition>",
        doc: Some("evaluate a condition: exit 0 if true, 1 if false, 2 if invalid"),
    },
    value(
        "-modernise",
        "<file|dir>",
        "print the configuration in current syntax, with a warning for each changed line",
        |options, value| {
            options.action = Action::Modernise;
            options.files.push(raw::path(&value));
            Ok(())
        },
    ),
    value(
        "-trace",
        "<level>[,json]",
        "log lb's events at this level (error, warn, info, debug) to stderr, as text or JSON",
        |options, value| {
            let invalid = || {
                CliError::Invalid(format!(
                    "'--trace' expects error, warn, info or debug, optionally followed by ',json'; got '{value}'."
                ))
            };
            options.trace = Some(Trace::parse(&value).ok_or_else(invalid)?);
            Ok(())
        },
    ),
    switch(
        "c",
        Some("check the configuration and exit: 0 if valid, 1 if invalid, 2 if no listener"),
        |options, _| {
            options.action = Action::Check;
        },
    ),
    Flag {
        name: "-report",
        matches_prefix: false,
        action: FlagAction::Switch(|options, _| {
            options.action = Action::Check;
            options.report = Some(ReportFormat::Text);
        }),
        argument: "",
        doc: Some("like -c, but report differences from HAProxy even if the configuration is valid"),
    },
    Flag {
        name: "-json",
        matches_prefix: false,
        action: FlagAction::Switch(|options, _| {
            options.action = Action::Check;
            options.report = Some(ReportFormat::Json);
        }),
        argument: "",
        doc: Some("like --report, but print a JSON object to stdout"),
    },
    value("-reload", "<pid>", "reload this process: exit 1 if the reload fails", |options, value| {
        let invalid =
            || CliError::Invalid(format!("'--reload' expects the PID of a master process, not '{value}'."));
        options.action = Action::Reload(value.parse().ok().filter(|pid| *pid > 0).ok_or_else(invalid)?);
        Ok(())
    }),
    value(
        "-print",
        "<page>",
        "print lb.1, haproxy.cfg.5, lb.bash, _lb (zsh) or lb.fish",
        |options, value| {
            let invalid =
                || CliError::Invalid(format!("'--print' expects one of {}, not '{value}'.", Page::names()));
            options.action = Action::Print(Page::find(&value).ok_or_else(invalid)?);
            Ok(())
        },
    ),
    switch("vv", Some("print the version and build options"), |options, _| {
        options.action = Action::Version(VersionForm::Build);
    }),
    switch("vqs", Some("print the short version number only"), |options, _| {
        options.action = Action::Version(VersionForm::Short);
    }),
    switch("vqb", Some("print the branch only"), |options, _| {
        options.action = Action::Version(VersionForm::Branch)
    }),
    switch("vq", Some("print the version only"), |options, _| {
        options.action = Action::Version(VersionForm::Quiet)
    }),
    switch("v", Some("print the version"), |options, _| options.action = Action::Version(VersionForm::Plain)),
    switch("V", Some("verbose mode; overrides -q"), |options, _| options.verbose = true),
    switch("q", Some("quiet mode: suppress messages"), |options, _| options.quiet = true),
    switch("db", Some("stay in the foreground"), |options, _| options.foreground = true),
    switch("dM", Some("HAProxy's memory debugging; accepted, no effect (-dMhelp)"), |options, rest| {
        if rest.split(',').any(|word| word == "help") {
            options.action = Action::MemoryHelp;
        }
    }),
    switch("de", Some("accepted, no effect: the poller is always epoll"), ignore),
    switch("dp", None, ignore),
    switch("dS", Some("disable splicing, like 'nosplice'"), |options, _| {
        options.disabled.push("SPLICE");
    }),
    switch("dG", None, |options, _| options.disabled.push("GETADDRINFO")),
    switch("dI", Some("allow external checks, like 'insecure-fork-wanted'"), |options, _| {
        options.allows_fork = true
    }),
    switch("dF", None, |options, _| options.disabled.push("FAST-FORWARD")),
    switch("dZ", None, ignore),
    // lb never uses the kernel's TLS.
    switch("dT", None, ignore),
    refused("dA", "'-dL' lists the loaded libraries"),
    refused("dH", "'man haproxy.cfg' lists the checks of 'http-hardening'"),
    refused("dc", "the runtime command 'show threads' lists the threads"),
    Flag {
        name: "dr",
        matches_prefix: false,
        action: FlagAction::Switch(|options, _| options.allow_unresolved = true),
        argument: "",
        doc: Some("ignore server name resolution failures; such servers start in maintenance"),
    },
    switch("dL", Some("list the loaded object files after the check"), |options, _| {
        options.list_objects = true
    }),
    switch("dW", Some("treat warnings as errors"), |options, _| options.zero_warning = true),
    switch("dD", Some("diagnostic mode: also warn about suspicious configuration"), |options, _| {
        options.diagnostic = true;
    }),
    Flag {
        name: "dK",
        matches_prefix: true,
        action: FlagAction::Switch(|options, rest| options.keywords = Some(rest.to_owned())),
        argument: "<class>,...",
        doc: Some("list the known keywords (-dKhelp lists the classes)"),
    },
    switch("dt", Some("trace to stderr"), |options, _| options.debug = true),
    switch("dR", Some("disable SO_REUSEPORT, like 'noreuseport'"), |options, _| {
        options.disabled.push("REUSEPORT")
    }),
    switch("dV", Some("do not verify server certificates, like 'ssl-server-verify none'"), |options, _| {
        options.skips_verification = true;
    }),
    switch(
        "dC",
        Some("print the configuration without comments; -dC<key> hashes all arguments"),
        |options, key| {
            options.dump_key = Some(key.to_owned());
        },
    ),
    switch("d", Some("debug mode: stay in the foreground with verbose output"), |options, _| {
        options.debug = true
    }),
    switch("D", Some("run in the background as a daemon"), |options, _| options.daemon = true),
    switch("Ws", Some("like -W, with systemd notifications"), |options, _| {
        options.worker = true;
        options.notify = true;
    }),
    switch("W", Some("master-worker mode: run a monitor process and a worker process"), |options, _| {
        options.worker = true;
    }),
    Flag {
        name: "sf",
        matches_prefix: false,
        action: FlagAction::Pids { graceful: true },
        argument: "<pid>...",
        doc: Some("once ready, stop these processes gracefully"),
    },
    Flag {
        name: "st",
        matches_prefix: false,
        action: FlagAction::Pids { graceful: false },
        argument: "<pid>...",
        doc: Some("once ready, terminate these processes"),
    },
    value(
        "x",
        "<socket>",
        "take over listening sockets from an old process's stats socket",
        |options, value| {
            // As in HAProxy, scripts pass `/dev/null` to mean no socket.
            options.old_socket = (value != "/dev/null").then(|| raw::path(&value));
            Ok(())
        },
    ),
    value(
        "S",
        "<bind>[,<option>...]",
        "bind the master CLI to this address (requires -W); repeatable",
        |options, value| {
            options.master_sockets.push(value);
            Ok(())
        },
    ),
    value("p", "<file>", "write the PID to this file", |options, value| {
        options.pidfile = Some(raw::path(&value));
        Ok(())
    }),
    value("C", "<dir>", "change to this directory before loading the configuration", |options, value| {
        options.directory = Some(raw::path(&value));
        Ok(())
    }),
    value("L", "<name>", "set the local peer name (default: the host name)", |options, value| {
        options.local_peer = Some(value);
        Ok(())
    }),
    value("n", "<count>", "set the maximum number of connections of the process", |options, value| {
        options.maxconn = parse_positive(&value);
        Ok(())
    }),
    value("N", "<count>", "set the default maxconn of frontends", |options, value| {
        options.proxy_maxconn = parse_positive(&value);
        Ok(())
    }),
    value("m", "<MiB>", "limit the memory usage of the process", |options, value| {
        options.memory_mib = parse_positive(&value);
        Ok(())
    }),
    switch("4", Some("resolve names to IPv4 addresses only, like 'dns-accept-family ipv4'"), |options, _| {
        options.is_ipv4_only = true;
    }),
];

/// Returns the table entry that matches `flag`, and the characters after its name.
pub(super) fn find(flag: &str) -> Option<(&'static Flag, &str)> {
    FLAGS.iter().find_map(|row| {
        let rest = flag.strip_prefix(row.name)?;
        (row.matches_prefix || rest.is_empty()).then_some((row, rest))
    })
}

/// Returns the names of the flags that start with two dashes. As in [`FLAGS`], a name lacks the first dash.
pub(crate) fn long_flags() -> Vec<&'static str> {
    FLAGS.iter().map(|row| row.name).filter(|name| name.starts_with('-')).collect()
}

/// Parses an argument that contains whitespace-separated PIDs, as in `-sf "$(pidof haproxy)"`.
pub(super) fn pids(flag: &str, list: &str) -> Result<Vec<i32>, CliError> {
    list.split_whitespace()
        .map(|word| match word.parse::<i32>() {
            Ok(pid) if pid > 0 => Ok(pid),
            _ => Err(CliError::Invalid(format!(
                "-{flag} option: some bytes unconsumed in PID list {{{word}}}"
            ))),
        })
        .collect()
}

/// Parses leading digits like C's `atol`. Returns `None` unless the value is positive.
fn parse_positive(word: &str) -> Option<u64> {
    let digits: &str = word.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    digits.parse().ok().filter(|&n| n > 0)
}

/// Formats the usage text.
pub(crate) fn usage(program: &str) -> String {
    let mut text = format!("Usage: {program} [-f <file|dir>]... [options] [-- <file>...]\n");
    for row in FLAGS {
        if let Some(doc) = row.doc {
            let left = format!("-{} {}", row.name, row.argument);
            text.push_str(&format!("  {left:<26} {doc}\n"));
        }
    }
    text
}
