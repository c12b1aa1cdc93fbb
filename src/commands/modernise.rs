//! `--modernise`: rewrites configuration files to use current keywords.

use crate::cli::Options;
use crate::cli::message::Messages;
use crate::load;
use crate::load::{HostWorld, LoadError};
use haproxy_cfg_parser::{Severity, Source, modernise};
use std::io::Write;

/// Writes the rewritten files to stdout and diagnostics to stderr. Returns exit code 1 if a line is
/// invalid or has no exact translation.
pub(super) fn print(options: &Options, messages: &Messages) -> u8 {
    let world = HostWorld::new(options);
    let sources = match load::sources(options, &world) {
        Ok(sources) => sources,
        Err(LoadError::NoFiles) => return 1,
        Err(failure) => {
            messages.alert(&failure.to_string());
            return 1;
        }
    };

    let (rewritten, diagnostics) = modernise(&sources, &world);
    for diagnostic in &diagnostics {
        messages.diagnostic(diagnostic);
    }

    let written = write_to_stdout(&rewritten);
    let has_errors = diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Alert);
    if has_errors || written.is_err() { 1 } else { 0 }
}

fn write_to_stdout(sources: &[Source]) -> std::io::Result<()> {
    let mut stdout = std::io::stdout().lock();
    for source in sources {
        stdout.write_all(&source.bytes)?;
    }
    stdout.flush()
}
