//! Takeovers after pauses. Each test plays the session agent and the cluster thread.

#![allow(clippy::unwrap_used, clippy::panic)]

use super::messages::{BatchPart, Entry, Key, Session, Transfer, Update};
use super::supervisor::Supervisor;
use super::takeover::Outcome;
use super::*;
use crate::messages::blob::Blob;
use lb_vip::kernel::sessions::record::Backlog;
use lb_vip::kernel::sessions::wire::{Reply, Request, Tagged};
use lb_wire::channel::Channel;
use serde_json::json;
use tokio::time::{sleep, timeout};

const EARLIER_HOLDER: &str = "earlier";
const LONG: Duration = Duration::from_secs(3600);

/// The session thread of a holder.
struct Fixture {
    shared: Arc<Shared>,
    role: watch::Sender<Role>,
    agent: Channel<Tagged<Reply>, Tagged<Request>>,
}

impl Fixture {
    fn new(role: Role) -> Self {
        let (agent, worker_end) = Channel::nonblocking_pair().unwrap();
        let (reroute_tx, mut reroutes) = mpsc::channel::<RerouteRequest>(1);
        let role = watch::Sender::new(role);
        let shared = Arc::new(Shared {
            name: "holder".into(),
            lease: ListenLease::default(),
            failover: Failover::new(1, |_, _| None).0,
            agent: Agent::new(worker_end.into_socket()).unwrap(),
            role: role.subscribe(),
            reroute_tx,
            events: Events::default(),
            flags: Arc::default(),
            list: Mutex::default(),
            has_changes: watch::Sender::default(),
            subscribers: watch::Sender::default(),
            replicas: Mutex::default(),
            transfer_queue: TransferQueue::new().0,
            takeover_lock: tokio::sync::Mutex::default(),
            resumed: Mutex::default(),
            last_problem_at: Mutex::default(),
        });
        shared.lease.grant(Instant::now() + LONG);
        shared.failover.is_holder.store(true, Relaxed);

        let dispatcher = Arc::clone(&shared);
        tokio::spawn(async move { dispatcher.agent.dispatch_replies().await });
        tokio::spawn(async move {
            while let Some((_, _, reply)) = reroutes.recv().await {
                reply.send(()).unwrap();
            }
        });
        Self { shared, role, agent }
    }

    /// Returns the next request to the agent, and its number of attachments.
    async fn next_request(&self) -> (Tagged<Request>, usize) {
        for _ in 0..1000 {
            if self.agent.wait(Some(Duration::ZERO)) {
                let (request, attachments) = self.agent.receive_with().unwrap();
                return (request, attachments.unwrap().len());
            }
            tokio::task::yield_now().await;
        }
        panic!("the agent has received no request");
    }

    fn supervise(&self, session: Session) -> Supervisor {
        Supervisor::new(Arc::clone(&self.shared), self.shared.agent.new_id(), session)
    }
}

fn in_grace() -> Role {
    Role { pause_grace: Duration::from_secs(2), is_in_grace: true, ..Role::default() }
}

fn after_overlapping_pauses() -> Role {
    Role { earlier_holders: [EARLIER_HOLDER.to_owned()].into(), ..in_grace() }
}

/// Deserialises a session, because other crates own most of its fields.
fn session(port: u16) -> Session {
    let leg = |peer: u8| {
        let client = ([10, 0, 0, peer], port).into();
        json!({
            "connection": Connection { client, address: ([10, 0, 0, 9], 80).into() },
            "receive_base": 0, "send_base": 0, "mss": 1460, "has_sack": true, "has_timestamps": true,
        })
    };
    let start = lb_wire::lease::failover::Position::default();
    let session = json!({
        "record": { "legs": [leg(1), leg(2)], "positions": [start, start] },
        "context": {
            "frontend": "db", "backend": "db", "server": "db1", "accepted_at": std::time::UNIX_EPOCH,
            "addresses": [null, null], "earlier_bytes": [0, 0],
        },
    });
    serde_json::from_value(session).unwrap()
}

fn transfer(port: u16) -> Transfer {
    let mut backlog = Backlog::default();
    backlog.bytes = Blob(b"undelivered".to_vec());
    Transfer { session: session(port), backlogs: [backlog, Backlog::default()] }
}

