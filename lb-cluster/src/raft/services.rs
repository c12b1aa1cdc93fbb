//! Passes the requests of other nodes to health sharing and the replicators.

use crate::health::Health;
use crate::messages::broadcasts::Update;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::TableUpdatesWithAck;
use crate::replication::tables::TableReplicator;
use async_trait::async_trait;
use lb_consensus::raft::Services;
use lb_proxy::compile::Plan;
use std::sync::Arc;

pub(super) struct Handlers {
    pub(super) health: Health,
    pub(super) tables: TableReplicator,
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
        Some(self.tables.secrets()?.handle_sync(message).await)
    }

    async fn sync_broadcasts(&self, from: &str, update: Update) -> Option<Update> {
        self.tables.secrets()?.broadcasts().handle_update(from, update).await
    }

    async fn handle_push(&self, from: &str, request: ConfigRequest) -> ConfigResponse {
        match self.tables.files() {
            Some(files) => files.handle_request(from, request).await,
            None => ConfigResponse::Closed,
        }
    }

    fn plan(&self) -> Option<Arc<Plan>> {
        self.tables.plan()
    }
}
