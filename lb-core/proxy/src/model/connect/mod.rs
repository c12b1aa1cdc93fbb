//! Server connections: establishing new ones and pooling idle ones per thread.

mod dialer;
mod engine;
mod failure;
mod gateway;
mod http_version;
pub mod idle;
pub(crate) mod offers;
pub(crate) mod reversed;
mod source;
pub(crate) mod transport;

pub use dialer::{Dialer, Dialing, ReuseTerms};
pub use engine::{ConnectionClass, Engine, EngineRequest};
pub(crate) use failure::ConnectFailure;
pub use failure::OpenError;
pub use gateway::Gateway;
pub use http_version::HttpVersions;
pub(crate) use offers::Offers;
pub(crate) use reversed::{Attachment, ReverseConnections};
pub(crate) use source::Source;
pub use transport::TransportOptions;
