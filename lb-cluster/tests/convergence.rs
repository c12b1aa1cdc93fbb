//! Checks that a node which obtains only the final table of overrides has the same state as one that has followed
//! every command.

use haproxy_cfg_parser::{Source, SystemWorld, parse};
use lb_engine::compile::compile;
use lb_overrides::{Command, Owner, Site, Table, Update};
use lb_proxy::change::CheckChange;
use lb_proxy::compile::{Options, Plan};
use lb_wire::change::{Change, PatternEdit, ServerState};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

fn plan(map: &Path) -> Plan {
    let text = format!(
        "\
defaults
 mode http
 timeout client 5s
 timeout server 5s
 timeout connect 5s
frontend f
 bind 127.0.0.1:80
 http-request set-header a %[path,map({})]
 default_backend b
backend b
 balance roundrobin
 server s 127.0.0.1:1 weight 3
 server t 127.0.0.1:2 disabled check
",
        map.display()
    );
    let world = SystemWorld::default();
    let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
    let options = Options { maxconn: 100, ..Options::new(&world) };
    compile(&Arc::new(config), &options).unwrap().0
}

/// Renders all proxy state that runtime API commands can change, so that two proxies can be compared. The health of a
/// server with checks counts only `with_checked_health`.
fn engine_state(plan: &Plan, with_checked_health: bool) -> String {
    let mut out = String::new();
    for server in plan.backends.load()[0].servers.load().iter() {
        let checked = server.check.as_ref().map(|check| check.enabled.load(Relaxed));
        let _ = writeln!(
            out,
            "{} {} {} {:?} {} {checked:?} {:?}",
            server.name,
            server.weight(),
            server.admin_state(),
            server.address(),
            server.maxconn(),
            (with_checked_health || checked.is_none()).then(|| server.state()),
        );
    }
    let list = plan.references[0].versions();
    for version in list.current()..=list.next() {
        let entries: Vec<_> = list.of(version).map(|entry| (&entry.key, &entry.value)).collect();
        let _ = writeln!(out, "{version} of {}: {entries:?}", list.current());
    }
    let _ = writeln!(out, "{:?} {}", plan.frontends[0].gate.get(), plan.backends.load()[0].is_published());
    out
}

fn edit() -> impl Strategy<Value = PatternEdit> {
    let key = || prop::sample::select(vec!["a", "b", "c"]).prop_map(str::to_owned);
    let value = || prop::sample::select(vec!["1", "2"]).prop_map(str::to_owned);
    let version = || prop::option::weighted(0.4, 1..4u32);
    let pairs = prop::collection::vec((key(), value().prop_map(Some)), 1..3);
    prop_oneof![
        4 => (version(), pairs).prop_map(|(version, entries)| PatternEdit::Add { version, entries }),
        2 => (key(), value()).prop_map(|(key, value)| PatternEdit::Set { key, value }),
        2 => key().prop_map(|key| PatternEdit::Delete { key }),
        1 => version().prop_map(|version| PatternEdit::Clear { version }),
        1 => (1..4u32).prop_map(|version| PatternEdit::Prepare { version }),
        1 => (1..4u32).prop_map(|version| PatternEdit::Commit { version }),
        1 => (key(), 0..2u32, value()).prop_map(|(key, nth, value)| PatternEdit::SetNth { key, nth, value }),
        1 => (key(), 0..2u32).prop_map(|(key, nth)| PatternEdit::DeleteNth { key, nth }),
    ]
}

