//! A scriptable DNS server whose responses can be correct, delayed, invalid or missing.

use crate::loopback;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The server's reply to queries for one name and record type.
#[derive(Clone, Debug)]
pub enum DnsReply {
    /// A or AAAA records with these addresses.
    Addresses(Vec<IpAddr>),
    /// SRV records, each as weight, port and target.
    Services(Vec<(u16, u16, String)>),
    /// SRV records, plus addresses of their targets in the additional section.
    ServicesWithAddresses(Vec<(u16, u16, String)>, Vec<(String, IpAddr)>),
    /// SRV records of weight 1, each as priority, port and target.
    PrioritisedServices(Vec<(u16, u16, String)>),
    /// A CNAME record with this target, followed by the target's addresses.
    Cname(String, Vec<IpAddr>),
    /// NXDOMAIN.
    NxDomain,
    /// Response code REFUSED.
    Refused,
    /// Response code SERVFAIL.
    ServFail,
    /// No response.
    NoResponse,
    /// An empty response with the truncation (TC) flag set.
    Truncated,
    /// Like [`Self::Services`], with the truncation flag set.
    TruncatedServices(Vec<(u16, u16, String)>),
    /// A malformed message with the correct query ID.
    Garbage,
    /// Raw bytes, with the first two replaced by the query ID.
    Bytes(Vec<u8>),
    /// A response whose question section does not match the query.
    OtherQuestion(Vec<IpAddr>),
    /// A response with the wrong ID, followed by the real reply.
    ForgedId(Vec<IpAddr>, Box<DnsReply>),
    /// A spoofed response with the correct ID and question but the wrong source port, followed by
    /// the real reply.
    WrongSource(Vec<IpAddr>, Box<DnsReply>),
    /// Several replies, sent in order.
    Sequence(Vec<DnsReply>),
    /// A reply sent after a delay.
    Delayed(Duration, Box<DnsReply>),
}

/// Supported DNS record types.
const A: u16 = 1;
const AAAA: u16 = 28;
const SRV: u16 = 33;
const CNAME: u16 = 5;

// Header flags of a response from a recursive server (RFC 1035, section 4.1.1).
const NOERROR: u16 = 0x8180;
const SERVFAIL: u16 = 0x8182;
const NXDOMAIN: u16 = 0x8183;
const REFUSED: u16 = 0x8185;
const TRUNCATED: u16 = 0x8380;

const HEADER_LEN: usize = 12;
/// A compression pointer to the name in the question section.
const QUESTION_NAME: &[u8] = &[0xc0, 12];

type Zone = HashMap<(String, u16), DnsReply>;

/// A UDP DNS server that runs until dropped.
#[derive(Debug)]
pub struct NameServer {
    address: SocketAddr,
    zone: Arc<Mutex<Zone>>,
    queries: Arc<Mutex<Vec<(String, u16)>>>,
    stopped: Arc<AtomicBool>,
}

impl NameServer {
    /// Starts a server on a free port of [`loopback::own_address`]. It initially returns NXDOMAIN
    /// for every name.
    ///
    /// # Errors
    /// Fails if the socket cannot be bound.
    pub fn start() -> io::Result<Self> {
        let socket = UdpSocket::bind((loopback::own_address(), 0))?;
        let this = Self {
            address: socket.local_addr()?,
            zone: Arc::default(),
            queries: Arc::default(),
            stopped: Arc::default(),
        };

        let zone = Arc::clone(&this.zone);
        let queries = Arc::clone(&this.queries);
        let stopped = Arc::clone(&this.stopped);
        thread::Builder::new().name("nameserver".into()).spawn(move || {
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                if stopped.load(Ordering::SeqCst) {
                    return;
                }
                let Some(question) = Query::read(&buffer[..length]) else { continue };
                let key = (question.name.clone(), question.kind);
                queries.lock().push(key.clone());

                let reply = zone.lock().get(&key).cloned();
                // If a name has only A records, an AAAA query gets an empty response instead of NXDOMAIN, and
                // vice versa.
                let known = |kind| {
                    let zone = zone.lock();
                    zone.contains_key(&(question.name.clone(), kind))
                };
                let reply = reply.unwrap_or_else(|| {
                    if known(A) || known(AAAA) { DnsReply::Addresses(Vec::new()) } else { DnsReply::NxDomain }
                });
                answer(&socket, from, &question, reply);
            }
        })?;
        Ok(this)
    }

    /// Returns the server's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the reply to A queries for `name`.
    pub fn a(&self, name: &str, reply: DnsReply) {
        self.set(name, A, reply);
    }

    /// Sets the reply to AAAA queries for `name`.
    pub fn aaaa(&self, name: &str, reply: DnsReply) {
        self.set(name, AAAA, reply);
    }

    /// Sets the reply to SRV queries for `name`.
    pub fn srv(&self, name: &str, reply: DnsReply) {
        self.set(name, SRV, reply);
    }

    fn set(&self, name: &str, kind: u16, reply: DnsReply) {
        self.zone.lock().insert((name.to_owned(), kind), reply);
    }

    /// Returns the number of queries received for `name`.
    #[must_use]
    pub fn queries(&self, name: &str) -> usize {
        let queries = self.queries.lock();
        queries.iter().filter(|(known, _)| known == name).count()
    }
}

impl Drop for NameServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // Wake the server thread so that it notices the stop flag.
        if let Ok(socket) = UdpSocket::bind((self.address.ip(), 0)) {
            let _ = socket.send_to(b"", self.address);
        }
    }
}

/// A received DNS query.
#[derive(Clone)]
struct Query {
    id: [u8; 2],
    name: String,
    kind: u16,
    bytes: Vec<u8>,
}

