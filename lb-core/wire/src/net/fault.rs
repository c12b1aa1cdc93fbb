//! Connection errors with HAProxy's codes and messages (`fc_err`, `fc_err_str`, `bc_err`).

/// One of HAProxy's predefined connection errors.
#[derive(Debug, PartialEq, Eq)]
pub struct Fault {
    /// Numeric error code.
    pub code: u8,
    /// Error message, as logged.
    pub text: &'static str,
}

impl Fault {
    /// Returns HAProxy's symbolic name for the error code (`fc_err_name`).
    pub fn name(&self) -> &'static str {
        usize::from(self.code).checked_sub(1).and_then(|at| NAMES.get(at)).unwrap_or(&"")
    }
}

/// Symbolic names of the error codes, starting at code 1.
const NAMES: [&str; 42] = [
    "CONF_FDLIM",
    "PROC_FDLIM",
    "SYS_FDLIM",
    "SYS_MEMLIM",
    "NOPROTO",
    "SOCK_ERR",
    "PORT_RANGE",
    "CANT_BIND",
    "FREE_PORTS",
    "ADDR_INUSE",
    "PRX_EMPTY",
    "PRX_ABORT",
    "PRX_TIMEOUT",
    "PRX_TRUNCATED",
    "PRX_NOT_HDR",
    "PRX_BAD_HDR",
    "PRX_BAD_PROTO",
    "CIP_EMPTY",
    "CIP_ABORT",
    "CIP_TIMEOUT",
    "CIP_TRUNCATED",
    "CIP_BAD_MAGIC",
    "CIP_BAD_PROTO",
    "SSL_EMPTY",
    "SSL_ABORT",
    "SSL_TIMEOUT",
    "SSL_TOO_MANY",
    "SSL_NO_MEM",
    "SSL_RENEG",
    "SSL_CA_FAIL",
    "SSL_CRT_FAIL",
    "SSL_MISMATCH",
    "SSL_MISMATCH_SNI",
    "SSL_HANDSHAKE",
    "SSL_HANDSHAKE_HB",
    "SSL_KILLED_HB",
    "SSL_NO_TARGET",
    "SSL_EARLY_FAILED",
    "SOCKS4_SEND",
    "SOCKS4_RECV",
    "SOCKS4_DENY",
    "SOCKS4_ABORT",
];

#[cfg(test)]
mod tests {
    use super::Fault;

    #[test]
    fn codes_have_names() {
        let name = |code| Fault { code, text: "" }.name();
        assert_eq!(
            (name(0), name(1), name(34), name(42), name(43)),
            ("", "CONF_FDLIM", "SSL_HANDSHAKE", "SOCKS4_ABORT", "")
        );
    }
}
