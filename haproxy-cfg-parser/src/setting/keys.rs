//! The typed keys of settings, by section. Each is named after its keyword, without `tune.`.

use super::kinds::*;
use super::{Adds, Key, Line, Repetition, Replaces};
use crate::model::{BindOptions, Global, Options, Proxy, ServerLine};

/// Declares the keys of `$owner`, each with the kind of its argument and the effect of a repetition.
macro_rules! keys {
    ($owner:ident in $scope:ident; $($name:ident: $kind:ty, $repetition:ident = $keyword:literal,)*) => {
        $(
            #[doc = concat!("The keyword `", $keyword, "`.")]
            pub const $name: Key<$scope, $kind, $repetition> = Key::new($keyword);
        )*

        impl Keywords for $owner {
            const KEYWORDS: &[(&str, bool)] = &[$(($keyword, $repetition::ADDS)),*];
        }
    };
}

pub(super) trait Keywords {
    /// The keywords that have a key, each with whether a repetition adds to the earlier uses.
    const KEYWORDS: &[(&str, bool)];

    /// Returns whether a repetition of `name` adds. Of the keywords without a key, only filters do.
    fn adds(name: &str) -> bool {
        name.starts_with("filter ") || Self::KEYWORDS.contains(&(name, true))
    }
}

/// The keywords that have no effect in a `defaults` section, although HAProxy accepts them there.
pub(super) const NOT_INHERITED: [&str; 1] = [SERVER_STATE_FILE_NAME.name];

