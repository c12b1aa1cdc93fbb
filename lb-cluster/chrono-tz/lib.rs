//! Intentionally empty. `Cargo.toml` gives the reason.
