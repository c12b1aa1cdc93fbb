//! Spawns background tasks as boxed futures, to shorten the build, and runs blocking work.
//!
//! The compiler generates four copies of tokio's task code for each type of future that is spawned. Boxed
//! futures all have the same type, so they share those copies. Tasks that serve connections and requests do
//! not use this module; they call tokio directly.

use crate::process;
use parking_lot::Mutex;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use std::{io, thread};
use tokio::runtime::Builder;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Time between attempts to start a thread for the blocking pool.
const THREAD_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time after which an idle thread of a blocking pool exits.
///
/// tokio gives work to its idle threads in turn. With its default of ten seconds, a job that runs every second would keep
/// all threads of an earlier burst alive, and each thread has its own heap.
pub const BLOCKING_THREAD_IDLE_TIME: Duration = Duration::from_secs(1);

/// Returns a builder for the single-threaded runtime of a long-lived thread.
pub fn runtime_builder() -> Builder {
    let mut builder = Builder::new_current_thread();
    builder.enable_all().thread_keep_alive(BLOCKING_THREAD_IDLE_TIME);
    builder
}

/// Boxes a future for [`tokio::spawn`] or a `JoinSet`.
pub fn boxed(future: impl Future<Output = ()> + Send + 'static) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(future)
}

/// Boxes a future for `spawn_local`.
pub fn boxed_local(future: impl Future<Output = ()> + 'static) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(future)
}

/// Spawns a task on the current runtime.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(boxed(future))
}

/// Spawns a task on the current `LocalSet`.
pub fn spawn_local(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(boxed_local(future))
}

/// Runs `work` on the blocking pool. If the system refuses a thread, this waits for one, whereas `spawn_blocking`
/// would end the calling task with a panic.
///
/// # Errors
/// Fails if `work` panics, or if the process is stopping and no thread is available.
pub async fn run_blocking<T: Send + 'static>(mut work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    loop {
        let slot = Arc::new(Mutex::new(Some(work)));
        let queued_slot = Arc::clone(&slot);
        let run = move || {
            let work = queued_slot.lock().take()?;
            Some(work())
        };
        if let Ok(task) = catch_unwind(AssertUnwindSafe(move || tokio::task::spawn_blocking(run))) {
            return task.await?.ok_or_else(no_thread);
        }

        // tokio leaves `run` in its queue. Take the work back, so that a cancelled caller releases what it holds.
        work = slot.lock().take().ok_or_else(no_thread)?;
        wait_for_thread().await?;
    }
}

/// Waits until a thread can start. Uses a plain thread, because each failure in tokio prints a panic message.
async fn wait_for_thread() -> io::Result<()> {
    while !process::live().stopping.load(Relaxed) {
        sleep(THREAD_RETRY_INTERVAL).await;
        if thread::Builder::new().spawn(|| ()).is_ok_and(|probe| probe.join().is_ok()) {
            return Ok(());
        }
    }
    Err(no_thread())
}

fn no_thread() -> io::Error {
    io::Error::other("cannot start a thread; raise the limit on processes")
}
