//! Kubernetes discovery: lists and then watches a service's EndpointSlices for usable endpoints
//! (Kubernetes API concepts, "Efficient detection of changes").

use super::{DiscoveredServer, Discovery, Labels, MAX_RESPONSE, Needs, sanitise_name};
use crate::entries::{Entries, Entry, describe};
use crate::error::SourceError;
use crate::snapshot::{Notes, Snapshot, printable};
use haproxy_cfg_parser::model::Kubernetes;
use lb_proxy::base::privileged;
use lb_proxy::base::tiers::Listing;
use lb_proxy::upstream::http_client::{Lines, Request, encode_query};
use lb_wire::backoff::Backoff;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

/// Duration of one Kubernetes watch request, in seconds. The next request resumes where it left off.
const WATCH_SECONDS: u64 = 30;
/// Time without data after which the Kubernetes API server is considered dead. A working server ends each
/// watch request after `WATCH_SECONDS`, so this must be longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS + 10);
/// Initial and maximum backoff between watch requests, for when the API server keeps closing them early.
const WATCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// Watch events are applied in batches. A batch ends when no event arrives for this long.
const BATCH_IDLE_TIMEOUT: Duration = Duration::from_millis(10);
/// Age at which a batch ends even though events keep arriving.
const MAX_BATCH_AGE: Duration = Duration::from_millis(500);
/// EndpointSlices per page of a list.
const PAGE_SIZE: usize = 100;
const MAX_SLICES: usize = 10_000;

/// State of the watch on one Kubernetes service.
pub(super) struct KubernetesSource {
    config: Kubernetes,
    url: String,
    /// Last resource version received; `None` forces a full list.
    version: Option<String>,
    slices: BTreeMap<String, Slice>,
    watch: Option<Lines>,
    /// When the last watch request started, and how long after that the next one may start.
    last_watch: Option<(Instant, Duration)>,
    /// Whether the API server has refused a watch, and no watch has delivered an event since.
    pub(super) is_watch_refused: bool,
}

#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    #[serde(default)]
    items: Vec<Slice>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    name: String,
    resource_version: String,
    labels: Labels,
    /// Token for the next page of a list.
    r#continue: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Slice {
    metadata: Metadata,
    address_type: String,
    endpoints: Option<Entries<Endpoint>>,
    ports: Option<Vec<Port>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    addresses: Vec<String>,
    #[serde(default)]
    conditions: Conditions,
    target_ref: Option<Target>,
    zone: Option<String>,
}

impl Entry for Endpoint {
    const NAME_POINTER: &'static str = "/targetRef/name";
}

impl Endpoint {
    /// Returns the first address. An endpoint's addresses are interchangeable.
    fn address(&self) -> &str {
        self.addresses.first().map_or("", String::as_str)
    }

    /// Returns the name of the endpoint's pod, or else its address.
    fn name(&self) -> String {
        match (&self.target_ref, self.address().parse::<IpAddr>()) {
            (Some(target), _) if !target.name.is_empty() => sanitise_name(&target.name),
            (_, Ok(ip)) => sanitise_name(&ip.to_string()),
            (_, Err(_)) => sanitise_name(self.address()),
        }
    }
}

#[derive(Deserialize, Default)]
struct Conditions {
    /// An absent value counts as ready.
    ready: Option<bool>,
    /// Like `ready`, but also true for a terminating pod. Absent before Kubernetes 1.22.
    serving: Option<bool>,
    terminating: Option<bool>,
}

impl Conditions {
    fn is_ready(&self) -> bool {
        self.ready != Some(false)
    }

    fn is_usable(&self) -> bool {
        self.is_ready() || self.serving == Some(true) && self.terminating == Some(true)
    }
}

#[derive(Deserialize)]
struct Target {
    #[serde(default)]
    name: String,
}

#[derive(Deserialize)]
struct Port {
    name: Option<String>,
    /// Wider than a port, so that an invalid number affects only its own slice.
    port: Option<i64>,
    protocol: Option<String>,
}

impl Port {
    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    fn protocol(&self) -> &str {
        self.protocol.as_deref().unwrap_or("TCP")
    }