fn server_change() -> impl Strategy<Value = Change> {
    use ServerState::{Disabled, Drain, Enabled, Maint, Ready};
    let state = prop::sample::select(vec![Ready, Drain, Maint, Disabled, Enabled]);
    let words = prop::sample::select(vec!["127.0.0.1:7", "127.0.0.1:8 weight 9"]);
    let ip = prop::option::of(prop::sample::select(vec!["127.0.0.5", "127.0.0.6"]));
    let server = prop::sample::select(vec!["s", "t", "n"]).prop_map(str::to_owned);
    let parts = (0..8u8, 0..9u32, state, words, ip, prop::option::of(1..4u16));
    (server, parts).prop_map(|(server, (kind, number, state, words, ip, port))| {
        let backend = "b".to_owned();
        let ip = ip.map(|ip| ip.parse().unwrap());
        match kind {
            0 => Change::Weight { backend, server, weight: number },
            1 | 2 => Change::State { backend, server, state },
            3 => Change::ServerMaxconn { backend, server, maxconn: number },
            4 => Change::Address { backend, server, ip, port },
            5 => {
                let words = words.split(' ').map(str::to_owned).collect();
                Change::AddServer { backend, server, words }
            }
            6 => Change::DeleteServer { backend, server },
            _ if number < 5 => {
                Change::Health { backend, server, health: if number.is_multiple_of(2) { 0 } else { 2 } }
            }
            _ => Change::Checks { backend, server, agent: false, enabled: number.is_multiple_of(2) },
        }
    })
}

fn change(map: String) -> impl Strategy<Value = Change> {
    use lb_wire::change::FrontendState;
    let frontend = any::<bool>().prop_map(|open| Change::Frontend {
        frontend: "f".to_owned(),
        entrance: if open { FrontendState::Open } else { FrontendState::Paused },
    });
    let publish = any::<bool>().prop_map(|published| Change::Publish { backend: "b".to_owned(), published });
    prop_oneof![
        10 => edit().prop_map(move |edit| Change::Patterns { list: map.clone(), edit }),
        10 => server_change(),
        1 => frontend,
        1 => publish,
    ]
}

struct Node {
    plan: Plan,
    owner: Owner,
}

impl Node {
    fn start(member: u64, map: &Path) -> Self {
        Self { plan: plan(map), owner: Owner::new(member) }
    }

    fn follow(&mut self, table: &Table, is_new: bool) {
        self.owner.follow(&self.plan, table.clone(), &[], is_new);
    }
}

/// Returns the proptest settings. `PROPTEST_CASES` overrides the case count; generous shrink limits
/// keep failures readable.
fn config() -> ProptestConfig {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    ProptestConfig {
        cases: cases.unwrap_or(400),
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        max_shrink_iters: 100_000,
        max_shrink_time: 60_000,
        ..ProptestConfig::default()
    }
}

/// Applies the runtime API `changes` to three proxies, asserts that they end in the same state, and returns the first.
/// That one follows every change. The second starts from the final table. The third acts like a lagging node: it
/// receives the first `seen_by_all` changes, then catches up from the final table.
fn assert_converges(changes: Vec<Change>, seen_by_all: usize) -> Result<Plan, TestCaseError> {
    let home = tempfile::tempdir().unwrap();
    let map = home.path().join("a.map");
    std::fs::write(&map, "a 1\na 2\nb 1\n").unwrap();
    let mut reference = Node::start(1, &map);
    let mut lagging = Node::start(2, &map);
    let mut table = Table::default();
    table.set_members(vec![1, 2, 3]);
    for (index, change) in changes.into_iter().enumerate() {
        let change = match change {
            Change::Patterns { edit, .. } => {
                Change::Patterns { list: map.to_string_lossy().into_owned(), edit }
            }
            other => other,
        };

        // Skip invalid changes, as a real node does before proposing them to Raft.
        if change.check(&reference.plan).is_err() {
            continue;
        }
        let events = reference.owner.draft(&reference.plan, Command::new(&[change]));
        let update = Update { now: reference.plan.wall_millis(), revision: Some(table.revision()), events };
        prop_assert_eq!(table.commit(&update), Ok(()));
        // A change may fail. Only the resulting state is compared.
        reference.follow(&table, true);
        if index < seen_by_all {
            lagging.follow(&table, true);
        }
    }

    // Serialise and deserialise the table, as happens when it is stored in a Raft snapshot.
    let restored: Table = postcard::from_bytes(&postcard::to_allocvec(&table).unwrap()).unwrap();
    prop_assert_eq!(&restored, &table);

    // A node that starts leaves the health to the checks.
    let mut fresh = Node::start(3, &map);
    fresh.follow(&restored, false);
    prop_assert_eq!(engine_state(&reference.plan, false), engine_state(&fresh.plan, false));
    lagging.follow(&restored, true);
    prop_assert_eq!(engine_state(&reference.plan, true), engine_state(&lagging.plan, true));
    Ok(reference.plan)
}

