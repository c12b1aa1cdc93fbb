//! `lb cluster push FILE`: sends a configuration file to one node, which distributes it to the
//! cluster.

pub(super) mod files;
mod follow;

use crate::client::{self, Fallible, Target};
use crate::load::reason;
use lb_cluster::files::tree::Tree;
use lb_cluster::files::{DONE, INTERRUPTED, MAX_TEXT, WATCH};
use lb_core::admin::deploy::Stored;
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

/// The node answers only after any validation that is in progress.
const QUERY_TIMEOUT: Duration = Duration::from_secs(330);

pub(crate) const USAGE: &str = "Usage: lb cluster push [--socket <path|ip:port>] [--min-up <percent>] \
    [--watch <seconds>] [--force] [--files|--no-files] FILE\n\n\
    Validates FILE on all nodes, replaces their configuration files with it and reloads them. All nodes\n\
    roll back if one fails to load it, or if fewer than <percent> (default 50) of a backend's servers\n\
    are up within <seconds> (default 60).\n    \
    --socket  a node's runtime socket with 'level admin cluster-write' (default: the first in FILE)\n    \
    --force   also replace files that were edited locally since the last push\n    \
    --files   also send the maps, lists, error pages and certificates below the configuration's\n              \
    directory (the default with 'shared-config restricted')\n\n\
    Exit code: 0 all reachable nodes run FILE; 1 rejected or rolled back; 2 outcome unknown.\n";

/// Outcome of a configuration push, with the text to print.
pub(crate) enum PushOutcome {
    /// All reachable nodes run the new configuration.
    Done(String),
    /// The push was rejected or rolled back; all nodes run their previous configuration.
    Refused(String),
    /// The connection to the node was lost, so the outcome is unknown.
    Unknown(String),
}

/// Arguments of `lb cluster push`.
#[derive(Debug, Default, PartialEq, Eq)]
struct PushArgs {
    socket: Option<String>,
    /// Options to append to the `cluster config push` runtime command.
    options: String,
    /// Length of the trial in seconds, unless it is the default.
    watch: Option<u64>,
    file: String,
    carries_files: Option<bool>,
}

impl PushArgs {
    fn parse(words: &[String]) -> Result<Self, String> {
        let mut read = Self::default();
        let mut words = words.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("'{word}' expects a value.\n{USAGE}"));
            match word {
                "--socket" => read.socket = Some(value()?.to_owned()),
                "--min-up" | "--watch" => {
                    let value = value()?;
                    if value.parse::<u32>().is_err() {
                        return Err(format!("'{word}' expects a number, not '{value}'.\n{USAGE}"));
                    }
                    if word == "--watch" {
                        read.watch = value.parse().ok();
                    }
                    read.options += &format!(" {} {value}", word.trim_start_matches('-'));
                }
                "--files" | "--no-files" => read.carries_files = Some(word == "--files"),
                "--force" => read.options += " force",
                word if word.starts_with('-') || !read.file.is_empty() => {
                    return Err(format!("unexpected argument '{word}'.\n{USAGE}"));
                }
                word => read.file = word.to_owned(),
            }
        }
        if read.file.is_empty() { Err(format!("expected a configuration file.\n{USAGE}")) } else { Ok(read) }
    }
}

