//! Stick tables and the `stick` rules that use them for persistence (manual 4.2 "stick-table",
//! "stick match").

use super::{Condition, Expr, Place};
use std::time::Duration;

/// A `stick-table` line, or a `table` line of a `peers` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StickTable {
    /// Name by which rules reference the table: the proxy's name, or `PEERS/NAME`.
    pub name: String,
    /// `type`: type of the keys.
    pub key: KeyType,
    /// `len`: maximum key length, in bytes.
    pub length: usize,
    /// `size`: maximum number of entries.
    pub size: u64,
    /// `expire`: lifetime of an unused entry. If `None`, entries are only evicted when the table is
    /// full.
    pub expire: Option<Duration>,
    /// `nopurge`: reject new keys instead of evicting old ones when the table is full.
    pub nopurge: bool,
    /// `recv-only`: receive updates from peers but do not send any.
    pub recv_only: bool,
    /// `peers`: name of the `peers` section that replicates this table.
    pub peers: Option<String>,
    /// `write-to`: name of a second table into which updates received from peers are also written.
    pub write_to: Option<String>,
    /// `cluster`: share the table among the cluster's nodes, as is the default without a remote peer. This is an lb
    /// extension.
    pub cluster: bool,
    /// `local`: give each node of a cluster its own table. This is an lb extension.
    pub local: bool,
    /// `srvkey addr`: identify servers by address instead of by name.
    pub by_address: bool,
    /// `brates-factor`: unit, in bytes, in which byte rates are counted.
    pub brates_factor: u32,
    /// Data types listed by `store`, in order.
    pub store: Vec<Stored>,
    /// Location of the line that declares the table.
    pub place: Place,
}

/// Key type of a stick table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    /// IPv4 addresses. lb also stores IPv6 addresses.
    Ip,
    /// IPv6 addresses.
    Ipv6,
    /// 32-bit integers.
    Integer,
    /// Strings of up to `len` bytes.
    String,
    /// Fixed-length binary blocks.
    Binary,
}

impl KeyType {
    /// All key types.
    pub const ALL: [Self; 5] = [Self::Ip, Self::Ipv6, Self::Integer, Self::String, Self::Binary];

    /// Returns the name used for this key type in the `type` option.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ip => "ip",
            Self::Ipv6 => "ipv6",
            Self::Integer => "integer",
            Self::String => "string",
            Self::Binary => "binary",
        }
    }
}

/// A data type stored in each stick table entry (an item of `store`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Name of the data type, e.g. `conn_rate`.
    pub name: &'static str,
    /// Number of array elements; 1 for scalar data types.
    pub count: u32,
    /// Period over which a rate is measured; zero if the data type is not a rate.
    pub period: Duration,
}

/// A `stick match`, `stick on` or `stick store-...` line.
#[derive(Clone, Debug)]
pub struct StickRule {
    /// Whether the rule reads the stick table, writes to it, or both.
    pub kind: StickKind,
    /// Expression that produces the table key.
    pub key: Expr,
    /// Name of the table; `None` selects the backend's own table.
    pub table: Option<String>,
    /// Condition under which the rule applies; `None` means always.
    pub condition: Option<Condition>,
    /// Location of the rule.
    pub place: Place,
}

/// Operation performed by a `stick` rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StickKind {
    /// `match`: looks up the server stored for a key.
    Match,
    /// `on`: combines `match` and `store-request`.
    On,
    /// `store-request`: stores the selected server under a key taken from the request.
    StoreRequest,
    /// `store-response`: stores the selected server under a key taken from the response.
    StoreResponse,
}
