//! Passes one request through the real connection loops.
//!
//! A simulated client and server are connected to the proxy by socket pairs, and a recorder traces the rules. TLS is not
//! spoken: the session only gets the parameters that a handshake would have negotiated.
//!
//! The user can assume values of stick-table counters, but only a run reveals which table entries the request reads.
//! Each such entry and value becomes a *preset*, which is written to the table before the next run. The request is
//! repeated until a run finds no new preset (see `counters`).

use crate::client::{http2_head, send_and_receive, send_and_receive_http2};
use crate::counters::Preset;
use crate::explanation::{Explanation, header_lines, split};
use crate::listener::{
    CLIENT, CLIENT_PORT, LISTENER, as_accepted, bound_ip, expects_proxy_header, fixed_version, handshake,
};
use crate::request::{Experiment, Request, Url, Version, client_hello};
use crate::stand_in::{
    RUN_CONTEXT, RunContext, StandInService, report_assumption, report_log_alias_assumptions,
};
use crate::subject::Subject;
use haproxy_cfg_parser::model::Mode;
use lb_proxy::compile::BindSpec;
use lb_proxy::model::recorder::{Recorder, printable};
use lb_proxy::model::server::Operational;
use lb_proxy::serve::trace::{self, Trace};
use lb_proxy::serve::{self, arrival::Arrival};
use lb_tls::SessionInfo;
use lb_wire::net::Io;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Limit on the runs of one request. Each assumed counter can lead to a rule that reads another.
const MAX_RUNS: usize = 16;

/// How much a trace records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// At least the rules that match. Rules that do not match may be omitted.
    Matches,
    /// All evaluated rules.
    Rules,
    /// Also the values of their ACLs, and their rewrites.
    Values,
}

/// The addresses of a client's connection.
struct Addresses {
    source: SocketAddr,
    destination: SocketAddr,
    /// The source and destination in its PROXY header.
    proxied: (SocketAddr, SocketAddr),
}

/// Acts as the server. If it `speaks_http`, it first passes the request head to `heads`.
async fn run_server(
    mut stream: UnixStream,
    speaks_http: bool,
    response: Vec<u8>,
    heads: mpsc::Sender<Vec<u8>>,
) {
    let mut head = Vec::with_capacity(4096);
    while speaks_http && stream.read_buf(&mut head).await.is_ok_and(|count| count > 0) {
        if head.windows(4).any(|end| end == b"\r\n\r\n") {
            // The receiver is gone only once the rehearsal has ended.
            _ = heads.send(head);
            break;
        }
    }
    send_and_receive(stream, &response, b"").await;
}

/// Stops reporting the result as unknown because of unset variables for which the user has supplied values.
fn accept_assumed_variables(request: &Request, result: &mut Explanation) {
    for (key, value) in &request.assume {
        let Some(name) = key.strip_prefix("env(") else { continue };
        // An empty value declares that the variable is unset in production too.
        if !value.is_empty() && result.unused.contains(key) {
            continue;
        }
        if result.unknown.remove(&format!("${}", name.trim_end_matches(')'))) {
            result.unused.retain(|unused| unused != key);
        }
    }
}

impl Subject {
    /// Runs `request` through one listener: `bind`, or else the one that its URL selects.
    pub(crate) fn run_once(
        &self,
        request: &Request,
        detail: Detail,
        bind: Option<&BindSpec>,
    ) -> Result<Explanation, String> {
        let mut presets = Vec::new();
        let mut earlier: Option<Explanation> = None;
        for _ in 0..MAX_RUNS {
            let known_presets = presets.len();
            let mut result = self.run_with_presets(request, detail, bind, &mut presets)?;
            if let Some(earlier) = earlier {
                // An assumed value is unused only if no run has read it. A preset may end this run before the rule
                // that read the value in an earlier run.
                result.unused.retain(|name| earlier.unused.contains(name));
            }
            if presets.len() == known_presets {
                result.stalled =
                    presets.iter().filter_map(|preset| self.stalled_counter(preset, &result)).collect();
                return Ok(result);
            }
            earlier = Some(result);
        }
        Err("The request reads too many assumed counters, or their keys change with every request.".into())
    }

