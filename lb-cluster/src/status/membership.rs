//! `cluster add-node` and `cluster remove-node`: membership changes in a running cluster.

use super::command::{ResponseFuture, require_leadership};
use super::{Observer, Report};
use crate::control::{CommandReply, DriverCommand};
use crate::state::{Member, NodeId};
use tokio::sync::oneshot;

/// Handles `cluster add-node NAME IP:PORT [witness]`.
pub(super) fn add(observer: &Observer, args: &[String]) -> Result<ResponseFuture, String> {
    if observer.about.identity.pins().is_some() {
        return Err("This cluster has 'membership invited'; use 'lb cluster invite'.".to_owned());
    }
    let words: Vec<_> = args.iter().map(String::as_str).collect();
    let (name, address, witness) = match words[..] {
        [name, address] => (name, address, false),
        [name, address, "witness"] => (name, address, true),
        _ => return Err("Expects a node name, an <ip>:<port> address and optionally 'witness'.".to_owned()),
    };
    let address = address.parse().map_err(|_| {
        format!(
            "'{address}' is not an IP address and port; use the form 192.0.2.1:7000 or [2001:db8::1]:7000."
        )
    })?;
    admit(observer, Member { name: name.to_owned(), address, witness })
}

/// Adds a running node, in place of any member of that name.
pub(crate) fn admit(observer: &Observer, member: Member) -> Result<ResponseFuture, String> {
    let report = observer.report();
    if replaces_lost_peer(&report, &member) {
        return Ok(Box::pin(super::alone::replace_peer(observer.clone(), member)));
    }
    need_leader(&report)?;
    submit(observer, |answer| DriverCommand::Admit(member, answer))
}

/// Handles `cluster remove-node NAME`.
pub(super) fn remove(observer: &Observer, args: &[String]) -> Result<ResponseFuture, String> {
    let [name] = args else { return Err("Expects a node name.".to_owned()) };
    let report = observer.report();
    need_leader(&report)?;
    if report.leader.as_ref() == Some(name) {
        return Err(format!("{name} is the leader; run 'cluster step-down' first, then remove it."));
    }
    let known = report.nodes.iter().find(|node| node.name == *name);
    let id = known.and_then(|node| u64::from_str_radix(node.id.as_deref()?, 16).ok());
    let id = id.ok_or_else(|| format!("The cluster has no node '{name}'."))?;
    submit(observer, |answer| DriverCommand::Remove(NodeId(id), answer))
}

/// Fails if there is no known leader to forward the change to.
pub(super) fn need_leader(report: &Report) -> Result<(), String> {
    if report.leader.is_some() { Ok(()) } else { require_leadership(report) }
}

/// Sends a command to the cluster's event loop immediately and returns a future for its result.
pub(super) fn submit(
    observer: &Observer,
    order: impl FnOnce(CommandReply) -> DriverCommand,
) -> Result<ResponseFuture, String> {
    let (answer, result_rx) = oneshot::channel();
    observer.send_order(order(answer))?;
    Ok(Box::pin(async move {
        match result_rx.await {
            Ok(done) => done.map(|()| String::new()),
            Err(_) => {
                Err("This node has stopped; check the result with 'show cluster' on another node.".to_owned())
            }
        }
    }))
}

/// Returns whether this node is the survivor of a pair, which admits `member` without a quorum.
pub(crate) fn replaces_lost_peer(report: &Report, member: &Member) -> bool {
    !member.witness && super::alone::is_lost_peer(report, &member.name)
}
