//! File access, hooks and name lookups for a worker process that has lost its privileges through `chroot` or `user`.
//!
//! The worker sends file requests over a socket pair to the monitor, lb's privileged master process. The
//! monitor only accesses paths named in its own copy of the configuration, so a compromised worker cannot
//! reach other files. When lb runs as a single process, it accesses the files directly.
//!
//! A *hook* is the external program of `dns-hook`, which adds and removes the DNS records of ACME challenges.

mod files;
mod hook;
mod lookup;
mod socket;

pub use hook::is_challenge_record;
pub use socket::socket_resource;

use files::execute;
use haproxy_cfg_parser::file::locate;
use haproxy_cfg_parser::raw;
use hook::Hook;
use lb_wire::channel::{Channel, Message};
use lb_wire::task::run_blocking;
use lookup::Lookups;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io::{self};
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Limit on the size of a file, in bytes.
const MAX_SIZE: u64 = 4 << 20;
/// Interval at which a running hook is polled for its exit.
const HOOK_POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The worker's socket for sending file requests to the monitor, lb's privileged master process.
static MONITOR: OnceLock<Mutex<Channel<Request, Reply>>> = OnceLock::new();
/// Whether this process is the monitor. Like privileges, the role belongs to the whole process.
static IS_MONITOR: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Operation {
    Read,
    /// Writes a file that must not exist yet.
    Create,
    /// Writes a file, replacing any previous one.
    Replace,
    /// Starts the hook at the path. With an empty path, polls the running hook instead. The monitor never waits for a
    /// hook, so that a slow one delays no file operation.
    Run,
    /// Opens a file of any size for reading.
    Open,
    /// Sends an HTTP request to a Unix socket. The path is a [`socket_resource`].
    Get,
    /// Looks up the addresses of a server. The path is its host name.
    LookUp,
}

#[derive(Debug, Serialize, Deserialize)]
struct Request {
    operation: Operation,
    path: String,
    content: Vec<u8>,
}

/// The content that was read, or the error. The replies to [`Operation::Open`] and [`Operation::LookUp`] carry a
/// descriptor instead.
#[derive(Debug, Serialize, Deserialize)]
struct Reply(Result<Vec<u8>, String>);

impl Message for Request {
    const MAX_SIZE: usize = MAX_SIZE as usize + 2 * libc::PATH_MAX as usize;
}

impl Message for Reply {
    const MAX_SIZE: usize = Request::MAX_SIZE;
    const HAS_DESCRIPTORS: bool = true;
}

/// The (operation, path) pairs that a configuration allows. The privileged master process performs only these
/// file operations for the worker.
#[derive(Clone, Debug, Default)]
pub struct Grants(pub HashSet<(Operation, String)>);

impl Grants {
    fn hooks(&self) -> Self {
        Self(self.0.iter().filter(|(operation, _)| *operation == Operation::Run).cloned().collect())
    }
}

/// Makes this worker process send its file operations over `socket` to the [`Broker`] in the privileged
/// master process.
pub fn connect(socket: UnixStream) {
    MONITOR.get_or_init(|| Mutex::new(Channel::new(socket.into())));
}

/// Returns whether this process is a worker, which may be unable to access files itself.
pub fn has_monitor() -> bool {
    MONITOR.get().is_some()
}

/// Returns whether this process serves a worker, and so compiles configurations only to validate them.
pub fn is_monitor() -> bool {
    IS_MONITOR.load(Relaxed)
}

/// Reads a file. If this process cannot read it, requests it from the privileged master process.
pub async fn read(path: &str) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    let read = move || {
        let file =
            OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(locate(&raw::path(&path)));
        let result = file.and_then(files::read);
        if result.is_err()
            && let Some(monitor) = MONITOR.get()
        {
            return call(monitor, Operation::Read, &path, &[]);
        }
        result
    };
    run_blocking(read).await?
}

/// Opens a regular file for reading, through the monitor if this process is a worker. The call blocks.
pub fn open(path: &Path) -> io::Result<File> {
    let open_directly =
        || OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(path).and_then(files::regular);
    let Some(monitor) = MONITOR.get() else { return open_directly() };
    // A successful reply lacks its descriptor only if this process is at its descriptor limit.
    let opened = request(monitor, Operation::Open, &raw::os_text(path), &[])
        .and_then(|(_, file)| file.map(File::from).ok_or_else(|| io::Error::from_raw_os_error(libc::EMFILE)));
    // The monitor refuses to follow another user's symbolic link. The unprivileged worker can safely follow it, so try
    // that too, but keep the monitor's error.
    opened.or_else(|error| open_directly().map_err(|_| error))
}

/// Returns the body of a [`socket_resource`], which the monitor requests. Fails without a monitor.
pub async fn get(resource: String) -> io::Result<Vec<u8>> {
    let monitor = MONITOR.get().ok_or(io::ErrorKind::Unsupported)?;
    run_blocking(move || call(monitor, Operation::Get, &resource, &[])).await?
}

