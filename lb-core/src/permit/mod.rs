//! Leave to answer at addresses that are not always this node's. It ends by itself: whoever grants it says until when.
//! Whoever withdraws it finds nobody listening there when that returns.

mod filter;
mod gate;
mod probe;
mod several;
mod shared;
mod tenure;

pub use gate::{Entrance, Gate};
pub(crate) use probe::PATIENCE;
pub use probe::Probe;
pub use several::Permits;
pub(crate) use several::first;
pub(crate) use shared::Socket as SharedSocket;
pub use tenure::{Covered, Tenure};

use socket2::Socket;
use std::io;
use std::net::{IpAddr, Shutdown};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// Whether to listen on some addresses now; clones are the same. Nothing is granted at first.
#[derive(Clone, Debug)]
pub struct Permit(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The instants count from here.
    origin: Instant,
    /// Nanoseconds until the end; 0: withdrawn.
    until: AtomicU64,
    /// Counts tenures, so that none is taken for another that followed it unseen.
    number: AtomicU64,
    /// Tells of beginnings and of withdrawals. Ends by time are found by waiting for them.
    turns: watch::Sender<()>,
    /// Whether clients are served is to be looked at now.
    asked: Notify,
    /// Sockets that listen by it.
    sockets: Mutex<Vec<Weak<Socket>>>,
    /// Sockets that listen as soon as it is granted, and how many clients may wait at each.
    waiting: Mutex<Vec<(Weak<Socket>, i32)>>,
    /// Sockets that listen at other addresses as well.
    shared: Mutex<Vec<(Weak<SharedSocket>, Vec<IpAddr>)>>,
    /// What runs by it: what began before it was to part, and what began since.
    running: [AtomicUsize; 2],
    /// The tenure is to end, and what runs may end before.
    parts: AtomicBool,
    /// Nothing more begins.
    refuses: AtomicBool,
    /// Places where clients are not served.
    complaints: AtomicUsize,
}

impl Default for Permit {
    fn default() -> Self {
        Self(Arc::new(Inner {
            origin: Instant::now(),
            until: AtomicU64::new(0),
            number: AtomicU64::new(0),
            turns: watch::Sender::new(()),
            asked: Notify::new(),
            sockets: Mutex::default(),
            waiting: Mutex::default(),
            shared: Mutex::default(),
            running: Default::default(),
            parts: AtomicBool::new(false),
            refuses: AtomicBool::new(false),
            complaints: AtomicUsize::new(0),
        }))
    }
}

impl Permit {
    /// Grants it until then, or prolongs it. For one caller at a time.
    pub fn grant(&self, until: Instant) {
        let nanos = u64::try_from(until.saturating_duration_since(self.0.origin).as_nanos());
        let begins = self.left().is_none();
        if begins {
            self.0.number.fetch_add(1, Ordering::Release);
        }
        self.0.until.store(nanos.unwrap_or(u64::MAX), Ordering::Release);
        if begins {
            self.begin();
            self.0.turns.send_replace(());
        }
    }

    /// Has all that wait for leave listen: their threads hear of it later than clients may come.
    fn begin(&self) {
        let mut sockets = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.takes_more() {
            return;
        }
        for (socket, backlog) in
            waiting.iter().filter_map(|(socket, backlog)| Some((socket.upgrade()?, *backlog)))
        {
            // A socket without a filter says so. Whoever accepts tells of what else is wrong.
            let _ = socket.detach_filter();
            if socket.listen(backlog).is_ok() {
                sockets.push(Arc::downgrade(&socket));
            }
        }
    }

    /// Has a socket listen from the moment on in which leave is granted, for as long as the result lives.
    ///
    /// # Errors
    /// There are no more descriptors.
    pub(crate) fn expect(&self, socket: &Socket, backlog: i32) -> io::Result<Arc<Socket>> {
        let kept = Arc::new(socket.try_clone()?);
        let mut waiting = self.0.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.retain(|(socket, _)| socket.strong_count() > 0);
        waiting.push((Arc::downgrade(&kept), backlog));
        Ok(kept)
    }

    /// Ends it now: no socket listens by it any more.
    pub fn withdraw(&self) {
        let mut sockets = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.until.store(0, Ordering::Release);
        for socket in sockets.drain(..).filter_map(|socket| socket.upgrade()) {
            quieten(&socket);
        }
        drop(sockets);
        self.0.turns.send_replace(());
    }

