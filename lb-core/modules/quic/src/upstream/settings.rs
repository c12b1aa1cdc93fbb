//! The `tune.quic.be.*` settings and the QUIC options of `server` lines.

use crate::settings::{MAX_UNI_STREAMS, ReceiveWindows, SEND_WINDOWS, congestion_control, read};
use haproxy_cfg_parser::model::{Address, CheckAction, CheckKind, Global, Mode, Proxy, Refusal, ServerLine};
use haproxy_cfg_parser::setting;
use lb_proxy::model::plan::Context;
use quinn_proto::{TransportConfig, VarInt};
use std::time::Duration;

/// The `global` keywords that take effect.
pub(crate) const KEYWORDS: &[&str] = &[
    setting::QUIC_BE_CC_MAX_WIN_SIZE.name,
    setting::QUIC_BE_MAX_IDLE_TIMEOUT.name,
    setting::QUIC_BE_SEC_GLITCHES_THRESHOLD.name,
    setting::QUIC_BE_STREAM_DATA_RATIO.name,
    setting::QUIC_BE_STREAM_MAX_CONCURRENT.name,
    setting::QUIC_BE_STREAM_RXBUF.name,
    setting::QUIC_BE_TX_UDP_GSO.name,
];

/// Default limit on the unread part of one response.
const STREAM_WINDOW: u32 = 256 << 10;

/// The settings of one server's connections.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) idle_timeout: Duration,
    /// Maximum number of concurrent requests.
    pub(super) streams: usize,
    /// Maximum number of requests over a connection's lifetime.
    pub(super) total_streams: u64,
    pub(super) windows: ReceiveWindows,
    /// Maximum amount of unacknowledged data.
    send_window: u64,
    /// Number of invalid responses that closes the connection; 0 for no limit.
    pub(super) glitches: u64,
    pub(super) uses_gso: bool,
    /// Maximum size of a response head, and maximum number of its headers.
    pub(super) head_limits: (usize, usize),
}

impl Settings {
    /// # Errors
    /// Returns the message for the first invalid value.
    pub(super) fn new(
        global: &Global,
        line: &ServerLine,
        head_limits: (usize, usize),
    ) -> Result<(Self, TransportConfig), String> {
        let millis = lb_wire::clock::whole_millis;
        let max = u64::from(u32::MAX);
        let idle_timeout = read(global, &[setting::QUIC_BE_MAX_IDLE_TIMEOUT], millis, 1..=max, 30_000)?;
        let streams = read(global, &[setting::QUIC_BE_STREAM_MAX_CONCURRENT], u64::from, 1..=65_535, 100)?;
        let size = read(global, &[setting::QUIC_BE_STREAM_RXBUF], u64::from, 0..=max, 0)?;
        let ratio = read(global, &[setting::QUIC_BE_STREAM_DATA_RATIO], u64::from, 1..=100, 0)?;
        let windows = if size == 0 && ratio == 0 {
            // Make the connection's window too large to fill, so that a slow client never delays other responses.
            ReceiveWindows {
                connection: STREAM_WINDOW.saturating_mul(2 * streams as u32),
                stream: STREAM_WINDOW,
            }
        } else {
            ReceiveWindows::new(streams, size, ratio)
        };

        let send_window =
            read(global, &[setting::QUIC_BE_CC_MAX_WIN_SIZE], u64::from, SEND_WINDOWS, 480 << 10)?;
        let (algorithm, server_send_window) =
            congestion_control(line.get(setting::QUIC_CC_ALGO).unwrap_or("cubic"))?;
        let reuses = line.max_reuse.and_then(|count| u64::try_from(count).ok());
        let settings = Self {
            idle_timeout: Duration::from_millis(idle_timeout),
            streams: streams as usize,
            total_streams: reuses.map_or(u64::MAX, |count| count + 1),
            windows,
            send_window: server_send_window.unwrap_or(send_window),
            glitches: read(global, &[setting::QUIC_BE_SEC_GLITCHES_THRESHOLD], u64::from, 0..=max, 0)?,
            uses_gso: global.get(setting::QUIC_BE_TX_UDP_GSO) != Some(false)
                && !global.has(setting::QUIC_DISABLE_UDP_GSO),
            head_limits,
        };

        let mut transport = TransportConfig::default();
        transport
            .max_idle_timeout(Some(VarInt::from_u32(idle_timeout as u32).into()))
            .max_concurrent_bidi_streams(0u32.into())
            .max_concurrent_uni_streams(MAX_UNI_STREAMS.into())
            .receive_window(windows.connection.into())
            .stream_receive_window(windows.stream.into())
            .send_window(settings.send_window)
            .datagram_receive_buffer_size(None)
            .allow_spin(false)
            .congestion_controller_factory(algorithm);
        Ok((settings, transport))
    }
}

