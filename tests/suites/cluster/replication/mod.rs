//! Replication tests with a cluster of three lb processes on loopback. Runtime API changes must reach every
//! node in the same order and must persist.

mod appended_lines;
mod certificates;
mod commands;
mod linearizability;
mod linearizability_checker;
mod peers;
mod plain_file;
mod reload;
mod tables;
mod timers;
pub(crate) mod trio;
