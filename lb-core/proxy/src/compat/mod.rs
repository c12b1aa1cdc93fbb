//! Hidden, deprecated aliases for renamed items, so that code using the old names still compiles.
//!
//! Each submodule holds the aliases for the module of the same name, which glob-imports them. Enums, traits
//! and functions use `pub use`, because a type alias cannot fully replace them. The compiler ignores
//! `#[deprecated]` on `pub use`, so those old names cause no warning.

mod methods;

pub(crate) mod check {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `CheckSpec`")]
    pub type Watch = crate::model::check::CheckSpec;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `CheckContext`")]
    pub type Asked<'a> = crate::model::check::CheckContext<'a>;
}

pub(crate) mod compile {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `Vip`")]
    pub type Held = crate::compile::Vip;
}

pub(crate) mod connect {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `proxy_header`")]
    pub use crate::upstream::proxy_header::proxy_header as introduction;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ReverseConnections`")]
    pub type Arrivals = crate::model::connect::ReverseConnections;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `HttpVersions`")]
    pub type Speech = crate::model::connect::HttpVersions;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConnectFailure`")]
    pub type Unopened = crate::model::connect::ConnectFailure;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `TransportOptions`")]
    pub type Way = crate::model::connect::TransportOptions;
}

pub(crate) mod connect_pool {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `IdlePools`")]
    pub type Shelves = crate::model::connect::idle::IdlePools;
}

pub(crate) mod rule_action {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ActionSpec`")]
    pub type Row = crate::model::rule::action::ActionSpec;
}

pub(crate) mod sample_converter {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ConverterSpec`")]
    pub type Row = crate::model::sample::converter::ConverterSpec;
}

pub(crate) mod sample_fetch {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `FetchSpec`")]
    pub type Row = crate::model::sample::fetch::FetchSpec;
}

pub(crate) mod server {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ServerPool`")]
    pub type Farm = crate::model::server::ServerPool;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ServerList`")]
    pub type Lineup = crate::model::server::ServerList;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillHandle`")]
    pub type Tie = crate::model::server::KillHandle;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillRegistry`")]
    pub type Ties = crate::model::server::KillRegistry;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillStatus`")]
    pub type Severed = crate::model::server::KillStatus;
}

pub(crate) mod table {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `AckTracker`")]
    pub type Heard = crate::base::table::AckTracker;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `FullSync`")]
    pub type Lesson = crate::base::table::FullSync;
}
