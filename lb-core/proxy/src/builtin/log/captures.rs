//! Logging of captured headers, either as `{a|b}` or as a space-separated list.

use crate::model::log::render::{CAPTURE_ESCAPES, Render, quoted};
use haproxy_cfg_parser::model::FormatFlags;

type Captures = [Option<Vec<u8>>];

/// Writes `%hr` or `%hs`. Returns false if the frontend captures no headers.
pub(super) fn write_braced(
    render: &Render<'_>,
    slots: usize,
    captures: &Captures,
    out: &mut Vec<u8>,
) -> bool {
    if slots == 0 {
        return false;
    }
    quoted(render.flags.quote, out, |out| {
        out.push(b'{');
        for index in 0..slots {
            if index > 0 {
                out.push(b'|');
            }
            if let Some(Some(value)) = captures.get(index)
                && !value.is_empty()
            {
                let flags = FormatFlags { quote: false, ..render.flags };
                Render { flags, ..*render }.encoded(value, &CAPTURE_ESCAPES, out);
            }
        }
        out.push(b'}');
    });
    true
}

/// Returns the captures of `%hrl` or `%hsl` as separate strings.
pub(super) fn to_strings(slots: usize, captures: &Captures) -> Vec<Vec<u8>> {
    let text = |index: usize| match captures.get(index) {
        Some(Some(value)) if !value.is_empty() => {
            let mut out = Vec::with_capacity(value.len());
            CAPTURE_ESCAPES.push(value, &mut out);
            out
        }
        _ => b"-".to_vec(),
    };
    (0..slots).map(text).collect()
}

/// Writes `%hrl` or `%hsl`. Returns false if the frontend captures no headers.
pub(super) fn write_list(render: &Render<'_>, slots: usize, captures: &Captures, out: &mut Vec<u8>) -> bool {
    for index in 0..slots {
        if index > 0 {
            out.push(b' ');
        }
        match captures.get(index) {
            Some(Some(value)) if value.is_empty() => render.empty(out),
            Some(Some(value)) => render.encoded(value, &CAPTURE_ESCAPES, out),
            _ => out.extend_from_slice(if render.flags.quote { b"\"\"" } else { b"-" }),
        }
    }
    slots > 0
}
