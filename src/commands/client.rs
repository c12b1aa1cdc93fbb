//! The client side of the runtime API, for the subcommands that talk to a running lb.
//!
//! Without `--socket`, the client reads the configuration to find a cluster node's private socket and the stats
//! sockets. If there is none, it uses the private master socket of the service that runs the file.
//!
//! The runtime API normally does not say whether a command succeeded, so [`execute`] requests a status with
//! [`REPORT_STATUS`]. A payload's bytes are encoded with [`raw::text`].

use super::running::service_socket;
use crate::cli::Options;
use crate::load;
use crate::load::HostWorld;
use crate::load::cluster::private_socket;
use crate::sys::reason;
use haproxy_cfg_parser::model::{Address, Config, Host, Level};
use haproxy_cfg_parser::raw;
use lb_engine::admin::{REPORT_STATUS, UNKNOWN_COMMAND};
use lb_wire::net::with_unix_address;
use socket2::{Domain, Socket, Type};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

const DEFAULT_FILE: &str = "/etc/haproxy/haproxy.cfg";
const FILE_VARIABLE: &str = "LB_CONFIG";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Length of `sun_path`, to which HAProxy pads an abstract name.
const ABSTRACT_LENGTH: usize = 108;
/// Distinguishes `HOST:PORT` from a relative path. The name is resolved only when its socket is tried, so that the
/// other sockets stay usable while DNS is down.
const HOST_NAME_PREFIX: &str = "tcp@";
/// Marks the path of a master socket.
const MASTER_PREFIX: &str = "master@";
/// Start of a line that makes a master hand the connection over to its current worker, which then runs the rest.
const HAND_OVER: &[u8] = b"@@1 ";

pub(super) fn default_file() -> PathBuf {
    std::env::var_os(FILE_VARIABLE).map_or(DEFAULT_FILE.into(), PathBuf::from)
}

/// Returns whether the environment selects the [`default_file`].
pub(super) fn names_default_file() -> bool {
    std::env::var_os(FILE_VARIABLE).is_some_and(|file| !file.is_empty())
}

/// Returns whether `file` is the one that the packaged service runs.
pub(super) fn is_packaged_file(file: &Path) -> bool {
    file == Path::new(DEFAULT_FILE)
}

/// The running lb to connect to, as selected by the options `-f` and `--socket`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) files: Vec<PathBuf>,
    pub(super) socket: Option<String>,
    /// Whether `files` holds the file that `lb cluster push` sends, instead of the value of `-f`. That file may be
    /// in another node's directory, so relative socket paths are tried in the working directory first.
    pub(super) is_pushed_file: bool,
}

impl Target {
    /// Connects to the socket with the most rights that accepts the connection. Also returns its address.
    pub(super) fn connect(&self) -> Result<(Socket, String), String> {
        let mut failures = Vec::new();
        for address in self.addresses()? {
            match connect(&address) {
                Ok(socket) => return Ok((socket, address)),
                Err(error) => failures.push(format!("{}: {}.", address.trim_matches('\0'), reason(&error))),
            }
        }
        Err(format!("{} Is lb running, and may this user open its socket?", failures.join("\n")))
    }

    /// Returns whether `other` connects to one of this target's sockets, and so to the same lb.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let Ok((_, address)) = other.connect() else { return false };
        let resolve = |path: &str| std::fs::canonicalize(raw::path(path)).unwrap_or_else(|_| path.into());
        self.addresses().is_ok_and(|all| all.iter().any(|own| resolve(own) == resolve(&address)))
    }

    fn addresses(&self) -> Result<Vec<String>, String> {
        if let Some(socket) = &self.socket {
            return Ok(vec![socket.clone()]);
        }

        let files = if self.files.is_empty() { vec![default_file()] } else { self.files.clone() };
        let options = Options { files, ..Options::default() };
        let world = HostWorld::new(&options);
        let mut sources = load::sources(&options, &world).map_err(|failure| {
            format!("{}. Name the configuration with -f.", failure.to_string().trim_end_matches('.'))
        })?;
        for source in &sources {
            haproxy_cfg_parser::file::verbatim_text(&source.bytes)
                .map_err(|error| format!("{}: {error}.", source.name))?;
        }
        let file = &options.files[0];
        // If the files have no `cluster` section, add the copy of it that the node has saved.
        if let Ok(section) = load::cluster::kept::copy(file, &sources, &world) {
            sources.push(section);
        }
        let (mut config, _) = haproxy_cfg_parser::parse(&sources, &world);
        // The private socket comes first. Other users need the others.
        if let Some(socket) =
            config.cluster.as_ref().and_then(|cluster| private_socket::for_node(cluster, &config))
        {
            config.global.stats_sockets.insert(0, socket);
        }

        // A relative socket path may start at the configuration's directory or at the working directory. Several
        // nodes on one machine may use the same relative path, so skip the working directory if the configuration's
        // node evidently runs elsewhere.
        let config_directory = file.parent().unwrap_or(file);
        let working_directory = Path::new("");
        let directories = if self.is_pushed_file {
            vec![working_directory, config_directory]
        } else if has_socket_elsewhere(&config, config_directory) {
            vec![config_directory]
        } else {
            vec![config_directory, working_directory]
        };

        let addresses = socket_addresses(&config, &directories);
        if !addresses.is_empty() {
            return Ok(addresses);
        }
        match service_socket(file) {
            Some(path) => Ok(vec![format!("{MASTER_PREFIX}{}", raw::os_text(path))]),
            None => Err(format!(
                "{}: no 'stats socket', and no service of this user runs the file. Add a socket with 'level admin', \
                 or name one with '--socket'.",
                file.display()
            )),
        }
    }

    /// Runs a command and returns its output.
    pub(super) fn query(&self, line: &str, timeout: Duration) -> Result<String, QueryError> {
        self.query_with(line, None, timeout)
    }

    pub(super) fn query_with(
        &self,
        line: &str,
        payload: Option<&str>,
        timeout: Duration,
    ) -> Result<String, QueryError> {
        let (socket, address) = self.connect().map_err(QueryError::Failed)?;
        let no_answer = |error| QueryError::Failed(format!("{address}: no answer: {}.", reason(&error)));
        socket.set_read_timeout(Some(timeout)).map_err(no_answer)?;

        let mut output = Vec::new();
        // A master socket, named by mistake, would otherwise wait for more commands until the timeout.
        let sent = send(&socket, line, payload).and_then(|()| socket.shutdown(std::net::Shutdown::Write));
        let status = receive(&socket, sent, &mut output).map_err(no_answer)?;
        status.map_err(QueryError::from_refusal)?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }
}

