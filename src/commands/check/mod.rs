//! `-c`: validates the configuration and reports where lb would behave differently from HAProxy.

mod hosts;
mod owners;
mod report;

use crate::cli::message::Messages;
use crate::cli::{Options, ReportFormat};
use crate::load::{HostWorld, LoadError, Loaded};
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw;
use report::Report;
use std::sync::Arc;

/// Prints the result and the compatibility report for a configuration that loaded. Returns the exit
/// code.
pub(super) fn report_loaded(loaded: &Loaded, options: &Options, messages: &Messages) -> u8 {
    let code = verdict(loaded, options, messages);
    // Like HAProxy, print only the verdict for a configuration that loads.
    if options.report.is_some() {
        print_report(&loaded.config, code, options, messages);
    }
    code
}

/// Prints the error and the compatibility report for a configuration that failed to load. Returns
/// the exit code.
pub(super) fn report_failure(failure: &LoadError, options: &Options, messages: &Messages) -> u8 {
    messages.alert(&failure.to_string());
    if let LoadError::Invalid(config) | LoadError::ZeroWarning(config) = failure {
        print_report(config, 1, options, messages);
    }
    1
}

fn print_report(config: &Arc<Config>, code: u8, options: &Options, messages: &Messages) {
    let build_report = || Report::new(config, &HostWorld::new(options), messages);
    if options.report == Some(ReportFormat::Json) {
        crate::cli::message::show(&raw::shown(&build_report().json(code)));
        return;
    }
    messages.write_raw(|| {
        let report = build_report();
        if options.report.is_some() || report.has_unimplemented() { report.text() } else { String::new() }
    });
}

/// Runs the checks against this machine, prints the result and returns the exit code.
fn verdict(loaded: &Loaded, options: &Options, messages: &Messages) -> u8 {
    // With `--json`, stdout must contain only the JSON.
    let print = |text| {
        if options.report != Some(ReportFormat::Json) {
            messages.print(text);
        }
    };

    if let Some(membership) = &loaded.membership {
        for text in membership.missing_programs() {
            messages.warning(&text);
        }
    }
    for text in owners::unknown_names(&loaded.config) {
        messages.advisory(&text);
    }
    for text in hosts::unresolved_patterns(&loaded.config) {
        messages.advisory(&text);
    }

    let mut errors = hosts::unresolved_listeners(&loaded.plan);
    if let Some(membership) = &loaded.membership {
        errors.extend(membership.missing_interfaces());
    }
    if !errors.is_empty() {
        for text in &errors {
            messages.alert(text);
        }
        messages.alert("Fatal errors found in configuration.");
        return 1;
    }

    if messages.warnings() > 0 {
        print("Warnings were found.");
    }
    if !loaded.has_work() {
        print("Configuration file has no error but will not start (no listener) => exit(2).");
        return 2;
    }
    print("Configuration file is valid");
    0
}