proptest! {
    #![proptest_config(config())]
    #[test]
    #[ignore = "runs with ./tests/run --all"]
    fn final_table_matches_full_history(
        before in prop::collection::vec(change("/MAP".to_owned()), 0..20),
        after in prop::collection::vec(change("/MAP".to_owned()), 0..20),
    ) {
        let seen = before.len();
        assert_converges(before.into_iter().chain(after).collect(), seen)?;
    }
}

/// Regression cases found by the property test.
#[test]
fn lagging_node_clears_health_override_after_maintenance() {
    use ServerState::{Disabled, Drain, Enabled, Maint, Ready};
    let state =
        |server: &str, state| Change::State { backend: "b".to_owned(), server: server.to_owned(), state };
    let health =
        |server: &str, health| Change::Health { backend: "b".to_owned(), server: server.to_owned(), health };
    let words = vec!["127.0.0.1:7".to_owned()];
    let add = Change::AddServer { backend: "b".to_owned(), server: "n".to_owned(), words };
    assert_converges(vec![health("s", 0), state("s", Maint), state("s", Ready)], 1).unwrap();
    assert_converges(vec![health("s", 0), state("s", Disabled), state("s", Enabled)], 1).unwrap();
    assert_converges(vec![health("s", 0), state("s", Maint), state("s", Drain), state("s", Ready)], 1)
        .unwrap();
    assert_converges(vec![add, state("n", Ready), health("n", 0), state("n", Maint), state("n", Ready)], 3)
        .unwrap();
    assert_converges(vec![state("s", Maint), state("s", Ready), health("s", 0), state("s", Ready)], 1)
        .unwrap();
    assert_converges(vec![state("t", Ready), health("t", 0), state("t", Maint), state("t", Ready)], 2)
        .unwrap();
}

#[test]
fn an_address_without_a_port_keeps_the_port() {
    let address = |ip: Option<&str>, port| {
        let ip = ip.map(|ip| ip.parse().unwrap());
        Change::Address { backend: "b".into(), server: "s".into(), ip, port }
    };
    for changes in [
        vec![address(Some("127.0.0.5"), Some(81)), address(Some("127.0.0.6"), None)],
        vec![address(Some("127.0.0.6"), None), address(None, Some(81))],
    ] {
        let plan = assert_converges(changes, 1).unwrap();
        let address = lb_proxy::change::find(&plan, "b", "s").unwrap().address();
        assert_eq!(address.ip(), Some("127.0.0.6".parse().unwrap()));
        assert_eq!(address.port(), 81);
    }
}

#[test]
fn edits_of_a_list_have_the_effect_of_their_sequence() {
    let add =
        |version, key: &str| PatternEdit::Add { version, entries: vec![(key.into(), Some("1".into()))] };
    let delete = |key: &str| PatternEdit::Delete { key: key.into() };
    let prepare = |version| PatternEdit::Prepare { version };
    let clear = || PatternEdit::Clear { version: None };
    let commit = || PatternEdit::Commit { version: 1 };
    for (edits, expected) in [
        (vec![add(None, "c"), clear()], ""),
        (vec![add(None, "c"), add(None, "c"), add(None, "b")], "aabc"),
        (vec![add(None, "c"), delete("a"), add(None, "a")], "bca"),
        (vec![prepare(1), add(Some(1), "c"), clear(), commit()], "c"),
        (vec![add(None, "x"), prepare(1), add(Some(1), "c"), prepare(2), commit()], "c"),
    ] {
        let changes = edits.into_iter().map(|edit| Change::Patterns { list: String::new(), edit });
        let plan = assert_converges(changes.collect(), 1).unwrap();
        let keys: String = plan.references[0].versions().entries().map(|entry| &*entry.key).collect();
        assert_eq!(keys, expected);
    }
}
