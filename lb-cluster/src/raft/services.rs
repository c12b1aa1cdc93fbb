//! Passes the requests of other nodes to health sharing and the replicators.

use crate::health::Health;
use crate::messages::broadcasts::Update;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::replication::memory::older;
use crate::replication::tables::TableReplicator;
use async_trait::async_trait;
use lb_consensus::raft::Services;
use lb_proxy::model::module::CommandSpec;
use lb_push::Files;

pub(super) struct Handlers {
    pub(super) health: Health,
    pub(super) tables: TableReplicator,
    pub(super) files: Option<Files>,
}

#[async_trait]
impl Services for Handlers {
    fn exchange_health(&self, frame: Frame) -> Frame {
        let from = frame.from;
        self.health.receive(frame);
        self.health.response_for(from)
    }

    async fn update_tables_with_ack(&self, updates: &TableUpdatesWithAck) -> bool {
        self.tables.receive_with_ack(updates).await
    }

    async fn sync_secrets(&self, message: &SyncMessage) -> Option<SyncMessage> {
        Some(older::respond(self.tables.active_plan()?, Some(message.clone())).await)
    }

    async fn sync_broadcasts(&self, update: Update) -> Option<Update> {
        Some(self.tables.older_nodes()?.handle_broadcasts(self.tables.active_plan()?, update).await)
    }

    async fn handle_push(&self, from: &str, request: ConfigRequest) -> ConfigResponse {
        match &self.files {
            Some(files) => files.handle_request(from, request).await,
            None => ConfigResponse::Closed,
        }
    }

    async fn run_broadcast(&self, words: &[String]) -> Result<(), String> {
        match self.tables.plan() {
            Some(plan) => CommandSpec::run_broadcast(&plan, words).await,
            // A witness, or a node that is still starting, has no proxy and so no state to change.
            None => Ok(()),
        }
    }
}
