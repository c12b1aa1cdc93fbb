//! The interface for modules: Rust code in your own build of lb.
//!
//! Write a [`module::Module`] with [`filter`]s, [`rule`] actions, [`sample`] fetches or [`service`]s, and
//! [`register!`] it. [`pingora`] adapts code that was written for Pingora. docs/pingora-and-modules.md has examples.
//!
//! This file lists the names that later versions keep: those that the manual and `examples/module` show, and the types
//! in their signatures. Everything else in lb's crates may change in any release.
//!
//! This crate has no logic. It also links the built-in modules.

mod modules;
#[cfg(test)]
mod tests;

pub use lb_proxy::register;

/// The runtime API.
pub mod admin {
    pub use haproxy_cfg_parser::model::Level;
}

/// The configuration that a module's `build` and `compile` functions work on.
pub mod compile {
    pub use lb_proxy::model::plan::{Context, Plan};
}

/// The state of one HTTP request with its response, or of one TCP session.
pub mod exchange {
    pub use lb_proxy::model::exchange::Exchange;
}

/// Filters, which observe and modify a proxy's exchanges.
pub mod filter {
    pub use lb_proxy::model::filter::{
        Access, Boundary, Checkpoint, Chunk, Event, Filter, FilterState, Flow, LocalResponse, Routing,
        ServerOutcome, Side,
    };
}

/// The heads of HTTP messages.
pub mod http {
    pub use lb_wire::http::{HeaderId, HeaderKey, Headers, Method, Request, Response, Version};
}

/// The tables through which a module adds its features.
pub mod module {
    pub use lb_proxy::model::module::{
        ActionBuilder, ActionError, ActionSpec, ApplicationSpec, BuildResult, CommandOutput, CommandSpec,
        FilterLine, FilterSpec, Host, LocalFuture, Metric, Module, Reading, ServiceSpec, Setup, State,
        States, Task, TaskSpec, act, action,
    };
}

/// Adapters for code that was written for Pingora.
pub mod pingora {
    pub use lb_pingora::{application, filter, peer, service};
}

/// Rules: actions with optional conditions.
pub mod rule {
    pub use lb_proxy::base::http::message::Message;
    pub use lb_proxy::model::rule::{Kind, Verdict};

    /// The interface of actions.
    pub mod action {
        pub use lb_proxy::model::rule::action::Action;
    }
}

/// Samples: typed values that are fetched from an exchange and converted.
pub mod sample {
    pub use lb_proxy::base::sample::{Needs, Sample, Type};

    /// The interface of converters.
    pub mod converter {
        pub use lb_proxy::model::sample::converter::{
            Built, Converter, ConverterSpec, Output, convert, plain,
        };
    }

    /// The interface of sample fetches.
    pub mod fetch {
        pub use lb_proxy::model::sample::fetch::{Args, Built, Fetch, FetchSpec, fetch, plain};
    }
}

/// Services, which respond to requests without a server.
pub mod service {
    pub use lb_proxy::model::service::{Answer, Pieces, Service};
}
