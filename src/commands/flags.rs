//! lb without a subcommand: performs the action that HAProxy's flags select, which by default runs the proxy.

use super::{check, condition, keywords, manual, modernise, version};
use crate::cli::message::{Messages, show};
use crate::cli::trace::Trace;
use crate::cli::transcript::Transcript;
use crate::cli::{self, Action, CliError, Options};
use crate::launch::{self, Role};
use crate::load::{self, HostWorld, LoadError, limits};
use crate::monitor::invocation::{Invocation, SUCCESSOR_FLAG};
use crate::monitor::master_cli::request_reload;
use crate::monitor::successor::Successor;
use crate::sys::memory::exhaustion::exit_if_exhausted;
use crate::sys::objects;
use haproxy_cfg_parser::Severity;
use std::io::Write;
use std::sync::Arc;

const OUT_OF_MEMORY: &str = "config : Out of memory while loading the configuration. Raise the memory limit, or use \
                             fewer servers or smaller lists.";

/// Takes the arguments that follow the program name, and returns the exit code.
pub(super) fn run(mut words: Vec<String>) -> u8 {
    let master = words.first().and_then(|first| first.strip_prefix(SUCCESSOR_FLAG)).map(str::to_owned);
    if master.is_some() {
        words.remove(0);
    }

    match cli::parse(words) {
        Ok(options) => run_action(&Arc::new(options), master.as_deref()),
        Err(CliError::Usage) => show_usage(),
        Err(CliError::Invalid(text)) => {
            Messages::install(false, false, None).alert(&text);
            1
        }
    }
}

/// `master` is the descriptor of the channel to the master, if this process is to replace a worker.
fn run_action(options: &Arc<Options>, master: Option<&str>) -> u8 {
    let debug_trace = (options.debug || options.verbose).then_some(Trace::ALL);
    let messages = Messages::install(options.is_quiet(), options.diagnostic, options.trace.or(debug_trace));
    match &options.action {
        Action::Version(form) => show(&version::text(*form)),
        Action::MemoryHelp => show(
            "-dM and its options control HAProxy's memory pools. lb has no such pools and ignores them.\n",
        ),
        Action::Print(page) => show(&manual::text(*page)),
        Action::Condition(text) => return condition::evaluate(text, &HostWorld::new(options), &messages),
        Action::Reload(pid) => return request_reload(*pid, &messages),
        Action::Modernise => return modernise::print(options, &messages),
        Action::Check | Action::Run => return load_and_run(options, master, &messages),
    }
    0
}

fn load_and_run(options: &Arc<Options>, master: Option<&str>, messages: &Arc<Messages>) -> u8 {
    if options.memory_mib.is_some() {
        limits::reexec_without_arena_reserve();
        crate::sys::memory::tls_library::share_allocator();
    }

    // For `show startup-logs`.
    messages.begin_record();
    let role = match master {
        None => Role::First(Invocation::record()),
        Some(descriptor) => match Successor::connect(descriptor, messages) {
            Some(successor) => Role::Successor(successor),
            None => return show_usage(),
        },
    };
    let alert = Transcript::from_message(Severity::Alert, OUT_OF_MEMORY).text;
    let loaded = match exit_if_exhausted(alert, || load::load(options, messages, role.replaced())) {
        Ok(loaded) => loaded,
        Err(LoadError::NoFiles) => return show_usage(),
        Err(failure) if options.action == Action::Check => {
            return check::report_failure(&failure, options, messages);
        }
        Err(failure) => {
            messages.alert(&failure.to_string());
            return 1;
        }
    };

    if let Some(key) = &options.dump_key
        && let Ok(sources) = load::sources(options, &HostWorld::new(options))
    {
        // Any key but zero anonymises the output, even one that is not a number.
        let key = match key.parse() {
            Ok(0) => None,
            Ok(number) => Some(number),
            Err(_) if key.is_empty() => None,
            Err(_) => Some(1),
        };
        crate::cli::message::show_raw(&haproxy_cfg_parser::dump(&sources, &HostWorld::new(options), key));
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
        _ => launch::run(options, role, loaded, messages),
    }
}

fn show_usage() -> u8 {
    show(&version::text(cli::VersionForm::Plain));
    let name = std::env::args_os().next().map_or("lb".to_owned(), |name| name.to_string_lossy().into_owned());
    let usage = cli::usage(&name) + &super::usage(&name);
    let _ = std::io::stderr().lock().write_all(usage.as_bytes()); // a write error cannot be reported anywhere
    1
}
