//! TLS session ticket keys (manual 5.1 "tls-ticket-keys"). Keys are loaded from a file or derived from random
//! secrets.

use super::pair::unix_time;
use super::store::decode;
use crate::clock::unix_seconds;
use crate::sys::ticket::{TicketKeyProvider, TicketStatus};
use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::World;
use haproxy_cfg_parser::file::reason_suffix;
use haproxy_cfg_parser::raw::{self, list};
use hmac::{Hmac, Mac};
use openssl::cipher::Cipher;
use openssl::cipher_ctx::CipherCtxRef;
use openssl::error::ErrorStack;
use openssl::ex_data::Index;
use openssl::rand::rand_bytes;
use openssl::ssl::{Ssl, SslRef, SslVersion};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};

/// Number of active ticket keys, taken from the end of the file.
const KEY_COUNT: usize = 3;

/// Secrets from which the ticket keys of `bind` lines without a key file are derived, oldest first.
pub type Seeds = [[u8; 32]; KEY_COUNT];

/// Generates a random secret, or returns `None` if the random number generator fails.
pub fn secret() -> Option<[u8; 32]> {
    let mut bytes = [0; 32];
    rand_bytes(&mut bytes).ok()?;
    Some(bytes)
}

/// Why a `tls-ticket-keys` file cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyFileError {
    #[error("'{path}' : unable to load ssl tickets keys file{}", reason_suffix(.error))]
    Unreadable { path: String, error: std::io::Error },
    #[error("'{path}' : unable to decode base64 key on line {line}")]
    NotBase64 { path: String, line: usize },
    #[error("'{path}' : wrong sized key on line {line}")]
    WrongSize { path: String, line: usize },
    #[error("'{0}' : please supply at least {KEY_COUNT} keys in the tls-tickets-file")]
    TooFewKeys(String),
}

/// A ticket key, split into its parts in HAProxy's layout.
#[derive(Clone, PartialEq, Eq)]
struct Key {
    name: [u8; 16],
    cipher: Vec<u8>,
    mac: Vec<u8>,
}

/// Three session ticket keys: previous, current and next. The current key encrypts new tickets, and all three
/// decrypt. The next key is needed for tickets from processes that have already rotated their keys.
pub(crate) struct TicketKeys {
    /// Path of the key file as configured. Derived keys have no file, so this identifies their `bind` line
    /// instead, as `PROXY/INDEX`.
    pub(crate) file: String,
    /// The keys, oldest first. The runtime API can replace them.
    keys: ArcSwap<[Key; KEY_COUNT]>,
}

impl TicketKeys {
    /// Reads a file with one base64 key per line.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn read(path: &str, world: &dyn World) -> Result<Self, KeyFileError> {
        let text = list::read(world, &raw::path(path))
            .map_err(|error| KeyFileError::Unreadable { path: path.to_owned(), error })?;

        let mut keys: Vec<Key> = Vec::new();
        for (line, text) in list::entries(&text) {
            let bytes = decode(text.trim_end())
                .ok_or_else(|| KeyFileError::NotBase64 { path: path.to_owned(), line })?;
            let key = parse_key(&bytes)
                .filter(|key| keys.first().is_none_or(|first| first.cipher.len() == key.cipher.len()))
                .ok_or_else(|| KeyFileError::WrongSize { path: path.to_owned(), line })?;
            keys.push(key);
        }

