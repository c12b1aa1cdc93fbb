//! Masks the values of environment variables in the errors and warnings about a pushed configuration. Its sender, such
//! as a pipeline, may have only the variables' names.

use crate::cli::Options;
use crate::load::{HostWorld, SavedFile};
use haproxy_cfg_parser::{Source, World};
use lb_push::disk::writer::{Failure, Report};

/// Masks the variables of the `pushed` configuration files, and of the `running` files that may be loaded with it.
pub(super) fn mask(report: &mut Report, pushed: Vec<Vec<u8>>, running: &[SavedFile]) {
    let messages = match report {
        Report::Done(warnings) | Report::Checked { warnings, .. } if !warnings.is_empty() => vec![warnings],
        Report::Failed(Failure { cause, text, .. }) => vec![cause, text],
        _ => return,
    };

    let mut sources = Vec::from_iter(pushed.into_iter().map(|text| Source::new("a pushed file", text)));
    sources.extend(running.iter().map(|(name, text)| Source::new(name.as_str(), text.clone())));
    let environment = HostWorld::new(&Options::default()).env().into_iter().collect();
    let mask = lb_rehearsal::variable_masker(&sources, &environment);
    for message in messages {
        *message = mask(message);
    }
}
