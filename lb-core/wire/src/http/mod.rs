//! HTTP messages, the HTTP/1 and HTTP/2 codecs, and their transports.

pub mod carrier;
pub mod defect;
pub mod h1;
pub mod h2;
pub mod h3;
pub mod hardening;
pub mod header;
pub mod link;
pub mod message;
pub mod reason;
mod scan;

pub use header::{HeaderId, HeaderKey, Headers};
pub use link::{End, Link};
pub use message::{Method, Request, Response, Version};
