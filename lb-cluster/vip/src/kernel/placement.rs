//! Adds, refreshes, announces and removes the VIPs and their routes.
//!
//! This work grows with the number of VIPs and waits for the kernel's routing lock, so it has its own thread and
//! never delays a renewal of the *guard*, the packet filter that blocks the VIPs without a lease. Requests that have
//! not started are merged. Addresses are added with a short lifetime, so that they disappear if lb dies, and must
//! therefore be refreshed.
//!
//! The thread also removes the VIPs by itself when the lease ends. This covers the case that another program's long
//! firewall transaction deletes the guard and also blocks the thread that would restore it.
//!
//! After a handover, this node *drains*: it keeps the VIPs for its open connections, without announcing them. They are
//! then *diverted*, so that new connections from local programs go to the new holder.

use super::address::{self, InterfaceAddress, Link};
use super::netlink::Socket;
use super::relay::LocalRoutes;
use super::stranded::{Cleanup, Release};
use super::{GuardKind, VipOptions, clock, frames, virtual_route};
use crate::Moment;
use crate::lease::MAX_GUARD_DELAY;
use crate::urgency;
use lb_wire::process::{self, Severity};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::socket::{MsgFlags, sendto};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::take;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread::{JoinHandle, yield_now};
use std::time::Duration;

/// Numbers of IPv4 and of IPv6 VIPs that each add a second to the address lifetime. Refreshing an IPv6 address
/// takes the kernel much longer.
const IPV4_VIPS_PER_SECOND: usize = 100;
const IPV6_VIPS_PER_SECOND: usize = 20;
/// Thousandths of a burst by which the next burst is rotated. The golden ratio spreads the starts evenly.
const BURST_ROTATION: usize = 382;
/// Time after which [`Placement::add`] fails if the thread has not managed to add any VIP.
const ADD_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for room in the send buffer during a burst of announcements.
const SEND_TIMEOUT_MS: u8 = 20;

/// The existing interfaces, by name.
pub(super) type Links = BTreeMap<String, Link>;

/// An announcement.
struct Frame {
    interface_index: u32,
    ether_type: u16,
    bytes: Vec<u8>,
}

/// Returns the lifetime of the addresses in seconds. With a lifetime of N, each refresh covers one in N addresses,
/// which keeps its cost constant. Without a packet filter (`Weak`), only the expiry stops a VIP, so the lifetime is
/// minimal.
pub(super) fn lifetime(addresses: &[InterfaceAddress], kind: GuardKind) -> u32 {
    let ipv4 = addresses.iter().filter(|vip| vip.ip.is_ipv4()).count();
    let ipv6 = addresses.len() - ipv4;
    let extra = ipv4 / IPV4_VIPS_PER_SECOND + ipv6 / IPV6_VIPS_PER_SECOND;
    if kind == GuardKind::Weak { 1 } else { 1 + u32::try_from(extra).unwrap_or_default() }
}

#[derive(Clone, Copy)]
enum Job {
    Add,
    Remove,
    Announce,
    /// Resets the connections of local programs to VIPs that have left this node.
    CleanUp(Release),
}

/// Pending requests, and the state that callers share with the thread.
#[derive(Default)]
struct Queue {
    /// The latest request to add or to remove.
    change: Option<Job>,
    must_announce: bool,
    cleanup: Option<Release>,
    links: Links,
    /// Whether every VIP is assumed to be on its interface, so that the next `Add` need only refresh some.
    has_all_vips: bool,
    /// Whether a VIP has been added since the last request to remove them.
    has_added: bool,
    /// Time of the first request to add since the last request to remove.
    add_requested_at: Option<Moment>,
    /// End of the lease or of the drain. The thread adds nothing after it.
    deadline: Moment,
    /// End of the lease. Nothing is announced after it, because on older kernels the guard cannot block announcements.
    lease_end: Moment,
    /// Time at which the thread removes the VIPs without a request.
    expiry: Option<Moment>,
    /// Whether the VIPs were removed at `expiry`, so that the next renewal must restore them.
    has_expired: bool,
    /// Whether the VIPs are routed to the new holder while they drain.
    is_diverted: bool,
    has_thread: bool,
    add_error: Option<io::Error>,
    remove_failed: bool,
}

impl Queue {
    fn take_job(&mut self) -> Option<Job> {
        if let Some(job) = self.change.take() {
            return Some(job);
        }
        if take(&mut self.must_announce) {
            return Some(Job::Announce);
        }
        self.cleanup.take().map(Job::CleanUp)
    }

    fn forbid(&mut self) {
        self.deadline = Moment::ZERO;
        self.lease_end = Moment::ZERO;
    }

