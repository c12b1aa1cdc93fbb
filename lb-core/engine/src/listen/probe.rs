//! Tests whether this node's VIP listeners accept connections, and reach their backends. Each backend that a listener
//! cannot serve lowers the node's rank as a holder of the VIP.
//!
//! The test opens a local connection, called a probe, to each listener. It runs ten times per second while
//! this node holds the VIP or the test is failing. Otherwise it runs every two seconds, or when the cluster
//! requests it. The accept loop recognises probes by their source address and does not count them as
//! sessions.
//!
//! A full accept queue or a connection limit does not fail the test, because another node would fill up too.
//! A backend without usable servers fails it only if another node can reach one of those servers.

use super::reachability::{Reachability, Unreachable};
use crate::hold;
use lb_proxy::compile::Plan;
use lb_proxy::model::proxy::{Frontend, Listener};
use lb_wire::lease::{Covered, FailureGuard, ListenLease, PROBE_TIMEOUT, Probe, wait_any};
use lb_wire::process::{self, Severity};
use lb_wire::thread::{Mailboxes, Phase};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Interval between test connections to a listener while this node holds its VIP, or after a failed test.
const ACTIVE_PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between test connections to a healthy listener whose VIP this node does not hold. The cluster can
/// request an earlier test.
const STANDBY_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A listener to test with local connections. If the test fails, this node may not hold the listener's VIPs.
pub(crate) struct ProbeTarget<'a> {
    pub(crate) listener: &'a Arc<Listener>,
    /// The name of the listener's frontend.
    pub(crate) frontend: &'a str,
    pub(crate) probe: &'a Arc<Probe>,
    /// The listen leases (permissions to accept connections) of the VIPs that this listener serves.
    pub(crate) permits: Vec<ListenLease>,
}

/// Selects the listeners to test with local connections. Listeners bound to a VIP are selected. A wildcard
/// listener is selected only if it serves a VIP group that has no listener of its own.
pub(crate) fn probe_targets(plan: &Plan) -> Vec<ProbeTarget<'_>> {
    let has_own_listener = |permit: &ListenLease| {
        let probed = plan.binds.iter().filter(|spec| spec.listener.probe.is_some());
        let mut permits = probed.filter_map(|spec| spec.listener.permit.as_ref());
        permits.any(|known| known.ptr_eq(permit))
    };

    let mut targets = Vec::new();
    for spec in &plan.binds {
        let listener = &spec.listener;
        let Some(probe) = &listener.probe else { continue };
        let permits = match (&listener.permit, &listener.covered) {
            (Some(permit), _) => vec![permit.clone()],
            (None, covered) => {
                let covered = covered.as_ref().map(Covered::distinct_leases).unwrap_or_default();
                covered.into_iter().filter(|permit| !has_own_listener(permit)).collect()
            }
        };
        if !permits.is_empty() {
            targets.push(ProbeTarget { listener, frontend: &spec.proxy, probe, permits });
        }
    }
    targets
}

/// The task that probes one listener.
pub(crate) struct ListenerProber {
    pub(crate) listener: Arc<Listener>,
    /// The name of the listener's frontend.
    pub(crate) frontend: String,
    pub(crate) probe: Arc<Probe>,
    /// The leases of the VIPs that this listener serves. If the listener fails its test, the failure is
    /// reported to each lease. Only a wildcard listener can have more than one.
    pub(crate) permits: Vec<ListenLease>,
    pub(crate) phase: watch::Receiver<Phase>,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) reachability: Rc<Reachability>,
}

/// The reason why the self-test failed.
enum ProbeFailure {
    /// The listener does not accept connections, so it serves none of its frontend's backends.
    Closed { backends: usize },
    /// Only other nodes reach some of the backends.
    BackendUnreachable(Unreachable),
}

impl ProbeFailure {
    /// Returns the number of backends that the listener cannot serve, and at least 1.
    fn count(&self) -> usize {
        let (Self::Closed { backends: count } | Self::BackendUnreachable(Unreachable { count, .. })) = self;
        (*count).max(1)
    }

    /// Returns the start of the log message, which the listener's address follows.
    fn message(&self) -> String {
        match self {
            Self::Closed { .. } => "clients cannot be served".to_owned(),
            Self::BackendUnreachable(Unreachable { name, .. }) => format!(
                "clients cannot be served, because backend {name} is reachable only from other nodes,"
            ),
        }
    }
}

