//! Compression of request and response bodies (HAProxy manual 4.2 `compression`, and 9.2).
//!
//! This crate is internal to lb, and its items may change in any release.

mod block;
mod compressor;
mod encoder;
mod head;
mod history;
mod limits;
mod memory;
mod resumable;
mod state;
mod weakened;
mod wrapper;
mod zstandard;

pub use head::compress;

use haproxy_cfg_parser::model::Proxy;
use lb_proxy::base::http::compression::Compression;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::compile::Context;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::filter::{Filter, FilterState};
use lb_proxy::model::module::{FilterLine, FilterSpec, Module};
use lb_proxy::model::sample::fetch::{self, fetch};
use limits::Limits;
use state::Compressing;
use std::sync::Arc;

/// Returns the version of the bundled zstd library, such as `1.5.7`.
pub fn zstd_version() -> &'static str {
    zstd::zstd_safe::version_string()
}

/// The compression module.
pub static MODULE: Module = Module {
    name: "compression",
    keywords: &[
        ("global", &["maxcompcpuusage", "maxcomprate", "maxzlibmem", "tune.comp.maxlevel"]),
        (
            "proxy",
            &[
                "compression algo",
                "compression algo-req",
                "compression algo-res",
                "compression direction",
                "compression minsize-req",
                "compression minsize-res",
                "compression offload",
                "compression type",
                "compression type-req",
                "compression type-res",
            ],
        ),
    ],
    commands: &[limits::SET_RATE],
    compile: Some(|context, setup| Arc::new(Limits::new(context.config.modules.compression, setup.threads))),
    filters: &[
        spec("comp-req", |line, context| build(line, context, Scope::Requests)),
        spec("comp-res", |line, context| build(line, context, Scope::Responses)),
        FilterSpec {
            is_implied: Some(is_implied),
            ..spec("compression", |line, context| build(line, context, Scope::Configured))
        },
    ],
    fetches: &[
        fetch("res.comp", Type::Bool, Needs::Kept, |_, _| {
            fetch::plain(|exchange| Some(Sample::Bool(state::response_coding(exchange).is_some())))
        }),
        fetch("res.comp_algo", Type::Str, Needs::Kept, |_, _| {
            fetch::plain(|exchange| Some(Sample::str(state::response_coding(exchange)?.name().as_bytes())))
        }),
    ],
    ..Module::EMPTY
};

const fn spec(
    name: &'static str,
    build: fn(&FilterLine<'_>, &mut Context<'_>) -> Option<Box<dyn Filter>>,
) -> FilterSpec {
    FilterSpec { name, label: "COMP", build, is_implied: None }
}

/// The messages that a filter compresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Requests,
    Responses,
    /// Requests, responses or both, as set by `compression direction`.
    Configured,
}

/// A compression filter. It does not store the `compression` settings, because they depend on the backend
/// that is chosen for each request.
struct CompressionFilter {
    scope: Scope,
    limits: Arc<Limits>,
}

impl Filter for CompressionFilter {
    fn attach(&self, exchange: &mut Exchange) -> Option<Box<dyn FilterState>> {
        let is_http = exchange.peeked.is_none();
        if !is_http {
            return None;
        }
        Some(Box::new(Compressing::new(self.scope, Arc::clone(&self.limits))))
    }
}

/// Returns whether the proxy's `compression` settings need a filter that no `comp-req` or `comp-res` line provides.
fn is_implied(proxy: &Proxy) -> bool {
    Compression::of(proxy).is_some()
        && !proxy.filter_lines().iter().any(|(name, ..)| name.starts_with("comp-"))
}

fn build(line: &FilterLine<'_>, context: &mut Context<'_>, scope: Scope) -> Option<Box<dyn Filter>> {
    let proxy = context.proxy?;
    let lines = proxy.filter_lines();
    let position = lines.iter().position(|(.., place)| *place == line.place);
    // If another filter processes the body, the order decides whether it sees compressed or plain bytes. The
    // configuration must then declare the compression filter explicitly.
    let sees_payload = |name: &str| !matches!(name, "cache" | "fcgi-app" | "opentelemetry" | "trace");
    if position.is_none() && lines.iter().any(|(name, ..)| sees_payload(name)) {
        let name = &proxy.name;
        context.alert(format!(
            "config: proxy '{name}': require an explicit filter declaration to use HTTP compression"
        ));
    }
    Some(Box::new(CompressionFilter { scope, limits: context.modules.get()? }))
}
