//! The table of benchmark scenarios.

/// A benchmark workload and its goal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    /// Name that selects the scenario on the command line and labels its results.
    pub(crate) name: &'static str,
    /// Short description of the workload.
    pub(crate) description: &'static str,
    /// Configuration for HAProxy and lb.
    pub(crate) haproxy_cfg: &'static str,
    /// Configuration for nginx, or `None` to leave nginx out.
    pub(crate) nginx_conf: Option<&'static str>,
    /// Variables that are defined for `haproxy_cfg`.
    pub(crate) variables: &'static [&'static str],
    /// Number of traffic threads, for a configuration that uses `$THREADS`.
    pub(crate) threads: u32,
    /// Whether the floor can relay this load.
    pub(crate) has_floor: bool,
    /// Number of HTTP/1 connections that the load generator keeps open.
    pub(crate) connections: u32,
    /// The request's path.
    pub(crate) path: &'static str,
    /// Request header lines in addition to `Host`.
    pub(crate) headers: &'static [&'static str],
    /// Response body size in bytes.
    pub(crate) body: usize,
    /// The load generator.
    pub(crate) client: Client,
    /// Whether clients use TLS.
    pub(crate) tls: bool,
    /// Whether every request must produce a log line.
    pub(crate) logged: bool,
    /// Whether the scenario runs without being selected. No HTTP/2 scenario does, whatever this says.
    pub(crate) is_default: bool,
    /// The metric and the target that lb must meet.
    pub(crate) goal: Goal,
}

/// A scenario's load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    /// wrk over HTTP/1.
    Wrk,
    /// h2load over HTTP/2, with `each` concurrent streams per connection.
    Streams { connections: u32, each: u32 },
    /// h2load downloading or uploading one body of [`HUGE`] bytes.
    Huge { sends: bool },
}

impl Scenario {
    /// Returns whether clients use HTTP/2. Such scenarios only run when selected explicitly.
    pub(crate) fn is_http2(&self) -> bool {
        self.client != Client::Wrk
    }

    /// Returns the number of connections to open and leave idle.
    pub(crate) fn idle_connections(&self) -> u32 {
        if self.tls { IDLE_CONNECTIONS.1 } else { IDLE_CONNECTIONS.0 }
    }
}

/// A scenario's metric and lb's upper bound for it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    /// Upper bound on lb's CPU time per request, divided by that of the proxy it is compared with.
    CpuRatio(f64),
    /// Maximum growth of resident memory per idle connection, in bytes.
    IdleBytes(f64),
    /// Latency at this share of the slowest proxy's peak throughput. It is only reported.
    Latency(f64),
    /// Throughput with two threads, divided by that with one. It is only reported.
    Scaling,
}

/// Factor by which a result may exceed its goal before the run fails, since measurements on shared
/// machines are noisy.
pub(crate) const TOLERANCE: f64 = 1.25;

/// Default number of connections that the load generator keeps open.
const CONNECTIONS: u32 = 64;

/// Number of idle connections to open: 5,000 in clear text, 1,000 with TLS. A TLS handshake takes about 1
/// ms on each side. With more connections, the first would time out before the last was open.
const IDLE_CONNECTIONS: (u32, u32) = (5000, 1000);

/// Size of the large response body, in bytes.
pub(crate) const LARGE: usize = 100 * 1024;

/// Size of the cached response body, in bytes.
pub(crate) const CACHED: usize = 10 * 1024;

/// Size of the HTML page, in bytes.
pub(crate) const PAGE: usize = 30 * 1024;

/// Size of the body in the upload and download scenarios, in bytes.
pub(crate) const HUGE: u64 = 1 << 30;