keys! { Global in Global;
    ACCEPTABLE_HTTP_REQUEST_VIOLATIONS: Text, Adds = "acceptable-http-request-violations",
    ACCEPTABLE_HTTP_RESPONSE_VIOLATIONS: Text, Adds = "acceptable-http-response-violations",
    ACME_SCHEDULER: Switch, Replaces = "acme.scheduler",
    CLOSE_SPREAD_TIME: Time, Replaces = "close-spread-time",
    CLUSTER_SECRET: Bytes, Replaces = "cluster-secret",
    CPU_SET: Text, Adds = "cpu-set",
    H1_ACCEPT_PAYLOAD_WITH_ANY_METHOD: Flag, Replaces = "h1-accept-payload-with-any-method",
    H1_DO_NOT_CLOSE_ON_INSECURE_TRANSFER_ENCODING: Flag, Replaces = "h1-do-not-close-on-insecure-transfer-encoding",
    H2_WORKAROUND_BOGUS_WEBSOCKET_CLIENTS: Flag, Replaces = "h2-workaround-bogus-websocket-clients",
    HARDEN_REJECT_PRIVILEGED_PORTS_QUIC: Switch, Replaces = "harden.reject-privileged-ports.quic",
    HARDEN_REJECT_PRIVILEGED_PORTS_TCP: Switch, Replaces = "harden.reject-privileged-ports.tcp",
    INSECURE_SETUID_WANTED: Flag, Replaces = "insecure-setuid-wanted",
    JWT_ALLOW_NONE_ALG: Flag, Replaces = "jwt.allow_none_alg",
    JWT_DECRYPT_ALG_LIST: Text, Replaces = "jwt.decrypt_alg_list",
    JWT_DECRYPT_ENC_LIST: Text, Replaces = "jwt.decrypt_enc_list",
    LUA_PREPEND_PATH: Text, Adds = "lua-prepend-path",
    MAXCOMPRATE: Size, Replaces = "maxcomprate",
    MAXZLIBMEM: Size, Replaces = "maxzlibmem",
    MWORKER_MAX_RELOADS: Number<u32>, Replaces = "mworker-max-reloads",
    NO_MEMORY_TRIMMING: Flag, Replaces = "no-memory-trimming",
    NO_QUIC: Flag, Replaces = "no-quic",
    NODE_ZONE: Zone, Adds = "zone",
    NOREUSEPORT: Flag, Replaces = "noreuseport",
    OCSP_UPDATE_TIMEOUT: Time, Replaces = "ocsp-update.timeout",
    PP2_NEVER_SEND_LOCAL: Flag, Replaces = "pp2-never-send-local",
    RELOAD_STATE: Text, Replaces = "reload-state",
    ROLLBACK_ON: RollbackLevel, Replaces = "rollback-on",
    SILENCE_PROBLEM: Text, Adds = "silence-problem",
    SET_DUMPABLE: Switch, Replaces = "set-dumpable",
    SETCAP: Text, Adds = "setcap",
    SSL_PASSPHRASE_CMD: Text, Replaces = "ssl-passphrase-cmd",
    SSL_PROPQUERY: Text, Adds = "ssl-propquery",
    SSL_PROVIDER: Text, Adds = "ssl-provider",
    SSL_PROVIDER_PATH: Text, Adds = "ssl-provider-path",
    THREAD_HARD_LIMIT: Size, Replaces = "thread-hard-limit",
    BUFSIZE_LARGE: Size, Replaces = "tune.bufsize.large",
    CLI_MAX_PAYLOAD_SIZE: Size, Replaces = "tune.cli.max-payload-size",
    H1_BE_GLITCHES_THRESHOLD: Size, Replaces = "tune.h1.be.glitches-threshold",
    H1_FE_GLITCHES_THRESHOLD: Size, Replaces = "tune.h1.fe.glitches-threshold",
    H2_FE_ENABLED: Switch, Replaces = "tune.h2.fe.enabled",
    H2_MAX_FRAME_SIZE: Size, Replaces = "tune.h2.max-frame-size",
    HTTP_LOGURILEN: Size, Replaces = "tune.http.logurilen",
    LUA_BOOL_SAMPLE_CONVERSION: BoolConversion, Replaces = "tune.lua.bool-sample-conversion",
    LUA_BURST_TIMEOUT: Time, Replaces = "tune.lua.burst-timeout",
    LUA_FORCED_YIELD: Number<i32>, Replaces = "tune.lua.forced-yield",
    LUA_LOG_LOGGERS: Switch, Replaces = "tune.lua.log.loggers",
    LUA_LOG_STDERR: Switch, Replaces = "tune.lua.log.stderr",
    LUA_MAXMEM: Number<i32>, Replaces = "tune.lua.maxmem",
    LUA_OPENLIBS: Text, Replaces = "tune.lua.openlibs",
    LUA_SERVICE_TIMEOUT: Time, Replaces = "tune.lua.service-timeout",
    LUA_SESSION_TIMEOUT: Time, Replaces = "tune.lua.session-timeout",
    LUA_TASK_TIMEOUT: Time, Replaces = "tune.lua.task-timeout",
    NOTSENT_LOWAT_CLIENT: Size, Replaces = "tune.notsent-lowat.client",
    NOTSENT_LOWAT_SERVER: Size, Replaces = "tune.notsent-lowat.server",
    PIPESIZE: Size, Replaces = "tune.pipesize",
    QUIC_BE_CC_MAX_WIN_SIZE: Size, Replaces = "tune.quic.be.cc.max-win-size",
    QUIC_BE_MAX_IDLE_TIMEOUT: Time, Replaces = "tune.quic.be.max-idle-timeout",
    QUIC_BE_SEC_GLITCHES_THRESHOLD: Number<u32>, Replaces = "tune.quic.be.sec.glitches-threshold",
    QUIC_BE_STREAM_DATA_RATIO: Number<u32>, Replaces = "tune.quic.be.stream.data-ratio",
    QUIC_BE_STREAM_MAX_CONCURRENT: Number<u32>, Replaces = "tune.quic.be.stream.max-concurrent",
    QUIC_BE_STREAM_RXBUF: Size, Replaces = "tune.quic.be.stream.rxbuf",
    QUIC_BE_TX_UDP_GSO: Switch, Replaces = "tune.quic.be.tx.udp-gso",
    QUIC_DISABLE_UDP_GSO: Flag, Replaces = "tune.quic.disable-udp-gso",
    QUIC_FE_CC_MAX_WIN_SIZE: Size, Replaces = "tune.quic.fe.cc.max-win-size",
    QUIC_FE_MAX_IDLE_TIMEOUT: Time, Replaces = "tune.quic.fe.max-idle-timeout",
    QUIC_FE_SEC_GLITCHES_THRESHOLD: Number<u32>, Replaces = "tune.quic.fe.sec.glitches-threshold",
    QUIC_FE_SEC_RETRY_THRESHOLD: Number<u32>, Replaces = "tune.quic.fe.sec.retry-threshold",
    QUIC_FE_STREAM_DATA_RATIO: Number<u32>, Replaces = "tune.quic.fe.stream.data-ratio",
    QUIC_FE_STREAM_MAX_CONCURRENT: Number<u32>, Replaces = "tune.quic.fe.stream.max-concurrent",
    QUIC_FE_STREAM_MAX_TOTAL: Number<u32>, Replaces = "tune.quic.fe.stream.max-total",
    QUIC_FE_STREAM_RXBUF: Size, Replaces = "tune.quic.fe.stream.rxbuf",
    QUIC_FE_TX_UDP_GSO: Switch, Replaces = "tune.quic.fe.tx.udp-gso",
    QUIC_FRONTEND_DEFAULT_MAX_WINDOW_SIZE: Size, Replaces = "tune.quic.frontend.default-max-window-size",
    QUIC_FRONTEND_GLITCHES_THRESHOLD: Number<u32>, Replaces = "tune.quic.frontend.glitches-threshold",
    QUIC_FRONTEND_MAX_DATA_SIZE: Size, Replaces = "tune.quic.frontend.max-data-size",
    QUIC_FRONTEND_MAX_IDLE_TIMEOUT: Time, Replaces = "tune.quic.frontend.max-idle-timeout",
    QUIC_FRONTEND_MAX_STREAMS_BIDI: Number<u32>, Replaces = "tune.quic.frontend.max-streams-bidi",
    QUIC_FRONTEND_STREAM_DATA_RATIO: Number<u32>, Replaces = "tune.quic.frontend.stream-data-ratio",
    QUIC_LISTEN: Switch, Replaces = "tune.quic.listen",
    QUIC_RETRY_THRESHOLD: Number<u32>, Replaces = "tune.quic.retry-threshold",
    RCVBUF_CLIENT: Size, Replaces = "tune.rcvbuf.client",
    RCVBUF_FRONTEND: Size, Replaces = "tune.rcvbuf.frontend",
    RCVBUF_SERVER: Size, Replaces = "tune.rcvbuf.server",
    RENICE_RUNTIME: Number<i32>, Replaces = "tune.renice.runtime",
    RENICE_STARTUP: Number<i32>, Replaces = "tune.renice.startup",
    SNDBUF_CLIENT: Size, Replaces = "tune.sndbuf.client",
    SNDBUF_FRONTEND: Size, Replaces = "tune.sndbuf.frontend",
    SNDBUF_SERVER: Size, Replaces = "tune.sndbuf.server",
    SHARED_CONFIG: SharedConfig, Replaces = "shared-config",
    SSL_HARD_MAXRECORD: Size, Replaces = "tune.ssl.hard-maxrecord",
    SSL_MAXRECORD: Size, Replaces = "tune.ssl.maxrecord",
    VARS_GLOBAL_MAX_SIZE: Size, Replaces = "tune.vars.global-max-size",
    VARS_PROC_MAX_SIZE: Size, Replaces = "tune.vars.proc-max-size",
    VARS_REQRES_MAX_SIZE: Size, Replaces = "tune.vars.reqres-max-size",
    VARS_SESS_MAX_SIZE: Size, Replaces = "tune.vars.sess-max-size",
    VARS_TXN_MAX_SIZE: Size, Replaces = "tune.vars.txn-max-size",
}

