//! Spawning of background tasks behind one future type.
//!
//! tokio compiles its task machinery four times for each type of future that is spawned. Tasks that carry no traffic
//! are boxed to share one copy, which shortens the build. Tasks of connections and requests call tokio directly.

use std::future::Future;
use std::pin::Pin;
use tokio::task::JoinHandle;

/// Boxes a future for [`tokio::spawn`] or a `JoinSet`.
pub(crate) fn boxed(
    future: impl Future<Output = ()> + Send + 'static,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(future)
}

/// Boxes a future for `spawn_local`.
pub(crate) fn boxed_local(future: impl Future<Output = ()> + 'static) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(future)
}

/// Spawns a task on the current runtime.
pub(crate) fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(boxed(future))
}

/// Spawns a task on the current `LocalSet`.
pub(crate) fn spawn_local(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(boxed_local(future))
}
