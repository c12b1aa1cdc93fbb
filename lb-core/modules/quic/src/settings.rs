//! The `tune.quic.*` settings and the QUIC options of `bind` lines.

use crate::send_buffer::{Pressure, YieldingFactory};
use haproxy_cfg_parser::model::{Address, Bind, BindOptions, Config, Global, Host, Mode, Proxy, Refusal};
use haproxy_cfg_parser::setting::{self, Key};
use haproxy_cfg_parser::{Severity, parse_size};
use lb_proxy::model::module::{Setup, State};
use lb_proxy::model::plan::Context;
use quinn_proto::congestion::{BbrConfig, ControllerFactory, CubicConfig, NewRenoConfig};
use quinn_proto::{TransportConfig, VarInt};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The two keywords of one setting: its name since HAProxy 3.3, and its older name.
type Names<K = setting::Number<u32>> = [Key<Global, K>; 2];

const IDLE_TIMEOUT: Names<setting::Time> =
    [setting::QUIC_FE_MAX_IDLE_TIMEOUT, setting::QUIC_FRONTEND_MAX_IDLE_TIMEOUT];
const STREAMS: Names = [setting::QUIC_FE_STREAM_MAX_CONCURRENT, setting::QUIC_FRONTEND_MAX_STREAMS_BIDI];
const RETRY_THRESHOLD: Names = [setting::QUIC_FE_SEC_RETRY_THRESHOLD, setting::QUIC_RETRY_THRESHOLD];
const GLITCHES: Names = [setting::QUIC_FE_SEC_GLITCHES_THRESHOLD, setting::QUIC_FRONTEND_GLITCHES_THRESHOLD];
const SEND_WINDOW: Names<setting::Size> =
    [setting::QUIC_FE_CC_MAX_WIN_SIZE, setting::QUIC_FRONTEND_DEFAULT_MAX_WINDOW_SIZE];
const RECEIVE_WINDOW: Names<setting::Size> =
    [setting::QUIC_FE_STREAM_RXBUF, setting::QUIC_FRONTEND_MAX_DATA_SIZE];
const DATA_RATIO: Names = [setting::QUIC_FE_STREAM_DATA_RATIO, setting::QUIC_FRONTEND_STREAM_DATA_RATIO];

/// The `global` keywords that take effect.
#[rustfmt::skip]
pub(crate) const KEYWORDS: &[&str] = &[
    IDLE_TIMEOUT[0].name, IDLE_TIMEOUT[1].name, STREAMS[0].name, STREAMS[1].name,
    RETRY_THRESHOLD[0].name, RETRY_THRESHOLD[1].name, GLITCHES[0].name, GLITCHES[1].name,
    SEND_WINDOW[0].name, SEND_WINDOW[1].name, RECEIVE_WINDOW[0].name, RECEIVE_WINDOW[1].name,
    DATA_RATIO[0].name, DATA_RATIO[1].name, setting::QUIC_FE_TX_UDP_GSO.name, setting::QUIC_DISABLE_UDP_GSO.name,
    setting::QUIC_FE_STREAM_MAX_TOTAL.name, setting::HARDEN_REJECT_PRIVILEGED_PORTS_QUIC.name,
    setting::CLUSTER_SECRET.name, setting::NO_QUIC.name, setting::QUIC_LISTEN.name,
];

/// The valid sizes of a send window, in bytes.
pub(crate) const SEND_WINDOWS: RangeInclusive<u64> = 10 << 10..=4 << 30;

/// Receive window per allowed stream, from which the connection's is derived if only the data ratio is set.
const WINDOW_PER_STREAM: u64 = 16_384;

/// Default receive window of a request whose body is being read.
const STREAM_WINDOW: u32 = 512 << 10;

/// Flow control credit that a client may leave unused because its next frame does not fit.
const UNUSED_CREDIT: u32 = 16 << 10;

/// Maximum amount of early data that is stored before a client has been admitted.
const EARLY_WINDOW: u32 = 32 << 10;

/// Number of unidirectional streams that a peer may have open. HTTP/3 needs three.
pub(crate) const MAX_UNI_STREAMS: u32 = 8;

/// The `bind` options that need a TCP connection.
const TCP_OPTIONS: [Key<setting::Line, setting::Flag>; 4] =
    [setting::CC.flag(), setting::IDLE_PING.flag(), setting::TCP_MD5SIG.flag(), setting::TCP_UT.flag()];

/// The settings of one listener.
pub(crate) struct Settings {
    pub(crate) transport: Arc<TransportConfig>,
    pub(crate) limits: Limits,
    /// Number of unfinished handshakes at which new clients must validate their address with a Retry packet.
    pub(crate) retry_threshold: u64,
    pub(crate) uses_gso: bool,
    pub(crate) rejects_privileged_ports: bool,
}

