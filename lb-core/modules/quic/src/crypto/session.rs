//! Adapts lb's TLS handshake to quinn-proto.
//!
//! The application keys become available only once the peer has been authenticated. A listener then frees the TLS
//! session, while a connection to a server keeps it to receive tickets.

use super::packet::{Aead, IV_SIZE, TAG_SIZE};
use super::suite::{Suite, initial_keys};
use crate::settings::Limits;
use bytes::BytesMut;
use lb_tls::Endpoint;
use lb_tls::quic::{Level, Outcome, QuicHandshake};
use openssl::ssl::Ssl;
use parking_lot::{Mutex, MutexGuard};
use quinn_proto::crypto::{
    self, CryptoError, ExportKeyingMaterialError, HeaderKey, KeyPair, Keys, PacketKey, UnsupportedVersion,
};
use quinn_proto::transport_parameters::TransportParameters;
use quinn_proto::{ConnectError, ConnectionId, Side, TransportError, TransportErrorCode};
use std::any::Any;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The fixed key and nonce of a Retry packet's integrity tag (RFC 9001, section 5.8).
const RETRY_KEY: [u8; 16] = *b"\xbe\x0c\x69\x0b\x9f\x66\x57\x5a\x1d\x76\x6b\x54\xe3\x68\xc8\x4e";
const RETRY_NONCE: [u8; IV_SIZE] = *b"\x46\x15\x99\xd3\x5d\x63\x2b\xf2\x23\x98\x25\xbb";

/// TLS alerts (RFC 8446, section 6).
const UNEXPECTED_MESSAGE: u8 = 10;
const HANDSHAKE_FAILURE: u8 = 40;

/// Maximum size of all handshake messages of one peer.
const MAX_HANDSHAKE_SIZE: usize = 128 << 10;

/// Receives the progress and the result of a handshake.
#[derive(Clone, Default)]
pub(crate) struct OutcomeSlot(Arc<Progress>);

#[derive(Default)]
struct Progress {
    outcome: Mutex<Option<Box<Outcome>>>,
    has_handshake_packet: AtomicBool,
}

impl OutcomeSlot {
    fn lock(&self) -> MutexGuard<'_, Option<Box<Outcome>>> {
        self.0.outcome.lock()
    }

    pub(crate) fn take(&self) -> Option<Outcome> {
        self.lock().take().map(|outcome| *outcome)
    }

    /// Returns whether the client has sent a valid Handshake packet, which proves its address (RFC 9000, section 8.1).
    pub(crate) fn has_handshake_packet(&self) -> bool {
        self.0.has_handshake_packet.load(Relaxed)
    }
}

/// The key of the client's Handshake packets, which reports its first successful use.
struct ReportingKey {
    key: Box<dyn PacketKey>,
    progress: Arc<Progress>,
}

impl PacketKey for ReportingKey {
    fn decrypt(&self, number: u64, header: &[u8], payload: &mut BytesMut) -> Result<(), CryptoError> {
        self.key.decrypt(number, header, payload)?;
        self.progress.has_handshake_packet.store(true, Relaxed);
        Ok(())
    }

    fn encrypt(&self, number: u64, packet: &mut [u8], header_size: usize) {
        self.key.encrypt(number, packet, header_size);
    }

    fn tag_len(&self) -> usize {
        self.key.tag_len()
    }

    fn confidentiality_limit(&self) -> u64 {
        self.key.confidentiality_limit()
    }

    fn integrity_limit(&self) -> u64 {
        self.key.integrity_limit()
    }
}

/// The TLS settings of one client connection. The default value cannot start a handshake. It is used for packets that
/// precede a connection, such as a Retry.
#[derive(Default)]
pub(crate) struct Tls {
    /// Taken when the handshake starts, so that the connection does not keep replaced certificates in memory.
    endpoint: Mutex<Option<Arc<Endpoint>>>,
    outcome: OutcomeSlot,
    limits: Limits,
    max_head_size: usize,
    destination: Option<IpAddr>,
}

impl Tls {
    pub(crate) fn new(
        endpoint: Option<Arc<Endpoint>>,
        outcome: OutcomeSlot,
        limits: Limits,
        max_head_size: usize,
        destination: IpAddr,
    ) -> Self {
        Self {
            endpoint: Mutex::new(endpoint),
            outcome,
            limits,
            max_head_size,
            destination: Some(destination),
        }
    }

