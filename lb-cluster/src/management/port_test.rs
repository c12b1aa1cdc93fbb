//! Lets the holder of a VIP test from another node whether a port that leaves its clients unanswered is reachable.

use super::{ANSWER_TIMEOUT, Management, Message, call};
use crate::control::DriverCommand;
use crate::runtime::run_blocking;
use lb_consensus::raft::ManagerLink;
use serde::{Deserialize, Serialize};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Time that a connection may take. It lets the kernel repeat a lost SYN.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Sent between nodes with postcard.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct PortTest {
    pub(crate) address: SocketAddr,
    /// False if the holder knows the cause. The receiver then only watches the port once it holds the VIP.
    pub(crate) should_connect: bool,
}

/// Returns the result of the other node's connection. Returns `None` if that node has not tried, as when it is down.
pub(crate) async fn request_port_test(mut link: ManagerLink, test: PortTest) -> Option<Result<(), String>> {
    let limit = CONNECT_TIMEOUT + ANSWER_TIMEOUT;
    call::<Option<Result<(), String>>>(&mut link, &Message::TestPort(test), limit).await.ok()?
}

impl Management {
    /// Handles [`request_port_test`]. Connects only to this node's own VIPs.
    pub(super) async fn test_port(&self, test: PortTest) -> Option<Result<(), String>> {
        let PortTest { address, should_connect } = test;
        if !self.observer.current_about().addresses.iter().any(|(ip, _)| *ip == address.ip()) {
            return None;
        }
        for commands in self.observer.command_senders() {
            // If the queue is full, this node detects the same fault only through clients that it has answered.
            let _ = commands.try_send(DriverCommand::SuspectPort(address));
        }
        if !should_connect {
            return None;
        }

        run_blocking(move || {
            let result = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT);
            Some(result.map(drop).map_err(|error| error.to_string()))
        })
        .await
    }
}
