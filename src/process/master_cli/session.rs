//! Sans-I/O master CLI session, which turns input lines into replies.

use super::CommandContext;
use super::command::{COMMANDS, CommandOutput, list};
use lb_core::admin::{self, Level};
use std::collections::VecDeque;

/// State of a master CLI connection between commands.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) level: Level,
    pub(super) prompt: bool,
    /// Whether commands without an `@` prefix go to the worker instead of the master process.
    worker: bool,
    /// Whether `expert-mode` and `experimental-mode` are on for commands sent to the worker.
    modes: [bool; 2],
    /// Remaining commands of the current line, each with its payload.
    waiting: VecDeque<(String, String)>,
    /// Whether a command line has been received. A non-interactive session closes after its first line.
    done: bool,
}

/// Next action for the connection to perform.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Send this text to the client.
    Text(String),
    /// Forward this command to the worker and relay its response.
    Worker {
        level: Level,
        request: Vec<u8>,
    },
    /// Hand the connection over to the worker, with the input already read.
    HandOver {
        level: Level,
        request: Vec<u8>,
    },
    Close,
}

/// CLI modes that stay on for the rest of a session. The worker runs each forwarded command in a new
/// session, so these modes must be enabled again before every command.
const MODES: [&str; 2] = ["expert-mode", "experimental-mode"];

/// Process that a command is addressed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Master,
    Worker,
    /// The `@@` prefix: the worker is the target for the rest of the session.
    WorkerSession,
}

impl Session {
    pub(super) fn new(level: Level) -> Self {
        Self { level, prompt: false, worker: false, modes: [false; 2], waiting: VecDeque::new(), done: false }
    }

    /// Processes the next command, or returns `None` if more input is needed.
    pub(super) fn next(&mut self, input: &mut Vec<u8>, context: &mut CommandContext<'_>) -> Option<Reply> {
        if self.waiting.is_empty() {
            if self.done && !self.prompt && !input.contains(&b'\n') {
                return Some(Reply::Close);
            }
            let (line, payload) = take_line(input)?;
            self.done = true;
            // A payload belongs to the last command on its line.
            let mut commands: VecDeque<_> = admin::commands(&line)
                .into_iter()
                .map(|command| (command.to_owned(), String::new()))
                .collect();
            if let (Some(last), Some(payload)) = (commands.back_mut(), payload) {
                last.1 = payload;
            }
            self.waiting = commands;
        }
        let (command, payload) = self.waiting.pop_front()?;
        Some(self.command(&command, &payload, context))
    }

    /// Returns the prompt to print in interactive mode once all commands of the input line have run.
    /// Returns an empty string otherwise.
    pub(super) fn prompt(&self, context: &CommandContext<'_>) -> String {
        match (self.prompt && self.waiting.is_empty(), self.worker) {
            (false, _) => String::new(),
            (true, false) => "master> ".to_owned(),
            (true, true) => format!("{}> ", context.master.worker()),
        }
    }

    fn command(&mut self, command: &str, payload: &str, context: &mut CommandContext<'_>) -> Reply {
        let text = command.trim();
        let (target, rest) = match text.split_once(char::is_whitespace).unwrap_or((text, "")) {
            (word, rest) if word.starts_with('@') => match target(word, context) {
                Some(target) => (target, rest.trim_start()),
                None => {
                    let text = format!("Can't find the target PID matching the prefix '{word}'\n\n");
                    return Reply::Text(text + &self.prompt(context));
                }
            },
            _ => (if self.worker { Target::Worker } else { Target::Master }, text),
        };
        if let Some(answer) = self.set_mode(text) {
            return Reply::Text(answer + &self.prompt(context));
        }
        let modes: String = MODES
            .iter()
            .zip(self.modes)
            .filter(|mode| mode.1)
            .map(|mode| format!("{} on -;", mode.0))
            .collect();
        let request = |rest: &str| format!("{modes}{rest}\n{payload}").into_bytes();
        let level = self.level;
        match target {
            Target::WorkerSession => {
                let mut all = request(rest);
                for (command, payload) in self.waiting.drain(..) {
                    // Append the next command to the same line, replacing the newline with `;`. This
                    // newline is never part of a payload, because only the last command can have one.
                    all.pop();
                    all.extend(format!(";{command}\n{payload}").into_bytes());
                }
                return Reply::HandOver { level, request: all };
            }
            // An `@` prefix without a command selects the process that all later commands go to.
            _ if rest.is_empty() && text.starts_with('@') => {
                self.worker = target == Target::Worker;
                return Reply::Text(self.prompt(context));
            }
            Target::Worker => return Reply::Worker { level, request: request(rest) },
            Target::Master => {}
        }
        let answer = self.run_master_command(rest, command, context);
        let text = match answer {
            CommandOutput::Close => return Reply::Close,
            CommandOutput::Text(text) => text + "\n",
            CommandOutput::Silent => String::new(),
        };
        Reply::Text(text + &self.prompt(context))
    }

