//! Settings for code that has no access to a plan, such as the codecs.
//!
//! Each plan owns a [`Tuning`], which a thread installs when it starts to work for that plan. Engines in one process
//! therefore do not share their settings.

use haproxy_cfg_parser::model::Violations;
use std::cell::Cell;
use std::time::Duration;

/// The values of `global` keywords. `None` selects the default.
#[derive(Clone, Copy, Debug)]
pub struct Tuning {
    /// `acceptable-http-request-violations`.
    pub request_violations: Violations,
    /// `acceptable-http-response-violations`.
    pub response_violations: Violations,
    /// `close-spread-time`, with [`Duration::MAX`] for `infinite`.
    pub close_spread: Option<Duration>,
    /// `h1-accept-payload-with-any-method`.
    pub h1_accepts_any_payload: bool,
    /// `h1-do-not-close-on-insecure-transfer-encoding`.
    pub h1_keeps_insecure: bool,
    /// `tune.h1.be.glitches-threshold`.
    pub h1_server_glitches: Option<u64>,
    /// `tune.h1.fe.glitches-threshold`.
    pub h1_client_glitches: Option<u64>,
    /// `h2-workaround-bogus-websocket-clients`.
    pub h2_hides_websocket: bool,
    /// `tune.h2.max-frame-size`, if it is above the protocol's default after being limited to `tune.bufsize`.
    pub h2_max_frame_size: Option<usize>,
    pub rejects_privileged_ports: bool,
    /// `maxzlibmem`.
    pub compression_megabytes: Option<u64>,
    pub no_memory_trimming: bool,
    /// `pp2-never-send-local`.
    pub pp2_never_sends_local: bool,
    pub cli_max_payload: Option<usize>,
    /// `tune.http.logurilen`.
    pub log_uri_len: Option<usize>,
    pub pipe_size: Option<usize>,
    pub tls_hard_max_record: Option<usize>,
    pub tls_max_record: Option<usize>,
    /// `None` without any `tune.vars.*` limit, so that setting a variable tests only one value.
    pub variables: Option<VariableLimits>,
}

/// The `tune.vars.*` limits, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VariableLimits {
    pub global: Option<u64>,
    pub process: Option<u64>,
    pub session: Option<u64>,
    pub transaction: Option<u64>,
    pub message: Option<u64>,
}

thread_local! {
    static CURRENT: Cell<Tuning> = const { Cell::new(Tuning::DEFAULT) };
}

impl Tuning {
    const DEFAULT: Self = Self {
        request_violations: Violations::ALL,
        response_violations: Violations::ALL,
        close_spread: None,
        h1_accepts_any_payload: false,
        h1_keeps_insecure: false,
        h1_server_glitches: None,
        h1_client_glitches: None,
        h2_hides_websocket: false,
        h2_max_frame_size: None,
        rejects_privileged_ports: false,
        compression_megabytes: None,
        no_memory_trimming: false,
        pp2_never_sends_local: false,
        cli_max_payload: None,
        log_uri_len: None,
        pipe_size: None,
        tls_hard_max_record: None,
        tls_max_record: None,
        variables: None,
    };

    /// Applies these settings to the calling thread.
    pub fn install(&self) {
        CURRENT.set(*self);
    }
}

/// Returns the calling thread's settings. Inlining reduces this to a load of the field that the caller uses.
#[inline(always)]
pub fn current() -> Tuning {
    CURRENT.get()
}
