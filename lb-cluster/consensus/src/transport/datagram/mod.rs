//! Requests and responses over UDP, for messages that cannot wait for a TCP retransmission.
//!
//! A client obtains a session key from its peer over the TLS connection. It numbers its requests, and repeats
//! each until the response arrives. The key protects against forgery. The number protects against replay: a
//! server handles each number once, and a client accepts a response only while it waits for that number. Keys
//! are never stored, so a restart of either node ends the session.
//!
//! A *run* is the lifetime of a Raft node from start to exit. Each has its own `RunId`, by which peers notice a restart.

mod client;
mod farewell;
mod packet;
mod port;
mod server;

pub(crate) use client::{Client, Grant};
pub use farewell::Farewell;
pub(crate) use farewell::{RunId, RunSecret};
pub use port::Port;
pub(crate) use port::{Endpoint, Received};
pub(crate) use server::Request;

/// Response to a request, or the reason for refusing it.
type Reply = Result<Vec<u8>, String>;

fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| std::io::Error::other(error.to_string()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests;