    /// Handles the commands that change how later commands run on the worker: `expert-mode`,
    /// `experimental-mode`, `operator` and `user`. Returns `None` for any other command.
    fn set_mode(&mut self, text: &str) -> Option<String> {
        let mut words = text.split_whitespace();
        let mode = words.next()?;
        // The `operator` and `user` commands lower the access level. Store the new level here, because the
        // worker runs each command in a new session.
        if let ("operator" | "user", true) = (mode, self.worker) {
            self.level = self.level.min(if mode == "user" { Level::User } else { Level::Operator });
            return Some(String::new());
        }
        let at = MODES.iter().position(|known| *known == mode)?;
        if self.level < Level::Admin {
            return Some("Permission denied\n\n".to_owned());
        }
        if let Some(slot) = self.modes.get_mut(at) {
            *slot = words.next() == Some("on");
        }
        Some(String::new())
    }

    /// Runs a master CLI command that is addressed to the master process itself rather than to a worker.
    fn run_master_command(
        &mut self,
        text: &str,
        line: &str,
        context: &mut CommandContext<'_>,
    ) -> CommandOutput {
        let words: Vec<&str> = text.split_whitespace().collect();
        if words.is_empty() {
            return if self.prompt || !line.is_empty() { CommandOutput::Silent } else { self.unknown("") };
        }
        match COMMANDS.iter().find(|row| !row.words.is_empty() && words.starts_with(row.words)) {
            Some(row) if row.level <= self.level => {
                (row.run)(self, context, words.get(row.words.len()..).unwrap_or_default())
            }
            Some(_) => CommandOutput::Text("Permission denied\n".to_owned()),
            None => self.unknown(&words.join(" ")),
        }
    }

    fn unknown(&self, what: &str) -> CommandOutput {
        let what =
            if what.is_empty() { "Unknown command".to_owned() } else { format!("Unknown command: '{what}'") };
        let list = list(self.level, "");
        CommandOutput::Text(format!("{what}. Please enter one of the following commands only:\n{list}"))
    }
}

/// Removes the first line and its payload, including the end marker, from `input`. Returns `None`
/// until both are complete.
fn take_line(input: &mut Vec<u8>) -> Option<(String, Option<String>)> {
    let end = input.iter().position(|&byte| byte == b'\n')?;
    let line = String::from_utf8_lossy(input.get(..end)?).trim_end_matches('\r').to_owned();
    let mut taken = end + 1;
    let payload = match admin::payload(&line) {
        None => None,
        Some((_, pattern)) => loop {
            let rest = input.get(taken..)?;
            let length = rest.iter().position(|&byte| byte == b'\n')?;
            let text = rest.get(..length)?;
            taken += length + 1;
            if text.strip_suffix(b"\r").unwrap_or(text) == pattern.as_bytes() {
                break Some(String::from_utf8_lossy(input.get(end + 1..taken)?).into_owned());
            }
        },
    };
    input.drain(..taken);
    Some((line, payload))
}

