//! Parses the admin form of the statistics page, which applies an action to selected servers.

use lb_proxy::model::plan::Plan;
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::{Operational, Server, admin};
use lb_proxy::model::service::decode_field;
use lb_wire::change::{Change, ServerState};
use lb_wire::http::message::Request;
use lb_wire::http::{HeaderId, HeaderKey};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The result of a form submission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    Nothing,
    Invalid,
    TooLong,
    Partial,
    Denied,
}

impl Outcome {
    pub(super) const ALL: [Self; 6] =
        [Self::Done, Self::Nothing, Self::Invalid, Self::TooLong, Self::Partial, Self::Denied];

    /// Returns the status code used in the redirect URL, as in `;st=DONE`.
    pub(super) fn code(self) -> &'static str {
        match self {
            Self::Done => "DONE",
            Self::Nothing => "NONE",
            Self::Invalid => "ERRP",
            Self::TooLong => "EXCD",
            Self::Partial => "PART",
            Self::Denied => "DENY",
        }
    }

    /// Returns the message displayed on the page.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Done => "Done: the servers were changed.",
            Self::Nothing => "Nothing was changed.",
            Self::Invalid => {
                "Nothing was changed: unknown action, backend or server, or the change was rejected."
            }
            Self::TooLong => "Nothing was changed: the request is too large. Select fewer servers at a time.",
            Self::Partial => {
                "Some servers were changed; the others were not found or do not support the action."
            }
            Self::Denied => "Denied: this request is not allowed to change servers.",
        }
    }
}

/// An action offered by the form: its submitted value, its label and its effect on a server.
pub(super) struct Action {
    pub(super) value: &'static str,
    pub(super) text: &'static str,
    /// Returns true if the action applies to a server. Other servers are left unchanged.
    applies_to: fn(&Server) -> bool,
    effect: Effect,
}

#[derive(Clone, Copy)]
enum Effect {
    Change(fn(String, String) -> Change),
    /// Terminates the server's sessions.
    KillSessions,
}

impl Action {
    const fn only_if(self, applies_to: fn(&Server) -> bool) -> Self {
        Self { applies_to, ..self }
    }
}

const fn action(value: &'static str, text: &'static str, change: fn(String, String) -> Change) -> Action {
    Action { value, text, applies_to: |_| true, effect: Effect::Change(change) }
}

fn has_check(server: &Server) -> bool {
    server.check.is_some()
}

fn has_agent(server: &Server) -> bool {
    server.agent.is_some()
}

fn has_enabled_agent(server: &Server) -> bool {
    server.agent.as_ref().is_some_and(|agent| agent.enabled.load(Relaxed))
}

fn has_own_health(server: &Server) -> bool {
    server.tracked().is_none()
}

/// Returns the state that an operator has set, regardless of tracked servers and DNS.
fn forced_state(server: &Server) -> ServerState {
    match server.admin_state() {
        bits if bits & admin::FORCED_MAINT != 0 => ServerState::Maint,
        bits if bits & admin::FORCED_DRAIN != 0 => ServerState::Drain,
        _ => ServerState::Ready,
    }
}

fn state(backend: String, server: String, state: ServerState) -> Change {
    Change::State { backend, server, state }
}

fn health(backend: String, server: String, health: Operational) -> Change {
    Change::Health { backend, server, health: health as u8 }
}

fn checks(backend: String, server: String, agent: bool, enabled: bool) -> Change {
    Change::Checks { backend, server, agent, enabled }
}

fn agent(backend: String, server: String, up: bool) -> Change {
    Change::Agent { backend, server, up }
}

/// All form actions, with the same submitted values as in HAProxy.
pub(super) static ACTIONS: &[Action] = &[
    action("ready", "Set state to READY", |b, s| state(b, s, ServerState::Ready)),
    action("drain", "Set state to DRAIN", |b, s| state(b, s, ServerState::Drain)),
    action("maint", "Set state to MAINT", |b, s| state(b, s, ServerState::Maint)),
    action("dhlth", "Health: disable checks", |b, s| checks(b, s, false, false)).only_if(has_check),
    action("ehlth", "Health: enable checks", |b, s| checks(b, s, false, true)).only_if(has_check),
    action("hrunn", "Health: force UP", |b, s| health(b, s, Operational::Running)).only_if(has_own_health),
    action("hnolb", "Health: force NOLB", |b, s| health(b, s, Operational::Stopping)).only_if(has_own_health),
    action("hdown", "Health: force DOWN", |b, s| health(b, s, Operational::Stopped)).only_if(has_own_health),
    action("dagent", "Agent: disable checks", |b, s| checks(b, s, true, false)).only_if(has_agent),
    action("eagent", "Agent: enable checks", |b, s| checks(b, s, true, true)).only_if(has_agent),
    action("arunn", "Agent: force UP", |b, s| agent(b, s, true)).only_if(has_enabled_agent),
    action("adown", "Agent: force DOWN", |b, s| agent(b, s, false)).only_if(has_enabled_agent),
    Action { value: "shutdown", text: "Kill Sessions", applies_to: |_| true, effect: Effect::KillSessions },
];