    fn matches(&self, name: Option<&str>, protocol: &str) -> bool {
        self.protocol() == protocol && name.is_none_or(|name| self.name() == name)
    }
}

impl Slice {
    fn ports(&self) -> &[Port] {
        self.ports.as_deref().unwrap_or_default()
    }

    /// Returns the number of the port with `protocol` and, if given, `name`.
    ///
    /// # Errors
    /// Returns the reason why the slice has no such port.
    fn port_number(&self, name: Option<&str>, protocol: &str) -> Result<u16, String> {
        let Some(port) = self.ports().iter().find(|port| port.matches(name, protocol)) else {
            let wanted = name.map(|name| format!(" named '{name}'")).unwrap_or_default();
            let offered: Vec<String> =
                self.ports().iter().map(|port| format!("'{}' ({})", port.name(), port.protocol())).collect();
            let others =
                if offered.is_empty() { String::new() } else { format!(", only {}", offered.join(", ")) };
            return Err(format!("no {protocol} port{wanted}{others}"));
        };
        match port.port.map(u16::try_from) {
            Some(Ok(number)) if number != 0 => Ok(number),
            _ => Err(format!("the port '{}' has no valid number", port.name())),
        }
    }
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    object: serde_json::Value,
}

impl KubernetesSource {
    pub(super) fn new(config: &Kubernetes) -> Self {
        let Kubernetes { url, namespace, service, .. } = config;
        let url = format!(
            "{url}/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices\
             ?labelSelector=kubernetes.io%2Fservice-name%3D{service}"
        );
        Self {
            config: config.clone(),
            url,
            version: None,
            slices: BTreeMap::new(),
            watch: None,
            last_watch: None,
            is_watch_refused: false,
        }
    }

    /// Waits for the next change and returns the usable endpoints.
    ///
    /// # Errors
    /// Fails if a request fails or the response is unusable.
    pub(super) async fn next(
        &mut self,
        discovery: &Discovery,
        needs: Needs,
    ) -> Result<Snapshot, SourceError> {
        if let Err(error) = self.await_change(discovery).await {
            // Events may have been missed, so the next call lists again.
            self.version = None;
            self.watch = None;
            return Err(error.in_source(&self.url));
        }

        let slices: Vec<&Slice> = self.slices.values().collect();
        let mut snapshot = to_snapshot(&slices, self.config.port.as_deref(), needs)?;
        if slices.iter().filter_map(|slice| slice.endpoints.as_ref()).all(|list| list.valid.is_empty()) {
            let Kubernetes { namespace, service, .. } = &self.config;
            snapshot
                .notes
                .warn(&format!("Kubernetes lists no endpoint of the service '{namespace}/{service}'"));
        }
        Ok(snapshot)
    }

