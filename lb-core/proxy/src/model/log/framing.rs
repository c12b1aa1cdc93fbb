//! Syslog message headers (HAProxy manual 4.2, the `format` option of `log`).

use super::logger::Identity;
use crate::base::log::date::{self, DateFormat};
use haproxy_cfg_parser::model::LogFraming;
use lb_wire::process;
use std::time::SystemTime;

/// Appends the header for a message of the given facility and level to `out`.
pub(super) fn header(framing: LogFraming, facility: u8, level: u8, identity: &Identity, out: &mut Vec<u8>) {
    // RFC 5424 6.2.1.
    let priority = u32::from(facility) * 8 + u32::from(level);
    match framing {
        LogFraming::Raw => {}
        LogFraming::Priority => write_priority(priority, out),
        LogFraming::Short => write_priority(level.into(), out),
        LogFraming::Timed => {
            write_priority(level.into(), out);
            write_precise_date(out);
            out.push(b' ');
        }
        LogFraming::Iso => {
            write_precise_date(out);
            out.push(b' ');
        }
        LogFraming::Local | LogFraming::Rfc3164 => {
            write_priority(priority, out);
            let (second, _) = date::split(SystemTime::now());
            date::push(second, DateFormat::Syslog, out);
            out.push(b' ');
            if framing == LogFraming::Rfc3164 {
                out.extend_from_slice(identity.hostname.as_deref().unwrap_or(b"localhost"));
                out.push(b' ');
            }
            out.extend_from_slice(identity.tag.as_bytes());
            out.push(b'[');
            out.extend_from_slice(itoa::Buffer::new().format(process::facts().pid).as_bytes());
            out.extend_from_slice(b"]: ");
        }
        LogFraming::Rfc5424 => {
            write_priority(priority, out);
            out.extend_from_slice(b"1 ");
            write_precise_date(out);
            for field in [identity.hostname.as_deref().unwrap_or(b"-"), identity.tag.as_bytes()] {
                out.push(b' ');
                out.extend_from_slice(field);
            }
            out.push(b' ');
            out.extend_from_slice(itoa::Buffer::new().format(process::facts().pid).as_bytes());
            // No message ID and no structured data.
            out.extend_from_slice(b" - - ");
        }
    }
}

fn write_priority(value: u32, out: &mut Vec<u8>) {
    out.push(b'<');
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
    out.push(b'>');
}

fn write_precise_date(out: &mut Vec<u8>) {
    let (second, micros) = date::split(SystemTime::now());
    date::push(second, DateFormat::Iso, out);
    out.push(b'.');
    date::push_padded(micros, 6, out);
    date::push(second, DateFormat::Offset, out);
}
