//! `bind` lines and stats sockets (manual 5.1).

use super::{Address, Place};
use crate::ByteString;

/// A `bind` line: one or more addresses with common options (manual 5.1).
#[derive(Clone, Debug)]
pub struct Bind {
    /// Addresses from the comma-separated list, each with its original text.
    pub addresses: Vec<(Address, String)>,
    /// Options that apply to all the addresses.
    pub options: BindOptions,
    /// Location of the `bind` line.
    pub place: Place,
}

/// Options of a `bind` line.
#[derive(Clone, Debug, Default)]
pub struct BindOptions {
    /// `name`: listener name shown in statistics.
    pub name: Option<String>,
    /// `id`: numeric ID of the listener.
    pub id: Option<u32>,
    /// `maxconn`: maximum number of concurrent connections.
    pub maxconn: Option<u64>,
    /// `backlog`: length of the listen queue.
    pub backlog: Option<u32>,
    /// `interface`: network interface to which the socket is bound.
    pub interface: Option<String>,
    /// `mode`: permission bits of a UNIX socket.
    pub mode: Option<u32>,
    /// `user`: owner of a UNIX socket, by name.
    pub user: Option<String>,
    /// `uid`: owner of a UNIX socket, by ID.
    pub uid: Option<u32>,
    /// `group`: group of a UNIX socket, by name.
    pub group: Option<String>,
    /// `gid`: group of a UNIX socket, by ID.
    pub gid: Option<u32>,
    /// `v4v6`: an IPv6 wildcard socket also accepts IPv4.
    pub v4v6: bool,
    /// `v6only`: an IPv6 wildcard socket accepts only IPv6.
    pub v6only: bool,
    /// `tfo`: enable TCP Fast Open.
    pub tfo: bool,
    /// `transparent`: allow binding to a non-local address.
    pub transparent: bool,
    /// `defer-accept`: accept a connection only once data arrives.
    pub defer_accept: bool,
    /// `mss`: TCP maximum segment size.
    pub mss: Option<i32>,
    /// `tcp-ut`: TCP user timeout, in milliseconds.
    pub tcp_user_timeout: Option<u64>,
    /// `accept-proxy`: require a PROXY protocol header.
    pub accept_proxy: bool,
    /// `accept-netscaler-cip`: magic number that starts the NetScaler Client IP header.
    pub accept_netscaler: Option<u32>,
    /// `ssl`: terminate TLS on this listener.
    pub ssl: bool,
    /// Argument of `thread` or `process`, unparsed.
    pub thread: Option<String>,
    /// Argument of `shards`, unparsed.
    pub shards: Option<String>,
    /// `nice`: scheduling priority of this listener's connections.
    pub nice: Option<i32>,
    /// `level`: access level of a stats socket.
    pub level: Option<Level>,
    /// `expose-fd listeners`: allow passing listening sockets to a new process.
    pub expose_fd: bool,
    /// `cluster-write`: allow this stats socket to run the commands that manage the cluster.
    pub cluster_write: bool,
    /// `severity-output`: format of the severity prefix in runtime API responses.
    pub severity_output: Option<&'static str>,
    /// `nbconn`: number of connections that an `rhttp@` listener keeps open.
    pub nbconn: Option<u32>,
    /// Options without a field of their own, as (keyword, unparsed arguments).
    pub(crate) others: Vec<(&'static str, Vec<ByteString>)>,
}

/// A `stats socket` line.
#[derive(Clone, Debug)]
pub struct StatsSocket {
    /// Address and options, which have the syntax of a `bind` line.
    pub bind: Bind,
}

/// Access level of a stats socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// `user`: read access to non-sensitive data.
    User,
    /// `operator` (the default): read access and non-sensitive changes.
    #[default]
    Operator,
    /// `admin`: full access.
    Admin,
}
