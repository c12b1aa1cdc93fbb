//! Derives requests from a configuration's listeners and rules, for the searches of `lb diff` and `lb lint`.

pub(crate) mod edit;
pub(crate) mod rule_index;
mod tokens;
pub(crate) mod values;

use crate::listener::bound_ip;
use crate::request::{Url, Version};
use crate::{Request, Subject};
use edit::{Field, HOST, Value};
use haproxy_cfg_parser::model::{Mode, Place, Proxy};
use lb_proxy::compile::BindSpec;
use rule_index::RuleIndex;
use std::collections::HashSet;
use std::net::IpAddr;

/// The parts of two configurations that a search tries first.
#[derive(Default)]
pub(crate) struct Focus {
    /// The changed lines of the old configuration and of the new one.
    pub(crate) places: [HashSet<Place>; 2],
    /// The names of the changed sections and files.
    pub(crate) names: HashSet<String>,
    /// The patterns and keys that are most likely to show a difference.
    pub(crate) words: HashSet<String>,
    /// The names of the proxies that have `option literal-rules` in only one of the configurations.
    pub(crate) literal_toggles: HashSet<String>,
}

/// Lists the listeners, with only the first and the last of a port range.
pub(crate) fn sample_listeners(subject: &Subject) -> Vec<&BindSpec> {
    let binds = Vec::from_iter(subject.listeners());
    let ranges =
        binds.chunk_by(|one, next| (&one.place, &one.address_text) == (&next.place, &next.address_text));
    let mut ends = Vec::new();
    for range in ranges {
        ends.push(range[0]);
        if let [_, .., last] = range {
            ends.push(*last);
        }
    }
    ends
}

/// Lists client addresses that the connection rules of `proxy` name.
pub(crate) fn connection_sources(subject: &Subject, proxy: &Proxy) -> Vec<IpAddr> {
    let focus = Focus::default();
    let rule_index = RuleIndex::new(subject, &focus, 0);
    let lines = rule_index
        .lines
        .iter()
        .filter(|line| line.proxy.place == proxy.place && line.keyword == "tcp-request connection");
    let edits = lines.flat_map(|line| rule_index.edits_for_rule(line, false)).flatten();

    let mut sources = Vec::new();
    for edit in edits {
        if let (Field::Source, Value::Whole(text)) = edit
            && let Ok(address) = text.parse()
        {
            sources.push(address);
        }
    }
    sources
}

/// Returns the plain requests that reach a listener.
pub(crate) fn plain_requests(subject: &Subject, bind: &BindSpec) -> Vec<Request> {
    let is_http = subject.frontend(&bind.proxy).is_some_and(|proxy| proxy.mode == Mode::Http);
    let schemes: &[&str] = match (bind.options.ssl, is_http) {
        (true, true) => &["https"],
        (true, false) => &["https", "tls"],
        (false, true) => &["http"],
        (false, false) => &["tcp", "tls", "http", "https"],
    };

    let port = Some(bind.listener.port).filter(|port| *port != 0);
    let request = |&scheme| Request {
        url: Url { scheme, user: None, host: HOST.into(), port: port.unwrap_or(80), target: "/".into() }
            .to_string(),
        destination: bound_ip(bind),
        frontend: port.is_none().then(|| bind.proxy.clone()),
        version: bind.options.is_quic().then_some(Version::Http3),
        ..Request::default()
    };
    schemes.iter().map(request).collect()
}