impl Query {
    fn read(message: &[u8]) -> Option<Self> {
        let mut at = HEADER_LEN;
        let mut labels = Vec::new();
        loop {
            let length = usize::from(*message.get(at)?);
            at += 1;
            if length == 0 {
                break;
            }
            labels.push(String::from_utf8_lossy(message.get(at..at + length)?).into_owned());
            at += length;
        }

        let kind = u16::from_be_bytes(message.get(at..at + 2)?.try_into().ok()?);
        Some(Self {
            id: message.get(..2)?.try_into().ok()?,
            name: labels.join("."),
            kind,
            bytes: message.get(HEADER_LEN..at + 4)?.to_vec(),
        })
    }
}

fn answer(socket: &UdpSocket, to: SocketAddr, question: &Query, reply: DnsReply) {
    let send_all = |id: [u8; 2], flags: u16, question_bytes: &[u8], records: [Vec<Vec<u8>>; 2]| {
        let [answers, additional] = &records;
        let mut out = id.to_vec();
        out.extend(flags.to_be_bytes());
        out.extend([0, 1, 0, answers.len() as u8, 0, 0, 0, additional.len() as u8]);
        out.extend_from_slice(question_bytes);
        out.extend(records.concat().concat());
        // The client may have closed its socket.
        let _ = socket.send_to(&out, to);
    };
    let send =
        |id, flags, question_bytes: &[u8], records| send_all(id, flags, question_bytes, [records, vec![]]);
    let respond = |flags, records| send(question.id, flags, &question.bytes, records);
    let address_records =
        |ips: &[IpAddr]| -> Vec<Vec<u8>> { ips.iter().map(|ip| address(QUESTION_NAME, *ip)).collect() };

    match reply {
        DnsReply::Addresses(ips) => respond(NOERROR, address_records(&ips)),
        DnsReply::Services(services) => respond(NOERROR, services.iter().map(service).collect()),
        DnsReply::ServicesWithAddresses(services, hosts) => {
            let answers = services.iter().map(service).collect();
            let additional = hosts.iter().map(|(host, ip)| address(&encoded(host), *ip)).collect();
            send_all(question.id, NOERROR, &question.bytes, [answers, additional]);
        }
        DnsReply::PrioritisedServices(services) => {
            let records = services.iter().map(|(priority, port, target)| {
                let numbers = [*priority, 1, *port].map(u16::to_be_bytes).concat();
                record(QUESTION_NAME, SRV, &[numbers, encoded(target)].concat())
            });
            respond(NOERROR, records.collect());
        }
        DnsReply::Cname(name, ips) => {
            let mut records = vec![record(QUESTION_NAME, CNAME, &encoded(&name))];
            records.extend(ips.iter().map(|ip| address(&encoded(&name), *ip)));
            respond(NOERROR, records);
        }
        DnsReply::NxDomain => respond(NXDOMAIN, vec![]),
        DnsReply::Refused => respond(REFUSED, vec![]),
        DnsReply::ServFail => respond(SERVFAIL, vec![]),
        DnsReply::Truncated => respond(TRUNCATED, vec![]),
        DnsReply::TruncatedServices(services) => respond(TRUNCATED, services.iter().map(service).collect()),
        DnsReply::NoResponse => {}
        DnsReply::Garbage => {
            let _ = socket.send_to(&[&question.id[..], &[0x81, 0x80, 0xff, 0xff, 0xff]].concat(), to);
        }
        DnsReply::Bytes(mut bytes) => {
            for (byte, id) in bytes.iter_mut().zip(question.id) {
                *byte = id;
            }
            let _ = socket.send_to(&bytes, to);
        }
        DnsReply::OtherQuestion(ips) => {
            let mut bytes = encoded("other.test");
            bytes.extend(question.kind.to_be_bytes());
            bytes.extend([0, 1]);
            send(question.id, NOERROR, &bytes, address_records(&ips));
        }
        DnsReply::ForgedId(ips, real_reply) => {
            let id = [question.id[0] ^ 0x55, question.id[1]];
            send(id, NOERROR, &question.bytes, address_records(&ips));
            answer(socket, to, question, *real_reply);
        }
        DnsReply::WrongSource(ips, real_reply) => {
            if let Ok(other_socket) = socket.local_addr().and_then(|addr| UdpSocket::bind((addr.ip(), 0))) {
                answer(&other_socket, to, question, DnsReply::Addresses(ips));
            }
            answer(socket, to, question, *real_reply);
        }
        DnsReply::Sequence(answers) => {
            for reply in answers {
                answer(socket, to, question, reply);
            }
        }
        DnsReply::Delayed(wait, reply) => {
            if let Ok(socket) = socket.try_clone() {
                let question = question.clone();
                crate::spawn_detached(move || {
                    thread::sleep(wait);
                    answer(&socket, to, &question, *reply);
                });
            }
        }
    }
}

fn encoded(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    for label in name.split('.') {
        out.push(label.len() as u8);
        out.extend(label.bytes());
    }
    out.push(0);
    out
}

fn record(owner: &[u8], kind: u16, data: &[u8]) -> Vec<u8> {
    let mut out = owner.to_vec();
    out.extend(kind.to_be_bytes());
    out.extend([0, 1, 0, 0, 0, 60]);
    out.extend((data.len() as u16).to_be_bytes());
    out.extend_from_slice(data);
    out
}

fn address(owner: &[u8], ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => record(owner, A, &ip.octets()),
        IpAddr::V6(ip) => record(owner, AAAA, &ip.octets()),
    }
}

fn service((weight, port, target): &(u16, u16, String)) -> Vec<u8> {
    let mut data = vec![0, 1];
    data.extend(weight.to_be_bytes());
    data.extend(port.to_be_bytes());
    data.extend(encoded(target));
    record(QUESTION_NAME, SRV, &data)
}