impl ListenerProber {
    /// Probes the listener until a reload replaces or removes it.
    pub(crate) async fn run(mut self) {
        // The leases count this listener as failed for as long as these guards exist.
        let mut _failure_guards: Vec<FailureGuard> = Vec::new();
        let mut unverified_guards = Vec::new();
        let mut failures: u32 = 0;

        while self.listener.successor.load().is_none() && !self.listener.is_retired() {
            if !self.has_unverified_backend() {
                unverified_guards.clear();
            } else if unverified_guards.is_empty() {
                unverified_guards.extend(self.permits.iter().map(ListenLease::report_unverified));
            }

            if let Err(failure) = self.test().await {
                _failure_guards = self
                    .permits
                    .iter()
                    .flat_map(|lease| std::iter::repeat_n(lease, failure.count()))
                    .map(ListenLease::report_failure)
                    .collect();
                failures = failures.saturating_add(1);
                // Wait for a second failure before logging. One failure is normal just after this node
                // acquires the VIP, when the socket may not be listening yet.
                if failures == 2 {
                    self.log(Severity::Warning, &failure.message());
                }
            } else {
                if failures > 1 {
                    self.log(Severity::Notice, "clients can be served again");
                }
                _failure_guards = Vec::new();
                failures = 0;
            }
            self.wait_for_next_probe(failures > 0 || !unverified_guards.is_empty()).await;
        }
    }

    async fn test(&mut self) -> Result<(), ProbeFailure> {
        if !self.is_serving_clients().await {
            let backends = self.with_frontend(|frontend| self.reachability.selectable(frontend));
            return Err(ProbeFailure::Closed { backends: backends.unwrap_or(0) });
        }
        match self.with_frontend(|frontend| self.reachability.unreachable(frontend, Instant::now())).flatten()
        {
            Some(backends) => Err(ProbeFailure::BackendUnreachable(backends)),
            None => Ok(()),
        }
    }

    fn has_unverified_backend(&self) -> bool {
        self.with_frontend(|frontend| self.reachability.has_unverified(frontend, Instant::now()))
            .unwrap_or(false)
    }

    /// Waits until the next probe is due.
    async fn wait_for_next_probe(&self, is_failing: bool) {
        if is_failing || self.permits.iter().any(ListenLease::is_granted) {
            sleep(ACTIVE_PROBE_INTERVAL).await;
            return;
        }
        // The probe is due on request or after the timeout.
        let _ =
            timeout(STANDBY_PROBE_INTERVAL, wait_any(self.permits.iter().map(ListenLease::probe_due))).await;
    }

    fn log(&self, severity: Severity, message: &str) {
        process::report(
            severity,
            &format!("{message} at {} (frontend {}).", self.listener.address, self.frontend),
        );
    }

    fn with_frontend<T>(&self, read: impl FnOnce(&Frontend) -> T) -> Option<T> {
        Listener::with_frontend(&mut Arc::clone(&self.listener), read)
    }

    fn is_disabled(&self) -> bool {
        self.with_frontend(|frontend| !frontend.gate.is_open()).unwrap_or(false)
    }