keys! { Proxy in Proxy;
    ACCEPTED_PAYLOAD_SIZE: Number<u32>, Replaces = "accepted-payload-size",
    BE_UNPUBLISHED: Flag, Replaces = "be-unpublished",
    COMPRESSION_ALGO: Text, Adds = "compression algo",
    COMPRESSION_ALGO_REQ: Text, Replaces = "compression algo-req",
    COMPRESSION_ALGO_RES: Text, Adds = "compression algo-res",
    COMPRESSION_DIRECTION: Text, Replaces = "compression direction",
    COMPRESSION_MINSIZE_REQ: Size, Replaces = "compression minsize-req",
    COMPRESSION_MINSIZE_RES: Size, Replaces = "compression minsize-res",
    COMPRESSION_OFFLOAD: Flag, Replaces = "compression offload",
    COMPRESSION_TYPE: Text, Adds = "compression type",
    COMPRESSION_TYPE_REQ: Text, Adds = "compression type-req",
    COMPRESSION_TYPE_RES: Text, Adds = "compression type-res",
    DYNAMIC_COOKIE_KEY: Bytes, Replaces = "dynamic-cookie-key",
    ENGINE: Text, Replaces = "engine",
    FILTER_BWLIM_IN: Text, Adds = "filter bwlim-in",
    FILTER_BWLIM_OUT: Text, Adds = "filter bwlim-out",
    FILTER_CACHE: Text, Adds = "filter cache",
    FILTER_LUA: Text, Adds = "filter lua",
    FILTER_SEQUENCE: Text, Adds = "filter-sequence",
    FORCE_BE_SWITCH: Text, Adds = "force-be-switch",
    FORCE_PERSIST: Text, Adds = "force-persist",
    HASH_BALANCE_FACTOR: Text, Replaces = "hash-balance-factor",
    HASH_PRESERVE_AFFINITY: HashAffinity, Replaces = "hash-preserve-affinity",
    HTTP_SEND_NAME_HEADER: Bytes, Replaces = "http-send-name-header",
    IGNORE_PERSIST: Text, Adds = "ignore-persist",
    LOG_STEPS: Text, Adds = "log-steps",
    MAX_KEEP_ALIVE_QUEUE: Number<u32>, Replaces = "max-keep-alive-queue",
    MAX_SESSION_SRV_CONNS: Number<usize>, Replaces = "max-session-srv-conns",
    METRIC: Text, Adds = "metric",
    OUTLIER_EJECTION: Text, Replaces = "outlier-ejection",
    PANIC_THRESHOLD: Percent, Replaces = "panic-threshold",
    PERSIST_RDP_COOKIE: Bytes, Replaces = "persist rdp-cookie",
    PROXY_GUID: Text, Replaces = "guid",
    PROXY_REQUESTS: Number<u32>, Replaces = "proxy-requests",
    PROXY_RESPONSES: Number<u32>, Replaces = "proxy-responses",
    QUIC_INITIAL: Text, Adds = "quic-initial",
    SERVER_STATE_FILE_NAME: Bytes, Replaces = "server-state-file-name",
    SPILL_THRESHOLD: Percent, Replaces = "spill-threshold",
    SPILL_WHEN_FULL: Switch, Replaces = "spill-when-full",
    SSL_F_USE: Text, Adds = "ssl-f-use",
    STICK_MATCH: Text, Adds = "stick match",
    STICK_ON: Text, Adds = "stick on",
    STICK_STORE_REQUEST: Text, Adds = "stick store-request",
    STICK_STORE_RESPONSE: Text, Adds = "stick store-response",
    STICK_TABLE: Text, Replaces = "stick-table",
    TRANSPARENT: Flag, Replaces = "transparent",
    USE_FCGI_APP: Text, Replaces = "use-fcgi-app",
}

