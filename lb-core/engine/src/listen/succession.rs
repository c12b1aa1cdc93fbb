//! Passes the listening sockets from a worker to the one that replaces it in a reload.
//!
//! Both workers share the sockets, so no queued connection or datagram is lost. The successor may fail or wait for a
//! long time after binding. Until its engine starts, it therefore keeps traffic away from the sockets that it adds. On
//! shared sockets it sets only the options that need privileges, which it may have dropped by then.
//!
//! The old worker's *offer* is a list of descriptors. The first is a memory file that describes the others.
//! Each of its lines has tab-separated fields: a kind, a number of descriptors, and the fields of that kind. The
//! successor may be another version of lb, so it skips unknown kinds and additional fields.
//!
//! | Kind | Descriptors | Fields |
//! |---|---|---|
//! | `listener`, `vip` | The sockets of one listener | [`identity`], [`options::names`] |
//! | `quic` | The channel of a [`Link`] | The link's `inode`, `number` and `is_released` |
//!
//! A link is a channel to a QUIC task of an older worker, which still needs the packets of its open connections.

use super::bind::{self, BindError, Failure};
use super::{Offered, inventory, options, socket_file, steering};
use haproxy_cfg_parser::model::Address;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting;
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::model::module::{self, Link, LinkHooks};
use lb_wire::net::{is_dual_stack_by_default, marked_name};
use lb_wire::sys::descriptors::socket_inode;
use nix::sys::memfd::{MFdFlags, memfd_create};
use socket2::Socket;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Maximum size of the description of an offer, in bytes.
const MAX_MANIFEST_SIZE: u64 = 64 << 20;

