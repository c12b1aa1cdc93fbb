//! Finds where a challenge record belongs, and waits until the zone's name servers have it.

use super::transport::{self, MAX_ADDRESSES, has_text};
use super::{Method, Provider, Txt, parse_name};
use hickory_proto::op::Message;
use hickory_proto::rr::{Name, RData, RecordType};
use lb_proxy::upstream::http_client;
use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const MAX_ALIASES: usize = 8;
const MAX_NAME_SERVERS: usize = 16;
/// Maximum interval between two queries for a record that a server lacks.
const MAX_INTERVAL: Duration = Duration::from_secs(2);

impl Provider {
    /// Queries the update server, the check servers and the resolvers, until one has a conclusive response.
    async fn lookup(&self, name: &Name, kind: RecordType) -> Result<Message, String> {
        if let Method::Update(primary) = &self.method
            && let Some(response) = primary.query(name, kind).await?
        {
            return Ok(response);
        }
        let mut servers = Vec::new();
        for server in &self.check_servers {
            servers.extend(server.addresses().await);
        }
        servers.extend(http_client::name_servers());
        transport::query(&servers, name, kind).await.ok_or_else(|| {
            format!("no name server resolves {name}; check the domain, the resolvers and 'dns-check-servers'")
        })
    }

    async fn alias_target(&self, name: &Name) -> Result<Option<Name>, String> {
        let response = self.lookup(name, RecordType::CNAME).await?;
        Ok(response.answers.iter().find_map(|record| match &record.data {
            RData::CNAME(target) if record.name == *name => Some(target.0.to_lowercase()),
            _ => None,
        }))
    }

    /// Returns the record that publishes `value` for `domain`.
    pub(super) async fn locate(&self, domain: &str, value: &str) -> Result<Txt, String> {
        let mut name = parse_name(&format!("_acme-challenge.{domain}."))?;
        for _ in 0..=MAX_ALIASES {
            // Follow a CNAME, unless the wildcard name has the same target. A wildcard CNAME does not delegate the
            // challenge, because it stops matching once the TXT record exists.
            if let Some(target) = self.alias_target(&name).await?
                && self.alias_target(&name.clone().into_wildcard()).await.ok().flatten().as_ref()
                    != Some(&target)
            {
                name = target;
                continue;
            }
            if let Method::Update(primary) = &self.method {
                // A record outside the server's zones could be neither added nor removed.
                primary.zone(&name).await?;
            }
            let record = Txt { name: name.to_ascii(), value: value.to_owned() };
            if !record.is_valid() {
                return Err(format!("the name {:?} has unsupported characters", record.name));
            }
            return Ok(record);
        }
        Err(format!("_acme-challenge.{domain} leads through more than {MAX_ALIASES} CNAME records"))
    }

    /// Returns the targets of the NS records of the zone that contains `name`.
    async fn name_servers(&self, name: &Name) -> Vec<Name> {
        for labels in (1..=name.iter().count()).rev() {
            let zone = name.trim_to(labels);
            let Ok(response) = self.lookup(&zone, RecordType::NS).await else { break };
            let hosts = response.answers.iter().filter_map(|record| match &record.data {
                RData::NS(host) if record.name == zone => Some(host.0.clone()),
                _ => None,
            });
            let hosts: Vec<Name> = hosts.take(MAX_NAME_SERVERS).collect();
            if !hosts.is_empty() {
                return hosts;
            }
        }
        Vec::new()
    }

    /// Resolves a name server. If it is the update server, uses that server's configured port.
    async fn addresses(&self, host: &Name) -> Vec<SocketAddr> {
        let primary = match &self.method {
            Method::Update(primary) => primary.server.addresses().await,
            Method::Hook(_) => Vec::new(),
        };
        let with_port = |ip: IpAddr| {
            primary
                .iter()
                .copied()
                .find(|known| known.ip() == ip)
                .unwrap_or(SocketAddr::new(ip, transport::PORT))
        };

        let mut found = Vec::new();
        for kind in [RecordType::A, RecordType::AAAA] {
            let answers = self.lookup(host, kind).await.map(|response| response.answers).unwrap_or_default();
            found.extend(
                answers.iter().filter_map(|record| record.data.ip_addr()).take(MAX_ADDRESSES).map(with_port),
            );
        }
        found
    }

    /// Waits at most `limit` until the name servers have all `records`. `delay` is `dns-delay`.
    pub(crate) async fn wait(&self, records: &[Txt], delay: Duration, limit: Duration) -> Result<(), String> {
        let mut check = Propagation {
            provider: self,
            interval: delay.min(MAX_INTERVAL),
            unreachable: HashSet::new(),
            timeout_detail: String::new(),
        };
        let all = async {
            let mut is_confirmed = true;
            for record in records {
                is_confirmed &= check.wait(record).await?;
            }
            Ok::<bool, String>(is_confirmed)
        };
        let Ok(result) = timeout(limit, all).await else {
            return Err(format!("the TXT record of {} within 'dns-timeout'", check.timeout_detail));
        };

        let is_confirmed = result?;
        if !is_confirmed {
            let text = "acme: none of the zone's name servers responds, so validation starts after 'dns-delay'. \
                        Set 'dns-check-servers' to check other servers.";
            lb_wire::process::report(haproxy_cfg_parser::Severity::Notice, text);
            sleep(delay).await;
        }
        Ok(())
    }
}

/// The progress of one order's wait for its records.
struct Propagation<'a> {
    provider: &'a Provider,
    interval: Duration,
    /// The zones' name servers that have not responded. The CA's resolver would skip them too.
    unreachable: HashSet<Name>,
    /// The record and the server that are being checked, as part of the message for a timeout.
    timeout_detail: String,
}

impl Propagation<'_> {
    /// Waits until no server lacks `record`. Returns false if no server responds.
    async fn wait(&mut self, record: &Txt) -> Result<bool, String> {
        let provider = self.provider;
        let name = parse_name(&record.name)?;
        for server in &provider.check_servers {
            self.timeout_detail = format!("{name} did not appear on {server}");
            while !self.poll(&server.addresses().await, &name, &record.value).await {
                sleep(self.interval).await;
            }
        }
        if !provider.check_servers.is_empty() {
            return Ok(true);
        }

        self.timeout_detail = format!("{name} could not be checked");
        let mut is_confirmed = false;
        for host in provider.name_servers(&name).await {
            self.timeout_detail = format!("{name} did not appear on {host}");
            if !self.unreachable.contains(&host)
                && self.poll(&provider.addresses(&host).await, &name, &record.value).await
            {
                is_confirmed = true;
            } else {
                self.unreachable.insert(host);
            }
        }
        Ok(is_confirmed)
    }

    /// Queries one server until it has the record. Returns false if it stops responding.
    async fn poll(&self, addresses: &[SocketAddr], name: &Name, value: &str) -> bool {
        while let Some(response) = transport::query(addresses, name, RecordType::TXT).await {
            if has_text(&response, value) {
                return true;
            }
            sleep(self.interval).await;
        }
        false
    }
}