/// Resolves an `@` prefix to its target process, or `None` if there is no such process.
fn target(word: &str, context: &CommandContext<'_>) -> Option<Target> {
    let (name, whole) = match word.strip_prefix("@@") {
        Some(name) => (name, true),
        None => (word.strip_prefix('@')?, false),
    };
    let pid = |name: &str| name.strip_prefix('!').unwrap_or(name).parse::<i32>().ok();
    match name {
        "master" | "0" if !whole => Some(Target::Master),
        name if name == "1" || (name != "0" && pid(name) == Some(context.master.worker())) => {
            Some(if whole { Target::WorkerSession } else { Target::Worker })
        }
        name if name.starts_with('!') && pid(name) == Some(context.monitor) && !whole => Some(Target::Master),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::{Master, ReloadOutcome, ReloadStats};
    use super::*;
    use std::os::fd::OwnedFd;
    use std::time::Duration;

    /// Fake master process. Every reload returns `outcome`.
    #[derive(Default)]
    struct FakeMaster {
        outcome: ReloadOutcome,
        reloads: Vec<bool>,
    }

    impl Master for FakeMaster {
        fn worker(&self) -> i32 {
            8
        }

        fn reload(&mut self, hard: bool) -> ReloadOutcome {
            self.reloads.push(hard);
            self.outcome.clone()
        }

        fn pass(&mut self, _: OwnedFd, _: Level, _: Vec<u8>) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// Feeds `input` to the session and collects all replies.
    fn replies(session: &mut Session, master: &mut FakeMaster, input: &str) -> Vec<Reply> {
        let mut reloads = ReloadStats { done: 2, ..ReloadStats::default() };
        let mut input = input.as_bytes().to_vec();
        let mut replies = Vec::new();
        loop {
            let uptime = Duration::from_secs(90_061);
            let mut context = CommandContext {
                version: "3.5.0",
                socket: "unix@/run/master admin",
                monitor: 7,
                uptime,
                reloads: std::mem::take(&mut reloads),
                master,
            };
            match session.next(&mut input, &mut context) {
                Some(Reply::Close) => {
                    replies.push(Reply::Close);
                    return replies;
                }
                Some(reply) => replies.push(reply),
                None => return replies,
            }
            reloads = context.reloads;
        }
    }

    fn text(replies: &[Reply]) -> String {
        let text = |reply: &Reply| match reply {
            Reply::Text(text) => text.clone(),
            other => format!("{other:?}"),
        };
        replies.iter().filter(|reply| **reply != Reply::Close).map(text).collect()
    }

    fn ask(line: &str) -> String {
        text(&replies(&mut Session::new(Level::Admin), &mut FakeMaster::default(), line))
    }

    #[test]
    fn processes_are_listed_in_haproxys_columns() {
        let expected = "#<PID>          <type>          <reloads>       <uptime>        <version>      \n\
                        7               master          2 [failed: 0]   1d01h01m01s     3.5.0          \n\
                        # workers\n\
                        8               worker          0               1d01h01m01s     3.5.0          \n\n";
        assert_eq!(ask("show proc\n"), expected);
    }

    #[test]
    fn responses_end_with_an_empty_line_and_can_be_chained() {
        assert_eq!(ask("show version\n"), "3.5.0\n\n");
        assert_eq!(ask("show version;@master show version\n"), "3.5.0\n\n3.5.0\n\n");
        assert!(ask("help\n").starts_with("The following commands are valid at this level:\n"));
    }

    #[test]
    fn escaped_semicolon_does_not_split_commands() {
        let all = replies(
            &mut Session::new(Level::Admin),
            &mut FakeMaster::default(),
            "@1 add acl f a\\;b;show version\n",
        );
        let request = b"add acl f a\\;b\n".to_vec();
        assert_eq!(all.first(), Some(&Reply::Worker { level: Level::Admin, request }));
        assert_eq!(all.get(1), Some(&Reply::Text("3.5.0\n\n".into())));
    }

    #[test]
    fn session_closes_after_one_line_without_a_prompt() {
        let mut session = Session::new(Level::Admin);
        let all = replies(&mut session, &mut FakeMaster::default(), "show version\n");
        assert_eq!(all.last(), Some(&Reply::Close));
        let mut session = Session::new(Level::Admin);
        let mut say = |line: &str| replies(&mut session, &mut FakeMaster::default(), line);
        assert_eq!(text(&say("prompt\n")), "master> ");
        assert_eq!(text(&say("show version\n")), "3.5.0\n\nmaster> ");
        assert_eq!(text(&say("\n")), "master> ");
        assert_eq!(text(&say("@1\n")), "8> ");
        assert!(matches!(say("show info\n")[..], [Reply::Worker { .. }]));
        assert_eq!(text(&say("@master\n")), "master> ");
        assert_eq!(say("quit\n"), [Reply::Close]);
    }

    #[test]
    fn modes_persist_across_worker_commands() {
        let line = "@1; expert-mode on; debug dev log a;expert-mode off;show info\n";
        let all = replies(&mut Session::new(Level::Admin), &mut FakeMaster::default(), line);
        let request = |text: &str| Reply::Worker { level: Level::Admin, request: text.as_bytes().to_vec() };
        let asked: Vec<_> = all.iter().filter(|reply| matches!(reply, Reply::Worker { .. })).collect();
        assert_eq!(asked, [&request("expert-mode on -;debug dev log a\n"), &request("show info\n")]);
        let line = "@1;operator;show info\n";
        let all = replies(&mut Session::new(Level::Admin), &mut FakeMaster::default(), line);
        assert!(all.contains(&Reply::Worker { level: Level::Operator, request: b"show info\n".to_vec() }));
        let all = replies(&mut Session::new(Level::Operator), &mut FakeMaster::default(), "expert-mode on\n");
        assert_eq!(text(&all), "Permission denied\n\n");
    }

    #[test]
    fn level_can_only_be_lowered() {
        let mut session = Session::new(Level::Admin);
        let mut master = FakeMaster::default();
        let all = replies(&mut session, &mut master, "user;operator;show cli level;reload\n");
        assert_eq!(text(&all), "\n\nuser\n\nPermission denied\n\n");
        assert!(master.reloads.is_empty());
    }

    #[test]
    fn reloads_are_answered_with_their_logs() {
        for (success, expected) in [(true, "Success=1\n--\nlog\n\n"), (false, "Success=0\n--\nlog\n\n")] {
            let outcome = ReloadOutcome { success, logs: "log\n".into() };
            let mut master = FakeMaster { outcome, reloads: Vec::new() };
            let all = replies(
                &mut Session::new(Level::Admin),
                &mut master,
                "reload;hard-reload;show startup-logs\n",
            );
            assert_eq!(text(&all), format!("{expected}{expected}log\n\n"));
            assert_eq!(master.reloads, [false, true]);
        }
    }

    #[test]
    fn worker_commands_are_forwarded_with_their_payload() {
        let worker =
            |input: &str| replies(&mut Session::new(Level::Operator), &mut FakeMaster::default(), input);
        let request =
            |text: &str| Reply::Worker { level: Level::Operator, request: text.as_bytes().to_vec() };
        assert_eq!(
            worker("@1 show info;@!8  show stat\n")[..2],
            [request("show info\n"), request("show stat\n")]
        );
        assert_eq!(worker("@1 add map x <<\na b\n\n")[0], request("add map x <<\na b\n\n"));
        assert_eq!(worker("@1 add map x <<E\na b\n"), [], "the payload is incomplete");
        assert_eq!(
            worker("@@1 show info;show stat\n")[0],
            Reply::HandOver { level: Level::Operator, request: b"show info;show stat\n".to_vec() }
        );
        let request = b"show info;add map x <<\na b\n\n".to_vec();
        assert_eq!(
            worker("@@1 show info;add map x <<\na b\n\n")[0],
            Reply::HandOver { level: Level::Operator, request }
        );
    }

    #[test]
    fn unknown_targets_and_commands_are_reported() {
        assert_eq!(ask("@2 show info\n"), "Can't find the target PID matching the prefix '@2'\n\n");
        assert!(ask("foo bar\n").starts_with("Unknown command: 'foo bar'"));
    }
}
