//! Userlist passwords, in plain text or as `crypt(3)` hashes.

use super::password_cache;
use haproxy_cfg_parser::model::User;
use haproxy_cfg_parser::raw;

/// A user's stored password.
pub(super) enum Password {
    /// No password is set, so authentication always fails.
    None,
    /// Plain text, from `insecure-password`.
    Clear(Box<[u8]>),
    /// A SHA-256 crypt hash (`$5$`).
    Sha256(Box<str>),
    /// A SHA-512 crypt hash (`$6$`).
    Sha512(Box<str>),
}

impl Password {
    /// Parses a user's password. Fails if its hash scheme is unsupported.
    pub(super) fn compile(user: &User) -> Result<Self, String> {
        let text = user.password.as_str();
        if text.is_empty() {
            return Ok(Self::None);
        }
        if user.insecure {
            return Ok(Self::Clear((&*raw::bytes(text)).into()));
        }
        match text.get(..3) {
            Some("$5$") => Ok(Self::Sha256(text.into())),
            Some("$6$") => Ok(Self::Sha512(text.into())),
            _ => Err(format!(
                "user '{}': password hashes other than SHA-256 ($5$) and SHA-512 ($6$) are not supported; \
                 generate one with 'mkpasswd -m sha-512'",
                user.name
            )),
        }
    }

    /// Returns whether the given password is correct. Plain-text comparison takes time that depends
    /// only on the lengths.
    pub(super) fn verify(&self, given: &[u8]) -> bool {
        match self {
            Self::None => false,
            Self::Clear(known) => {
                known.len() == given.len()
                    && known.iter().zip(given).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
            }
            Self::Sha256(hash) => password_cache::verify_cached(hash, given, || {
                std::str::from_utf8(given).is_ok_and(|given| sha_crypt::sha256_check(given, hash).is_ok())
            }),
            Self::Sha512(hash) => password_cache::verify_cached(hash, given, || {
                std::str::from_utf8(given).is_ok_and(|given| sha_crypt::sha512_check(given, hash).is_ok())
            }),
        }
    }
}
