//! The HAProxy version that lb is compatible with, and this build's features.

/// HAProxy version whose behaviour lb follows; `version_atleast()` compares against it.
pub(crate) const COMPATIBLE: &str = "3.5.0";

/// HAProxy release branch of [`COMPATIBLE`].
pub(crate) const BRANCH: &str = "3.5";

/// Full version string. Tools parse the HAProxy version before the first dash; lb's own version
/// follows.
pub(crate) const VERSION: &str = concat!("3.5.0-lb-", env!("CARGO_PKG_VERSION"));

/// Date of this version: that of its release, or of its latest changes until then.
pub(crate) const DATE: &str = "2026/12/29";

/// A HAProxy build feature (`feature()`, HAProxy manual section 2.4) and whether lb provides it.
pub(crate) struct Feature {
    pub(crate) name: &'static str,
    pub(crate) is_on: fn() -> bool,
}

const fn yes(name: &'static str) -> Feature {
    Feature { name, is_on: || true }
}

const fn no(name: &'static str) -> Feature {
    Feature { name, is_on: || false }
}

/// Build features in the order of `-vv`. A feature is enabled only if lb supports it completely.
pub(crate) const FEATURES: &[Feature] = &[
    no("51DEGREES"),
    yes("ACCEPT4"),
    yes("ACME"),
    no("BACKTRACE"),
    yes("CLUSTER"),
    yes("CPU_AFFINITY"),
    yes("CRYPT_H"),
    no("DEVICEATLAS"),
    no("DL"),
    no("ENGINE"),
    yes("EPOLL"),
    no("EVPORTS"),
    yes("FCGI"),
    yes("GETADDRINFO"),
    yes("H2"),
    yes("HAVE_TCP_MD5SIG"),
    yes("HAVE_WORKING_TCP_MD5SIG"),
    no("KQUEUE"),
    yes("LIBCRYPT"),
    yes("LINUX_CAP"),
    yes("LINUX_SPLICE"),
    yes("LINUX_TPROXY"),
    yes("LUA"),
    no("NETFILTER"),
    yes("NS"),
    yes("OPENSSL"),
    Feature { name: "OPENSSL_AWSLC", is_on: || lb_tls::AWS_LC_API_VERSION.is_some() },
    no("OT"),
    no("PCRE"),
    yes("PCRE2"),
    yes("PCRE2_JIT"),
    no("PCRE_JIT"),
    yes("PINGORA"),
    no("POLL"),
    yes("PRCTL"),
    no("PROCCTL"),
    yes("PROMEX"),
    Feature { name: "QUIC", is_on: lb_tls::quic::is_available },
    no("RT"),
    yes("SLZ"),
    yes("SPOE"),
    yes("SSL"),
    yes("SYSTEMD"),
    yes("TFO"),
    yes("THREAD"),
    yes("TPROXY"),
    no("WURFL"),
    yes("ZLIB"),
];

/// Returns the names for which `feature()` is true.
pub(crate) fn features() -> impl Iterator<Item = &'static str> {
    FEATURES.iter().filter(|feature| (feature.is_on)()).map(|feature| feature.name)
}
