//! The management thread, which serves the HTTP API, the status and queries between nodes.

use parking_lot::Mutex;
use std::io;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

const STACK_SIZE: usize = 8 << 20;

/// The reason why the management thread has not completed a task.
#[derive(Debug, thiserror::Error)]
pub enum ManagementError {
    /// The process could not create the thread or its runtime.
    #[error("cannot start the management thread: {0}")]
    Start(io::Error),
    /// The task has panicked.
    #[error("internal error")]
    Panicked,
}

/// Commands and answers to other nodes carry their errors as text.
impl From<ManagementError> for String {
    fn from(error: ManagementError) -> Self {
        error.to_string()
    }
}

/// Returns the runtime of the management thread, and starts that thread if necessary.
///
/// # Errors
/// Fails if the process may not create the thread. The next call tries again.
pub fn runtime() -> Result<Handle, ManagementError> {
    // Per process, because the cluster node also uses the thread, independently of an engine.
    static HANDLE: Mutex<Option<Handle>> = Mutex::new(None);

    let mut running = HANDLE.lock();
    if let Some(handle) = &*running {
        return Ok(handle.clone());
    }
    let handle = start_thread().map_err(ManagementError::Start)?;
    *running = Some(handle.clone());
    Ok(handle)
}

fn start_thread() -> io::Result<Handle> {
    // The thread builds its own runtime, because dropping one inside another panics.
    // Sending cannot fail, because this function waits for the message.
    let (sender, receiver) = std::sync::mpsc::channel();
    let run = move || match lb_wire::task::runtime_builder().build() {
        Ok(runtime) => {
            _ = sender.send(Ok(runtime.handle().clone()));
            runtime.block_on(std::future::pending::<()>());
        }
        Err(error) => _ = sender.send(Err(error)),
    };

    std::thread::Builder::new().name("lb-manage".into()).stack_size(STACK_SIZE).spawn(run)?;
    receiver.recv().map_err(io::Error::other)?
}

/// Starts `work` on the management thread. Dropping the returned future cancels it.
pub fn run<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Result<T, ManagementError>> + Send {
    let (mut sender, receiver) = oneshot::channel();
    let task = lb_wire::task::boxed(async move {
        tokio::select! {
            // Sending fails only if the caller no longer waits.
            output = work => {
                let _ = sender.send(output);
            }
            () = sender.closed() => {}
        }
    });

    let runtime = runtime();
    if let Ok(runtime) = &runtime {
        runtime.spawn(task);
    }
    async {
        runtime?;
        receiver.await.map_err(|_| ManagementError::Panicked)
    }
}
