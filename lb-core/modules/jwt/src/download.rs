//! Downloads the keys on the control thread, with one task per URL.

use crate::key_set::KeySet;
use crate::registry::{self, Source};
use flate2::read::MultiGzDecoder;
use haproxy_cfg_parser::Severity;
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::model::module::Task;
use lb_proxy::model::plan::Plan;
use lb_proxy::upstream::http_client::{Request, Response};
use std::cell::{Cell, RefCell};
use std::io::Read;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

const MAX_DOCUMENT_SIZE: usize = 1 << 20;
/// Delay after a failed download, unless a request needs one sooner.
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Downloads(Vec<(Rc<Downloader>, JoinHandle<()>)>);

struct Downloader {
    source: RefCell<Arc<Source>>,
    /// Whether a reload has removed the URL. Only the requests of an old configuration then cause downloads.
    is_retired: Cell<bool>,
}

impl Task for Downloads {
    fn update(&mut self, plan: &Plan) {
        // Mark every downloader as retired, and stop the unused ones. The loop below clears the mark of those that
        // the new configuration still has.
        self.0.retain(|(downloader, task)| {
            downloader.is_retired.set(true);
            // The downloader's source holds one reference to the provider. Any other belongs to a live rule.
            let is_used = Arc::strong_count(&downloader.source().provider) > 1;
            if !is_used {
                task.abort();
            }
            is_used
        });

        for source in registry::sources(plan) {
            let running =
                self.0.iter().find(|(known, _)| Arc::ptr_eq(&known.source().provider, &source.provider));
            if let Some((downloader, _)) = running {
                downloader.is_retired.set(false);
                let previous = downloader.source.replace(Arc::clone(&source));
                if !Arc::ptr_eq(&previous, &source) {
                    source.provider.request_download();
                }
            } else {
                let downloader =
                    Rc::new(Downloader { source: RefCell::new(source), is_retired: Cell::new(false) });
                let task = lb_wire::task::spawn_local(Rc::clone(&downloader).run());
                self.0.push((downloader, task));
            }
        }
    }

    /// Keeps the downloads running during a soft stop, whose last requests may need new keys.
    fn has_output(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Drop for Downloads {
    fn drop(&mut self) {
        for (_, task) in &self.0 {
            task.abort();
        }
    }
}

impl Downloader {
    fn source(&self) -> Arc<Source> {
        Arc::clone(&self.source.borrow())
    }

    async fn run(self: Rc<Self>) {
        let mut health = Health::Good;
        // The status shows the problem for as long as this guard is kept.
        let mut failure = None;
        loop {
            let source = self.source();
            let download_start = Instant::now();
            source.provider.start_download();
            let response = download(&source).await;
            let requested_pause = match &response {
                Ok(response) if matches!(response.status, 429 | 503) => {
                    response.retry_after().unwrap_or_default()
                }
                _ => Duration::ZERO,
            };
            source.provider.is_paused.store(!requested_pause.is_zero(), SeqCst);

            let result = response.and_then(read_keys);
            health = report_change(&source.url, health, &result);
            if health == Health::Good {
                failure = None;
            } else if failure.is_none() {
                // Show only the host, because the rest of the URL may be secret.
                let authority = source.url.split(['/', '?']).nth(2).unwrap_or_default();
                let host = authority.rsplit('@').next().unwrap_or_default();
                let text = format!("{host} provides no keys for JSON Web Tokens; the log has the error.");
                failure = Some(Problem::warning(codes::SOURCE_FAILING, host, text).raise());
            }
            source.provider.finish_download(result.ok());

            let refresh = source.options.refresh;
            // First, obey the provider's `Retry-After`. If a reload replaces the source, the deadline moves into the
            // past, which ends this wait.
            let pause_end = Instant::now() + requested_pause.min(refresh);
            wait_until(|| if Arc::ptr_eq(&source, &self.source()) { pause_end } else { download_start })
                .await;
            source.provider.is_paused.store(false, SeqCst);

            // Next, wait until a refresh is due or a request needs new keys. A retired URL is not refreshed.
            let delay = if health == Health::Good { refresh } else { refresh.min(RETRY_DELAY) };
            loop {
                let is_requested = timeout(delay, source.provider.download_requested()).await.is_ok();
                if is_requested || !self.is_retired.get() {
                    break;
                }
            }
            // Finally, keep downloads at least `min-refresh` apart. A reload may shorten that time during the wait.
            wait_until(|| download_start + self.source().options.min_refresh).await;
        }
    }
}

/// Waits for a `deadline` that may change.
async fn wait_until(deadline: impl Fn() -> Instant) {
    while Instant::now() < deadline() {
        sleep_until(deadline().min(Instant::now() + Duration::from_secs(1))).await;
    }
}

async fn download(source: &Source) -> Result<Response, String> {
    let mut headers = vec![
        ("Accept", "application/jwk-set+json, application/json, */*;q=0.1"),
        ("Cache-Control", "no-cache"),
        ("Accept-Encoding", "gzip"),
    ];
    if let Some(value) = &source.options.authorization {
        headers.push(("Authorization", value.as_str()));
    }

    let request =
        Request { headers: &headers, connector: source.connector.as_deref(), ..Request::get(&source.url) };
    let limit = source.options.timeout;
    let response = timeout(limit, request.send(MAX_DOCUMENT_SIZE)).await;
    response.map_err(|_| format!("no complete response within {} ms", limit.as_millis()))?
}

fn read_keys(response: Response) -> Result<KeySet, String> {
    if response.status != 200 {
        return Err(format!("status {}", response.status));
    }
    let is_gzip = |coding: &str| ["gzip", "x-gzip"].iter().any(|name| coding.eq_ignore_ascii_case(name));
    let body = if response.header("content-encoding").is_some_and(is_gzip) {
        gunzip(&response.body)?
    } else {
        response.body
    };
    let document = String::from_utf8(body).map_err(|_| "the response is not UTF-8")?;
    KeySet::parse(document, crate::unix_time())
}

fn gunzip(compressed: &[u8]) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    match MultiGzDecoder::new(compressed).take(MAX_DOCUMENT_SIZE as u64 + 1).read_to_end(&mut body) {
        Ok(..=MAX_DOCUMENT_SIZE) => Ok(body),
        Ok(_) => Err(format!("the response is larger than {MAX_DOCUMENT_SIZE} bytes")),
        Err(_) => Err("the response is not valid gzip".into()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Good,
    Empty,
    Failing,
}

/// Returns the provider's health after a download, and logs it if it differs from `previous`.
fn report_change(url: &str, previous: Health, result: &Result<KeySet, String>) -> Health {
    let (health, text) = match result {
        Err(reason) => (
            Health::Failing,
            format!("the download failed: {reason}. Any earlier keys stay in use until 'max-age'."),
        ),
        Ok(set) if set.keys.is_empty() => {
            (Health::Empty, "the set has no usable signature key, so no token is accepted.".to_owned())
        }
        Ok(_) => (Health::Good, "the keys are available again.".to_owned()),
    };
    if health != previous {
        let severity = if health == Health::Good { Severity::Notice } else { Severity::Warning };
        let url = lb_proxy::base::redact::url(url);
        lb_wire::process::report(severity, &format!("jwks '{url}': {text}"));
    }
    health
}
