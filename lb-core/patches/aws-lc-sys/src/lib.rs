//! AWS-LC including libssl, under the crate name that `openssl-sys` depends on.
//!
//! The upstream crate of that name compiles libcrypto itself, but needs CMake for libssl and clang
//! to regenerate the bindings on every build. Here `build.rs` compiles libssl from the same
//! sources, and the bindings are checked in.

mod sys;

pub use sys::*;
