//! Polls the files for updates.

use crate::database::{Stamp, invalid};
use crate::registry::sources;
use crate::source::Source;
use haproxy_cfg_parser::raw;
use lb_proxy::base::privileged;
use lb_proxy::model::module::Task;
use lb_proxy::model::plan::Plan;
use lb_wire::process::trimming;
use lb_wire::task;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Watchers(Vec<Watcher>);

struct Watcher {
    source: Arc<Source>,
    task: JoinHandle<()>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Task for Watchers {
    fn update(&mut self, plan: &Plan) {
        let sources = sources(plan);
        self.0.retain(|watcher| sources.iter().any(|source| Arc::ptr_eq(source, &watcher.source)));
        for source in sources {
            if !self.0.iter().any(|watcher| Arc::ptr_eq(&source, &watcher.source)) {
                let task = task::spawn_local(watch(Arc::clone(&source)));
                self.0.push(Watcher { source, task });
            }
        }
    }
}

async fn watch(source: Arc<Source>) {
    let mut history = History::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let source = Arc::clone(&source);
        let poll = move || {
            if let Err(error) = history.poll(&source) {
                source.fail(&error);
            }
            history
        };
        history = task::run_blocking(poll).await.unwrap_or_default();
    }
}

#[derive(Default)]
struct History {
    previous: Option<Stamp>,
    rejected: Option<Stamp>,
}

impl History {
    fn poll(&mut self, source: &Source) -> io::Result<()> {
        let file = privileged::open(&raw::path(&source.path))?;
        let stamp = Some(Stamp::from_file(&file)?);
        // A file that has changed since the previous poll may still be incomplete.
        let previous = std::mem::replace(&mut self.previous, stamp);
        if previous != stamp || self.rejected == stamp {
            return Ok(());
        }

        let is_new = source.stamp() != stamp;
        let result = match source.update(&file) {
            Ok(None) => Ok(()),
            Ok(Some(incompatible)) => Err(invalid(format!("{}, which needs a reload", incompatible.reason))),
            Err(error) => Err(error),
        };
        if result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidData) {
            self.rejected = stamp;
        }
        if is_new {
            // Verification allocates in proportion to the file's size.
            trimming::record_freed(source.database.load_full().map_or(0, |database| database.size));
            trimming::trim_if_due();
        }
        result
    }
}