    /// Has a socket listen, for as long as the result lives and this is granted; none when it is not.
    ///
    /// # Errors
    /// The system's: another listens on the address, or there are too many descriptors.
    pub fn listen(&self, socket: &Socket, backlog: i32) -> io::Result<Option<Arc<Socket>>> {
        let mut sockets = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.takes_more() {
            return Ok(None);
        }
        // One that an earlier end has left; without one that is an error.
        let _ = socket.detach_filter();
        let kept = Arc::new(socket.try_clone()?);
        socket.listen(backlog)?;
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.push(Arc::downgrade(&kept));
        Ok(Some(kept))
    }

    /// From here on what begins is told from what runs already: this is to end, and what runs may end before.
    pub fn part(&self) {
        self.0.parts.store(true, Ordering::Release);
    }

    /// Requests for new connections are passed over from now on; what was let in goes on, and is served.
    pub fn refuse(&self) {
        let sockets = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.refuses.store(true, Ordering::Release);
        for socket in sockets.iter().filter_map(Weak::upgrade) {
            if filter::ignore(&socket, &[]).is_err() {
                quieten(&socket);
            }
        }
        drop(sockets);
        for (socket, ips) in &*self.0.shared.lock().unwrap_or_else(PoisonError::into_inner) {
            socket.upgrade().iter().for_each(|socket| socket.ignore(ips));
        }
    }

    /// The tenure goes on after all: connections are let in again, and stay.
    pub fn admit(&self) {
        let sockets = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        self.0.parts.store(false, Ordering::Release);
        if !self.0.refuses.swap(false, Ordering::AcqRel) {
            return;
        }
        // A socket without a filter says so.
        for socket in sockets.iter().filter_map(Weak::upgrade) {
            let _ = socket.detach_filter();
        }
        drop(sockets);
        for (socket, ips) in &*self.0.shared.lock().unwrap_or_else(PoisonError::into_inner) {
            socket.upgrade().iter().for_each(|socket| socket.heed(ips));
        }
    }

    /// Knows a socket that listens at these addresses of the permit's and at others, for as long as the socket lives.
    fn share(&self, socket: &Arc<SharedSocket>, ips: Vec<IpAddr>) {
        let mut shared = self.0.shared.lock().unwrap_or_else(PoisonError::into_inner);
        shared.retain(|(socket, _)| socket.strong_count() > 0);
        shared.push((Arc::downgrade(socket), ips));
    }

    /// This permit is that one, not only equal to it.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The permit is granted, and lets connections in.
    #[inline]
    pub fn takes_more(&self) -> bool {
        self.is_granted() && !self.0.refuses.load(Ordering::Acquire)
    }

    /// The tenure is to end: what runs should come to its end.
    #[inline]
    pub fn parts(&self) -> bool {
        self.0.parts.load(Ordering::Acquire)
    }

    /// How much runs by it: what began before [`Self::part`], and all.
    pub fn running(&self) -> (usize, usize) {
        let [before, since] = [0, 1].map(|age| self.count(age).load(Ordering::Acquire));
        (before, before + since)
    }

    /// What begins now is counted there.
    fn age(&self) -> usize {
        usize::from(self.0.parts.load(Ordering::Acquire))
    }

    fn count(&self, age: usize) -> &AtomicUsize {
        let [before, since] = &self.0.running;
        if age == 0 { before } else { since }
    }

    /// Clients that come by it are served, as far as is known.
    pub fn is_served(&self) -> bool {
        self.0.complaints.load(Ordering::Relaxed) == 0
    }

    /// Has it looked now whether clients would be served: while nobody is to listen by it, that is seldom looked at.
    pub fn ask(&self) {
        self.0.asked.notify_waiters();
    }

    /// Waits until it is to be looked at whether clients would be served: somebody asks, or this is granted.
    pub(crate) async fn is_wanted(&self) {
        tokio::select! {
            () = self.0.asked.notified() => {}
            _ = self.turned(None) => {}
        }
    }

    /// Clients are not served at some place, for as long as the result lives.
    pub(crate) fn complain(&self) -> Complaint {
        self.0.complaints.fetch_add(1, Ordering::Relaxed);
        Complaint(self.clone())
    }

    /// Has a socket listen no more.
    pub fn rest(&self, socket: &Socket) {
        let _in_turn = self.0.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        quieten(socket);
    }

    /// The permit is granted, and has not ended.
    #[inline]
    pub fn is_granted(&self) -> bool {
        self.left().is_some()
    }

