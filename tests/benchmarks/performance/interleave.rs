//! Runs one load generator per proxy, and lets them take turns in short time slices.
//!
//! The speed of a shared machine changes within a second. With slices much shorter than that, every proxy of a
//! round gets the same mix of fast and slow periods.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::io;
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

const SLICE: Duration = Duration::from_millis(50);

/// The result of one command.
pub(crate) struct Turns {
    pub(crate) output: Output,
    /// Total duration of its slices.
    pub(crate) active: Duration,
    /// Growth of the counter during its slices.
    pub(crate) counted: u64,
}

/// A child process that is killed if it is dropped early. It would otherwise stay suspended.
struct Load(Option<Child>);

impl Drop for Load {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            _ = child.kill().and_then(|()| child.wait());
        }
    }
}

fn signal(child: &Child, signal: Signal) -> io::Result<()> {
    Ok(kill(Pid::from_raw(child.id().cast_signed()), signal)?)
}

/// Runs `commands`, one at a time, until all have exited. `pause` lets the requests in flight finish after a slice.
pub(crate) fn run(
    commands: Vec<Command>,
    pause: Duration,
    counter: impl Fn() -> u64,
) -> io::Result<Vec<Turns>> {
    let mut loads: Vec<(Load, Duration, u64)> = Vec::new();
    for mut command in commands {
        let load = Load(Some(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?));
        load.0.iter().try_for_each(|child| signal(child, Signal::SIGSTOP))?;
        loads.push((load, Duration::ZERO, 0));
    }
    let mut is_running = true;
    while std::mem::take(&mut is_running) {
        for (load, active, counted) in &mut loads {
            let Some(child) = &mut load.0 else { continue };
            if child.try_wait()?.is_some() {
                continue;
            }
            let (begin, before) = (Instant::now(), counter());
            signal(child, Signal::SIGCONT)?;
            sleep(SLICE);
            signal(child, Signal::SIGSTOP)?;
            *active += begin.elapsed();
            sleep(pause);
            *counted += counter() - before;
            is_running = true;
        }
    }
    let finish = |(mut load, active, counted): (Load, Duration, u64)| {
        let output = load.0.take()?.wait_with_output();
        Some(output.map(|output| Turns { output, active, counted }))
    };
    loads.into_iter().filter_map(finish).collect()
}
