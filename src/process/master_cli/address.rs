//! Parses the `-S` argument and binds the master socket.

use crate::sys;
use lb_core::admin::Level;
use nix::sys::stat::{FchmodatFlags, Mode, fchmodat};
use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::net::ToSocketAddrs;
use std::os::unix::fs::FileTypeExt;

/// Listen backlog of the master socket.
const BACKLOG: i32 = 64;

/// Error from opening the master socket.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// An unknown option or an invalid option value.
    #[error("unknown option '{0}'; expected 'level user|operator|admin' or 'mode OCTAL'.")]
    Option(String),
    /// The address could not be bound.
    #[error("cannot listen on '{0}': {reason}.", reason = crate::load::reason(.1))]
    Listen(String, #[source] io::Error),
}

/// Binds the socket described by the `-S` argument: an address, then option names and values, all
/// comma-separated.
pub(super) fn open(words: &str) -> Result<(Socket, Level), OpenError> {
    let mut words = words.split(',');
    let address = words.next().unwrap_or_default();
    let (mut level, mut mode) = (Level::Admin, None);
    while let Some(option) = words.next() {
        let value = words.next().unwrap_or_default();
        match (option, value) {
            ("level", "user") => level = Level::User,
            ("level", "operator") => level = Level::Operator,
            ("level", "admin") => level = Level::Admin,
            ("mode", octal) if u32::from_str_radix(octal, 8).is_ok() => {
                mode = u32::from_str_radix(octal, 8).ok()
            }
            _ => return Err(OpenError::Option(format!("{option} {value}"))),
        }
    }
    let listen = || -> io::Result<Socket> {
        let socket = if let Some(number) = address.strip_prefix("fd@") {
            let number = number.parse().map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
            sys::inherited(number)?.into()
        } else if let Some(path) = unix_path(address) {
            unix(path, mode)?
        } else {
            let inet = address.strip_prefix("ipv4@").or_else(|| address.strip_prefix("ipv6@"));
            let address = inet.unwrap_or(address).to_socket_addrs()?.next();
            let address = address.ok_or(io::ErrorKind::InvalidInput)?;
            let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
            socket.set_reuse_address(true)?;
            socket.bind(&address.into())?;
            socket
        };
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(socket)
    };
    listen().map(|socket| (socket, level)).map_err(|error| OpenError::Listen(address.to_owned(), error))
}

/// Returns the Unix socket path of `unix@PATH` or of an absolute path.
fn unix_path(address: &str) -> Option<&str> {
    address.strip_prefix("unix@").or_else(|| address.starts_with('/').then_some(address))
}

fn unix(path: &str, mode: Option<u32>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Remove a stale socket left by an earlier process.
    if std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket()) {
        std::fs::remove_file(path)?;
    }
    socket.bind(&SockAddr::unix(path)?)?;
    if let Some(mode) = mode {
        let mode = Mode::from_bits_truncate(mode);
        fchmodat(nix::fcntl::AT_FDCWD, path, mode, FchmodatFlags::FollowSymlink)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unix_and_inet_addresses_are_distinguished() {
        assert_eq!(unix_path("/run/a:99"), Some("/run/a:99"));
        assert_eq!(unix_path("unix@a.sock"), Some("a.sock"));
        assert_eq!(unix_path("127.0.0.1:99"), None);
        assert!(open("a.sock").is_err());
    }

    #[test]
    fn options_follow_commas() {
        let level = |words: &str| open(words).map(|(_, level)| level).map_err(|error| error.to_string());
        assert_eq!(level("127.0.0.1:0,level,operator"), Ok(Level::Operator));
        assert_eq!(level("127.0.0.1:0"), Ok(Level::Admin));
        assert!(level("127.0.0.1:0,ssl").is_err_and(|text| text.contains("unknown option 'ssl '")));
        let missing = level("/nonexistent/dir/socket");
        assert!(
            missing
                .is_err_and(|text| text.ends_with("'/nonexistent/dir/socket': No such file or directory."))
        );
    }
}
