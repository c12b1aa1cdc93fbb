//! Commands and status of a node without a quorum: `cluster serve-alone`, and the replacement of a pair's peer.
//!
//! A *pair* is a two-node cluster. Its surviving node serves the VIPs *alone*, without a quorum, while it reaches the
//! *tie-breaker* host. In any cluster, an operator can allow the same with `cluster serve-alone on`.

use super::command::ResponseFuture;
use super::metrics::{bool_value, gauge, unlabelled};
use super::report::PairStatus;
use super::{CommandError, Observer, Report, send_command};
use crate::control::{DriverCommand, ServeAloneError, Standing, TieBreaker};
use crate::state::Member;
use futures_util::future::{join_all, try_join_all};
use lb_proxy::model::module::{Metric, Reading};
use lb_wire::process::Severity;
use std::fmt::Write;
use std::net::IpAddr;
use tokio::sync::{mpsc, oneshot};

/// Sends a command to one VIP group's event loop and waits for the reply.
pub(super) async fn request<T>(
    commands: &mpsc::Sender<DriverCommand>,
    command: impl FnOnce(oneshot::Sender<T>) -> DriverCommand,
) -> Result<T, CommandError> {
    let (reply, result) = oneshot::channel();
    send_command(commands, command(reply))?;
    result.await.map_err(|_| CommandError::NotRunning)
}

/// Returns whether another machine answers ARP or NDP queries for a VIP. Takes about a second.
pub(super) async fn has_other_holder(observer: &Observer) -> Result<bool, CommandError> {
    let checks: Vec<_> = observer
        .command_senders()
        .map(|commands| request(commands, DriverCommand::ProbeOtherHolders))
        .collect();
    Ok(try_join_all(checks).await?.contains(&Err(ServeAloneError::OtherHolder)))
}

/// Handles `cluster serve-alone on [force]` and `cluster serve-alone off`.
pub(super) fn serve_alone(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    let observer = observer.clone();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["on"] => Ok(Box::pin(enable_in_all_groups(observer, false))),
        ["on", "force"] => Ok(Box::pin(enable_in_all_groups(observer, true))),
        ["off"] => {
            Ok(Box::pin(async move { disable_in_all_groups(&observer).await.map(|()| String::new()) }))
        }
        _ => Err(CommandError::Expects("'on', 'on force' or 'off'")),
    }
}

async fn enable_in_all_groups(observer: Observer, is_forced: bool) -> Result<String, CommandError> {
    let was_on = is_serve_alone_on(&observer);
    let grants: Vec<_> = observer.command_senders().map(|commands| enable(commands, is_forced)).collect();
    if let Err(refusal) = try_join_all(grants).await {
        if !was_on {
            disable_in_all_groups(&observer).await?;
        }
        return Err(refusal);
    }
    let name = &observer.about.me.name;
    Ok(format!(
        "{name} serves the VIPs alone until the quorum returns, or until 'cluster serve-alone off'.\n"
    ))
}

async fn enable(commands: &mpsc::Sender<DriverCommand>, is_forced: bool) -> Result<(), CommandError> {
    let result = request(commands, |reply| DriverCommand::ServeAlone { is_forced, reply }).await?;
    result.map_err(CommandError::CannotServeAlone)
}

async fn disable_in_all_groups(observer: &Observer) -> Result<(), CommandError> {
    let requests: Vec<_> =
        observer.command_senders().map(|commands| request(commands, DriverCommand::EndServeAlone)).collect();
    join_all(requests).await.into_iter().collect()
}

/// Returns whether `cluster add-node` would replace the lost peer of a pair.
pub(super) fn is_lost_peer(report: &Report, name: &str) -> bool {
    let is_peer = name != report.node && report.nodes.iter().any(|node| node.name == name);
    is_peer && !report.quorum && report.pair.is_some() && report.nodes.len() == 2
}