    /// Updates the EndpointSlices from a full list request or from one batch of watch events.
    async fn await_change(&mut self, discovery: &Discovery) -> Result<(), SourceError> {
        // The time of the first event that has changed a slice. Until then, the watch is reopened whenever it ends.
        let mut batch_start: Option<Instant> = None;
        while batch_start.is_none_or(|start| start.elapsed() < MAX_BATCH_AGE) {
            let Some(watch) = &mut self.watch else {
                if batch_start.is_some() {
                    break;
                }
                match self.version.clone() {
                    Some(version) => self.open_watch(&version, discovery).await?,
                    None => return self.list(discovery).await,
                }
                continue;
            };

            let limit = if batch_start.is_some() { BATCH_IDLE_TIMEOUT } else { IDLE_TIMEOUT };
            let line = match timeout(limit, watch.next()).await {
                Ok(line) => line?,
                Err(_) if batch_start.is_some() => break,
                Err(_) => return Err("the watch timed out".to_owned().into()),
            };
            let Some(line) = line else {
                self.watch = None;
                continue;
            };

            let has_changed = self.apply(&line)?;
            if has_changed && batch_start.is_none() {
                batch_start = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Starts a watch request at the resource `version`. Backs off if the previous request started recently.
    async fn open_watch(&mut self, version: &str, discovery: &Discovery) -> Result<(), SourceError> {
        let mut interval = WATCH_BACKOFF.first;
        if let Some((start, previous_interval)) =
            self.last_watch.filter(|(start, _)| start.elapsed() < WATCH_BACKOFF.max)
        {
            sleep_until(start + previous_interval).await;
            interval = WATCH_BACKOFF.after(previous_interval);
        }
        self.last_watch = Some((Instant::now(), interval));

        let url = &self.url;
        let version = encode_query(version);
        let url = format!(
            "{url}&watch=1&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds={WATCH_SECONDS}"
        );
        let token = self.token().await?;
        let connector = discovery.connector.load_full();
        let request =
            Request { headers: &headers(&token), connector: connector.as_deref(), ..Request::get(&url) };
        let (head, lines) = request.stream_lines(MAX_RESPONSE).await?;
        if head.status != 200 {
            self.is_watch_refused = true;
            return Err(SourceError::from_status(&head));
        }
        self.watch = Some(lines);
        Ok(())
    }

    /// Applies one watch event. Returns whether a slice has changed.
    fn apply(&mut self, line: &[u8]) -> Result<bool, SourceError> {
        let event: Event = serde_json::from_slice(line).map_err(|error| describe(&error))?;
        if event.kind == "ERROR" {
            if event.object["code"].as_u64().is_some_and(|code| code != 410) {
                self.is_watch_refused = true;
                return Err(watch_error(&event.object));
            }
            // 410 Gone means that the watched resource version is too old. Start again with a full list.
            self.version = None;
            self.watch = None;
            return Ok(false);
        }

        let slice: Slice = serde_json::from_value(event.object).map_err(|error| describe(&error))?;
        self.version = Some(slice.metadata.resource_version.clone());
        self.is_watch_refused = false;
        match &*event.kind {
            "ADDED" | "MODIFIED" => self.insert(slice)?,
            "DELETED" => {
                self.slices.remove(&slice.metadata.name);
            }
            // A bookmark only advances the resource version.
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn insert(&mut self, slice: Slice) -> Result<(), String> {
        self.slices.insert(slice.metadata.name.clone(), slice);
        if self.slices.len() > MAX_SLICES {
            Err(format!("more than {MAX_SLICES} EndpointSlices"))
        } else {
            Ok(())
        }
    }

    async fn list(&mut self, discovery: &Discovery) -> Result<(), SourceError> {
        let token = self.token().await?;
        let connector = discovery.connector.load_full();

        let mut continue_parameter = String::new();
        self.slices.clear();
        for _ in 0..MAX_SLICES {
            let url = format!("{}&limit={PAGE_SIZE}{continue_parameter}", self.url);
            let request =
                Request { headers: &headers(&token), connector: connector.as_deref(), ..Request::get(&url) };
            let response = request.send(MAX_RESPONSE).await?;
            if response.status != 200 {
                return Err(SourceError::from_status(&response));
            }

            let list: List = serde_json::from_slice(&response.body).map_err(|error| describe(&error))?;
            for slice in list.items {
                self.insert(slice)?;
            }
            if list.metadata.r#continue.is_empty() {
                self.version = Some(list.metadata.resource_version);
                return Ok(());
            }
            continue_parameter = format!("&continue={}", encode_query(&list.metadata.r#continue));
        }
        Err(format!("more than {MAX_SLICES} pages").into())
    }

    /// Reads the bearer token. It is read for every request because Kubernetes rotates the file.
    async fn token(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.config.token_file else { return Ok(None) };
        let content = privileged::read(path).await.map_err(|error| format!("{path}: {error}"))?;
        let text =
            haproxy_cfg_parser::file::unicode_text(&content).map_err(|error| format!("{path}: {error}"))?;
        let token = text.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the token file contains no valid token".into());
        }
        Ok(Some(format!("Bearer {token}")))
    }
}

fn headers(token: &Option<String>) -> Vec<(&'static str, &str)> {
    token.iter().map(|token| ("Authorization", token.as_str())).collect()
}

/// Converts the `Status` object of an `ERROR` event.
fn watch_error(status: &serde_json::Value) -> SourceError {
    let reason = status["reason"].as_str().unwrap_or("no reason");
    SourceError {
        message: printable(&format!("the watch ended with status {} ({reason})", status["code"])),
        retry_after: status["details"]["retryAfterSeconds"].as_u64().map(Duration::from_secs),
    }
}

/// Preference among the endpoints of one pod. The fields are compared in order.
#[derive(PartialEq, PartialOrd)]
struct Rank {
    is_ready: bool,
    is_ipv4: bool,
}

/// An endpoint that becomes a server, unless one with the same name has a higher rank.
struct Candidate {
    rank: Rank,
    server: DiscoveredServer,
}

/// Converts the usable endpoints to servers. A dual-stack endpoint appears once, with its IPv4 address.
///
/// A terminating pod that still serves gets weight 0, and so keeps only its persistent clients. As with kube-proxy,
/// it takes new clients while no pod is ready.
fn to_snapshot(slices: &[&Slice], port_name: Option<&str>, needs: Needs) -> Result<Snapshot, String> {
    let protocol = if needs.is_udp { "UDP" } else { "TCP" };
    let ports =
        slices.iter().flat_map(|slice| slice.ports()).filter(|port| port.matches(port_name, protocol));
    let port_names: BTreeSet<String> = ports.map(|port| sanitise_name(port.name())).collect();
    if port_names.len() > 1 {
        let names = printable(&Vec::from_iter(port_names).join(", "));
        return Err(format!("the service has several ports ({names}); choose one with 'port'"));
    }

    let mut notes = Notes::default();
    let mut by_name: BTreeMap<String, Candidate> = BTreeMap::new();
    for slice in slices {
        let port = slice.port_number(port_name, protocol);
        for candidate in candidates(slice, &port, needs.has_tiers, &mut notes) {
            match by_name.get(&candidate.server.name) {
                Some(known) if known.rank > candidate.rank => {}
                Some(known) if known.rank == candidate.rank => {
                    // An endpoint that moves between slices is briefly in both, with the same address.
                    if known.server.address != candidate.server.address {
                        notes.skip_duplicate(&candidate.server);
                    }
                }
                _ => {
                    by_name.insert(candidate.server.name.clone(), candidate);
                }
            }
        }
    }
    // A pod that is unusable in one slice may be usable in another.
    notes.forget(|name| by_name.contains_key(name));

    let has_ready = by_name.values().any(|candidate| candidate.rank.is_ready);
    let servers = by_name.into_values().map(|Candidate { rank, server }| DiscoveredServer {
        weight: (has_ready && !rank.is_ready && !server.listing.is_failing).then_some(0),
        ..server
    });
    Ok(Snapshot { servers: servers.collect(), notes })
}

/// Returns the usable endpoints of `slice`, and adds the others to `notes`. `port` is the slice's port number, or the
/// reason why it has none.
fn candidates(
    slice: &Slice,
    port: &Result<u16, String>,
    has_tiers: bool,
    notes: &mut Notes,
) -> Vec<Candidate> {
    let mut found = Vec::new();
    let Some(endpoints) = &slice.endpoints else { return found };
    endpoints.note_malformed(notes);

    for endpoint in &endpoints.valid {
        let name = endpoint.name();
        let address = match (endpoint.address().parse::<IpAddr>(), port) {
            (Ok(ip), Ok(port)) => SocketAddr::new(ip, *port),
            (_, Err(reason)) => {
                notes.skip(&name, reason);
                continue;
            }
            (Err(_), _) => {
                notes.skip(&name, &format!("no IP address in a slice of type '{}'", slice.address_type));
                continue;
            }
        };

        let conditions = &endpoint.conditions;
        let is_failing = !conditions.is_usable();
        if is_failing && conditions.terminating == Some(true) {
            notes.skip_unready(&name, "terminating");
        } else if is_failing && !has_tiers {
            notes.skip_unready(&name, "not ready");
        } else {
            let labels = &slice.metadata.labels;
            let zone = labels.zone().or(endpoint.zone.as_ref());
            let listing = Listing { is_failing, ..Listing::from_labels(labels.tier(), zone) };
            let rank = Rank { is_ready: conditions.is_ready(), is_ipv4: slice.address_type == "IPv4" };
            found.push(Candidate { rank, server: DiscoveredServer { name, address, weight: None, listing } });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Returns the servers for the EndpointSlices in `items`, followed by the messages.
    fn describe_use(items: &str, port: Option<&str>, is_udp: bool) -> Result<Vec<String>, String> {
        let slices: Vec<Slice> = serde_json::from_str(items).unwrap();
        let slices: Vec<&Slice> = slices.iter().collect();
        let snapshot = to_snapshot(&slices, port, Needs { is_udp, has_tiers: false })?;
        let servers = snapshot.servers.iter().map(|server| format!("{} {}", server.name, server.address));
        Ok(servers.chain(snapshot.notes.texts()).collect())
    }

    #[test]
    fn ready_endpoints_are_servers() {
        let items = r#"[
            {"metadata":{"name":"web-6"},"addressType":"IPv6","ports":[{"name":"http","port":80,"protocol":"TCP"}],
             "endpoints":[{"addresses":["::1"],"conditions":{"ready":true},"targetRef":{"kind":"Pod","name":"web-a"}}]},
            {"metadata":{"name":"web-4"},"addressType":"IPv4","ports":[{"name":"admin","port":90},{"name":"http","port":80}],
             "endpoints":[{"addresses":["127.0.0.2"],"conditions":{},"targetRef":{"kind":"Pod","name":"web-a"}},
             {"addresses":["127.0.0.3"],"conditions":{"ready":false,"terminating":true}},{"addresses":["127.0.0.4"]}]},
            {"metadata":{"name":"empty"},"addressType":"IPv4","ports":null,"endpoints":null}]"#;
        for (name, number) in [("http", 80), ("admin", 90)] {
            let expected = [
                format!("127.0.0.4 127.0.0.4:{number}"),
                format!("web-a 127.0.0.2:{number}"),
                "skipping '127.0.0.3': terminating".to_owned(),
            ];
            assert_eq!(describe_use(items, Some(name), false).unwrap(), expected);
        }
        assert!(describe_use(items, None, false).unwrap_err().contains("(admin, http)"));
    }

    #[test]
    fn the_port_has_the_protocol_of_the_backend() {
        let items = r#"[{"addressType":"IPv4","endpoints":[{"addresses":["127.0.0.2"],"targetRef":{"name":"a"}}],
            "ports":[{"name":"dns","port":53,"protocol":"UDP"},{"name":"metrics","port":90}]}]"#;
        assert_eq!(describe_use(items, None, true).unwrap(), ["a 127.0.0.2:53"]);
        assert_eq!(describe_use(items, None, false).unwrap(), ["a 127.0.0.2:90"]);
        assert_eq!(
            describe_use(items, Some("dns"), false).unwrap(),
            ["skipping 'a': no TCP port named 'dns', only 'dns' (UDP), 'metrics' (TCP)"]
        );
    }

    #[test]
    fn odd_endpoints_are_explained_and_spare_the_others() {
        let items = r#"[
            {"addressType":"IPv4","ports":[{"port":80}],"endpoints":[{"addresses":["127.0.0.2"]},
             {"targetRef":{"name":"bare"}},{"addresses":["127.0.0.3"],"conditions":{"ready":false}}]},
            {"addressType":"IPv4","ports":[{"port":81}],"endpoints":[{"addresses":["127.0.0.2"]}]},
            {"addressType":"IPv4","ports":[{"port":70000}],"endpoints":[{"addresses":["127.0.0.4"]}]},
            {"addressType":"FQDN","ports":[{"port":80}],"endpoints":[{"addresses":["a.test"]}]}]"#;
        assert_eq!(
            describe_use(items, None, false).unwrap(),
            [
                "127.0.0.2 127.0.0.2:80",
                "skipping '127.0.0.2:81': another entry is also named '127.0.0.2'",
                "skipping 'bare': malformed entry: missing field `addresses`",
                "skipping 'a.test': no IP address in a slice of type 'FQDN'",
                "skipping '127.0.0.4': the port '' has no valid number",
                "skipping '127.0.0.3': not ready",
            ]
        );
    }
}
