//! Parses the configuration file of `filter spoe` (SPOE specification, section 2).
//!
//! The file can configure several engines. A `[NAME]` heading starts the *scope* of the engine with that name.

use super::acl;
use super::companion::{heading, with_words};
use crate::context::{Acls, Args, Cx, characters};
use crate::directive::Blocks;
use crate::language::reach::Stage;
use crate::lex::{self, Document};
use crate::model::{Place, Refusal, SpoeAgent, SpoeEngine, SpoeEvent, SpoeMessage};
use crate::section::draft::Draft;
use crate::section::log;
use crate::section::modifier::Modifier;
use crate::section::preprocessor::preprocessor_directive;
use crate::{Severity, expr, raw, value};
use std::sync::Arc;

/// Maximum number of arguments of a message, whose count is sent in one byte.
const MAX_ARGS: usize = 255;

/// Smallest frame size that every SPOP peer must support.
const MIN_FRAME_SIZE: u32 = 256;

#[derive(Clone, Copy, Default)]
enum Section {
    #[default]
    None,
    Agent,
    Message,
    Group,
}

/// Parser state for the sections in one engine's scope.
#[derive(Default)]
struct EngineParser {
    section: Section,
    agent: Option<SpoeAgent>,
    /// Names on the agent's `messages` lines.
    agent_messages: Vec<String>,
    /// Names on the agent's `groups` lines.
    agent_groups: Vec<String>,
    messages: Vec<SpoeMessage>,
    /// The name of each `spoe-group` section, with the names of its messages.
    groups: Vec<(String, Vec<String>)>,
    /// ACLs of the message that is being parsed.
    acls: Acls,
}

/// Reads the scope `name` of the file at `path`, and stores the engine in the configuration.
pub(super) fn engine(cx: &mut Cx<'_>, draft: &Draft, args: &Args<'_>, path: &str, name: Option<&str>) {
    let bytes = match cx.read(path) {
        Ok(bytes) => bytes,
        Err(error) => {
            let reason = crate::file::reason(&error);
            cx.error(args, 1, format!("'filter' : 'Could not open configuration file {path} : {reason}'"));
            return;
        }
    };

    let place = cx.place.clone();
    let errors = cx.errors();
    let section = cx.env.section.take();
    let file = EngineParser::parse(cx, path, &bytes, name);
    cx.place = place;
    cx.env.section = section;
    if cx.errors() > errors {
        return;
    }

    // An engine's location is that of its `filter` line, which the proxy keeps in `others`.
    let belongs_to_proxy = |engine: &SpoeEngine| draft.proxy.lines().any(|(.., at)| *at == engine.place);
    match file.finish(cx.place.clone(), path, name) {
        Ok(new)
            if cx
                .config
                .modules
                .spoe
                .iter()
                .any(|known| known.name == new.name && belongs_to_proxy(known)) =>
        {
            cx.error(
                args,
                1,
                format!("Proxy {} : duplicated name for SPOE engine '{}'.", cx.proxy, new.name),
            );
        }
        Ok(new) => cx.config.modules.spoe.push(new),
        Err(reason) => cx.error(args, 1, format!("'filter' : '{reason}'")),
    }
}

impl EngineParser {
    /// Parses the lines in the scope `name`, or those before the first scope. Changes `cx.place`.
    fn parse(cx: &mut Cx<'_>, path: &str, bytes: &[u8], name: Option<&str>) -> Self {
        let mut file = Self::default();
        let mut is_in_scope = name.is_none();
        let mut blocks = Blocks::default();
        let file_name: Arc<str> = path.into();
        let Some(content) = characters::checked_text(cx, &file_name, bytes) else { return file };

        for (number, line) in (1..).zip(Document::new(content).lines) {
            cx.place = Place { file: Arc::clone(&file_name), line: number };
            cx.env.enter_line(&file_name, number);
            let text = raw::text(line.body);
            characters::check_carriage_returns(cx, &text);
            if text.trim_start().starts_with('.')
                && let Ok(line) = lex::words(&text, &cx.env)
            {
                preprocessor_directive(cx, &mut blocks, &line.words);
                continue;
            }
            if !blocks.active() {
                continue;
            }

            if let Some(scope) = heading(&text) {
                is_in_scope = Some(scope) == name;
                file.section = Section::None;
            } else if is_in_scope {
                with_words(cx, &text, |cx, args| file.line(cx, args));
            }
        }

        if blocks.is_open() {
            cx.alert(format!("{}: non-terminated '.if' block.", cx.location_prefix()));
        }
        file
    }

