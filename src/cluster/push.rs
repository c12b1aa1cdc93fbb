//! `lb cluster push FILE`: sends a configuration file to one node, which distributes it to the
//! cluster.

mod follow;

use crate::cli::Options;
use crate::load::{HostWorld, reason};
use haproxy_cfg_parser::model::{Address, Host, Level};
use haproxy_cfg_parser::{Source, parse};
use lb_cluster::files::{DONE, INTERRUPTED, MAX_TEXT, WATCH};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;

pub(crate) const USAGE: &str = "Usage: lb cluster push [--socket <path|ip:port>] [--min-up <percent>] \
    [--watch <seconds>] [--force] FILE\n\n\
    Validates FILE on all nodes, replaces their configuration files with it and reloads them. All nodes\n\
    roll back if one fails to load it, or if fewer than <percent> (default 50) of a backend's servers\n\
    are up within <seconds> (default 60).\n    \
    --socket  a node's runtime socket with 'level admin cluster-write' (default: the first in FILE)\n    \
    --force   also replace files that were edited locally since the last push\n\n\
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
        let socket = match words.socket {
            Some(socket) => socket,
            None => socket(&words.file, &text)?,
        };
        let stream = connect(&socket).map_err(|error| format!("{socket}: {}.", reason(&error)))?;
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

/// Returns the address of the configuration's first `stats socket` with
/// `level admin cluster-write`.
fn socket(file: &str, text: &str) -> Result<String, String> {
    let world = HostWorld::new(&Options::default());
    let (config, _) = parse(&[Source::new(file, text)], &world);
    let sockets = config.global.stats_sockets.iter().map(|socket| &socket.bind);
    let mut fitting =
        sockets.filter(|bind| bind.options.cluster_write && bind.options.level == Some(Level::Admin));
    let address = fitting.find_map(|bind| match &bind.addresses.first()?.0 {
        Address::Unix(path) => Some(path.clone()),
        Address::Inet { host: Host::Ip(ip), ports, .. } => Some(SocketAddr::new(*ip, ports.0).to_string()),
        Address::Inet { host: Host::Any | Host::AnyV4, ports, .. } => {
            Some(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), ports.0).to_string())
        }
        _ => None,
    });
    address.ok_or_else(|| {
        format!(
            "{file}: no 'stats socket' with 'level admin cluster-write'; specify a node's socket with \
             '--socket'."
        )
    })
}

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

fn connect(socket: &str) -> io::Result<Box<dyn Stream>> {
    Ok(match socket.parse::<SocketAddr>() {
        Ok(address) => Box::new(TcpStream::connect(address)?),
        Err(_) => Box::new(UnixStream::connect(socket)?),
    })
}

/// Builds the runtime command with the file as its payload, choosing an end marker that does not
/// occur as a line of the file.
fn request(options: &str, text: &str) -> String {
    let is_free = |end: &String| text.lines().all(|line| line != end);
    let end = (0..).map(|number| format!("END{number}")).find(is_free).unwrap_or_default();
    format!("cluster config push{options} <<{end}\n{text}{end}\n")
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

    #[test]
    fn socket_defaults_to_the_one_in_the_configuration() {
        let text = |line: &str| format!("global\n stats socket /a level admin\n {line}\n");
        let found = |line: &str| socket("f", &text(line));
        assert_eq!(found("stats socket /b level admin cluster-write").unwrap(), "/b");
        assert_eq!(found("stats socket ipv4@*:99 level admin cluster-write").unwrap(), "127.0.0.1:99");
        assert!(found("stats socket /b level operator cluster-write").unwrap_err().contains("--socket"));
    }
}
