//! Password hashes in the formats of crypt(5).
//!
//! The system's libcrypt is not used, so that a configuration means the same on every machine.

use crate::base::md5_crypt;
use base64ct::{Base64ShaCrypt, Encoding};
use sha_crypt::{ROUNDS_DEFAULT, Sha256Params, Sha512Params};

/// Limit on the memory that one scrypt or yescrypt hash needs, in bytes. `mkpasswd`'s highest cost reaches it.
const MAX_MEMORY: u128 = 1 << 30;
/// Limit on the length of a yescrypt salt, in bytes.
const MAX_SALT: usize = 64;
const MAX_MD5_SALT: usize = 8;
/// The digits of crypt's Base64, in the order of their values.
const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A parsed password hash.
pub(super) struct Hash {
    pub(super) text: Box<str>,
    scheme: Scheme,
}

enum Scheme {
    Md5 {
        prefix: String,
        salt: Box<[u8]>,
    },
    Sha256(Sha256Params, Box<[u8]>),
    Sha512(Sha512Params, Box<[u8]>),
    /// yescrypt, or scrypt, which is one of its modes.
    Yescrypt(yescrypt::Params, Box<[u8]>),
    /// bcrypt, and the schemes that are based on DES or SHA-1.
    Classic(crypt3_rs::Hash),
}

/// The reason why a text cannot be used as a hash.
pub(super) enum Error {
    Malformed,
    UnknownScheme,
    TooMuchMemory,
}

impl Hash {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let (id, rest) = text.strip_prefix('$').and_then(|text| text.split_once('$')).unwrap_or_default();
        let settings = |digest_length| {
            rest.rsplit_once('$')
                .filter(|(_, digest)| digest.len() == digest_length)
                .map(|(settings, _)| settings)
        };
        let scheme = match id {
            "5" => settings(43)
                .and_then(sha_settings)
                .and_then(|(rounds, salt)| Some(Scheme::Sha256(Sha256Params::new(rounds).ok()?, salt))),
            "6" => settings(86)
                .and_then(sha_settings)
                .and_then(|(rounds, salt)| Some(Scheme::Sha512(Sha512Params::new(rounds).ok()?, salt))),
            "7" => settings(43).and_then(scrypt_settings),
            "y" => settings(43).and_then(yescrypt_settings),
            "1" | "apr1" => settings(22)
                .filter(|salt| salt.len() <= MAX_MD5_SALT && !salt.contains('$'))
                .map(|salt| Scheme::Md5 { prefix: format!("${id}$"), salt: salt.as_bytes().into() }),
            "" | "2a" | "2b" | "2y" | "sha1" => {
                let digits = text.strip_prefix('_').unwrap_or(text);
                let is_encoded = digits.bytes().all(|byte| byte == b'$' || DIGITS.contains(&byte));
                is_encoded.then(|| text.parse().ok()).flatten().map(Scheme::Classic)
            }
            _ => return Err(Error::UnknownScheme),
        };
        if let Some(Scheme::Yescrypt(params, _)) = &scheme {
            // Each of the `p` lanes also has 12 KiB of S-boxes.
            let block = 128 * u128::from(params.r());
            if block * u128::from(params.n()) > MAX_MEMORY
                || (block + 12_288) * u128::from(params.p()) > MAX_MEMORY
            {
                return Err(Error::TooMuchMemory);
            }
        }
        Ok(Self { text: text.into(), scheme: scheme.ok_or(Error::Malformed)? })
    }

    /// Returns whether this is a hash of `password`. Takes up to seconds, depending on the hash's cost.
    pub(super) fn matches(&self, password: &[u8]) -> bool {
        let computed = match &self.scheme {
            Scheme::Md5 { prefix, salt } => md5_crypt::checksum(password, prefix.as_bytes(), salt),
            Scheme::Sha256(params, salt) => sha_crypt::sha256_crypt_b64(password, salt, params).ok(),
            Scheme::Sha512(params, salt) => sha_crypt::sha512_crypt_b64(password, salt, params).ok(),
            Scheme::Yescrypt(params, salt) => {
                let mut key = [0; 32];
                yescrypt::yescrypt(password, salt, params, &mut key)
                    .ok()
                    .and_then(|()| Base64ShaCrypt::encode(&key, &mut [0; 43]).ok().map(str::to_owned))
            }
            Scheme::Classic(hash) => hash.hash_with(password).ok().map(Into::into),
        };
        computed.is_some_and(|computed| constant_time_eq(last_field(&computed), last_field(&self.text)))
    }
}

/// Compares two secrets in a time that depends only on their lengths.
pub(super) fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && openssl::memcmp::eq(left, right)
}

/// Returns the part of a hash that contains the digest.
fn last_field(hash: &str) -> &[u8] {
    hash.rsplit_once('$').map_or(hash, |(_, last)| last).as_bytes()
}

/// Parses `[rounds=N$]SALT`.
fn sha_settings(text: &str) -> Option<(usize, Box<[u8]>)> {
    let (rounds, salt) = match text.split_once('$') {
        Some((rounds, salt)) => (rounds.strip_prefix("rounds=")?.parse().ok()?, salt),
        None => (ROUNDS_DEFAULT, text),
    };
    Some((rounds, salt.as_bytes().into()))
}

/// Parses one digit for the logarithm of `N`, five each for `r` and `p`, and the unencoded salt.
fn scrypt_settings(text: &str) -> Option<Scheme> {
    let (costs, salt) = text.as_bytes().split_at_checked(11)?;
    let number = |digits: &[u8]| {
        digits.iter().try_rfold(0_u32, |sum, digit| Some(sum << 6 | memchr::memchr(*digit, DIGITS)? as u32))
    };
    let (n, r, p) = (1 << number(&costs[..1])?, number(&costs[1..6])?, number(&costs[6..])?);
    Some(Scheme::Yescrypt(yescrypt::Params::new(yescrypt::Mode::Classic, n, r, p).ok()?, salt.into()))
}

/// Parses `PARAMETERS$SALT`.
fn yescrypt_settings(text: &str) -> Option<Scheme> {
    let (params, salt) = text.split_once('$')?;
    let salt = Base64ShaCrypt::decode(salt, &mut [0; MAX_SALT]).ok()?.into();
    Some(Scheme::Yescrypt(params.parse().ok()?, salt))
}
