//! Warns about server selection in a `udp-lb` section that depends on the payload, which no fetch can read.

use super::fetch_search::FetchSearch;
use super::names::advisory;
use crate::Diagnostic;
use crate::language::fetch;
use crate::language::reach::{BUFFER, REQUEST, RESPONSE};
use crate::model::{Condition, Mode, Place, Proxy};

pub(super) fn check(proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    if proxy.mode != Mode::UDP {
        return;
    }
    let search = FetchSearch::new(proxy, reads_payload);
    let tests_payload = |condition: Option<&Condition>| condition.is_some_and(|test| search.matches(test));
    let mut warn = |keyword: &str, place: &Place| {
        let text = format!(
            "udp-lb '{}' : '{keyword}' cannot read the payload of datagrams; select the server by address or port.",
            proxy.name
        );
        diagnostics.push(advisory(place, &text));
    };

    if let Some(balance) = &proxy.balance {
        let hashes_payload = balance.expr.as_ref().is_some_and(|expr| reads_payload(expr.fetch.name));
        if hashes_payload || balance.algorithm == "rdp-cookie" {
            warn("balance", &balance.place);
        }
    }
    for rule in &proxy.use_server {
        if tests_payload(rule.condition.as_ref()) {
            warn("use-server", &rule.place);
        }
    }
    for rule in &proxy.stick {
        if reads_payload(rule.key.fetch.name) || tests_payload(rule.condition.as_ref()) {
            warn("stick", &rule.place);
        }
    }
}

fn reads_payload(name: &str) -> bool {
    fetch::find(name).is_some_and(|row| matches!(row.reach, REQUEST | RESPONSE | BUFFER))
}
