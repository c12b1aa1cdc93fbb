//! Listen leases, which permit this node to accept connections on a VIP. There is one per VIP group,
//! because groups move between nodes independently.

use super::ListenLease;
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

/// One listen lease per group of VIPs that move together. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ListenLeases(Arc<[(Vec<IpAddr>, ListenLease)]>);

impl Default for ListenLeases {
    /// Creates a single lease that applies to every address.
    fn default() -> Self {
        Self::new([Vec::new()])
    }
}

impl ListenLeases {
    /// Creates one lease per VIP group, or a single lease if there are no groups.
    pub fn new(groups: impl IntoIterator<Item = Vec<IpAddr>>) -> Self {
        let mut leases: Vec<_> = groups.into_iter().map(|ips| (ips, ListenLease::default())).collect();
        if leases.is_empty() {
            leases.push((Vec::new(), ListenLease::default()));
        }
        Self(leases.into())
    }

    /// Returns the lease for `ip`. Addresses outside any group use the first lease.
    pub fn of(&self, ip: IpAddr) -> ListenLease {
        let group = self.0.iter().find(|(ips, _)| ips.contains(&ip)).or(self.0.first());
        group.map(|(_, lease)| lease.clone()).unwrap_or_default()
    }

    /// Returns all leases in group order.
    pub fn all(&self) -> impl Iterator<Item = &ListenLease> {
        self.0.iter().map(|(_, lease)| lease)
    }

    /// Returns the total number of open client connections to the VIPs of all VIP groups.
    pub fn running(&self) -> usize {
        self.all().map(|lease| lease.running().1).sum()
    }

    /// Waits until this node gains or loses the lease of any VIP group. Returns each group's lease term
    /// number, or `None` for a lease that is not granted. `seen` is the result of the previous call.
    pub async fn terms_changed(&self, seen: &[Option<u64>]) -> Vec<Option<u64>> {
        let seen = seen.iter().copied().chain(std::iter::repeat(None));
        wait_any(self.all().zip(seen).map(|(lease, seen)| lease.wait_for_term_change(seen))).await;
        self.all().map(ListenLease::current_term).collect()
    }
}

/// Waits until any of the futures completes.
pub async fn wait_any(waits: impl Iterator<Item = impl Future>) {
    let mut waits: Vec<_> = waits.map(Box::pin).collect();
    poll_fn(|cx| {
        let has_ended = waits.iter_mut().any(|wait| Pin::new(wait).poll(cx).is_ready());
        if has_ended { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use std::time::{Duration, Instant};

    #[tokio::test]
    async fn each_group_has_its_own_lease() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let leases = ListenLeases::new([vec![ip("10.0.0.1")], vec![ip("10.0.0.2"), ip("::2")]]);
        let second = leases.of(ip("::2"));
        let (terms, ()) = tokio::join!(leases.terms_changed(&[]), async {
            second.grant(Instant::now() + Duration::from_secs(600));
        });
        assert!(matches!(terms[..], [None, Some(_)]), "{terms:?}");
        assert!(leases.of(ip("10.0.0.2")).is_granted() && !leases.of(ip("10.0.0.1")).is_granted());
        assert!(!leases.of(ip("10.0.0.9")).is_granted(), "an unknown address uses the first group");
        let (terms, ()) = tokio::join!(leases.terms_changed(&terms), async { second.withdraw() });
        assert_eq!(terms, [None, None]);
    }
}