    fn start_handshake(&self, parameters: &TransportParameters) -> Option<QuicHandshake> {
        let endpoint = self.endpoint.lock().take()?;
        let Limits { streams, windows, .. } = self.limits;
        // The settings that a client reuses for early data (RFC 9000, section 7.4.1; RFC 9114, section 7.2.4.2).
        let reused = [streams, windows.early(), windows.stream, self.max_head_size as u32];
        let encoded = super::parameters::encode(parameters, windows.unread_stream())?;
        endpoint.quic_handshake(encoded, reused.map(u32::to_be_bytes).concat(), self.destination).ok()
    }
}

impl crypto::ServerConfig for Tls {
    fn initial_keys(&self, version: u32, connection_id: &ConnectionId) -> Result<Keys, UnsupportedVersion> {
        if version == 1 { Ok(initial_keys(connection_id, Side::Server)) } else { Err(UnsupportedVersion) }
    }

    fn retry_tag(&self, _: u32, original_id: &ConnectionId, packet: &[u8]) -> [u8; TAG_SIZE] {
        // After a failure, the client discards the packet and tries again.
        retry_tag(original_id, packet).unwrap_or_default()
    }

    fn start_session(self: Arc<Self>, _: u32, parameters: &TransportParameters) -> Box<dyn crypto::Session> {
        Box::new(Session::new(Side::Server, self.start_handshake(parameters), self.outcome.clone()))
    }
}

fn retry_tag(original_id: &ConnectionId, packet: &[u8]) -> Option<[u8; TAG_SIZE]> {
    let header = [&[original_id.len() as u8][..], &original_id[..], packet].concat();
    let mut tag = [0; TAG_SIZE];
    Aead::new(Suite::Aes128, RETRY_KEY.to_vec(), RETRY_NONCE).seal(0, &header, &mut tag).ok()?;
    Some(tag)
}

/// The TLS settings of one connection to a server.
pub(crate) struct ClientTls {
    session: Mutex<Option<Ssl>>,
    outcome: OutcomeSlot,
}

impl ClientTls {
    pub(crate) fn new(session: Ssl, outcome: OutcomeSlot) -> Self {
        Self { session: Mutex::new(Some(session)), outcome }
    }
}

impl crypto::ClientConfig for ClientTls {
    fn start_session(
        self: Arc<Self>,
        _: u32,
        _: &str,
        parameters: &TransportParameters,
    ) -> Result<Box<dyn crypto::Session>, ConnectError> {
        let session = self.session.lock().take();
        let mut encoded = Vec::new();
        parameters.write(&mut encoded);
        let handshake = session.and_then(|session| QuicHandshake::to_server(session, encoded).ok());
        // The handshake cannot start if the server's settings rule out TLS 1.3, for example by their list of curves.
        let handshake = handshake.ok_or(ConnectError::UnsupportedVersion)?;
        Ok(Box::new(Session::new(Side::Client, Some(handshake), self.outcome.clone())))
    }
}

struct Session {
    side: Side,
    handshake: Option<QuicHandshake>,
    outcome: OutcomeSlot,
    /// The highest level whose keys quinn-proto has received.
    level: Level,
    handshake_bytes: usize,
    suite: Suite,
    peer_parameters: Option<Vec<u8>>,
    early_secret: Vec<u8>,
    /// The secrets from which the latest keys were derived.
    secrets: KeyPair<Vec<u8>>,
}

impl Session {
    fn new(side: Side, handshake: Option<QuicHandshake>, outcome: OutcomeSlot) -> Self {
        Self {
            side,
            handshake,
            outcome,
            level: Level::Initial,
            handshake_bytes: 0,
            suite: Suite::Aes128,
            peer_parameters: None,
            early_secret: Vec::new(),
            secrets: KeyPair { local: Vec::new(), remote: Vec::new() },
        }
    }
}

fn alert(number: u8) -> TransportError {
    TransportError { code: TransportErrorCode::crypto(number), frame: None, reason: String::new() }
}

impl crypto::Session for Session {
    fn initial_keys(&self, connection_id: &ConnectionId, side: Side) -> Keys {
        initial_keys(connection_id, side)
    }

    fn early_crypto(&self) -> Option<(Box<dyn HeaderKey>, Box<dyn PacketKey>)> {
        let secret = &self.early_secret;
        if secret.is_empty() {
            return None;
        }
        Some((self.suite.header_key(secret), self.suite.packet_key(secret)))
    }