/// The reason why a command has no output.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    /// The running lb lacks the command, usually because the feature is not configured.
    #[error("{0}")]
    UnknownCommand(String),
    #[error("{0}")]
    Failed(String),
}

impl QueryError {
    /// Decodes the runtime API's message for a failed command. HAProxy's protocol has no error codes.
    pub(crate) fn from_refusal(message: String) -> Self {
        if message.starts_with(UNKNOWN_COMMAND) {
            Self::UnknownCommand(message)
        } else {
            Self::Failed(message)
        }
    }
}

impl From<QueryError> for String {
    fn from(error: QueryError) -> Self {
        error.to_string()
    }
}

/// Returns whether `directory` is outside the working directory, and lb has created one of its relative sockets there.
/// A socket's file outlasts its process, so this also recognises a node that is down.
fn has_socket_elsewhere(config: &Config, directory: &Path) -> bool {
    if let (Ok(directory), Ok(here)) = (directory.canonicalize(), std::env::current_dir())
        && directory.starts_with(here)
    {
        return false;
    }

    let mut addresses = config.global.stats_sockets.iter().flat_map(|socket| &socket.bind.addresses);
    addresses.any(|(address, ..)| match address {
        Address::Unix(path) => path.as_path().is_relative() && directory.join(path.as_path()).exists(),
        _ => false,
    })
}

/// Lists the addresses of the stats sockets, those with the most rights first. A relative path is tried in each of
/// the `directories`.
fn socket_addresses(config: &Config, directories: &[&Path]) -> Vec<String> {
    let mut lines: Vec<_> = config.global.stats_sockets.iter().map(|socket| &socket.bind).collect();
    lines.sort_by_key(|bind| {
        std::cmp::Reverse((bind.options.level.unwrap_or(Level::Operator), bind.options.cluster_write))
    });

    let mut addresses = Vec::new();
    for (address, ..) in lines.iter().flat_map(|bind| &bind.addresses) {
        match address {
            Address::Unix(path) => {
                for directory in directories {
                    addresses.push(raw::os_text(directory.join(path.as_path())));
                }
            }
            Address::Abstract(name, _) => {
                let name = name.display();
                // The name may have been bound with or without padding, so try both.
                addresses.push(format!("\0{name}"));
                addresses.push(format!("\0{name:\0<0$}", ABSTRACT_LENGTH - 1));
            }
            Address::Inet { host: Host::Name(name), ports, .. } => {
                addresses.push(format!("{HOST_NAME_PREFIX}{name}:{}", ports.0));
            }
            Address::Inet { host, ports, .. } => {
                let ip = match host {
                    Host::Ip(ip) => *ip,
                    Host::AnyV6 => Ipv6Addr::LOCALHOST.into(),
                    _ => Ipv4Addr::LOCALHOST.into(),
                };
                addresses.push(SocketAddr::new(ip, ports.0).to_string());
            }
            _ => {}
        }
    }
    addresses.dedup();
    addresses
}

/// Resolves the address of a TCP socket. Returns `None` for that of a Unix socket.
fn tcp_address(address: &str) -> io::Result<Option<SocketAddr>> {
    let Some(host_and_port) = address.strip_prefix(HOST_NAME_PREFIX) else { return Ok(address.parse().ok()) };
    // A listener binds only the first address of its host name.
    let first = host_and_port.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    Ok(Some(first))
}

