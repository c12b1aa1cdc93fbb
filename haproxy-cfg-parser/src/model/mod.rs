//! The typed configuration, with `defaults` sections already applied.
//!
//! References to backends, ACLs, servers and userlists are stored by name; `lb-core` resolves them when it
//! compiles the configuration.

mod balance;
mod bind;
mod check;
mod cluster;
mod defaults;
mod digests;
mod discover;
mod error_page;
mod expr;
mod global;
mod hardening;
mod metric;
mod module_settings;
mod otel;
mod peers;
mod proxy;
mod refusal;
mod resolvers;
pub mod rule;
mod section;
mod server;
pub(crate) mod server_origin;
mod spoe;
mod statement;
mod status;
mod table;
pub(crate) mod thread_groups;
mod uses;
mod violations;

use crate::ByteString;
use std::net::IpAddr;
use std::sync::Arc;

pub use balance::*;
pub use bind::*;
pub use check::*;
pub use cluster::*;
pub use defaults::*;
pub use digests::{SectionDigest, SectionDigests};
pub use discover::*;
pub use error_page::*;
pub use expr::*;
pub use global::*;
pub use hardening::{ClientHardening, Hardening, HardeningCheck, HardeningProfiles, ProfileId};
pub use metric::MetricLine;
pub use module_settings::{BandwidthFilter, BandwidthScope, CompressionLimits, LuaScript, ModuleSettings};
pub use otel::*;
pub use peers::*;
pub use proxy::*;
pub use refusal::Refusal;
pub use resolvers::*;
pub use rule::{Action, ActionArg, Rule, UseBackend, UseServer};
pub use section::*;
pub use server::*;
pub use spoe::{SpoeAgent, SpoeEngine, SpoeEvent, SpoeMessage};
pub use statement::Statement;
pub use status::*;
pub use table::*;
pub use thread_groups::ThreadGroups;
pub use uses::*;
pub use violations::Violations;

pub use crate::source::Place;

/// The parsed content of a set of configuration files.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Files that contain errors, in order, as (file name, count). The file's `Error(s) found` line is
    /// printed after the first `count` diagnostics.
    pub wrong_files: Vec<(Arc<str>, usize)>,
    /// Settings of all `global` sections, merged.
    pub global: Global,
    /// `frontend`, `backend` and `listen` sections in file order.
    pub proxies: Vec<Proxy>,
    /// Named `defaults` sections.
    pub defaults: Vec<NamedDefaults>,
    /// `userlist` sections.
    pub userlists: Vec<Userlist>,
    /// `cache` sections.
    pub caches: Vec<Cache>,
    /// `peers` sections.
    pub peers: Vec<Peers>,
    /// `ring` sections.
    pub rings: Vec<Ring>,
    /// `log-forward` sections.
    pub log_forwards: Vec<LogForward>,
    /// `log-profile` sections.
    pub log_profiles: Vec<LogProfile>,
    /// `program` sections.
    pub programs: Vec<Program>,
    /// `fcgi-app` sections.
    pub fcgi_apps: Vec<FcgiApp>,
    /// `crt-store` sections.
    pub crt_stores: Vec<CrtStore>,
    /// `acme` sections.
    pub acmes: Vec<Acme>,
    /// Lines of `traces` sections.
    pub traces: Vec<Trace>,
    /// `resolvers` sections, including the built-in one that uses the system's name servers.
    pub resolvers: Vec<Resolvers>,
    /// `http-errors` sections.
    pub http_errors: Vec<HttpErrors>,
    /// `http-hardening` sections.
    pub hardening: HardeningProfiles,
    /// `mailers` sections.
    pub mailers: Vec<Mailers>,
    /// The `cluster` section.
    pub cluster: Option<Cluster>,
    /// The settings of features that HAProxy lacks.
    pub modules: ModuleSettings,
    /// The conditions of lines that are not rules.
    pub line_conditions: module_settings::LineConditions,
    /// The `healthcheck` sections, each stored as a backend that has only a name and checks.
    pub healthchecks: Vec<Proxy>,
    /// The final `default-server` settings of each backend that has any, by backend and then by name.
    pub default_servers: std::collections::BTreeMap<String, std::collections::BTreeMap<String, ServerLine>>,
    /// Like `default_servers`, for the named `defaults` sections.
    pub inheritable_servers:
        std::collections::BTreeMap<String, std::collections::BTreeMap<String, ServerLine>>,
    /// Environment variables after all `setenv`, `presetenv`, `unsetenv` and `resetenv` lines.
    pub environment: Vec<(String, String)>,
    /// Every keyword that the configuration uses, so that the engine can reject those it does not
    /// implement.
    pub uses: Uses,
    /// Hashes of the sections that are not proxies.
    pub digests: SectionDigests,
    /// Whether this is the running configuration again, with other certificates, lists or maps. Loading it keeps all
    /// runtime changes.
    pub is_refresh: bool,
    /// Whether the program that loads this configuration was started under the name `haproxy`.
    pub runs_as_haproxy: bool,
    /// The runtime API socket that the program adds for a running cluster node. Unlike a `stats socket` line, it does
    /// not affect what HAProxy derives from those lines, such as the proxies' IDs.
    pub private_socket: Option<StatsSocket>,
}

