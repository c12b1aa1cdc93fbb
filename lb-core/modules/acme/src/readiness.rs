//! `challenge-ready`: the conditions under which the CA is asked to validate a `dns-01` challenge.

use haproxy_cfg_parser::model::Acme;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::{Name, RData, RecordType};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, timeout};

/// Default of `dns-delay`.
const DEFAULT_DELAY: Duration = Duration::from_secs(30);
/// Default of `dns-timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum interval between two rounds of queries, even with a shorter `dns-delay`.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Time to wait for one name server's response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Largest DNS response that is accepted, in bytes.
const MAX_RESPONSE: u16 = 4096;

/// The conditions of one `acme` section. They apply in the order of the fields.
#[derive(Debug)]
pub(crate) struct Readiness {
    /// Whether an operator must run `acme challenge_ready`.
    pub(crate) needs_confirmation: bool,
    is_delayed: bool,
    checks_dns: bool,
    delay: Duration,
    timeout: Duration,
}

impl Readiness {
    pub(crate) fn of(acme: &Acme) -> Result<Self, String> {
        let list =
            acme.texts.iter().rfind(|(name, _)| *name == "challenge-ready").map(|(_, list)| list.as_str());
        if list.is_some() && acme.challenge != Some("dns-01") {
            return Err("'challenge-ready' requires 'challenge dns-01'".into());
        }
        let list = list.unwrap_or("cli");
        if list != "none" && !list.split(',').all(|word| matches!(word, "cli" | "delay" | "dns")) {
            return Err(format!(
                "'challenge-ready' expects 'none' or a list of 'cli', 'delay' and 'dns', not '{list}'"
            ));
        }
        let has = |wanted: &str| list.split(',').any(|word| word == wanted);
        Ok(Self {
            needs_confirmation: has("cli"),
            is_delayed: has("delay"),
            checks_dns: has("dns"),
            delay: acme.dns_delay.unwrap_or(DEFAULT_DELAY),
            timeout: acme.dns_timeout.unwrap_or(DEFAULT_TIMEOUT),
        })
    }

    /// Waits for the `delay` and `dns` conditions. `records` holds each domain with the value of its TXT record.
    pub(crate) async fn wait(&self, records: &[(String, String)]) -> Result<(), String> {
        if self.is_delayed {
            sleep(self.delay).await;
        }
        let deadline = Instant::now() + self.timeout;
        for (domain, value) in records.iter().filter(|_| self.checks_dns) {
            let name = format!("_acme-challenge.{domain}.");
            while !is_published(&name, value).await {
                let interval = self.delay.max(MIN_INTERVAL);
                if Instant::now() + interval > deadline {
                    return Err(format!("the TXT record of {name} did not appear within 'dns-timeout'"));
                }
                sleep(interval).await;
            }
        }
        Ok(())
    }
}

/// Returns whether any name server of the HTTP client has a TXT record for `name` with `value`.
async fn is_published(name: &str, value: &str) -> bool {
    for server in lb_proxy::http_client::name_servers() {
        if timeout(QUERY_TIMEOUT, has_record(server, name, value)).await == Ok(Some(true)) {
            return true;
        }
    }
    false
}

async fn has_record(server: SocketAddr, name: &str, value: &str) -> Option<bool> {
    let mut query = Message::new(fastrand::u16(..), MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(Name::from_ascii(name).ok()?, RecordType::TXT));
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_RESPONSE);
    query.set_edns(edns);
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await.ok()?;
    socket.connect(server).await.ok()?;
    socket.send(&query.to_vec().ok()?).await.ok()?;
    let mut buffer = vec![0; MAX_RESPONSE.into()];
    let length = socket.recv(&mut buffer).await.ok()?;
    let response =
        Message::from_vec(buffer.get(..length)?).ok().filter(|one| one.metadata.id == query.metadata.id)?;
    Some(
        response
            .answers
            .iter()
            .any(|record| matches!(&record.data, RData::TXT(text) if text.to_string() == value)),
    )
}
