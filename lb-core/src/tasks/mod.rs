//! Background tasks of the control thread. The data that they maintain is in lb-proxy, where requests read it.

pub(crate) mod checks;
pub(crate) mod dns;
pub(crate) mod mail;
pub(crate) mod peers;
pub(crate) mod rings;
