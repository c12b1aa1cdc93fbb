//! Finds cleartext requests that are announced to the server as HTTPS, so that it never redirects them.
//!
//! A frontend without any TLS listener is not reported, because a proxy in front of it may have ended the TLS.

use super::Inspector;
use super::rules::header_name;
use super::values::written_value;
use crate::lint::checks;
use crate::lint::layout::Phase;
use haproxy_cfg_parser::model::{Address, Bind, Expr, Proxy};
use lb_proxy::serve::trace::RuleLine;

impl<'a> Inspector<'a> {
    pub(super) fn check_announced_scheme(&self) {
        // A script may redirect the cleartext requests.
        if self.has_scripts() {
            return;
        }
        for line in self.lines.iter().filter(|line| always_announces_https(line)) {
            let frontends = self.layout.frontends(line.proxy);
            if let Some(bind) = frontends.iter().find_map(|frontend| self.announced_cleartext(frontend, line))
            {
                let reason = format!(
                    "Cleartext requests to {} are also announced as HTTPS. Redirect them, or take the value from 'ssl_fc'.",
                    bind.place
                );
                self.report(checks::MALFORMED_VALUE, line.place, reason);
            }
        }
    }

    /// Returns a cleartext listener of `frontend` whose requests get the header of `announcement`, as its TLS requests do.
    fn announced_cleartext<'b>(&self, frontend: &'b Proxy, announcement: &RuleLine<'a>) -> Option<&'b Bind> {
        let cleartext = frontend.binds.iter().find(|bind| is_for_cleartext_clients(bind))?;
        if !frontend.binds.iter().any(|bind| bind.options.ssl) || self.layout.is_uncertain(&frontend.place) {
            return None;
        }

        let header = header_name(announcement);
        let is_handled = self.lines.iter().any(|line| {
            let corrects_header = header_name(line) == header && may_correct(line, announcement);
            is_for_requests(line)
                && self.layout.share_traffic(frontend, line.proxy)
                && (corrects_header || self.may_divert_cleartext(line))
        });
        (!is_handled).then_some(cleartext)
    }

    /// Returns whether `line` redirects to HTTPS, or lets later steps depend on the listener.
    fn may_divert_cleartext(&self, line: &RuleLine<'a>) -> bool {
        if line.subject == "redirect"
            && self.layout.words(line.place).iter().any(|word| word.contains("https"))
        {
            return true;
        }
        // A header such as `X-Forwarded-Port` only informs the server.
        if header_name(line).is_some() {
            return false;
        }
        if line.expressions.iter().copied().any(identifies_listener) {
            return true;
        }

        let Some(condition) = line.condition else { return false };
        condition.any_of.iter().flatten().any(|term| {
            let tests = self.rule_index.tests(line, term);
            tests.iter().any(|test| identifies_listener(&test.expr))
        })
    }
}

fn is_for_requests(line: &RuleLine<'_>) -> bool {
    Phase::from_rule(line).is_some_and(|phase| phase < Phase::Response)
}

fn always_announces_https(line: &RuleLine<'_>) -> bool {
    if !matches!(line.subject, "add-header" | "set-header")
        || line.condition.is_some()
        || !is_for_requests(line)
    {
        return false;
    }
    let Some(name) = header_name(line) else { return false };
    let Some((_, format)) = written_value(line) else { return false };
    let value = format.text.trim().to_lowercase();
    match name.as_str() {
        "x-forwarded-proto" | "x-forwarded-protocol" | "x-forwarded-scheme" | "x-scheme" | "x-url-scheme" => {
            value == "https"
        }
        "front-end-https" | "x-forwarded-ssl" => value == "on",
        "forwarded" => value.contains("proto=https"),
        _ => false,
    }
}

/// Returns whether `line`, which changes the same header as `announcement`, may give cleartext requests another value.
fn may_correct(line: &RuleLine<'_>, announcement: &RuleLine<'_>) -> bool {
    let is_earlier = line.proxy.place == announcement.proxy.place
        && line.place.file == announcement.place.file
        && line.place.line < announcement.place.line;
    !is_earlier && !always_announces_https(line)
}

/// A Unix socket or the PROXY protocol indicates another proxy, which may have ended the TLS.
fn is_for_cleartext_clients(bind: &Bind) -> bool {
    let has_ip_address = bind.addresses.iter().any(|(address, _)| matches!(address, Address::Inet { .. }));
    has_ip_address && !bind.options.ssl && !bind.options.accept_proxy
}

fn identifies_listener(expr: &Expr) -> bool {
    let prefixes = ["ssl_", "so_", "dst", "fc_dst"];
    prefixes.iter().any(|prefix| expr.fetch.name.starts_with(prefix))
}
