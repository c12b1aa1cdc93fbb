//! `backing-file`: copies the content of a ring to a text file, so that it survives a crash.
//!
//! The control thread replaces the file at most once per second. Traffic threads never wait for the disk, and a
//! full disk cannot crash the process, as it could with a memory-mapped file.

use lb_proxy::base::log::ring::Ring;
use lb_proxy::base::privileged::{self, Grants, Operation};
use lb_proxy::model::module::{LocalFuture, Task, TaskSpec};
use lb_proxy::model::plan::Plan;
use lb_wire::process::{self, Severity};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Minimum interval between two writes of a file.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum file size, which is the limit of [`privileged::write`]. A larger ring keeps its newest messages there.
const MAX_FILE_SIZE: u64 = 4 << 20;

pub(super) const TASK: TaskSpec =
    TaskSpec { is_needed: |plan| files(plan).next().is_some(), start: |_| Box::new(Writers::default()) };

/// Returns the path and the ring of each `backing-file` line.
fn files(plan: &Plan) -> impl Iterator<Item = (&String, &Arc<Ring>)> {
    plan.config.rings.iter().filter_map(|section| {
        Some((section.backing_file.as_ref()?, plan.rings.iter().find(|ring| ring.name == section.name)?))
    })
}

pub(super) fn grants(plan: &Plan, grants: &mut Grants) {
    for (path, _) in files(plan) {
        let backup = format!("{path}.bak");
        grants.0.extend([
            (Operation::Read, path.clone()),
            (Operation::Replace, path.clone()),
            (Operation::Replace, backup),
        ]);
    }
}

#[derive(Default)]
struct Writers {
    /// The ring and the writer task of each file, by path.
    running: HashMap<String, (Arc<Ring>, JoinHandle<()>)>,
}

impl Task for Writers {
    fn update(&mut self, plan: &Plan) {
        self.running.retain(|path, (ring, task)| {
            let is_configured =
                files(plan).any(|(configured, current)| configured == path && Arc::ptr_eq(ring, current));
            if !is_configured {
                task.abort();
            }
            is_configured
        });

        for (path, ring) in files(plan) {
            self.running.entry(path.clone()).or_insert_with(|| {
                let writer = keep_writing(path.clone(), Arc::clone(ring));
                (Arc::clone(ring), lb_wire::task::spawn_local(writer))
            });
        }
    }

    fn has_output(&self) -> bool {
        !self.running.is_empty()
    }

    fn flush(&mut self) -> LocalFuture {
        let files: Vec<_> =
            self.running.iter().map(|(path, (ring, _))| (path.clone(), newest_lines(ring).0)).collect();
        Box::pin(async move {
            for (path, lines) in files {
                if has_successor() {
                    return;
                }
                // The process is exiting, and the periodic writer has reported any lasting failure.
                let _ = privileged::write(Operation::Replace, &path, lines).await;
            }
        })
    }
}

/// Returns whether the files now belong to a process that replaces this one.
fn has_successor() -> bool {
    process::live().handed_over.load(Relaxed) && process::live().stopping.load(Relaxed)
}

/// Saves the content that an earlier process or ring left in `path` as `.bak`, then keeps the file current.
async fn keep_writing(path: String, ring: Arc<Ring>) {
    if let Some(earlier) = privileged::read(&path).await.ok().filter(|bytes| !bytes.is_empty()) {
        // As in HAProxy, a failure to keep the backup is ignored.
        let _ = privileged::write(Operation::Replace, &format!("{path}.bak"), earlier).await;
    }

    let mut is_failing = false;
    while !has_successor() {
        let (lines, end) = newest_lines(&ring);
        let written = privileged::write(Operation::Replace, &path, lines).await;
        if !is_failing && let Err(error) = &written {
            let text = format!("ring '{}': cannot write backing file '{path}': {error}.", ring.name);
            process::report(Severity::Warning, &text);
        }
        is_failing = written.is_err();
        tokio::time::sleep(WRITE_INTERVAL).await;
        if !is_failing {
            ring.arrival(end).await;
        }
    }
}

/// Returns the newest lines of `ring` that fit in a file, and the ring offset after them.
fn newest_lines(ring: &Ring) -> (Vec<u8>, u64) {
    let (mut lines, end) = ring.from(ring.end().saturating_sub(MAX_FILE_SIZE));
    if let Some(excess) = lines.len().checked_sub(MAX_FILE_SIZE as usize) {
        let first_newline = lines.iter().skip(excess).position(|byte| *byte == b'\n');
        lines.drain(..first_newline.map_or(lines.len(), |end| excess + end + 1));
    }
    (lines, end)
}
