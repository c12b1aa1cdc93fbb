//! Shows the progress of a push on standard error. A terminal has one line that is rewritten, and a log gains lines.

use super::follow;
use crate::cli::message::note;
use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum wait for the node's state, which a silent peer can delay by 800 ms. The outcome of the push is printed at most
/// this much later.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Width to which the line is padded, so that it covers the previous one.
const LINE_WIDTH: usize = 50;

/// The thread that shows the progress. Dropping this value ends it.
pub(super) struct Progress {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Progress {
    /// Starts following the node at `socket`, for a trial of `watch` seconds. Returns `None` if no thread can be started.
    pub(super) fn start(socket: &str, watch: u64) -> Option<Self> {
        let (stop, stopped) = mpsc::channel();
        let socket = socket.to_owned();
        let show = move || {
            if io::stderr().is_terminal() {
                draw_until_stopped(&socket, watch, &stopped);
            } else {
                log_until_stopped(&socket, &stopped);
            }
        };
        let thread = thread::Builder::new().spawn(show).ok()?;
        Some(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let _ = self.stop.send(()); // fails only if the thread has ended
        if let Some(thread) = self.thread.take() {
            let _ = thread.join(); // the outcome of the push does not depend on the thread
        }
    }
}

fn log_until_stopped(socket: &str, stopped: &Receiver<()>) {
    let start = Instant::now();
    while stopped.recv_timeout(LOG_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let on_trial = follow::query(socket, Some(QUERY_TIMEOUT)).and_then(|status| status.pushed.on_trial);
        let phase = on_trial.map(|version| format!("; trying version {version}")).unwrap_or_default();
        note(&format!("Still waiting for the nodes after {} s{phase}.", start.elapsed().as_secs()));
    }
}

fn draw_until_stopped(socket: &str, watch: u64, stopped: &Receiver<()>) {
    let mut on_trial = None;
    let mut phase_start = Instant::now();
    while stopped.recv_timeout(REFRESH_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        // A node that is busy or restarting does not respond, and then stays in its phase.
        if let Some(status) = follow::query(socket, Some(QUERY_TIMEOUT))
            && status.pushed.on_trial != on_trial
        {
            on_trial = status.pushed.on_trial;
            phase_start = Instant::now();
        }

        let seconds = phase_start.elapsed().as_secs();
        match on_trial {
            Some(version) => draw(&format!("Version {version} is on trial: {seconds} s of about {watch} s")),
            None => draw(&format!("Waiting for the nodes: {seconds} s")),
        }
    }
    draw("");
}

/// Replaces the line, and leaves the cursor at its start.
fn draw(text: &str) {
    let line = format!("\r{text:<LINE_WIDTH$}\r");
    let _ = io::stderr().write_all(line.as_bytes()); // a write error cannot be reported anywhere
}