/// Returns the addresses of the host `name`, which the monitor looks up. Fails without a monitor. The call blocks.
pub fn look_up(name: &str) -> io::Result<Vec<IpAddr>> {
    let monitor = MONITOR.get().ok_or(io::ErrorKind::Unsupported)?;
    let (_, socket) = request(monitor, Operation::LookUp, name, &[])?;
    lookup::read_addresses(socket.ok_or_else(|| io::Error::from_raw_os_error(libc::EMFILE))?)
}

/// Writes a file atomically and durably, with mode 0600.
pub async fn write(operation: Operation, path: &str, content: Vec<u8>) -> io::Result<()> {
    let path = path.to_owned();
    let write = move || match MONITOR.get() {
        Some(monitor) => call(monitor, operation, &path, &content),
        None => execute(operation, &raw::path(&path), &content),
    };
    run_blocking(write).await?.map(drop)
}

/// Runs the program of `dns-hook` with the space-separated `arguments`, in the monitor if there is one.
///
/// Hooks run one at a time. A hook that has started continues if the future is dropped.
pub async fn run_hook(path: &str, arguments: String) -> io::Result<()> {
    // The monitor has a single slot for the hooks of the whole process.
    static HOOK_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let guard = HOOK_LOCK.lock().await;

    let path = path.to_owned();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().name("lb-hook".into()).spawn(move || {
        // The caller may have been cancelled.
        let _ = sender.send(wait_for_hook(&path, arguments.as_bytes()));
        drop(guard);
    })?;
    receiver.await.map_err(io::Error::other)?
}

fn wait_for_hook(path: &str, arguments: &[u8]) -> io::Result<()> {
    let mut hook = None;
    let mut step = |path: &str| match MONITOR.get() {
        Some(monitor) => call(monitor, Operation::Run, path, arguments),
        None => drive_hook(&mut hook, path, arguments),
    };
    step(path)?;
    // An empty path polls the hook, and an empty reply means that it is still running.
    while step("")?.is_empty() {
        std::thread::sleep(HOOK_POLL_INTERVAL);
    }
    Ok(())
}

/// Performs [`Operation::Run`]. The response is empty until the hook has succeeded.
fn drive_hook(hook: &mut Option<Hook>, path: &str, arguments: &[u8]) -> io::Result<Vec<u8>> {
    if path.is_empty() {
        return Ok(if Hook::poll(hook)? { vec![1] } else { Vec::new() });
    }
    *hook = Some(Hook::start(path, arguments)?);
    Ok(Vec::new())
}

fn call(
    monitor: &Mutex<Channel<Request, Reply>>,
    operation: Operation,
    path: &str,
    content: &[u8],
) -> io::Result<Vec<u8>> {
    request(monitor, operation, path, content).map(|(content, _)| content)
}

fn request(
    monitor: &Mutex<Channel<Request, Reply>>,
    operation: Operation,
    path: &str,
    content: &[u8],
) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
    let request = Request { operation, path: path.to_owned(), content: content.to_vec() };
    let (Reply(result), fds) = monitor.lock().call(&request)?;
    Ok((result.map_err(io::Error::other)?, fds.unwrap_or_default().pop()))
}

/// Performs file operations for the unprivileged worker. It runs in the monitor, lb's privileged master
/// process. Its thread is only started once a configuration needs such an operation.
#[derive(Debug)]
pub struct Broker {
    /// The monitor's end of the socket pair, until the thread starts and takes it.
    channel: Option<Channel<Reply, Request>>,
    grants: Arc<Mutex<Grants>>,
    /// The hooks of the running configuration.
    hooks: Mutex<Option<Grants>>,
}

impl Broker {
    /// Creates a broker, which will serve the worker's file requests. Also returns the socket that the worker
    /// must pass to [`connect`].
    pub fn pair() -> io::Result<(Self, UnixStream)> {
        let (ours, theirs) = Channel::pair()?;
        Ok((
            Self { channel: Some(ours), grants: Arc::default(), hooks: Mutex::default() },
            theirs.into_socket().into(),
        ))
    }

    /// Adds `grants` to the file operations that the worker may request. Called before the worker switches to
    /// a new configuration that needs them.
    pub fn extend(&mut self, grants: &Grants) -> io::Result<()> {
        IS_MONITOR.store(true, Relaxed);
        self.grants.lock().0.extend(grants.0.iter().cloned());
        self.hooks.lock().get_or_insert_with(|| grants.hooks());

        if !grants.0.is_empty()
            && let Some(channel) = self.channel.take()
        {
            let grants = Arc::clone(&self.grants);
            let mut hook = None;
            let lookups = Lookups::default();
            let serve = move || while serve(&channel, &grants, &mut hook, &lookups).is_ok() {};
            std::thread::Builder::new().name("lb-files".into()).spawn(serve)?;
        }
        Ok(())
    }

