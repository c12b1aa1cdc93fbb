//! The cryptography that quinn-proto needs (RFC 9001), from lb's TLS library.

mod packet;
mod parameters;
mod reset;
mod session;
mod suite;
mod token;

pub(crate) use reset::ResetKey;
pub(crate) use reset::set_cluster_key;
pub(crate) use session::{ClientTls, OutcomeSlot, Tls};
pub(crate) use token::Secret;