    /// Runs `request` with `presets` in the stick tables, and appends any further presets that the run discovers.
    fn run_with_presets(
        &self,
        request: &Request,
        detail: Detail,
        bind: Option<&BindSpec>,
        presets: &mut Vec<Preset>,
    ) -> Result<Explanation, String> {
        let url = Url::parse(&request.url)?;
        // The flag becomes true when a rule reads the value.
        let values = request.assume.iter().map(|(name, value)| (name.clone(), (value.clone(), false)));
        RUN_CONTEXT.set(RunContext {
            supplied: values.collect(),
            has_foreign_variables: self.has_opaque_filters,
            placeholder_uses: Arc::clone(&self.placeholder_uses),
            secrets: Arc::clone(&self.secrets),
            experiment: request.experiment,
            ..RunContext::default()
        });
        if url.is_tls()
            && let Some(name) = request.server_name(&url)
        {
            crate::acme::assume_unchanged(&self.plan.config, name);
        }

        let mut result = Explanation::default();
        let bind = bind.map_or_else(|| self.listener(request, &url), Ok);
        let connection = match &bind {
            Ok(bind) => handshake(bind, request, &url, &mut result).map(|tls| (*bind, tls)),
            Err(reason) => Err(reason.clone()),
        };
        match connection {
            Ok((bind, tls)) => {
                let _runtime = self.runtime.enter();
                let uses_empty_caches = request.experiment != Some(Experiment::Cached);
                if uses_empty_caches {
                    self.empty_caches();
                }

                let stopped = self.servers_to_stop(request);
                self.set_state(&stopped, Operational::Stopped)?;
                // An error is returned only after the servers, tables and caches have been reset for the next run.
                let mut failure = None;
                match self.serve(bind, tls, request, &url, detail, presets) {
                    Ok((trace, output)) => {
                        result.set_trace_and_response(trace, &output);
                        self.report_unsimulated_state(&mut result);
                    }
                    Err(error) => failure = Some(error),
                }
                self.set_state(&stopped, Operational::Running)?;

                for preset in self.possible_presets(&result) {
                    if !presets.iter().any(|known| known.has_same_counter(&preset)) {
                        presets.push(preset);
                    }
                }
                self.clear_tables();
                if uses_empty_caches {
                    self.empty_caches();
                }
                if let Some(error) = failure {
                    return Err(format!("The rehearsal failed: {error}."));
                }
            }
            Err(reason) => result.trace.reason = reason,
        }

        for step in result.trace.steps.iter_mut().filter(|step| step.matched || detail == Detail::Values) {
            step.rule = self.line(&step.place);
            if step.matched {
                report_log_alias_assumptions(&step.rule, &step.place);
            }
        }

        self.collect_observations(&mut result);
        if let Ok(bind) = bind {
            result.variants = self.variants(bind, request, &url, &result);
        }
        accept_assumed_variables(request, &mut result);
        Ok(result)
    }

    /// Moves the data that the `stand_in` wrappers have recorded during the run into `result`.
    fn collect_observations(&self, result: &mut Explanation) {
        let context = RUN_CONTEXT.take();
        result.trace.service = context.service.or(result.trace.service.take());
        result.error = context.error;
        result.ineffective = context.ineffective;
        result.cache_lookup = context.cache_lookup;
        result.counted_by = context.counted_by;
        result.tracked = context.tracked;
        result.assumptions = context.assumptions;
        result.unknown.extend(context.unknown);
        result.may_have_missed_denial |= context.may_have_missed_denial;

        let proxies = self.proxies_in(&result.trace);
        self.placeholder_uses.add_unknown_causes(result, proxies.into_iter());
        result.unused =
            context.supplied.into_iter().filter(|(_, (_, is_read))| !is_read).map(|(name, _)| name).collect();
    }

    /// Runs a request that the user wrote. A misspelt frontend or value is an error, so that a typo cannot make a
    /// test pass.
    pub(crate) fn run_checked(&self, request: &Request, detail: Detail) -> Result<Explanation, String> {
        if let Some(name) = request.frontend.as_ref().filter(|name| self.frontend(name).is_none()) {
            return Err(format!("There is no frontend '{name}'."));
        }
        let mut result = self.run(request, detail)?;
        if self.lacks_assumed_hit(request) {
            result.unknown.insert("a cache hit, which repeating the request does not produce".into());
        }
        match result.error.take() {
            Some(error) => Err(error),
            None => Ok(result),
        }
    }

    fn addresses(&self, bind: &BindSpec, request: &Request, url: &Url) -> Addresses {
        let port = if bind.listener.port == 0 { url.port } else { bind.listener.port };
        let client = request.source.unwrap_or(CLIENT);
        let destination = request.destination.or(bound_ip(bind)).or(url.ip()).unwrap_or(LISTENER);

        let mut sender = request.via.unwrap_or(client);
        if request.via.is_none()
            && expects_proxy_header(bind)
            && let Some(admitted) = self.proxy_header_senders.get(&bind.place)
        {
            sender = *admitted;
            let text = format!(
                "the PROXY header comes from {sender}, which the connection rules see; give another with --via"
            );
            report_assumption(None, &bind.place, text);
        }
        Addresses {
            source: as_accepted(bind, sender, CLIENT_PORT),
            destination: as_accepted(bind, destination, port),
            proxied: ((client, CLIENT_PORT).into(), (destination, url.port).into()),
        }
    }

