//! Sends HTTP requests to FastCGI applications such as PHP-FPM (`fcgi-app`, `proto fcgi`; HAProxy manual 10).
//!
//! A server with `proto fcgi` has an `Application`, which turns each request into a `Request` on a `Connection`.
//! Between requests, connections wait in the server's ordinary idle pool. The backend's filter holds the `fcgi-app`
//! section's rules.

mod accept;
mod connection;
mod filter;
mod gateway;
mod linger;
mod params;
pub mod record;
mod request;
pub mod response;
mod script;

use haproxy_cfg_parser::model::FcgiApp;
use haproxy_cfg_parser::setting;
use lb_proxy::model::module::{FilterSpec, Module};
use lb_proxy::model::plan::Context;

/// The FastCGI module.
pub static MODULE: Module = Module {
    name: "fastcgi",
    filters: &[FilterSpec {
        name: "fcgi-app",
        label: "FCGI",
        build: filter::build,
        is_implied: Some(|proxy| proxy.has(setting::USE_FCGI_APP)),
    }],
    fetches: filter::FETCHES,
    gateway: Some(("fcgi", gateway::build)),
    sections: &["fcgi-app"],
    keywords: &[
        ("proxy", &["use-fcgi-app"]),
        (
            "fcgi-app",
            &["acl", "docroot", "index", "log-stderr", "option", "pass-header", "path-info", "set-param"],
        ),
    ],
    ..Module::EMPTY
};

/// Returns the `fcgi-app` section that the context's proxy uses.
fn section<'a>(context: &Context<'a>) -> Option<&'a FcgiApp> {
    let name = context.proxy?.get(setting::USE_FCGI_APP)?;
    context.config.fcgi_apps.iter().find(|app| app.name == name)
}
