//! External checks (manual 4.2 "external-check"). The program gets the same arguments and
//! environment as under HAProxy.

use crate::base::check::{Report, Status};
use crate::model::plan::Saved;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::Mode;
use haproxy_cfg_parser::setting;
use lb_wire::backoff::Backoff;
use lb_wire::net::ServerAddress;
use lb_wire::process;
use lb_wire::process::child::ChildGuard;
use nix::sys::signal::Signal;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Passed to the check program in place of an address or port that does not exist.
const UNUSED: &str = "NOT_USED";

/// Grace period between SIGTERM and SIGKILL.
const KILL_GRACE_PERIOD: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(16));

/// Configuration of an external check program.
#[derive(Debug)]
pub struct External {
    /// `external-check command`.
    pub(crate) command: ByteString,
    /// `external-check path`: the program's `PATH`.
    pub(crate) path: ByteString,
    /// Whether the program inherits lb's environment (`external-check preserve-env`).
    pub(crate) preserve_env: bool,
    /// The first address that the proxy listens on, and its port.
    pub(crate) listens: Option<(ByteString, String)>,
}

impl External {
    /// Runs the program once. Exit code 0 means that the server is healthy.
    pub async fn run(&self, server: &Arc<Server>, backend: &Backend, inter: Duration) -> Report {
        let started = Instant::now();
        let timeouts = &backend.timeouts;
        // As in HAProxy, `timeout connect` applies only if `timeout check` is set too.
        let timeout = match (timeouts.check, timeouts.connect) {
            (Some(_), Some(connect)) if !connect.is_zero() => inter.min(connect),
            _ => inter,
        };

        // If a reload cancels the check, dropping the guard kills the program.
        let report = match ChildGuard::spawn(&mut self.command(server, backend)) {
            // As in HAProxy, a program that cannot be executed counts as exit code 255.
            Err(_) => exit_report(Some(255)),
            Ok(mut child) => match tokio::time::timeout(timeout, wait_for_exit(&mut child)).await {
                Ok(exit) => exit_report(exit.and_then(|exit| exit.code())),
                Err(_) => {
                    terminate(&mut child).await;
                    Report::new(Status::ProgramTimeout, "")
                }
            },
        };
        Report { duration: Some(lb_wire::clock::whole_millis(started.elapsed())), ..report }
    }

    fn command(&self, server: &Server, backend: &Backend) -> Command {
        let (listen, listen_port) = match &self.listens {
            Some((address, port)) => (address.as_os_str(), port.as_str()),
            None => (UNUSED.as_ref(), UNUSED),
        };
        let (address, port): (ByteString, String) = match server.address() {
            ServerAddress::Inet(address) => {
                (address.ip().to_string().into(), Saved::port_column(server).to_string())
            }
            ServerAddress::Unix(path) | ServerAddress::Abstract(path) => {
                (ByteString::clone(&path), UNUSED.to_owned())
            }
            // The empty address is never used, because checks do not run until the host name is resolved.
            ServerAddress::Unresolved(port) => (ByteString::default(), port.to_string()),
            ServerAddress::Reversed => (ByteString::default(), UNUSED.to_owned()),
        };

        let mut command = process::program(self.command.as_path());
        command.arg(listen).arg(listen_port).arg(address.as_os_str()).arg(&port);
        if !self.preserve_env {
            command.env_clear();
        }
        let protocol = if backend.mode == Mode::Http {
            server.config.get(setting::PROTO).unwrap_or("h1")
        } else {
            "tcp"
        };
        let text = |number: u32| number.to_string();
        command.env("PATH", self.path.as_os_str());
        command.env("HAPROXY_PROXY_ADDR", listen).env("HAPROXY_SERVER_ADDR", address.as_os_str());
        command.envs([
            ("HAPROXY_PROXY_NAME", backend.name.clone()),
            ("HAPROXY_PROXY_ID", text(backend.id)),
            ("HAPROXY_PROXY_PORT", listen_port.to_owned()),
            ("HAPROXY_SERVER_NAME", server.name.clone()),
            ("HAPROXY_SERVER_ID", text(server.id)),
            ("HAPROXY_SERVER_PORT", if port == UNUSED { String::new() } else { port }),
            ("HAPROXY_SERVER_MAXCONN", text(server.maxconn())),
            ("HAPROXY_SERVER_CURCONN", text(server.served.load(Relaxed))),
            ("HAPROXY_SERVER_SSL", if server.config.ssl { "1" } else { "0" }.to_owned()),
            ("HAPROXY_SERVER_PROTO", protocol.to_owned()),
        ]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}

/// Waits for the child to exit, or returns `None` if waiting fails. Polls, because a notification
/// would require a process-wide SIGCHLD handler.
async fn wait_for_exit(child: &mut ChildGuard) -> Option<ExitStatus> {
    let mut pause = POLL_INTERVAL.first;
    loop {
        match child.try_wait() {
            Ok(Some(exit)) => return Some(exit),
            Ok(None) => tokio::time::sleep(pause).await,
            Err(_) => return None,
        }
        pause = POLL_INTERVAL.after(pause);
    }
}

/// Sends SIGTERM to a child that timed out, and SIGKILL if it does not exit.
async fn terminate(child: &mut ChildGuard) {
    // Ignore errors, because the child may have just exited.
    let _ = child.signal(Signal::SIGTERM);
    if tokio::time::timeout(KILL_GRACE_PERIOD, wait_for_exit(child)).await.is_err() {
        // This too fails only if the child has just exited.
        let _ = child.kill();
        wait_for_exit(child).await;
    }
}

/// Converts an exit code to a check report. `None` means that a signal killed the program.
fn exit_report(code: Option<i32>) -> Report {
    match code {
        Some(0) => Report::new(Status::ProgramOk, ""),
        code => Report::new(Status::ProgramError, "").with_code(code.unwrap_or(-1)),
    }
}
