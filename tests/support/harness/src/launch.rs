//! Starts and stops proxy and backend server processes.

use crate::{Output, eventually};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    ffi::{OsStr, OsString},
    fs, io,
    io::BufRead,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;

/// Time allowed for a process to start listening.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time allowed for the stats sockets to appear once the frontends listen.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for a process to exit after SIGTERM, before it gets SIGKILL.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Builder for a test process, usually a proxy that accepts HAProxy's command line.
#[derive(Debug)]
pub struct Launch {
    program: PathBuf,
    /// Configuration text, or `None` for a program that is not a proxy.
    config: Option<String>,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    listening: Vec<SocketAddr>,
}

impl Launch {
    /// Prepares to start a proxy binary, either lb or HAProxy.
    #[must_use]
    pub fn new(program: impl AsRef<Path>) -> Self {
        Self {
            program: program.as_ref().to_owned(),
            config: Some(String::new()),
            args: Vec::new(),
            env: Vec::new(),
            listening: Vec::new(),
        }
    }

    /// Prepares to start a program that is not a proxy and takes no configuration file.
    #[must_use]
    pub fn server(program: impl AsRef<Path>) -> Self {
        Self { config: None, ..Self::new(program) }
    }

    /// Sets the contents of the configuration file.
    #[must_use]
    pub fn config(mut self, text: &str) -> Self {
        self.config = Some(text.to_owned());
        self
    }

    /// Adds an argument. For a proxy, it follows `-db -f FILE`.
    #[must_use]
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.args.push(arg.as_ref().to_owned());
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.env.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Makes [`start`](Self::start) wait until this TCP address is listening. It reads the kernel's
    /// socket table instead of connecting, so the proxy sees only the test's own connections.
    #[must_use]
    pub fn listening_on(mut self, addr: SocketAddr) -> Self {
        self.listening.push(addr);
        self
    }

    /// Starts the program in the foreground in a new temporary directory and waits until it is
    /// listening.
    ///
    /// # Errors
    /// Fails if the program cannot be started, exits, or is not listening within a minute. The
    /// error includes its output.
    pub fn start(mut self) -> io::Result<Proxy> {
        let mut pending = std::mem::take(&mut self.listening);
        let program = self.program.clone();
        let sockets = stats_sockets(self.config.as_deref().unwrap_or_default());
        let mut proxy = self.spawn()?;

        let up = eventually(START_TIMEOUT, || {
            pending.retain(|addr| !is_listening(*addr));
            pending.is_empty() || !proxy.is_running()
        });
        if up && pending.is_empty() && proxy.is_running() {
            // The stats sockets may be bound after the frontends.
            let _ = eventually(SOCKET_TIMEOUT, || sockets.iter().all(|path| proxy.dir().join(path).exists()));
            return Ok(proxy);
        }

        let reason = match proxy.wait(Duration::ZERO) {
            Some(status) => format!("exited with {status}"),
            None => {
                let addresses: Vec<String> = pending.iter().map(ToString::to_string).collect();
                format!("is not listening on {}", addresses.join(", "))
            }
        };
        Err(io::Error::other(format!("{} {reason}\n{}", program.display(), proxy.combined_output())))
    }

    /// Starts a program that is expected to exit by itself, and returns its exit status and output.
    ///
    /// # Errors
    /// Fails if the program cannot be started or is still running after a minute.
    pub fn run_to_exit(self) -> io::Result<(ExitStatus, String)> {
        let mut proxy = self.spawn()?;
        let status = proxy.wait(START_TIMEOUT);
        let text = proxy.combined_output();
        match status {
            Some(status) => Ok((status, text)),
            None => Err(io::Error::other(format!("the process did not exit in time\n{text}"))),
        }
    }

    fn spawn(self) -> io::Result<Proxy> {
        let dir = tempfile::Builder::new().prefix("lb-test-").tempdir()?;
        let mut command = Command::new(&self.program);
        if let Some(config) = &self.config {
            let file = dir.path().join("haproxy.cfg");
            fs::write(&file, config)?;
            command.arg("-db").arg("-f").arg(&file);
        }

        let mut child = command
            .args(&self.args)
            .envs(self.env)
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let stdout = Output::capture(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?)?;
        let stderr = Output::capture(child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?)?;
        Ok(Proxy { child, dir, stdout, stderr, ended: None })
    }
}

/// A running proxy process. Dropping it sends SIGTERM, then SIGKILL after three seconds.
#[derive(Debug)]
pub struct Proxy {
    child: Child,
    dir: TempDir,
    stdout: Arc<Output>,
    stderr: Arc<Output>,
    ended: Option<ExitStatus>,
}