/// The limits of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) idle_timeout: Duration,
    /// Maximum number of concurrent requests.
    pub(crate) streams: u32,
    pub(crate) windows: ReceiveWindows,
    /// Whether the connection's receive window grows with the number of started uploads.
    pub(crate) grows_window: bool,
    /// Maximum amount of unacknowledged data.
    pub(crate) send_window: u64,
    /// Maximum number of requests over the connection's lifetime.
    pub(crate) total_streams: u64,
    /// Number of invalid streams that closes the connection.
    pub(crate) glitches: u64,
}

/// The limits on unread data, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReceiveWindows {
    pub(crate) connection: u32,
    pub(crate) stream: u32,
}

impl ReceiveWindows {
    /// Computes the windows for `streams` concurrent requests. `size` is the configured window of the connection, and
    /// `ratio` the percentage of it that one stream may use; each is 0 if it is not set.
    ///
    /// If neither is set, the connection's window lets one upload proceed while all other streams are unread.
    pub(crate) fn new(streams: u64, size: u64, ratio: u64) -> Self {
        if size == 0 && ratio == 0 {
            let single = Self { connection: STREAM_WINDOW, stream: STREAM_WINDOW };
            let unread = single.unread_stream().saturating_mul(streams as u32);
            return Self { connection: unread.saturating_add(STREAM_WINDOW), ..single };
        }
        let size = if size == 0 { streams * WINDOW_PER_STREAM } else { size };
        let ratio = if ratio == 0 { 90 } else { ratio };
        Self { connection: size as u32, stream: (size * ratio / 100).max(1) as u32 }
    }

    /// Returns the connection's window until its client has been admitted.
    pub(crate) fn early(self) -> u32 {
        self.connection.min(EARLY_WINDOW)
    }

    /// Returns the window of a request whose body is not being read yet. quinn-proto raises it to the full stream
    /// window once an eighth of the full window has been read.
    pub(crate) fn unread_stream(self) -> u32 {
        self.stream.min(self.stream / 8 + UNUSED_CREDIT)
    }
}

/// Reads the first of `keys` that is set, as a number within `range`.
pub(crate) fn read<'a, K: setting::Kind>(
    global: &'a Global,
    keys: &[Key<Global, K>],
    convert: fn(K::Value<'a>) -> u64,
    range: RangeInclusive<u64>,
    default: u64,
) -> Result<u64, String> {
    let Some(key) = keys.iter().find(|key| global.has(**key)) else { return Ok(default) };
    let value = global.get(*key).map(convert).filter(|value| range.contains(value));
    value.ok_or_else(|| format!("'{}' expects a value from {} to {}", key.name, range.start(), range.end()))
}

impl Settings {
    /// # Errors
    /// Returns the message for the first invalid value.
    pub(crate) fn new(global: &Global, options: &BindOptions, pressure: Pressure) -> Result<Self, String> {
        let millis = lb_wire::clock::whole_millis;
        let any_u32 = 0..=u64::from(u32::MAX);
        let or_unlimited = |limit: u64| if limit == 0 { u64::MAX } else { limit };

        let idle_timeout = read(global, &IDLE_TIMEOUT, millis, 1..=u64::from(u32::MAX), 30_000)?;
        let streams = read(global, &STREAMS, u64::from, 1..=65_535, 100)?;
        let size = read(global, &RECEIVE_WINDOW, u64::from, any_u32.clone(), 0)?;
        let ratio = read(global, &DATA_RATIO, u64::from, 1..=100, 0)?;
        let windows = ReceiveWindows::new(streams, size, ratio);
        let (algorithm, send_window) =
            congestion_control(options.get(setting::QUIC_CC_ALGO).unwrap_or("cubic"))?;
        let default_send_window = read(global, &SEND_WINDOW, u64::from, SEND_WINDOWS, 480 << 10)?;
        let total_streams =
            read(global, &[setting::QUIC_FE_STREAM_MAX_TOTAL], u64::from, any_u32.clone(), 0)?;
        let limits = Limits {
            idle_timeout: Duration::from_millis(idle_timeout),
            streams: streams as u32,
            windows,
            grows_window: size == 0 && ratio == 0,
            send_window: send_window.unwrap_or(default_send_window),
            total_streams: or_unlimited(total_streams),
            glitches: or_unlimited(read(global, &GLITCHES, u64::from, any_u32.clone(), 0)?),
        };

        let mut transport = TransportConfig::default();
        transport
            .max_idle_timeout(Some(VarInt::from_u32(idle_timeout as u32).into()))
            .max_concurrent_bidi_streams(limits.streams.into())
            .max_concurrent_uni_streams(MAX_UNI_STREAMS.into())
            .receive_window(windows.early().into())
            .stream_receive_window(windows.stream.into())
            .datagram_receive_buffer_size(None)
            .allow_spin(false)
            .congestion_controller_factory(Arc::new(YieldingFactory { algorithm, pressure }));

        let threshold = read(global, &RETRY_THRESHOLD, u64::from, any_u32, 100)?;
        Ok(Self {
            transport: Arc::new(transport),
            limits,
            retry_threshold: if options.has(setting::QUIC_FORCE_RETRY) { 0 } else { threshold },
            uses_gso: global.get(setting::QUIC_FE_TX_UDP_GSO) != Some(false)
                && !global.has(setting::QUIC_DISABLE_UDP_GSO),
            rejects_privileged_ports: global.get(setting::HARDEN_REJECT_PRIVILEGED_PORTS_QUIC) == Some(true),
        })
    }
}

