//! Compares this version with what the releases stored. A failure means that an upgrade would lose data.
#![allow(clippy::unwrap_used)]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::{Source, SystemWorld, World, WorldWrapper, parse};
use lb_engine::compile::compile;
use lb_overrides::{Command, Owner};
use lb_proxy::change::import::ChangeBase;
use lb_proxy::compile::{Options, Plan, sections};
use lb_wire::change::Change;
use std::path::Path;
use std::sync::Arc;

const CONFIG: &str = include_str!("testdata/stored.cfg");
/// The `maxconn` that 0.4 computed.
const AUTOMATIC_MAXCONN: u64 = 1973;

/// Reads lists from `testdata`. The paths in the configuration are part of the stored hashes, so they cannot change.
struct Testdata(SystemWorld);

impl WorldWrapper for Testdata {
    fn inner(&self) -> &dyn World {
        &self.0
    }

    fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        std::fs::read(Path::new("src/replication/commands/testdata").join(path.file_name().unwrap()))
    }
}

fn plan(text: &str, maxconn: u64) -> Plan {
    let world = Testdata(SystemWorld::default());
    let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
    let options = Options { maxconn, ..Options::new(&world) };
    compile(&Arc::new(config), &options).unwrap().0
}

/// Returns the rows that contain `text`, each with its change and base.
fn stored(text: &str) -> Vec<(String, Change, u64)> {
    let decode = |row: &str| {
        let (title, encoded) = row.rsplit_once(" | ").unwrap();
        let bytes = STANDARD.decode(encoded).unwrap();
        let (change, base): (Change, u64) = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(postcard::to_allocvec(&(&change, base)).unwrap(), bytes, "{title}");
        (title.to_owned(), change, base)
    };
    let rows = include_str!("testdata/commands.txt");
    let found: Vec<_> =
        rows.lines().filter(|row| !row.starts_with('#') && row.contains(text)).map(decode).collect();
    assert!(!found.is_empty(), "no row contains '{text}'");
    found
}

/// Asserts that a stored command writes something, and that `plan` accepts it.
fn assert_applies(owner: &mut Owner, plan: &Plan, title: &str, change: Change) {
    let writes = owner.draft(plan, Command { is_replayed: true, ..Command::new(&[change]) });
    assert!(!writes.is_empty(), "{title}");
    owner.enqueue_imported(plan, writes);
    let refusals = owner.take_refusals();
    assert!(refusals.is_empty() && !owner.has_delayed_deletions(), "{title}: {refusals:?}");
}

#[test]
fn commands_of_every_release_apply() {
    for release in ["0.1 ", "0.2 ", "0.3 ", "0.4 "] {
        let plan = plan(CONFIG, AUTOMATIC_MAXCONN);
        let mut owner = Owner::new(1);
        for (title, change, base) in stored(release) {
            assert!(change.matches_base(&plan, base), "{title}");
            assert_applies(&mut owner, &plan, &title, change);
        }
    }
}

#[test]
fn the_reserve_of_descriptors_discards_no_stored_maxconn() {
    let mut plan = plan(CONFIG, AUTOMATIC_MAXCONN - 400);
    plan.maxconn_reserve = 400;
    let mut owner = Owner::new(1);
    for (title, change, base) in stored("maxconn") {
        assert!(change.matches_base(&plan, base), "{title}");
        assert_applies(&mut owner, &plan, &title, change);
    }
}

#[test]
fn edited_lines_override_the_commands_of_every_release() {
    for (command, old, new, maxconn) in [
        ("deleted/plain", "plain 127.0.0.1:1", "plain 127.0.0.1:2", AUTOMATIC_MAXCONN),
        ("deleted/ring", "addr-port", "addr-port pool-conn-name src", AUTOMATIC_MAXCONN),
        ("inherited/plain", "weight 5", "weight 6", AUTOMATIC_MAXCONN),
        ("maxconn frontend limited", "maxconn 500", "", AUTOMATIC_MAXCONN),
        ("maxconn frontend automatic", "bind abns@automatic", "maxconn 2000", AUTOMATIC_MAXCONN),
        ("maxconn global", "fd-hard-limit 4000", "maxconn 2000", 2000),
    ] {
        let plan = plan(&CONFIG.replace(old, new), maxconn);
        for (title, change, base) in stored(command) {
            assert!(!change.matches_base(&plan, base), "{title}");
        }
    }
}

#[test]
fn nodes_of_0_4_compute_the_same_hashes() {
    let plan = plan(CONFIG, AUTOMATIC_MAXCONN);
    for (title, change, base) in stored("0.4 ") {
        // Releases up to 0.6 compute no base for these changes, and then accept any.
        if !matches!(change, Change::RateLimit { .. } | Change::Variable { .. }) {
            assert_eq!(change.base(&plan), base, "{title}");
        }
    }
    let sections = sections(&plan);
    for (name, hash) in [
        ("frontend automatic", 6226364499865085088),
        ("listen limited", 15890157856474428662),
        ("backend app", 12696940581787873257),
        ("backend deleted", 2810971024514497473),
        ("backend inherited", 6959521308358709926),
        ("backend cookies", 9954272847723739553),
    ] {
        assert!(sections.contains(&(name.to_owned(), hash)), "{name}");
    }
    let checks = plan.backends.find("deleted").unwrap().watches.load_full();
    let check = checks.iter().find(|check| check.server.name == "observed").unwrap();
    assert_eq!(check.definition(), 0x9632_6383_a2a9_e95c);
}
