//! Refreshes OCSP responses before they expire (manual 3.12.1 "ocsp-update").

use crate::http_client::Request;
use crate::log::{Logger, of_process};
use crate::plan::Plan;
use crate::process;
use crate::tls::{Store, Update};
use haproxy_cfg_parser::Severity;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Callback that installs a DER-encoded OCSP response for the certificate it covers.
pub(crate) type Maker = Rc<dyn Fn(Vec<u8>) -> Result<(), String>>;

/// Syslog level of the update messages.
const NOTICE: u8 = 5;
/// Maximum interval between scans for due updates, in seconds.
const PAUSE: i64 = 60;
/// Limit on the size of a response, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// Background task that refreshes the OCSP responses of a plan's certificate store.
#[derive(Default)]
pub(crate) struct Task {
    generation: Option<u64>,
    running: Option<JoinHandle<()>>,
}

impl Task {
    /// Starts the update task for `plan` and aborts the previous plan's task.
    pub(crate) fn serve(&mut self, plan: &Plan, make: &Maker) {
        if self.generation.replace(plan.generation) == Some(plan.generation) {
            return;
        }
        let logger = of_process(plan);
        let next = crate::task::spawn_local(keep(Arc::downgrade(&plan.store), logger, Rc::clone(make)));
        if let Some(before) = self.running.replace(next) {
            before.abort();
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.running.iter().for_each(JoinHandle::abort);
    }
}

async fn keep(store: Weak<Store>, logger: Option<Logger>, make: Maker) {
    while let Some(store) = store.upgrade() {
        for due in store.updates.due() {
            let done = update(&store, &due, &make).await;
            let (code, text) = match &done {
                Ok(()) => (1, "Update successful"),
                Err((code, _)) => (*code, crate::tls::OUTCOMES[usize::from(*code)]),
            };
            let (good, bad) = store.noted(&due.name, code);
            let why = done.err().map(|(_, why)| format!(" ({why})")).unwrap_or_default();
            let told = format!("<OCSP-UPDATE> {} {code} \"{text}\" {bad} {good}{why}", due.name);
            process::tell(Severity::Notice, &told);
            if let Some(logger) = &logger {
                logger.send(NOTICE, told.as_bytes());
            }
        }
        let pause = store.updates.pause().clamp(1, PAUSE);
        let bell = Arc::clone(&store.updates.bell);
        drop(store);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(pause.unsigned_abs())) => {}
            () = bell.notified() => {}
        }
    }
}

/// Fetches, verifies and installs an OCSP response. Fails with an outcome code and the reason.
async fn update(store: &Store, due: &Update, make: &Maker) -> Result<(), (u8, String)> {
    let answer = Request::post(&due.url, "application/ocsp-request", &due.request).send(MAX_RESPONSE).await;
    let answer = answer.map_err(|why| (2, why))?;
    if answer.status != 200 {
        return Err((2, format!("status {}", answer.status)));
    }
    if answer.header("content-type").is_none_or(|kind| !kind.starts_with("application/ocsp-response")) {
        return Err((3, String::new()));
    }
    store.verify_ocsp(&due.name, &answer.body).map_err(|why| (4, why.to_owned()))?;
    make(answer.body).map_err(|why| (4, why))
}