    /// Limits the worker to the file operations in `grants`, revoking all others. Called once the worker has
    /// switched to a new configuration. The previous configuration's hooks remain until the next call, so
    /// that they can remove their DNS records.
    pub fn restrict(&self, mut grants: Grants) {
        let previous = self.hooks.lock().replace(grants.hooks());
        grants.0.extend(previous.unwrap_or_default().0);
        *self.grants.lock() = grants;
    }
}

/// Serves one file request from the worker. Fails once the worker has closed the socket.
fn serve(
    channel: &Channel<Reply, Request>,
    grants: &Mutex<Grants>,
    hook: &mut Option<Hook>,
    lookups: &Lookups,
) -> io::Result<()> {
    let Request { operation, path, content } = channel.receive()?;
    let is_poll = operation == Operation::Run && path.is_empty();
    let is_granted = is_poll || grants.lock().0.contains(&(operation, path.clone()));

    let mut fds = Vec::new();
    let result = match operation {
        _ if !is_granted => Err(io::Error::other("the configuration does not refer to this file")),
        _ if content.len() as u64 > MAX_SIZE => Err(io::ErrorKind::FileTooLarge.into()),
        Operation::Open => match files::open_for_reading(&raw::path(&path)) {
            Ok(file) => {
                fds.push(file.into());
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        },
        Operation::Read => execute(operation, &locate(&raw::path(&path)), &content),
        Operation::Get => socket::get(&path),
        Operation::LookUp => lookups.start(path).map(|socket| {
            fds.push(socket);
            Vec::new()
        }),
        Operation::Run => drive_hook(hook, &path, &content),
        _ => execute(operation, &raw::path(&path), &content),
    };
    channel.send_with(&Reply(result.map_err(|error| error.to_string())), &fds)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn the_broker_only_runs_granted_hooks_with_a_challenge_record() {
        let (mut broker, socket) = Broker::pair().unwrap();
        let socket = Mutex::new(Channel::new(socket.into()));
        let value = "a".repeat(43);
        let runs = |path: &str, start: &str| {
            call(&socket, Operation::Run, path, format!("{start} {value}").as_bytes()).is_ok()
        };
        broker.extend(&Grants([(Operation::Run, "/bin/true".to_owned())].into())).unwrap();
        assert!(runs("/bin/true", "present a.test.") && !runs("/bin/false", "present a.test."));
        for start in ["other a.test.", "present a;b.", "present -a.", "present ..", "present a. b"] {
            assert!(!runs("/bin/true", start), "{start}");
        }
        for is_granted in [true, false] {
            broker.restrict(Grants::default());
            assert_eq!(runs("/bin/true", "cleanup a.test."), is_granted);
        }
    }

    #[test]
    fn the_broker_only_looks_up_granted_names() {
        let (mut broker, socket) = Broker::pair().unwrap();
        let socket = Mutex::new(Channel::new(socket.into()));
        broker.extend(&Grants([(Operation::LookUp, "127.0.0.1".to_owned())].into())).unwrap();
        for _ in 0..2 {
            let (_, result) = request(&socket, Operation::LookUp, "127.0.0.1", &[]).unwrap();
            assert_eq!(lookup::read_addresses(result.unwrap()).unwrap(), [IpAddr::from([127, 0, 0, 1])]);
        }
        call(&socket, Operation::LookUp, "127.0.0.2", &[]).unwrap_err();
    }

    #[test]
    fn the_broker_only_performs_granted_operations() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name).to_str().unwrap().to_owned();
        let (mut broker, socket) = Broker::pair().unwrap();
        let socket = Mutex::new(Channel::new(socket.into()));
        let grants = Grants([(Operation::Replace, path("crt")), (Operation::Create, path("key"))].into());
        broker.extend(&grants).unwrap();
        for content in ["first", "second"] {
            call(&socket, Operation::Replace, &path("crt"), content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(path("crt")).unwrap(), content);
        }
        assert_eq!(fs::metadata(path("crt")).unwrap().mode() & 0o777, 0o600);
        call(&socket, Operation::Create, &path("key"), b"first").unwrap();
        for (operation, name) in [
            (Operation::Create, "key"),
            (Operation::Replace, "key"),
            (Operation::Read, "crt"),
            (Operation::Open, "crt"),
            (Operation::Replace, "other"),
        ] {
            call(&socket, operation, &path(name), b"second").unwrap_err();
        }
        assert_eq!(fs::read_to_string(path("key")).unwrap(), "first");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 2);
        broker.restrict(Grants::default());
        call(&socket, Operation::Replace, &path("crt"), b"third").unwrap_err();
    }
}
