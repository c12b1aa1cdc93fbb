//! `cluster step-down`, which hands over all VIPs that this node holds or, with `spread on`, one of them.
//!
//! `management::step_down` handles the form that names the successor.

use super::command::{ResponseFuture, require_leadership};
use super::groups::GroupHandle;
use super::{CommandError, NodeRole, Observer, send_command};
use crate::control::{DriverCommand, View};
use crate::runtime::timeout;
use futures_util::future::join_all;
use lb_consensus::raft::Role;
use std::net::IpAddr;
use std::time::Duration;

/// Maximum wait for the result of the search for a successor, which normally ends sooner.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(8);

impl GroupHandle<'_> {
    pub(crate) fn leads(&self) -> bool {
        is_leader(self.view.borrow().as_ref())
    }

    /// Requests the step-down. The returned future yields whether there is a successor.
    fn request(&self) -> Result<impl Future<Output = bool> + Send + use<>, CommandError> {
        let mut has_successor = self.flags.step_down_has_successor.subscribe();
        let mut view = self.view.clone();
        send_command(self.command_tx, DriverCommand::StepDown)?;

        Ok(async move {
            let search = async {
                tokio::select! {
                    biased;
                    Ok(()) = has_successor.changed() => {}
                    // Leadership can also end for another reason.
                    _ = async { view.wait_for(|view| !is_leader(view.as_ref())).await.is_ok() } => return true,
                }
                *has_successor.borrow()
            };
            timeout(SEARCH_TIMEOUT, search).await.unwrap_or(false)
        })
    }
}

fn is_leader(view: Option<&View>) -> bool {
    view.is_some_and(|view| view.status.role == Role::Leader)
}

/// Handles `cluster step-down [ADDRESS]`. Responds once each handover has a successor.
pub(super) fn step_down(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    let groups = select_groups(observer, args)?;
    let searches = groups.iter().map(GroupHandle::request).collect::<Result<Vec<_>, _>>()?;
    Ok(Box::pin(async move {
        if join_all(searches).await.contains(&false) {
            return Err(CommandError::NoFitSuccessor);
        }
        Ok(String::new())
    }))
}

fn select_groups<'a>(observer: &'a Observer, args: &[String]) -> Result<Vec<GroupHandle<'a>>, CommandError> {
    let all = observer.all_groups();
    let report = observer.report();
    let is_spread = !observer.groups.is_empty();

    match args {
        [] if !is_spread => {
            require_leadership(&report)?;
            let mut followers = report.nodes.iter().filter(|node| node.role == NodeRole::Follower);
            if !followers.any(|node| node.reachable == Some(true)) {
                return Err(CommandError::NoSuccessor);
            }
            Ok(all.collect())
        }
        [word, ..] if !is_spread => Err(CommandError::UnexpectedArgument {
            word: word.clone(),
            hint: "without 'spread on', all VIPs move together",
        }),
        [] => {
            let led: Vec<_> = all.filter(GroupHandle::leads).collect();
            if led.is_empty() {
                require_leadership(&report)?;
            }
            Ok(led)
        }
        [address] => {
            let ip: Option<IpAddr> = address.parse().ok();
            let Some(vip) = report.addresses.iter().find(|vip| Some(vip.ip) == ip) else {
                return Err(CommandError::UnknownVip(address.clone()));
            };

            let group = observer.group_of(Some(vip.ip));
            if !group.leads() {
                return Err(CommandError::NotHolder { ip: vip.ip, holder: vip.holder.clone() });
            }
            Ok(vec![group])
        }
        [_, word, ..] => {
            Err(CommandError::UnexpectedArgument { word: word.clone(), hint: "at most one VIP is accepted" })
        }
    }
}
