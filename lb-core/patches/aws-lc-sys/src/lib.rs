//! Replacement for the `aws-lc-sys` crate that provides AWS-LC's libssl to `openssl-sys`.
//!
//! To include libssl, the upstream crate needs CMake, and also clang to generate bindings on every build.
//! This crate needs neither: `build.rs` compiles libssl from the upstream sources, and the bindings are
//! checked in. libcrypto still comes from the upstream crate.

mod sys;

pub use sys::*;