impl Proxy {
    /// Returns the process ID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the working directory, which contains the configuration file `haproxy.cfg`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the standard output captured so far.
    #[must_use]
    pub fn stdout(&self) -> String {
        self.stdout.text()
    }

    /// Returns the standard error captured so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// Returns stdout followed by stderr.
    fn combined_output(&self) -> String {
        self.stdout() + &self.stderr()
    }

    /// Returns whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        self.wait(Duration::ZERO).is_none()
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// Fails if the process has exited or `kill` fails.
    pub fn signal(&mut self, signal: Signal) -> io::Result<()> {
        if !self.is_running() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the process has exited"));
        }
        let pid = i32::try_from(self.child.id()).map_err(io::Error::other)?;
        Ok(kill(Pid::from_raw(pid), signal)?)
    }

    /// Waits up to `limit` for the process to exit, and returns its status.
    pub fn wait(&mut self, limit: Duration) -> Option<ExitStatus> {
        let _ = eventually(limit, || {
            if self.ended.is_none() {
                self.ended = self.child.try_wait().ok().flatten();
            }
            self.ended.is_some()
        });
        self.ended
    }

    /// Sends SIGTERM, then SIGKILL if the process is still running after three seconds. Returns its
    /// exit status.
    pub fn stop(&mut self) -> Option<ExitStatus> {
        let _ = self.signal(Signal::SIGTERM);
        if let Some(status) = self.wait(STOP_TIMEOUT) {
            return Some(status);
        }
        let _ = self.signal(Signal::SIGKILL);
        self.wait(STOP_TIMEOUT)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("Standard error of process {}:\n{}", self.pid(), self.stderr());
        }
        self.stop();
    }
}

/// Waits until all threads of a process are asleep. At that point, the process has handled all data sent to
/// it over loopback.
pub fn wait_until_idle(pid: u32) {
    let _ = eventually(Duration::from_secs(10), || {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        !states.any(|stat| stat.contains(") R ") || stat.contains(") D "))
    });
}

/// Returns the literal paths on the `stats socket` lines of a configuration.
fn stats_sockets(config: &str) -> Vec<PathBuf> {
    let lines = config.lines().filter_map(|line| line.trim_start().strip_prefix("stats socket "));
    let addresses = lines.filter_map(|line| line.split_whitespace().next());
    let paths = addresses.filter_map(|at| at.strip_prefix("unix@").or(at.starts_with('/').then_some(at)));
    paths.map(PathBuf::from).collect()
}

/// Returns whether the kernel's socket table has a TCP listener at `addr`.
fn is_listening(addr: SocketAddr) -> bool {
    let path = if addr.is_ipv4() { "/proc/thread-self/net/tcp" } else { "/proc/thread-self/net/tcp6" };
    let Ok(table) = fs::File::open(path) else {
        return false;
    };
    // The kernel lists listening sockets first. It is slow to find the others, so read few lines ahead and
    // stop at the first of them.
    let lines = io::BufReader::with_capacity(512, table).lines().skip(1);
    lines.map_while(|line| listener(&line.ok()?)).any(|found| found == addr)
}

/// Returns the local address in a `/proc/net/tcp` line if the socket is listening (state 0A).
fn listener(line: &str) -> Option<SocketAddr> {
    let mut fields = line.split_ascii_whitespace().skip(1);
    let local = fields.next()?;
    let _remote = fields.next()?;
    let state = fields.next()?;
    let (ip, port) = local.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;

    // The address is printed as 32-bit words in host byte order.
    let words = (0..ip.len() / 8).map(|i| u32::from_str_radix(ip.get(i * 8..i * 8 + 8)?, 16).ok());
    let bytes: Vec<u8> = words.collect::<Option<Vec<_>>>()?.into_iter().flat_map(u32::to_ne_bytes).collect();
    let ip = match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok()?.into(),
        _ => std::net::IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    (state == "0A").then(|| SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn listeners_are_found_in_the_kernels_table() {
        let socket = std::net::TcpListener::bind((crate::loopback::own_address(), 0)).unwrap();
        let addr = socket.local_addr().unwrap();
        assert!(is_listening(addr));
        drop(socket);
        // The socket may keep listening briefly after the drop, because a child forked by another test
        // holds a copy of it until it calls exec.
        assert!(eventually(START_TIMEOUT, || !is_listening(addr)));
    }

    #[test]
    fn run_to_exit_returns_the_status_and_output() {
        let (status, text) = Launch::new("/bin/sh").arg("-c").run_to_exit().unwrap();
        assert!(!status.success() && text.contains("sh: "), "{status} {text}");
    }
}
