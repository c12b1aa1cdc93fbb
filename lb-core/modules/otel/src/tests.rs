//! Tests of tracing filters, from their configuration files to the resulting spans.
#![allow(clippy::unwrap_used, clippy::panic)]

use super::span::{Span, Value};
use super::{Event, Filter};
use haproxy_cfg_parser::Diagnostic;
use haproxy_cfg_parser::model::OtelStatus;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::proxy::Frontend;
use lb_proxy::model::rule::Kind;
use lb_proxy::testing::{exchange, frontend, respond};
use std::fs;
use std::sync::Arc;

lb_proxy::register!(crate::MODULE);

const REQUEST: &[u8] = b"GET /a?b HTTP/1.1\r\nhost: h\r\ntraceparent: 00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01\r\ntracestate: a=1\r\n\r\n";

/// Compiles a frontend with an OpenTelemetry filter. `scopes` is the text of its `otel-scope` sections.
/// `more` holds extra configuration lines: first for the frontend, then for `otel-instrumentation`.
fn compile(scopes: &str, more: (&str, &str), sampler: &str) -> Result<Arc<Frontend>, Vec<Diagnostic>> {
    let folder = std::env::temp_dir().join(format!("lb-otel-{}", fastrand::u64(..)));
    fs::create_dir(&folder).unwrap();
    let setup = format!(
        "\
exporters:
  e: {{ type: ostream, filename: /dev/null }}
samplers:
  s: {{ type: {sampler} }}
signals:
  traces: {{ exporters: e, samplers: s }}
"
    );
    fs::write(folder.join("otel.yml"), setup).unwrap();

    let names = |kind: &str| {
        let names = scopes.lines().filter_map(|line| line.trim().strip_prefix(kind)).map(str::trim);
        let names: Vec<_> = names.filter(|name| !name.starts_with("grouped")).collect();
        names.join(" ")
    };
    let groups = names("otel-group");
    let listed = names("otel-scope");
    let list =
        |word: &str, names: &str| if names.is_empty() { String::new() } else { format!("{word} {names}\n") };
    let file = format!(
        "otel-instrumentation i\n config {}/otel.yml\n{}\n{}{}{scopes}",
        folder.display(),
        more.1,
        list("scopes", &listed),
        list("groups", &groups)
    );
    fs::write(folder.join("otel.cfg"), file).unwrap();

    let text = format!(
        "\
defaults
 mode http
 timeout client 2s
 timeout server 2s
 timeout connect 2s
listen f
 bind 127.0.0.1:80
 filter opentelemetry id o config {}/otel.cfg
{}
",
        folder.display(),
        more.0
    );
    let frontend = frontend(&text);
    fs::remove_dir_all(&folder).unwrap();
    frontend
}

/// A traced exchange with its filter and span receiver.
struct Traced {
    filter: Arc<Filter>,
    exchange: Exchange,
    receiver: super::queue::SpanReceiver,
}

impl Traced {
    fn new(scopes: &str) -> Self {
        Self::with(scopes, ("", ""), "always_on")
    }

    fn with(scopes: &str, more: (&str, &str), sampler: &str) -> Self {
        let frontend = compile(scopes, more, sampler).unwrap_or_else(|errors| panic!("{errors:#?}"));
        let filter = Arc::clone(crate::stream::tracers(&frontend.filters).next().unwrap());
        let receiver = filter.queue.take_receiver().unwrap();
        let mut exchange = exchange(Arc::clone(&frontend), REQUEST);
        exchange.attach_filters(&frontend.filters);
        Self { filter, exchange, receiver }
    }

    /// Drains the ended spans and pairs them with their names.
    fn ended(&mut self) -> Vec<(String, Span)> {
        let names = self.filter.names.snapshot();
        std::iter::from_fn(|| self.receiver.spans.try_recv().ok())
            .map(|span| (names.text(span.name).to_owned(), span))
            .collect()
    }

