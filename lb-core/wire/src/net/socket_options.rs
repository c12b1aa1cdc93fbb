//! Rarely used options of listening sockets and server connections.

use crate::sys;
use nix::sched::{CloneFlags, setns};
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;

/// `TCP_MD5SIG_EXT`, which sets a key for a whole address prefix.
const TCP_MD5SIG_EXT: libc::c_int = 32;
const TCP_MD5SIG_FLAG_PREFIX: u8 = 1;
/// Size of `struct tcp_md5sig`.
const TCP_MD5SIG_LEN: usize = 216;

/// The options of a `bind` or `server` line that apply when its socket is created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SocketOptions {
    /// `namespace`: the network namespace of the socket.
    pub namespace: Option<Namespace>,
    /// Whether the address has the prefix `mptcp@`.
    pub is_multipath: bool,
    /// `cc`: the congestion control algorithm.
    pub congestion: Option<String>,
    /// `tcp-md5sig`: the password for TCP MD5 signatures (RFC 2385).
    pub md5_key: Option<Vec<u8>>,
    /// `tune.rcvbuf.*`, in bytes.
    pub receive_buffer: Option<u64>,
    /// `tune.sndbuf.*`, in bytes.
    pub send_buffer: Option<u64>,
    /// `tune.notsent-lowat.*`, in bytes.
    pub max_unsent: Option<u64>,
}

impl SocketOptions {
    /// Creates a socket with these options.
    ///
    /// # Errors
    /// Fails if the namespace cannot be entered or the MD5 key cannot be set. The other options are hints.
    pub fn open(&self, domain: Domain, kind: Type) -> io::Result<Socket> {
        let socket = match &self.namespace {
            Some(namespace) => namespace.create_inside(|| self.create_socket(domain, kind))?,
            None => self.create_socket(domain, kind)?,
        };
        self.apply_md5_key(&socket)?;
        self.tune(&socket);
        Ok(socket)
    }

    fn create_socket(&self, domain: Domain, kind: Type) -> io::Result<Socket> {
        // Without kernel support, use plain TCP, as MPTCP does with a peer that lacks it.
        if self.is_multipath
            && let Ok(socket) = Socket::new(domain, kind, Some(Protocol::MPTCP))
        {
            return Ok(socket);
        }
        Socket::new(domain, kind, None)
    }

    /// Sets the MD5 key, if there is one.
    ///
    /// # Errors
    /// Fails if the socket does not support TCP MD5 signatures.
    pub fn apply_md5_key(&self, socket: &Socket) -> io::Result<()> {
        let Some(key) = &self.md5_key else { return Ok(()) };
        set_md5_key(socket, socket.domain()?, key)
    }

    /// Applies the options that can also be changed on an existing socket. As in HAProxy, a value that the kernel
    /// rejects leaves the default in place.
    pub fn tune(&self, socket: &Socket) {
        let bytes = |size: u64| i32::try_from(size).unwrap_or(i32::MAX);
        if let Some(name) = &self.congestion {
            let _ = socket.set_tcp_congestion(name.as_bytes());
        }
        if let Some(size) = self.receive_buffer {
            let _ = socket.set_recv_buffer_size(bytes(size) as usize);
        }
        if let Some(size) = self.send_buffer {
            let _ = socket.set_send_buffer_size(bytes(size) as usize);
        }
        if let Some(size) = self.max_unsent {
            let _ = sys::set_tcp_option(socket, libc::TCP_NOTSENT_LOWAT, bytes(size));
        }
    }
}

/// Requires signatures with `key` from every peer address.
fn set_md5_key(socket: &Socket, domain: Domain, key: &[u8]) -> io::Result<()> {
    // The layout is `struct tcp_md5sig`: a 128-byte socket address, flags, prefix length, key length, interface
    // index and an 80-byte key.
    let set = |address: &[u8]| {
        let mut value = (i32::from(domain) as u16).to_ne_bytes().to_vec();
        value.extend(address);
        value.resize(size_of::<libc::sockaddr_storage>(), 0);
        let prefix_len = 0;
        value.extend([TCP_MD5SIG_FLAG_PREFIX, prefix_len]);
        value.extend((key.len() as u16).to_ne_bytes());
        value.extend([0; 4].iter().chain(key));
        value.resize(TCP_MD5SIG_LEN, 0);
        sys::set_tcp_bytes(socket, TCP_MD5SIG_EXT, &value)
    };

    if domain == Domain::IPV6 {
        // IPv4 clients of a dual-stack socket are matched against a separate key, for `::ffff:0.0.0.0`.
        let port_and_flow = [0; 6];
        set(&[&port_and_flow[..], &std::net::Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().octets()].concat())?;
    }
    set(&[])
}

/// An open network namespace, as created by `ip netns add`.
#[derive(Clone, Debug)]
pub struct Namespace {
    /// Identifies the namespace. Its name does not, because it can be deleted and created again.
    inode: u64,
    file: Arc<File>,
    /// The namespace of this process, to which a thread returns after creating a socket.
    process_namespace: Arc<File>,
}

impl PartialEq for Namespace {
    fn eq(&self, other: &Self) -> bool {
        self.inode == other.inode
    }
}

impl Eq for Namespace {}

impl std::hash::Hash for Namespace {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.inode.hash(state);
    }
}

impl Namespace {
    /// Opens the namespace `name`.
    ///
    /// # Errors
    /// Fails if it does not exist, or if the process is in a `chroot` and did not open it before.
    pub fn open(name: &str) -> io::Result<Self> {
        // Keeps the files that a reload could not open again after `chroot`, which affects the whole process.
        static OPENED: Mutex<BTreeMap<String, Arc<File>>> = Mutex::new(BTreeMap::new());
        let mut opened = OPENED.lock();
        let mut open = |path: String| match File::open(&path).map(Arc::new) {
            Ok(file) => {
                opened.insert(path, Arc::clone(&file));
                Ok(file)
            }
            Err(error) => opened.get(&path).cloned().ok_or(error),
        };

        let file = open(format!("/var/run/netns/{name}"))?;
        let inode = std::os::unix::fs::MetadataExt::ino(&file.metadata()?);
        Ok(Self { inode, file, process_namespace: open("/proc/thread-self/ns/net".into())? })
    }

    /// Returns the number that identifies the namespace in any process.
    pub fn inode(&self) -> u64 {
        self.inode
    }

    /// Calls `create` with the current thread in this namespace.
    fn create_inside(&self, create: impl FnOnce() -> io::Result<Socket>) -> io::Result<Socket> {
        setns(&*self.file, CloneFlags::CLONE_NEWNET)?;
        let socket = create();
        setns(&*self.process_namespace, CloneFlags::CLONE_NEWNET)?;
        socket
    }
}

/// Returns whether a new IPv6 socket also accepts IPv4, which depends on `net.ipv6.bindv6only`.
pub fn is_dual_stack_by_default() -> bool {
    Socket::new(Domain::IPV6, Type::STREAM, None).and_then(|socket| socket.only_v6()).is_ok_and(|only| !only)
}