    fn line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        let parsed = match (args.get(0), self.section) {
            ("spoe-agent" | "spoe-message" | "spoe-group", _) => self.open(cx, args),
            (_, Section::Agent) => self.agent_line(cx, args),
            (_, Section::Message) => self.message_line(cx, args),
            ("messages", Section::Group) => match self.groups.last_mut() {
                Some((_, names)) => add_names(names, args, "spoe-message"),
                None => Ok(()),
            },
            (word, Section::Group) => Err(format!("unknown keyword '{word}' in spoe-group section.")),
            (word, Section::None) => Err(format!("unknown keyword '{word}' out of section.")),
        };
        if let Err(reason) = parsed {
            cx.error(args, 0, reason);
        }
    }

    fn open(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) -> Result<(), String> {
        let kind = args.get(0);
        let name = args.get(1).to_owned();
        cx.env.enter_section(kind, &name);
        let place = cx.place.clone();
        let is_duplicate = match kind {
            "spoe-agent" => {
                self.section = Section::Agent;
                let previous =
                    self.agent.replace(SpoeAgent { name: name.clone(), place, ..SpoeAgent::default() });
                previous.is_some()
            }
            "spoe-message" => {
                self.section = Section::Message;
                self.acls = Acls::default();
                self.messages.push(SpoeMessage { name: name.clone(), place, ..SpoeMessage::default() });
                self.messages.iter().filter(|message| message.name == name).count() > 1
            }
            _ => {
                self.section = Section::Group;
                self.groups.push((name.clone(), Vec::new()));
                self.groups.iter().filter(|(known, _)| *known == name).count() > 1
            }
        };

        if name.is_empty() {
            Err(format!("missing name for {kind} section."))
        } else if is_duplicate {
            Err(format!("another {kind} section previously defined."))
        } else {
            cx.reject_extra_args(args, 1);
            Ok(())
        }
    }

    fn agent_line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) -> Result<(), String> {
        let Some(agent) = &mut self.agent else { return Ok(()) };
        let is_negated = args.get(0) == "no";
        let args = if is_negated { &args.skip(1) } else { args };
        let word = args.get(0);
        let value = args.get(1);

        if let Some(keyword) = obsolete_keyword(word, value)
            && (!is_negated || word == "option")
        {
            // HAProxy accepts these lines without a warning, so they must not fail `zero-warning`.
            let location = cx.location_prefix();
            let message = format!("{location} : '{keyword}' has no effect, as in HAProxy 3.1 and later.");
            cx.report(Severity::Notice, args.span(0), message);
            return Ok(());
        }

        match word {
            "option" => return option(agent, args, !is_negated),
            "log" => {
                let modifier = if is_negated { Modifier::No } else { Modifier::Set };
                log::line(cx, &mut agent.logs, args, modifier, false);
            }
            _ if is_negated => {
                return Err("negation/default currently supported only for options and log.".into());
            }
            "messages" => return add_names(&mut self.agent_messages, args, "spoe-message"),
            "groups" => return add_names(&mut self.agent_groups, args, "spoe-group"),
            "use-backend" if value.is_empty() => return Err("'use-backend' expects a backend name.".into()),
            "use-backend" => agent.backend = value.to_owned(),
            "register-var-names" => {
                for name in args.rest(1) {
                    agent.variables.push(variable_name(word, name)?);
                }
            }
            "timeout" if value == "processing" => {
                let time = match value::time(args.get(2), "ms") {
                    Ok(time) if args.has(2) => time,
                    _ => {
                        return Err(format!("'timeout {value}' expects an integer value (in milliseconds)."));
                    }
                };
                agent.timeout = if time.is_zero() { None } else { Some(time) };
            }
            "timeout" => return Err(format!("'timeout' supports 'processing' (got {value}).")),
            "max-frame-size" => {
                let Ok(size @ MIN_FRAME_SIZE..) = value.parse() else {
                    return Err(format!("'{word}' expects an integer of at least {MIN_FRAME_SIZE}."));
                };
                agent.max_frame_size = Some(size);
            }
            _ => return Err(format!("unknown keyword '{word}' in spoe-agent section.")),
        }
        Ok(())
    }

    fn message_line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) -> Result<(), String> {
        let Some(message) = self.messages.last_mut() else { return Ok(()) };
        match args.get(0) {
            "acl" => {
                if let Some(acl) = acl::read(cx, &mut self.acls, args) {
                    message.acls.push(acl);
                }
            }
            "args" => {
                for word in args.rest(1) {
                    let named = word.split_once('=').filter(|(name, _)| !name.contains('('));
                    let (name, text) = named.unwrap_or(("", word));
                    let parsed = expr::sample(cx, text)
                        .map_err(|error| format!("'{word}': {}.", error.into_text()))?;
                    message.args.push((name.into(), parsed.expr));
                }
                if message.args.len() > MAX_ARGS {
                    return Err(format!("a message has at most {MAX_ARGS} arguments."));
                }
            }
            "event" => {
                let name = args.get(1);
                if name == "on-switching-rules" {
                    cx.refuse(Refusal::SpoeSwitchingEvent);
                    return Ok(());
                }
                let event = SpoeEvent::ALL.into_iter().find(|event| event.name() == name);
                let event = event.ok_or_else(|| format!("unknown event '{name}'."))?;
                message.event = Some(event);
                message.condition = match args.get(2) {
                    "" => None,
                    "if" | "unless" => Some(
                        expr::condition(cx, &self.acls, &args.rest(2), stages(event)).map_err(|reason| {
                            format!("error detected while parsing an 'event {name}' condition : {reason}.")
                        })?,
                    ),
                    other => {
                        return Err(format!(
                            "'event {name}' expects either 'if' or 'unless' followed by a condition but found '{other}'."
                        ));
                    }
                };
            }
            word => return Err(format!("unknown keyword '{word}' in spoe-message section.")),
        }
        Ok(())
    }

    /// Resolves the names of messages and groups.
    fn finish(self, place: Place, path: &str, name: Option<&str>) -> Result<SpoeEngine, String> {
        let agent = self.agent.ok_or_else(|| format!("No SPOE agent found in file {path}"))?;
        let title = format!("SPOE agent '{}'", agent.name);
        let at = &agent.place;
        if agent.backend.is_empty() {
            return Err(format!("No backend declared for {title} declared at {at}"));
        }

        let resolve_messages = |names: &[String]| -> Result<Vec<SpoeMessage>, String> {
            let find = |name: &String| {
                let message = self.messages.iter().find(|message| message.name == *name).cloned();
                message.ok_or_else(|| format!("{title} try to use undefined SPOE message '{name}' at {at}"))
            };
            names.iter().map(find).collect()
        };

        let mut groups = Vec::new();
        for name in self.agent_groups {
            let group = self.groups.iter().find(|(known, _)| *known == name);
            let (_, names) =
                group.ok_or_else(|| format!("{title} try to use undefined SPOE group '{name}' at {at}"))?;
            groups.push((name, resolve_messages(names)?));
        }
        let messages = resolve_messages(&self.agent_messages)?;
        Ok(SpoeEngine { place, name: name.unwrap_or(&agent.name).to_owned(), agent, messages, groups })
    }
}

