//! Settings of a `Driver`.

use super::super::members::MainNode;
use crate::command_replication::RequestQueue;
use crate::control::{DriverFlags, View};
use crate::counts::Counts;
use crate::events::Events;
use crate::health::Health;
use crate::notify::Sender;
use crate::raft::{Replica, Settings};
use crate::table_replication::TableReplicator;
use crate::transport::Identity;
use crate::vip::{BackendHandle, Preference, VipBackend, VipCommand};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The main cluster's Raft node and replicated state, for use by the driver of an additional VIP group.
#[derive(Clone)]
pub(in crate::cluster) struct Parent {
    pub(in crate::cluster) node: MainNode,
    pub(in crate::cluster) replica: Arc<Replica>,
    pub(in crate::cluster) flags: Arc<DriverFlags>,
}

/// Settings and handles needed to construct a `Driver`.
pub(crate) struct DriverConfig {
    /// Whether this node is a witness, which votes but never holds the VIPs.
    pub(crate) witness: bool,
    pub(super) name: String,
    /// Whether this node takes priority in pair mode when both nodes could acquire the VIPs.
    pub(super) is_senior: bool,
    /// Maximum election timeout.
    pub(super) election: Duration,
    /// Interval between leader heartbeats.
    pub(super) heartbeat: Duration,
    /// Delay before a new leader may acquire the VIPs, in case the previous holder keeps responding on them
    /// after its lease has expired.
    pub(super) succession: Duration,
    pub(super) identity: Identity,
    pub(super) backend: BackendHandle,
    pub(super) notify: Option<Sender>,
    /// Whether the node keeps serving after a handover even if no node relays packets to it. Clients reach
    /// it until the next holder's `notify` command has moved the address.
    pub(super) lingers: bool,
    pub(super) preference: Preference,
    pub(super) view_tx: watch::Sender<Option<View>>,
    pub(super) events: Events,
    pub(super) counts: Arc<Counts>,
    /// Queue of requests from runtime API sessions.
    pub(super) requests: Option<RequestQueue>,
    pub(super) health: Health,
    pub(super) shares: TableReplicator,
    pub(super) flags: Arc<DriverFlags>,
    /// Description of the VIPs for log messages.
    pub(super) addresses: String,
    /// Set if this driver serves an additional VIP group with its own Raft log.
    pub(super) parent: Option<Parent>,
}

impl DriverConfig {
    /// Creates a driver configuration from the node's settings and its VIP backend.
    pub(crate) fn new(
        settings: &Settings,
        backend: Box<dyn VipBackend>,
        notify: Option<Sender>,
        view_tx: watch::Sender<Option<View>>,
    ) -> Self {
        let preference = Preference::new(settings.preferred.clone());
        // If both nodes of a two-node cluster (pair mode) could take the VIPs, the one whose name sorts
        // first wins. The `prefer` setting is not used as the tie-breaker, because the nodes can have
        // different values for it during a configuration change.
        let senior = settings.listed.iter().min_by_key(|member| &member.name);
        let mut backend = BackendHandle::new(backend);
        let is_pair = backend.prober().is_some().into();
        Self {
            witness: settings.me.witness,
            name: settings.me.name.clone(),
            is_senior: senior == Some(&settings.me),
            election: settings.election.1,
            heartbeat: settings.heartbeat,
            succession: settings.succession,
            identity: settings.identity.clone(),
            backend,
            notify,
            lingers: false,
            preference,
            view_tx,
            events: settings.events.clone(),
            counts: Arc::clone(&settings.counts),
            requests: None,
            health: settings.health.clone(),
            shares: settings.shares.clone(),
            flags: Arc::new(DriverFlags { catching_up: true.into(), is_pair, ..DriverFlags::default() }),
            addresses: "the VIPs".to_owned(),
            parent: None,
        }
    }

    /// Makes the driver serve requests from runtime API sessions.
    pub(in crate::cluster) fn with_requests(self, requests: RequestQueue) -> Self {
        Self { requests: Some(requests), ..self }
    }

    /// Sets the VIP group's name for log messages, for clusters with several groups.
    pub(in crate::cluster) fn with_group_name(self, addresses: String) -> Self {
        Self { addresses, ..self }
    }

    /// Marks the driver as serving an additional VIP group of `parent`.
    pub(in crate::cluster) fn with_parent(self, events: Events, parent: Parent) -> Self {
        Self { events, parent: Some(parent), ..self }
    }

    /// Makes the node keep serving after it hands over the VIPs, until the next holder's `notify` command
    /// has moved them. Applies only if `is_allowed` is true and a `notify` command is configured.
    pub(in crate::cluster) fn with_lingering(self, is_allowed: bool) -> Self {
        Self { lingers: self.notify.is_some() && is_allowed, ..self }
    }

    pub(in crate::cluster) fn flags(&self) -> Arc<DriverFlags> {
        Arc::clone(&self.flags)
    }

    /// Removes packet relay rules and VIPs left over from a previous run, and reinstalls the VIP packet
    /// filter (the guard) in its blocking state.
    pub(in crate::cluster) fn clean_up(&mut self) {
        self.backend.execute(VipCommand::StopRelay(&[]));
        self.backend.execute(VipCommand::RebuildGuard);
        self.backend.execute(VipCommand::CloseGuard);
        self.backend.execute(VipCommand::RemoveAddresses);
    }

    pub(in crate::cluster) fn events(&self) -> Events {
        self.events.clone()
    }
}
