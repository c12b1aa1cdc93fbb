//! The trace of a finished exchange, and its text.

use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::recorder::{Recording, Step};
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Trace {
    pub client: Option<SocketAddr>,
    pub frontend: String,
    pub listener: String,
    /// The address that the client has connected to. Only a tap has it, and its text shows it instead of `listener`.
    #[serde(skip)]
    pub destination: Option<SocketAddr>,
    /// The head as it arrived, without the version.
    pub request: Vec<String>,
    pub steps: Vec<Step>,
    pub omitted_steps: usize,
    pub backend: Option<String>,
    pub server: Option<String>,
    pub service: Option<String>,
    /// The head that the server receives. Only a rehearsal has it.
    pub forwarded: Vec<String>,
    pub status: Option<u16>,
    /// The four characters that logs show.
    pub termination: String,
    pub reason: String,
    /// The last normal form that has decided an ACL. Only a rehearsal has it, also if its steps have no values.
    #[serde(skip)]
    pub normal_form: Option<String>,
}

impl Trace {
    pub(super) fn new(recording: Recording, exchange: &Exchange) -> Self {
        let server = match (exchange.termination.cause, exchange.termination.phase) {
            // A denied request has not gone to the server that its cookie names.
            (Cause::Proxy, Phase::Request | Phase::Tarpit) if exchange.times.connected.is_none() => None,
            _ => exchange.server.as_ref(),
        };
        Self {
            client: exchange.session.src,
            frontend: exchange.frontend.name.clone(),
            listener: exchange.session.listener.address.clone(),
            destination: None,
            request: recording.request,
            steps: recording.steps,
            omitted_steps: recording.omitted_steps,
            normal_form: recording.normal_form,
            backend: exchange.backend.as_ref().map(|backend| backend.name.clone()),
            server: server.map(|server| server.name.clone()),
            service: exchange.service.map(|name| name.trim_matches(['<', '>']).to_lowercase()),
            forwarded: recording.forwarded,
            status: Some(exchange.response.status).filter(|status| *status != 0),
            termination: exchange.termination_state().into_iter().map(char::from).collect(),
            reason: recording.reason.unwrap_or_else(|| super::reason::termination(exchange)),
        }
    }

    /// Describes where the request went, in a few words.
    pub fn summary(&self) -> String {
        let status = self.status.map(|status| status.to_string());
        let parts = [
            ("backend", &self.backend),
            ("server", &self.server),
            ("service", &self.service),
            ("status", &status),
        ];
        let mut words: Vec<String> =
            parts.iter().filter_map(|(name, value)| Some(format!("{name} {}", value.as_ref()?))).collect();
        if self.is_rejected() {
            words.push("rejected".into());
        }
        words.join(", ")
    }

    /// Returns whether the connection closes without a response.
    pub fn is_rejected(&self) -> bool {
        self.status.is_none()
            && self.service.is_none()
            && (self.server.is_none() || self.termination.starts_with('P'))
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.frontend.is_empty() {
            let client = self.client.map_or("a Unix socket".into(), |address| address.ip().to_string());
            let destination =
                self.destination.map_or_else(|| self.listener.clone(), |address| address.to_string());
            writeln!(f, "From {client} to frontend {} at {destination}", self.frontend)?;
        }
        for line in &self.request {
            writeln!(f, "  > {line}")?;
        }

        for step in &self.steps {
            writeln!(f, "{} {}  {}", if step.matched { "match" } else { "skip " }, step.place, step.rule)?;
            for acl in &step.acls {
                let name = if acl.name.is_empty() { String::new() } else { format!("{}: ", acl.name) };
                let values = if acl.values.is_empty() {
                    acl.missing
                        .as_ref()
                        .map_or("has no value".into(), |reason| format!("has no value ({reason})"))
                } else {
                    format!("= \"{}\"", acl.values.join("\", \""))
                };
                let normal_form = acl
                    .normal_form
                    .as_ref()
                    .map_or(String::new(), |value| format!(", normal form \"{value}\""));
                writeln!(f, "        {name}{} {values}{normal_form} -> {}", acl.expression, acl.matched)?;
            }
            for line in &step.changes {
                writeln!(f, "        {line}")?;
            }
            if let Some(reason) = &step.missing {
                writeln!(f, "        a sample has no value ({reason})")?;
            }
        }

        if self.omitted_steps > 0 {
            writeln!(f, "... and {} more rules", self.omitted_steps)?;
        }
        let code =
            if self.termination.is_empty() { String::new() } else { format!(" ({})", self.termination) };
        writeln!(f, "Result: {}{code}. {}", self.summary(), self.reason)
    }
}
