//! Replication tests with three lb processes on loopback: runtime API changes reach every node in
//! the same order and persist.

mod certificates;
mod commands;
mod history;
mod latency;
mod linear;
mod repeated;
mod tables;
mod trio;