        let last = keys.split_off(keys.len().saturating_sub(KEY_COUNT));
        let Ok(keys) = <[Key; KEY_COUNT]>::try_from(last) else {
            return Err(KeyFileError::TooFewKeys(path.to_owned()));
        };
        Ok(Self { file: path.to_owned(), keys: ArcSwap::from_pointee(keys) })
    }

    /// Adds a new ticket key and drops the oldest one. Returns `false` if the new key has the wrong size. If
    /// `apply` is false, only checks the size.
    pub(crate) fn rotate(&self, bytes: &[u8], apply: bool) -> bool {
        let keys = self.keys.load();
        let [_, second, last] = &**keys;
        let Some(next) = parse_key(bytes).filter(|next| next.cipher.len() == last.cipher.len()) else {
            return false;
        };
        if apply {
            self.keys.store(Arc::new([second.clone(), last.clone(), next]));
        }
        true
    }

    /// Replaces all keys with base64-encoded ones. Returns `false` if their number or size differs.
    pub(crate) fn replace<'a>(&self, texts: impl Iterator<Item = &'a str>) -> bool {
        let size = self.keys.load()[0].cipher.len();
        let mut keys = Vec::new();
        for text in texts {
            match decode(text).and_then(|bytes| parse_key(&bytes)) {
                Some(key) if key.cipher.len() == size => keys.push(key),
                _ => return false,
            }
        }

        let Ok(keys) = <[Key; KEY_COUNT]>::try_from(keys) else { return false };
        self.keys.store(Arc::new(keys));
        true
    }

    /// Returns the keys in base64, as in a key file.
    pub(crate) fn texts(&self) -> [String; KEY_COUNT] {
        let keys = self.keys.load();
        std::array::from_fn(|index| {
            let Key { name, cipher, mac } = &keys[index];
            STANDARD.encode([&name[..], cipher, mac].concat())
        })
    }
}

/// Ticket keys of the `bind` lines that have no key file.
#[derive(Default)]
pub struct DerivedKeys {
    /// Random secrets from which the ticket keys are derived. The cluster replicates them, so that all nodes
    /// derive the same keys.
    seeds: Mutex<Option<Seeds>>,
    all: Mutex<Vec<Arc<TicketKeys>>>,
}

impl DerivedKeys {
    /// Derives the session ticket keys for one `bind` line. `name` identifies the line and must be the same
    /// in every process, so that all processes derive the same keys.
    pub(crate) fn keys(&self, name: String) -> Option<Arc<TicketKeys>> {
        let seeds = match self.seeds() {
            Some(seeds) => seeds,
            None => [secret()?, secret()?, secret()?],
        };
        let keys = ArcSwap::from_pointee(derive_keys(&name, &seeds));
        let keys = Arc::new(TicketKeys { file: name, keys });
        self.all.lock().push(Arc::clone(&keys));
        Some(keys)
    }

    /// Returns the cluster-wide secrets from which ticket keys are derived, if they have been set.
    pub fn seeds(&self) -> Option<Seeds> {
        *self.seeds.lock()
    }

    /// Replaces the secrets from which ticket keys are derived, and recomputes the keys of every `bind` line.
    pub(crate) fn seed(&self, seeds: &Seeds) {
        *self.seeds.lock() = Some(*seeds);
        for line in self.all.lock().iter() {
            line.keys.store(Arc::new(derive_keys(&line.file, seeds)));
        }
    }
}

/// Derives the ticket keys of one `bind` line from the secrets in `seeds`. The derivation uses HMAC, so one
/// line's keys reveal nothing about another's.
fn derive_keys(line: &str, seeds: &Seeds) -> [Key; KEY_COUNT] {
    seeds.map(|seed| {
        // `Mac::new` takes a 64-byte key, so pad the seed with zeros. HMAC pads short keys the same way, so
        // the result is unchanged.
        let mut block = [0; 64];
        block[..seed.len()].copy_from_slice(&seed);
        let part = |number: u8| -> [u8; 32] {
            let mac = <Hmac<Sha256> as Mac>::new((&block).into());
            mac.chain_update([number]).chain_update(line).finalize().into_bytes().into()
        };
        let name = part(0).first_chunk().copied().unwrap_or_default();
        Key { name, cipher: part(1).to_vec(), mac: part(2).to_vec() }
    })
}

/// Returns the key that encrypts new tickets.
fn encryption_key(keys: &[Key; KEY_COUNT]) -> &Key {
    &keys[KEY_COUNT - 2]
}