keys! { Options in Options;
    OPTION_ADAPTIVE_LIFO: Flag, Replaces = "option adaptive-lifo",
    OPTION_CHECKCACHE: Flag, Replaces = "option checkcache",
    OPTION_CONTSTATS: Flag, Replaces = "option contstats",
    OPTION_DISABLE_H2_UPGRADE: Flag, Replaces = "option disable-h2-upgrade",
    OPTION_HTTP_DROP_REQUEST_TRAILERS: Flag, Replaces = "option http-drop-request-trailers",
    OPTION_HTTP_DROP_RESPONSE_TRAILERS: Flag, Replaces = "option http-drop-response-trailers",
    OPTION_IDLE_CLOSE_ON_RESPONSE: Flag, Replaces = "option idle-close-on-response",
    OPTION_INDEPENDENT_STREAMS: Flag, Replaces = "option independent-streams",
    OPTION_LITERAL_RULES: Flag, Replaces = "option literal-rules",
    OPTION_SESSION_FAILOVER: Flag, Replaces = "option session-failover",
    OPTION_SOCKET_STATS: Flag, Replaces = "option socket-stats",
    OPTION_TRANSPARENT: Flag, Replaces = "option transparent",
    OPTION_UDP_CHECK: Flag, Replaces = "option udp-check",
    OPTION_WAIT_FOR_SERVER: Flag, Replaces = "option wait-for-server",
}