/// Returns the descriptors from which a successor builds an [`Offer`].
pub(crate) fn offer(plan: &Plan) -> io::Result<Vec<OwnedFd>> {
    let mut manifest = Vec::new();
    let mut fds = Vec::new();
    for spec in &plan.binds {
        let sockets = inventory::sockets(&spec.listener)?;
        let Some(first) = sockets.first() else { continue };
        let identity = identity(spec, first.local_addr()?.as_socket());
        let kind = if spec.listener.permit.is_some() { "vip" } else { "listener" };
        writeln!(manifest, "{kind}\t{}\t{identity}\t{}", sockets.len(), options::names(spec))?;
        fds.extend(sockets.into_iter().map(OwnedFd::from));
    }
    let links = link_hooks().map(|hooks| (hooks.offer)()).transpose()?;
    for Link { channel, inode, number, is_released } in links.unwrap_or_default() {
        writeln!(manifest, "quic\t1\t{inode}\t{number}\t{is_released}")?;
        fds.push(channel.into());
    }

    let mut file = File::from(memfd_create(c"lb-sockets", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&manifest)?;
    fds.insert(0, file.into());
    Ok(fds)
}

/// Returns the hooks of the module that serves QUIC.
fn link_hooks() -> Option<LinkHooks> {
    module::all().iter().find_map(|module| module.links)
}

/// Undoes the changes that a failed successor has made to the sockets while binding.
pub(crate) fn reclaim(plan: &Plan) {
    for spec in plan.binds.iter().filter(|spec| matches!(spec.address, Address::Inet { .. })) {
        for socket in inventory::sockets(&spec.listener).unwrap_or_default() {
            // Reset the two options that `options::set_privileged` may have set, unless `spec` has them too.
            options::update_or_warn(spec, &socket, "transparent,cc");
            if spec.listener.is_datagram {
                steering::release(&socket);
            }
        }
    }
}

/// Describes the properties of a listener's sockets that cannot change after binding. `address` is the resolved
/// address of an IP listener.
fn identity(spec: &BindSpec, address: Option<SocketAddr>) -> String {
    let endpoint = match (&spec.address, address) {
        (Address::Unix(path), _) => format!("unix@{}", raw::text(path)),
        (Address::Abstract(name, is_exact), _) => {
            format!("abns@{}", raw::text(&marked_name(name, *is_exact)))
        }
        (Address::Fd(number), _) => format!("fd@{number}"),
        (_, Some(address)) => {
            let ip = address.ip();
            let port = address.port();
            let is_dual_stack = ip.is_ipv6()
                && ip.is_unspecified()
                && bind::v6_only(&spec.options).map_or_else(is_dual_stack_by_default, |only| !only);
            let interface = spec.options.interface.as_deref().unwrap_or_default();
            let namespace = spec.socket.namespace.as_ref().map_or(0, |namespace| namespace.inode());
            format!("{ip} {port} {is_dual_stack} {interface} {namespace} {}", spec.socket.is_multipath)
        }
        (_, None) => String::new(),
    };
    format!(
        "{} {}",
        spec.options.get(setting::DGRAM).map_or("stream", setting::Datagrams::word),
        endpoint.escape_default()
    )
}

/// The sockets of the previous worker.
#[derive(Debug, Default)]
pub(super) struct Offer {
    /// The listeners by [`identity`], in the order of their configuration.
    listeners: HashMap<String, Vec<OfferedListener>>,
    links: Vec<Link>,
}

#[derive(Debug)]
struct OfferedListener {
    sockets: Vec<Socket>,
    options: String,
    is_vip: bool,
}

impl Offer {
    /// Parses the result of [`offer`]. Addresses whose description is unreadable are bound anew.
    pub(super) fn parse(fds: Vec<OwnedFd>) -> Self {
        let mut offer = Self::default();
        let mut fds = fds.into_iter();
        let Some(mut file) = fds.next().map(File::from) else { return offer };

        let mut manifest = String::new();
        let result = file.rewind().and_then(|()| file.take(MAX_MANIFEST_SIZE).read_to_string(&mut manifest));
        if let Err(error) = result {
            tracing::warn!(%error, "cannot read the list of the previous worker's sockets");
        }

        for line in manifest.lines() {
            let fields: Vec<&str> = line.split('\t').collect();
            let Some(count) = fields.get(1).and_then(|count| count.parse().ok()) else { break };
            let sockets: Vec<Socket> = fds.by_ref().take(count).map(Socket::from).collect();
            if let [kind @ ("listener" | "vip"), _, identity, options, ..] = fields[..] {
                let listener =
                    OfferedListener { sockets, options: options.to_owned(), is_vip: kind == "vip" };
                offer.listeners.entry(identity.to_owned()).or_default().push(listener);
            } else if let ["quic", _, inode, number, is_released, ..] = fields[..]
                && let (Ok(inode), Ok(number)) = (inode.parse(), number.parse())
                && let Some(channel) = sockets.into_iter().next()
            {
                offer.links.push(Link { channel, inode, number, is_released: is_released == "true" });
            }
        }
        offer
    }
}

impl OfferedListener {
    fn shares_port(&self) -> bool {
        self.sockets.iter().all(|socket| socket.reuse_port().unwrap_or(false))
    }

    fn is_usable_for(&self, spec: &BindSpec) -> bool {
        // A VIP's socket (`permit`) starts and stops listening with the lease. On a shared socket that would affect
        // both workers, so each binds its own if `SO_REUSEPORT` allows it.
        let is_leased = !spec.listener.is_datagram && (self.is_vip || spec.listener.permit.is_some());
        let needs_own = is_leased && spec.shares_port && self.shares_port();
        !needs_own && !self.sockets.is_empty() && !socket_file::is_lost(spec)
    }
}

/// The successor's side of a transfer.
#[derive(Debug, Default)]
pub(super) struct Takeover {
    /// Number of listeners bound so far, by [`identity`].
    occurrences: HashMap<String, usize>,
    /// The listeners that have adopted sockets, by memory address.
    adopted: HashMap<usize, Adopted>,
}

#[derive(Debug)]
struct Adopted {
    previous_options: String,
    links: Vec<Link>,
}

impl Takeover {
    /// Returns the offered sockets of `spec`, and new ones if there are fewer than `count`. Surplus sockets stay
    /// open, because closing one would reset the connections in its queue.
    pub(super) fn bind(
        &mut self,
        spec: &BindSpec,
        count: usize,
        offer: &Offer,
    ) -> Result<Vec<Socket>, Failure> {
        let address = match &spec.address {
            Address::Inet { host, ports, .. } => Some(bind::resolve(host, ports.0)?),
            _ => None,
        };
        let identity = identity(spec, address);
        let candidates = offer.listeners.get(&identity).map_or(&[][..], Vec::as_slice);
        // If several `bind` lines have the same identity, the nth new one takes the sockets of the nth old one.
        let index = *self.occurrences.entry(identity).and_modify(|index| *index += 1).or_default();
        let Some(offered) = candidates.get(index).filter(|offered| offered.is_usable_for(spec)) else {
            return match address {
                Some(address) => bind::inet_group(spec, address, count),
                None => bind::bind_one(spec, count, &Offered::default()),
            };
        };

        options::validate(spec)?;
        let mut sockets =
            self.adopt(spec, offered, offer).map_err(|error| ("cannot take over socket", error))?;
        let Some(address) = address else { return Ok(sockets) };
        for socket in &sockets {
            options::set_privileged(spec, socket)?;
        }

        if sockets.len() < count && spec.shares_port && offered.shares_port() {
            if spec.listener.is_datagram
                && let Some(member) = sockets.first()
            {
                // A datagram socket receives as soon as it is bound, so first limit the port's `SO_REUSEPORT` group to
                // the old sockets.
                steering::restrict(member, candidates.iter().map(|listener| listener.sockets.len()).sum());
            }
            sockets.extend(bind::inet_group(spec, address, count - sockets.len())?);
        }
        Ok(sockets)
    }

    fn adopt(
        &mut self,
        spec: &BindSpec,
        offered: &OfferedListener,
        offer: &Offer,
    ) -> io::Result<Vec<Socket>> {
        let inodes = offered.sockets.iter().map(socket_inode).collect::<io::Result<Vec<_>>>()?;
        let mut adopted = Adopted { previous_options: offered.options.clone(), links: Vec::new() };
        for link in offer.links.iter().filter(|link| inodes.contains(&link.inode)) {
            adopted.links.push(Link { channel: link.channel.try_clone()?, ..*link });
        }
        self.adopted.insert(Arc::as_ptr(&spec.listener).addr(), adopted);
        offered.sockets.iter().map(Socket::try_clone).collect()
    }

    /// Opens all sockets for traffic and applies their new options.
    pub(super) fn complete(mut self, plan: &Plan) -> io::Result<()> {
        for spec in plan.binds.iter().filter(|spec| must_listen(spec)) {
            for socket in inventory::sockets(&spec.listener)? {
                bind::listen(spec, socket)
                    .map_err(|failure| io::Error::other(BindError::new(spec, failure)))?;
            }
        }

        for spec in &plan.binds {
            let Some(adopted) = self.adopted.remove(&Arc::as_ptr(&spec.listener).addr()) else {
                continue;
            };
            let sockets = inventory::sockets(&spec.listener)?;
            for socket in &sockets {
                options::update_or_warn(spec, socket, &adopted.previous_options);
                if matches!(spec.address, Address::Inet { .. }) {
                    // Several sockets on one port need the option in order to resume after a pause.
                    // It is best effort, because the reload can no longer fail here.
                    let _ = socket.set_reuse_port(spec.shares_port || sockets.len() > 1);
                    unblock(spec, socket);
                }
            }
            if let Some(local) = sockets.first().and_then(|socket| socket.local_addr().ok()?.as_socket())
                && let Some(hooks) = link_hooks()
            {
                for link in adopted.links {
                    (hooks.inherit)(link, local, &spec.options);
                }
            }
        }
        Ok(())
    }
}

/// Returns whether `spec` is a TCP listener that waits for neither a lease nor `enable frontend`.
fn must_listen(spec: &BindSpec) -> bool {
    let is_enabled = spec.listener.frontend.load_full().is_none_or(|frontend| frontend.gate.is_open());
    let is_tcp = matches!(spec.address, Address::Inet { .. }) && !spec.listener.is_datagram;
    is_tcp && is_enabled && spec.listener.permit.is_none()
}

/// Removes whatever keeps traffic from an adopted socket.
fn unblock(spec: &BindSpec, socket: &Socket) {
    if spec.listener.is_datagram {
        steering::release(socket);
        // A listening datagram socket has a peer only if it was connected in order to exclude it from the traffic.
        if socket.peer_addr().is_ok() {
            lb_wire::sys::datagram::set_receiving(socket, true);
        }
    } else {
        // A VIP handover leaves a filter that drops SYNs. The call fails harmlessly if there is none.
        let _ = socket.detach_filter();
    }
}
