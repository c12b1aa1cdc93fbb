//! Small background tasks of the control thread.

pub(crate) mod mail;
pub(crate) mod rings;
pub(crate) mod slow_start;
