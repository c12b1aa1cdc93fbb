//! Client for requests to a peer that bypass the Raft log: health, tables, secrets, handovers and
//! configuration pushes.

use super::messenger::Messenger;
use super::network::{Request, Response, send_request};
use super::relay_inbox::HandoverMessage;
use super::{Defects, Error, Rank, SelfReport};
use crate::messages::broadcasts::Update;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::messages::health::Frame;
use crate::messages::secrets::SyncMessage;
use crate::messages::tables::{TableUpdates, TableUpdatesWithAck};
use crate::state::NodeId;
use crate::transport::{self, Link};
use std::time::Duration;

/// Client for non-Raft requests to one peer.
pub struct Line {
    to: NodeId,
    link: Link,
    /// Set if requests are also sent as datagrams.
    messenger: Option<Messenger>,
    table_format: TableFormat,
}

/// The format of stick table updates that a peer accepts.
enum TableFormat {
    /// No update has been sent yet, or the last one failed.
    Unknown,
    WithAck,
    /// The peer runs an older lb version that does not acknowledge updates.
    Legacy,
}

impl Line {
    pub(super) fn new(to: NodeId, link: Link) -> Self {
        Self { to, link, messenger: None, table_format: TableFormat::Unknown }
    }

    /// Creates a client for idempotent requests that must not wait for a TCP retransmission.
    pub(super) fn urgent(to: NodeId, link: Link, messenger: Messenger) -> Self {
        Self { messenger: Some(messenger), ..Self::new(to, link) }
    }

    /// Returns the peer's ID.
    pub fn to(&self) -> NodeId {
        self.to
    }