/// Splits a 48-byte or 80-byte key into name, cipher key and MAC key.
fn parse_key(bytes: &[u8]) -> Option<Key> {
    let (name, rest) = bytes.split_first_chunk::<16>()?;
    let (cipher, mac) = rest.split_at_checked(rest.len() / 2)?;
    matches!(rest.len(), 32 | 64).then(|| Key { name: *name, cipher: cipher.to_vec(), mac: mac.to_vec() })
}

/// Returns the ex-data index under which a session stores its ticket keys.
fn ex_index() -> Result<Index<Ssl, Arc<TicketKeys>>, ErrorStack> {
    static INDEX: LazyLock<Result<Index<Ssl, Arc<TicketKeys>>, ErrorStack>> =
        LazyLock::new(Ssl::new_ex_index);
    INDEX.clone()
}

/// Attaches a `bind` line's ticket keys to a session.
pub(crate) fn attach_keys(session: &mut SslRef, keys: &Arc<TicketKeys>) -> Result<(), ErrorStack> {
    session.set_ex_data(ex_index()?, Arc::clone(keys));
    Ok(())
}

/// Session lifetime in seconds when `tune.ssl.lifetime` is unset: OpenSSL's default.
pub(crate) const DEFAULT_LIFETIME: i64 = 7200;

/// Deadline after which a client cannot resume its session and must present its certificate again.
///
/// The TLS library gives every renewed ticket a full lifetime. Without this deadline, a client that keeps
/// resuming would never be verified again. The deadline is set at the full handshake and copied into each
/// renewed ticket. It is stored in the last four bytes of the ticket's IV, which the MAC protects.
struct Expiry {
    /// `tune.ssl.lifetime`. Without it, only a client with a certificate has a deadline.
    lifetime: Option<i64>,
    /// Expiry time of the session ticket that the client presented, in seconds since 1970.
    presented_deadline: AtomicU32,
}

impl Expiry {
    fn index() -> Result<Index<Ssl, Self>, ErrorStack> {
        static INDEX: LazyLock<Result<Index<Ssl, Expiry>, ErrorStack>> = LazyLock::new(Ssl::new_ex_index);
        INDEX.clone()
    }

    /// Returns the XOR mask that hides the expiry time stored in a ticket's IV. An observer could otherwise
    /// use that time to link a client's tickets.
    fn mask(key: &Key, iv: &[u8; 16]) -> u32 {
        let digest = Sha256::new_with_prefix(&key.mac).chain_update(&iv[..12]).finalize();
        u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
    }

    /// Writes the time after which the session may no longer be resumed into the last four bytes of a new
    /// ticket's random IV.
    fn write_deadline(&self, session: &SslRef, key: &Key, iv: &mut [u8; 16]) {
        let deadline = match session.peer_certificate() {
            None if self.lifetime.is_none() => u32::MAX,
            _ if session.session_reused() => self.presented_deadline.load(Ordering::Relaxed),
            certificate => {
                let end = unix_seconds().saturating_add(self.lifetime.unwrap_or(DEFAULT_LIFETIME));
                // Resumption must end when the client certificate expires.
                let not_after = certificate.and_then(|certificate| unix_time(certificate.not_after()));
                u32::try_from(end.min(not_after.unwrap_or(i64::MAX))).unwrap_or(u32::MAX)
            }
        };
        let masked = deadline ^ Self::mask(key, iv);
        iv[12..].copy_from_slice(&masked.to_be_bytes());
    }

    /// Reads the expiry time from the IV of a ticket that the client presented. Returns false if it has
    /// passed.
    fn accept(&self, key: &Key, iv: &[u8; 16]) -> bool {
        let deadline = u32::from_be_bytes([iv[12], iv[13], iv[14], iv[15]]) ^ Self::mask(key, iv);
        self.presented_deadline.store(deadline, Ordering::Relaxed);
        unix_seconds() <= i64::from(deadline)
    }
}