keys! { Line in Line;
    ALLOW_0RTT: Flag, Replaces = "allow-0rtt",
    ALPN: Text, Replaces = "alpn",
    CA_FILE: Text, Replaces = "ca-file",
    CA_SIGN_FILE: Text, Replaces = "ca-sign-file",
    CA_SIGN_PASS: Bytes, Replaces = "ca-sign-pass",
    CC: Bytes, Replaces = "cc",
    CHECK_ALPN: Text, Replaces = "check-alpn",
    CHECK_POOL_CONN_NAME: Bytes, Replaces = "check-pool-conn-name",
    CHECK_PROTO: Text, Replaces = "check-proto",
    CHECK_REUSE_POOL: Flag, Replaces = "check-reuse-pool",
    CHECK_SEND_PROXY: Flag, Replaces = "check-send-proxy",
    CHECK_SNI: Bytes, Replaces = "check-sni",
    CHECK_SNI_AUTO: Flag, Replaces = "check-sni-auto",
    CHECK_SSL: Flag, Replaces = "check-ssl",
    CURVES: Text, Replaces = "curves",
    DGRAM: Datagrams, Replaces = "dgram",
    GENERATE_CERTIFICATES: Flag, Replaces = "generate-certificates",
    GUID: Text, Replaces = "guid",
    GUID_PREFIX: Text, Replaces = "guid-prefix",
    HASH_KEY: HashKey, Replaces = "hash-key",
    HEALTHCHECK: Text, Replaces = "healthcheck",
    HEALTHCHECK_HASH: Text, Replaces = "healthcheck-hash",
    HTTP_HARDENING: Text, Replaces = "http-hardening",
    IDLE_PING: Time, Replaces = "idle-ping",
    INHERITED_COOKIE_KEY: Bytes, Replaces = "dynamic-cookie-key",
    LOG_BUFSIZE: Size, Replaces = "log-bufsize",
    LOG_PROTO: LogProtocol, Replaces = "log-proto",
    NAMESPACE: Bytes, Replaces = "namespace",
    NON_STICK: Flag, Replaces = "non-stick",
    NO_ALPN: Flag, Replaces = "no-alpn",
    NO_CHECK_REUSE_POOL: Flag, Replaces = "no-check-reuse-pool",
    NO_CHECK_SEND_PROXY: Flag, Replaces = "no-check-send-proxy",
    NO_CHECK_SNI_AUTO: Flag, Replaces = "no-check-sni-auto",
    NO_CHECK_SSL: Flag, Replaces = "no-check-ssl",
    NO_SSL_REUSE: Flag, Replaces = "no-ssl-reuse",
    NO_VERIFYHOST: Flag, Replaces = "no-verifyhost",
    PROTO: Text, Replaces = "proto",
    QUIC_CC_ALGO: Text, Replaces = "quic-cc-algo",
    QUIC_FORCE_RETRY: Flag, Replaces = "quic-force-retry",
    SEND_PROXY_V2_SSL: Flag, Replaces = "send-proxy-v2-ssl",
    SEND_PROXY_V2_SSL_CN: Flag, Replaces = "send-proxy-v2-ssl-cn",
    SNI_AUTO: Flag, Replaces = "sni-auto",
    SSL_REUSE: Flag, Replaces = "ssl-reuse",
    STICK: Flag, Replaces = "stick",
    STRICT_MAXCONN: Flag, Replaces = "strict-maxconn",
    STRICT_SNI: Flag, Replaces = "strict-sni",
    TCP_MD5SIG: Bytes, Replaces = "tcp-md5sig",
    TCP_SS: Text, Replaces = "tcp-ss",
    TCP_UT: Time, Replaces = "tcp-ut",
    TIER: Number<u16>, Replaces = "tier",
    TLS_TICKET_KEYS: Text, Replaces = "tls-ticket-keys",
    VERIFY: Text, Replaces = "verify",
    VERIFYHOST: Text, Replaces = "verifyhost",
    WS: Text, Replaces = "ws",
    ZONE: Zone, Replaces = "zone",
}

keys! { BindOptions in Line;
    CRT: Text, Adds = "crt",
    CRT_LIST: Text, Adds = "crt-list",
    DEFAULT_CRT: Text, Adds = "default-crt",
}

keys! { ServerLine in Line;
    CLIENT_CRT: Text, Replaces = "crt",
    PROXY_V2_OPTIONS: Text, Adds = "proxy-v2-options",
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Class;

    #[test]
    fn every_key_names_a_keyword_of_its_section() {
        let rows = crate::tables::rows();
        let find = |name: &'static str| rows.iter().filter(move |row| row.name == name);
        for (name, _) in Global::KEYWORDS {
            assert!(find(name).any(|row| row.section == "global"), "{name}");
        }
        for (name, _) in Proxy::KEYWORDS.iter().chain(Options::KEYWORDS) {
            assert!(find(name).any(|row| row.section != "global"), "{name}");
        }
        // A configuration cannot contain the derived options.
        let derived = [DGRAM.name, HEALTHCHECK_HASH.name, INHERITED_COOKIE_KEY.name];
        let options = Line::KEYWORDS.iter().chain(BindOptions::KEYWORDS).chain(ServerLine::KEYWORDS);
        for (name, _) in options.filter(|(name, _)| !derived.contains(name)) {
            assert!(find(name).any(|row| matches!(row.class, Class::Bind | Class::Server)), "{name}");
        }
    }
}
