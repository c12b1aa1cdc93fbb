//! Parses `track-script`, `script-user` and the `notify-*` lines that run a script when a state changes.

use super::{Draft, group};
use crate::context::{Args, Cx};
use crate::model::{GroupState, Scoped, ScriptUser, StateScript, TrackedScript};
use std::time::Duration;

/// Default interval between runs of a `track-script`.
const TRACK_INTERVAL: Duration = Duration::from_secs(1);
/// Default timeout of a state script. It is generous, because keepalived has none.
const STATE_SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of `track-script` lines; each script needs its own thread.
const MAX_SCRIPTS: usize = 64;

/// A command with the options that follow it.
#[derive(Default)]
struct ScriptLine {
    words: Vec<String>,
    interval: Option<Duration>,
    timeout: Option<Duration>,
    rise: Option<u32>,
    fall: Option<u32>,
    user: Option<ScriptUser>,
}

/// Parses `track-script COMMAND [interval TIME] [timeout TIME] [rise N] [fall N] [user USER[:GROUP]] [for VIP]`.
pub(crate) fn track_script(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let options = ["interval", "timeout", "rise", "fall", "user"];
    let Some(Scoped { vip, value: line }) = script_line(cx, args, &options) else { return };
    if draft.cluster.scripts.len() == MAX_SCRIPTS {
        cx.error(args, 0, format!("'track-script' : at most {MAX_SCRIPTS} scripts are allowed."));
        return;
    }

    let interval = line.interval.unwrap_or(TRACK_INTERVAL);
    let value = TrackedScript {
        words: line.words,
        interval,
        timeout: line.timeout.unwrap_or(interval),
        rise: line.rise.unwrap_or(1),
        fall: line.fall.unwrap_or(1),
        user: line.user,
    };
    draft.cluster.scripts.push(Scoped { vip, value });
}

/// Parses `notify-STATE COMMAND [timeout TIME] [user USER[:GROUP]] [for VIP]`.
pub(crate) fn state_script(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some(Scoped { vip, value: line }) = script_line(cx, args, &["timeout", "user"]) else { return };
    let state = match args.get(0) {
        "notify-master" => GroupState::Master,
        "notify-backup" => GroupState::Backup,
        "notify-fault" => GroupState::Fault,
        _ => GroupState::Stop,
    };
    let timeout = line.timeout.unwrap_or(STATE_SCRIPT_TIMEOUT);
    let value = StateScript { state, words: line.words, timeout, user: line.user };
    draft.cluster.state_scripts.push(Scoped { vip, value });
}

/// Parses `script-user USER[:GROUP]`.
pub(crate) fn script_user(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    draft.cluster.script_user = account(args.get(1));
    if !cx.reject_extra_args(args, 1) && draft.cluster.script_user.is_none() {
        cx.error(args, 1, "'script-user' expects <user> or <user>:<group>.");
    }
}

fn account(text: &str) -> Option<ScriptUser> {
    let (user, group) = match text.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (text, None),
    };
    if user.is_empty() || group == Some("") {
        return None;
    }
    Some(ScriptUser { user: user.to_owned(), group: group.map(str::to_owned) })
}

/// Parses a command, any of `options`, and `for VIP`. Returns `None` after reporting an error.
fn script_line(cx: &mut Cx<'_>, args: &Args<'_>, options: &[&str]) -> Option<Scoped<ScriptLine>> {
    let keyword = format!("'{}'", args.get(0));
    let mut line = ScriptLine { words: split(args.get(1)), ..ScriptLine::default() };
    if line.words.is_empty() {
        cx.error(args, 0, format!("{keyword} expects a command, in quotes if it has arguments."));
        return None;
    }

    let (vip, end) = group::scope(cx, args)?;
    for at in (2..end).step_by(2) {
        let word = args.get(at);
        if !options.contains(&word) {
            let expected = options.join("', '");
            cx.error(args, at, format!("{keyword} : unexpected '{word}'; expected '{expected}' or 'for'."));
            return None;
        }

        let problem = match word {
            "interval" | "timeout" => {
                let time = cx.time(args, at + 1, "ms", &keyword)?;
                if word == "interval" {
                    line.interval = Some(time);
                } else {
                    line.timeout = Some(time);
                }
                time.is_zero().then_some("must be greater than 0")
            }
            "rise" | "fall" => {
                let count = args.get(at + 1).parse::<u32>().ok().filter(|count| (1..=1000).contains(count));
                if word == "rise" {
                    line.rise = count;
                } else {
                    line.fall = count;
                }
                count.is_none().then_some("expects a number from 1 to 1000")
            }
            _ => {
                line.user = if at + 1 < end { account(args.get(at + 1)) } else { None };
                line.user.is_none().then_some("expects <user> or <user>:<group>")
            }
        };
        if let Some(problem) = problem {
            cx.error(args, at + 1, format!("{keyword} : '{word}' {problem}."));
            return None;
        }
    }
    Some(Scoped { vip, value: line })
}

/// Splits `command` into words at whitespace. Single quotes group words, as in a shell, and `\'` outside
/// quotes is a literal quote. If a quote is never closed, all quotes are treated as ordinary characters.
fn split(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    // `None` between words. An empty pair of quotes yields an empty word.
    let mut word: Option<String> = None;
    let mut is_quoted = false;
    let mut characters = command.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\'' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            '\\' if !is_quoted && characters.peek() == Some(&'\'') => {
                characters.next();
                word.get_or_insert_default().push('\'');
            }
            _ if character.is_whitespace() && !is_quoted => {
                if let Some(word) = word.take() {
                    words.push(word);
                }
            }
            _ => word.get_or_insert_default().push(character),
        }
    }

    if is_quoted {
        return command.split_whitespace().map(str::to_owned).collect();
    }
    if let Some(word) = word {
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn single_quotes_group_words() {
        assert_eq!(split(" a  b\\c "), ["a", "b\\c"]);
        assert_eq!(split(r"sh -c 'a | grep '\''b c'\''' ''"), ["sh", "-c", "a | grep 'b c'", ""]);
        assert_eq!(split("echo it's"), ["echo", "it's"]);
    }
}
