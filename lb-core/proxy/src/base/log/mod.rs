//! Dates, encodings, ring buffers and the predefined log formats.

pub(crate) mod builtin;
pub mod date;
pub(crate) mod encode;
pub(crate) mod ring;
