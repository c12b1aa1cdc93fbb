//! The trusted keys and open invitations of a node with `membership invited`. There is no CA: each node signs its own
//! certificate, and the others pin the hash of its public key. This module does no I/O.

use crate::state::Member;
pub use crate::state::{KeyHash, Pinned};
use openssl::sha::sha256;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

const MAX_INVITATIONS: usize = 16;
/// Time in milliseconds within which a node must start after it has used its token.
const START_TIMEOUT_MS: u64 = 3_600_000;

/// The random part of an invitation's token.
pub type Secret = [u8; 16];

/// The reason why an invitation cannot be created or redeemed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    #[error("This node already has {MAX_INVITATIONS} open invitations.")]
    TooMany,
    #[error("the token is wrong, used or expired")]
    InvalidToken,
    #[error("{address} belongs to {owner}; choose another address with --address")]
    AddressInUse { address: SocketAddr, owner: String },
}

/// The cluster's members and their keys, as of the Raft log entry `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    pub index: u64,
    /// The pinned keys, including those of nodes that are being added or were removed. Only members may connect.
    pub keys: Vec<Pinned>,
    pub members: Vec<Member>,
}

/// Permission for one node to join. Only the inviting node stores it, so enforcing its single use needs no quorum.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Invitation {
    pub name: String,
    pub witness: bool,
    /// The only address from which the token may be redeemed, if restricted.
    pub source: Option<IpAddr>,
    pub secret_hash: [u8; 32],
    /// Milliseconds since 1970.
    pub expires: u64,
    pub used_by: Option<Pinned>,
}

impl Invitation {
    fn has_secret(&self, hash: &[u8; 32]) -> bool {
        openssl::memcmp::eq(&self.secret_hash, hash)
    }

    fn is_open_to(&self, source: IpAddr, now: u64) -> bool {
        self.used_by.is_none() && now < self.expires && self.source.is_none_or(|own| own == source)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Trust {
    pub directory: Directory,
    pub invitations: Vec<Invitation>,
}

impl Trust {
    /// Adds an invitation, in place of any for the same name.
    pub fn invite(&mut self, invitation: Invitation, now: u64) -> Result<(), InvitationError> {
        self.invitations.retain(|known| now < known.expires && known.name != invitation.name);
        if self.invitations.len() >= MAX_INVITATIONS {
            return Err(InvitationError::TooMany);
        }
        self.invitations.push(invitation);
        Ok(())
    }

    /// Returns whether an unused invitation can be redeemed from `source`.
    pub(super) fn expects(&self, source: IpAddr, now: u64) -> bool {
        self.invitations.iter().any(|invitation| invitation.is_open_to(source, now))
    }

    /// Uses up the invitation that has `secret`. The node that has used it may repeat that, in case it lost the
    /// response.
    pub fn redeem(
        &mut self,
        secret: &Secret,
        address: SocketAddr,
        key: KeyHash,
        now: u64,
    ) -> Result<Member, InvitationError> {
        let hash = sha256(secret);
        // Check for a repeated request.
        for invitation in &self.invitations {
            if now < invitation.expires
                && invitation.has_secret(&hash)
                && let Some(user) = &invitation.used_by
                && user.key == key
                && user.member.address == address
            {
                return Ok(user.member.clone());
            }
        }

        let invitation = self
            .invitations
            .iter_mut()
            .find(|invitation| invitation.is_open_to(address.ip(), now) && invitation.has_secret(&hash))
            .ok_or(InvitationError::InvalidToken)?;
        let mut other_members = self.directory.members.iter().filter(|member| member.name != invitation.name);
        if let Some(owner) = other_members.find(|member| member.address == address) {
            return Err(InvitationError::AddressInUse { address, owner: owner.name.clone() });
        }

        let member = Member { name: invitation.name.clone(), address, witness: invitation.witness };
        invitation.used_by = Some(Pinned { member: member.clone(), key });
        invitation.expires = now + START_TIMEOUT_MS;
        Ok(member)
    }

    /// Iterates over the nodes that have used a token but are not members yet.
    pub fn joining(&self, now: u64) -> impl Iterator<Item = &Pinned> {
        self.invitations
            .iter()
            .filter(move |invitation| now < invitation.expires)
            .filter_map(|invitation| invitation.used_by.as_ref())
    }

    pub(super) fn authenticates(&self, name: &str, key: &KeyHash, now: u64) -> bool {
        self.directory
            .keys
            .iter()
            .chain(self.joining(now))
            .any(|known| known.member.name == name && known.key == *key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_works_once_in_time_from_its_address_and_for_its_name() {
        let [here, elsewhere] = [1, 2].map(|host| SocketAddr::from(([192, 0, 2, host], 7000)));
        let secret = [7; 16];
        let key = [1; 32];
        let mut trust = Trust::default();
        let invitation = Invitation {
            name: "b".into(),
            witness: false,
            source: Some(here.ip()),
            secret_hash: sha256(&secret),
            expires: 100,
            used_by: None,
        };
        assert_eq!(trust.invite(invitation, 0), Ok(()));
        for (secret, address, now) in [([8; 16], here, 1), (secret, elsewhere, 1), (secret, here, 100)] {
            assert!(trust.redeem(&secret, address, key, now).is_err());
        }
        assert!(!trust.authenticates("b", &key, 1));
        assert!(trust.redeem(&secret, here, key, 99).is_ok());
        assert!(trust.redeem(&secret, here, [2; 32], 99).is_err() && !trust.expects(here.ip(), 99));
        assert!(
            trust.redeem(&secret, here, key, 150).is_ok()
                && trust.redeem(&secret, elsewhere, key, 150).is_err()
        );
        assert!(trust.authenticates("b", &key, 200));
        for (name, key, now) in [("a", key, 200), ("b", [2; 32], 200), ("b", key, 200 + START_TIMEOUT_MS)] {
            assert!(!trust.authenticates(name, &key, now));
        }
    }
}
