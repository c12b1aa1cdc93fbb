//! The `http-request forward-auth` action, which lets another service decide on each request.
//!
//! Only a 2xx response lets the request continue. Every failure ends it with an error.

mod headers;
mod response;

use haproxy_cfg_parser::model::Mode;
use haproxy_cfg_parser::parse_time;
use haproxy_cfg_parser::setting;
use headers::NameList;
use lb_proxy::base::http::message::Message;
use lb_proxy::base::problems::{FailureWatch, Problem, codes};
use lb_proxy::model::exchange::{Cause, Exchange, Phase};
use lb_proxy::model::filter::FilterId;
use lb_proxy::model::module::{ActionBuilder, BuildResult, Module, act, action};
use lb_proxy::model::plan::Directory;
use lb_proxy::model::rule::action::Action;
use lb_proxy::model::rule::{Kind, Reply, Verdict, error_reply};
use lb_proxy::upstream::detached::Detached;
use lb_proxy::upstream::subrequest::{Failure, Limits};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The forward authentication module.
pub static MODULE: Module = Module {
    name: "forward-auth",
    actions: &[action("forward-auth", &[Kind::HttpRequest], build)],
    ..Module::EMPTY
};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of the service's response body, such as a login page.
const MAX_BODY: usize = 1 << 20;

struct Rule {
    backend: String,
    directory: Arc<Directory>,
    /// The subrequest's method. `None` selects the client's.
    method: Option<String>,
    uri: String,
    /// The client's headers that the service receives. `None` selects all.
    sent_headers: Option<NameList>,
    /// The headers that are copied from a 2xx response to the request.
    copied_headers: NameList,
    /// The headers that are passed from a 2xx response to the client. `None` selects `Set-Cookie`.
    response_headers: Option<NameList>,
    /// The ID under which an exchange keeps the `response_headers`.
    filter: FilterId,
    timeout: Duration,
    limits: Limits,
    failures: FailureWatch,
}

impl Rule {
    /// Records whether a subrequest got a response below 500. Failures raise a warning in the node's status.
    fn record_outcome(&self, is_success: bool) {
        if is_success {
            self.failures.record_success(Instant::now());
            return;
        }
        self.failures.record_failure(Instant::now(), || {
            let text =
                format!("Forward authentication by backend {} fails, so requests are refused.", self.backend);
            Problem::warning(codes::SERVICE_FAILING, &self.backend, text)
        });
    }
}

/// Compiles `forward-auth BACKEND [OPTION VALUE]...`.
fn build(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let name = build.text(0).map_err(|_| "expects the name of a backend")?;
    let backend =
        build.context.config.proxies.iter().find(|proxy| proxy.name == name && proxy.kind.is_backend());
    let backend = backend.ok_or_else(|| format!("unable to find backend '{name}'"))?;
    if backend.mode != Mode::Http || backend.has(setting::USE_FCGI_APP) {
        return Err(format!("backend '{name}' must have 'mode http' and HTTP servers").into());
    }

    let limits = build.context.message_limits();
    let mut rule = Rule {
        backend: name.to_owned(),
        directory: Arc::clone(&build.context.directory),
        method: Some("GET".to_owned()),
        uri: "/".to_owned(),
        sent_headers: None,
        copied_headers: NameList::default(),
        response_headers: None,
        filter: FilterId::unique(),
        timeout: DEFAULT_TIMEOUT,
        failures: FailureWatch::default(),
        limits: Limits {
            head: limits.bufsize,
            headers: limits.max_headers,
            body: MAX_BODY,
            discards_body: false,
        },
    };

    for index in (1..build.args.len()).step_by(2) {
        let option = build.text(index)?;
        let value = build.text(index + 1).map_err(|_| format!("'{option}' expects a value"))?;
        match option {
            "uri" if value.starts_with('/') && value.bytes().all(|byte| byte.is_ascii_graphic()) => {
                value.clone_into(&mut rule.uri)
            }
            "uri" => return Err("'uri' expects a path that starts with '/'".into()),
            "copy-headers" => rule.copied_headers.add(value)?,
            "send-headers" => rule.sent_headers.get_or_insert_default().add(value)?,
            "response-headers" if value == "none" => rule.response_headers = Some(NameList::default()),
            "response-headers" => rule.response_headers.get_or_insert_default().add(value)?,
            "method" if value == "original" => rule.method = None,
            "method" if matches!(value, "GET" | "HEAD" | "POST") => rule.method = Some(value.to_owned()),
            "method" => return Err("'method' expects 'original', 'GET', 'HEAD' or 'POST'".into()),
            "timeout" => {
                rule.timeout = parse_time(value)
                    .filter(|time| !time.is_zero())
                    .ok_or("'timeout' expects a positive time")?
            }
            _ => {
                return Err(format!(
                    "unknown option '{option}'; expected 'uri', 'method', 'copy-headers', 'send-headers', \
                     'response-headers' or 'timeout'"
                )
                .into());
            }
        }
    }

    // Record that the backend is in use. The empty string means that no particular server is referenced.
    build.context.referred.push((rule.backend.clone(), String::new()));
    Ok(Box::new(ForwardAuth(Arc::new(rule))))
}

