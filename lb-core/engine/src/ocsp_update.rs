//! Refreshes OCSP responses before they expire (manual 3.12.1 "ocsp-update").

use haproxy_cfg_parser::Severity;
use lb_proxy::model::log::{Logger, process_logger};
use lb_proxy::model::plan::Plan;
use lb_proxy::upstream::http_client::Request;
use lb_tls::{Store, Update};
use lb_wire::process;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Callback that installs a DER-encoded OCSP response for the certificate it covers.
pub(crate) type InstallResponse = Rc<dyn Fn(Vec<u8>) -> Result<(), String>>;

/// Syslog level of the update messages.
const NOTICE: u8 = 5;
/// Maximum interval between scans for due updates, in seconds.
const MAX_SCAN_INTERVAL: i64 = 60;
/// Limit on the size of a response, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

// The outcome codes of `show ssl ocsp-updates`, which are indexes into `tls::OUTCOMES`.
const SUCCESS: u8 = 1;
const HTTP_ERROR: u8 = 2;
const WRONG_CONTENT_TYPE: u8 = 3;
const CHECK_FAILED: u8 = 4;

/// Background task that refreshes the OCSP responses of the configured certificates.
#[derive(Default)]
pub(crate) struct OcspUpdater {
    generation: Option<u64>,
    running: Option<JoinHandle<()>>,
}

impl OcspUpdater {
    /// Starts the update task for the configuration `plan`, and aborts the task of the previous
    /// configuration.
    pub(crate) fn serve(&mut self, plan: &Plan, install: &InstallResponse) {
        if self.generation.replace(plan.generation) == Some(plan.generation) {
            return;
        }
        let logger = process_logger(plan);
        let next =
            lb_wire::task::spawn_local(run_updates(Arc::downgrade(&plan.store), logger, Rc::clone(install)));
        if let Some(before) = self.running.replace(next) {
            before.abort();
        }
    }
}

impl Drop for OcspUpdater {
    fn drop(&mut self) {
        if let Some(task) = &self.running {
            task.abort();
        }
    }
}

async fn run_updates(store: Weak<Store>, logger: Option<Logger>, install: InstallResponse) {
    while let Some(store) = store.upgrade() {
        for due in store.updates.due() {
            let result = update(&store, &due, &install).await;
            let (code, text) = match &result {
                Ok(()) => (SUCCESS, "Update successful"),
                Err((code, _)) => (*code, lb_tls::OUTCOMES[usize::from(*code)]),
            };
            let (successes, failures) = store.record_ocsp_update(&due.name, code);
            let reason = result.err().map(|(_, reason)| format!(" ({reason})")).unwrap_or_default();
            let message =
                format!("<OCSP-UPDATE> {} {code} \"{text}\" {failures} {successes}{reason}", due.name);
            process::report(Severity::Notice, &message);
            if let Some(logger) = &logger {
                logger.send(NOTICE, message.as_bytes());
            }
        }

        let pause = store.updates.seconds_until_due().clamp(1, MAX_SCAN_INTERVAL);
        let wakeup = Arc::clone(&store.updates.wakeup);
        drop(store);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(pause.unsigned_abs())) => {}
            () = wakeup.notified() => {}
        }
    }
}

/// Fetches, verifies and installs an OCSP response. Fails with an outcome code and the reason.
async fn update(store: &Store, due: &Update, install: &InstallResponse) -> Result<(), (u8, String)> {
    let proxy = store.defaults.ocsp_proxy.as_deref();
    let response = Request { proxy, ..Request::post(&due.url, "application/ocsp-request", &due.request) }
        .send_within(store.defaults.ocsp_timeout, MAX_RESPONSE)
        .await;
    let response = response.map_err(|reason| (HTTP_ERROR, reason))?;
    if response.status != 200 {
        return Err((HTTP_ERROR, format!("status {}", response.status)));
    }
    if response.header("content-type").is_none_or(|kind| !kind.starts_with("application/ocsp-response")) {
        return Err((WRONG_CONTENT_TYPE, String::new()));
    }

    store.verify_ocsp(&due.name, &response.body).map_err(|reason| (CHECK_FAILED, reason.to_owned()))?;
    install(response.body).map_err(|reason| (CHECK_FAILED, reason))
}