/// The default values of all scenarios.
const PLAIN: Scenario = Scenario {
    name: "plain",
    description: "64 keep-alive connections, 61-byte body, all timeouts, no log",
    haproxy_cfg: include_str!("plain.cfg"),
    nginx_conf: Some(include_str!("plain.conf")),
    variables: &[],
    threads: 1,
    has_floor: false,
    connections: CONNECTIONS,
    path: "/",
    headers: &[],
    body: 61,
    client: Client::Wrk,
    tls: false,
    logged: false,
    is_default: true,
    goal: Goal::CpuRatio(0.95),
};

const TLS: Scenario = Scenario {
    name: "tls",
    description: "TLS 1.3 for clients, 64 keep-alive connections, 61-byte body",
    haproxy_cfg: include_str!("tls.cfg"),
    nginx_conf: Some(include_str!("tls.conf")),
    tls: true,
    goal: Goal::CpuRatio(0.85),
    ..PLAIN
};

const ONE_STREAM: Client = Client::Streams { connections: CONNECTIONS, each: 1 };

/// HTTP/2 requests that the proxy responds to itself, without a server.
const H2_OWN: Scenario = Scenario {
    name: "h2-own",
    description: "HTTP/2, 8 connections with 100 streams each, 61-byte body returned by the proxy",
    haproxy_cfg: include_str!("h2.cfg"),
    nginx_conf: None,
    path: "/own",
    client: Client::Streams { connections: 8, each: 100 },
    goal: Goal::CpuRatio(0.75),
    ..PLAIN
};

const H2_OWN_ONE: Scenario = Scenario {
    name: "h2-own-one",
    description: "h2-own with 64 connections of one stream each",
    client: ONE_STREAM,
    goal: Goal::CpuRatio(0.9),
    ..H2_OWN
};

/// HTTP/2 requests forwarded to the HTTP/1 backend.
const H2: Scenario = Scenario {
    name: "h2",
    description: "HTTP/2, 8 connections with 100 streams each, to an HTTP/1 server",
    path: "/",
    goal: Goal::CpuRatio(0.8),
    ..H2_OWN
};

const H2_ONE: Scenario = Scenario {
    name: "h2-one",
    description: "h2 with 64 connections of one stream each",
    client: ONE_STREAM,
    goal: Goal::CpuRatio(0.9),
    ..H2
};