    /// Sends the peer a message about cluster-wide health checks and returns its response.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn exchange_health(&mut self, frame: Frame, limit: Duration) -> Result<Frame, Error> {
        match self.request(Request::Health(frame), limit).await.map_err(request_failed)? {
            Response::Health(frame) => Ok(frame),
            _ => Err(unexpected_response()),
        }
    }

    /// Sends stick table updates. Returns true if the peer requests a full sync.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    #[doc(hidden)]
    pub async fn send_table_updates(
        &mut self,
        with_ack: TableUpdatesWithAck,
        limit: Duration,
    ) -> Result<bool, Error> {
        // While the peer's format is unknown, keep a copy of the updates to resend in the legacy format.
        let fallback = match self.table_format {
            TableFormat::Legacy => return self.send_legacy_table_updates(with_ack.updates, limit).await,
            TableFormat::Unknown => Some(with_ack.updates.clone()),
            TableFormat::WithAck => None,
        };
        let response = self.request(Request::TableUpdatesWithAck(with_ack), limit).await;

        // An older peer refuses the request because it cannot decode it.
        if let Err(transport::Error::Refused(_)) = response
            && let Some(updates) = fallback
        {
            return self.send_legacy_table_updates(updates, limit).await;
        }
        self.table_format = if response.is_ok() { TableFormat::WithAck } else { TableFormat::Unknown };
        full_sync_requested(response)
    }

    async fn send_legacy_table_updates(
        &mut self,
        updates: TableUpdates,
        limit: Duration,
    ) -> Result<bool, Error> {
        let response = self.request(Request::TableUpdates(updates), limit).await;
        self.table_format = if response.is_ok() { TableFormat::Legacy } else { TableFormat::Unknown };
        full_sync_requested(response)
    }

    /// Sends the peer a message about this node's handover of the VIPs. Returns true if the peer agrees to
    /// relay the packets of the connections that this node still serves.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit` or the peer does not support such relaying.
    #[doc(hidden)]
    pub async fn send_handover(
        &mut self,
        message: HandoverMessage,
        limit: Duration,
    ) -> Result<bool, transport::Error> {
        match self.request(Request::Handover(message), limit).await? {
            Response::Handover(relays) => Ok(relays),
            _ => Err(transport::Error::Malformed("unexpected response type")),
        }
    }

    /// Sends the peer a message that synchronises replicated secrets, and returns its response.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    #[doc(hidden)]
    pub async fn sync_secrets(&mut self, sync: SyncMessage, limit: Duration) -> Result<SyncMessage, Error> {
        match self.request(Request::SyncSecrets(sync), limit).await.map_err(request_failed)? {
            Response::SecretsSynced(sync) => Ok(sync),
            _ => Err(unexpected_response()),
        }
    }

    /// Exchanges broadcast commands with the peer. Returns `None` if it runs no proxy yet.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit` or the peer keeps no log of commands.
    #[doc(hidden)]
    pub async fn sync_broadcasts(
        &mut self,
        update: Update,
        limit: Duration,
    ) -> Result<Option<Update>, transport::Error> {
        match self.request(Request::SyncBroadcasts(Box::new(update)), limit).await? {
            Response::BroadcastsSynced(update) => Ok(update.map(|update| *update)),
            _ => Err(transport::Error::Malformed("unexpected response type")),
        }
    }

    /// Runs a runtime API command, such as `purge cache`, on the peer.
    ///
    /// # Errors
    /// Returns the reason why the command failed there or was not confirmed within `limit`.
    #[doc(hidden)]
    pub async fn run_command(&mut self, words: Vec<String>, limit: Duration) -> Result<(), String> {
        match self.request(Request::Command(words), limit).await {
            Ok(Response::Executed(result)) => result,
            Ok(_) | Err(transport::Error::Refused(_)) => {
                Err("refused; it may run an older version".to_owned())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns whether the peer responds and still has the expected node ID.
    #[doc(hidden)]
    pub async fn is_reachable(&mut self, limit: Duration) -> bool {
        matches!(self.request(Request::Members, limit).await, Ok(Response::Members(_)))
    }

    /// Requests the peer's report on its ability to hold the VIPs. Returns `None` if it does not respond
    /// within `limit`.
    #[doc(hidden)]
    pub async fn query_eligibility(&mut self, limit: Duration) -> Option<SelfReport> {
        // Try the newest form of the query first. An older peer refuses the forms that it cannot decode.
        let mut response = self.request(Request::Fitness { from_member: true }, limit).await;
        for older in [Request::Eligibility, Request::Condition] {
            if matches!(response, Err(transport::Error::Refused(_))) {
                response = self.request(older, limit).await;
            }
        }

        match response.ok()? {
            Response::Fitness(report, defects) => Some(SelfReport { defects, ..report }),
            Response::Eligibility(report) if report.rank == Rank::Healthy => Some(report),
            Response::Eligibility(report) => Some(SelfReport { defects: Defects::UNKNOWN, ..report }),
            Response::Condition { fit } => {
                let rank = if fit { Rank::Healthy } else { Rank::Unable };
                Some(SelfReport { rank, serving: true, ..SelfReport::default() })
            }
            _ => None,
        }
    }

    async fn request(&mut self, request: Request, limit: Duration) -> Result<Response, transport::Error> {
        match &self.messenger {
            Some(messenger) => messenger.send(&mut self.link, self.to, request, limit).await,
            None => send_request(&mut self.link, Some(self.to), request, limit).await,
        }
    }

    /// Sends a configuration push request.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit` or the peer does not support pushes.
    #[doc(hidden)]
    pub async fn send_config_request(
        &mut self,
        request: ConfigRequest,
        limit: Duration,
    ) -> Result<ConfigResponse, transport::Error> {
        match send_request(&mut self.link, Some(self.to), Request::Config(request), limit).await? {
            Response::Config(response) => Ok(response),
            _ => Err(transport::Error::Malformed("unexpected response type")),
        }
    }
}

fn full_sync_requested(response: Result<Response, transport::Error>) -> Result<bool, Error> {
    match response.map_err(request_failed)? {
        Response::TablesUpdated(needs_full_sync) => Ok(needs_full_sync),
        _ => Err(unexpected_response()),
    }
}

fn request_failed(error: transport::Error) -> Error {
    Error::NotCommitted(error.to_string())
}

fn unexpected_response() -> Error {
    Error::NotCommitted("unexpected response type".to_owned())
}
