//! The floor: a proxy that relays bytes without parsing them, with one `recv` and one `send` per message. No proxy
//! that uses epoll can cost less. It handles only messages that fit in a socket's send buffer.

use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

/// Name of the environment variable that makes the benchmark's executable run as the floor.
pub(crate) const VARIABLE: &str = "LB_BENCH_FLOOR";

/// Relays the connections to port `$PORT` to port `$BACKEND`, until the process is killed.
pub(crate) fn run() -> io::Result<()> {
    let address =
        |name| std::env::var(name).map(|port| format!("127.0.0.1:{port}")).map_err(io::Error::other);
    let (listener, backend) = (TcpListener::bind(address("PORT")?)?, address("BACKEND")?);
    socket2::SockRef::from(&listener).listen(4096)?;
    let epoll = Epoll::new(EpollCreateFlags::empty())?;
    epoll.add(&listener, EpollEvent::new(EpollFlags::EPOLLIN, u64::MAX))?;
    // Connections by the descriptor of their client. An event's data is twice that index, plus one for the server.
    let mut pairs: Vec<Option<[TcpStream; 2]>> = Vec::new();
    let (mut events, mut buffer) = ([EpollEvent::empty(); 1024], [0; 16_384]);
    loop {
        let count = epoll.wait(&mut events, EpollTimeout::NONE)?;
        for data in events.iter().take(count).map(EpollEvent::data) {
            if data == u64::MAX {
                let pair = [listener.accept()?.0, TcpStream::connect(&backend)?];
                let index = pair[0].as_raw_fd() as usize;
                for (side, stream) in pair.iter().enumerate() {
                    stream.set_nonblocking(true)?;
                    stream.set_nodelay(true)?;
                    let flags = EpollFlags::EPOLLIN | EpollFlags::EPOLLET;
                    epoll.add(stream, EpollEvent::new(flags, (2 * index + side) as u64))?;
                }
                pairs.resize_with(pairs.len().max(index + 1), || None);
                pairs[index] = Some(pair);
                continue;
            }
            let (slot, side) = (&mut pairs[data as usize / 2], data as usize % 2);
            let Some(pair) = slot else { continue };
            match pair[side].read(&mut buffer) {
                Ok(len @ 1..) if pair[1 - side].write_all(&buffer[..len]).is_ok() => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                _ => *slot = None,
            }
        }
    }
}
