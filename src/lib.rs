//! `lb`, a HAProxy-compatible load balancer: command line, process management and wiring. The proxy
//! itself is in `lb-core`.
//!
//! This is a library so that users can build their own lb binary with extra modules. Such a binary calls
//! [`main`]; see docs/modules.md.

mod check;
mod cli;
mod client;
mod cluster;
mod condition;
mod halog;
mod keywords;
mod load;
mod manual;
mod message;
mod modernise;
mod objects;
mod passphrase;
mod process;
mod rehearse;
mod report;
mod restricted;
mod sys;
mod tls_library;
mod trace;
mod version;

use cli::{Action, CliError, Options};
use load::{Failure, HostWorld};
use message::Messages;
use process::{Invocation, Role, Successor};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use trace::Trace;

#[global_allocator]
static ALLOCATOR: sys::memory::Allocator = sys::memory::Allocator;

lb_core::register!(lb_api::MODULE);

/// Takes the remaining arguments and returns the exit code.
type Subcommand = fn(&[String]) -> u8;

const SUBCOMMANDS: &[(&str, Subcommand)] = &[
    ("cluster", cluster::command::run),
    ("ctl", client::ctl::run),
    ("diff", rehearse::diff),
    ("explain", rehearse::explain),
    (halog::COMMAND, halog::run),
    ("test", rehearse::test),
    (rehearse::job::COMMAND, rehearse::job::run),
];

/// Runs lb with the arguments of this process, and returns its exit code. Must be called before any thread is
/// started, because lb may fork.
pub fn main() -> ExitCode {
    lb_core::clock::start();
    let mut words: Vec<_> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    if std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with(halog::COMMAND)) {
        return ExitCode::from(halog::run(&words));
    }
    if let [first, rest @ ..] = words.as_slice()
        && let Some((_, run)) = SUBCOMMANDS.iter().find(|(name, _)| name == first)
    {
        return ExitCode::from(run(rest));
    }
    let master =
        words.first().and_then(|first| first.strip_prefix(process::SUCCESSOR_FLAG)).map(str::to_owned);
    words.drain(..master.iter().len());
    let code = match cli::parse(words) {
        Ok(options) => run_action(&Arc::new(options), master.as_deref()),
        Err(CliError::Usage) => show_usage(),
        Err(CliError::Invalid(text)) => {
            Messages::default().alert(&text);
            1
        }
    };
    ExitCode::from(code)
}

/// `master` is the descriptor of the channel to the master, if this process is to replace a worker.
fn run_action(options: &Arc<Options>, master: Option<&str>) -> u8 {
    let messages = Arc::new(Messages::new(options.is_quiet(), options.diagnostic));
    match &options.action {
        Action::Version(form) => show(&version::text(*form)),
        Action::MemoryHelp => show(
            "-dM and its options control HAProxy's memory pools. lb has no such pools and ignores them.\n",
        ),
        Action::Print(page) => show(&page.text()),
        Action::Condition(text) => return condition::evaluate(text, &HostWorld::new(options), &messages),
        Action::Reload(pid) => return process::request_reload(*pid, &messages),
        Action::Modernise => return modernise::print(options, &messages),
        Action::Check | Action::Run => return load_and_run(options, master, &messages),
    }
    0
}

fn load_and_run(options: &Arc<Options>, master: Option<&str>, messages: &Arc<Messages>) -> u8 {
    if options.memory_mib.is_some() {
        process::limits::start_without_reserve();
        #[cfg(not(feature = "aws-lc"))]
        sys::memory::openssl::share_allocator();
    }
    let all = (options.debug || options.verbose).then_some(Trace::ALL);
    if let Some(trace) = options.trace.or(all) {
        trace.start();
    }
    // For `show startup-logs`.
    messages.begin_record();
    let role = match master.map(|number| Successor::connect(number, messages)) {
        None => Role::First(Invocation::record()),
        Some(Some(successor)) => Role::Successor(successor),
        Some(None) => return show_usage(),
    };
    let loaded = match load::load(options, messages, role.saved_sources()) {
        Ok(loaded) => loaded,
        Err(Failure::NoFiles) => return show_usage(),
        Err(failure) if options.action == Action::Check => {
            return check::report_failure(&failure, options, messages);
        }
        Err(failure) => {
            messages.alert(failure.text());
            return 1;
        }
    };
    if let (Some(key), Ok(sources)) = (&options.dump_key, load::sources(options, &HostWorld::new(options))) {
        // Any key but zero anonymises the output, even one that is not a number.
        let key = Some(key.parse().unwrap_or(u32::from(!key.is_empty()))).filter(|key| *key != 0);
        show(&haproxy_cfg_parser::dump(&sources, &HostWorld::new(options), key));
    }
    if let Some(classes) = &options.keywords {
        show(&keywords::list(classes));
    }
    if options.list_objects {
        show(&objects::list());
    }
    match options.action {
        Action::Check => {
            let code = check::report_loaded(&loaded, options, messages);
            // Skip the destructors: the process is about to exit, and freeing a large compiled
            // configuration would add noticeably to its run time.
            std::mem::forget(loaded);
            code
        }
        _ => process::run(options, role, loaded, messages),
    }
}

fn show_usage() -> u8 {
    show(&version::text(cli::VersionForm::Plain));
    let name = std::env::args().next().unwrap_or_else(|| "lb".to_owned());
    let _ = std::io::stderr().lock().write_all(cli::usage(&name).as_bytes()); // a write error cannot be reported anywhere
    1
}

/// Writes to standard output.
fn show(text: &str) {
    let _ = std::io::stdout().lock().write_all(text.as_bytes()); // a write error cannot be reported anywhere
}
