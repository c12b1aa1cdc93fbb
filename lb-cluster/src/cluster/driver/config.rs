//! Settings of a `Driver`.

use super::super::group_vips::GroupVips;
use super::super::members::MainNode;
use crate::control::{DriverFlags, Standing, TieBreaker, View};
use crate::counts::Counts;
use crate::events::Events;
use crate::health::Health;
use crate::raft::Settings;
use crate::replication;
use crate::replication::commands::{RequestQueue, SharedState};
use crate::replication::tables::TableReplicator;
use crate::transport::Identity;
use lb_consensus::raft::Replica;
use lb_push::Files;
use lb_vip::notify::Sender;
use lb_vip::{Preference, VipBackend};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Handles to the main cluster's Raft node and replicated state. With `spread on`, each additional group of
/// VIPs runs its own Raft instance, and uses these handles to read from the main one.
#[derive(Clone)]
pub(in crate::cluster) struct Parent {
    pub(in crate::cluster) node: MainNode,
    pub(in crate::cluster) replica: Arc<Replica>,
    pub(in crate::cluster) commands: Option<Arc<SharedState>>,
    pub(in crate::cluster) flags: Arc<DriverFlags>,
    pub(in crate::cluster) replication: TableReplicator,
    pub(in crate::cluster) files: Option<Files>,
}

/// Settings and handles needed to construct a `Driver`.
pub struct DriverConfig {
    /// Whether this node is a witness, which votes but never holds the VIPs.
    pub witness: bool,
    pub(super) name: String,
    /// Whether this node wins a tie when both nodes of a two-node cluster could acquire the VIPs.
    pub(super) is_senior: bool,
    /// Maximum election timeout.
    pub(super) election_timeout: Duration,
    /// Interval between leader heartbeats.
    pub(super) heartbeat: Duration,
    /// Delay before a new leader may acquire the VIPs. It covers the time for which the previous holder may
    /// keep responding on them after its lease has expired.
    pub(super) succession: Duration,
    pub(super) identity: Identity,
    pub(super) backend: Box<dyn VipBackend>,
    pub(super) notify: Option<Sender>,
    /// Whether this node keeps serving clients after a VIP handover, even without packet relaying. Clients
    /// still reach this node until the new holder's `notify` command has rerouted the VIPs.
    pub(super) serves_after_handover: bool,
    /// Whether all VIPs of the group are `bind-only`. The packets of established connections then reach this node
    /// without a relay.
    pub(super) is_bind_only: bool,
    pub(super) routed_vips: BTreeSet<IpAddr>,
    pub(super) view_tx: watch::Sender<Option<View>>,
    pub(super) events: Events,
    pub(super) counts: Arc<Counts>,
    /// Queue of requests from runtime API sessions.
    pub(super) requests: Option<RequestQueue>,
    pub(super) health: Health,
    /// Replicator of stick tables, which also gives access to the replication of secrets.
    pub(super) replication: TableReplicator,
    pub(super) files: Option<Files>,
    pub(super) flags: Arc<DriverFlags>,
    /// Description of the VIPs for log messages.
    pub(super) vip_label: String,
    /// The main cluster, if this driver manages an additional VIP group that has its own Raft log.
    pub(super) parent: Option<Parent>,
    pub(super) sessions: Option<replication::sessions::Prepared>,
    /// Whether a worker that this one has replaced still has connections, whose drain the node continues.
    pub(super) inherits_drain: bool,
}

