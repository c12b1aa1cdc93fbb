//! Compiles check scripts and evaluates the responses to them.

pub mod builtin;
pub(crate) mod compile;
pub mod expect;
mod failure;
mod protocol;
pub mod response;
pub(crate) mod retarget;
