//! Generates the manual's pages from the tables of the whole program.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test ends at what goes wrong")]

mod compatibility;
mod problem_codes;
