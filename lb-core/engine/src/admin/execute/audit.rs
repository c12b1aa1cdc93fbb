//! The record of who has changed what.

use super::Actor;
use lb_proxy::base::redact;
use lb_proxy::compile::Plan;
use lb_wire::change::Change;
use lb_wire::process::{self, Severity};
use lb_wire::timeline;

const SYSLOG_NOTICE: u8 = 5;

/// Writes a line to the standard error and to the `global` section's loggers.
pub fn log(plan: &Plan, text: &str) {
    process::report(Severity::Notice, text);
    if let Some(logger) = lb_proxy::model::log::process_logger(plan) {
        logger.send(SYSLOG_NOTICE, text.as_bytes());
    }
}

/// Records a request to the HTTP API. `public` is for the timeline, which viewers can read.
pub fn record_request(plan: &Plan, public: &str, logged: &str) {
    timeline::record(timeline::Kind::Audit, Severity::Notice, public);
    log(plan, logged);
}

/// The origin of changes, which determines their record.
#[derive(Clone, Copy)]
pub enum Origin<'a> {
    /// A socket's command.
    Command {
        /// The command's name and arguments.
        words: &'a [String],
        /// The number of words in the name.
        name_length: usize,
    },
    /// The form of a statistics page, with the submitted action.
    Form(&'a str),
    /// A request to the HTTP API, which [`record_request`] records once, with the status of its response.
    Request,
}

/// The description of a command or form.
pub(in crate::admin) struct Record {
    /// The line for the log, if changes are logged.
    logged: Option<String>,
    /// Whether the timeline shows the record. It omits changes of entries, which are frequent and may hold secrets.
    is_notable: bool,
    /// The description without any entry, for the problems that follow.
    public: String,
}

impl Record {
    pub(in crate::admin) fn new(plan: &Plan, actor: &Actor<'_>, changes: &[Change]) -> Option<Self> {
        // Log changes only if the configuration has the HTTP API. HAProxy logs none, and an ingress controller sends thousands.
        let is_logged = crate::status::Settings::of(plan).is_some_and(|settings| settings.has_api);
        let peer = &actor.by.peer;
        match actor.origin {
            Origin::Command { words, name_length } => {
                Some(Self::from_command(peer, words, name_length, is_logged))
            }
            Origin::Form(action) => {
                let servers = changes.iter().filter_map(Change::server);
                let names = Vec::from_iter(servers.map(|(backend, server)| format!("{backend}/{server}")));
                let public = format!("Statistics page: {peer}: {action} {}", names.join(" "));
                Some(Self { logged: is_logged.then(|| public.clone()), is_notable: true, public })
            }
            Origin::Request => None,
        }
    }

    fn from_command(peer: &str, words: &[String], name_length: usize, is_logged: bool) -> Self {
        let name = Vec::from_iter(words.iter().take(name_length).map(String::as_str));
        let is_notable = matches!(
            name[..],
            [.., "agent" | "backend" | "frontend" | "health" | "server" | "servers" | "weight"]
                | ["commit", "ssl", _]
        );

        let args = Vec::from_iter(words.iter().skip(name_length).map(String::as_str));
        let with_arguments = || {
            let shown = [name.join(" ")].into_iter().chain(shown_arguments(&name, &args, is_notable));
            describe_command(peer, &Vec::from_iter(shown).join(" "))
        };
        if is_notable {
            let public = with_arguments();
            return Self { logged: is_logged.then(|| public.clone()), is_notable, public };
        }

        let list = args.iter().find(|word| !word.starts_with('@') && matches!(name[..], [_, "acl" | "map"]));
        let command = Vec::from_iter(name.iter().chain(list).copied()).join(" ");
        Self { logged: is_logged.then(with_arguments), is_notable, public: describe_command(peer, &command) }
    }

    pub(in crate::admin) fn write(&self, plan: &Plan) {
        timeline::record_change(&self.public);
        if self.is_notable {
            timeline::record(timeline::Kind::Audit, Severity::Notice, &self.public);
        }
        if let Some(text) = &self.logged {
            log(plan, text);
        }
    }
}

fn describe_command(peer: &str, command: &str) -> String {
    // `escape_debug` formats each character separately, which is slow.
    if command.bytes().all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'\\' | b'\'' | b'"')) {
        return format!("Socket: {peer}: {command}");
    }
    format!("Socket: {peer}: {}", command.escape_debug())
}

/// Returns the arguments that name a command's object. Later ones are values, which may be secret.
fn shown_arguments(name: &[&str], args: &[&str], is_notable: bool) -> Vec<String> {
    let key_position = match (name, args) {
        (["add", "acl" | "map"], [version, ..]) if version.starts_with('@') => 2,
        (["add" | "del" | "set", "acl" | "map"], _) => 1,
        _ => {
            let word_count: usize = match name {
                [.., "var"] => 3,
                _ if is_notable => 5,
                _ => 4,
            };
            let first = args.iter().take(word_count.saturating_sub(name.len()));
            return first.take_while(|word| **word != "agent-send").map(|word| (*word).to_owned()).collect();
        }
    };

    let mut shown = Vec::from_iter(args.iter().take(key_position).map(|word| (*word).to_owned()));
    shown.extend(args.get(key_position).map(|key| redact::key(key)));
    shown
}
