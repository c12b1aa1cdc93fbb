//! Reaching servers: selection, queueing, connections, pools, check scripts and lb's own requests.

pub(crate) mod abandoned;
pub mod admission;
pub mod attempts;
pub mod borrowed;
mod burst;
pub mod check;
pub mod connection;
mod delivery;
pub mod detached;
pub(crate) mod engine;
mod first_check;
pub mod http_client;
pub(crate) mod judgement;
pub mod opening;
pub(crate) mod outage;
pub mod persistence;
pub mod pool;
pub mod proxy_header;
pub mod quic;
mod response_reader;
pub(crate) mod selection;
pub mod shared;
pub mod subrequest;
