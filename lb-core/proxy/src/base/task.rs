//! Spawns background tasks as boxed futures, to shorten the build.
//!
//! The compiler generates four copies of tokio's task code for each type of future that is spawned. Boxed
//! futures all have the same type, so they share those copies. Tasks that serve connections and requests do
//! not use this module; they call tokio directly.

use std::future::Future;
use std::pin::Pin;
use tokio::task::JoinHandle;

/// Boxes a future for [`tokio::spawn`] or a `JoinSet`.
#[doc(hidden)]
pub fn boxed(future: impl Future<Output = ()> + Send + 'static) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(future)
}

/// Boxes a future for `spawn_local`.
#[doc(hidden)]
pub fn boxed_local(future: impl Future<Output = ()> + 'static) -> Pin<Box<dyn Future<Output = ()>>> {
    Box::pin(future)
}

/// Spawns a task on the current runtime.
#[doc(hidden)]
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(boxed(future))
}

/// Spawns a task on the current `LocalSet`.
#[doc(hidden)]
pub fn spawn_local(future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(boxed_local(future))
}