/// A `userlist` section (manual 3.4).
#[derive(Clone, Debug)]
pub struct Userlist {
    /// Name of the userlist.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// Users declared by `user` lines.
    pub users: Vec<User>,
    /// Groups, as (group name, users listed on the `group` line).
    pub groups: Vec<(String, Vec<String>)>,
}

/// A user of a [`Userlist`].
#[derive(Clone, Debug)]
pub struct User {
    /// Login name.
    pub name: ByteString,
    /// Password or password hash, as written in the configuration.
    pub password: ByteString,
    /// True if the password is in clear text (`insecure-password`), false if it is a crypt(3) hash.
    pub insecure: bool,
    /// Groups listed on the `user` line.
    pub groups: Vec<String>,
}

/// An address in HAProxy's syntax (manual 2.9 "Addresses").
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// An IP address or host name with a port range, e.g. `*:80`, `:80` or `ipv4@host:80-90`.
    Inet {
        /// Host part of the address.
        host: Host,
        /// First and last port of the range: equal for a single port, and 0 if no port is given.
        ports: (u16, u16),
        /// Signed port (`+1`, `-1`), which is an offset from the port that the client connected to.
        offset: Option<i32>,
    },
    /// A UNIX socket: `/path` or `unix@path`.
    Unix(ByteString),
    /// An abstract namespace socket (manual 2.9). The boolean is false for `abns@name` and true for
    /// `abnsz@name`.
    Abstract(ByteString, bool),
    /// `fd@N`: an inherited file descriptor.
    Fd(i32),
    /// `sockpair@N`: an inherited socket pair over which connections are passed.
    Sockpair(i32),
    /// `stdout` or `stderr`, as a log target.
    Standard(StandardStream),
    /// `ring@name`: a ring buffer, as a log target.
    Ring(String),
    /// An address with any other prefix, e.g. `rhttp@` or `quic4@`, as `(prefix, rest)`.
    Other(String, String),
}

/// Host part of an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// All addresses of the default family (`*`, or nothing before the colon).
    Any,
    /// All IPv4 addresses (`ipv4@*`). `0.0.0.0` is parsed as [`Host::Ip`] instead.
    AnyV4,
    /// All IPv6 addresses (`ipv6@*`). `[::]` is parsed as [`Host::Ip`] instead.
    AnyV6,
    /// A literal IP address.
    Ip(IpAddr),
    /// A host name to resolve.
    Name(String),
}

/// A standard output stream used as a log target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandardStream {
    /// Standard output (file descriptor 1).
    Stdout,
    /// Standard error (file descriptor 2).
    Stderr,
}
