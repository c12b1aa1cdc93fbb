//! Runs code that was written for Pingora: a `ProxyHttp` as the [`application()`] of `engine pingora`, an `HttpModule`
//! as a [`filter()`], and a `ServeHttp` as a [`service()`]. docs/pingora-and-modules.md explains how to choose.

mod engine;
mod filter;
mod grpc_web;
mod head;
mod hook;
mod service;
mod sys;

pub use engine::{application, peer};
pub use filter::filter;
pub use service::service;
pub use service::start;

use lb_proxy::model::module::Module;

/// Provides `filter grpc-web`.
pub static MODULE: Module = Module { name: "grpc-web", filters: &[grpc_web::FILTER], ..Module::EMPTY };

/// Provides `engine pingora`.
pub static ENGINE: Module = Module {
    name: "pingora",
    applications: &[engine::BUILT_IN],
    keywords: &[("proxy", &["engine"])],
    ..Module::EMPTY
};
