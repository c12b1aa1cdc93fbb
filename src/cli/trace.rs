//! The process's `tracing` subscriber. It always prints the messages to the operator, and with `--trace` also lb's
//! internal events. Both are separate from the traffic log.

use lb_engine::stats::json_text;
use lb_wire::operation::{self, Operation, Recorder};
use lb_wire::process::MESSAGE_TARGET;
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

/// Settings for writing internal events to stderr (`--trace`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Trace {
    /// Minimum level of the events to write.
    level: Level,
    /// Whether to write one JSON object per line instead of text.
    json: bool,
}

impl Trace {
    /// All events, as text (`-d`, `-V`, `-dt`).
    pub(crate) const ALL: Self = Self { level: Level::DEBUG, json: false };

    /// Parses `LEVEL[,json]`.
    pub(super) fn parse(word: &str) -> Option<Self> {
        let (level, json) = match word.split_once(',') {
            Some((level, "json")) => (level, true),
            Some(_) => return None,
            None => (word, false),
        };
        let level = match level {
            "error" => Level::ERROR,
            "warn" => Level::WARN,
            "info" => Level::INFO,
            "debug" => Level::DEBUG,
            _ => return None,
        };
        Some(Self { level, json })
    }
}

/// Installs the global subscriber, whose layer `printer` receives the messages to the operator down to `level`. Returns
/// `false` if the process already has a subscriber.
pub(super) fn install(
    printer: impl Layer<Registry> + Send + Sync + 'static,
    level: Level,
    trace: Option<Trace>,
) -> bool {
    let subscriber = Registry::default().with(printer).with(Recorder);
    let filter =
        Targets::new().with_target(MESSAGE_TARGET, level).with_target(operation::TARGET, Level::ERROR);
    let Some(trace) = trace else { return subscriber.with(filter).try_init().is_ok() };

    // Show only errors from openraft's heartbeat module. lb skips some heartbeats on purpose, and that
    // module would log a warning for each one.
    let filter = filter.with_default(trace.level).with_target("openraft::core::heartbeat", Level::ERROR);
    let writer = MakeWriterExt::with_filter(std::io::stderr, is_internal);
    let plain = tracing_subscriber::fmt::layer().with_writer(writer);
    if trace.json {
        subscriber.with(plain.event_format(Json)).with(filter).try_init().is_ok()
    } else {
        subscriber.with(plain).with(filter).try_init().is_ok()
    }
}

fn is_internal(metadata: &Metadata<'_>) -> bool {
    metadata.target() != MESSAGE_TARGET
}

/// Formats each event as a JSON line with `time` (seconds since the Unix epoch), `level`, `target`,
/// `message`, the event's fields, and an object such as `"push":{"version":3}` for each [`Operation`].
struct Json;

impl<S, N> FormatEvent<S, N> for Json
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let meta = event.metadata();
        let seconds = now.as_secs();
        let micros = now.subsec_micros();
        write!(writer, "{{\"time\":{seconds}.{micros:06},\"level\":\"{}\",\"target\":", meta.level())?;
        writer.write_str(&json_text(meta.target()))?;
        let mut fields = Fields { writer: &mut writer, result: Ok(()) };
        event.record(&mut fields);
        fields.result?;
        for span in context.event_scope().into_iter().flatten() {
            let operation = span.extensions().get::<Operation>().copied();
            if let Some(Operation { name, field, value }) = operation {
                write!(writer, ",\"{name}\":{{\"{field}\":{value}}}")?;
            }
        }
        writeln!(writer, "}}")
    }
}

/// Visitor that writes an event's fields as JSON members.
struct Fields<'a, 'b> {
    writer: &'a mut Writer<'b>,
    result: fmt::Result,
}

impl Fields<'_, '_> {
    /// Writes one member, unless an earlier one has failed.
    fn put(&mut self, field: &Field, value: impl fmt::Display) {
        if self.result.is_ok() {
            self.result = write!(self.writer, ",{}:{value}", json_text(field.name()));
        }
    }
}

impl Visit for Fields<'_, '_> {
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, json_text(value));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, json_text(&format!("{value:?}")));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::io::{self, Write};
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn parses_level_and_format() {
        assert_eq!(Trace::parse("info"), Some(Trace { level: Level::INFO, json: false }));
        assert_eq!(Trace::parse("warn,json"), Some(Trace { level: Level::WARN, json: true }));
        assert_eq!((Trace::parse("loud"), Trace::parse("info,xml"), Trace::parse("")), (None, None, None));
    }

    #[test]
    fn events_are_written_as_json_objects() {
        let sink = Sink::default();
        let writer = sink.clone();
        let plain = tracing_subscriber::fmt().with_max_level(Level::INFO);
        let subscriber = plain.with_writer(move || writer.clone()).event_format(Json).finish();
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(backend = "b\"\n", count = 3, up = true, error = ?Some(1), "it is \\ up");
            tracing::debug!("not wanted");
        });
        let text = String::from_utf8(sink.0.lock().unwrap().clone()).unwrap();
        let value: serde_json::Value = serde_json::from_str(text.trim_end()).unwrap();
        assert_eq!(text.lines().count(), 1);
        for (name, expected) in [
            ("level", serde_json::json!("INFO")),
            ("message", serde_json::json!("it is \\ up")),
            ("backend", serde_json::json!("b\"\n")),
            ("count", serde_json::json!(3)),
            ("up", serde_json::json!(true)),
            ("error", serde_json::json!("Some(1)")),
        ] {
            assert_eq!(value[name], expected, "{name}: {text}");
        }
        assert!(value["time"].as_f64().unwrap() > 1e9);
    }
}
