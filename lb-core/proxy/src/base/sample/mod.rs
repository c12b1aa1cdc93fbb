//! The values that fetches yield, and the stages at which they are available.

pub(crate) mod encoding;
pub(crate) mod number;
mod place;
pub(crate) mod printf;
pub(crate) mod value;

pub use number::parse_address;
pub(crate) use number::parse_int;
pub use place::{Needs, Place};
pub use value::{Sample, Type};
