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
/// The memory for the S-boxes of one yescrypt lane, in bytes.
const SBOX_SIZE: u128 = 12_288;

// The number of Base64 digits in a digest of 128, 256 and 512 bits.
const ENCODED_LEN_128: usize = 22;
const ENCODED_LEN_256: usize = 43;
const ENCODED_LEN_512: usize = 86;

/// The digits of crypt's Base64, in the order of their values.
const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A parsed password hash.
pub(crate) struct Hash {
    pub(crate) text: Box<str>,
    scheme: Scheme,
}

enum Scheme {
    Md5 {
        prefix: String,
        salt: Box<[u8]>,
    },
    Sha256 {
        params: Sha256Params,
        salt: Box<[u8]>,
    },
    Sha512 {
        params: Sha512Params,
        salt: Box<[u8]>,
    },
    /// yescrypt, or scrypt, which is one of its modes.
    Yescrypt {
        params: yescrypt::Params,
        salt: Box<[u8]>,
    },
    /// bcrypt, and the schemes that are based on DES or SHA-1.
    Classic(crypt3_rs::Hash),
}

/// The reason why a text cannot be used as a hash.
pub(crate) enum Error {
    Malformed,
    UnknownScheme,
    TooMuchMemory,
}

impl Hash {
    /// Parses `$ID$SETTINGS$DIGEST`, or a DES hash, which has no ID.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let (id, rest) = text.strip_prefix('$').and_then(|text| text.split_once('$')).unwrap_or_default();
        let scheme = match id {
            "5" => parse_sha256(rest),
            "6" => parse_sha512(rest),
            "7" => parse_scrypt(rest),
            "y" => parse_yescrypt(rest),
            "1" | "apr1" => parse_md5(id, rest),
            "" | "2a" | "2b" | "2y" | "sha1" => parse_classic(text),
            _ => return Err(Error::UnknownScheme),
        };
        let scheme = scheme.ok_or(Error::Malformed)?;

        if let Scheme::Yescrypt { params, .. } = &scheme {
            let block_size = 128 * u128::from(params.r());
            let table_size = block_size * u128::from(params.n());
            let lanes_size = (block_size + SBOX_SIZE) * u128::from(params.p());
            if table_size > MAX_MEMORY || lanes_size > MAX_MEMORY {
                return Err(Error::TooMuchMemory);
            }
        }
        Ok(Self { text: text.into(), scheme })
    }

    /// Returns whether this is a hash of `password`. Takes up to seconds, depending on the hash's cost.
    pub(crate) fn matches(&self, password: &[u8]) -> bool {
        let computed = match &self.scheme {
            Scheme::Md5 { prefix, salt } => md5_crypt::checksum(password, prefix.as_bytes(), salt),
            Scheme::Sha256 { params, salt } => sha_crypt::sha256_crypt_b64(password, salt, params).ok(),
            Scheme::Sha512 { params, salt } => sha_crypt::sha512_crypt_b64(password, salt, params).ok(),
            Scheme::Yescrypt { params, salt } => {
                let mut key = [0; 32];
                if yescrypt::yescrypt(password, salt, params, &mut key).is_err() {
                    return false;
                }
                Base64ShaCrypt::encode(&key, &mut [0; ENCODED_LEN_256]).ok().map(str::to_owned)
            }
            Scheme::Classic(hash) => hash.hash_with(password).ok().map(Into::into),
        };
        computed.is_some_and(|computed| constant_time_eq(last_field(&computed), last_field(&self.text)))
    }
}

/// Compares two secrets in a time that depends only on their lengths.
pub(crate) fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len() && openssl::memcmp::eq(left, right)
}

/// Returns the part of a hash that contains the digest.
fn last_field(hash: &str) -> &[u8] {
    hash.rsplit_once('$').map_or(hash, |(_, last)| last).as_bytes()
}

/// Returns the settings in `SETTINGS$DIGEST`, if the digest has the expected length.
fn strip_digest(text: &str, digest_length: usize) -> Option<&str> {
    let (settings, digest) = text.rsplit_once('$')?;
    (digest.len() == digest_length).then_some(settings)
}

fn parse_md5(id: &str, text: &str) -> Option<Scheme> {
    let salt = strip_digest(text, ENCODED_LEN_128)?;
    if salt.len() > MAX_MD5_SALT || salt.contains('$') {
        return None;
    }
    Some(Scheme::Md5 { prefix: format!("${id}$"), salt: salt.as_bytes().into() })
}

fn parse_classic(hash: &str) -> Option<Scheme> {
    let digits = hash.strip_prefix('_').unwrap_or(hash);
    if !digits.bytes().all(|byte| byte == b'$' || DIGITS.contains(&byte)) {
        return None;
    }
    hash.parse().ok().map(Scheme::Classic)
}

fn parse_sha256(text: &str) -> Option<Scheme> {
    let (rounds, salt) = sha_settings(strip_digest(text, ENCODED_LEN_256)?)?;
    let params = Sha256Params::new(rounds).ok()?;
    Some(Scheme::Sha256 { params, salt })
}

fn parse_sha512(text: &str) -> Option<Scheme> {
    let (rounds, salt) = sha_settings(strip_digest(text, ENCODED_LEN_512)?)?;
    let params = Sha512Params::new(rounds).ok()?;
    Some(Scheme::Sha512 { params, salt })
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
fn parse_scrypt(text: &str) -> Option<Scheme> {
    let (costs, salt) = strip_digest(text, ENCODED_LEN_256)?.as_bytes().split_at_checked(11)?;
    let n = 1 << decode_number(&costs[..1])?;
    let r = decode_number(&costs[1..6])?;
    let p = decode_number(&costs[6..])?;
    let params = yescrypt::Params::new(yescrypt::Mode::Classic, n, r, p).ok()?;
    Some(Scheme::Yescrypt { params, salt: salt.into() })
}

/// Decodes Base64 digits, of which the first is the least significant.
fn decode_number(digits: &[u8]) -> Option<u32> {
    let mut number = 0;
    for &digit in digits.iter().rev() {
        let value = memchr::memchr(digit, DIGITS)?;
        number = number << 6 | value as u32;
    }
    Some(number)
}

/// Parses `PARAMETERS$SALT$DIGEST`.
fn parse_yescrypt(text: &str) -> Option<Scheme> {
    let (params, salt) = strip_digest(text, ENCODED_LEN_256)?.split_once('$')?;
    let salt = Base64ShaCrypt::decode(salt, &mut [0; MAX_SALT]).ok()?.into();
    Some(Scheme::Yescrypt { params: params.parse().ok()?, salt })
}
