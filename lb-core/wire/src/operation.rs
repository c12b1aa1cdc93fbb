//! The `tracing` spans of reloads, pushes, elections and handovers, and the labels that they add to log lines.
//!
//! Only lb's own messages pass through [`label`]. Those that HAProxy also prints must keep their format.

use std::fmt;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Level, Span, Subscriber, error_span};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;

/// The target of the spans. They have the highest level, so that enabling them enables no span on the request path.
pub const TARGET: &str = module_path!();
const RELOAD: &str = "reload";
const PUSH: &str = "push";

/// Returns the span of a reload that this process begins. Reloads are numbered from 1, including those that fail.
pub fn next_reload() -> Span {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    reload(COUNT.fetch_add(1, Ordering::Relaxed) + 1)
}

/// Returns the span of a reload that another process has numbered.
pub fn reload(number: u64) -> Span {
    error_span!(RELOAD, number)
}

/// Returns the span for installing, trying or rolling back a configuration version.
pub fn push(version: u64) -> Span {
    error_span!(PUSH, version)
}

/// Returns the span of the election in a Raft term, and of the lease that its winner obtains.
pub fn election(term: u64) -> Span {
    error_span!("election", term)
}

/// Returns the span for handing over the VIPs that this node has held in `term`.
pub fn handover(term: u64) -> Span {
    error_span!("handover", term)
}

/// Returns the number of the reload whose span this thread is in.
pub fn reload_number() -> Option<u64> {
    value_of(RELOAD)
}

/// Returns the version of the push whose span this thread is in.
pub fn push_version() -> Option<u64> {
    value_of(PUSH)
}

fn value_of(name: &str) -> Option<u64> {
    current().into_iter().find(|operation| operation.name == name).map(|operation| operation.value)
}

/// Appends a label such as `[push version=3]` to the first line of `text`, for each span that this thread is in.
pub fn label(text: &str) -> String {
    let (first_line, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
    let labels: String = current()
        .iter()
        .map(|Operation { name, field, value }| format!(" [{name} {field}={value}]"))
        .collect();
    format!("{first_line}{labels}{rest}")
}

/// Returns the operations whose spans this thread is in, outermost first.
fn current() -> Vec<Operation> {
    let operations = Span::current().with_subscriber(|(id, dispatch)| {
        let span = dispatch.downcast_ref::<Registry>()?.span(id)?;
        let mut operations = Vec::new();
        for span in span.scope().from_root() {
            operations.extend(span.extensions().get::<Operation>().copied());
        }
        Some(operations)
    });
    operations.flatten().unwrap_or_default()
}

/// Installs a global subscriber that tracks these spans and prints nothing, unless the process has a subscriber.
pub fn track() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        // The only error is that a subscriber exists.
        let _ = tracing::subscriber::set_global_default(silent_subscriber());
    });
}

fn silent_subscriber() -> impl Subscriber + Send + Sync {
    Registry::default().with(Recorder).with(Targets::new().with_target(TARGET, Level::ERROR))
}

/// A span's name and its only field.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub name: &'static str,
    pub field: &'static str,
    pub value: u64,
}

impl Visit for Operation {
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.field = field.name();
        self.value = value;
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

/// The layer that stores an [`Operation`] in the extensions of each of these spans.
#[derive(Debug)]
pub struct Recorder;

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Recorder {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        if attributes.metadata().target() == TARGET
            && let Some(span) = context.span(id)
        {
            let mut operation = Operation { name: span.name(), field: "", value: 0 };
            attributes.record(&mut operation);
            span.extensions_mut().insert(operation);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::level_filters::LevelFilter;

    #[test]
    fn labels_follow_the_first_line_while_their_spans_last() {
        tracing::subscriber::with_default(silent_subscriber(), || {
            push(3).in_scope(|| {
                assert_eq!(reload_number(), None);
                let _reload = reload(7).entered();
                assert_eq!(label("a.\nb."), "a. [push version=3] [reload number=7]\nb.");
                assert_eq!(reload_number(), Some(7));
            });
            assert_eq!(label("a."), "a.");
        });
    }

    #[test]
    fn tracking_enables_no_lower_level() {
        assert_eq!(silent_subscriber().max_level_hint(), Some(LevelFilter::ERROR));
    }
}
