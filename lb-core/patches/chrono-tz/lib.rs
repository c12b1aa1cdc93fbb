//! Empty replacement for the `chrono-tz` crate, a slow-to-build time zone database that openraft depends on
//! but never uses.
