//! Event loop of the VIP agent's thread: waits for commands, kernel events and deadlines.

use super::wire::{ORDER, encode};
use super::{Keeper, Order, Remote, Report};
use crate::urgency;
use crate::vip::Moment;
use crate::vip::kernel::{Kernel, Linux, Told};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socketpair};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// Creates the channel between the cluster thread and the VIP agent. Its two ends may be used in
/// different processes.
///
/// # Errors
/// Fails if the socket pair cannot be created.
pub fn pair() -> io::Result<(Remote, OwnedFd)> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
    Ok((Remote::new(ours), theirs))
}

/// Handle to the VIP agent's thread, which cleans up and exits when the client disconnects.
#[derive(Debug)]
pub struct Service(JoinHandle<()>);

impl Service {
    /// Spawns an agent that never opens the guard for longer than `lease`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(orders: OwnedFd, linux: Linux, lease: Duration) -> io::Result<Self> {
        let work = move || {
            urgency::claim();
            let mut keeper = Keeper::new(linux, lease);
            if let Err(error) = serve(&orders, &mut keeper) {
                tracing::debug!("cluster: the keeper of addresses ends: {error}");
            }
            keeper.end();
        };
        Ok(Self(thread::Builder::new().name("lb-address".into()).spawn(work)?))
    }

    /// Waits for the agent's thread to exit.
    pub fn wait(self) {
        let _ = self.0.join();
    }
}

/// Runs the agent's event loop until the client disconnects.
fn serve(orders: &OwnedFd, keeper: &mut Keeper<Linux>) -> io::Result<()> {
    let mut last = Report::default();
    loop {
        report(orders, keeper, &mut last)?;
        wait(orders, keeper)?;
        let told = keeper.kernel().told();
        turn(orders, keeper, told)?;
    }
}

/// Runs one iteration of the agent: kernel events, deadlines, then queued commands.
pub(crate) fn turn<K: Kernel>(orders: &OwnedFd, keeper: &mut Keeper<K>, told: Told) -> io::Result<()> {
    // Handle kernel events first, since they can invalidate queued commands.
    keeper.hear(told);
    keeper.tick();
    while let Some(order) = next(orders)? {
        keeper.obey(order);
    }
    Ok(())
}

/// Sends the agent's status to the client if it differs from `last`.
pub(crate) fn report<K: Kernel>(orders: &OwnedFd, keeper: &Keeper<K>, last: &mut Report) -> io::Result<()> {
    let report = keeper.report();
    if report != *last {
        match send(orders.as_raw_fd(), &encode(&report), MsgFlags::MSG_NOSIGNAL) {
            Ok(_) => *last = report,
            // Retry on the next iteration. A client that reads this slowly loses its lease by
            // timeout.
            Err(Errno::EAGAIN) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn wait(orders: &OwnedFd, keeper: &mut Keeper<Linux>) -> io::Result<()> {
    let timeout = match keeper.due() {
        Some(due) => timeout(due.saturating_sub(keeper.kernel().now())),
        None => PollTimeout::NONE,
    };
    let mut sources = vec![PollFd::new(orders.as_fd(), PollFlags::POLLIN)];
    sources.extend(keeper.kernel().sources().map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
    match poll(&mut sources, timeout) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Converts a duration to a poll timeout, rounding up to whole milliseconds.
fn timeout(time: Moment) -> PollTimeout {
    PollTimeout::try_from(time.as_millis().saturating_add(1)).unwrap_or(PollTimeout::MAX)
}

/// Receives the next command, or returns `None` if none is queued.
fn next(orders: &OwnedFd) -> io::Result<Option<Order>> {
    let mut packet = [0; ORDER];
    match recv(orders.as_raw_fd(), &mut packet, MsgFlags::empty()) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(length) => {
            let order = postcard::from_bytes(packet.get(..length).unwrap_or_default());
            order.map(Some).map_err(|_| io::ErrorKind::InvalidData.into())
        }
        Err(Errno::EAGAIN | Errno::EINTR) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
