//! `cluster add-node`, and the submission of membership changes in a running cluster.

use super::command::{ResponseFuture, require_leadership};
use super::{CommandError, Observer, Report};
use crate::control::{CommandReply, DriverCommand};
use crate::state::Member;
use tokio::sync::oneshot;

/// Handles `cluster add-node NAME IP:PORT [witness]`.
pub(super) fn add(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    // Nodes have pinned keys only with `membership invited`.
    if observer.about.identity.pins().is_some() {
        return Err(CommandError::InvitedMembership);
    }

    let words: Vec<_> = args.iter().map(String::as_str).collect();
    let (name, address, witness) = match words[..] {
        [name, address] => (name, address, false),
        [name, address, "witness"] => (name, address, true),
        _ => {
            return Err(CommandError::Expects(
                "a node name, an <ip>:<port> address and optionally 'witness'",
            ));
        }
    };
    let address = address.parse().map_err(|_| CommandError::InvalidAddress(address.to_owned()))?;
    admit(observer, Member { name: name.to_owned(), address, witness })
}

/// Adds a running node, in place of any member of that name.
pub(crate) fn admit(observer: &Observer, member: Member) -> Result<ResponseFuture, CommandError> {
    let report = observer.report();
    if replaces_lost_peer(&report, &member) {
        return Ok(Box::pin(super::alone::replace_peer(observer.clone(), member)));
    }
    require_known_leader(&report)?;

    // A removal leaves the maintenance flag behind, because a node that has removed itself cannot clear it.
    let is_new = report.nodes.iter().all(|node| node.name != member.name);
    let has_stale_flag = is_new && observer.replica.look(|state, _| state.in_maintenance(&member.name));
    if !has_stale_flag {
        return submit(observer, |reply| DriverCommand::Admit(member, reply));
    }
    let cleared = submit(observer, |reply| DriverCommand::Maintenance(member.name.clone(), false, reply))?;
    let observer = observer.clone();
    Ok(Box::pin(async move {
        cleared.await?;
        let admitted = submit(&observer, |reply| DriverCommand::Admit(member, reply))?;
        admitted.await
    }))
}

/// Fails if there is no known leader to forward the change to.
pub(super) fn require_known_leader(report: &Report) -> Result<(), CommandError> {
    if report.leader.is_some() { Ok(()) } else { require_leadership(report) }
}

/// Sends a command to the cluster's event loop immediately and returns a future for its result.
pub(super) fn submit(
    observer: &Observer,
    command: impl FnOnce(CommandReply) -> DriverCommand,
) -> Result<ResponseFuture, CommandError> {
    let (reply, result_rx) = oneshot::channel();
    observer.send_command(command(reply))?;
    Ok(Box::pin(async move {
        match result_rx.await {
            Ok(Ok(())) => Ok(String::new()),
            Ok(Err(error)) => Err(CommandError::Raft(error)),
            Err(_) => Err(CommandError::ResultUnknown),
        }
    }))
}

/// Returns whether `member` replaces the lost node of a two-node cluster, which is allowed without a quorum.
pub(crate) fn replaces_lost_peer(report: &Report, member: &Member) -> bool {
    !member.witness && super::alone::is_lost_peer(report, &member.name)
}
