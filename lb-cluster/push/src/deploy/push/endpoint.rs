//! Delivery of push requests to this node or to a peer.

use crate::deploy::contents::request_patiently;
use crate::messages::config::{CHUNK_SIZE, ConfigRequest, ConfigResponse};
use crate::raft::{Line, Node};
use crate::{Files, MAX_TEXT, transport};
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use std::time::Duration;

/// Timeout for a request to another node.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Recipient of a push request: this node or a peer.
pub(crate) enum Endpoint {
    Local,
    Remote(Box<Line>),
}

/// Push recipients with their node names.
pub(crate) type Endpoints = Vec<(String, Endpoint)>;

/// Returns an endpoint for each witness, or for each other voter, sorted by name.
pub(crate) fn endpoints(node: &Node, me: &str, is_witness: bool) -> Endpoints {
    let status = node.status();
    let seats = status.seats.into_iter().filter(|seat| seat.voter && seat.member.witness == is_witness);
    let mut endpoints = Vec::new();
    for seat in seats {
        let name = seat.member.name.clone();
        let endpoint = if name == me {
            Endpoint::Local
        } else {
            Endpoint::Remote(Box::new(node.line(seat.node, seat.member)))
        };
        endpoints.push((name, endpoint));
    }
    endpoints.sort_by(|(one, _), (other, _)| one.cmp(other));
    endpoints
}

pub(crate) async fn send_request(
    files: &Files,
    me: &str,
    endpoint: &mut Endpoint,
    request: ConfigRequest,
) -> Result<ConfigResponse, transport::Error> {
    match endpoint {
        Endpoint::Local => Ok(files.handle_request(me, request).await),
        Endpoint::Remote(client) => client.send_config_request(request, REQUEST_TIMEOUT).await,
    }
}

/// The result of downloading data from a peer in chunks.
#[derive(PartialEq, Eq)]
pub(crate) enum Download {
    Complete(Vec<u8>),
    Unreachable,
}

impl Download {
    /// Decodes a complete download with postcard.
    pub(crate) fn decode<T: DeserializeOwned>(&self) -> Option<T> {
        let Self::Complete(bytes) = self else { return None };
        postcard::from_bytes(bytes).ok()
    }
}

/// Returns the response that carries the chunk of `bytes` at `offset`.
pub(crate) fn chunk_response(bytes: Option<Vec<u8>>, offset: usize) -> ConfigResponse {
    ConfigResponse::Piece(bytes.map(|bytes| bytes.into_iter().skip(offset).take(CHUNK_SIZE).collect()))
}

/// Downloads data in chunks from each other voter, and returns the results with the nodes' names. `request` builds the
/// request for the chunk at a byte offset.
pub(crate) async fn download_from_voters(
    files: &Files,
    request: impl Fn(usize) -> ConfigRequest + Copy,
) -> Vec<(String, Download)> {
    let Some(node) = files.node() else { return Vec::new() };
    let Some(me) = files.node_name() else { return Vec::new() };

    let mut downloads = Vec::new();
    for (name, endpoint) in endpoints(&node, me, false) {
        if let Endpoint::Remote(mut client) = endpoint {
            downloads.push(async move { (name, download(&mut client, request).await) });
        }
    }
    join_all(downloads).await
}

async fn download(client: &mut Line, request: impl Fn(usize) -> ConfigRequest) -> Download {
    let mut bytes = Vec::new();
    loop {
        let chunk = match request_patiently(client, request(bytes.len()), REQUEST_TIMEOUT).await {
            Ok(ConfigResponse::Piece(Some(chunk))) => chunk,
            // The peer has no such data, or accepts no pushes.
            Ok(_) => return Download::Complete(Vec::new()),
            Err(_) => return Download::Unreachable,
        };
        bytes.extend(&chunk);
        if chunk.len() < CHUNK_SIZE || bytes.len() >= MAX_TEXT {
            return Download::Complete(bytes);
        }
    }
}