/// Returns whether the health check of `section` exchanges raw bytes on the server's default connection.
fn has_raw_check(section: &Proxy) -> bool {
    match section.checks.kind {
        CheckKind::Tcp => {
            let mut uses_default_connection = true;
            for step in section.checks.tcp.iter() {
                match &step.action {
                    CheckAction::Connect(connect) => uses_default_connection = connect.default,
                    CheckAction::Comment(_) => {}
                    _ if uses_default_connection => return true,
                    _ => {}
                }
            }
            false
        }
        CheckKind::Connect | CheckKind::Http(_) | CheckKind::External => false,
        _ => true,
    }
}

/// # Errors
/// Returns why the server cannot be reached over QUIC.
pub(super) fn check_line(line: &ServerLine, context: &Context<'_>) -> Result<(), String> {
    if !lb_tls::quic::is_available() {
        return Err(Refusal::QuicLibrary.to_string());
    }
    let proxy = context.proxy.filter(|proxy| proxy.mode == Mode::Http);
    let proxy = proxy.ok_or("QUIC servers require a backend with 'mode http'")?;

    let lacks_h3 = |key: setting::Key<setting::Line, setting::Text>| {
        line.get(key).is_some_and(|list| !list.split(',').any(|protocol| protocol == "h3"))
    };
    let is_checked = line.check.enabled && line.is_checked_over_quic();
    let conflicts = [
        (!matches!(line.address, Address::Inet { .. }), "an address other than IP"),
        (line.proxy_version().is_some(), "the PROXY protocol"),
        (line.socks4.is_some(), "'socks4'"),
        (line.tfo, "'tfo'"),
        (line.tcp_user_timeout.is_some(), "'tcp-ut'"),
        (line.has(setting::CC), "'cc'"),
        (line.has(setting::TCP_MD5SIG), "'tcp-md5sig'"),
        (line.get(setting::PROTO).is_some_and(|name| name != "quic"), "a 'proto' other than 'quic'"),
        (lacks_h3(setting::ALPN), "'alpn' without 'h3'"),
        (is_checked && lacks_h3(setting::CHECK_ALPN), "'check-alpn' without 'h3'"),
        (is_checked && line.has(setting::CHECK_SEND_PROXY), "'check-send-proxy'"),
    ];
    let used: Vec<&str> = conflicts.iter().filter(|(is_used, _)| *is_used).map(|(_, name)| *name).collect();
    if !used.is_empty() {
        return Err(format!("{} cannot be used with QUIC", used.join(" and ")));
    }
    if is_checked && context.config.check_section(line, proxy).is_some_and(has_raw_check) {
        return Err("only HTTP checks can run over QUIC; set 'port' to check the server over TCP".to_owned());
    }
    Ok(())
}

/// Reports the options of `server` lines that have no effect on their transport.
pub(crate) fn report_unused_options(context: &mut Context<'_>) {
    let config = context.config;
    for line in config.proxies.iter().flat_map(|proxy| &proxy.servers) {
        let (unused_options, preposition): (&[&str], _) = if line.is_quic() {
            (&[setting::ALLOW_0RTT.name, setting::WS.name], "with")
        } else {
            (&[setting::QUIC_CC_ALGO.name], "without")
        };
        for option in line.settings().map(|(key, _)| key.name).filter(|name| unused_options.contains(name)) {
            let text = format!("'{option}' has no effect on a server {preposition} a QUIC address.");
            context.difference("QUIC", &line.place, text.as_str());
        }
    }
}
