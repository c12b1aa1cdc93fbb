//! OCSP responses that are asked for anew before they are old (manual 3.12.1 "ocsp-update").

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

/// Gives a response in DER to the certificate that it is about.
pub(crate) type Maker = Rc<dyn Fn(Vec<u8>) -> Result<(), String>>;

/// Syslog's level of what is told.
const NOTICE: u8 = 5;
/// The longest pause between two looks at what is due.
const PAUSE: i64 = 60;
/// Limit on the size of a response, in bytes.
const MAX_RESPONSE: usize = 1 << 20;

/// The task of a plan's store.
#[derive(Default)]
pub(crate) struct Task {
    generation: Option<u64>,
    running: Option<JoinHandle<()>>,
}

impl Task {
    /// Starts the task of a plan, and ends that of the one before.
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

/// Asks for a response and puts it in place; else the number of what has failed, and why.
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