struct ForwardAuth(Arc<Rule>);

impl Action for ForwardAuth {
    fn run(&self, exchange: &mut Exchange) -> Verdict {
        run(&self.0, exchange)
    }

    /// Returns an action that removes forged identity headers. That action runs even if this rule is skipped.
    fn safeguard(&self) -> Option<Box<dyn Action>> {
        if self.0.copied_headers.is_empty() {
            return None;
        }
        act(Arc::clone(&self.0), headers::remove_forged).ok()
    }
}

fn run(rule: &Arc<Rule>, exchange: &mut Exchange) -> Verdict {
    let Some(backend) = rule.directory.backend(&rule.backend) else {
        rule.record_outcome(false);
        return fail(503, Cause::Server, exchange);
    };

    // The subrequest has an exchange of its own, which is detached from the client's connection.
    let mut detached = Detached::new(exchange, backend);
    detached.exchange.copy_vars_from(exchange);
    headers::write_subrequest(rule, exchange, &mut detached.exchange.request);

    let rule = Arc::clone(rule);
    exchange.suspend(rule.timeout, send_subrequest(detached, rule.limits), move |auth_response, exchange| {
        rule.record_outcome(matches!(&auth_response, Some(Ok(auth_response)) if auth_response.status < 500));
        match auth_response {
            Some(Ok(auth_response)) if auth_response.status / 100 == 2 => {
                exchange.mark_authenticated();
                response::save(&rule, &auth_response, exchange);
                headers::copy(&rule, &auth_response, exchange)
            }
            Some(Ok(auth_response)) => Verdict::Reply(Reply::denied(auth_response, Kind::HttpRequest)),
            Some(Err(Failure::Unreachable)) => fail(503, Cause::Server, exchange),
            Some(Err(_)) => fail(502, Cause::Server, exchange),
            None => fail(504, Cause::ServerTimeout, exchange),
        }
    })
}

/// Passes the subrequest through the backend's rules and to one of its servers.
async fn send_subrequest(mut detached: Detached, limits: Limits) -> Result<Arc<Message>, Failure> {
    let backend = Arc::clone(&detached.backend);
    let verdict = backend.rules_for(&detached.exchange.frontend).http_request.run(&mut detached.exchange);
    if let Some(auth_response) = rule_response(verdict)? {
        return Ok(auth_response);
    }
    // The subrequest has no body, and may be repeated if an idle connection turns out to be closed.
    detached.send(b"", b"", limits, true).await?;

    let verdict = backend.rules_for(&detached.exchange.frontend).http_response.run(&mut detached.exchange);
    match rule_response(verdict)? {
        Some(replacement) => Ok(replacement),
        None => Ok(Arc::new(headers::take_response(&mut detached.exchange))),
    }
}

/// Returns the response that a rule of the backend gave instead of the service, if any.
fn rule_response(verdict: Verdict) -> Result<Option<Arc<Message>>, Failure> {
    match verdict {
        Verdict::Continue | Verdict::Accept => Ok(None),
        // Only `return` may grant access. The page of a denial can have any status, such as 200.
        Verdict::Reply(reply) if reply.message.status / 100 != 2 || reply.cause == Cause::Local => {
            Ok(Some(reply.message))
        }
        _ => Err(Failure::Invalid),
    }
}

fn fail(status: u16, cause: Cause, exchange: &Exchange) -> Verdict {
    Verdict::Reply(Reply {
        message: error_reply(exchange, status),
        denied: true,
        cause,
        phase: Phase::Request,
    })
}
