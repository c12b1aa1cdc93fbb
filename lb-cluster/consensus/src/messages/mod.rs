//! Messages that nodes exchange outside the Raft log, such as health check results and stick table updates.
//!
//! The types have their own module so that `raft`, which carries them, need not import them from the modules
//! that handle them. The order of fields and variants is part of the wire format.

pub mod blob;
pub mod broadcasts;
pub mod config;
pub mod handover;
pub mod health;
pub mod rank;
pub mod secrets;
pub mod tables;
