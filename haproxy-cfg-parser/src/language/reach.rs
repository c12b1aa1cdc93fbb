//! Availability of sample fetches: one bit per processing stage, in the column order of `-dKsmp`.

/// A processing stage in which a sample can be fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
#[allow(missing_docs)]
pub enum Stage {
    FrontendConnection,
    FrontendSession,
    FrontendContent,
    FrontendRequest,
    FrontendRequestBody,
    UseBackend,
    BackendContent,
    BackendRequest,
    BackendRequestBody,
    UseServer,
    ServerSource,
    BackendResponseContent,
    BackendResponse,
    BackendResponseBody,
    StickStore,
    FrontendResponseContent,
    FrontendResponse,
    FrontendResponseBody,
    Log,
    Check,
    Parser,
    Cli,
}

impl Stage {
    /// Returns this stage's bit in a stage mask.
    pub const fn bit(self) -> u32 {
        1 << self as u8
    }

    /// Returns the stage's name as used in diagnostics.
    pub fn name(self) -> &'static str {
        match self {
            Self::FrontendConnection => "frontend tcp-request connection rule",
            Self::FrontendSession => "frontend tcp-request session rule",
            Self::FrontendContent => "frontend tcp-request content rule",
            Self::FrontendRequest => "frontend http-request header rule",
            Self::FrontendRequestBody => "frontend http-request body rule",
            Self::UseBackend => "frontend use-backend rule",
            Self::BackendContent => "backend tcp-request content rule",
            Self::BackendRequest => "backend http-request header rule",
            Self::BackendRequestBody => "backend http-request body rule",
            Self::UseServer => "backend use-server, balance or stick-match rule",
            Self::ServerSource => "server source selection",
            Self::BackendResponseContent => "backend tcp-response content rule",
            Self::BackendResponse => "backend http-response header rule",
            Self::BackendResponseBody => "backend http-response body rule",
            Self::StickStore => "backend stick-store rule",
            Self::FrontendResponseContent => "frontend tcp-response content rule",
            Self::FrontendResponse => "frontend http-response header rule",
            Self::FrontendResponseBody => "frontend http-response body rule",
            Self::Log => "logs",
            Self::Check => "backend tcp-check rule",
            Self::Parser => "configuration parser",
            Self::Cli => "CLI parser",
        }
    }
}

const fn columns(text: &str) -> u32 {
    let bytes = text.as_bytes();
    let mut mask = 0;
    let mut index = 0;
    while index < bytes.len() {
        if bytes[index] == b'Y' {
            mask |= 1 << index;
        }
        index += 1;
    }
    mask
}

/// Bitmask of the processing stages in which constants and values fixed at start-up are available.
pub const CONSTANT: u32 = columns("YYYYYYYYYYYYYYYYYYYYYY");
/// Bitmask of the processing stages in which fetches that only need the process's run-time state are
/// available.
pub const ALWAYS: u32 = columns("YYYYYYYYYYYYYYYYYYYY.Y");
/// Bitmask of the processing stages in which fetches that need the client connection are available.
pub const CONNECTION: u32 = columns("YYYYYYYYYYYYYYYYYYYY..");
/// Bitmask of the processing stages in which fetches that need the client session are available. The
/// session starts after the TLS handshake.
pub const CONNECTION_TLS: u32 = columns(".YYYYYYYYYYYYYYYYYY...");
/// Bitmask of the processing stages in which fetches that need the frontend are available.
pub const FRONTEND: u32 = columns("YYYYYYYYYYYYYYYYYYY...");
/// Bitmask of the processing stages in which the request has not been forwarded yet, for fetches that read
/// it.
pub const REQUEST: u32 = columns("..YYYYYYYYY...........");
/// Bitmask of the processing stages in which fetches that need a request or response buffer are available.
pub const BUFFER: u32 = columns("..YYYYYYYYYYYYYYYY.Y..");
/// Bitmask of the processing stages in which fetches that need a transaction are available: from the
/// request headers until logging.
pub const TRANSACTION: u32 = columns("..YYYYYYYYYYYYYYYYY...");
/// Bitmask of the processing stages in which fetches that need the backend are available.
pub const BACKEND: u32 = columns("......YYYYYYYYYYYYYY..");
/// Bitmask of the processing stages from server selection until logging, for fetches that are available
/// only then.
pub const FORWARDED: u32 = columns(".........YYYYYYYYYY...");
/// Bitmask of the processing stages in which fetches that need the selected server are available.
pub const SERVER: u32 = columns("..........YYYYYYYYYY..");
/// Bitmask of the processing stages in which fetches that need the server connection are available.
pub const SERVER_SIDE: u32 = columns("...........YYYYYYYYY..");
/// Bitmask of the processing stages in which the response has not been forwarded yet, for fetches that read
/// it.
pub const RESPONSE: u32 = columns("...........YYYYYYY.Y..");
