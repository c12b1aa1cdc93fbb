//! Dynamic updates (RFC 2136).

use super::key::Key;
use super::transport::{self, Server};
use super::{Edit, Txt, parse_name, tsig};
use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use lb_proxy::base::privileged;
use lb_wire::clock::unix_seconds;
use parking_lot::Mutex;
use std::time::Duration;

/// TTL of a challenge record, in seconds. It is short, so that cached copies expire before a failed order is retried.
const TTL: u32 = 10;
/// Time limit for one exchange with one address.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The server of `dns-update-server`.
#[derive(Debug)]
pub(super) struct Primary {
    pub(super) server: Server,
    pub(super) key_path: String,
    /// The last valid key, for removing records after a reload has revoked the access to its file.
    last_key: Mutex<Option<Key>>,
}

impl PartialEq for Primary {
    fn eq(&self, other: &Self) -> bool {
        self.server == other.server && self.key_path == other.key_path
    }
}

impl Primary {
    pub(super) fn new(server: Server, key_path: String) -> Self {
        Self { server, key_path, last_key: Mutex::default() }
    }

    async fn key(&self) -> Result<Key, String> {
        match privileged::read(&self.key_path).await.and_then(|file| Key::from_file(&file)) {
            Ok(key) => Ok(self.last_key.lock().insert(key).clone()),
            Err(reason) => {
                self.last_key.lock().clone().ok_or_else(|| format!("'{}': {reason}", self.key_path))
            }
        }
    }

    /// Sends a signed request. Returns the response and the result of verifying its signature.
    async fn exchange(&self, request: &Message) -> Result<(Message, Result<(), String>), String> {
        let key = self.key().await?;
        let now = unix_seconds().unsigned_abs();
        let (signed, mac) = tsig::sign(&key, request, now)?;

        let mut reason = "the name has no address".to_owned();
        for address in self.server.addresses().await {
            reason = match transport::over_tcp(address, &signed, TIMEOUT).await {
                Ok(bytes) => match transport::response_to(request, &bytes) {
                    Some(response) => return Ok((response, tsig::verify(&key, &bytes, &mac, now))),
                    None => "the response is invalid".to_owned(),
                },
                Err(error) => error.to_string(),
            };
        }
        Err(format!("cannot use the DNS server {}: {reason}", self.server))
    }

    /// Returns the server's response if it is authoritative for `name`. The query is signed, because the key
    /// may select a view. Servers that accept the key only for updates are queried again without it.
    pub(super) async fn query(&self, name: &Name, kind: RecordType) -> Result<Option<Message>, String> {
        let response = match self.exchange(&transport::request(OpCode::Query, name, kind)).await? {
            (response, Ok(())) => Some(response).filter(transport::is_conclusive),
            (_, Err(_)) => transport::query(&self.server.addresses().await, name, kind).await,
        };
        Ok(response.filter(|response| response.metadata.authoritative))
    }

    /// Returns the server's zone that contains `name`.
    pub(super) async fn zone(&self, name: &Name) -> Result<Name, String> {
        for labels in (1..=name.iter().count()).rev() {
            let ancestor = name.trim_to(labels);
            let Some(response) = self.query(&ancestor, RecordType::SOA).await? else { break };
            if let Some(zone) = transport::zone_in(&response, &ancestor) {
                return Ok(zone);
            }
        }
        Err(format!(
            "the DNS server {} is not authoritative for {name}, or refuses queries with this key",
            self.server
        ))
    }

    pub(super) async fn edit(&self, edit: Edit, txt: &Txt) -> Result<(), String> {
        let name = parse_name(&txt.name)?;
        let zone = self.zone(&name).await?;
        let mut record = Record::from_rdata(name.clone(), TTL, RData::TXT(TXT::new(vec![txt.value.clone()])));
        if edit == Edit::Remove {
            // Section 2.5.4: "Delete An RR From An RRset".
            record.dns_class = DNSClass::NONE;
            record.ttl = 0;
        }

        let mut request = transport::request(OpCode::Update, &zone, RecordType::SOA);
        request.add_authority(record);
        let (response, verified) = self.exchange(&request).await?;
        let reason = match (response.metadata.response_code, verified) {
            (ResponseCode::NoError, Ok(())) => return Ok(()),
            (ResponseCode::Refused, _) => "the zone's update policy does not allow it (REFUSED)".to_owned(),
            (ResponseCode::NoError | ResponseCode::NotAuth, Err(reason)) => reason,
            (code, _) => code.to_string(),
        };

        // A server that has rejected the addition rejects the removal too, but has nothing to remove.
        if edit == Edit::Remove
            && let Some(current) = self.query(&name, RecordType::TXT).await?
            && !transport::has_text(&current, &txt.value)
        {
            return Ok(());
        }
        Err(format!("updating the zone {zone} on {} failed: {reason}", self.server))
    }
}