    fn is_handshaking(&self) -> bool {
        self.level != Level::Application
    }

    fn read_handshake(&mut self, input: &[u8]) -> Result<bool, TransportError> {
        // Count only the handshake towards the size limit, because a server may send any number of tickets later.
        let is_handshaking = self.level != Level::Application;
        if is_handshaking {
            self.handshake_bytes += input.len();
        }
        if self.handshake_bytes > MAX_HANDSHAKE_SIZE {
            return Err(alert(UNEXPECTED_MESSAGE));
        }

        let handshake = self.handshake.as_mut().ok_or_else(|| alert(UNEXPECTED_MESSAGE))?;
        let outcome = handshake.receive(input);
        if is_handshaking && let Some(outcome) = outcome {
            *self.outcome.lock() = Some(Box::new(outcome));
        }

        let transcript = handshake.transcript();
        if let Some(number) = transcript.alert {
            // Without the handshake, no keys can be produced any more.
            self.handshake = None;
            return Err(alert(number));
        }
        // The suite is 0 until it has been negotiated.
        if transcript.suite != 0 {
            self.suite = Suite::from_number(transcript.suite).ok_or_else(|| alert(HANDSHAKE_FAILURE))?;
        }
        if let Some(parameters) = transcript.peer_parameters.take() {
            self.peer_parameters = Some(parameters);
        }
        self.early_secret.clone_from(&transcript.read_secrets[Level::Early as usize]);
        Ok(false)
    }

    fn transport_parameters(&self) -> Result<Option<TransportParameters>, TransportError> {
        let read = |mut encoded: &[u8]| TransportParameters::read(self.side, &mut encoded);
        Ok(self.peer_parameters.as_deref().map(read).transpose()?)
    }

    /// Appends the pending handshake messages to `output`. Returns the keys of the next level once they are available.
    fn write_handshake(&mut self, output: &mut Vec<u8>) -> Option<Keys> {
        let transcript = self.handshake.as_mut()?.transcript();
        output.append(&mut transcript.output[self.level as usize]);
        let next = match self.level {
            Level::Initial | Level::Early => Level::Handshake,
            Level::Handshake => Level::Application,
            Level::Application if self.side.is_client() => return None,
            Level::Application => {
                self.handshake = None;
                self.peer_parameters = None;
                return None;
            }
        };

        let local = &transcript.write_secrets[next as usize];
        let remote = &transcript.read_secrets[next as usize];
        if local.is_empty() || remote.is_empty() {
            return None;
        }
        self.level = next;
        self.secrets = KeyPair { local: local.clone(), remote: remote.clone() };

        let mut keys = self.suite.keys(local, remote);
        if next == Level::Handshake {
            keys.packet.remote =
                Box::new(ReportingKey { key: keys.packet.remote, progress: Arc::clone(&self.outcome.0) });
        }
        Some(keys)
    }

    fn next_1rtt_keys(&mut self) -> Option<KeyPair<Box<dyn PacketKey>>> {
        let suite = self.suite;
        let KeyPair { local, remote } = &mut self.secrets;
        *local = suite.next_secret(local);
        *remote = suite.next_secret(remote);
        Some(KeyPair { local: suite.packet_key(local), remote: suite.packet_key(remote) })
    }

    fn is_valid_retry(&self, original_id: &ConnectionId, header: &[u8], payload: &[u8]) -> bool {
        let parts = payload.split_last_chunk::<TAG_SIZE>();
        parts.is_some_and(|(token, tag)| retry_tag(original_id, &[header, token].concat()) == Some(*tag))
    }

    /// Returns the peer's idle timeout as a `Duration`, if it has one.
    fn handshake_data(&self) -> Option<Box<dyn Any>> {
        let timeout = super::parameters::idle_timeout(self.peer_parameters.as_deref()?)?;
        Some(Box::new(timeout))
    }

    // The remaining methods are stubs: lb sends no early data, and reads the handshake's results from `OutcomeSlot`.

    fn peer_identity(&self) -> Option<Box<dyn Any>> {
        None
    }

    fn early_data_accepted(&self) -> Option<bool> {
        None
    }

    fn export_keying_material(
        &self,
        _: &mut [u8],
        _: &[u8],
        _: &[u8],
    ) -> Result<(), ExportKeyingMaterialError> {
        Err(ExportKeyingMaterialError)
    }
}
