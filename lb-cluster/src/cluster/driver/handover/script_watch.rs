//! Detects that a `track-script` fails on a node that drains connections, and passes on the holder.
//!
//! Such a node must reset its connections, as if the script had failed before the handover. Only the leader polls the
//! other nodes' health, so the draining node queries the holder itself.

use crate::runtime::{Tasks, since, sleep};
use lb_consensus::raft::{Line, Node, Role};
use lb_vip::right::passes_more_scripts;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const QUERY_INTERVAL: Duration = Duration::from_millis(100);
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of failing scripts, and the signal that the holder has fewer. Dropping it ends the queries.
#[derive(Default)]
pub(super) struct ScriptWatch(Option<(u8, oneshot::Receiver<()>)>);

impl ScriptWatch {
    /// Returns whether the holder passes one of the `failing` scripts.
    pub(super) fn poll(&mut self, failing: u8, node: &Arc<Node>, tasks: &mut Tasks) -> bool {
        if let Some((count, signal)) = &mut self.0
            && *count == failing
        {
            return signal.try_recv().is_ok();
        }

        self.0 = None;
        if failing > 0 {
            let (sender, receiver) = oneshot::channel();
            tasks.spawn(await_passing_holder(Arc::clone(node), failing, sender));
            self.0 = Some((failing, receiver));
        }
        false
    }
}

async fn await_passing_holder(node: Arc<Node>, failing: u8, signal: oneshot::Sender<()>) {
    let mut line: Option<Line> = None;
    while !signal.is_closed() {
        // In a two-node cluster, a query counts as contact. So send none unless the leader's heartbeats arrive.
        let max_silence = node.timing(Role::Follower).heartbeat * 2;
        let has_contact = node.last_leader_contact().is_some_and(|at| since(at) < max_silence);
        let status = node.status();
        let holder = node.holder().map(|holder| holder.node).filter(|holder| *holder != status.node);
        if has_contact && let Some(seat) = status.seats.into_iter().find(|seat| Some(seat.node) == holder) {
            line.take_if(|line| line.to() != seat.node);
            let line = line.get_or_insert_with(|| node.urgent_line(seat.node, seat.member));
            let report = line.query_eligibility(QUERY_TIMEOUT).await;
            if report.is_some_and(|report| passes_more_scripts(report, failing)) {
                // The drain may have ended meanwhile.
                let _ = signal.send(());
                return;
            }
        }
        sleep(QUERY_INTERVAL).await;
    }
}
