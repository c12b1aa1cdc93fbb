//! Compiles the transport options and PROXY protocol TLVs of a `server` line.

use super::http_version::http_version;
use super::tls::build_connector;
use crate::base::sample::Place;
use crate::model::connect::{Source, TransportOptions};
use crate::model::log::{Format, Style};
use crate::model::plan::{Context, server_address};
use crate::model::sample::Expr;
use haproxy_cfg_parser::model::{Global, ProfileId, Refusal, ServerLine};
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::{Rebased, World};
use lb_tls::{HttpUse, SniSources};
use std::sync::Arc;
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
    if let Some(proxy) = context.proxy.filter(|proxy| proxy.mode == haproxy_cfg_parser::model::Mode::UDP)
        && let Some(feature) = tcp_only_feature(line, &source, proxy.checks_over_udp())
    {
        return Err(format!("{feature} cannot be used in a 'udp-lb' section."));
    }

    let global = &context.config.global;
    let lacks_capabilities =
        |names: &[&str]| drops_privileges(global) && !names.iter().any(|name| global.keeps_capability(name));
    let socket = super::socket::options(
        &line.address_text,
        |key| line.bytes(key),
        super::socket::Side::Server,
        global,
    )?;
    let is_tcp =
        !line.is_datagram() && matches!(line.address, haproxy_cfg_parser::model::Address::Inet { .. });
    if !is_tcp && (socket.namespace.is_some() || socket.md5_key.is_some()) {
        return Err("'namespace' and 'tcp-md5sig' require a TCP address.".into());
    }
    if socket.namespace.is_some() && lacks_capabilities(&["cap_sys_admin"]) {
        return Err(
            "'namespace' requires full privileges; add 'setcap cap_sys_admin' or do not change global.uid."
                .into(),
        );
    }
    if source.is_privileged() && lacks_capabilities(&["cap_net_raw", "cap_net_admin"]) {
        return Err(
            "'source' : 'usesrc' and 'interface' require full privileges, so global.uid cannot be changed."
                .into(),
        );
    }

    let socks = line.socks4.as_ref().map(|address| server_address(address, context)).transpose();
    super::engine::check_server(line, context)?;
    let versions = http_version(line, context)?;
    // An idle FastCGI connection occupies a process of the application, just as an active one does.
    let has_strict_maxconn = line.has(setting::STRICT_MAXCONN) || versions.gateway.is_some();
    // As in HAProxy, no profile applies to FastCGI.
    let hardening = if versions.gateway.is_some() {
        ProfileId::NONE
    } else {
        context.config.hardening.of_server(line.get(setting::HTTP_HARDENING))
    };
    Ok(TransportOptions {
        http_versions: versions,
        source,
        socks: socks.map_err(|reason| format!("'socks4' : {reason}."))?,
        checks_via_socks: line.check_via_socks4,
        user_timeout: line.tcp_user_timeout.map(Duration::from_millis),
        fast_open: line.tfo,
        tls: None,
        tls_override: Default::default(),
        pool_name: None,
        socket: (socket != lb_wire::net::SocketOptions::default()).then(|| Box::new(socket)),
        idle_ping: line.get(setting::IDLE_PING).filter(|time| !time.is_zero()),
        has_strict_maxconn,
        hardening,
    })
}

/// Returns the first feature of a `server` line that does not apply to UDP.
fn tcp_only_feature(line: &ServerLine, source: &Source, checks_over_udp: bool) -> Option<&'static str> {
    [
        (
            !matches!(line.address, haproxy_cfg_parser::model::Address::Inet { .. }),
            "an address other than IP",
        ),
        (line.ssl, "'ssl'"),
        (line.proxy_version().is_some(), "the PROXY protocol"),
        (line.socks4.is_some(), "'socks4'"),
        (line.tfo, "'tfo'"),
        (line.maxqueue.is_some(), "'maxqueue'"),
        (line.has(setting::PROTO), "'proto'"),
        (line.check.shutdown_sessions, "'on-marked-down'"),
        (line.check.shutdown_backup_sessions, "'on-marked-up'"),
        (checks_over_udp && line.has(setting::CHECK_SSL), "'check-ssl' with 'option udp-check'"),
        (
            checks_over_udp && line.has(setting::CHECK_SEND_PROXY),
            "'check-send-proxy' with 'option udp-check'",
        ),
        (!source.is_plain(), "'source' with a port or 'usesrc'"),
    ]
    .into_iter()
    .find_map(|(is_used, feature)| is_used.then_some(feature))
}

/// Compiles the transport options and SNI of a ring server, peer or name server. The SNI must be constant
/// because there is no request to derive it from.
///
/// # Errors
/// Fails if an option is unsupported or an address is invalid.
pub(super) fn static_transport(
    line: &ServerLine,
    context: &mut Context<'_>,
) -> Result<(TransportOptions, Option<String>), String> {
    let sni = line.constant_sni();
    if line.sni.is_some() && sni.is_none() {
        return Err(Refusal::ComputedSni.to_string());
    }

    let http_use = HttpUse { in_traffic: false, in_checks: false };
    // Read the TLS files relative to the `default-path` that applies at this line.
    let world = context.read.map(|world| Rebased::new(world, context.config, &line.place));
    let read = world.as_ref().map(|world| world as &dyn World);
    let mut tls_context =
        Context { read, store: Arc::clone(&context.store), ..Context::new(context.config, None) };
    let tls = line
        .ssl
        .then(|| build_connector(line, SniSources::default(), http_use, &mut tls_context))
        .transpose();
    context.diagnostics.append(&mut tls_context.diagnostics);
    Ok((TransportOptions { tls: tls?, fast_open: false, ..transport_options(line, context)? }, sni))
}

/// Returns true if the process switches to a non-root user.
fn drops_privileges(global: &Global) -> bool {
    global.user.as_ref().is_some_and(|name| name != "root") || global.uid.is_some_and(|uid| uid != 0)
}

/// Compiles `pool-conn-name`, the key for reusing idle connections. Returns `None` if it is unset
/// or invalid.
pub(super) fn pool_name(line: &ServerLine, context: &mut Context<'_>) -> Option<Expr> {
    Expr::compile_for_server(line.pool_name.as_deref()?, context)
}

/// Compiles the custom TLVs of the PROXY header. Returns `None` after recording an error.
pub(super) fn tlvs(line: &ServerLine, context: &mut Context<'_>) -> Option<Vec<(u8, Format)>> {
    context.on_server_line(|context| {
        let mut tlvs = Vec::new();
        for (kind, text) in &line.tlvs {
            tlvs.push((*kind, Format::styled(text, context, Place::HttpRequestBackend, Style::Plain)?));
        }
        Some(tlvs)
    })
}
