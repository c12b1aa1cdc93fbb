//! The `kill unintr` command, and the *uninterruptible jobs* that it ends: commands with the option `-u`.

use super::{Call, Command, Outcome};
use crate::admin::Context;
use tokio::sync::watch;

pub(super) const KILL: Command =
    Command::admin(&["kill"], "kill <target>", "stop the running commands with -u (target 'unintr')", kill);

/// The response of a command that `kill` has ended.
pub(in crate::admin) const KILLED: &str = "Killed.";

/// Maximum number of concurrent jobs, as in HAProxy. A job occupies its connection even if the client has gone.
const MAX_JOBS: usize = 3;

/// The engine's jobs. Each holds a receiver.
#[derive(Default)]
struct Jobs(watch::Sender<()>);

/// A running command that `kill unintr` ends.
#[derive(Debug)]
pub(in crate::admin) struct Job(watch::Receiver<()>);

impl Job {
    /// Returns `None` if [`MAX_JOBS`] are running.
    pub(in crate::admin) fn start(context: &Context) -> Option<Self> {
        let jobs = context.active_plan.engine_state::<Jobs>();
        // Subscribe before counting, so that concurrent starts cannot exceed the limit.
        let job = Self(jobs.0.subscribe());
        (jobs.0.receiver_count() <= MAX_JOBS).then_some(job)
    }

    /// Waits until the job is killed, or the engine is gone. Cancel safe.
    pub(in crate::admin) async fn killed(&mut self) {
        _ = self.0.changed().await;
    }
}

fn kill(call: &Call<'_>) -> Outcome {
    match (call.arg(0), call.arg(1)) {
        ("", _) => Outcome::Error("Expects an argument.".into()),
        ("unintr", "") => {
            let jobs = call.context.active_plan.engine_state::<Jobs>();
            let count = jobs.0.receiver_count();
            jobs.0.send_replace(());
            Outcome::Info(format!("Killed {count} {}.", if count == 1 { "job" } else { "jobs" }))
        }
        ("unintr", _) => Outcome::Error("Invalid extra argument.".into()),
        _ => Outcome::Error("Unsupported target value.".into()),
    }
}
