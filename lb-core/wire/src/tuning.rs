//! Process-wide settings that code without access to the configuration reads, such as the codecs.

use haproxy_cfg_parser::model::Global;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The current value of one `global` keyword. It is 0 if the keyword is absent, and 1 for a flag that is set.
#[derive(Debug)]
pub struct Setting {
    keyword: &'static str,
    value: AtomicU64,
    /// The value in the configuration, which differs from `value` after a runtime API command.
    configured: AtomicU64,
}

impl Setting {
    const fn new(keyword: &'static str) -> Self {
        Self { keyword, value: AtomicU64::new(0), configured: AtomicU64::new(0) }
    }

    /// Overrides the value until a reload changes the keyword.
    pub fn set(&self, value: u64) {
        self.value.store(value, Relaxed);
    }

    /// Returns the value in the configuration.
    #[doc(hidden)]
    pub fn configured(&self) -> u64 {
        self.configured.load(Relaxed)
    }

    /// Returns the value, or `None` if it is 0.
    #[inline]
    pub fn get(&self) -> Option<u64> {
        Some(self.value.load(Relaxed)).filter(|value| *value != 0)
    }

    /// Returns whether the keyword is in effect.
    #[inline]
    pub fn is_set(&self) -> bool {
        self.get().is_some()
    }

    /// Returns the value as a size, or `default` if it is 0.
    #[inline]
    pub fn size_or(&self, default: usize) -> usize {
        self.get().and_then(|value| usize::try_from(value).ok()).unwrap_or(default)
    }
}

macro_rules! settings {
    ($($name:ident = $keyword:literal,)*) => {
        $(
            #[doc = concat!("`", $keyword, "`")]
            pub static $name: Setting = Setting::new($keyword);
        )*
        static ALL: &[&Setting] = &[$(&$name),*];
    };
}

settings! {
    CLOSE_SPREAD_MILLIS = "close-spread-time",
    H1_ACCEPTS_ANY_PAYLOAD = "h1-accept-payload-with-any-method",
    H1_KEEPS_INSECURE = "h1-do-not-close-on-insecure-transfer-encoding",
    H2_HIDES_WEBSOCKET = "h2-workaround-bogus-websocket-clients",
    REJECTS_PRIVILEGED_PORTS = "harden.reject-privileged-ports.tcp",
    COMPRESSION_RATE = "maxcomprate",
    COMPRESSION_MEGABYTES = "maxzlibmem",
    NO_MEMORY_TRIMMING = "no-memory-trimming",
    PP2_NEVER_SENDS_LOCAL = "pp2-never-send-local",
    CLI_MAX_PAYLOAD = "tune.cli.max-payload-size",
    H1_SERVER_GLITCHES = "tune.h1.be.glitches-threshold",
    H1_CLIENT_GLITCHES = "tune.h1.fe.glitches-threshold",
    LOG_URI_LEN = "tune.http.logurilen",
    PIPE_SIZE = "tune.pipesize",
    TLS_HARD_MAX_RECORD = "tune.ssl.hard-maxrecord",
    TLS_MAX_RECORD = "tune.ssl.maxrecord",
    VARS_GLOBAL_SIZE = "tune.vars.global-max-size",
    VARS_PROC_SIZE = "tune.vars.proc-max-size",
    VARS_REQRES_SIZE = "tune.vars.reqres-max-size",
    VARS_SESS_SIZE = "tune.vars.sess-max-size",
    VARS_TXN_SIZE = "tune.vars.txn-max-size",
}

/// Set if any `tune.vars.*` limit is, so that setting a variable tests only one value.
pub static VARS_ARE_LIMITED: Setting = Setting::new("");

/// `tune.h2.max-frame-size`, if it is above the protocol's default after being limited to `tune.bufsize`.
pub static H2_MAX_FRAME_SIZE: Setting = Setting::new("");

/// Makes the settings of `global` current. Called at start-up and on each reload.
pub fn apply(global: &Global) {
    for setting in ALL {
        let value = match global.setting(setting.keyword) {
            None | Some("off") => None,
            Some("" | "on") => Some(1),
            Some("infinite") => Some(u64::MAX),
            Some(time) if setting.keyword.ends_with("-time") => {
                haproxy_cfg_parser::parse_time(time).map(crate::clock::whole_millis)
            }
            Some(size) => haproxy_cfg_parser::parse_size(size),
        };
        let value = value.unwrap_or(0);
        if setting.configured.swap(value, Relaxed) != value {
            setting.set(value);
        }
    }
    let is_limited = ALL.iter().any(|setting| setting.keyword.starts_with("tune.vars.") && setting.is_set());
    VARS_ARE_LIMITED.set(is_limited.into());
    // A whole frame and its 9-byte header must fit in a read buffer of 64 KiB.
    let room = global.tune.bufsize.unwrap_or(0).min((64 << 10) - 9) as u64;
    let frame_size = global.size("tune.h2.max-frame-size").map(|size| size.min(room));
    H2_MAX_FRAME_SIZE.set(frame_size.filter(|size| *size > 16_384).unwrap_or(0));
}
