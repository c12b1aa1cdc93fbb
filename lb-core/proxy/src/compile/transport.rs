//! Compiles the transport options and PROXY protocol TLVs of a `server` line.

use super::Context;
use super::http_version::http_version;
use super::server_address;
use super::tls::build_connector;
use crate::connect::{Source, TransportOptions};
use crate::log::{Format, Style};
use crate::sample::{Expr, Place};
use crate::tls::{HttpUse, SniSources};
use haproxy_cfg_parser::model::{Arg, Global, ServerLine};
use std::time::Duration;

/// Compiles the transport options of a server, except TLS and the pool name.
///
/// # Errors
/// Fails if an option is unsupported or an address is invalid.
pub(super) fn transport_options(
    line: &ServerLine,
    context: &Context<'_>,
) -> Result<TransportOptions, String> {
    let source = match &line.source {
        Some(source) => Source::new(source).map_err(|reason| format!("'source' : {reason}."))?,
        None => Source::default(),
    };
    if source.is_privileged() && drops_privileges(&context.config.global) {
        return Err(
            "'source' : 'usesrc' and 'interface' require full privileges, so global.uid cannot be changed."
                .into(),
        );
    }
    let socks = line.socks4.as_ref().map(|address| server_address(address, context)).transpose();
    Ok(TransportOptions {
        speech: http_version(line, context)?,
        source,
        socks: socks.map_err(|reason| format!("'socks4' : {reason}."))?,
        checks_via_socks: line.check_via_socks4,
        user_timeout: line.tcp_user_timeout.map(Duration::from_millis),
        fast_open: line.tfo,
        tls: None,
        pool_name: None,
    })
}

/// Compiles the transport options and SNI of a ring or peer server. The SNI must be constant
/// because there is no request to derive it from.
///
/// # Errors
/// Fails if an option is unsupported or an address is invalid.
pub(super) fn static_transport(
    line: &ServerLine,
    context: &mut Context<'_>,
) -> Result<(TransportOptions, Option<String>), String> {
    let name = constant_sni(line);
    if line.sni.is_some() && name.is_none() {
        return Err("the 'sni' of a ring server must be a constant: use 'str(NAME)'".into());
    }
    let spoken = HttpUse { in_traffic: false, in_checks: false };
    let tls =
        if line.ssl { Some(build_connector(line, SniSources::default(), spoken, context)?) } else { None };
    Ok((TransportOptions { tls, ..transport_options(line, context)? }, name))
}

/// Returns the server's SNI if it is a constant, written as `sni str(<name>)`.
#[doc(hidden)]
pub fn constant_sni(line: &ServerLine) -> Option<String> {
    let name = line.sni.as_ref()?;
    match (name.fetch.name, &name.fetch.args[..], &name.converters[..]) {
        ("str", [Arg::Str(name)], []) => Some(name.clone()),
        _ => None,
    }
}

/// Returns true if the process switches to a non-root user.
fn drops_privileges(global: &Global) -> bool {
    let other = |name: &Option<String>| name.as_ref().is_some_and(|name| name != "root");
    other(&global.user) || global.uid.is_some_and(|uid| uid != 0)
}

/// Compiles `pool-conn-name`, the key for reusing idle connections. Returns `None` if it is unset
/// or invalid.
pub(super) fn pool_name(line: &ServerLine, context: &mut Context<'_>) -> Option<Expr> {
    Expr::compile(line.pool_name.as_ref()?, context, Place::HttpRequestBackend)
}

/// Compiles the custom TLVs of the PROXY header. Returns `None` after recording an error.
pub(super) fn tlvs(line: &ServerLine, context: &mut Context<'_>) -> Option<Vec<(u8, Format)>> {
    let mut format = |(kind, text): &(u8, _)| {
        Some((*kind, Format::styled(text, context, Place::HttpRequestBackend, Style::Plain)?))
    };
    line.tlvs.iter().map(&mut format).collect()
}
