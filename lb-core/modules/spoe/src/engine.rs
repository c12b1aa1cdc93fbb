//! A compiled `filter spoe` line: its messages, its variables and its connections to agents.

use crate::connection::{Failure, Pool, Reply};
use crate::filter::Spoe;
use crate::frame::{self, FrameId, Status, Terms};
use haproxy_cfg_parser::model::{Mode, ProxyKind, SpoeAgent, SpoeEngine, SpoeEvent, SpoeMessage};
use haproxy_cfg_parser::{Severity, raw};
use lb_proxy::base::problems::{FailureWatch, Problem, codes};
use lb_proxy::base::sample::Place;
use lb_proxy::builtin::fetch::random::uuid4;
use lb_proxy::compile::condition;
use lb_proxy::model::acl::Condition;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::Filter;
use lb_proxy::model::log::{Identity, Logger, resolve_targets};
use lb_proxy::model::module::FilterLine;
use lb_proxy::model::plan::{Context, Directory};
use lb_proxy::model::rule::{Ruleset, Verdict};
use lb_proxy::model::sample::{Expr, VarKey};
use lb_proxy::model::server::Server;
use lb_proxy::upstream::detached::Detached;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

thread_local! {
    /// The engine whose messages are being encoded, for `spoe.engine-id`.
    pub(crate) static ENCODING: std::cell::RefCell<Option<Arc<Engine>>> = const { std::cell::RefCell::new(None) };
}

pub(crate) struct Engine {
    pub(crate) name: String,
    pub(crate) agent: SpoeAgent,
    /// The `engine-id` of the handshake.
    pub(crate) id: String,
    /// The prefix of the variables that the agent sets (`option var-prefix`).
    pub(crate) prefix: String,
    /// The messages of each event, in the order of [`SpoeEvent::ALL`].
    pub(crate) events: Vec<Vec<Message>>,
    /// Whether the filter is in a `listen` section, whose frontend events include the messages of the backend events.
    pub(crate) is_in_listen: bool,
    pub(crate) error_variable: Option<VarKey>,
    pub(crate) process_time_variable: Option<VarKey>,
    pub(crate) total_time_variable: Option<VarKey>,
    pub(crate) logger: Option<Logger>,
    /// Numbers of processed and of failed events, for the log.
    pub(crate) processed: AtomicU64,
    pub(crate) errors: AtomicU64,
    pub(crate) failures: FailureWatch,
    /// Finds the agents' backend by its name at run time.
    pub(crate) directory: Arc<Directory>,
    /// The parameters that lb proposes in the handshake.
    offer: Terms,
    /// The encoded `HELLO` frame.
    hello: Vec<u8>,
    pool: Pool,
}

/// A compiled `spoe-message` section.
pub(crate) struct Message {
    name: Vec<u8>,
    condition: Option<Condition>,
    args: Vec<(Vec<u8>, Expr)>,
}

impl Message {
    pub(crate) fn compile<'a>(
        message: &'a SpoeMessage,
        place: Place,
        context: &mut Context<'a>,
    ) -> Option<Self> {
        warn_unless_buffered(message, context);
        context.with_acls(&message.acls, |context| {
            let condition = condition(message.condition.as_ref(), context, place).ok()?;
            let args = message
                .args
                .iter()
                .map(|(name, expr)| Some((name.to_vec(), Expr::compile_lenient(expr, context, place)?)));
            Some(Self {
                name: raw::bytes(&message.name).into_owned(),
                condition,
                args: args.collect::<Option<_>>()?,
            })
        })
    }
}

/// Warns if `message` contains the request body, but no proxy that the request may have passed waits for it.
fn warn_unless_buffered(message: &SpoeMessage, context: &mut Context<'_>) {
    let has_body =
        message.args.iter().any(|(_, expr)| matches!(expr.fetch.name, "req.body" | "req.body_param"));
    if !has_body {
        return;
    }
    let Some(own) = context.proxy else { return };

    let frontends =
        context.config.proxies.iter().filter(|proxy| proxy.kind.is_frontend() && !own.kind.is_frontend());
    let waits = frontends.chain([own]).any(|proxy| {
        proxy.options.http_buffer_request
            || proxy.http_request.iter().any(|rule| rule.action.name == "wait-for-body")
    });
    if !waits {
        let text =
            "sends only the part of the body that arrives with the head; add 'option http-buffer-request'.";
        context.advise(&own.place, format!("SPOE message '{}' {text}", message.name));
    }
}

/// Finds the parsed form of an engine of the context's proxy.
pub(crate) fn section<'a>(
    context: &Context<'a>,
    is_selected: impl Fn(&SpoeEngine) -> bool,
) -> Option<&'a SpoeEngine> {
    let lines = context.proxy?.filter_lines();
    context
        .config
        .modules
        .spoe
        .iter()
        .find(|engine| is_selected(engine) && lines.iter().any(|(.., at)| **at == engine.place))
}