#[tokio::test(start_paused = true)]
async fn missing_bytes_are_awaited_beyond_the_grace_but_under_three_seconds() {
    let fixture = Fixture::new(in_grace());
    let wait_limit = || takeover::min_wait(&fixture.shared);
    assert!(wait_limit() > in_grace().pause_grace && wait_limit() < Duration::from_secs(3));

    fixture.role.send_modify(|role| role.pause_grace = Duration::from_secs(10));
    assert!(wait_limit() > Duration::from_secs(10));
    fixture.role.send_modify(|role| role.is_in_grace = false);
    assert!(wait_limit() < Duration::from_secs(3));
}

#[tokio::test(start_paused = true)]
async fn only_the_unknown_sessions_of_an_earlier_holder_resume_and_without_backlogs() {
    let fixture = Fixture::new(after_overlapping_pauses());
    let _known = fixture.supervise(session(1));
    let batch = postcard::to_allocvec(&vec![transfer(1), transfer(2)]).unwrap();
    let part = BatchPart { offset: 0, is_last: true, bytes: Blob(batch) };
    let shared = Arc::clone(&fixture.shared);
    tokio::spawn(async move { transfer_queue::receive(&shared, EARLIER_HOLDER.into(), part).await });

    let (Tagged(_, request), attachments) = fixture.next_request().await;
    let Request::Recover { record, wait_limit, .. } = request else { panic!("{request:?}") };
    assert_eq!(record, session(2).record);
    assert_eq!(attachments, 0);
    assert_eq!(wait_limit, takeover::min_wait(&fixture.shared));
    assert!(matches!(fixture.next_request().await, (Tagged(_, Request::StartRecoveries), _)));
}

#[tokio::test(start_paused = true)]
async fn a_returning_node_counts_a_session_until_the_agent_has_closed_its_sockets() {
    let fixture = Fixture::new(Role { is_returning: true, ..Role::default() });
    let protected = &fixture.shared.flags.sessions.protected;
    let supervisor = fixture.supervise(session(1));
    let ending = tokio::spawn(async move { supervisor.end().await });

    assert!(matches!(fixture.next_request().await, (Tagged(_, Request::ForgetSession), _)));
    let (Tagged(id, _), _) = fixture.next_request().await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(protected.load(Relaxed), 1);

    fixture.agent.send(&Tagged(id, Reply::Done)).unwrap();
    ending.await.unwrap();
    assert_eq!(protected.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_grace_ends_a_recovery_only_after_overlapping_pauses() {
    for (role, expected) in [(in_grace(), None), (after_overlapping_pauses(), Some(Outcome::Lost))] {
        let fixture = Fixture::new(role);
        let wait_limit = takeover::min_wait(&fixture.shared);
        let mut recoveries =
            takeover::submit_recoveries(&fixture.shared, vec![transfer(1)], wait_limit).await;
        let mut outcome = async || {
            let joined = timeout(Duration::from_secs(60), recoveries.join_next()).await.ok()?;
            joined.map(Result::unwrap)
        };

        assert_eq!(outcome().await, None);
        fixture.role.send_modify(|role| role.is_in_grace = false);
        assert_eq!(outcome().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_is_abandoned_only_when_a_later_run_of_its_node_replaces_it() {
    const FIRST_RUN: u64 = 1_700_000_000_000_000_000;
    const SECOND_RUN: u64 = FIRST_RUN + 1_000_000_000;
    let fixture = Fixture::new(Role::default());
    let connection = session(1).record.client_connection();
    let send_list = |sequence: u64| {
        let changes = vec![(Key::Accepted(0), Some(Entry::Connection(connection)))];
        let first = Update { sequence, is_first: true, changes: Vec::new() };
        for update in [first, Update { sequence: sequence + 1, is_first: false, changes }] {
            let message = Message::Update(update).encode();
            fixture.shared.receive(SessionCall { from: "peer".into(), message, reply: oneshot::channel().0 });
        }
        fixture.shared.failover.take_abandoned()
    };

    assert!(send_list(FIRST_RUN).is_empty());
    assert!(send_list(FIRST_RUN + 100).is_empty());
    assert_eq!(send_list(SECOND_RUN), [(connection.client, connection.address)]);
}
