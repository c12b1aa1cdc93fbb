//! Header and cookie captures (`capture request header`, `capture response header`,
//! `capture cookie`).

use super::Run;

impl Run<'_> {
    /// Captures the request headers configured in the frontend.
    #[inline(always)]
    pub(super) fn capture_request(&mut self) {
        let exchange = &mut self.exchange;
        let frontend = &exchange.frontend;
        for (name, length) in &frontend.request_captures {
            let value = name.as_ref().and_then(|name| exchange.request.headers.values(name).next_back());
            exchange.request_captures.push(value.map(|value| truncate(value, *length)));
        }
    }

    /// Discards the values of `capture request header` lines, and keeps those that rules have captured.
    pub(super) fn discard_header_captures(&mut self) {
        let exchange = &mut self.exchange;
        for ((name, _), value) in
            exchange.frontend.request_captures.iter().zip(&mut exchange.request_captures)
        {
            if name.is_some() {
                *value = None;
            }
        }
    }

    /// Captures the configured request cookie, when the request is forwarded or denied.
    #[inline(always)]
    pub(super) fn capture_cookie(&mut self) {
        let exchange = &mut self.exchange;
        if let Some((name, length)) = &exchange.frontend.cookie_capture {
            let cookies = exchange.request.headers.values_of(lb_wire::http::HeaderId::Cookie);
            exchange.request_cookie = cookies
                .flat_map(|line| line.split(|byte| *byte == b';'))
                .find_map(|pair| match_cookie(pair, name, *length));
        }
    }

    /// Captures the response headers configured in the frontend.
    #[inline(always)]
    pub(super) fn capture_response(&mut self) {
        let exchange = &mut self.exchange;
        let frontend = &exchange.frontend;
        exchange.response_captures.clear();
        for (name, length) in &frontend.response_captures {
            let value = name.as_ref().and_then(|name| exchange.response.headers.values(name).next_back());
            exchange.response_captures.push(value.map(|value| truncate(value, *length)));
        }
    }

    /// Captures the configured cookie from the response, after rules have modified it.
    #[inline(always)]
    pub(super) fn capture_set_cookie(&mut self) {
        let exchange = &mut self.exchange;
        let frontend = &exchange.frontend;
        if let Some((name, length)) = &frontend.cookie_capture {
            let mut cookies = exchange.response.headers.values_of(lb_wire::http::HeaderId::SetCookie);
            exchange.response_cookie = cookies.find_map(|line| {
                match_cookie(line.split(|byte| *byte == b';').next().unwrap_or_default(), name, *length)
            });
        }
    }
}

fn truncate(value: &[u8], length: usize) -> Vec<u8> {
    value.get(..length).unwrap_or(value).to_vec()
}

/// If the cookie's `name=value` pair starts with `name`, returns the pair truncated to `length` bytes
/// (manual 4.2 "capture cookie").
fn match_cookie(pair: &[u8], name: &[u8], length: usize) -> Option<Vec<u8>> {
    let pair = pair.trim_ascii();
    pair.starts_with(name).then(|| truncate(pair, length))
}
