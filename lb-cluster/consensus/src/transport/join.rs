//! Joining a cluster by invitation, which needs no CA or shared secret on the new node.
//!
//! 1. `lb cluster invite` prints a [`Token`] with the inviting node's address, the hash of its key and a one-time
//!    secret.
//! 2. The new node generates its own key ([`Enrollment`]), connects, and checks the inviting node's key against the
//!    token.
//! 3. Only then does it send the secret ([`Application`]).
//! 4. The inviting node responds with the member list and the cluster's configuration ([`Welcome`]).

use super::frame::{self, FrameType, MAX_BODY};
use super::identity::{key_hash, peer_key};
use super::link::{Stream, buffered, dial, send_hello};
use super::trust::{Directory, KeyHash, Pinned, Secret};
use super::{Error, Hello, Identity, Version, keygen};
use crate::state::Member;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;
use tokio_openssl::SslStream;

/// Sent in the handshake instead of the cluster's settings, which a new node does not know yet.
pub(super) const TERMS: &[u8] = b"join";
const TOKEN_PREFIX: &str = "lbjoin1-";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_NAME_LENGTH: usize = 64;
/// Size of the frames that carry a [`Welcome`]. They are small so that each meets its timeout on a slow link.
const WELCOME_CHUNK_SIZE: usize = MAX_BODY / 16;
const HANDSHAKE_ATTEMPTS: usize = 4;
const RETRY_INTERVAL: Duration = Duration::from_millis(400);
/// Timeout for the whole join. It suffices for a response of `MAX_WELCOME` bytes at about 2 Mbit/s.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum size of the files that a new node receives, in bytes.
pub const MAX_FILES_SIZE: usize = 64 << 20;
/// Maximum size of those files together with their names and the list of members.
pub const MAX_WELCOME: usize = MAX_FILES_SIZE + (8 << 20);

/// The single-use credential that `lb cluster invite` prints.
#[derive(Serialize, Deserialize)]
pub struct Token {
    /// Name of the invited node.
    pub name: String,
    pub inviter: Pinned,
    pub secret: Secret,
}