/// All scenarios, in output order.
pub(crate) const ALL: [Scenario; 29] = [
    Scenario { has_floor: true, ..PLAIN },
    Scenario {
        name: "plain-1000",
        description: "plain with 1,000 connections",
        has_floor: true,
        connections: 1000,
        ..PLAIN
    },
    Scenario {
        name: "latency",
        description: "plain under open-loop load, at 70 % of the slowest proxy's peak",
        goal: Goal::Latency(0.7),
        ..PLAIN
    },
    Scenario {
        name: "threads",
        description: "throughput of plain with two threads and with one",
        nginx_conf: None,
        goal: Goal::Scaling,
        ..PLAIN
    },
    Scenario {
        name: "logged",
        description: "httplog to udp, 10 ACLs with rules on them, 61-byte body",
        haproxy_cfg: include_str!("logged.cfg"),
        nginx_conf: Some(include_str!("logged.conf")),
        path: "/api/orders/17?full=1",
        headers: &[
            "Host: shop.example.org",
            "User-Agent: Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0",
            "Accept: application/json",
            "Cookie: theme=dark; session=8f2b6c1d",
        ],
        logged: true,
        goal: Goal::CpuRatio(1.0),
        ..PLAIN
    },
    Scenario {
        name: "large",
        description: "64 keep-alive connections, 100 KB body",
        path: "/large",
        body: LARGE,
        goal: Goal::CpuRatio(0.9),
        ..PLAIN
    },
    Scenario {
        name: "gzip",
        description: "64 keep-alive connections, 30 KB of HTML compressed by the proxy",
        variables: &["GZIP"],
        path: "/page.html",
        headers: &["Accept-Encoding: gzip"],
        body: PAGE,
        goal: Goal::CpuRatio(0.9),
        ..PLAIN
    },
    Scenario {
        name: "cache",
        description: "64 keep-alive connections, 10 KB body from the cache",
        haproxy_cfg: include_str!("cache.cfg"),
        nginx_conf: None,
        path: "/cached",
        body: CACHED,
        is_default: false,
        goal: Goal::CpuRatio(0.7),
        ..PLAIN
    },
    Scenario {
        name: "connections",
        description: "a new connection per request, 61-byte body",
        headers: &["Connection: close"],
        goal: Goal::CpuRatio(0.9),
        ..PLAIN
    },
    Scenario {
        name: "reuse",
        description: "connections with http-reuse always",
        variables: &["REUSE"],
        headers: &["Connection: close"],
        goal: Goal::CpuRatio(0.9),
        ..PLAIN
    },
    Scenario {
        name: "tcp-small",
        has_floor: true,
        description: "mode tcp (nginx: http), 64 connections, alternating small requests and 61-byte bodies",
        haproxy_cfg: include_str!("tcp.cfg"),
        goal: Goal::CpuRatio(1.0),
        ..PLAIN
    },
    Scenario {
        name: "tcp-large",
        description: "mode tcp (nginx: http), 64 connections, 100 KB bodies, copied",
        haproxy_cfg: include_str!("tcp.cfg"),
        path: "/large",
        body: LARGE,
        goal: Goal::CpuRatio(1.0),
        ..PLAIN
    },
    Scenario {
        name: "tcp-splice",
        description: "mode tcp (nginx: http), 64 connections, 100 KB bodies, option splice-auto",
        haproxy_cfg: include_str!("tcp_splice.cfg"),
        path: "/large",
        body: LARGE,
        goal: Goal::CpuRatio(1.0),
        ..PLAIN
    },
    Scenario {
        name: "idle",
        description: "5,000 idle keep-alive connections after one request each",
        goal: Goal::IdleBytes(2048.0),
        ..PLAIN
    },
    TLS,
    Scenario { name: "tls-large", description: "tls with a 100 KB body", path: "/large", body: LARGE, ..TLS },
    Scenario {
        name: "tls-handshakes",
        description: "a new connection with a full handshake (P-256) per request, 61-byte body",
        headers: &["Connection: close"],
        goal: Goal::CpuRatio(1.0),
        ..TLS
    },
    Scenario {
        name: "tls-idle",
        description: "1,000 idle keep-alive connections over TLS after one request each",
        goal: Goal::IdleBytes(24.0 * 1024.0),
        ..TLS
    },
    H2_OWN,
    H2_OWN_ONE,
    H2,
    H2_ONE,
    Scenario { name: "h2-tls-own", description: "h2-own over TLS", tls: true, ..H2_OWN },
    Scenario { name: "h2-tls-own-one", description: "h2-own-one over TLS", tls: true, ..H2_OWN_ONE },
    Scenario { name: "h2-tls", description: "h2 over TLS", tls: true, ..H2 },
    Scenario { name: "h2-tls-one", description: "h2-one over TLS", tls: true, ..H2_ONE },
    Scenario {
        name: "h2-idle",
        description: "5,000 idle HTTP/2 connections after one request each",
        // Use only one stream for the warm-up. Many streams would leave memory behind that the proxy frees
        // later, which would make the idle connections look cheaper than they are.
        client: Client::Streams { connections: 1, each: 1 },
        goal: Goal::IdleBytes(3072.0),
        ..H2
    },
    Scenario {
        name: "h2-download",
        description: "1 GB HTTP/2 download from an HTTP/1 server",
        path: "/huge",
        client: Client::Huge { sends: false },
        goal: Goal::CpuRatio(1.0),
        ..H2
    },
    Scenario {
        name: "h2-upload",
        description: "1 GB HTTP/2 upload to an HTTP/1 server",
        client: Client::Huge { sends: true },
        goal: Goal::CpuRatio(1.0),
        ..H2
    },
];
