//! Runs code that was written for Pingora: an `HttpModule` as a [`filter()`], and a `ServeHttp` or `ProxyHttp`
//! application as a [`service()`]. docs/modules.md has an example of each.

mod filter;
mod grpc_web;
mod head;
mod hook;
mod service;

pub use filter::filter;
pub use service::service;
#[doc(hidden)]
pub use service::start;

use lb_proxy::module::Module;

/// Provides `filter grpc-web`.
#[doc(hidden)]
pub static MODULE: Module = Module { name: "grpc-web", filters: &[grpc_web::FILTER], ..Module::EMPTY };
