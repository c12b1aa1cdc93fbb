//! `cluster step-down NODE`, which moves VIPs to the named node, and works on any node.
//!
//! The node that receives the command first checks the successor and the holders, so that a refusal changes nothing.
//! It then pins the VIPs to the successor, makes each holder step down, and waits until the successor serves.

use super::{ANSWER_TIMEOUT, Management, Message, call, query_description};
use crate::runtime::{now, since, sleep};
use crate::status::CommandError;
use crate::status::overview::NoAnswer;
use lb_consensus::raft::Rank;
use lb_engine::admin::management;
use lb_engine::extension::{Command, Run};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Time for a successor that has just started or reloaded to become healthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request to the successor or to a holder. Encoded with postcard, so later versions may only append variants.
#[derive(Serialize, Deserialize)]
pub(super) enum Step {
    Inspect,
    /// Makes the successor keep the VIPs in spite of `prefer`.
    Pin,
    /// Makes the holder step down to the named node.
    HandOver(String),
}

/// A node's state in one group. Encoded with postcard, so the order of the fields is fixed.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupState {
    holds: bool,
    /// Whether the node holds the VIPs, and any script that moves them has succeeded.
    is_serving: bool,
    rank: Rank,
    is_outdated: bool,
}

#[derive(Debug, thiserror::Error)]
enum StepDownError {
    #[error("{0} is down or unreachable; see 'lb status'.")]
    Down(String),
    #[error("{0} is in maintenance; run 'cluster maintenance off {0}' first.")]
    InMaintenance(String),
    #[error("{0} is unhealthy; see 'lb status'.")]
    Unhealthy(String),
    #[error("{0} is outdated: it has older files, or has not caught up with the cluster; see 'lb status'.")]
    Outdated(String),
    #[error("{0} runs an older version of lb; upgrade it, or run 'cluster step-down' without a node.")]
    OlderVersion(String),
    #[error("There is no leader that could hand over the VIPs; see 'lb status'.")]
    NoLeader,
    #[error("{0} is stopping, is overloaded or has just lost the VIPs; try again.")]
    Interrupted(String),
    #[error("{0} has not taken over within {seconds} s; see 'lb status'.", seconds = MOVE_TIMEOUT.as_secs())]
    Timeout(String),
    #[error(transparent)]
    Command(#[from] CommandError),
}

fn is_address(word: &str) -> bool {
    word.parse::<IpAddr>().is_ok()
}

impl Management {
    /// Makes the `cluster step-down` among `commands` accept a node, which takes requests to other nodes.
    pub(crate) fn extend_step_down(self: &Arc<Self>, commands: &mut Vec<Command>) {
        let Some(index) = commands.iter().position(|command| command.words == ["cluster", "step-down"])
        else {
            return;
        };
        let Command { words, usage, doc, level, writes, run: without_node } = commands.remove(index);
        let this = Arc::clone(self);
        let run: Run = Box::new(move |args: Vec<String>| {
            if args.iter().all(|word| is_address(word)) {
                return without_node(args);
            }
            let this = Arc::clone(&this);
            let result =
                management::run(async move { this.step_down(args).await.map_err(|error| error.to_string()) });
            Box::pin(async { result.await? })
        });
        commands.push(Command { words, usage, doc, level, writes, run });
    }

