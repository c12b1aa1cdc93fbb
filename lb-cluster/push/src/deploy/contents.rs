//! Copies the contents of versions between nodes. The privileged process names those that it lacks.

use super::push::{Download, chunk_response, download_from_voters};
use crate::disk::config_file::Edits;
use crate::disk::writer::{Failure, Order, Report};
use crate::messages::config::{CHUNK_SIZE, ConfigRequest, ConfigResponse, Digest};
use crate::raft::Line;
use crate::register::Version;
use crate::runtime::{now, timeout};
use crate::{Files, MAX_TEXT, transport};
use std::sync::Arc;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a node whose privileged process is busy tells a peer to wait, and for which that peer does so.
const BUSY_DELAY: Duration = Duration::from_millis(500);
const BUSY_TIMEOUT: Duration = Duration::from_secs(100);
/// Limit on the rounds of one order. Each round fetches a document, or the contents of one.
const MAX_ROUNDS: usize = 200;
/// Maximum size of the commands that a node reports with its edits. An edit that is in force only through a further
/// command is not recorded, and stays on its node.
const MAX_REPORTED_COMMANDS: usize = CHUNK_SIZE / 2;

impl Files {
    /// Like [`Self::call_writer`], and first fetches the contents that the order needs from other nodes.
    pub(crate) async fn call_with_contents(&self, order: Order) -> Result<Report, Failure> {
        self.call_with_contents_from(order, None).await
    }

    /// Like [`Self::call_with_contents`], and tries the node `source` first.
    pub(crate) async fn call_with_contents_from(
        &self,
        order: Order,
        source: Option<&str>,
    ) -> Result<Report, Failure> {
        let mut peers = self.lines_to_peers(source);
        for _ in 0..MAX_ROUNDS {
            let digests = match self.call_writer(order.clone()).await? {
                Report::Missing(digests) => digests,
                report => return Ok(report),
            };
            for digest in digests {
                let content =
                    download_from_any(&mut peers, &digest).await.ok_or_else(Failure::missing_content)?;
                self.call_writer(Order::AddContent(content)).await?;
            }
        }
        Err(Failure::missing_content())
    }

    /// Keeps the accepted `version` from reverting a new node's files, if the other nodes run the same as edits.
    pub(super) async fn adopt_edits(&self, version: &Version) -> Result<(), Failure> {
        if self.version() > 0 {
            return Ok(());
        }
        self.adopt_from_peers(version).await
    }

    /// Takes version 0 from the older nodes that run the `accepted` version.
    pub(super) async fn adopt_from_peers(&self, accepted: &Version) -> Result<(), Failure> {
        let mut peers = self.edits_of_peers().await;
        peers.retain(|peer| peer.version >= accepted.number);
        if !peers.is_empty() {
            self.call_with_contents(Order::AdoptEdits(accepted.digest.clone(), peers)).await?;
        }
        Ok(())
    }

    /// Returns the edits of the other nodes that are reachable.
    pub(super) async fn edits_of_peers(&self) -> Vec<Edits> {
        let mut peers = Vec::new();
        for (_, download) in download_from_voters(self, ConfigRequest::LocalEdits).await {
            if let Download::Complete(bytes) = download {
                peers.extend(Edits::decode(&bytes));
            }
        }
        peers
    }

    fn lines_to_peers(&self, first: Option<&str>) -> Vec<Line> {
        let Some(node) = self.node() else { return Vec::new() };
        let mut peers = Vec::from_iter(node.status().proxy_peers());
        peers.sort_by_key(|(_, member)| Some(member.name.as_str()) != first);
        peers.into_iter().map(|(peer, member)| node.line(peer, member)).collect()
    }

    /// Responds with the chunk at `offset` of the content with `digest`.
    pub(crate) async fn chunk(&self, digest: &Digest, offset: usize) -> ConfigResponse {
        let cached = self.staging().text(digest);
        let content = match cached {
            Some(content) => content,
            None => match self.call_for_peer(Order::Content(digest.clone())).await {
                Some(Ok(Report::Text(content))) => Arc::new(content),
                Some(_) => return ConfigResponse::Piece(None),
                None => return ConfigResponse::Wait,
            },
        };
        let Some(rest) = content.get(offset..) else { return ConfigResponse::Piece(None) };
        if rest.len() > CHUNK_SIZE {
            self.staging().cache(digest.clone(), Arc::clone(&content));
        }
        ConfigResponse::Piece(Some(rest[..rest.len().min(CHUNK_SIZE)].to_vec()))
    }

    /// Responds with the chunk at `offset` of this node's edits.
    pub(crate) async fn edits_chunk(&self, offset: usize) -> ConfigResponse {
        match self.call_for_peer(Order::Edits).await {
            Some(Ok(Report::Edits(mut edits))) => {
                if let Ok(inventory) = self.inventory().await {
                    edits.commands =
                        self.node_commands(&inventory, &self.replaced_tls_files(), MAX_REPORTED_COMMANDS);
                }
                chunk_response(postcard::to_allocvec(&edits).ok(), offset)
            }
            Some(_) => ConfigResponse::Piece(None),
            None => ConfigResponse::Wait,
        }
    }

    /// Like [`Self::call_writer`], but returns `None` if the privileged process is busy, as during a long validation. The
    /// peer would otherwise take this node for unreachable.
    async fn call_for_peer(&self, order: Order) -> Option<Result<Report, Failure>> {
        if let Some(writer) = &self.0.writer {
            drop(timeout(BUSY_DELAY, writer.lock()).await.ok()?);
        }
        Some(self.call_writer(order).await)
    }
}

/// Sends `request`, and repeats it while the peer responds with [`ConfigResponse::Wait`].
pub(super) async fn request_patiently(
    line: &mut Line,
    request: ConfigRequest,
    limit: Duration,
) -> Result<ConfigResponse, transport::Error> {
    let deadline = now() + BUSY_TIMEOUT;
    loop {
        let response = line.send_config_request(request.clone(), limit).await?;
        if response != ConfigResponse::Wait || now() >= deadline {
            return Ok(response);
        }
    }
}

/// Moves the peer that has the content to the front, because it probably has the next one too.
async fn download_from_any(peers: &mut [Line], digest: &Digest) -> Option<Vec<u8>> {
    for index in 0..peers.len() {
        if let Some(content) = download(&mut peers[index], digest).await {
            peers[..=index].rotate_right(1);
            return Some(content);
        }
    }
    None
}

async fn download(line: &mut Line, digest: &Digest) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    while content.len() <= MAX_TEXT {
        let request = ConfigRequest::Piece(digest.clone(), content.len());
        let Ok(ConfigResponse::Piece(Some(chunk))) = request_patiently(line, request, REQUEST_TIMEOUT).await
        else {
            return None;
        };
        content.extend_from_slice(&chunk);
        if chunk.len() < CHUNK_SIZE {
            break;
        }
    }
    (Digest::of(&content) == *digest).then_some(content)
}