    /// The number of the tenure that goes on now.
    pub fn tenure(&self) -> Option<u64> {
        // In this order: a number that is read too late belongs to a tenure that has begun since, which goes on.
        self.left().map(|_| self.0.number.load(Ordering::Acquire))
    }

    /// True when the tenure of that number is over.
    #[inline]
    pub fn is_over(&self, tenure: u64) -> bool {
        self.tenure() != Some(tenure)
    }

    /// Waits until the tenure is another than the one last seen, or there is none; then says which.
    pub async fn turned(&self, seen: Option<u64>) -> Option<u64> {
        let mut turns = self.0.turns.subscribe();
        loop {
            let tenure = self.tenure();
            if tenure != seen {
                return tenure;
            }
            let left = self.left();
            tokio::select! {
                _ = turns.changed() => {}
                () = tokio::time::sleep(left.unwrap_or_default()), if left.is_some() => {}
            }
        }
    }

    fn left(&self) -> Option<Duration> {
        let until = Duration::from_nanos(self.0.until.load(Ordering::Acquire));
        until.checked_sub(self.0.origin.elapsed()).filter(|left| !left.is_zero())
    }
}

/// Somewhere clients are not served.
#[derive(Debug)]
pub(crate) struct Complaint(Permit);

impl Drop for Complaint {
    fn drop(&mut self) {
        self.0.0.complaints.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Has a socket listen no more; connections that were not accepted yet are reset.
pub(crate) fn quieten(socket: &Socket) {
    // One that does not listen would be marked as shut for reading, and so would all connections that it accepts later.
    if socket.is_listener().unwrap_or(false) {
        // The call fails where another descriptor's owner was faster.
        let _ = socket.shutdown(Shutdown::Read);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::io::{Read, Write};

    const LONG: Duration = Duration::from_secs(600);

    #[tokio::test]
    async fn it_ends_by_will_and_by_time() {
        let permit = Permit::default();
        assert!(!permit.is_granted());
        permit.grant(Instant::now() + LONG);
        let first = permit.turned(None).await;
        assert!(permit.is_granted() && first.is_some());
        let (turned, ()) = tokio::join!(permit.turned(first), async { permit.withdraw() });
        assert_eq!(turned, None);
        assert!(!permit.is_granted());
        permit.grant(Instant::now() + Duration::from_millis(5));
        permit.turned(permit.tenure()).await;
        assert!(!permit.is_granted());
    }

    #[test]
    fn it_is_served_until_somebody_complains_and_again_when_all_are_content() {
        let permit = Permit::default();
        let complaints = [permit.complain(), permit.complain()];
        for complaint in complaints {
            assert!(!permit.is_served());
            drop(complaint);
        }
        assert!(permit.is_served());
    }

    #[test]
    fn sockets_that_wait_for_leave_listen_when_it_was_granted() {
        let permit = Permit::default();
        let address = lb_harness::loopback::free_port().unwrap();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&address.into()).unwrap();
        let connects = || std::net::TcpStream::connect(address).is_ok();
        let waiting = permit.expect(&socket, 8).unwrap();
        assert!(!connects());
        permit.grant(Instant::now() + LONG);
        assert!(connects());
        permit.withdraw();
        assert!(!connects());
        // Nobody waits any more.
        drop(waiting);
        permit.grant(Instant::now() + LONG);
        assert!(!connects());
    }

    #[test]
    fn nobody_listens_when_it_was_withdrawn() {
        let permit = Permit::default();
        let socket = Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        // One that the kernel chose would be lost with the first rest.
        let address = lb_harness::loopback::free_port().unwrap();
        socket.bind(&address.into()).unwrap();
        let connects = || std::net::TcpStream::connect(address).is_ok();
        assert!(permit.listen(&socket, 8).unwrap().is_none() && !connects());
        permit.grant(Instant::now() + LONG);
        let listening = permit.listen(&socket, 8).unwrap();
        assert!(listening.is_some() && connects());
        permit.withdraw();
        assert!(!connects());
        // Resting twice harms no later connection.
        permit.rest(&socket);
        permit.grant(Instant::now() + LONG);
        assert!(permit.listen(&socket, 8).unwrap().is_some());
        let mut client = std::net::TcpStream::connect(address).unwrap();
        client.write_all(b"heard").unwrap();
        let mut buffer = [0; 5];
        let (accepted, _) = socket.accept().unwrap();
        std::net::TcpStream::from(accepted).read_exact(&mut buffer).unwrap();
    }
}