pub(crate) fn build(line: &FilterLine<'_>, context: &mut Context<'_>) -> Option<Box<dyn Filter>> {
    let section = section(context, |engine| engine.place == *line.place)?;
    let agent = &section.agent;
    let global = &context.config.global;
    let limits = context.message_limits();
    check_backend(section, context);
    for message in section.messages.iter().filter(|message| message.event.is_none()) {
        context.warning(&message.place, format!("Ignore SPOE message '{}' without event.", message.name));
    }

    // A frame and its 4-byte length must fit in one buffer.
    let largest = limits.bufsize - 4;
    let max_frame_size = agent.max_frame_size.map_or(largest, |size| size as usize);
    if max_frame_size > largest {
        context.error(&agent.place, format!("'max-frame-size' must be in the range [256, {largest}]."));
    }

    let prefix = agent.prefix.as_ref().unwrap_or(&agent.name);
    if VarKey::parse(&format!("txn.{prefix}")).is_none() {
        let text = format!(
            "Invalid variable prefix '{prefix}' for SPOE agent '{}'. Use 'option var-prefix' to set it. Only \
             [a-zA-Z0-9_.] chars are supported.",
            agent.name
        );
        context.error(&agent.place, text);
    }
    let intern_variable = |name: &String| VarKey::parse(&format!("txn.{prefix}.{name}"));
    // Parsing interns each name of `register-var-names`. An agent can only create `proc` variables with interned names.
    for name in agent.variables.iter() {
        intern_variable(name);
    }

    let offer = Terms { max_frame_size, is_pipelined: !agent.disables_pipelining };
    let id = uuid4();
    Some(Box::new(Spoe(Arc::new(Engine {
        name: section.name.clone(),
        agent: agent.clone(),
        prefix: prefix.clone(),
        events: SpoeEvent::ALL.into_iter().map(|event| compile_messages(event, section, context)).collect(),
        is_in_listen: is_listen(context),
        error_variable: agent.error_variable.as_ref().and_then(intern_variable),
        process_time_variable: agent.process_time_variable.as_ref().and_then(intern_variable),
        total_time_variable: agent.total_time_variable.as_ref().and_then(intern_variable),
        logger: Logger::compile(&resolve_targets(&agent.logs, global), Identity::of(None, global), context),
        processed: AtomicU64::new(0),
        errors: AtomicU64::new(0),
        failures: FailureWatch::default(),
        directory: Arc::clone(&context.directory),
        hello: offer.hello(&id),
        pool: Pool::new(),
        offer,
        id,
    }))))
}

fn check_backend(section: &SpoeEngine, context: &mut Context<'_>) {
    let SpoeAgent { name, backend, place, .. } = &section.agent;
    let proxy = context.proxy.map_or("", |proxy| &proxy.name);
    let title = format!("backend '{backend}' used by SPOE agent '{name}' declared at {place}");
    match context.config.proxies.iter().find(|known| known.name == *backend && known.kind.is_backend()) {
        None => context.alert(format!("Proxy {proxy} : Cannot find {title}.")),
        Some(found) if !matches!(found.mode, Mode::Tcp | Mode::Other("spop")) => {
            context.alert(format!("Proxy {proxy} : {title} must have 'mode spop' or 'mode tcp'."));
        }
        Some(found) => {
            if let Some((.., line)) = found.filter_lines().first() {
                context.found(
                    Severity::Notice,
                    line,
                    format!("filters do not run on the queries to {title}."),
                );
            }
            // Record the reference to the backend. The empty server name stands for the backend as a whole.
            context.referred.push((backend.clone(), String::new()));
        }
    }
}

fn is_listen(context: &Context<'_>) -> bool {
    context.proxy.is_some_and(|proxy| proxy.kind == ProxyKind::Listen)
}

/// Compiles the messages that are sent at `event`.
fn compile_messages<'a>(
    event: SpoeEvent,
    section: &'a SpoeEngine,
    context: &mut Context<'a>,
) -> Vec<Message> {
    use SpoeEvent::*;
    let place = match event {
        ClientSession | FrontendTcpRequest | BackendTcpRequest => Place::TcpRequest,
        FrontendHttpRequest | BackendHttpRequest => Place::HttpRequestBackend,
        ServerSession | TcpResponse => Place::TcpResponse,
        HttpResponse => Place::HttpResponse,
    };
    let is_unreachable = matches!(event, ClientSession | FrontendTcpRequest | FrontendHttpRequest)
        && context.proxy.is_some_and(|proxy| !proxy.kind.is_frontend());

    // For its own clients, a `listen` section runs its rules as a frontend, and all its messages must precede them.
    let is_listen = is_listen(context);
    let effective = |event| match event {
        BackendTcpRequest if is_listen => FrontendTcpRequest,
        BackendHttpRequest if is_listen => FrontendHttpRequest,
        event => event,
    };
    let messages = section
        .messages
        .iter()
        .filter(|message| message.event == Some(event) || message.event.map(effective) == Some(event));

    let mut compiled = Vec::new();
    for message in messages {
        if is_unreachable {
            context.found(Severity::Warning, &message.place, "frontend event used on a backend proxy.");
        }
        if let Some(message) = Message::compile(message, place, context) {
            compiled.push(message);
        }
    }
    compiled
}