    /// Handles `cluster step-down NODE [VIP]`.
    async fn step_down(&self, args: Vec<String>) -> Result<String, StepDownError> {
        let (name, vip) = match &args[..] {
            [name] => (name.as_str(), None),
            [name, vip] if !is_address(name) => (name.as_str(), Some(vip.as_str())),
            _ => return Err(CommandError::Expects("a node name, optionally followed by a VIP").into()),
        };
        self.require_candidate(name)?;
        let groups = self.select_groups(vip)?;

        let mut handovers = Vec::new();
        for &group in &groups {
            if let Some(holder) = self.check_move(group, name).await? {
                handovers.push((group, holder));
            }
        }

        for &group in &groups {
            self.send_step(name, group, Step::Pin).await?;
        }
        for (group, holder) in handovers {
            self.send_step(&holder, group, Step::HandOver(name.to_owned())).await?;
        }

        let began = now();
        for &group in &groups {
            while !self.send_step(name, group, Step::Inspect).await.is_ok_and(|state| state.is_serving) {
                if since(began) >= MOVE_TIMEOUT {
                    return Err(StepDownError::Timeout(name.to_owned()));
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(self.describe_move(name, vip, &groups))
    }

    /// Fails unless `name` is a member that can hold VIPs.
    fn require_candidate(&self, name: &str) -> Result<(), CommandError> {
        let seats = self.observer.view().ok_or(CommandError::NotRunning)?.status.seats;
        let Some(seat) = seats.iter().rfind(|seat| seat.member.name == name) else {
            return Err(CommandError::UnknownNode(name.to_owned()));
        };
        if seat.member.witness {
            return Err(CommandError::Witness(name.to_owned()));
        }
        Ok(())
    }

    /// Returns the ID of the group of `vip`, or those of all groups.
    fn select_groups(&self, vip: Option<&str>) -> Result<Vec<Option<IpAddr>>, CommandError> {
        let Some(vip) = vip else {
            return Ok(self.observer.all_groups().map(|group| group.id()).collect());
        };
        let ip: Option<IpAddr> = vip.parse().ok();
        if !self.observer.report().addresses.iter().any(|address| Some(address.ip) == ip) {
            return Err(CommandError::UnknownVip(vip.to_owned()));
        }
        Ok(vec![self.observer.group_of(ip).id()])
    }

    /// Checks that `group` can move to the node `name`. Returns the node that must step down, if any.
    async fn check_move(&self, group: Option<IpAddr>, name: &str) -> Result<Option<String>, StepDownError> {
        let began = now();
        loop {
            let state = self.send_step(name, group, Step::Inspect).await?;
            if state.holds {
                return Ok(None);
            }
            if self.observer.replica.look(|replicated, _| replicated.in_maintenance(name)) {
                return Err(StepDownError::InMaintenance(name.to_owned()));
            }
            if state.rank == Rank::Healthy {
                break;
            }
            if since(began) >= HEALTH_TIMEOUT {
                let name = name.to_owned();
                return Err(if state.is_outdated {
                    StepDownError::Outdated(name)
                } else {
                    StepDownError::Unhealthy(name)
                });
            }
            sleep(POLL_INTERVAL).await;
        }

        let leader = self.observer.group_of(group).leader().ok_or(StepDownError::NoLeader)?;
        self.send_step(&leader, group, Step::Inspect).await?;
        Ok((leader != name).then_some(leader))
    }

    fn describe_move(&self, name: &str, vip: Option<&str>, groups: &[Option<IpAddr>]) -> String {
        let prefers_other = |group: &Option<IpAddr>| {
            self.observer.group_of(*group).preferred().first().is_some_and(|best| best != name)
        };
        let vips = vip.unwrap_or("the VIPs");
        let mut text = format!("{name} holds {vips}.\n");
        if groups.iter().any(prefers_other) {
            text += &format!("'prefer' is suspended until it is changed, or {name} loses {vips}.\n");
        }
        text
    }

    /// Executes `step` on the node `name`, which may be this one.
    async fn send_step(
        &self,
        name: &str,
        group: Option<IpAddr>,
        step: Step,
    ) -> Result<GroupState, StepDownError> {
        let interrupted = || StepDownError::Interrupted(name.to_owned());
        if name == self.observer.about.me.name {
            return self.execute_step(group, step).ok_or_else(interrupted);
        }

        let mut link = self.link(name).map_err(|_| CommandError::UnknownNode(name.to_owned()))?;
        let message = Message::StepDown(group, step);
        if let Ok(state) = call::<Option<GroupState>>(&mut link, &message, ANSWER_TIMEOUT).await {
            return state.ok_or_else(interrupted);
        }
        // A node of lb 0.8 rejects the request, but responds to others.
        let is_older =
            !link.is_slow() && matches!(query_description(&mut link).await, Ok(_) | Err(NoAnswer::TooOld));
        let name = name.to_owned();
        Err(if is_older { StepDownError::OlderVersion(name) } else { StepDownError::Down(name) })
    }

    /// Executes `step` on this node. Returns `None` if the node cannot hand over the group.
    pub(super) fn execute_step(&self, group: Option<IpAddr>, step: Step) -> Option<GroupState> {
        let group = self.observer.group_of(group);
        match step {
            Step::Inspect => {}
            Step::Pin => group.pin(),
            Step::HandOver(successor) => {
                if !group.leads() {
                    return None;
                }
                group.step_down_to(successor).ok()?;
            }
        }

        let report = group.own_report();
        Some(GroupState {
            holds: group.holds(),
            is_serving: report.serving,
            rank: report.rank,
            is_outdated: report.defects.is_outdated,
        })
    }
}