impl DriverConfig {
    /// Creates a driver configuration from the node's settings and its VIP backend.
    pub fn new(
        settings: &Settings,
        mut backend: Box<dyn VipBackend>,
        notify: Option<Sender>,
        view_tx: watch::Sender<Option<View>>,
    ) -> Self {
        let preference = Preference::new(settings.preferred.clone()).into();
        // In a two-node cluster, the node whose name sorts first wins a tie for the VIPs. The `prefer`
        // setting cannot break the tie, because it may differ between the nodes during a configuration
        // change.
        let senior = settings.listed.iter().min_by_key(|member| &member.name);
        let is_pair = backend.prober().is_some_and(|prober| prober.is_pair());
        let tie_breaker = is_pair.then_some(TieBreaker::Responds);
        let standing = watch::Sender::new(Standing { tie_breaker, ..Standing::default() });
        Self {
            sessions: backend.take_sessions().map(replication::sessions::Prepared::new),
            witness: settings.me.witness,
            name: settings.me.name.clone(),
            is_senior: senior == Some(&settings.me),
            election_timeout: settings.election.1,
            heartbeat: settings.heartbeat,
            succession: settings.succession,
            identity: settings.identity.clone(),
            backend,
            notify,
            serves_after_handover: false,
            is_bind_only: false,
            routed_vips: BTreeSet::new(),
            view_tx,
            events: settings.events.clone(),
            counts: Arc::clone(&settings.counts),
            requests: None,
            health: settings.health.clone(),
            replication: settings.table_replicator.clone(),
            files: settings.files.clone(),
            flags: Arc::new(DriverFlags {
                catching_up: true.into(),
                standing,
                preference,
                ..DriverFlags::default()
            }),
            vip_label: "the VIPs".to_owned(),
            parent: None,
            inherits_drain: false,
        }
    }

    /// Makes the driver serve requests from runtime API sessions.
    pub(in crate::cluster) fn with_requests(self, requests: RequestQueue) -> Self {
        Self { requests: Some(requests), ..self }
    }

    /// Sets the VIP group's name for log messages, for clusters with several groups.
    pub(in crate::cluster) fn with_group_name(self, vip_label: String) -> Self {
        Self { vip_label, ..self }
    }

    /// Makes this driver manage an additional VIP group. `parent` gives access to the main cluster.
    pub(in crate::cluster) fn with_parent(self, events: Events, parent: Parent) -> Self {
        Self { events, parent: Some(parent), ..self }
    }

    /// Makes this node keep serving clients after a VIP handover, until the new holder's `notify` command
    /// has rerouted the VIPs. Has no effect if `is_allowed` is false or no script moves them.
    pub(in crate::cluster) fn with_serving_after_handover(mut self, is_allowed: bool) -> Self {
        let has_notify_master = self.backend.policy().is_some_and(|policy| policy.move_progress().is_some());
        let has_script = self.notify.is_some() || has_notify_master;
        self.flags.has_notify_script.store(has_script, std::sync::atomic::Ordering::Relaxed);
        Self { serves_after_handover: has_script && is_allowed, ..self }
    }

    pub(in crate::cluster) fn with_vips(self, vips: &GroupVips) -> Self {
        Self { is_bind_only: vips.is_bind_only(), routed_vips: vips.routed(), ..self }
    }

    /// Returns the progress of the runtime API changes, which all VIP groups share.
    pub(in crate::cluster) fn commands(&self) -> Option<Arc<SharedState>> {
        match &self.parent {
            Some(parent) => parent.commands.clone(),
            None => self.requests.as_ref().map(|requests| Arc::clone(&requests.shared)),
        }
    }

    /// Returns the state of pushes, which all VIP groups share.
    pub(super) fn main_files(&self) -> Option<&Files> {
        self.parent.as_ref().map_or(&self.files, |parent| &parent.files).as_ref()
    }

    pub(in crate::cluster) fn flags(&self) -> Arc<DriverFlags> {
        Arc::clone(&self.flags)
    }

    /// Removes the VIPs and packet relay rules left over from a previous run. Also reinstalls the packet
    /// filter, set to block all VIP traffic.
    pub(in crate::cluster) fn clean_up(&mut self) {
        self.backend.stop_relay(&[]);
        self.backend.rebuild_guard();
        self.inherits_drain = self.backend.can_drain() && self.backend.open_connections() > 0;
        if self.inherits_drain {
            self.backend.pause();
        } else {
            self.backend.close_guard();
        }
        self.backend.remove_addresses();
    }

    pub(in crate::cluster) fn events(&self) -> Events {
        self.events.clone()
    }
}
