//! Unique request IDs (`unique-id-format`, HAProxy manual 8.2.6), generated on first use.

use crate::model::exchange::Exchange;

/// Returns the exchange's unique ID, rendering and caching the frontend's `unique-id-format` on
/// first use. Returns `None` if no format is configured.
///
/// The ID is used by `unique-id-header`, `%ID` and the `unique-id` fetch.
pub(crate) fn unique_id(exchange: &Exchange) -> Option<&[u8]> {
    if let Some(id) = exchange.unique_id.get() {
        return Some(id);
    }

    let (format, _) = exchange.frontend.unique_id.as_ref()?;
    // This cannot recurse: `compile` rejects a format that references the ID.
    let id = format.text(exchange);
    Some(exchange.unique_id.get_or_init(|| id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{exchange, frontend, http_frontend};

    #[test]
    fn id_is_generated_once() {
        let head = b"GET / HTTP/1.1\r\nhost: h\r\nin: x\r\n\r\n";
        let mut exchange = exchange(http_frontend(" unique-id-format ID-%[req.hdr(in)]-%ci"), head);
        assert_eq!(unique_id(&exchange), Some(&b"ID-x-127.0.0.1"[..]));
        exchange.request.headers.clear();
        assert_eq!(unique_id(&exchange), Some(&b"ID-x-127.0.0.1"[..]));
    }

    #[test]
    fn format_must_not_reference_the_id() {
        for format in ["%ID", "%[unique-id]"] {
            let text = format!(
                "listen f
                    mode http
                    bind 127.0.0.1:80
                    timeout client 1s
                    unique-id-format {format}\n"
            );
            assert!(frontend(&text).is_err(), "{format}");
        }
    }
}
