//! Hidden, deprecated aliases that keep the previously released names of renamed items working.

#[doc(hidden)]
#[deprecated(since = "0.3.0", note = "renamed to `SessionInfo`")]
pub type Facts = crate::SessionInfo;
