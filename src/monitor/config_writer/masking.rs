//! Masks the values of environment variables in the errors and warnings about a pushed configuration. Its sender, such
//! as a pipeline, may have only the variables' names.

use crate::cli::Options;
use crate::load::{HostWorld, SavedFile};
use haproxy_cfg_parser::{Source, World};
use lb_proxy::change::deploy::Bundle;
use lb_push::disk::writer::{Failure, Order, Report};

/// Returns the configuration that `order` validates or loads.
pub(super) fn pushed_config(order: &Order) -> Option<Vec<u8>> {
    match order {
        Order::Check(text)
        | Order::Install(_, text)
        | Order::InstallWith(_, text, _)
        | Order::Regrouping(text)
        | Order::Rehearse(_, Some(text)) => Bundle::decode(text).ok().map(|bundle| bundle.config),
        _ => None,
    }
}

/// Masks the variables of the `pushed` configuration, and of the `running` files that may be loaded with it.
pub(super) fn mask(report: &mut Report, pushed: Vec<u8>, running: &[SavedFile]) {
    let messages = match report {
        Report::Done(warnings) if !warnings.is_empty() => vec![warnings],
        Report::FailedWith(Failure { cause, text }) => vec![cause, text],
        _ => return,
    };

    let mut sources = vec![Source::new("the pushed file", pushed)];
    sources.extend(running.iter().map(|(name, text)| Source::new(name.as_str(), text.clone())));
    let environment = HostWorld::new(&Options::default()).env().into_iter().collect();
    let mask = lb_rehearsal::variable_masker(&sources, &environment);
    for message in messages {
        *message = mask(message);
    }
}
