//! The configuration file of a `filter spoe` line (SPOE specification, section 2).

use super::{Acl, Condition, Expr, LogTarget, Place};
use crate::ByteString;
use std::time::Duration;

/// A `filter spoe` line, with the agent that its file defines.
#[derive(Clone, Debug, Default)]
pub struct SpoeEngine {
    /// Location of the `filter` line.
    pub place: Place,
    /// The engine's name, which defaults to the agent's.
    pub name: String,
    /// The `spoe-agent` section.
    pub agent: SpoeAgent,
    /// The messages that the agent lists, which are sent on their events.
    pub messages: Vec<SpoeMessage>,
    /// The groups that the agent lists, with their messages.
    pub groups: Vec<(String, Vec<SpoeMessage>)>,
}

/// A `spoe-agent` section.
#[derive(Clone, Debug, Default)]
pub struct SpoeAgent {
    /// Name of the section.
    pub name: String,
    /// Location of the section.
    pub place: Place,
    /// `use-backend`.
    pub backend: String,
    /// The `log` lines.
    pub logs: Vec<LogTarget>,
    /// `timeout processing`.
    pub timeout: Option<Duration>,
    /// `max-frame-size`.
    pub max_frame_size: Option<u32>,
    /// `no option pipelining`.
    pub disables_pipelining: bool,
    /// `option continue-on-error`.
    pub continues_on_error: bool,
    /// `option dontlog-normal`.
    pub logs_only_errors: bool,
    /// `option force-set-var`.
    pub creates_variables: bool,
    /// `option var-prefix`.
    pub prefix: Option<String>,
    /// `option set-on-error`.
    pub error_variable: Option<String>,
    /// `option set-process-time`.
    pub process_time_variable: Option<String>,
    /// `option set-total-time`.
    pub total_time_variable: Option<String>,
    /// `register-var-names`.
    pub variables: Vec<String>,
}

/// A `spoe-message` section.
#[derive(Clone, Debug, Default)]
pub struct SpoeMessage {
    /// Name of the section.
    pub name: String,
    /// Location of the section.
    pub place: Place,
    /// The section's own ACLs.
    pub acls: Vec<Acl>,
    /// The arguments, with names that may be empty.
    pub args: Vec<(ByteString, Expr)>,
    /// The event on which the message is sent.
    pub event: Option<SpoeEvent>,
    /// The condition of the `event` line.
    pub condition: Option<Condition>,
}

/// The events on which messages are sent, in the order in which they occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // each variant is the event of that name
pub enum SpoeEvent {
    ClientSession,
    FrontendTcpRequest,
    FrontendHttpRequest,
    BackendTcpRequest,
    BackendHttpRequest,
    ServerSession,
    TcpResponse,
    HttpResponse,
}

impl SpoeEvent {
    /// All events, in order.
    pub const ALL: [Self; 8] = [
        Self::ClientSession,
        Self::FrontendTcpRequest,
        Self::FrontendHttpRequest,
        Self::BackendTcpRequest,
        Self::BackendHttpRequest,
        Self::ServerSession,
        Self::TcpResponse,
        Self::HttpResponse,
    ];

    /// Returns the event's name on an `event` line.
    pub fn name(self) -> &'static str {
        match self {
            Self::ClientSession => "on-client-session",
            Self::FrontendTcpRequest => "on-frontend-tcp-request",
            Self::FrontendHttpRequest => "on-frontend-http-request",
            Self::BackendTcpRequest => "on-backend-tcp-request",
            Self::BackendHttpRequest => "on-backend-http-request",
            Self::ServerSession => "on-server-session",
            Self::TcpResponse => "on-tcp-response",
            Self::HttpResponse => "on-http-response",
        }
    }
}
