//! The parser's integration tests, in one binary so that they are linked once.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod cases;
mod messages;
mod model;
mod properties;
