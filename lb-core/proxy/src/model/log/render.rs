//! Low-level formatting of log fields: quoting, escaping and hexadecimal numbers.

use super::timers::Timers;
use crate::base::sample::value::write_ipv4;
use crate::model::exchange::Exchange;
use haproxy_cfg_parser::model::FormatFlags;
use std::cell::OnceCell;
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

/// Context for rendering a log-format alias.
#[derive(Clone, Copy)]
pub(crate) struct Render<'a> {
    pub(crate) exchange: &'a Exchange,
    /// The time up to which running timers are measured. With `None`, the clock is read when a timer is needed.
    pub(crate) now: Option<Instant>,
    /// Computed on first use, because most formats in rules show no timer.
    pub(crate) timers: &'a OnceCell<Timers>,
    pub(crate) flags: FormatFlags,
}

impl Render<'_> {
    #[inline]
    pub(crate) fn timers(&self) -> &Timers {
        self.timers.get_or_init(|| Timers::new(&self.exchange.times, self.now.unwrap_or_else(Instant::now)))
    }

    /// Writes text, quoted and escaped according to the flags. Empty text becomes `""` or `-`.
    #[inline]
    pub(crate) fn text(&self, text: &[u8], out: &mut Vec<u8>) {
        write_text(text, self.flags, out);
    }

    /// Writes text with control characters and the bytes in `escapes` encoded as `#XX`, quoted
    /// according to the flags.
    #[inline]
    pub(crate) fn encoded(&self, text: &[u8], escapes: &Escapes, out: &mut Vec<u8>) {
        if text.is_empty() {
            self.text(text, out);
        } else if self.flags.escape {
            let mut escaped = Vec::with_capacity(text.len());
            escapes.push(text, &mut escaped);
            write_text(&escaped, self.flags, out);
        } else {
            quoted(self.flags.quote, out, |out| escapes.push(text, out));
        }
    }

    /// Like [`Self::text`], for a client's or server's text. Encodes its control characters as `#XX`.
    pub(crate) fn untrusted(&self, text: &[u8], out: &mut Vec<u8>) {
        write_untrusted(text, self.flags, out);
    }

    /// Writes a value that is present but empty, so it is not shown as `-`.
    pub(crate) fn empty(&self, out: &mut Vec<u8>) {
        quoted(self.flags.quote, out, |_| {});
    }

    /// Writes a decimal number.
    #[inline]
    pub(crate) fn number(&self, value: impl itoa::Integer, out: &mut Vec<u8>) {
        out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes a number in decimal or, with `+X`, as at least `width` hexadecimal digits.
    pub(crate) fn number_or_hex(&self, value: u32, width: usize, out: &mut Vec<u8>) {
        if self.flags.hex {
            out.extend_from_slice(format!("{value:0width$X}").as_bytes());
        } else {
            self.number(value, out);
        }
    }

    /// Writes the IP of a socket address, or a missing value for `None`.
    pub(crate) fn ip(&self, address: Option<SocketAddr>, out: &mut Vec<u8>) {
        use std::io::Write as _;
        let Some(address) = address else {
            self.text(b"", out);
            return;
        };

        match address.ip() {
            IpAddr::V4(ip) if self.flags.hex => {
                out.extend_from_slice(format!("{:08X}", u32::from(ip)).as_bytes());
            }
            IpAddr::V6(ip) if self.flags.hex => {
                out.extend_from_slice(format!("{:032X}", u128::from(ip)).as_bytes());
            }
            IpAddr::V4(ip) => quoted(self.flags.quote, out, |out| write_ipv4(ip, out)),
            IpAddr::V6(ip) => quoted(self.flags.quote, out, |out| {
                // This is the usual client of a dual-stack listener, so it also avoids `core::fmt`.
                if let Some(ipv4) = ip.to_ipv4_mapped() {
                    out.extend_from_slice(b"::ffff:");
                    write_ipv4(ipv4, out);
                    return;
                }
                // Writing to a vector cannot fail.
                let _ = write!(out, "{ip}");
            }),
        }
    }

    /// Writes the port of a socket address, or a missing value for `None`.
    pub(crate) fn port(&self, address: Option<SocketAddr>, out: &mut Vec<u8>) {
        match address {
            Some(address) => self.number_or_hex(address.port().into(), 4, out),
            None => self.text(b"", out),
        }
    }
}