/// Limits resumption to `lifetime` seconds after the full handshake. Without `lifetime`, limits only a client that
/// presents a certificate.
pub(crate) fn limit_lifetime(session: &mut SslRef, lifetime: Option<i64>) -> Result<(), ErrorStack> {
    let lifetime = lifetime.filter(|seconds| *seconds > 0);
    session.set_ex_data(Expiry::index()?, Expiry { lifetime, presented_deadline: AtomicU32::new(0) });
    Ok(())
}

/// Ticket key provider that uses the keys attached to each session.
pub(crate) struct SessionTicketKeys;

impl TicketKeyProvider for SessionTicketKeys {
    fn prepare(
        session: &SslRef,
        name: &mut [u8; 16],
        iv: &mut [u8; 16],
        cipher: &mut CipherCtxRef,
        mac: &mut dyn FnMut(&[u8]) -> bool,
        encrypts: bool,
    ) -> TicketStatus {
        let Some(keys) = ex_index().ok().and_then(|index| session.ex_data(index)) else {
            return TicketStatus::Unusable;
        };
        let algorithm =
            |key: &Key| if key.cipher.len() == 16 { Cipher::aes_128_cbc() } else { Cipher::aes_256_cbc() };
        let keys = keys.keys.load();
        let current = encryption_key(&keys);
        let expiry = Expiry::index().ok().and_then(|index| session.ex_data(index));

        if encrypts {
            // After a failure no ticket is issued, which only prevents the session from being resumed.
            *name = current.name;
            if rand_bytes(iv).is_err() {
                return TicketStatus::Unusable;
            }
            if let Some(expiry) = expiry {
                expiry.write_deadline(session, current, iv);
            }
            if cipher.encrypt_init(Some(algorithm(current)), Some(&current.cipher), Some(iv)).is_err() {
                return TicketStatus::Unusable;
            }
            return if mac(&current.mac) { TicketStatus::Valid } else { TicketStatus::Unusable };
        }

        let Some(key) = keys.iter().find(|key| key.name == *name) else { return TicketStatus::Unusable };
        if let Some(expiry) = expiry
            && !expiry.accept(key, iv)
        {
            return TicketStatus::Unusable;
        }
        if !mac(&key.mac) {
            return TicketStatus::Unusable;
        }
        if cipher.decrypt_init(Some(algorithm(key)), Some(&key.cipher), Some(iv)).is_err() {
            return TicketStatus::Unusable;
        }

        // TLS 1.3 tickets are single-use (RFC 8446 C.4), so they are always replaced.
        if key == current && session.version2() != Some(SslVersion::TLS1_3) {
            TicketStatus::Valid
        } else {
            TicketStatus::Renew
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_keys_differ_per_line_and_match_across_nodes() {
        let one = DerivedKeys::default();
        let other = DerivedKeys::default();
        let keys = |lines: &DerivedKeys, name: &str| lines.keys(name.into()).map(|keys| keys.texts());
        assert_ne!(keys(&one, "f/0"), keys(&other, "f/0"));
        let early = one.keys("f/0".into());
        let seeds = [[1; 32], [2; 32], [3; 32]];
        one.seed(&seeds);
        other.seed(&seeds);
        assert_eq!(keys(&one, "f/0"), keys(&other, "f/0"));
        assert_eq!(early.map(|keys| keys.texts()), keys(&other, "f/0"));
        assert_ne!(keys(&one, "f/0"), keys(&one, "f/1"));
    }

    #[test]
    fn keys_have_two_sizes() {
        let parts = |length| parse_key(&vec![7; length]).map(|key| (key.cipher.len(), key.mac.len()));
        assert_eq!((parts(48), parts(80)), (Some((16, 16)), Some((32, 32))));
        assert_eq!((parts(47), parts(64), parts(9)), (None, None, None));
    }
}
