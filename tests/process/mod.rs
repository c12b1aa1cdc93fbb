//! The life of the process, seen from outside: flags, exit codes, signals, monitor and worker, background, identity,
//! limits, threads.
//!
//! `PROCESS_TEST_PROGRAM=target/oracle/bin/haproxy` runs the same tests on HAProxy 3.2, except those of what only lb has.

mod background;
mod drain;
mod flags;
mod handover;
mod identity;
mod info;
mod life;
mod limits;
mod master;
mod program;
mod publish;
mod reload;
mod resolve;
mod rings;
mod sessions;
mod socket;
mod stats_file;
mod tables;
mod threads;