    fn request_removal(&mut self) {
        self.change = Some(Job::Remove);
        self.must_announce = false;
        self.add_error = None;
        self.has_all_vips = false;
        self.has_added = false;
        self.add_requested_at = None;
        self.expiry = None;
        self.has_expired = false;
    }
}

struct Shared {
    /// Never locked during a system call.
    queue: Mutex<Queue>,
    queued: Condvar,
    /// Locked before a job is taken from the queue, so that jobs run in order.
    worker: Mutex<Worker>,
}

/// Handle for requests about the addresses. They run on the calling thread until [`Self::spawn`] is called.
pub(super) struct Placement {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Placement {
    pub(super) fn new(routes: Socket, packets: OwnedFd, local_routes: LocalRoutes) -> Self {
        let worker = Mutex::new(Worker {
            routes,
            packets,
            addresses: Vec::new(),
            options: VipOptions::default(),
            lifetime: 1,
            next_refresh: 0,
            first_frame: 0,
            failing_routes: BTreeSet::new(),
            cleanup: Cleanup::default(),
            local_routes,
        });
        Self {
            shared: Arc::new(Shared { queue: Mutex::default(), queued: Condvar::new(), worker }),
            thread: None,
        }
    }

    /// Replaces the settings. First removes the VIPs `obsolete`, and the routes that are no longer configured.
    pub(super) fn configure(
        &self,
        addresses: &[InterfaceAddress],
        options: &VipOptions,
        lifetime: u32,
        obsolete: &BTreeSet<IpAddr>,
    ) {
        let mut worker = self.shared.worker.lock();
        // Narrow the worker's settings to the obsolete entries, so that `worker.remove` deletes only those.
        worker.addresses.retain(|vip| obsolete.contains(&vip.ip));
        worker.options.routes.retain(|route| !options.routes.contains(route));
        let links = {
            let mut queue = self.shared.queue.lock();
            // The guard does not cover the new VIPs yet.
            queue.forbid();
            queue.has_all_vips = false;
            queue.links.clone()
        };
        worker.remove(&links);

        worker.addresses = addresses.to_vec();
        worker.options = options.clone();
        worker.lifetime = lifetime;
    }

    pub(super) fn spawn(&mut self) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        shared.queue.lock().has_thread = true;
        self.thread = Some(urgency::spawn("lb-placement", move || {
            while shared.wait_for_job() {
                shared.run_jobs();
            }
        })?);
        Ok(())
    }

    /// Discards the waiting requests and ends the thread.
    pub(super) fn join(&mut self) {
        self.request(|queue| {
            queue.change = None;
            queue.must_announce = false;
            queue.has_thread = false;
        });
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }

    pub(super) fn set_links(&self, links: Links) {
        self.shared.queue.lock().links = links;
    }

    /// Permits the VIPs on this node until `deadline`, and their announcement if that is the end of a lease.
    pub(super) fn permit(&self, deadline: Moment, is_lease: bool) {
        let mut queue = self.shared.queue.lock();
        queue.deadline = deadline;
        queue.cleanup = None;
        queue.lease_end = if is_lease { deadline } else { Moment::ZERO };
        if take(&mut queue.has_expired) {
            queue.change = Some(Job::Add);
        }

        let expiry = deadline + MAX_GUARD_DELAY;
        let previous = queue.expiry.replace(expiry);
        if previous.is_none_or(|previous| expiry < previous) {
            self.shared.queued.notify_one();
        }
    }

    /// Stops adding and announcing the VIPs.
    pub(super) fn forbid(&self) {
        self.shared.queue.lock().forbid();
    }

    /// Resets the connections of local programs to the VIPs, once those have been removed.
    pub(super) fn clean_up(&self, release: Release) {
        self.request(|queue| queue.cleanup = Some(release));
    }

    pub(super) fn is_diverted(&self) -> bool {
        self.shared.queue.lock().is_diverted
    }

    /// Starts diverting the VIPs now, or stops with the next [`Self::add`] or [`Self::remove`].
    pub(super) fn set_diverted(&self, is_diverted: bool) {
        if is_diverted != self.is_diverted() {
            self.request(|queue| {
                queue.is_diverted = is_diverted;
                queue.has_all_vips = false;
                if is_diverted && queue.change.is_none() {
                    queue.change = Some(Job::Add);
                }
            });
        }
    }

    /// Makes the next [`Self::add`] cover every VIP.
    pub(super) fn invalidate(&self) {
        self.shared.queue.lock().has_all_vips = false;
    }

