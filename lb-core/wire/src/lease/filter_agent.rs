//! Attaches SYN filters for a worker, because recent kernels demand `CAP_NET_ADMIN` for a filter on a TCP socket.
//! The *worker* is the unprivileged process that serves traffic. The *agent* runs in the *monitor*, its privileged
//! parent process.
//!
//! The worker passes a socket and addresses, never a program, and detaches the filter itself. A filter that arrived
//! after that would block the VIP. So each request has its own reply channel, and the agent removes the filter again
//! if the worker has stopped waiting.

use super::filter;
use crate::channel::{Channel, MAX_ATOMIC_SIZE, Message, Never};
use serde::{Deserialize, Serialize};
use socket2::Socket;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::time::Duration;

/// Maximum wait for the agent. It is short, because the caller also renews leases.
const REPLY_TIMEOUT: Duration = Duration::from_millis(20);

/// A process has at most one monitor.
static CLIENT: OnceLock<FilterClient> = OnceLock::new();

/// The destinations to block. The descriptors are the listener and the reply channel.
#[derive(Debug, Serialize, Deserialize)]
struct Request(Vec<IpAddr>);

impl Message for Request {
    const MAX_SIZE: usize = MAX_ATOMIC_SIZE;
    const HAS_DESCRIPTORS: bool = true;
}

/// Success, or the kernel's error number.
#[derive(Debug, Serialize, Deserialize)]
struct Reply(Result<(), i32>);

impl Message for Reply {}

/// Creates the worker's end and the monitor's.
pub fn pair() -> io::Result<(FilterClient, FilterAgent)> {
    let (client, agent) = Channel::<Request, Never>::nonblocking_pair()?;
    Ok((FilterClient(client), FilterAgent(agent)))
}

/// Has the monitor attach a filter. Returns `None` if this process has no monitor.
pub(super) fn attach(socket: &Socket, to: &[IpAddr]) -> Option<io::Result<()>> {
    Some(CLIENT.get()?.attach(socket, to, REPLY_TIMEOUT))
}

/// The worker's end.
#[derive(Debug)]
pub struct FilterClient(Channel<Request, Never>);

impl FilterClient {
    /// Makes all listen leases of this process use this client.
    pub fn install(self) {
        CLIENT.get_or_init(|| self);
    }

    fn attach(&self, socket: &Socket, to: &[IpAddr], timeout: Duration) -> io::Result<()> {
        let (ours, theirs) = Channel::<Never, Reply>::nonblocking_pair()?;
        let listener = OwnedFd::from(socket.try_clone()?);
        self.0.send_with(&Request(to.to_vec()), &[listener, theirs.into_socket()])?;

        ours.wait(Some(timeout));
        // A reply that the agent has already sent remains readable.
        ours.close();
        match ours.receive() {
            Ok(Reply(result)) => result.map_err(io::Error::from_raw_os_error),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the monitor did not reply in time")),
        }
    }
}

/// The monitor's end.
#[derive(Debug)]
pub struct FilterAgent(Channel<Never, Request>);

impl FilterAgent {
    /// Serves requests until the worker closes its end.
    pub fn run(self) {
        while self.serve().is_ok() {}
    }

    fn serve(&self) -> io::Result<()> {
        self.0.wait(None);
        let (Request(to), descriptors) = self.0.receive_with()?;
        let Ok([listener, reply]) = <[OwnedFd; 2]>::try_from(descriptors.unwrap_or_default()) else {
            return Ok(());
        };
        let listener = Socket::from(listener);
        let reply = Channel::<Reply, Never>::new(reply);

        let result =
            filter::attach(&listener, &to).map_err(|error| error.raw_os_error().unwrap_or(libc::EINVAL));
        if reply.send(&Reply(result)).is_err() {
            filter::detach(&listener);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::lease::filter::tests::assert_filtered;
    use lb_harness::host::Need;
    use lb_harness::{skip, wait};
    use std::net::TcpListener;

    #[test]
    fn filter_stays_only_if_the_worker_still_waits() {
        if !skip::unless(&[Need::NetAdmin]) {
            return;
        }
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = Socket::from(listener);
        let (client, agent) = pair().unwrap();

        client.attach(&socket, &[], Duration::ZERO).unwrap_err();
        agent.serve().unwrap();
        assert_filtered(port, &["127.0.0.1"], &[]);

        let serving = std::thread::spawn(move || agent.serve());
        client.attach(&socket, &[], wait::TIMEOUT).unwrap();
        serving.join().unwrap().unwrap();
        assert_filtered(port, &[], &["127.0.0.1"]);
    }
}
