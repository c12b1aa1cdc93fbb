//! Feature levels, which keep a log entry from being proposed before every member can decode it.
//!
//! Each node advertises [`FeatureLevel::CURRENT`] in the log, together with the fingerprints of its configuration
//! (`records` has the encoding). Every version of lb republishes its fingerprints if the stored ones differ from its own,
//! so a downgrade withdraws the advertisement.
//!
//! To add a [`Decision`](super::Decision) variant, append it to the enum, and:
//! - Raise `CURRENT`, at most once per release, by making it a new named level.
//! - Propose the variant only while no member, including learners and witnesses, advertises a lower level. A member
//!   that has never run advertises none, and counts like a node that joins later.
//! - Apply the variant regardless of the level, or replaying the log would give another result.
//! - Keep the bytes of a snapshot unchanged until the first such entry is applied. Decoding rejects trailing bytes.
//!
//! The level guards proposals only. Once such an entry is in the log, an older version cannot take part again, even
//! though the level falls. A downgraded node fails to decode its log or snapshot, and does not start. One that joins,
//! or was downgraded just before the entry, rejects the leader's requests that carry it and never catches up.
//! Neither skips the entry, so the state cannot diverge, but neither helps to commit. The remedy is to upgrade it.

/// The log entries that a node understands. A level includes all lower ones, and may be unknown to this version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureLevel(pub(super) u64);

impl FeatureLevel {
    /// Every version.
    pub(crate) const BASE: Self = Self(0);
    /// Edits of pattern lists may name an ACL by its `-u` ID.
    pub const V0_4: Self = Self(1);
    /// The table of overrides replaces the journal. lb 0.8 advertises the level below.
    pub const V0_9: Self = Self(4);
    /// The level of this version.
    pub const CURRENT: Self = Self::V0_9;
}
