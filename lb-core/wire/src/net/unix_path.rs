//! Addresses of Unix sockets whose path may not fit into `sun_path`.

use socket2::SockAddr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// Calls `operation` with an address for the socket file at `path`. If the path is too long for an address, the
/// address leads through a descriptor of its directory, and is valid only during the call.
///
/// # Errors
/// Fails if that directory cannot be opened, if even the file's name is too long, or if `operation` fails.
pub fn with_unix_address(path: &Path, operation: impl FnOnce(&SockAddr) -> io::Result<()>) -> io::Result<()> {
    let too_long = match SockAddr::unix(path) {
        Ok(address) => return operation(&address),
        Err(error) => error,
    };
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Err(too_long) };
    let directory = File::open(parent)?;
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name);
    operation(&SockAddr::unix(short)?)
}
