//! Data structures and formats that do not depend on exchanges, proxies or servers.

pub(crate) mod balance;
pub mod check;
#[doc(hidden)]
pub mod discover;
#[doc(hidden)]
pub(crate) mod hash;
pub mod http;
#[doc(hidden)]
pub mod lease;
pub mod log;
pub(crate) mod md5_crypt;
pub mod pattern;
pub mod peeked;
#[doc(hidden)]
pub mod privileged;
#[doc(hidden)]
pub mod problems;
pub(crate) mod ranking;
#[doc(hidden)]
pub mod redact;
pub mod sample;
pub(crate) mod sys;
pub mod table;
#[doc(hidden)]
pub mod task;
#[doc(hidden)]
pub mod tiers;
#[doc(hidden)]
pub mod timeline;
