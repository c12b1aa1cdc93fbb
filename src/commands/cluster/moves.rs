//! Waits for the planned move that a command has started, and reports its effect on the open connections.

use crate::cli::message::note;
use crate::commands::client::Target;
use lb_cluster::control::LastMove;
use lb_cluster::status::overview::Overview;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Exit code if the VIPs have moved, but the move has broken connections.
const EXIT_RESET: u8 = 3;
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// The previous holder detects a blocked relay in about 6 s. A longer check only waits for clients that have left.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// Time after which the reason for the wait is printed.
const NOTE_DELAY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The moves away from some nodes that begin after this value was created.
pub(super) struct MoveWatch<'a> {
    target: &'a Target,
    nodes: BTreeSet<String>,
    /// The earlier moves of `nodes`, if all have reported them.
    earlier: Option<Vec<LastMove>>,
}

impl<'a> MoveWatch<'a> {
    /// Watches `node`, which defaults to the node at `target`.
    pub(super) fn of_node(target: &'a Target, node: Option<&str>) -> Self {
        Self::start(target, |status| BTreeSet::from([node.unwrap_or(&status.node).to_owned()]))
    }

    /// Watches the holders of all VIPs, and the node at `target`.
    pub(super) fn of_holders(target: &'a Target) -> Self {
        Self::start(target, |status| {
            let holders = status.vips.iter().filter_map(|vip| vip.holder.clone());
            holders.chain([status.node.clone()]).collect()
        })
    }

    fn start(target: &'a Target, select: impl FnOnce(&Overview) -> BTreeSet<String>) -> Self {
        let mut watch = Self { target, nodes: BTreeSet::new(), earlier: None };
        // The command that follows reports the error if the node does not respond.
        if let Ok(status) = super::status::read(target) {
            watch.nodes = select(&status);
            watch.earlier = watch.moves_in(&status);
        }
        watch
    }

    /// Waits until the VIPs have left `node`, which defaults to the node at the target. The error is a clause that
    /// gives the cause.
    pub(super) fn wait_until_vacated(&self, node: Option<&str>) -> Result<(), String> {
        self.wait_until(|status| status.is_served_without(node.unwrap_or(&status.node)))
    }

    /// Waits until a move has begun, or the node at the target holds no VIP. The error is a clause that gives the
    /// cause.
    pub(super) fn wait_until_released(&self) -> Result<(), String> {
        // Without the earlier moves, the move of a single VIP cannot be recognised.
        if self.earlier.is_none() {
            return Ok(());
        }
        self.wait_until(|status| {
            let has_begun = self.moves_in(status).is_some_and(|all| !self.new_moves(&all).is_empty());
            has_begun || status.is_served_without(&status.node)
        })
    }

    /// Waits until the watched nodes have checked their connections, prints the result, and returns the exit code.
    pub(super) fn report_connections(&self) -> u8 {
        let Some(all) = self.wait_for_checks() else {
            note(
                "Whether open connections were reset is unknown, because a node has not reported it; see its log.",
            );
            return 0;
        };
        let moves = self.new_moves(&all);
        let losses: Vec<_> = moves.iter().flat_map(|last| &last.losses).collect();
        let answered: usize = moves.iter().map(|last| last.answered).sum();
        let unchecked: usize = moves.iter().map(|last| last.unchecked).sum();

        for loss in &losses {
            note(&format!("The previous holder has {}", loss.text));
        }
        if answered == 1 {
            note("1 client still answers on its connection to the previous holder.");
        } else if answered > 1 {
            note(&format!("{answered} clients still answer on their connections to the previous holder."));
        }
        if unchecked == 1 {
            note(
                "1 connection has no relay. It breaks unless its packets still reach the previous holder, which lb \
                 has not checked.",
            );
        } else if unchecked > 1 {
            note(&format!(
                "{unchecked} connections have no relay. They break unless their packets still reach the previous \
                 holder, which lb has not checked."
            ));
        }
        if all.iter().any(|last| last.is_pending) {
            note(
                "Some clients have not answered yet, and have probably left. The previous holder logs any reset.",
            );
        }
        if losses.iter().all(|loss| loss.is_isolated) { 0 } else { EXIT_RESET }
    }

    fn wait_until(&self, is_done: impl Fn(&Overview) -> bool) -> Result<(), String> {
        let deadline = Instant::now() + MOVE_TIMEOUT;
        loop {
            let cause = match super::status::read(self.target) {
                Ok(status) if is_done(&status) => return Ok(()),
                Ok(_) => "no other node has taken over its VIPs; see 'lb cluster status'.".to_owned(),
                Err(error) => format!("the holder of its VIPs is unknown: {error}"),
            };
            if Instant::now() >= deadline {
                return Err(cause);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the latest moves once none is pending, or the time is up. Returns `None` if a node does not report them.
    fn wait_for_checks(&self) -> Option<Vec<LastMove>> {
        self.earlier.as_ref()?;
        let began = Instant::now();
        let mut has_noted = false;
        loop {
            let moves = super::status::read(self.target).ok().and_then(|status| self.moves_in(&status));
            let is_settled = moves.as_ref().is_some_and(|all| all.iter().all(|last| !last.is_pending));
            if is_settled || began.elapsed() >= CHECK_TIMEOUT {
                return moves;
            }
            if !has_noted && began.elapsed() >= NOTE_DELAY {
                has_noted = true;
                note("Waiting for the clients of the open connections to answer.");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the latest move of each group on each watched node, or `None` if a node has not reported them.
    fn moves_in(&self, status: &Overview) -> Option<Vec<LastMove>> {
        let mut all = Vec::new();
        for node in &self.nodes {
            all.extend_from_slice(status.last_moves(node)?);
        }
        Some(all)
    }

    /// Returns those of the groups' latest moves `all` that have begun since the start of the watch.
    fn new_moves<'m>(&self, all: &'m [LastMove]) -> Vec<&'m LastMove> {
        let pairs = all.iter().zip(self.earlier.iter().flatten());
        pairs.filter(|(last, earlier)| last.number > earlier.number).map(|(last, _)| last).collect()
    }
}
