//! Verifies that relayed packets reach this node after it has handed the VIPs over.
//!
//! The previous holder keeps serving (*drains*) its established connections, whose packets the new holder relays to it.
//! Some networks drop those packets, and the clients would then hang. A [`RelayCheck`] tests whether the clients still
//! respond, and resets the connections if they do not. This module schedules the checks and reports their results.

use crate::cluster::driver::context::Context;
use crate::control::Loss;
use crate::runtime::{now, run_blocking, since, sleep};
use lb_vip::kernel::{RelayCheck, RelayVerdict};
use lb_wire::process::Severity;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Delay before each of the two checks. The second check covers clients whose packets were not relayed yet during the
/// first, because a neighbour cache or a route still pointed to this node.
const DELAYS: [Duration; 2] = [Duration::ZERO, Duration::from_secs(45)];
/// Time for which a failure stays in the status. Only the next planned move can show that it is fixed.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(3600);
const PROBLEM: &str = "relay-blocked";

#[derive(Default)]
pub(super) struct Verification {
    /// Receives the results during a drain. Dropping it ends the checks.
    verdicts: Option<mpsc::Receiver<RelayVerdict>>,
    /// Time of the last check that found the path broken, unless a later one has succeeded.
    failed: Option<Instant>,
    /// Whether the VIPs have left because this node is unhealthy. Its own fault, such as a firewall rule or a lost
    /// route, can then silence the clients, so their silence proves nothing about the network.
    follows_own_fault: bool,
}

impl Verification {
    pub(super) fn set_own_fault(&mut self, follows_own_fault: bool) {
        self.follows_own_fault = follows_own_fault;
    }

    pub(super) fn cancel(&mut self) {
        self.verdicts = None;
        self.follows_own_fault = false;
    }

    /// Starts the checks after `wait`.
    pub(super) fn start(&mut self, cx: &mut Context, wait: Duration) {
        let vips = cx.config.backend.relayed_vips();
        if !vips.is_empty() && cx.config.backend.open_connections() > 0 {
            let (sender, receiver) = mpsc::channel(DELAYS.len());
            self.verdicts = Some(receiver);
            cx.tasks.spawn(async move {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    _ = verify(vips, wait, &sender) => {}
                }
            });
        } else {
            cx.config.flags.last_move.conclude(|_| {});
        }
    }

    /// Logs the result of a finished check, and raises or resolves the problem in the status.
    pub(super) fn collect_verdicts(&mut self, cx: &Context) {
        let addresses = &cx.config.vip_label;
        let events = &cx.config.events;
        let Self { verdicts, failed, follows_own_fault } = self;
        let verdict = match verdicts {
            Some(receiver) => receiver.try_recv().ok(),
            None => None,
        };

        let has_passed = verdict.is_some_and(|verdict| verdict.answered > 0 && verdict.silent == 0);
        if let Some(failed_at) = *failed
            && (has_passed || since(failed_at) >= PROBLEM_LIFETIME)
        {
            *failed = None;
            events.resolve(PROBLEM, addresses);
        }

        let Some(verdict) = verdict else { return };
        let record = &cx.config.flags.last_move;
        if verdict.reset == 0 {
            record.conclude(|last| last.answered = verdict.answered);
            return;
        }
        let reason = if *follows_own_fault {
            "their clients do not answer this node, which is unhealthy"
        } else {
            "their clients are gone, or the network drops the packets that the new holder relays to this node"
        };
        let text = format!("reset {} draining connections to {addresses}: {reason}.", verdict.reset);
        events.record(Severity::Warning, text.clone());
        record.conclude(|last| {
            last.answered = verdict.answered;
            last.losses.push(Loss { text, is_isolated: !verdict.suggests_network_fault() });
        });
        if *follows_own_fault || !verdict.suggests_network_fault() {
            return;
        }

        // One silent client may just have left, unless that happens again.
        let has_failed_before = failed.is_some();
        *failed = Some(now());
        if has_failed_before || verdict.silent > 1 {
            let text = format!(
                "planned moves of {addresses} reset the open connections, because relayed packets do not reach this \
                 node; put the nodes on one layer 2 segment, and exempt their ports from source address checks and \
                 stateful filters."
            );
            events.raise(PROBLEM, addresses, text);
        }
    }
}

/// Runs the checks. Their work grows with the number of connections, so it stays off the cluster thread.
async fn verify(vips: BTreeSet<IpAddr>, wait: Duration, verdicts: &mpsc::Sender<RelayVerdict>) -> Option<()> {
    let began = now();
    for delay in DELAYS {
        sleep((wait + delay).saturating_sub(since(began))).await;
        let vips = vips.clone();
        let verdicts = verdicts.clone();
        run_blocking(move || {
            let verdict = RelayCheck::run(&vips, || verdicts.is_closed())?;
            verdicts.try_send(verdict).ok()
        })
        .await?;
    }
    Some(())
}