/// Older actions, which the form does not offer but scripts still post. Each skips the servers in other states.
static LEGACY_ACTIONS: &[Action] = &[
    action("disable", "", |b, s| state(b, s, ServerState::Maint))
        .only_if(|server| forced_state(server) != ServerState::Maint),
    action("enable", "", |b, s| state(b, s, ServerState::Ready))
        .only_if(|server| forced_state(server) == ServerState::Maint),
    action("stop", "", |b, s| state(b, s, ServerState::Drain))
        .only_if(|server| forced_state(server) == ServerState::Ready),
    action("start", "", |b, s| state(b, s, ServerState::Ready))
        .only_if(|server| forced_state(server) == ServerState::Drain),
];

/// A parsed form submission.
#[derive(Debug)]
pub(super) struct Submission {
    /// The result to report if all changes succeed.
    pub(super) outcome: Outcome,
    /// The submitted action, for the audit.
    pub(super) action: &'static str,
    pub(super) changes: Vec<Change>,
    /// Servers whose sessions must be terminated.
    pub(super) kill_sessions: Vec<Arc<Server>>,
}

impl Submission {
    fn none(outcome: Outcome) -> Self {
        Self { outcome, action: "", changes: Vec::new(), kill_sessions: Vec::new() }
    }
}

/// Parses a submitted form. `in_scope` returns true for the backends that the page may modify.
pub(super) fn read(body: &[u8], plan: &Plan, in_scope: impl Fn(&str) -> bool) -> Submission {
    let mut backend = String::new();
    let mut action = None;
    let mut servers = Vec::new();
    for field in body.split(|byte| *byte == b'&') {
        let mut halves = field.splitn(2, |byte| *byte == b'=').map(decode_field);
        let name = halves.next().unwrap_or_default();
        let value = halves.next().unwrap_or_default();
        match name.as_str() {
            "b" => backend = value,
            "action" => action = Some(value),
            "s" => servers.push(value),
            _ => {}
        }
    }

    let Some(action) = action else { return Submission::none(Outcome::Nothing) };
    if servers.is_empty() {
        return Submission::none(Outcome::Nothing);
    }
    let legacy = LEGACY_ACTIONS.iter().find(|known| known.value == action);
    let action = ACTIONS.iter().find(|known| known.value == action).or(legacy);
    let backend = find(plan, &backend).filter(|backend| in_scope(&backend.name));
    let Some(backend) = backend else { return Submission::none(Outcome::Denied) };
    let Some(action) = action else { return Submission::none(Outcome::Invalid) };

    let mut known: Vec<_> = servers.iter().filter_map(|name| backend.servers.find(name)).collect();
    if known.is_empty() {
        return Submission::none(Outcome::Invalid);
    }
    let are_all_known = known.len() == servers.len();
    known.retain(|server| (action.applies_to)(server));
    let outcome = match known.len() {
        0 => Outcome::Nothing,
        _ if legacy.is_some() && are_all_known => Outcome::Done,
        count if count < servers.len() => Outcome::Partial,
        _ => Outcome::Done,
    };

    match action.effect {
        Effect::Change(change) => {
            let changes =
                known.iter().map(|server| change(backend.name.clone(), server.name.clone())).collect();
            Submission { outcome, action: action.value, changes, kill_sessions: Vec::new() }
        }
        Effect::KillSessions => {
            Submission { outcome, action: action.value, changes: Vec::new(), kill_sessions: known }
        }
    }
}

/// Finds a backend by name or by `#<id>`.
fn find(plan: &Plan, name: &str) -> Option<Arc<Backend>> {
    let id = name.strip_prefix('#').and_then(|id| id.parse::<u32>().ok());
    match id {
        Some(id) => plan.backends.load().iter().find(|backend| backend.id == id).cloned(),
        None => plan.backends.find(name),
    }
}

/// Returns true if browser headers show that the form was submitted from another site (CSRF).
/// Clients that send none of these headers are allowed.
pub(super) fn is_cross_site(request: &Request) -> bool {
    let [site, origin, referer] = [&b"sec-fetch-site"[..], b"origin", b"referer"].map(HeaderKey::new);
    if let Some(site) = request.headers.values(&site).next() {
        return !matches!(site, b"same-origin" | b"none");
    }

    let origin = request.headers.values(&origin).next();
    let Some(origin) = origin.or_else(|| request.headers.values(&referer).next()) else {
        return false;
    };
    let host = request.headers.first_of(HeaderId::Host).unwrap_or_default();
    let authority = memchr::memmem::find(origin, b"://").and_then(|at| origin.get(at + 3..));
    let authority = authority.and_then(|rest| rest.split(|byte| *byte == b'/').next());
    authority.is_none_or(|authority| !authority.eq_ignore_ascii_case(host))
}