    /// Adds or refreshes the VIPs. With a thread, an error is that of an earlier request.
    pub(super) fn add(&self) -> io::Result<()> {
        self.request(|queue| queue.change = Some(Job::Add));

        let mut queue = self.shared.queue.lock();
        let now = clock();
        let add_requested_at = *queue.add_requested_at.get_or_insert(now);
        if let Some(error) = queue.add_error.take() {
            return Err(error);
        }
        if !queue.has_added && now > add_requested_at + ADD_TIMEOUT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    /// Removes the VIPs, before returning if `is_blocking` is true. Returns false if the last attempt left one behind.
    pub(super) fn remove(&self, is_blocking: bool) -> bool {
        self.request(Queue::request_removal);
        if is_blocking {
            self.shared.run_jobs();
        }
        !self.shared.queue.lock().remove_failed
    }

    /// Announces all VIPs in one burst, once they have been added.
    pub(super) fn announce_all(&self) {
        self.request(|queue| queue.must_announce = true);
    }

    pub(super) fn announce_one(&self, number: usize) {
        let links = self.shared.queue.lock().links.clone();
        let worker = self.shared.worker.lock();
        if let Some(frame) = worker.frames(&links).get(number) {
            // `send` logs its failures, and announcements are repeated.
            let _ = worker.send(frame, &self.shared);
        }
    }

    fn request(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.shared.queue.lock());
        if self.thread.is_some() {
            self.shared.queued.notify_one();
        } else {
            self.shared.run_jobs();
        }
    }
}

impl Drop for Placement {
    fn drop(&mut self) {
        self.join();
    }
}

impl Shared {
    /// Blocks until a job is queued. Returns false if the thread must end.
    fn wait_for_job(&self) -> bool {
        let mut queue = self.queue.lock();
        while queue.has_thread {
            let left = queue.expiry.map(|expiry| expiry.saturating_sub(clock()));
            if left == Some(Duration::ZERO) {
                queue.request_removal();
                queue.has_expired = true;
            }
            if queue.change.is_some() || queue.must_announce || queue.cleanup.is_some() {
                return true;
            }
            match left {
                Some(left) => {
                    self.queued.wait_for(&mut queue, left);
                }
                None => self.queued.wait(&mut queue),
            }
        }
        false
    }

    fn run_jobs(&self) {
        let mut worker = self.worker.lock();
        loop {
            let mut queue = self.queue.lock();
            let Some(job) = queue.take_job() else { return };
            let links = queue.links.clone();
            let is_refresh = queue.has_all_vips;
            // Set the flag before the work, so that an `invalidate` during the work is not overwritten.
            queue.has_all_vips |= matches!(job, Job::Add);
            drop(queue);

            match job {
                Job::Add => {
                    let result = worker.add(&links, is_refresh, self);
                    let mut queue = self.queue.lock();
                    queue.has_all_vips &= matches!(result, Ok(true));
                    queue.add_error = result.err();
                }
                Job::Remove => {
                    let is_removed = worker.remove(&links);
                    self.queue.lock().remove_failed = !is_removed;
                }
                Job::Announce => worker.announce(&links, self),
                Job::CleanUp(release) => {
                    let vips = worker.addresses.iter().map(|vip| vip.ip).collect();
                    let interfaces = worker.addresses.iter().filter_map(|vip| links.get(&vip.interface));
                    let interfaces = interfaces.map(|link| link.index).collect();
                    worker.cleanup = Cleanup::start(vips, interfaces, release);
                }
            }
        }
    }

    /// Yields to the threads that renew the lease, which have the same real-time priority. Returns whether the
    /// VIPs still belong on this node.
    fn yield_and_check_deadline(&self) -> bool {
        yield_now();
        let queue = self.queue.lock();
        !queue.has_thread || clock() < queue.deadline
    }
}

struct Worker {
    routes: Socket,
    packets: OwnedFd,
    addresses: Vec<InterfaceAddress>,
    options: VipOptions,
    lifetime: u32,
    /// Position of the address that was refreshed longest ago.
    next_refresh: usize,
    /// Index of the announcement with which the next burst starts.
    first_frame: usize,
    /// Positions of the routes whose failure has been logged.
    failing_routes: BTreeSet<usize>,
    cleanup: Cleanup,
    local_routes: LocalRoutes,
}