pub(super) fn connect(address: &str) -> io::Result<Socket> {
    if let Some(address) = tcp_address(address)? {
        return TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).map(Socket::from);
    }
    let Some(path) = address.strip_prefix(MASTER_PREFIX) else { return connect_unix(address) };
    let mut socket = connect_unix(path)?;
    socket.write_all(HAND_OVER)?;
    Ok(socket)
}

fn connect_unix(path: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    with_unix_address(&raw::path(path), |address| socket.connect(address))?;
    Ok(socket)
}

/// Appends a payload to a command, with an end marker that it does not contain.
pub(super) fn with_payload(line: &str, payload: &str) -> String {
    let is_free = |end: &String| payload.lines().all(|line| line != end);
    let end = (0..).map(|number| format!("END{number}")).find(is_free).unwrap_or_default();
    format!("{line} <<{end}\n{}\n{end}\n", payload.strip_suffix('\n').unwrap_or(payload))
}

/// Sends a line without requesting its status, and copies the output.
pub(super) fn execute_raw(
    mut socket: &Socket,
    line: &str,
    payload: Option<&str>,
    output: &mut impl Write,
) -> io::Result<()> {
    // Older versions of HAProxy accept only an empty line as the end of a payload.
    let request =
        payload.map_or(format!("{line}\n"), |text| format!("{line} <<\n{}\n", without_empty_lines(text)));
    socket.write_all(&raw::bytes(&request))?;
    // A master socket stays open until the end of its input.
    socket.shutdown(std::net::Shutdown::Write)?;
    io::copy(&mut socket, output)?;
    output.flush()
}

fn without_empty_lines(text: &str) -> String {
    text.lines().filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect()
}

/// Sends a line and copies its output as it arrives. The inner error is the message of the command that failed.
pub(super) fn execute(
    socket: &Socket,
    line: &str,
    payload: Option<&str>,
    output: &mut impl Write,
) -> io::Result<Result<(), String>> {
    receive(socket, send(socket, line, payload), output)
}

fn send(mut socket: &Socket, line: &str, payload: Option<&str>) -> io::Result<()> {
    let line = format!("{REPORT_STATUS};{line}");
    let request = match payload {
        Some(text) => with_payload(&line, text),
        None => format!("{line}\n"),
    };
    socket.write_all(&raw::bytes(&request))
}

/// Reads the response to a request, even if it was not `sent`, because lb may refuse a long request before it has
/// received all of it.
fn receive(
    mut socket: &Socket,
    sent: io::Result<()>,
    output: &mut impl Write,
) -> io::Result<Result<(), String>> {
    // The output ends at a NUL byte. After a failure, the message and a second NUL follow. `status` collects
    // everything from the first NUL on.
    let mut buffer = vec![0; 64 << 10];
    let mut status = Vec::new();
    loop {
        let length = match socket.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => length,
            // The kernel does not restart a read with a timeout when a suspended process continues.
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let output_len = if status.is_empty() {
            buffer[..length].iter().position(|byte| *byte == 0).unwrap_or(length)
        } else {
            0
        };
        output.write_all(&buffer[..output_len])?;
        output.flush()?;
        status.extend(&buffer[output_len..length]);
    }

    match &status[..] {
        [0] => Ok(Ok(())),
        [0, message @ .., 0] => Ok(Err(String::from_utf8_lossy(message).into_owned())),
        _ => {
            sent?;
            Err(io::Error::other(
                "the connection closed without a status: lb has stopped, or this is no stats socket of lb",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_empty_directory_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let target = Target { files: vec![directory.path().into()], ..Target::default() };
        assert_eq!(
            target.addresses().unwrap_err(),
            "config : the configuration files are empty. Name the configuration with -f."
        );
    }

    #[test]
    fn a_socket_with_a_host_name_is_reached_at_that_name() {
        let text = "global
            stats socket localhost:99 level admin\n";
        let (config, _) = haproxy_cfg_parser::parse(
            &[haproxy_cfg_parser::Source::new("f", text)],
            &HostWorld::new(&Options::default()),
        );
        let addresses = socket_addresses(&config, &[]);
        assert_eq!(addresses, ["tcp@localhost:99"]);

        let bound = ("localhost", 99).to_socket_addrs().unwrap().next();
        assert_eq!(tcp_address(&addresses[0]).unwrap(), bound);
    }

    #[test]
    fn sockets_with_more_rights_come_first() {
        let text = "global
            stats socket /a level user
            stats socket unix@b level admin
            stats socket ipv4@*:99 level admin cluster-write\n";
        let (config, _) = haproxy_cfg_parser::parse(
            &[haproxy_cfg_parser::Source::new("f", text)],
            &HostWorld::new(&Options::default()),
        );
        assert_eq!(
            socket_addresses(&config, &[Path::new("/etc"), Path::new("")]),
            ["127.0.0.1:99", "/etc/b", "b", "/a"]
        );
    }
}
