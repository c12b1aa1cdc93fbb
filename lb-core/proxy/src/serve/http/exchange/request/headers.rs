//! The headers that lb adds to a forwarded request.

use crate::model::proxy::{Backend, ForwardFor, Frontend};
use crate::serve::http::exchange::Run;
use lb_wire::net::routes::network_contains;
use std::io::Write;
use std::net::IpAddr;

impl Run<'_> {
    /// Adds the header configured by `unique-id-header`.
    #[inline(always)]
    pub(super) fn add_unique_id(&mut self) {
        let exchange = &mut self.exchange;
        let Some((_, Some(header))) = &exchange.frontend.unique_id else { return };
        if let Some(id) = crate::model::log::unique_id(exchange).map(<[u8]>::to_vec) {
            exchange.request.headers.append_computed(header, &id);
        }
    }

    /// Adds the headers for `option forwarded`, `option forwardfor` and `option originalto`.
    #[inline(always)]
    pub(super) fn add_forwarded(&mut self, frontend: &Frontend, backend: &Backend) {
        if frontend.forwardfor.is_some()
            || backend.forwardfor.is_some()
            || frontend.originalto.is_some()
            || backend.originalto.is_some()
            || backend.forwarded.is_some()
        {
            self.add_enabled_forwarded(frontend, backend);
        }
    }

    fn add_enabled_forwarded(&mut self, frontend: &Frontend, backend: &Backend) {
        if let Some(forwarded) = &backend.forwarded {
            let mut value = Vec::with_capacity(64);
            forwarded.write(&self.exchange, &mut value);
            self.exchange.request.headers.append(b"forwarded", &value);
        }
        let src = self.exchange.src().map(|src| src.ip());
        self.add_address(frontend.forwardfor.as_ref(), backend.forwardfor.as_ref(), src);
        if frontend.originalto.is_some() || backend.originalto.is_some() {
            let dst = self.exchange.dst().map(|dst| dst.ip());
            self.add_address(frontend.originalto.as_ref(), backend.originalto.as_ref(), dst);
        }
    }

    /// Adds the header for `option forwardfor` or `option originalto` if the frontend or backend enables
    /// that option. The backend's header name takes precedence, and the `except` networks of both apply.
    fn add_address(
        &mut self,
        frontend: Option<&ForwardFor>,
        backend: Option<&ForwardFor>,
        address: Option<IpAddr>,
    ) {
        let Some(option) = backend.or(frontend) else { return };
        let Some(address) = address else { return };

        let excepts = |option: &ForwardFor| {
            option.except.iter().any(|(net, bits)| network_contains(*net, *bits, address))
        };
        let excepted = frontend.is_some_and(excepts) || backend.is_some_and(excepts);
        // If both the frontend and the backend set `option forwardfor` (or both set `option originalto`),
        // `if-none` only applies if both specify it.
        let if_none =
            frontend.is_none_or(|option| option.if_none) && backend.is_none_or(|option| option.if_none);
        if excepted || (if_none && self.exchange.request.headers.contains(&option.header)) {
            return;
        }

        let mut text = [0_u8; 48];
        self.exchange.request.headers.append_key(&option.header, format_address(address, &mut text));
    }
}

/// Formats `address` into `text`. IPv4 avoids `core::fmt`, which would take 5 % of a request's instructions.
fn format_address(address: IpAddr, text: &mut [u8; 48]) -> &[u8] {
    let mut length = 0;
    match address {
        IpAddr::V4(address) => {
            for octet in address.octets() {
                let digits = [b'0' + octet / 100, b'0' + octet / 10 % 10, b'0' + octet % 10, b'.'];
                let leading_zeros = match octet {
                    0..=9 => 2,
                    10..=99 => 1,
                    _ => 0,
                };
                for digit in &digits[leading_zeros..] {
                    text[length] = *digit;
                    length += 1;
                }
            }
            length -= 1;
        }
        IpAddr::V6(address) => {
            let mut cursor = std::io::Cursor::new(&mut text[..]);
            // The longest address has 45 characters.
            _ = write!(cursor, "{address}");
            length = cursor.position() as usize;
        }
    }
    &text[..length]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_formatted_as_by_the_standard_library() {
        let v4 = (0..=255).map(|octet| IpAddr::from([octet, 255 - octet, 255, octet]));
        for address in v4.chain([IpAddr::from([0xffff_u16; 8]), IpAddr::from([0_u16; 8])]) {
            assert_eq!(format_address(address, &mut [0; 48]), address.to_string().as_bytes());
        }
    }
}