impl Engine {
    pub(crate) fn describe_failure(&self) -> Problem {
        let SpoeAgent { name, backend, .. } = &self.agent;
        let text =
            format!("SPOE agent {name} in backend {backend} fails, so the rules run without its verdict.");
        Problem::warning(codes::SERVICE_FAILING, backend, text)
    }

    /// Encodes the `messages` whose conditions hold. The result is empty if there are none.
    pub(crate) fn encode(self: &Arc<Self>, messages: &[Message], exchange: &Exchange) -> Vec<u8> {
        ENCODING.set(Some(Arc::clone(self)));
        let mut out = Vec::new();
        for message in messages {
            if let Some(condition) = &message.condition
                && !condition.holds(exchange)
            {
                continue;
            }
            out.reserve(256);
            frame::put_bytes(&message.name, &mut out);
            out.push(message.args.len() as u8);
            for (name, expr) in &message.args {
                frame::put_bytes(name, &mut out);
                frame::put_value(expr.eval(exchange).as_ref(), &mut out);
            }
        }
        ENCODING.set(None);
        out
    }

    /// Passes `messages` through the backend's rules and to an agent, and returns the agent's reply. `detached` is the
    /// query's own session on the agents' backend, separate from the client's request.
    pub(crate) async fn query(
        self: Arc<Self>,
        mut detached: Detached,
        id: FrameId,
        messages: Vec<u8>,
    ) -> Reply {
        if messages.len() > self.offer.max_frame_size {
            return Err(Failure::TooBig);
        }

        let backend = Arc::clone(&detached.backend);
        run_content_rules(
            &backend.rules_for(&detached.exchange.frontend).tcp_request_content,
            &mut detached.exchange,
        )?;
        let reply = self.send(&mut detached, id, &messages).await;
        // Like HAProxy, count the frame's type but not its other metadata.
        detached.count_query(messages.len() + 1, reply.as_ref().ok().map(Vec::len));
        let payload = reply?;
        run_content_rules(&backend.rules.tcp_response_content, &mut detached.exchange)?;
        Ok(payload)
    }

    /// Sends `messages` to an agent. Retries once on a new connection if a reused one turns out to be closed.
    async fn send(&self, detached: &mut Detached, id: FrameId, messages: &[u8]) -> Reply {
        // Without `timeout processing`, `timeout server` already limits the whole query.
        let timeout = self.agent.timeout.and(detached.backend.timeouts.server).filter(|time| !time.is_zero());
        let mut may_reuse = true;
        loop {
            // `connect` selects a server, and only opens a connection if `find_pooled` returns `false` for that server.
            let mut pooled = None;
            let mut find_pooled = |server: &Arc<Server>, _: &Exchange| {
                pooled = if may_reuse { self.pool.find(server) } else { None };
                pooled.is_some()
            };
            let io_failure = Failure::Closed(Status::IO);
            let mut upstream = detached.connect(&mut find_pooled).await.ok_or(io_failure)?;
            let connection = match upstream.io.take().zip(upstream.slot.server()) {
                Some((io, server)) => self.pool.add(io, server, self.offer, &self.hello),
                None => pooled.ok_or(io_failure)?,
            };

            let reply =
                tokio::time::timeout(timeout.unwrap_or(Duration::MAX), connection.notify(id, messages)).await;
            match reply.map_err(|_| io_failure)? {
                // The agent may have closed the connection because it was idle.
                Err(Failure::Closed(Status::NORMAL | Status::IO | Status::TIMEOUT)) if upstream.reused => {
                    may_reuse = false
                }
                Err(Failure::Closed(Status::NORMAL)) => return Err(io_failure),
                reply => return reply,
            }
        }
    }
}

/// Runs content rules of the agents' backend. They cannot wait.
fn run_content_rules(rules: &Ruleset, exchange: &mut Exchange) -> Result<(), Failure> {
    match rules.run(exchange) {
        Verdict::Continue | Verdict::Accept | Verdict::Close => Ok(()),
        _ => Err(Failure::Closed(Status::IO)),
    }
}
