//! `lb cluster history` and `lb cluster rollback`.

use super::{Operation, PushArgs, QUERY_TIMEOUT, author_option, explain, finish, submit};
use crate::cli::Fallible;
use crate::commands::client::Target;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use lexopt::prelude::*;

pub(crate) const USAGE: &str = "\
Usage: lb cluster history [-f FILE] [--socket PATH|IP:PORT] [--json|VERSION]

Lists the recent versions of the configuration with their changed files and messages, or prints the file of VERSION.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
";

pub(crate) const ROLLBACK_USAGE: &str = "\
Usage: lb cluster rollback [-f FILE] [OPTIONS] [[--only] VERSION]

Rolls back the version that is on trial. If there is none, returns to VERSION plus the stores since, or else
undoes the last version if that is a push. With --only, undoes the store VERSION and nothing else.
Options and exit codes are those of 'lb cluster push'.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
";

pub(crate) fn run(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut selector = String::new();
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("json") if selector.is_empty() => selector = "json".into(),
            Value(version) if selector.is_empty() => selector = version.parse::<u64>()?.to_string(),
            other => return Err(other.unexpected().into()),
        }
    }

    let history =
        target.query(&format!("show cluster history {selector}"), QUERY_TIMEOUT).map_err(explain)?;
    crate::cli::message::show(&history);
    Ok(0)
}

pub(crate) fn rollback(words: &[String]) -> Fallible<u8> {
    let args = PushArgs::parse(words, Operation::Rollback)?;
    if !args.operand.is_empty() && args.operand.parse::<u64>().is_err() {
        return Err(wrong_usage(format!("'{}' is not the number of a version.", args.operand)));
    }
    if args.sends_files.is_some() {
        return Err("A rollback always restores the files of its version.".into());
    }
    if args.is_only && args.operand.is_empty() {
        return Err(wrong_usage("'--only' expects the number of a version."));
    }
    let only = if args.is_only { "only " } else { "" };
    let command =
        format!("cluster config rollback {only}{}{}{}", args.operand, args.options, author_option());
    let request = super::Request { command, payload: None };
    finish(submit(&args.target, &request, args.watch))
}