    fn attributes(&self, span: &Span) -> String {
        let names = self.filter.names.snapshot();
        let text = |value: &Value| match value {
            Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
            other => format!("{other:?}"),
        };
        let pairs =
            span.attributes.iter().map(|(key, value)| format!("{}={}", names.text(*key), text(value)));
        pairs.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn client_trace_is_continued_and_propagated_to_the_server() {
    let mut traced = Traced::new(
        r#"
        otel-scope begin
            extract "-in"
            span request parent "-in" root
                attribute method method
                attribute line str("HTTP/") req.ver
                attribute port dst_port
                attribute text "%[path]!"
                attribute none req.hdr(none)
                event seen src src
                event seen port src_port
                baggage who src
            span rules parent request link request
                inject "-out"
                inject edge
            otel-event on-frontend-http-request
        otel-scope answer
            span request
                attribute status status
                status error str("no: ") status
            finish rules
            otel-event on-http-response if { status 500: }
        "#,
    );
    traced.exchange.fire_http_request();
    respond(&mut traced.exchange, b"HTTP/1.1 503 No\r\n\r\n");
    traced.exchange.fire(&[Event::HttpResponse]);
    let sent: Vec<_> = traced
        .exchange
        .request
        .headers
        .iter()
        .map(|(name, value)| {
            (String::from_utf8_lossy(name).into_owned(), String::from_utf8_lossy(value).into_owned())
        })
        .collect();
    let [(first, rules)] = &traced.ended()[..] else { panic!() };
    traced.exchange.end_filters();
    let [(second, request)] = &traced.ended()[..] else { panic!() };
    assert_eq!((first.as_str(), second.as_str()), ("rules", "request"));
    assert_eq!(
        (request.context.trace, request.parent),
        (0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736, 0x00f0_67aa_0ba9_02b7)
    );
    assert_eq!((rules.context.trace, rules.parent), (request.context.trace, request.context.span));
    assert_eq!(rules.links, [(request.context.trace, request.context.span)]);
    assert_eq!(traced.attributes(request), "method=GET line=HTTP/1.1 port=Int(80) text=/a! status=Int(503)");
    assert_eq!((request.events.len(), request.events[0].attributes.len()), (1, 2));
    assert_eq!((request.status(), request.description()), (OtelStatus::Error, &b"no: 503"[..]));
    let parent = format!("00-4bf92f3577b34da6a3ce929d0e0e4736-{:016x}-01", rules.context.span);
    for (name, value) in [
        ("traceparent", parent.as_str()),
        ("tracestate", "a=1"),
        ("baggage", "who=127.0.0.1"),
        ("edge-traceparent", &parent),
        ("edge-tracestate", "a=1"),
        ("edge-baggage", "who=127.0.0.1"),
    ] {
        let found: Vec<_> = sent.iter().filter(|(known, _)| known == name).map(|(_, value)| value).collect();
        assert_eq!(found, [value], "{name}");
    }
}

#[test]
fn spans_finish_by_name_by_side_and_at_stream_end() {
    let mut traced = Traced::new(
        "
        otel-scope a
            span stream root
            otel-event on-stream-start
        otel-scope b
            span one parent stream
            span two parent stream
            otel-event on-client-session-start
        otel-scope c
            span three parent stream
            finish one
            otel-event on-server-session-start
        otel-scope d
            finish *req*
            otel-event on-client-session-end
        otel-scope e
            finish *res*
            otel-event on-server-session-end
        ",
    );
    let names = |traced: &mut Traced| traced.ended().into_iter().map(|(name, _)| name).collect::<Vec<_>>();
    traced.exchange.fire(&[Event::StreamStart, Event::ClientSessionStart]);
    traced.exchange.fire_server_connected();
    assert_eq!(names(&mut traced), ["one"]);
    traced.exchange.fire_server_connected();
    traced.exchange.end_filters();
    assert_eq!(names(&mut traced), ["two", "three", "stream"]);
}

#[test]
fn missing_parent_creates_no_span() {
    let scopes = "
        otel-scope a
            extract nothing
            span x parent nothing
            span y parent x
            span z root
            otel-event on-http-wait-request
        ";
    let mut traced = Traced::new(scopes);
    traced.exchange.fire_http_request();
    traced.exchange.end_filters();
    assert_eq!(traced.ended().len(), 1);
    let mut traced = Traced::with(scopes, ("", "option hard-errors"), "always_on");
    traced.exchange.fire_http_request();
    traced.exchange.end_filters();
    assert_eq!(traced.ended().len(), 0);
}

#[test]
fn one_of_two_roots_is_enough() {
    let scopes = "
        otel-scope a
            span x root
            otel-event on-http-wait-request if { path /none }
        otel-scope b
            span y root
            otel-event on-http-wait-request if { path /a }
        otel-scope c
            span z
            otel-event on-http-response
        ";
    let mut traced = Traced::new(scopes);
    traced.exchange.fire_http_request();
    traced.exchange.fire(&[Event::HttpResponse]);
    traced.exchange.end_filters();
    assert_eq!(traced.ended().len(), 2);
    let mut traced = Traced::new(&scopes.replace("path /a", "path /b"));
    traced.exchange.fire_http_request();
    traced.exchange.fire(&[Event::HttpResponse]);
    traced.exchange.end_filters();
    assert_eq!(traced.ended().len(), 0, "no span is recorded without a root span");
}

#[test]
fn unsampled_traces_propagate_the_unsampled_flag() {
    let scopes = "otel-scope a\n span x root\n inject -out\n otel-event on-http-wait-request\n";
    let mut traced = Traced::with(scopes, ("", ""), "always_off");
    traced.exchange.fire_http_request();
    traced.exchange.end_filters();
    assert!(traced.ended().is_empty());
    let sent =
        traced.exchange.request.headers.iter().find(|(name, _)| *name == b"traceparent").unwrap().1.to_vec();
    assert!(sent.ends_with(b"-00"), "{}", String::from_utf8_lossy(&sent));
    for (line, count) in [("rate-limit 0.0", 0), ("option disabled", 0), ("rate-limit 100.0", 1)] {
        let mut traced = Traced::with(scopes, ("", line), "always_on");
        traced.exchange.fire_http_request();
        traced.exchange.end_filters();
        assert_eq!(traced.ended().len(), count, "{line}");
    }
}

#[test]
fn rules_run_groups() {
    let scopes = "
        otel-scope a
            span x root
            otel-event on-stream-start
        otel-group g
            scopes grouped
        otel-scope grouped
            span x
            attribute type res.hdr(content-type)
            finish x
        ";
    let mut traced =
        Traced::with(scopes, (" http-response otel-group o g if { status 200 }", ""), "always_on");
    traced.exchange.fire(&[Event::StreamStart]);
    respond(&mut traced.exchange, b"HTTP/1.1 200 OK\r\ncontent-type: a/b\r\n\r\n");
    let frontend = Arc::clone(&traced.exchange.frontend);
    frontend.rules.http_response.run(&mut traced.exchange);
    let ended = traced.ended();
    assert_eq!(traced.attributes(&ended[0].1), "type=a/b");
    for (rule, text) in [
        (" http-request otel-group p g", "no 'filter opentelemetry' with the id 'p'"),
        (" http-request otel-group o h", "the filter 'o' has no group 'h'"),
    ] {
        let errors = compile(scopes, (rule, ""), "always_on").unwrap_err();
        assert!(errors.iter().any(|finding| finding.message.contains(text)), "{errors:?}");
    }
    assert!(lb_proxy::model::rule::supports(&format!("{} otel-group", Kind::TcpContent.keyword())));
}

#[test]
fn unsupported_keywords_are_rejected_by_name() {
    let scopes = "
        otel-scope a
            instrument cnt_int n value int(1)
            log-record info str(x)
            span x root
            inject y use-vars
            otel-event on-http-wait-request
        ";
    let errors = compile(scopes, ("", ""), "nosuch").unwrap_err();
    for text in ["'instrument'", "'log-record'", "'use-vars'", "otel.yml:4] : unknown sampler type 'nosuch'"]
    {
        assert!(errors.iter().any(|finding| finding.message.contains(text)), "{text}: {errors:#?}");
    }
}

#[test]
fn a_full_queue_drops_and_counts() {
    let mut traced = Traced::new("otel-scope a\n span x root\n finish x\n otel-event on-http-wait-request\n");
    for _ in 0..3000 {
        traced.exchange.fire_http_request();
    }
    assert_eq!(traced.receiver.counts.dropped.load(std::sync::atomic::Ordering::Relaxed), 3000 - 2048);
    assert_eq!(traced.filter.status(), "on, 2048 spans queued, 0 sent, 952 dropped");
    assert_eq!(traced.ended().len(), 2048);
}
