//! `cluster maintenance` and `cluster recover`.

use super::command::ResponseFuture;
use super::membership::{require_known_leader, submit};
use super::{CommandError, Observer};
use crate::control::DriverCommand;
use lb_wire::process::Severity;

/// Handles `cluster maintenance on|off [NODE]`.
pub(super) fn maintenance(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    let (on, name) = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [mode @ ("on" | "off")] => (mode == "on", observer.about.me.name.as_str()),
        [mode @ ("on" | "off"), name] => (mode == "on", name),
        _ => return Err(CommandError::Expects("'on' or 'off', optionally followed by a node name")),
    };
    observer.set_maintenance(name, on)
}

impl Observer {
    /// Puts the node `name` into maintenance, or back into service.
    pub(crate) fn set_maintenance(&self, name: &str, on: bool) -> Result<ResponseFuture, CommandError> {
        let report = self.report();
        require_known_leader(&report)?;
        let seats = self.view().map(|view| view.status.seats).unwrap_or_default();
        let Some(seat) = seats.iter().find(|seat| seat.member.name == name) else {
            return Err(CommandError::UnknownNode(name.to_owned()));
        };
        if seat.member.witness {
            return Err(CommandError::Witness(name.to_owned()));
        }

        let mut holders = report.addresses.iter().map(|vip| &vip.holder).chain([&report.holder]);
        let moves_vips = on && holders.any(|holder| holder.as_deref() == Some(name));
        let observer = self.clone();
        let name = name.to_owned();
        Ok(Box::pin(async move {
            if moves_vips {
                let check =
                    submit(&observer, |reply| DriverCommand::RequireCurrentSuccessor(name.clone(), reply))?;
                check.await?;
            }
            let result = submit(&observer, |reply| DriverCommand::Maintenance(name, on, reply))?;
            result.await
        }))
    }
}

/// Handles `cluster recover [force]`, for the main cluster and then for each VIP group.
pub(super) fn recover(observer: &Observer, args: &[String]) -> Result<ResponseFuture, CommandError> {
    if let Some(word) = args.iter().find(|word| *word != "force") {
        return Err(CommandError::ExpectsForce(word.clone()));
    }
    // Other nodes could never join, because they would connect to an address that this machine lacks.
    if !super::address::is_local(observer.about.me.address) && args.is_empty() {
        return Err(CommandError::AddressMissing { explanation: observer.missing_address_message() });
    }

    let is_forced = !args.is_empty();
    let observer = observer.clone();
    Ok(Box::pin(async move {
        if !is_forced && super::alone::has_other_holder(&observer).await? {
            return Err(if observer.report().quorum {
                CommandError::HasQuorum
            } else {
                CommandError::PeersPossiblyRunning
            });
        }
        for commands in observer.command_senders() {
            super::alone::request(commands, DriverCommand::Recover).await??;
        }

        let name = &observer.about.me.name;
        observer
            .events
            .record(Severity::Warning, format!("recovered by an operator: {name} is the only member."));
        // Nodes have pinned keys only with `membership invited`.
        let remedy = match observer.about.identity.pins() {
            Some(_) => "run 'lb cluster invite NAME'",
            None => "start it with an empty data-dir and run 'cluster add-node'",
        };
        let is_reachable = super::address::is_local(observer.about.me.address);
        let warning = if is_reachable {
            String::new()
        } else {
            format!("No node can join yet: {}.\n", observer.missing_address_message())
        };
        Ok(format!("{name} is now the only member of the cluster. To add a node, {remedy} here.\n{warning}"))
    }))
}
