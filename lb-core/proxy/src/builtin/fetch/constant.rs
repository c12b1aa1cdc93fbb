//! Fetches for constants and process-wide values (HAProxy manual 7.3.1).

use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{Built, FetchSpec, fetch, never, plain, with};
use haproxy_cfg_parser::{Config, raw};
use lb_wire::process;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("always_true", Type::Bool, Nothing, |_, _| constant(Sample::Bool(true))),
    fetch("always_false", Type::Bool, Nothing, |_, _| constant(Sample::Bool(false))),
    fetch("str", Type::Str, Nothing, |args, _| constant(Sample::owned(args.required_bytes(0)?.to_vec()))),
    fetch("int", Type::Int, Nothing, |args, _| match args.int(0)? {
        Some(value) => constant(Sample::Int(value)),
        None => Err("missing integer".into()),
    }),
    fetch("bool", Type::Bool, Nothing, |args, _| match args.required(0)? {
        text if text.eq_ignore_ascii_case("true") || text == "1" => constant(Sample::Bool(true)),
        text if text.eq_ignore_ascii_case("false") || text == "0" => constant(Sample::Bool(false)),
        _ => Err("unexpected value: use 'true' or 'false'".into()),
    }),
    fetch("ipv4", Type::Ip, Nothing, |args, _| match args.ip(0)? {
        Some(address @ IpAddr::V4(_)) => constant(Sample::Ip(address)),
        _ => Err("expects an IPv4 address".into()),
    }),
    fetch("ipv6", Type::Ip, Nothing, |args, _| match args.ip(0)? {
        Some(address @ IpAddr::V6(_)) => constant(Sample::Ip(address)),
        _ => Err("expects an IPv6 address".into()),
    }),
    fetch("bin", Type::Bin, Nothing, |args, _| {
        let text = args.required(0)?;
        let bytes = hex::decode(text.as_bytes())
            .map_err(|_| "expects a hexadecimal string with two digits per byte")?;
        constant(Sample::Bin(bytes.into()))
    }),
    fetch("meth", Type::Method, Nothing, |args, _| {
        constant(Sample::method(args.required_bytes(0)?.to_vec().into()))
    }),
    fetch("env", Type::Str, Nothing, |args, context| variable(context.config, args.required(0)?)),
    fetch("master_id", Type::Str, Nothing, |_, context| variable(context.config, "HAPROXY_MASTER_ID")),
    fetch("worker_id", Type::Str, Nothing, |_, context| variable(context.config, "HAPROXY_WORKER_ID")),
    fetch("h2_enabled", Type::Bool, Nothing, |_, context| {
        constant(Sample::Bool(context.config.serves_http2()))
    }),
    fetch("hostname", Type::Str, Nothing, |_, _| {
        plain(|_| Some(Sample::str(process::facts().hostname.as_bytes())))
    }),
    fetch("nbproc", Type::Int, Nothing, |_, _| constant(Sample::Int(1))),
    fetch("proc", Type::Int, Nothing, |_, _| constant(Sample::Int(1))),
    fetch("pid", Type::Int, Nothing, |_, _| plain(|_| Some(Sample::int(process::facts().pid)))),
    fetch("thread", Type::Int, Nothing, |_, _| plain(|_| Some(Sample::int(lb_wire::thread::index())))),
    fetch("tgroup", Type::Int, Nothing, |_, _| constant(Sample::Int(1))),
    fetch("act_conn", Type::Int, Nothing, |_, _| {
        plain(|_| Some(Sample::int(process::live().connections.load(Ordering::Relaxed))))
    }),
    fetch("stopping", Type::Bool, Nothing, |_, _| {
        plain(|_| Some(Sample::Bool(process::live().stopping.load(Ordering::Relaxed))))
    }),
    fetch("uptime", Type::Int, Nothing, |_, _| plain(|_| Some(Sample::int(process::uptime_millis() / 1000)))),
];

/// Creates a fetch that yields a constant.
pub(super) fn constant(value: Sample<'static>) -> Built {
    with(value, |value, _| Some(value.borrow()))
}

/// Builds a fetch that returns an environment variable, as the configuration has left it.
fn variable(config: &Config, name: &str) -> Built {
    match config.environment.iter().rev().find(|(known, _)| known == name) {
        Some((_, value)) => constant(Sample::owned(raw::bytes(value).into_owned())),
        None => Ok(never()),
    }
}
