//! Compiles the parsed configuration into a `Plan`, the form that lb uses to serve traffic. Compilation
//! resolves names, compiles rules and collects all errors.

use crate::stats::file;
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw::list;
use haproxy_cfg_parser::{Diagnostic, Severity};
use lb_proxy::compile::{Options, Plan};
use std::sync::Arc;

/// Compiles a parsed configuration into the form that lb uses to serve traffic. Also returns any warnings.
///
/// # Errors
/// If the configuration has errors, returns them together with the warnings.
pub fn compile(
    config: &Arc<Config>,
    options: &Options<'_>,
) -> Result<(Plan, Vec<Diagnostic>), Vec<Diagnostic>> {
    let (plan, mut diagnostics) = lb_proxy::compile::compile(config, options)?;
    diagnostics.extend(preload_counters(&plan, options));
    Ok((plan, diagnostics))
}

/// Loads initial statistics counters from the `stats-file` (manual 3.1) for the proxies, listeners and
/// servers that were not in the previous configuration. Returns any warnings.
fn preload_counters(plan: &Plan, options: &Options<'_>) -> Vec<Diagnostic> {
    let Some(path) = plan.config.global.stats_file.as_ref() else { return Vec::new() };
    let warnings = match list::read(options.world, path.as_path()) {
        Ok(text) => file::preload(plan, options.previous, path.display(), &text),
        Err(error) => {
            let reason = haproxy_cfg_parser::file::reason_suffix(&error);
            vec![format!("config: Can't load stats-file '{}': cannot open file{reason}.", path.display())]
        }
    };
    let warning = |message| Diagnostic::new(Severity::Warning, None, message);
    warnings.into_iter().map(warning).collect()
}