/// Parses `ALGORITHM[(WINDOW)]`.
pub(crate) fn congestion_control(
    text: &str,
) -> Result<(Arc<dyn ControllerFactory + Send + Sync>, Option<u64>), String> {
    let (name, window) = text.strip_suffix(')').and_then(|text| text.split_once('(')).unwrap_or((text, ""));
    let controller: Arc<dyn ControllerFactory + Send + Sync> = match name {
        "cubic" => Arc::new(CubicConfig::default()),
        "newreno" => Arc::new(NewRenoConfig::default()),
        "bbr" => Arc::new(BbrConfig::default()),
        _ => return Err(format!("'quic-cc-algo' expects 'cubic', 'newreno' or 'bbr', but got '{text}'")),
    };
    let size = parse_size(window).filter(|size| !window.is_empty() && SEND_WINDOWS.contains(size));
    if size.is_none() && !window.is_empty() {
        return Err("'quic-cc-algo' expects a window size from 10k to 4g".to_owned());
    }
    Ok((controller, size))
}

/// Returns why `line` cannot be served, if there is a reason.
fn problem(proxy: &Proxy, line: &Bind, global: &Global) -> Option<String> {
    let options = &line.options;
    let has_header = options.accept_proxy || options.accept_netscaler.is_some();
    if !lb_tls::quic::is_available() {
        return Some(Refusal::QuicLibrary.to_string());
    }
    if proxy.mode != Mode::Http {
        return Some("QUIC listeners require 'mode http'".to_owned());
    }
    if has_header {
        return Some("QUIC connections cannot start with a PROXY or NetScaler header".to_owned());
    }
    if options.get(setting::PROTO).is_some_and(|name| name != "quic") {
        return Some("QUIC listeners require 'proto quic'".to_owned());
    }
    if let Some(key) = TCP_OPTIONS.iter().find(|key| options.has(**key)) {
        return Some(format!("'{}' cannot be used with QUIC", key.name));
    }

    Settings::new(global, options, Pressure::default()).err()
}

/// Returns whether stateless resets for the clients of `line` need `cluster-secret`. The key that a cluster generates
/// only covers VIPs, so it does not help with anycast addresses or in a cluster without VIPs.
fn needs_secret(config: &Config, line: &Bind) -> bool {
    let anycast = config.anycast();
    let serves_anycast = line.addresses.iter().any(|(address, _)| match address {
        Address::Inet { host: Host::Ip(ip), .. } if !ip.is_unspecified() => anycast.contains(ip),
        _ => !anycast.is_empty(),
    });
    config.cluster.as_ref().is_some_and(|cluster| cluster.addresses.is_empty() || serves_anycast)
}

/// Reports the errors of all QUIC listeners, and unused options of servers.
pub(crate) fn check(context: &mut Context<'_>, _: &Setup<'_>) -> State {
    let config = context.config;
    let global = &config.global;
    let proxies = config.proxies.iter().filter(|proxy| !proxy.disabled && !global.disables_quic());
    let lines = proxies.flat_map(|proxy| proxy.binds.iter().map(move |line| (proxy, line)));

    let mut has_notice = false;
    for (proxy, line) in lines.filter(|(_, line)| line.options.is_quic()) {
        let address = line.addresses.first().map_or("", |(_, text)| text);
        if let Some(problem) = problem(proxy, line, global) {
            context.error(&line.place, format!("'bind {address}' : {problem}."));
        } else if !has_notice && !global.has(setting::CLUSTER_SECRET) && needs_secret(config, line) {
            has_notice = true;
            let text = "without 'cluster-secret', HTTP/3 clients of a crashed node wait for their timeout, unless they \
                        use a 'virtual-ip'.";
            context.found(Severity::Notice, &line.place, text);
        }
    }
    crate::upstream::settings::report_unused_options(context);
    Arc::new(())
}