impl Worker {
    /// Adds all VIPs, or refreshes the next share of them if `is_refresh`. Returns false if the deadline passed first.
    fn add(&mut self, links: &Links, is_refresh: bool, shared: &Shared) -> io::Result<bool> {
        self.cleanup.cancel();
        let is_diverted = shared.queue.lock().is_diverted;
        if !is_diverted {
            self.local_routes.prepare_return(&mut self.routes)?;
        }

        let total = self.addresses.len();
        let count = if is_refresh { total.div_ceil(self.lifetime as usize) } else { total };
        for _ in 0..count {
            let Some(vip) = self.addresses.get_mut(self.next_refresh % total) else { break };
            let link = links.get(&vip.interface).ok_or(Errno::ENODEV)?;
            address::enable_promote_secondaries(vip);
            if !shared.yield_and_check_deadline() {
                return Ok(false);
            }

            let label = self.options.labels.get(&vip.ip).map(String::as_str);
            let mut stays_off_interface = false;
            if is_diverted {
                stays_off_interface =
                    self.local_routes.divert(&mut self.routes, vip, link.index, self.lifetime);
            }
            if !stays_off_interface {
                address::add_with(&mut self.routes, vip, link.index, self.lifetime, label)?;
            }

            // Delete the neighbour entry that points to the previous holder. The kernel ignores announcements for its
            // own addresses, so the entry would be stale after the next move.
            if !is_refresh && !self.options.macs.contains_key(&vip.ip) {
                address::forget_neighbour(&mut self.routes, vip.ip, link.index);
            }
            if !is_refresh && !is_diverted {
                LocalRoutes::reroute_sockets(&mut self.routes, vip, link.index);
            }
            shared.queue.lock().has_added = true;
            self.next_refresh = (self.next_refresh + 1) % total;
        }

        if is_diverted {
            // The kernel would reject a route with a VIP as its source.
            return Ok(true);
        }
        self.local_routes.clear(&mut self.routes, &self.addresses);
        self.add_virtual_routes();
        Ok(true)
    }

    fn add_virtual_routes(&mut self) {
        for (position, route) in self.options.routes.iter().enumerate() {
            let Err(error) = virtual_route::add(&mut self.routes, route) else {
                self.failing_routes.remove(&position);
                continue;
            };
            let is_first_failure = self.failing_routes.insert(position);
            if is_first_failure {
                let text = format!(
                    "cluster: cannot add the virtual route to {}/{}, and will keep trying: {error}",
                    route.destination, route.prefix
                );
                process::report(Severity::Warning, &text);
            }
        }
    }

    fn remove(&mut self, links: &Links) -> bool {
        self.next_refresh = 0;
        self.failing_routes.clear();
        for route in self.options.routes.iter().rev() {
            virtual_route::remove(&mut self.routes, route);
        }

        let mut is_removed = true;
        // Go backwards, because removing the first address of a subnet makes the kernel reinsert all later ones.
        for vip in self.addresses.iter_mut().rev() {
            let Some(link) = links.get(&vip.interface) else { continue };
            // Another program may have added the VIP before the node's own address.
            address::enable_promote_secondaries(vip);
            if let Err(error) = address::remove(&mut self.routes, vip, link.index) {
                tracing::debug!("cluster: cannot remove VIP {}: {error}", vip.ip);
                is_removed = false;
            }
            yield_now();
        }
        self.local_routes.clear(&mut self.routes, &self.addresses);
        is_removed
    }

    fn frames(&self, links: &Links) -> Vec<Frame> {
        let mut all = Vec::new();
        for vip in &self.addresses {
            if let Some(&Link { index, mac: Some(own), .. }) = links.get(&vip.interface) {
                let mac = self.options.macs.get(&vip.ip).copied().unwrap_or(own);
                for (ether_type, bytes) in frames::announcements(mac, vip.ip) {
                    all.push(Frame { interface_index: index, ether_type, bytes });
                }
            }
        }
        all
    }

    fn announce(&mut self, links: &Links, shared: &Shared) {
        let mut frames = self.frames(links);
        let first = self.first_frame.checked_rem(frames.len()).unwrap_or_default();
        frames.rotate_left(first);
        // A switch that limits broadcasts drops the end of a burst, so each burst starts elsewhere.
        self.first_frame = first + frames.len() * BURST_ROTATION / 1000;

        for frame in &frames {
            if !shared.yield_and_check_deadline() {
                return;
            }
            if let Err(Errno::EAGAIN | Errno::ETIME) = self.send(frame, shared) {
                return;
            }
        }
    }

    /// Sends an announcement. Fails with `ETIME` if the lease has ended.
    fn send(&self, frame: &Frame, shared: &Shared) -> nix::Result<usize> {
        let to = crate::sys::link_address(frame.interface_index, frame.ether_type).ok_or(Errno::ENODEV)?;
        let send = || {
            let lease_end = shared.queue.lock().lease_end;
            if clock() >= lease_end {
                return Err(Errno::ETIME);
            }
            sendto(self.packets.as_raw_fd(), &frame.bytes, &to, MsgFlags::empty())
        };

        let mut result = send();
        if result == Err(Errno::EAGAIN) {
            // The second attempt reports whether there is room.
            let _ = poll(&mut [PollFd::new(self.packets.as_fd(), PollFlags::POLLOUT)], SEND_TIMEOUT_MS);
            result = send();
        }
        result.inspect_err(|error| tracing::debug!("cluster: cannot send a VIP announcement: {error}"))
    }
}
