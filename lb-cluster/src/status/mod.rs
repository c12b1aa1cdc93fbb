//! Operator interface of a cluster node: runtime API commands, metrics and statistics page
//! sections.

mod address;
mod alone;
mod command;
pub(crate) mod config;
mod error;
mod groups;
mod health;
mod maintenance;
pub(crate) mod membership;
mod metrics;
pub mod overview;
mod panel;
mod reachability;
mod removal;
mod report;
mod restart;
mod role;
mod step_down;
mod withheld;

pub use command::{OPERATOR_COMMANDS, OperatorCommand};
pub(crate) use error::CommandError;
pub(crate) use report::About;
pub use report::Report;
pub(crate) use restart::restart_flag_name;
use role::NodeRole;

use crate::control::{DriverCommand, DriverFlags, LastMove, View};
use crate::counts::Counts;
use crate::events::{Event, Events};
use crate::health::Health;
use crate::state::NodeId;
use lb_consensus::raft::{Contacts, Replica};
use lb_engine::extension::{Extension, Panel};
use lb_proxy::model::module::Metric;
use lb_push::Files;
use lb_wire::process::Severity;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::{mpsc, watch};

/// Cloneable handle for reading a running node's status and sending it commands such as step-down.
#[derive(Clone)]
pub struct Observer {
    pub(crate) about: Arc<About>,
    pub(crate) view: watch::Receiver<Option<View>>,
    pub(crate) command_tx: mpsc::Sender<DriverCommand>,
    /// Additional VIP groups, which nodes other than the leader may hold.
    pub(crate) groups: Arc<[Group]>,
    pub(crate) events: Events,
    pub(crate) counts: Arc<Counts>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) contacts: Contacts,
    pub(crate) health: Health,
    pub(crate) files: Files,
    /// Flags that the main cluster's event loop sets, such as whether this node is still catching up.
    pub(crate) flags: Arc<DriverFlags>,
    /// The state of the `routed` and `anycast` addresses.
    pub(crate) routes: lb_vip::route::RouteStatus,
}

/// A group of VIPs with its own holder.
pub(crate) struct Group {
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) flags: Arc<DriverFlags>,
    pub(crate) view: watch::Receiver<Option<View>>,
    pub(crate) command_tx: mpsc::Sender<DriverCommand>,
}

impl Observer {
    /// Replaces the VIPs of a cluster that has one group, all on interfaces. The privileged helpers receive the
    /// list separately.
    pub fn set_vips(&self, vips: Vec<lb_vip::kernel::InterfaceAddress>) {
        self.flags.reloaded_vips.send_replace(vips);
    }

    /// Returns whether the node has a Raft membership, and so no longer forms a cluster from the configured nodes.
    pub fn has_membership(&self) -> bool {
        self.view().is_some_and(|view| !view.status.seats.is_empty())
    }

    /// Returns a snapshot of the node's current status.
    pub fn report(&self) -> Report {
        let groups: Vec<_> =
            self.groups.iter().map(|group| (&group.addresses[..], group.view.borrow().clone())).collect();
        let mut report = Report::new(&self.current_about(), self.view().as_ref(), &groups);
        self.replica.look(|state, _| {
            for node in &mut report.nodes {
                node.maintenance = state.in_maintenance(&node.name);
            }
        });

        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        // Do not report `follower` until this node has caught up: in a rolling restart, operators take that
        // role as the signal to restart the next node.
        if report.role == NodeRole::Follower && report.quorum && is_set(&self.flags.catching_up) {
            report.role = NodeRole::Silent;
        }
        if report.nodes.len() <= 2 {
            report.pair = alone::pair_status(self);
        }
        withheld::add_reasons(&mut report, self);
        reachability::add_observations(&mut report, self);
        report
    }

    /// Returns the node's settings with the VIPs of the last reload. The reloaded VIPs are all enforced in the same
    /// way, so they inherit the kind of the first original VIP.
    pub(crate) fn current_about(&self) -> Arc<About> {
        let mut about = Arc::clone(&self.about);
        let vips = self.flags.reloaded_vips.borrow();
        if !vips.is_empty()
            && let Some(&(_, kind)) = about.addresses.first()
        {
            Arc::make_mut(&mut about).addresses = vips.iter().map(|vip| (vip.ip, kind)).collect();
        }
        about
    }

    /// Returns the latest planned move of each group of VIPs.
    pub(crate) fn last_moves(&self) -> Vec<LastMove> {
        let others = self.groups.iter().map(|group| &group.flags);
        std::iter::once(&self.flags).chain(others).map(|flags| flags.last_move.read()).collect()
    }

    /// Returns each `routed` and `anycast` address, with the reason if this node does not announce it.
    pub(crate) fn routes(&self) -> Vec<(IpAddr, Result<(), &'static str>)> {
        self.routes.lock().clone()
    }

    /// Returns the channels for sending commands to this node's event loops: one for the main cluster and one
    /// for each additional VIP group.
    pub(crate) fn command_senders(&self) -> impl Iterator<Item = &mpsc::Sender<DriverCommand>> {
        std::iter::once(&self.command_tx).chain(self.groups.iter().map(|group| &group.command_tx))
    }

    /// Returns a copy of the latest status that the node's event loop has published. Holding a borrow of
    /// the watch channel instead would block that loop.
    pub(crate) fn view(&self) -> Option<View> {
        self.view.borrow().clone()
    }

    /// Returns cluster events and replicated runtime API changes, oldest first.
    pub(crate) fn history(&self) -> Vec<Event> {
        let view = self.view();
        let name =
            |node: NodeId| view.as_ref().map_or_else(|| node.to_string(), |view| view.status.name(node));
        let mut all = self.events.list();
        self.replica.look(|state, _| {
            all.extend(state.audit_history().map(|record| {
                let node = name(record.node);
                let by =
                    [&*node, &record.by.socket, &record.by.peer].into_iter().filter(|part| !part.is_empty());
                let text = format!("{} (requested by: {})", record.what, by.collect::<Vec<_>>().join(", "));
                let at = UNIX_EPOCH + Duration::from_millis(record.at);
                Event { at, severity: Severity::Notice, text }
            }));
        });
        all.sort_by_key(|event| event.at);
        all
    }

    fn send_command(&self, command: DriverCommand) -> Result<(), CommandError> {
        send_command(&self.command_tx, command)
    }

    /// Returns the cluster's runtime API commands, metrics and statistics page sections, for registration
    /// with the proxy.
    pub(crate) fn extension(&self) -> Extension {
        let for_metrics = self.clone();
        let for_panels = self.clone();
        let mut commands = command::all(self);
        commands.extend(lb_push::commands::all(self.files.store()));
        Extension {
            commands,
            metrics: Some(Box::new(move || for_metrics.metrics())),
            panels: Some(Box::new(move || for_panels.panels())),
        }
    }

    fn metrics(&self) -> Vec<Metric> {
        let mut metrics = metrics::read(&self.report(), self);
        metrics.extend(health::metrics(self));
        metrics
    }

    fn panels(&self) -> Vec<Panel> {
        let mut panels = vec![panel::panel(&self.report(), self)];
        if let Some(servers) = health::panel(&health::Report::new(self)) {
            panels.push(servers);
        }
        panels
    }
}

fn send_command(
    command_tx: &mpsc::Sender<DriverCommand>,
    command: DriverCommand,
) -> Result<(), CommandError> {
    command_tx.try_send(command).map_err(|_| CommandError::NotSent)
}

#[cfg(test)]
mod tests;