/// Runs `lb cluster push` with the given arguments.
pub(crate) fn command(words: &[String]) -> PushOutcome {
    let begun = PushArgs::parse(words).and_then(|words| {
        let text = text(&words.file)?;
        let target = Target { files: vec![words.file.clone().into()], socket: words.socket.clone() };
        // A relative socket path may only resolve beside the installed file.
        let target = if target.connect().is_err()
            && target.socket.is_none()
            && std::env::var_os("LB_CONFIG").is_some()
        {
            Target::default()
        } else {
            target
        };
        let text = with_files(text, &words, &target)?;
        let (stream, socket) = target.connect()?;
        Ok((stream, request(&words.options, &text), socket, words.watch.unwrap_or(WATCH)))
    });
    let (mut stream, request, socket, watch) = match begun {
        Ok(begun) => begun,
        Err(why) => return PushOutcome::Refused(why),
    };
    let mut answer = Vec::new();
    // Read the response even if the write fails: a node may reject the push before it has received
    // the whole file.
    let write_result = stream.write_all(request.as_bytes());
    // A write error on stderr cannot be reported anywhere.
    let _ = writeln!(
        io::stderr(),
        "{socket}: waiting for the nodes to validate and load the file and to monitor their servers."
    );
    let read_result = stream.read_to_end(&mut answer);
    let answer = String::from_utf8_lossy(&answer).trim().to_owned() + "\n";
    match write_result.and(read_result) {
        _ if answer.starts_with(DONE) => PushOutcome::Done(answer),
        _ if answer.starts_with(INTERRUPTED) => {
            follow::outcome(&socket, &answer, watch).unwrap_or(PushOutcome::Unknown(answer))
        }
        _ if answer.len() > 1 => PushOutcome::Refused(answer),
        failed => {
            let why = failed
                .err()
                .map_or_else(|| "the node closed the connection".to_owned(), |error| reason(&error));
            PushOutcome::Unknown(format!(
                "{socket}: {why}. A committed push continues without this node. Check 'show cluster config' \
                 on any node; it is safe to push again."
            ))
        }
    }
}

fn text(file: &str) -> Result<String, String> {
    let bytes = std::fs::read(Path::new(file)).map_err(|error| format!("{file}: {}.", reason(&error)))?;
    if bytes.len() > MAX_TEXT {
        return Err(format!("{file}: larger than {MAX_TEXT} bytes."));
    }
    let text = String::from_utf8(bytes).map_err(|_| format!("{file}: not valid UTF-8."))?;
    if text.ends_with('\n') {
        Ok(text)
    } else {
        Err(format!("{file}: missing newline at end of file; the file may be truncated."))
    }
}

fn request(options: &str, text: &str) -> String {
    client::with_payload(&format!("cluster config push{options}"), text)
}

/// Adds the files that the configuration needs, if the node or the command line requests that.
fn with_files(text: String, args: &PushArgs, target: &Target) -> Result<String, String> {
    let node = target
        .query("show cluster files", QUERY_TIMEOUT)
        .and_then(|json| serde_json::from_str::<Stored>(&json).map_err(|error| error.to_string()));
    let node = match node {
        Ok(node) if args.carries_files.unwrap_or(node.is_restricted) => node,
        Err(why) if args.carries_files == Some(true) => return Err(why),
        _ => return Ok(text),
    };
    let (bundle, outside) =
        files::collect(text.into_bytes(), Tree::new(args.file.as_ref()).directory(), &node);
    for path in outside {
        // A write error on stderr cannot be reported anywhere.
        _ = writeln!(
            io::stderr(),
            "{} is not sent, because it is outside {}.",
            path.display(),
            Tree::new(&node.path).directory().display()
        );
    }
    let text = String::from_utf8(bundle.encode()).ok().filter(|text| text.len() <= MAX_TEXT);
    text.ok_or_else(|| {
        format!("With its files in base64, {} exceeds {MAX_TEXT} bytes; use --no-files.", args.file)
    })
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    match command(words) {
        PushOutcome::Done(text) => crate::show(&text),
        PushOutcome::Refused(text) => return Err(text.into()),
        PushOutcome::Unknown(text) => return Ok(client::fail(text, 2)),
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn words(text: &str) -> Result<PushArgs, String> {
        PushArgs::parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn options_are_passed_to_the_runtime_command() {
        let read = words("--min-up 30 --force --socket /s a.cfg --watch 5").unwrap();
        assert_eq!(read.socket.as_deref(), Some("/s"));
        assert_eq!(
            request(&read.options, "a\nEND0\n"),
            "cluster config push min-up 30 force watch 5 <<END1\na\nEND0\nEND1\n"
        );
        for wrong in ["", "--force", "a b", "--watch", "--watch x a", "-f a"] {
            assert!(words(wrong).unwrap_err().contains("Usage: lb cluster push"), "{wrong}");
        }
    }
}