    async fn is_serving_clients(&mut self) -> bool {
        let phase = *self.phase.borrow();
        if phase != Phase::Running {
            // The test fails if the process is paused (SIGTTOU). It passes if the process is stopping,
            // because the VIPs are then handed over anyway.
            return phase != Phase::Paused;
        }
        if self.is_disabled() {
            // No other node would serve a frontend that is disabled on all of them.
            return self.with_frontend(|frontend| !frontend.gate.is_local()).unwrap_or(true);
        }
        if hold::is_active() {
            // A probe would wait in the accept queue, and delay the test of the backends.
            return true;
        }

        let permit = self.listener.permit.clone();
        // The term identifies the current grant of the lease. The outer `Option` is `None` for a wildcard listener.
        let term = permit.as_ref().map(ListenLease::current_term);
        if term == Some(None) {
            // This node does not hold the VIP's lease, so the socket is not expected to be listening.
            return true;
        }
        match self.probe.connect().await {
            Ok(stream) => self.is_accepted(stream).await,
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                // A refusal is expected if the lease has changed during the attempt.
                permit.as_ref().map(ListenLease::current_term) != term
            }
            // A connect timeout means that the accept queue is full, which is not a failure as long as the
            // traffic threads still respond.
            Err(error) if error.kind() == io::ErrorKind::TimedOut => self.threads_respond().await,
            // Any other connect error does not show that the listener is broken, so the self-test passes.
            Err(_) => true,
        }
    }

    /// Returns true if every traffic thread responds to a no-op message.
    async fn threads_respond(&self) -> bool {
        !self.mailboxes.query_all(|| ()).await.contains(&None)
    }

    /// Waits for the accept loop to close the probe connection. Returns false if the traffic
    /// threads stop responding.
    async fn is_accepted(&self, mut stream: TcpStream) -> bool {
        let mut byte = [0];
        let lease_states =
            || Vec::from_iter(self.permits.iter().map(|lease| (lease.current_term(), lease.is_accepting())));
        let initial_states = lease_states();
        while timeout(PROBE_TIMEOUT, stream.read(&mut byte)).await.is_err() {
            // Give up if the VIP has moved or the process is no longer running. The listener's reset may then have been
            // routed to another node, and the open probe would count as a connection that still has to drain.
            if lease_states() != initial_states
                || *self.phase.borrow() != Phase::Running
                || !initial_states.iter().any(|(_, accepts)| *accepts) && self.listener.permit.is_some()
            {
                // If this fails, the probe closes normally instead of with a reset.
                _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
                break;
            }
            if !self.threads_respond().await {
                return false;
            }
        }

        if let Ok(source) = stream.local_addr() {
            self.probe.forget(source.port());
        }
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::compile::compile;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_proxy::compile::{Options, Vip};
    use lb_proxy::model::check::Unconditional;
    use lb_proxy::testing::options;
    use tokio::net::TcpSocket;

    fn plan(lines: &str) -> Plan {
        let held = [Vip { ip: "127.0.9.9".parse().unwrap(), guarded: true }];
        let text = format!("frontend f\n{lines}\ndefaults\n timeout client 1s\n");
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        compile(&Arc::new(config), &Options { held: &held, ..options(None) }).unwrap().0
    }

    fn probe_addresses(lines: &str) -> Vec<String> {
        probe_targets(&plan(lines)).into_iter().map(|watched| watched.probe.at().to_string()).collect()
    }

    #[test]
    fn vip_listeners_are_probed_in_preference_to_wildcards() {
        assert_eq!(probe_addresses(" bind 127.0.9.9:80\n bind *:81\n bind 127.0.0.1:82"), ["127.0.9.9:80"]);
        assert_eq!(
            probe_addresses(" bind *:81\n bind :::83 v4v6\n bind :::84 v6only"),
            ["127.0.0.1:81", "127.0.0.1:83"]
        );
        assert_eq!(
            probe_addresses(" bind :::85").len(),
            usize::from(lb_wire::net::is_dual_stack_by_default())
        );
        assert!(probe_addresses(" bind 127.0.0.1:82").is_empty());
        // A listener restricted to an interface is not probed, because the local test connection would not
        // arrive through that interface.
        assert!(probe_addresses(" bind 127.0.9.9:80 interface eth0").is_empty());
    }

    fn prober(plan: &Plan) -> ListenerProber {
        let ProbeTarget { listener, frontend, probe, permits } = probe_targets(plan).remove(0);
        ListenerProber {
            listener: Arc::clone(listener),
            frontend: frontend.to_owned(),
            probe: Arc::clone(probe),
            permits,
            phase: watch::Sender::new(Phase::Running).subscribe(),
            mailboxes: Mailboxes::default(),
            reachability: Rc::new(Reachability::new(plan, Arc::new(Unconditional))),
        }
    }

    #[tokio::test]
    async fn only_refusing_or_disabled_listeners_fail_the_probe() {
        let listening = tokio::net::TcpListener::bind(("127.0.9.9", 0)).await.unwrap();
        let port = listening.local_addr().unwrap().port();
        let plan = plan(&format!(" bind 127.0.9.9:{port}"));
        let mut prober = prober(&plan);
        assert!(prober.is_serving_clients().await, "without a lease, no listener is expected");
        plan.permit.grant(Instant::now() + Duration::from_secs(600));
        let accepting = async {
            let (stream, source) = listening.accept().await.unwrap();
            assert!(prober.probe.is_from(source, stream.local_addr().ok()));
            assert!(!prober.probe.is_from(source, Some("127.0.0.1:1".parse().unwrap())));
            source
        };
        let probe = Arc::clone(&prober.probe);
        let (stream, source) = tokio::join!(probe.connect(), accepting);
        assert!(prober.is_accepted(stream.unwrap()).await);
        assert!(!probe.is_from(source, Some(source)), "a client may have reused the port");
        drop(listening);
        assert!(!prober.is_serving_clients().await);
        plan.frontends[0].gate.set(lb_wire::change::FrontendState::Paused);
        plan.permit.withdraw();
        assert!(prober.is_serving_clients().await, "the frontend is paused on all nodes");
        plan.frontends[0].gate.mark_local();
        assert!(!prober.is_serving_clients().await, "a paused frontend would not serve the VIP");
    }

    #[tokio::test(start_paused = true)]
    async fn full_accept_queue_does_not_fail_the_probe() {
        let listening = TcpSocket::new_v4().unwrap();
        listening.bind("127.0.9.9:0".parse().unwrap()).unwrap();
        let listening = listening.listen(1).unwrap();
        let at = listening.local_addr().unwrap();
        let plan = plan(&format!(" bind {at}"));
        let mut prober = prober(&plan);
        plan.permit.grant(Instant::now() + Duration::from_secs(600));
        let _waiting: Vec<_> = (0..2).map(|_| std::net::TcpStream::connect(at).unwrap()).collect();
        assert!(
            timeout(PROBE_TIMEOUT * 10, prober.is_serving_clients()).await.unwrap(),
            "a busy listener counts as healthy"
        );
    }
}