fn option(agent: &mut SpoeAgent, args: &Args<'_>, is_on: bool) -> Result<(), String> {
    let name = args.get(1);
    let variable = || variable_name(name, args.get(2)).map(Some);
    match name {
        "pipelining" => agent.disables_pipelining = !is_on,
        "dontlog-normal" => agent.logs_only_errors = is_on,
        _ if !is_on => return Err(format!("negation is not supported for option '{name}'.")),
        "continue-on-error" => agent.continues_on_error = true,
        "force-set-var" => agent.creates_variables = true,
        "var-prefix" => agent.prefix = variable()?,
        "set-on-error" => agent.error_variable = variable()?,
        "set-process-time" => agent.process_time_variable = variable()?,
        "set-total-time" => agent.total_time_variable = variable()?,
        _ => return Err(format!("option '{name}' is not supported.")),
    }
    Ok(())
}

/// Returns the full keyword of an agent's line if the specification lists it as deprecated and without effect.
fn obsolete_keyword(word: &str, value: &str) -> Option<String> {
    match (word, value) {
        ("maxconnrate" | "maxerrrate" | "max-waiting-frames", _) => Some(word.to_owned()),
        ("timeout", "hello" | "idle") | ("option", "async" | "send-frag-payload") => {
            Some(format!("{word} {value}"))
        }
        _ => None,
    }
}

fn variable_name(keyword: &str, name: &str) -> Result<String, String> {
    if name.is_empty()
        || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.'))
    {
        return Err(format!("'{keyword}' only supports [a-zA-Z0-9_.] chars."));
    }
    Ok(name.to_owned())
}

fn add_names(names: &mut Vec<String>, args: &Args<'_>, kind: &str) -> Result<(), String> {
    for name in args.owned(1) {
        if names.contains(&name) {
            return Err(format!("{kind} '{name}' already used."));
        }
        names.push(name);
    }
    Ok(())
}

/// Returns the processing stages in which the condition of `event` is evaluated.
fn stages(event: SpoeEvent) -> &'static [Stage] {
    match event {
        SpoeEvent::ClientSession | SpoeEvent::FrontendTcpRequest => &[Stage::FrontendContent],
        SpoeEvent::FrontendHttpRequest => &[Stage::FrontendRequest],
        SpoeEvent::BackendTcpRequest => &[Stage::BackendContent],
        SpoeEvent::BackendHttpRequest => &[Stage::BackendRequest],
        SpoeEvent::ServerSession | SpoeEvent::TcpResponse => &[Stage::BackendResponseContent],
        SpoeEvent::HttpResponse => &[Stage::BackendResponse],
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use crate::{Severity, Source, SystemWorld, parse};

    #[test]
    fn obsolete_keywords_cause_a_notice() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = format!("backend site\n filter spoe config {}\nbackend agents\n", file.path().display());
        let sources = [Source::new("haproxy.cfg", text.as_str())];

        for line in [
            "maxconnrate 10",
            "maxerrrate 10",
            "max-waiting-frames 10",
            "timeout hello 1s",
            "timeout idle 1s",
            "option async",
            "no option async",
            "option send-frag-payload",
        ] {
            std::fs::write(file.path(), format!("spoe-agent waf\n use-backend agents\n {line}\n")).unwrap();
            let (_, diagnostics) = parse(&sources, &SystemWorld::default());
            let notice =
                diagnostics.iter().find(|found| found.message.contains("has no effect")).expect(line);
            assert_eq!(notice.severity, Severity::Notice, "{line}");
            assert_eq!(notice.place.as_ref().unwrap().line, 3, "{line}");
        }
    }
}
