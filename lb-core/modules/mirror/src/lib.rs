//! The `http-request mirror` action, which sends copies of requests to another backend.
//!
//! The action only marks a request. The copy is taken when the request is forwarded, so a request that a later rule
//! denies is never mirrored. A separate task sends the copy, and the client's request never waits for it.

mod copy;
mod counters;

use counters::{Counters, Registry};
use haproxy_cfg_parser::model::Mode;
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::{parse_size, parse_time};
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::FilterId;
use lb_proxy::model::module::{ActionBuilder, BuildResult, Module, act, action};
use lb_proxy::model::plan::Directory;
use lb_proxy::model::rule::{Kind, Verdict};
use lb_proxy::upstream::subrequest::Limits;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

/// The request mirroring module.
pub static MODULE: Module = Module {
    name: "mirror",
    actions: &[action("mirror", &[Kind::HttpRequest], build)],
    compile: Some(counters::compile),
    metrics: Some(counters::metrics),
    ..Module::EMPTY
};

const DEFAULT_MAX_BODY: usize = 64 << 10;
const DEFAULT_MAX_PENDING: usize = 100;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

struct Rule {
    id: FilterId,
    backend: String,
    directory: Arc<Directory>,
    counters: Arc<Counters>,
    /// Share of the requests to copy, from 0 to 1.
    share: f64,
    max_body: usize,
    max_pending: usize,
    timeout: Duration,
    response_limits: Limits,
}

/// Compiles `mirror BACKEND [percent NUMBER] [max-body SIZE] [max-pending COUNT] [timeout TIME]`.
fn build(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let name = build.text(0).map_err(|_| "expects the name of a backend")?;
    let context = &*build.context;
    let backend = context.config.proxies.iter().find(|proxy| proxy.name == name && proxy.kind.is_backend());
    let backend = backend.ok_or_else(|| format!("unable to find backend '{name}'"))?;
    if backend.mode != Mode::Http || backend.has(setting::USE_FCGI_APP) {
        return Err(format!("backend '{name}' must have 'mode http' and HTTP servers").into());
    }

    let limits = context.message_limits();
    let mut rule = Rule {
        id: FilterId::unique(),
        backend: name.to_owned(),
        directory: Arc::clone(&context.directory),
        counters: context.modules.get::<Registry>().map(|all| all.counters(name)).unwrap_or_default(),
        share: 1.0,
        max_body: DEFAULT_MAX_BODY,
        max_pending: DEFAULT_MAX_PENDING,
        timeout: DEFAULT_TIMEOUT,
        response_limits: Limits {
            head: limits.bufsize,
            headers: limits.max_headers,
            body: 0,
            discards_body: true,
        },
    };

    for index in (1..build.args.len()).step_by(2) {
        let option = build.text(index)?;
        rule.set(option, build.bytes(index + 1).map_or("", |value| value.display()))?;
    }
    // Record that the backend is in use. The empty string means that no particular server is referenced.
    build.context.referred.push((rule.backend.clone(), String::new()));
    act(Arc::new(rule), run)
}

impl Rule {
    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        let expects = |what: &str| format!("'{option}' expects {what}, not '{value}'");
        match option {
            "percent" => {
                let percent = value.parse::<f64>().ok().filter(|percent| (0.0..=100.0).contains(percent));
                self.share = percent.ok_or_else(|| expects("a number from 0 to 100"))? / 100.0;
            }
            "max-body" => {
                let size = parse_size(value).and_then(|size| usize::try_from(size).ok());
                self.max_body = size.ok_or_else(|| expects("a size"))?;
            }
            "max-pending" => {
                let count = value.parse().ok().filter(|count| *count > 0);
                self.max_pending = count.ok_or_else(|| expects("a positive number"))?;
            }
            "timeout" => {
                let time = parse_time(value).filter(|time| !time.is_zero());
                self.timeout = time.ok_or_else(|| expects("a positive time"))?;
            }
            _ => {
                return Err(format!(
                    "unknown option '{option}'; expected 'percent', 'max-body', 'max-pending' or 'timeout'"
                ));
            }
        }
        Ok(())
    }
}

/// Returns a random number from 0 up to but excluding 1.
fn random_fraction() -> f64 {
    // Each `RandomState` has a new key, so the hash of a constant is a random number. An `f64` holds 53 of its bits.
    let bits = RandomState::new().hash_one(()) >> 11;
    bits as f64 / (1u64 << 53) as f64
}

fn run(rule: &Arc<Rule>, exchange: &mut Exchange) -> Verdict {
    if rule.share >= 1.0 || random_fraction() < rule.share {
        exchange.set_filter_state(rule.id, Box::new(copy::Recorder::new(Arc::clone(rule))));
    }
    Verdict::Continue
}
