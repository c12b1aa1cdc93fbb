//! Hidden, deprecated aliases for renamed items, so that code using the old names still compiles.
//!
//! Each submodule holds the aliases for the module of the same name, which glob-imports them. Enums, traits
//! and functions use `pub use`, because a type alias cannot fully replace them. The compiler ignores
//! `#[deprecated]` on `pub use`, so those old names cause no warning.

pub(crate) mod check {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `CheckSpec`")]
    pub type Watch = crate::check::CheckSpec;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `CheckContext`")]
    pub type Asked<'a> = crate::check::CheckContext<'a>;
}

pub(crate) mod compile {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `Vip`")]
    pub type Held = crate::compile::Vip;
}

pub(crate) mod connect {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `proxy_header`")]
    pub use crate::connect::proxy_header as introduction;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ReverseConnections`")]
    pub type Arrivals = crate::connect::ReverseConnections;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `HttpVersions`")]
    pub type Speech = crate::connect::HttpVersions;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConnectFailure`")]
    pub type Unopened = crate::connect::ConnectFailure;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `TransportOptions`")]
    pub type Way = crate::connect::TransportOptions;
}

pub(crate) mod connect_pool {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `IdlePools`")]
    pub type Shelves = crate::connect::pool::IdlePools;
}

pub(crate) mod rule_action {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ActionSpec`")]
    pub type Row = crate::rule::action::ActionSpec;
}

pub(crate) mod sample_converter {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConverterSpec`")]
    pub type Row = crate::sample::converter::ConverterSpec;
}

pub(crate) mod sample_fetch {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `FetchSpec`")]
    pub type Row = crate::sample::fetch::FetchSpec;
}

pub(crate) mod server {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ServerPool`")]
    pub type Farm = crate::server::ServerPool;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ServerList`")]
    pub type Lineup = crate::server::ServerList;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillHandle`")]
    pub type Tie = crate::server::KillHandle;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillRegistry`")]
    pub type Ties = crate::server::KillRegistry;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillStatus`")]
    pub type Severed = crate::server::KillStatus;
}

pub(crate) mod table {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `AckTracker`")]
    pub type Heard = crate::table::AckTracker;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `FullSync`")]
    pub type Lesson = crate::table::FullSync;
}
