//! The receiving side of the socket transfer.

use super::offered::Offered;
use super::wire::SocketMetadata;
use super::{ACK, BATCH_SIZE, MAX_SOCKETS};
use socket2::Socket;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Read and write timeout on the connection to the old process. It allows for a busy machine, because the new
/// process exits if it expires.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches the listening sockets of a running process through a stats socket with
/// `expose-fd listeners`.
///
/// # Errors
/// Fails if the connection fails, the process refuses the request or its response is invalid.
pub fn take(path: &Path) -> io::Result<Offered> {
    let mut stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    stream.write_all(b"_getsocks\n")?;

    let mut count = [0; 4];
    stream.read_exact(&mut count)?;
    let count = usize::try_from(i32::from_ne_bytes(count)).ok().filter(|count| *count <= MAX_SOCKETS);
    let count = count.ok_or(io::ErrorKind::InvalidData)?;

    let mut sockets = Vec::new();
    let mut metadata = Vec::new();
    let mut buffer = Vec::new();
    while sockets.len() < count || metadata.len() < count {
        let before = sockets.len();
        match receive(&stream, &mut buffer, &mut sockets) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            result => result?,
        }
        let mut rest = &buffer[..];
        while let Some(record) = SocketMetadata::read(&mut rest) {
            metadata.push(record);
        }
        let read = buffer.len() - rest.len();
        buffer.drain(..read);
        if sockets.len() > before {
            // Ignore errors: the sender may close the connection after the last batch.
            let _ = stream.write_all(&ACK);
        }
    }
    Ok(Offered::new(sockets.into_iter().zip(metadata)))
}

/// Receives one message, appending its bytes to the buffer and its descriptors to `sockets`.
fn receive(stream: &UnixStream, buffer: &mut Vec<u8>, sockets: &mut Vec<Socket>) -> io::Result<()> {
    let message = lb_wire::sys::descriptors::receive(stream.as_fd(), 16 * 1024, BATCH_SIZE)?;
    if message.fds_truncated {
        return Err(nix::errno::Errno::ENOBUFS.into());
    }
    if message.bytes.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    sockets.extend(message.fds.into_iter().map(Socket::from));
    buffer.extend(message.bytes);
    Ok(())
}
