//! Packet marks and type of service, for routing and filtering.

use super::Io;
use socket2::SockRef;

/// Marks to apply to a connection's subsequent packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Marking {
    /// Kernel packet mark (`set-fc-mark`), which is local to the host.
    pub mark: Option<u32>,
    /// IPv4 type of service or IPv6 traffic class (`set-fc-tos`; RFC 2474).
    pub tos: Option<u8>,
}

impl Marking {
    /// Returns whether a packet mark or a type of service is configured.
    #[inline]
    pub fn is_set(self) -> bool {
        self.mark.is_some() || self.tos.is_some()
    }

    /// Applies the marks to the socket. As in HAProxy, errors are ignored.
    #[inline]
    pub fn apply(self, io: &Io) {
        if self.is_set() {
            self.apply_to(io.fd());
        }
    }

    /// Applies the marks to any kind of socket. As in HAProxy, errors are ignored.
    #[cold]
    pub fn apply_to(self, fd: std::os::fd::BorrowedFd<'_>) {
        let Self { mark, tos } = self;
        let socket = SockRef::from(&fd);
        if let Some(mark) = mark {
            let _ = socket.set_mark(mark);
        }
        if let Some(tos) = tos {
            // A socket rejects the option of the other address family.
            let _ = socket.set_tos_v4(tos.into());
            let _ = socket.set_tclass_v6(tos.into());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use tokio::net::{TcpListener, TcpStream};

    #[test]
    fn tos_is_applied_to_the_socket() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let io = Io::Tcp(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
            let marking = Marking { mark: None, tos: Some(0x10) };
            marking.apply(&io);
            let fd = io.fd();
            assert_eq!(SockRef::from(&fd).tos_v4().unwrap(), 0x10);
            Marking::default().apply(&io);
            assert_eq!(SockRef::from(&fd).tos_v4().unwrap(), 0x10);
        });
    }
}