/// Writes text, quoted and escaped according to `flags`. See [`Render::text`].
#[inline]
pub(super) fn write_text(text: &[u8], flags: FormatFlags, out: &mut Vec<u8>) {
    if text.is_empty() {
        out.extend_from_slice(match flags {
            FormatFlags { quote: true, .. } => b"\"\"",
            FormatFlags { mandatory: true, .. } => b"-",
            _ => b"",
        });
        return;
    }

    quoted(flags.quote, out, |out| {
        if flags.escape {
            for byte in text {
                if matches!(byte, b'"' | b'\\' | b']') {
                    out.push(b'\\');
                }
                out.push(*byte);
            }
        } else {
            out.extend_from_slice(text);
        }
    });
}

/// See [`Render::untrusted`].
pub(super) fn write_untrusted(text: &[u8], flags: FormatFlags, out: &mut Vec<u8>) {
    if !CONTROL_ESCAPES.matches_any(text) {
        write_text(text, flags, out);
        return;
    }
    let mut encoded = Vec::new();
    CONTROL_ESCAPES.push(text, &mut encoded);
    write_text(&encoded, flags, out);
}

#[inline]
pub(crate) fn quoted(quote: bool, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    if quote {
        out.push(b'"');
    }
    write(out);
    if quote {
        out.push(b'"');
    }
}

/// Set of bytes to encode as a marker character followed by two hexadecimal digits.
pub(crate) struct Escapes {
    marker: u8,
    set: [bool; 256],
}

impl Escapes {
    /// Creates a set of the control characters, the `extra` bytes and, with `non_ascii`, all bytes above 127.
    const fn new(marker: u8, non_ascii: bool, extra: &[u8]) -> Self {
        let mut set = [false; 256];
        let mut byte = 0;
        while byte < 256 {
            set[byte] = byte < 32 || byte == 127 || (non_ascii && byte > 127);
            byte += 1;
        }
        let mut index = 0;
        while index < extra.len() {
            set[extra[index] as usize] = true;
            index += 1;
        }
        Self { marker, set }
    }

    /// Removes the tab character from the set.
    const fn allowing_tab(mut self) -> Self {
        self.set[b'\t' as usize] = false;
        self
    }

    #[inline]
    fn matches_any(&self, text: &[u8]) -> bool {
        text.iter().any(|byte| self.set[usize::from(*byte)])
    }

    #[inline]
    pub(crate) fn push(&self, text: &[u8], out: &mut Vec<u8>) {
        const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
        if !self.matches_any(text) {
            out.extend_from_slice(text);
            return;
        }

        for byte in text {
            if self.set[usize::from(*byte)] {
                out.extend_from_slice(&[
                    self.marker,
                    DIGITS[usize::from(byte >> 4)],
                    DIGITS[usize::from(byte & 15)],
                ]);
            } else {
                out.push(*byte);
            }
        }
    }
}

/// Bytes that could start another log line, or control the terminal of its reader.
static CONTROL_ESCAPES: Escapes = Escapes::new(b'#', false, b"").allowing_tab();
/// Bytes to escape in request lines.
pub(crate) static REQUEST_LINE_ESCAPES: Escapes = Escapes::new(b'#', true, b"\"#");
/// Bytes to escape in captured headers.
pub(crate) static CAPTURE_ESCAPES: Escapes = Escapes::new(b'#', true, b"\"#{|}");
/// Bytes to escape in expression values inserted into HTTP headers and bodies.
pub(crate) static HTTP_ESCAPES: Escapes = Escapes::new(b'%', false, b"").allowing_tab();
/// Like [`HTTP_ESCAPES`], for a value that must not end a request target.
pub(crate) static TARGET_ESCAPES: Escapes = Escapes::new(b'%', false, b"#").allowing_tab();
/// Like [`TARGET_ESCAPES`], for a value that must not end the path either.
pub(crate) static PATH_ESCAPES: Escapes = Escapes::new(b'%', false, b"#?").allowing_tab();