/// Replaces the lost peer of a pair with the empty node `member`. The lost peer cannot vote for that, so this node
/// first becomes the only member, as with `cluster recover`.
pub(super) async fn replace_peer(observer: Observer, member: Member) -> Result<String, CommandError> {
    request(&observer.command_tx, |reply| DriverCommand::RequireEmpty(member.clone(), reply)).await??;
    if has_other_holder(&observer).await? {
        return Err(CommandError::VipInUse);
    }

    let groups: Vec<_> = observer.command_senders().collect();
    for commands in groups {
        request(commands, DriverCommand::Recover).await??;
    }
    let text = format!("an operator is replacing the lost node {} with an empty one.", member.name);
    observer.events.record(Severity::Warning, text);
    request(&observer.command_tx, |reply| DriverCommand::Admit(member, reply)).await??;
    Ok(String::new())
}

/// Returns this node's standing in each VIP group.
fn standings(observer: &Observer) -> impl Iterator<Item = Standing> {
    let groups = observer.groups.iter().map(|group| group.flags.standing());
    std::iter::once(observer.flags.standing()).chain(groups)
}

/// Returns whether `cluster serve-alone on` is in effect.
pub(super) fn is_serve_alone_on(observer: &Observer) -> bool {
    standings(observer).any(|standing| standing.is_serve_alone_on)
}

/// Returns whether a pair's node serves any VIP group alone, and whether the tie-breakers of all groups respond.
pub(super) fn pair_status(observer: &Observer) -> Option<PairStatus> {
    observer.flags.standing().tie_breaker.is_some().then(|| PairStatus {
        alone: standings(observer).any(|standing| standing.holds_alone),
        tie_breaker: standings(observer).all(|standing| standing.tie_breaker != Some(TieBreaker::Silent)),
    })
}

/// Returns the status of the pair's VIP group that contains `ip`.
fn group_status(observer: &Observer, ip: IpAddr) -> Option<PairStatus> {
    let group = observer.groups.iter().find(|group| group.addresses.contains(&ip));
    let standing = group.map_or(&observer.flags, |group| &group.flags).standing();
    Some(PairStatus {
        alone: standing.holds_alone,
        tie_breaker: standing.tie_breaker? == TieBreaker::Responds,
    })
}

/// Returns the lines of `show cluster` for `serve-alone`, and for the VIPs that differ from a pair's summary.
pub(super) fn status_lines(report: &Report, observer: &Observer) -> String {
    let mut out = String::new();
    for address in &report.addresses {
        let Some(status) = group_status(observer, address.ip) else { continue };
        if report.pair.is_none_or(|summary| summary == status) {
            continue;
        }
        let mode = if status.alone { "serving alone" } else { "not serving alone" };
        let tie_breaker = if status.tie_breaker { "responds" } else { "does not respond" };
        // Writing to a string cannot fail.
        let _ = writeln!(out, "pair {}: {mode}, tie-breaker {tie_breaker}", address.ip);
    }

    if is_serve_alone_on(observer) {
        out.push_str("serve-alone: on, until the quorum returns\n");
    }
    out
}

pub(super) fn metrics(report: &Report, observer: &Observer) -> [Metric; 3] {
    let by_address = |read: fn(PairStatus) -> bool| {
        let samples = report.addresses.iter().filter_map(|address| {
            let value = bool_value(read(group_status(observer, address.ip)?));
            Some((vec![("address", address.ip.to_string())], Reading::Number(value)))
        });
        samples.collect()
    };
    [
        gauge(
            "lb_cluster_serve_alone",
            "Whether 'cluster serve-alone on' is in effect",
            unlabelled(bool_value(is_serve_alone_on(observer))),
        ),
        gauge(
            "lb_cluster_pair_address_alone",
            "Whether this node of a pair holds the given VIP without its peer",
            by_address(|status| status.alone),
        ),
        gauge(
            "lb_cluster_pair_address_tie_breaker_up",
            "Whether the tie-breaker of the given VIP responds to this node",
            by_address(|status| status.tie_breaker),
        ),
    ]
}