impl Token {
    pub fn encode(&self) -> String {
        let bytes = postcard::to_allocvec(self).unwrap_or_default();
        format!("{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }

    pub fn decode(text: &str) -> Option<Self> {
        let base64 = text.trim().strip_prefix(TOKEN_PREFIX)?;
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(base64).ok()?;
        postcard::from_bytes(&bytes).ok()
    }
}

/// A node's name, address and private key, which it stores in its data directory.
#[derive(Clone, Serialize, Deserialize)]
pub struct Enrollment {
    pub me: Member,
    pub(super) key: String,
    /// `None` for the node that has created the cluster.
    pub inviter: Option<Member>,
    /// The members and their keys at the time of joining. The Raft store has the current list.
    pub(super) directory: Directory,
}

impl Enrollment {
    /// Generates the key of a node that is its cluster's only member.
    ///
    /// # Errors
    /// Fails if the TLS library does.
    pub fn new(me: Member) -> Result<Self, Error> {
        let key = keygen::generate_key()?;
        let directory = Directory {
            index: 0,
            keys: vec![Pinned { member: me.clone(), key: key_hash(&key)? }],
            members: vec![me.clone()],
        };
        Ok(Self {
            me,
            key: String::from_utf8_lossy(&key.private_key_to_pem_pkcs8()?).into_owned(),
            inviter: None,
            directory,
        })
    }

    /// Returns whether both enrollments have the same private key.
    pub fn has_key_of(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// Returns whether this enrollment is the successor of `earlier`: it has the same name, in a cluster that has pinned
    /// the earlier key.
    pub fn replaces(&self, earlier: &Self) -> bool {
        let Ok(identity) = Identity::pinned(earlier) else { return false };
        let Some(pins) = identity.pins() else { return false };
        let is_pinned = self.directory.keys.iter().any(|known| known.key == pins.me.key);
        is_pinned && self.me.name == earlier.me.name
    }
}

/// A new node's request to join the cluster.
pub struct Application {
    pub secret: Secret,
    pub address: SocketAddr,
    pub key: KeyHash,
}

/// The response to an accepted [`Application`]. Both nodes must use the same type `C` for the configuration.
#[derive(Serialize, Deserialize)]
pub struct Welcome<C> {
    /// The new node's own entry.
    pub member: Member,
    pub directory: Directory,
    /// The cluster's configuration and its files.
    pub stored: C,
}

/// Redeems `token` with the key and address of `draft`. Returns its enrollment and the cluster's configuration.
/// A used token can be redeemed again with the same `draft`, so an interrupted join can be retried.
///
/// # Errors
/// Fails if the inviting node is unreachable, has another key or refuses.
pub fn redeem<C: DeserializeOwned>(token: &Token, draft: Enrollment) -> Result<(Enrollment, C), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let welcome = runtime.block_on(async {
        tokio::time::timeout(TRANSFER_TIMEOUT, request_welcome::<C>(token, &draft)).await
    });
    let Welcome { member, directory, stored } = welcome.map_err(|_| Error::Late(TRANSFER_TIMEOUT))??;
    Ok((Enrollment { me: member, inviter: Some(token.inviter.member.clone()), directory, ..draft }, stored))
}

/// Connects to the inviting node. Retries, because that node limits the handshakes per second.
async fn connect(token: &Token, draft: &Enrollment) -> Result<SslStream<tokio::net::TcpStream>, Error> {
    let identity = Identity::pinned(draft)?;
    for _ in 0..HANDSHAKE_ATTEMPTS {
        let tcp = dial(draft.me.address.ip(), token.inviter.member.address).await?;
        let mut stream = SslStream::new(identity.session()?, tcp)?;
        if Pin::new(&mut stream).connect().await.is_ok() {
            return Ok(stream);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Err(Error::Refused("it has no open invitation for this address; the token is used or expired".into()))
}

async fn request_welcome<C: DeserializeOwned>(
    token: &Token,
    draft: &Enrollment,
) -> Result<Welcome<C>, Error> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, connect(token, draft)).await;
    let stream = connected.map_err(|_| Error::Late(CONNECT_TIMEOUT))??;
    if peer_key(stream.ssl()) != Some(token.inviter.key) {
        return Err(Error::Refused("its key does not match the token".into()));
    }

    let mut stream = buffered(stream);
    let hello = Hello { name: token.name.clone(), terms: TERMS.into(), version: Some(Version::current()) };
    send_hello(&mut stream, &hello).await?;
    let request = [&token.secret[..], &draft.me.address.port().to_be_bytes()].concat();
    frame::write(&mut stream, FrameType::Request, &request).await?;

    // The response spans several frames, and ends with an empty one.
    let mut welcome = Vec::new();
    loop {
        match frame::read(&mut stream, TRANSFER_TIMEOUT).await? {
            Some((FrameType::Response, part)) if part.is_empty() => break,
            Some((FrameType::Response, part)) if welcome.len() < MAX_WELCOME => welcome.extend(part),
            Some((FrameType::Refusal, reason)) => {
                return Err(Error::Refused(String::from_utf8_lossy(&reason).into_owned()));
            }
            _ => return Err(Error::Malformed("incomplete response")),
        }
    }
    postcard::from_bytes(&welcome).map_err(|_| Error::Malformed("invalid response"))
}

/// Serves the connection of a new node after its handshake message.
pub(super) async fn serve(
    stream: &mut Stream,
    source: SocketAddr,
    handler: &impl super::Handler,
) -> Result<(), Error> {
    let request = frame::read(stream, super::HANDSHAKE_TIMEOUT).await?;
    let Some(application) = request.and_then(|(_, body)| parse_application(&body, source, stream)) else {
        return Err(Error::Malformed("expected a token"));
    };

    match handler.welcome(application).await {
        Ok(welcome) => {
            for chunk in welcome.chunks(WELCOME_CHUNK_SIZE) {
                frame::write(stream, FrameType::Response, chunk).await?;
            }
            frame::write(stream, FrameType::Response, &[]).await
        }
        Err(reason) => {
            frame::write(stream, FrameType::Refusal, reason.as_bytes()).await?;
            Err(Error::Refused(reason))
        }
    }
}

/// Parses a request, which holds the token's secret and the new node's port. The connection supplies the rest.
fn parse_application(body: &[u8], source: SocketAddr, stream: &Stream) -> Option<Application> {
    let (secret, port_bytes) = body.split_first_chunk()?;
    let port = u16::from_be_bytes(port_bytes.try_into().ok()?);
    let key = peer_key(stream.get_ref().ssl())?;
    Some(Application { secret: *secret, address: SocketAddr::new(source.ip(), port), key })
}

/// Returns whether an invited node may be called `name`. The excluded words are prefixes of the runtime API.
pub fn is_node_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=MAX_NAME_LENGTH).contains(&name.len())
        && name.bytes().all(is_allowed)
        && !name.starts_with('-')
        && !["all", "local", "sum"].contains(&name)
}
