//! `lb ctl`: runs runtime API commands, with an exit code.

mod payload;
mod replay;
mod tap;

use super::client::{Target, execute, execute_raw};
use super::errors::{report, wrong_usage};
use super::path_value;
use crate::cli::Fallible;
use crate::cli::message::{fail, note};
use crate::sys::reason;
use lb_engine::admin::FOR_PREFIX;
pub(super) use lb_engine::admin::escape;
use lexopt::prelude::*;
use std::io::{self, IsTerminal};
use tap::Output;

const USAGE: &str = "\
Usage: lb ctl [-f FILE]... [--socket PATH|IP:PORT] [--payload FILE] [--raw] [--for TIME] [@all|@sum|@NODE] COMMAND...

Runs a runtime API command; 'lb ctl help' lists them. A single argument is sent as it is, and may have
several commands separated by ';'. They stop at the first failure. Options may follow the command; words
after '--' are never options. The command '-' runs each line of the standard input, such as the output of
'lb ctl show changes', and reports the lines that fail.
    -f         the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
    --payload  a file to send with the command, such as a certificate; '-' is the standard input
    --raw      for HAProxy and master sockets, which report no status: any response is a success
    --for      undo 'add acl', 'add map', 'set map', or a server's state or weight after TIME, such as 1h
    @all       run the command on every node of the cluster; @NODE on one
    @sum       add up 'show stat' over the nodes

Exit code: 0 success; 1 the command failed; 2 wrong usage, or no answer from lb.
";

pub(super) fn run(words: &[String]) -> u8 {
    parse_and_send(words).unwrap_or_else(|error| report(error, "ctl", USAGE, 2))
}

fn parse_and_send(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut payload_file = None;
    let mut is_raw = false;
    let mut lifetime = None;
    let mut words: Vec<String> = Vec::new();
    loop {
        // A command has flags of its own, such as `show events -w`, and negative numbers.
        if let Some(mut rest) = parser.try_raw_args()
            && let Some(word) = rest.next_if(|word| continues_command(&words, &word.to_string_lossy()))
        {
            words.push(word.string()?);
            continue;
        }

        let Some(argument) = parser.next()? else { break };
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("payload") => payload_file = Some(parser.value()?.string()?),
            Long("raw") => is_raw = true,
            Long("for") => lifetime = Some(parser.value()?.string()?),
            Short('h') | Long("help") => {
                crate::cli::message::show(USAGE);
                return Ok(0);
            }
            Value(word) => words.push(word.string()?),
            other => return Err(other.unexpected().into()),
        }
    }

    if words.is_empty() {
        return Err(wrong_usage("Expected a command; 'lb ctl help' lists them."));
    }
    if words == ["-"] {
        if payload_file.is_some() || is_raw || lifetime.is_some() {
            return Err(wrong_usage("'-' cannot be combined with --payload, --raw or --for."));
        }
        return replay::run(&target);
    }
    if words.iter().chain(&lifetime).any(|word| word.trim().is_empty() || word.contains(['\n', '\r'])) {
        return Err("An argument is empty or has a line break; send several lines with --payload.".into());
    }
    let mut line = command_line(&words);
    let payload = payload_file.map(|file| payload::read(&file, &line)).transpose()?;
    if let Some(time) = lifetime {
        line = with_lifetime(&line, &escape(&time));
    }
    send(&target, line, payload, is_raw)
}

/// Inserts `--for TIME` into each command of `line`, after any prefix that selects nodes.
fn with_lifetime(line: &str, time: &str) -> String {
    let insert = |command: &str| match command.trim_start().split_once(' ') {
        Some((nodes, rest)) if nodes.starts_with('@') => format!("{nodes} {FOR_PREFIX} {time} {rest}"),
        _ => format!("{FOR_PREFIX} {time} {command}"),
    };
    lb_engine::admin::commands(line).into_iter().map(insert).collect::<Vec<_>>().join(";")
}

/// Joins the arguments into one line. A single argument is not escaped, and a prefix applies to each command in it.
fn command_line(words: &[String]) -> String {
    match words {
        [line] => line.clone(),
        [prefix, line] if prefix.starts_with('@') => {
            let commands = lb_engine::admin::commands(line);
            let prefixed: String = commands.iter().map(|command| format!("{prefix} {command};")).collect();
            prefixed.trim_end_matches(';').to_owned()
        }
        _ => words.iter().map(|word| escape(word)).collect::<Vec<_>>().join(" "),
    }
}

/// Runs the command and returns the exit code. If a reload interrupts a `tap`, which streams live requests, this
/// reconnects and sends the command that continues it.
fn send(target: &Target, mut line: String, payload: Option<String>, is_raw: bool) -> Fallible<u8> {
    let mut output = Output::new(&line, io::stdout().lock());
    loop {
        let (socket, address) = target.connect()?;
        let result = if is_raw {
            execute_raw(&socket, &line, payload.as_deref(), &mut output).map(Ok)
        } else {
            execute(&socket, &line, payload.as_deref(), &mut output)
        };

        let Some(continuation) = output.take_continuation() else {
            return match result {
                Ok(Ok(())) => {
                    if !is_raw && !output.has_text {
                        confirm(&line);
                    }
                    Ok(0)
                }
                Ok(Err(message)) => Ok(fail(message, 1)),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(2),
                Err(error) => Err(format!("{address}: {}.", reason(&error)).into()),
            };
        };
        line = continuation;
        note("The tap continues in a new worker, and may have missed some requests.");
    }
}

/// Confirms a change to which the runtime API responds with nothing. Scripts take any output for an error, as they
/// must with HAProxy, so only a terminal gets the confirmation.
fn confirm(line: &str) {
    let words = lb_engine::admin::words(line);
    let verb = words.iter().map(String::as_str).find(|word| !word.starts_with('@'));
    let is_query = matches!(verb, Some("show" | "get" | "dump" | "echo" | "tap"));
    if !is_query && io::stdout().is_terminal() && io::stderr().is_terminal() {
        note("Done.");
    }
}

/// Returns whether `word` continues the command that starts with `words`, and so is no option of `lb ctl`.
fn continues_command(words: &[String], word: &str) -> bool {
    let command: Vec<_> = words.iter().map(String::as_str).filter(|word| !word.starts_with('@')).collect();
    match (&command[..], word) {
        ([], _) => false,
        // These two commands have a `-f` of their own.
        (["show", "ssl", "sni", ..], "-f") => true,
        (["tap", ..], "-f") => command.contains(&"if"),
        // Keys, values and conditions can be any text. Elsewhere, a misspelt option must not go unnoticed.
        ([_, "acl" | "map" | "table" | "var", ..] | ["tap" | "echo", ..], _) if word.starts_with("--") => {
            !["--", "--socket", "--payload", "--raw", "--for", "--help", "--dry-run"]
                .contains(&word.split('=').next().unwrap_or(word))
        }
        _ if word.starts_with("--") => false,
        _ => !["-f", "-s", "-h"].contains(&word),
    }
}
