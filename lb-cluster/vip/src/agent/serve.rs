//! Event loop of the VIP agent's thread: waits for commands, kernel events and deadlines.

use super::wire::Command;
use super::{MAX_DRAIN_EXTENSION, Remote, Report, VipAgent, VipUpdates};
use crate::Moment;
use crate::kernel::{Kernel, KernelEvents, Linux};
use crate::urgency;
use lb_wire::channel::{Channel, Message};
use lb_wire::process::{self, Severity};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{setsockopt, sockopt};
use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::os::fd::{AsFd, OwnedFd};
use std::thread::JoinHandle;
use std::time::Duration;

/// Creates the channel between the cluster thread and the VIP agent. Its two ends may be used in
/// different processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Remote, OwnedFd)> {
    let (ours, theirs) = Channel::nonblocking_pair()?;
    // Large commands for the relay must leave room for lease renewals.
    setsockopt(&ours, sockopt::SndBuf, &(2 * Command::MAX_SIZE))?;
    Ok((Remote::new(ours), theirs.into_socket()))
}

/// Handle to the VIP agent's thread, which cleans up and exits when the cluster thread closes the channel.
#[derive(Debug)]
pub struct Service(JoinHandle<()>);

impl Service {
    /// Spawns the VIP agent's thread. `lease` is the longest time for which one command may let VIP traffic
    /// through the packet filter. A reload changes the VIPs through `updates`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(
        socket: OwnedFd,
        mut linux: Linux,
        lease: Duration,
        updates: VipUpdates,
    ) -> io::Result<Self> {
        if let Err(error) = linux.enable_renewals(lease, MAX_DRAIN_EXTENSION) {
            let text = format!(
                "cluster: cannot open the packet socket for lease renewals, so they may delay firewall tools: {error}"
            );
            process::report(Severity::Warning, &text);
        }
        linux.spawn_placement()?;

        let work = move || {
            linux.repair_handover_tables();
            let mut agent = VipAgent::new(linux, lease);
            if let Err(error) = serve(&socket, &updates, &mut agent) {
                tracing::debug!("cluster: the VIP agent stopped: {error}");
                if matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) {
                    agent.report_exit();
                }
            }

            agent.close();
            agent.kernel().join_placement();
            agent.end();
        };
        Ok(Self(urgency::spawn("lb-address", work)?))
    }

    /// Waits for the agent's thread to exit.
    pub fn wait(self) {
        // The panic hook has already reported any panic.
        let _ = self.0.join();
    }
}

/// Runs the agent's event loop until the cluster thread closes the channel.
fn serve(socket: &OwnedFd, updates: &VipUpdates, agent: &mut VipAgent<Linux>) -> io::Result<()> {
    let mut last = Report::default();
    loop {
        report(socket, agent, &mut last)?;
        let readable = wait(socket, updates, agent)?;
        let events = if readable.has_events { agent.kernel().take_events() } else { KernelEvents::default() };
        run_iteration(socket, agent, events)?;

        if readable.has_update
            && let Some((addresses, options)) = updates.take()
            && !agent.kernel().has_settings(&addresses, &options)
        {
            if let Err(error) = agent.kernel().configure(addresses, options) {
                process::report(
                    Severity::Warning,
                    &format!("cluster: cannot apply the changed VIPs: {error}"),
                );
            }
            agent.reinstall_guard();
        }
    }
}

/// Runs one iteration of the agent: kernel events, deadlines, then queued commands.
pub fn run_iteration<K: Kernel>(
    socket: &OwnedFd,
    agent: &mut VipAgent<K>,
    events: KernelEvents,
) -> io::Result<()> {
    // Handle kernel events first, since they can invalidate queued commands.
    agent.handle_events(events);
    agent.tick();
    while let Some(command) = channel(socket).try_receive()? {
        match command {
            Command::Order(order) => agent.obey(order),
            Command::Route(places, connections, relays) => agent.route(&places, &connections, relays),
            Command::Farewell(encoded) => agent.set_farewell(&encoded),
            Command::Divert => agent.divert(),
            Command::MuteResets => agent.run(K::mute_resets),
            Command::SetSparing(is_sparing) => agent.run(|kernel| kernel.set_sparing(is_sparing)),
            Command::Disown(connections) => agent.run(|kernel| kernel.disown(&connections)),
            Command::SuspectPort(port) => agent.run(|kernel| kernel.suspect_port(port)),
        }
    }
    Ok(())
}

/// Sends the agent's status to the cluster thread if it differs from `last`.
pub fn report<K: Kernel>(socket: &OwnedFd, agent: &VipAgent<K>, last: &mut Report) -> io::Result<()> {
    let report = agent.report();
    if report != *last {
        match channel(socket).send(&report) {
            Ok(()) => *last = report,
            // The socket is full, so try again on the next iteration. If the cluster thread is stuck, the
            // missing report does no harm: that thread no longer renews the VIP lease, so it expires.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The sources of work, other than commands, that were readable when a wait ended.
struct Readable {
    has_update: bool,
    has_events: bool,
}

/// Runs the kernel's periodic work, and then blocks until a command or event arrives or the next deadline is due.
fn wait(socket: &OwnedFd, updates: &VipUpdates, agent: &mut VipAgent<Linux>) -> io::Result<Readable> {
    agent.kernel().sample_handshakes();
    let cleanup_due = agent.kernel().end_stranded_connections();
    let deadlines = [agent.due(), agent.kernel().keep_armed(), cleanup_due];
    let timeout = match deadlines.into_iter().flatten().min() {
        Some(due) => timeout(due.saturating_sub(agent.kernel().now())),
        None => PollTimeout::NONE,
    };

    let mut sources = vec![
        PollFd::new(socket.as_fd(), PollFlags::POLLIN),
        PollFd::new(updates.source(), PollFlags::POLLIN),
    ];
    sources.extend(agent.kernel().sources().map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
    match poll(&mut sources, timeout) {
        Ok(_) => {}
        Err(Errno::EINTR) => return Ok(Readable { has_update: true, has_events: true }),
        Err(error) => return Err(error.into()),
    }

    // An error, such as the loss of events, also counts as readable.
    let mut readable = sources.iter().skip(1).map(|source| source.any().unwrap_or(true));
    let has_update = readable.next().unwrap_or(true);
    Ok(Readable { has_update, has_events: readable.any(|is_readable| is_readable) })
}

/// Converts a duration to a poll timeout, rounding up to whole milliseconds.
fn timeout(time: Moment) -> PollTimeout {
    PollTimeout::try_from(time.as_millis().saturating_add(1)).unwrap_or(PollTimeout::MAX)
}

/// Returns the agent's end of the channel.
pub(super) fn channel(socket: &OwnedFd) -> Channel<Report, Command, &OwnedFd> {
    Channel::new(socket)
}
