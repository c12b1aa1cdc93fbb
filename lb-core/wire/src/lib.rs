//! Low-level building blocks of lb-core: connections, HTTP messages and related protocols.
//!
//! This crate has no code for rules, proxies or servers. It also has what lb-proxy shares with lb-consensus and lb-vip,
//! which must not depend on lb-proxy.
//!
//! # Code map
//!
//! | Modules | Contents |
//! |---|---|
//! | `net`, `connect` | One stream type for all transports, buffers, deadlines and outgoing connections. |
//! | `http` | Messages, and the sans-I/O codecs `http::h1`, `http::h2` and `http::h3`. |
//! | `http::carrier` | The interface for HTTP over another protocol. |
//! | `proxy_protocol`, `tls_hello`, `rdp` | PROXY protocol, ClientHello and RDP parsers. |
//! | `clock`, `thread`, `process` | Cached time, per-thread counters and mailboxes, and process state. |
//! | `thread::handshake_queue` | Makes a traffic thread's TLS handshakes take turns with its other work. |
//! | `sessions` | The session table. A kill marks an entry, and the session's next wait reports it. |
//! | `process::shortage` | The state of ports, descriptors and memory, by which the other crates shed work. |
//! | `channel`, `backoff` | lb's only implementations of messages between processes and of back-off. |
//! | `file`, `process::child` | lb's only implementations of atomic file replacement and of child timeouts. |
//! | `line` | Reads the lines of a log, up to a maximum length. |
//! | `text` | The escaping of untrusted text for messages and the output of commands. |
//! | `change` | The serialised form of runtime changes, which lb-proxy applies and lb-consensus stores. |
//! | `lease` | Listen leases, which permit a node to accept connections on a VIP, and the failover of sessions. |
//! | `task` | Background tasks and blocking work. |
//! | `operation`, `timeline` | The `tracing` spans that label log lines, and the recent events of the process. |
//! | `tuning` | The thread's copy of its plan's settings, for the codecs. |
//!
//! # Invariants
//!
//! - Messages are always serialised from their parsed form, never copied from the client's bytes, which prevents
//!   request smuggling. Rules can change headers, method and status, but not the message boundary
//!   ([`http::h1::FramingHeader`]).
//! - Buffers and header arenas are reused. An idle connection has no timer until its timeout is near
//!   (`thread::ring_alarms`).
//! - A client connection never changes threads once it has been read. An idle server connection may move to a thread
//!   that has none.
//! - An orderly close never discards written data (`net::Closing`). `reset_on_close` is for aborts.
//! - Everything is bounded: buffers by `tune.bufsize`, and headers by `tune.http.maxhdr`.
//! - `unsafe` is confined to `sys`.

pub mod backoff;
pub mod change;
pub mod channel;
pub mod clock;
pub mod connect;
pub mod file;
pub mod http;
pub mod lease;
pub mod line;
pub mod net;
pub mod operation;
pub mod process;
pub mod protocol_counters;
pub mod proxy_protocol;
pub mod rdp;
pub mod sessions;
pub mod sys;
pub mod task;
pub mod text;
pub mod thread;
pub mod timeline;
pub mod tls_hello;
pub mod tuning;
