//! Compiles the `global` settings that the codecs and other low-level code read.

use haproxy_cfg_parser::model::Global;
use haproxy_cfg_parser::setting;
use lb_wire::tuning::{Tuning, VariableLimits};

/// HTTP/2's initial `SETTINGS_MAX_FRAME_SIZE` (RFC 9113 6.5.2).
const DEFAULT_FRAME_SIZE: usize = 16_384;
/// A whole frame and its 9-byte header must fit in a read buffer of 64 KiB.
const MAX_FRAME_SIZE: usize = (64 << 10) - 9;

pub(super) fn compile(global: &Global) -> Tuning {
    let size = |key| usize::try_from(global.nonzero(key)?).ok();
    let frame_room = global.tune.bufsize.unwrap_or(0).min(MAX_FRAME_SIZE);
    let variables = VariableLimits {
        global: global.nonzero(setting::VARS_GLOBAL_MAX_SIZE),
        process: global.nonzero(setting::VARS_PROC_MAX_SIZE),
        session: global.nonzero(setting::VARS_SESS_MAX_SIZE),
        transaction: global.nonzero(setting::VARS_TXN_MAX_SIZE),
        message: global.nonzero(setting::VARS_REQRES_MAX_SIZE),
    };
    Tuning {
        request_violations: global.acceptable_violations(setting::ACCEPTABLE_HTTP_REQUEST_VIOLATIONS),
        response_violations: global.acceptable_violations(setting::ACCEPTABLE_HTTP_RESPONSE_VIOLATIONS),
        close_spread: global.get(setting::CLOSE_SPREAD_TIME).filter(|time| !time.is_zero()),
        h1_accepts_any_payload: global.has(setting::H1_ACCEPT_PAYLOAD_WITH_ANY_METHOD),
        h1_keeps_insecure: global.has(setting::H1_DO_NOT_CLOSE_ON_INSECURE_TRANSFER_ENCODING),
        h1_server_glitches: global.nonzero(setting::H1_BE_GLITCHES_THRESHOLD),
        h1_client_glitches: global.nonzero(setting::H1_FE_GLITCHES_THRESHOLD),
        h2_hides_websocket: global.has(setting::H2_WORKAROUND_BOGUS_WEBSOCKET_CLIENTS),
        h2_max_frame_size: size(setting::H2_MAX_FRAME_SIZE)
            .map(|size| size.min(frame_room))
            .filter(|size| *size > DEFAULT_FRAME_SIZE),
        rejects_privileged_ports: global.get(setting::HARDEN_REJECT_PRIVILEGED_PORTS_TCP) == Some(true),
        compression_megabytes: global.nonzero(setting::MAXZLIBMEM),
        no_memory_trimming: global.has(setting::NO_MEMORY_TRIMMING),
        pp2_never_sends_local: global.has(setting::PP2_NEVER_SEND_LOCAL),
        cli_max_payload: size(setting::CLI_MAX_PAYLOAD_SIZE),
        log_uri_len: size(setting::HTTP_LOGURILEN),
        pipe_size: size(setting::PIPESIZE),
        tls_hard_max_record: size(setting::SSL_HARD_MAXRECORD),
        tls_max_record: size(setting::SSL_MAXRECORD),
        variables: Some(variables).filter(|limits| *limits != VariableLimits::default()),
    }
}
