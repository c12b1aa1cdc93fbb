//! Starts short-lived threads without detaching them while they exit.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::Builder;

/// Runs `work` on a detached thread and discards its result.
///
/// Use this for short-lived threads instead of dropping a `JoinHandle`. glibc's `pthread_detach` reads freed
/// memory if the thread exits during the call (glibc bug 19951), which crashes the test process.
///
/// # Panics
/// Panics if the thread cannot be created.
#[expect(clippy::expect_used, reason = "replaces `thread::spawn`, which panics too")]
pub fn spawn_detached<T>(work: impl FnOnce() -> T + Send + 'static) {
    spawn_detached_with(Builder::new(), work).expect("cannot start a thread");
}

/// Like [`spawn_detached`], with the name and stack size of `builder`.
pub(crate) fn spawn_detached_with<T>(
    builder: Builder,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<()> {
    let detached: Arc<OnceLock<()>> = Arc::default();
    let gate = Arc::clone(&detached);
    drop(builder.spawn(move || {
        gate.wait();
        work();
    })?);
    let _ = detached.set(());
    Ok(())
}

/// Calls `work` for each item on a thread of its own, and waits for all of them. Unlike a bare
/// `thread::scope`, which detaches its threads, this joins them.
pub fn in_threads<T: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(|| work(item))).collect();
        for thread in threads {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}
