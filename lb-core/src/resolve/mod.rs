//! Names of servers that change (manual 5.3): questions to name servers, and what becomes of their answers.
//!
//! [`machine`] decides when to ask what and when to give up; [`kept`] what an answer of now and those before it say
//! together; [`place`] which server gets which of the records. They know no sockets and no clock of their own.
//! [`run`] is the task that does the asking, one for each `resolvers` section, and [`follow`] applies to servers what
//! comes of it.

mod families;
mod follow;
mod kept;
mod machine;
mod message;
mod place;
mod run;
mod start;

pub(crate) use families::Families;
pub use message::Question;
pub use start::METHODS;
pub(crate) use start::{Start, is_service, start};

use crate::proxy::Backend;
use haproxy_cfg_parser::model;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, oneshot, watch};

/// What a name server's answer says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An address of the name.
    Address(IpAddr),
    /// Where a service is to be found (SRV).
    Service(Service),
}

/// A record of type SRV.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// The host, in lower case and without the dot at its end.
    pub target: String,
    /// The port.
    pub port: u16,
    /// The weight, 0 to 65535.
    pub weight: u16,
    /// Addresses of the host that the same answer told.
    pub addresses: Vec<IpAddr>,
}

impl Service {
    /// The weight as servers count it, 0 to 256: only a record of weight 0 gets no traffic.
    pub fn server_weight(&self) -> u32 {
        u32::from(self.weight).div_ceil(256)
    }
}

/// Which family of addresses a rule would rather have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // each is the family of that name
pub enum Lookup {
    Ipv4First,
    Ipv6First,
}

/// A `resolvers` section at run time.
#[derive(Debug)]
pub struct Resolvers {
    /// What the file says of it.
    pub config: Arc<model::Resolvers>,
    /// The name servers.
    pub nameservers: Arc<[Nameserver]>,
    pub(crate) families: Families,
    requests: mpsc::Sender<Request>,
    incoming: Mutex<Option<mpsc::Receiver<Request>>>,
    /// Backends whose servers may follow it.
    backends: watch::Sender<Vec<Arc<Backend>>>,
}

/// Most questions of rules and commands that wait to be looked at.
const WAITING: usize = 1024;

impl Resolvers {
    /// A section with all counters at zero.
    pub fn new(config: &model::Resolvers) -> Self {
        let (requests, incoming) = mpsc::channel(WAITING);
        Self {
            nameservers: config
                .nameservers
                .iter()
                .map(|line| Nameserver {
                    name: line.name.clone(),
                    address: line.address,
                    counters: Counters::default(),
                })
                .collect(),
            config: Arc::new(config.clone()),
            families: Families::Both,
            requests,
            incoming: Mutex::new(Some(incoming)),
            backends: watch::Sender::new(Vec::new()),
        }
    }

    /// Looks after the names of servers in these backends that name the section, from now on.
    pub(crate) fn serve(&self, backends: Vec<Arc<Backend>>) {
        self.backends.send_replace(backends);
    }

    /// Asks for an address of a name (`do-resolve`); an answer that is still held counts. The receiver fails when the
    /// name has none, or when too many wait.
    pub fn look_up(&self, name: String, lookup: Lookup) -> oneshot::Receiver<IpAddr> {
        let (tell, told) = oneshot::channel();
        // Dropping the sender is the answer of a full queue.
        let _ = self.requests.try_send(Request::LookUp { name, lookup, tell });
        told
    }

    /// Restricts the section to addresses of `families`.
    pub(crate) fn accepting(self, families: Families) -> Self {
        Self { families, ..self }
    }

    /// Returns all addresses of the preferred family, or those of the other family if there are none.
    pub(crate) async fn addresses(&self, name: String, lookup: Lookup) -> Vec<IpAddr> {
        let (reply, addresses) = oneshot::channel();
        // A full queue drops the sender, which reads as "no addresses".
        let _ = self.requests.try_send(Request::Addresses { name, lookup, reply });
        addresses.await.unwrap_or_default()
    }

    /// Has a server follow another name (`set server fqdn`); false when too many requests wait.
    pub fn follow(&self, backend: String, server: String, name: String) -> bool {
        self.requests.try_send(Request::Follow { backend, server, name, is_renamed: false }).is_ok()
    }

    /// Like [`Self::follow`], but renames the server before returning, so that the next command sees the new name.
    pub(crate) fn rename(&self, backend: String, server: &Arc<crate::server::Server>, name: &str) -> bool {
        let Ok(permit) = self.requests.try_reserve() else { return false };
        let name = message::canonical(name);
        follow::rename(server, Some(&name));
        permit.send(Request::Follow { backend, server: server.name.clone(), name, is_renamed: true });
        true
    }
}

/// What others ask of a section's task.
#[derive(Debug)]
pub(crate) enum Request {
    LookUp { name: String, lookup: Lookup, tell: oneshot::Sender<IpAddr> },
    Addresses { name: String, lookup: Lookup, reply: oneshot::Sender<Vec<IpAddr>> },
    Follow { backend: String, server: String, name: String, is_renamed: bool },
}

/// A name server and its numbers.
#[derive(Debug)]
pub struct Nameserver {
    /// The name.
    pub name: String,
    /// Where it is.
    pub address: SocketAddr,
    /// The numbers.
    pub counters: Counters,
}

/// What a name server was asked and answered (`show resolvers`).
#[derive(Debug, Default)]
#[allow(missing_docs)] // each is the line of that name
pub struct Counters {
    pub sent: AtomicU64,
    pub snd_error: AtomicU64,
    pub valid: AtomicU64,
    pub update: AtomicU64,
    pub cname: AtomicU64,
    pub cname_error: AtomicU64,
    pub any_err: AtomicU64,
    pub nx: AtomicU64,
    pub timeout: AtomicU64,
    pub refused: AtomicU64,
    pub other: AtomicU64,
    pub invalid: AtomicU64,
    pub too_big: AtomicU64,
    pub truncated: AtomicU64,
    pub outdated: AtomicU64,
}

impl Counters {
    /// All counters with their names, in the order of `show resolvers`.
    pub fn all(&self) -> [(&'static str, &AtomicU64); 15] {
        [
            ("sent", &self.sent),
            ("snd_error", &self.snd_error),
            ("valid", &self.valid),
            ("update", &self.update),
            ("cname", &self.cname),
            ("cname_error", &self.cname_error),
            ("any_err", &self.any_err),
            ("nx", &self.nx),
            ("timeout", &self.timeout),
            ("refused", &self.refused),
            ("other", &self.other),
            ("invalid", &self.invalid),
            ("too_big", &self.too_big),
            ("truncated", &self.truncated),
            ("outdated", &self.outdated),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As with haproxy 3.2.
    #[test]
    fn weights_of_records() {
        for (record, server) in
            [(0, 0), (1, 1), (255, 1), (256, 1), (257, 2), (512, 2), (513, 3), (65535, 256)]
        {
            let service = Service { target: String::new(), port: 0, weight: record, addresses: Vec::new() };
            assert_eq!(service.server_weight(), server, "{record}");
        }
    }
}