    /// Runs a client, the real connection loop and a server. Returns the trace, and the bytes that the client received.
    fn serve(
        &self,
        bind: &BindSpec,
        tls: Option<SessionInfo>,
        request: &Request,
        url: &Url,
        detail: Detail,
        presets: &[Preset],
    ) -> io::Result<(Trace, Vec<u8>)> {
        let frontend = bind.listener.frontend.load_full().ok_or(io::ErrorKind::NotFound)?;
        let version = request.version.or(fixed_version(bind)).unwrap_or(Version::Http1);
        let is_tls_passthrough = url.is_tls() && tls.is_none();
        let input = if is_tls_passthrough {
            client_hello(request.server_name(url), url.is_http().then_some(version))
        } else {
            request.bytes(url)
        };
        let speaks_http = url.is_http() && !is_tls_passthrough || frontend.mode == Mode::Http;
        let response =
            if speaks_http { request.response.bytes() } else { request.response.body.clone().into() };
        let (client, accepted) = UnixStream::pair()?;
        let (server, connected) = UnixStream::pair()?;

        let Addresses { source, destination, proxied } = self.addresses(bind, request, url);

        // A late client sends only its HTTP head at first, or nothing in TCP mode, and the rest after the rules start.
        let is_late = request.late == Some(true);
        let head_size = match split(&input, b"\r\n\r\n") {
            Some((head, _)) if frontend.mode == Mode::Http => head.len() + 4,
            _ => 0,
        };
        let (early, late) = input.split_at(if is_late { head_size } else { input.len() });
        let http2 = if version != Version::Http1 && url.is_http() && !is_tls_passthrough {
            Some(http2_head(request, url).ok_or(io::Error::other("only HTTP/1.1 can carry this request"))?)
        } else {
            None
        };

        let spawn = if frontend.mode == Mode::Http { serve::http::client::spawn } else { serve::tcp::spawn };
        let recorder = Recorder {
            max_steps: usize::MAX,
            is_detailed: detail == Detail::Values,
            is_exhaustive: detail != Detail::Matches || !self.placeholder_uses.is_empty(),
            is_http3: version == Version::Http3,
            proxied: Some(proxied),
            ..Recorder::default()
        };
        recorder.lock().server = Some(Io::Unix(connected));
        lb_proxy::model::service::attach(Box::new(StandInService { is_page: false }));

        let (sender, head) = mpsc::channel();
        let server = tokio::spawn(run_server(server, speaks_http, response, sender));

        let proxy = async {
            // Wait for the client's early bytes, if it has any, so that the rules always see them.
            if !(is_late && early.is_empty()) {
                // The connection loop reports any error of the socket.
                _ = accepted.readable().await;
            }
            if let Some(state) = self.live_state() {
                state.restore_data(&self.plan);
            }
            for preset in presets {
                preset.apply();
            }
            let mut arrival = Arrival::new(
                Arc::clone(&self.plan),
                Arc::clone(&bind.listener),
                frontend,
                Io::Unix(accepted),
                (Some(source), Some(destination)),
                None,
            );
            if let Some(session) = &mut arrival.session {
                session.tls = tls.map(Arc::new);
            }
            spawn(arrival);
        };

        let mut output = Vec::new();
        let exchange = tokio::time::timeout(TIME_LIMIT, async {
            let conversation = async {
                match http2 {
                    Some(head) => {
                        send_and_receive_http2(
                            client,
                            head,
                            request.body.as_deref().unwrap_or_default(),
                            is_late,
                        )
                        .await
                    }
                    None => send_and_receive(client, early, late).await,
                }
            };
            output = tokio::join!(conversation, proxy).0;
            while self.plan.connections.current() > 0 {
                tokio::task::yield_now().await;
            }
        });
        // A timeout leaves the connection open, which is checked below.
        let mut trace = trace::rehearse(&self.plan, recorder, || _ = self.runtime.block_on(exchange));

        // Report the head that the server received. It can differ from the traced head, because options such as
        // `http-send-name-header` apply after connecting.
        if let Some(trace) = trace.as_mut().filter(|trace| !trace.forwarded.is_empty())
            && let Ok(head) = head.try_recv()
        {
            trace.forwarded =
                vec![printable(split(&head, b" HTTP/1.").map_or(&head[..], |(start, _)| start))];
            trace.forwarded.extend(header_lines(&head));
        }
        server.abort();

        if self.plan.connections.current() > 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let trace = trace.unwrap_or_else(|| Trace {
            reason: "The client sent no HTTP request.".into(),
            ..Trace::default()
        });
        Ok((trace, output))
    }
}
