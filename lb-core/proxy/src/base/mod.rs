//! Data structures and formats that do not depend on exchanges, proxies or servers.

pub(crate) mod access;
pub(crate) mod balance;
pub mod check;
pub(crate) mod crypt;
pub mod discover;
pub mod first_items;
pub mod gate;
pub(crate) mod hash;
pub mod http;
pub mod log;
mod md5_crypt;
pub(crate) mod password_cache;
pub mod pattern;
pub mod peeked;
pub mod privileged;
pub mod problems;
pub(crate) mod ranking;
pub mod redact;
pub mod sample;
pub(crate) mod sys;
pub mod table;
pub mod tiers;
