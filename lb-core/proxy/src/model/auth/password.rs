//! Userlist passwords, in plain text or as `crypt(3)` hashes.

use crate::base::crypt::{Error, Hash, constant_time_eq};
use crate::base::password_cache;
use crate::model::plan::Context;
use haproxy_cfg_parser::model::User;
use std::sync::Arc;

/// Length of the longest password that is hashed, as in libxcrypt. The cost of SHA-crypt grows with its square.
const MAX_HASHED_LENGTH: usize = 511;

/// A user's stored password.
pub(super) enum Password {
    /// No password is set or the account is locked, so authentication always fails.
    None,
    /// Plain text, from `insecure-password`.
    Clear(Box<[u8]>),
    Hashed(Arc<Hash>),
}

impl Password {
    /// Parses a user's password. Fails if lb cannot compute its hash.
    pub(super) fn compile(user: &User, context: &mut Context<'_>) -> Result<Self, String> {
        let name = user.name.display();
        let text = user.password.display();
        if text.is_empty() {
            return Ok(Self::None);
        }
        if user.insecure {
            return Ok(Self::Clear(user.password.as_bytes().into()));
        }

        match Hash::parse(text) {
            Ok(hash) => Ok(Self::Hashed(Arc::new(hash))),
            // These prefixes lock an account in shadow(5).
            Err(Error::Malformed) if text.starts_with(['!', '*']) => Ok(Self::None),
            Err(Error::Malformed) => {
                let text = format!(
                    "user '{name}' cannot log in, because the password is not a valid hash; generate one with \
                     'mkpasswd', and write it without double quotes."
                );
                let place = context.here.clone();
                // HAProxy accepts such a user silently, so `zero-warning` must not reject it.
                context.difference("Authentication", &place, text);
                Ok(Self::None)
            }
            Err(Error::UnknownScheme) => {
                Err(format!("user '{name}': {}", haproxy_cfg_parser::model::Refusal::PasswordScheme))
            }
            Err(Error::TooMuchMemory) => {
                Err(format!("user '{name}': {}", haproxy_cfg_parser::model::Refusal::PasswordCost))
            }
        }
    }

    /// Returns the hash with which the password `candidate` must be compared, if any.
    pub(super) fn hash_for(&self, candidate: &[u8]) -> Option<&Arc<Hash>> {
        match self {
            Self::Hashed(hash) if candidate.len() <= MAX_HASHED_LENGTH => Some(hash),
            _ => None,
        }
    }

    /// Returns whether the given password is correct. Computes a hash on the calling thread unless
    /// [`super::offload`] has cached the result.
    pub(super) fn verify(&self, candidate: &[u8]) -> bool {
        if let Self::Clear(expected) = self {
            return constant_time_eq(expected, candidate);
        }
        let Some(hash) = self.hash_for(candidate) else { return false };
        if let Some(is_correct) = password_cache::get(&hash.text, candidate) {
            return is_correct;
        }

        let is_correct = hash.matches(candidate);
        password_cache::insert(&hash.text, candidate, is_correct);
        is_correct
    }
}
