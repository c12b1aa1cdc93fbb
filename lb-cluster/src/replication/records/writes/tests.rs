//! Tests of the order of rules' writes and operators' commands, on nodes without a network.

#![allow(clippy::unwrap_used)]
use super::*;
use haproxy_cfg_parser::{Source, SystemWorld, parse};
use lb_engine::compile::compile;
use lb_proxy::change::SettleChange;
use lb_proxy::compile::Options;
use lb_wire::change::PatternEdit;
use std::sync::Arc;

struct Node {
    plan: Plan,
    writes: Writes,
}

impl Node {
    /// Starts a node whose list has the `configured` pattern.
    fn start(configured: &str) -> Self {
        let text = format!(
            "frontend f
                mode http
                bind 127.0.0.1:80
                http-request deny if {{ path {configured} }}
"
        );
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
        let options = Options { maxconn: 100, ..Options::new(&world) };
        let plan = compile(&Arc::new(config), &options).unwrap().0;
        let writes = Writes::new(Events::quiet());
        writes.follow_load(&plan, 0);
        Self { plan, writes }
    }

    /// Acts like `add-acl` or `del-acl`.
    fn write(&self, key: &str, state: State) {
        let is_created = state != State::Absent && !self.has(key);
        values::apply(&self.plan, &[(entry(key), state)]);
        self.writes.record_writes(&self.plan, std::iter::once((entry(key), is_created)));
    }

    fn apply_command(&self, log_index: u64, edit: &PatternEdit) {
        let change = Change::Patterns { list: "#0".into(), edit: edit.clone() };
        let overwritten = self.writes.begin_commands(&self.plan, std::iter::once((log_index, &change)));
        // Deleting a key that has not arrived yet fails.
        let _ = change.settle(&self.plan);
        self.writes.finish_commands(&self.plan, overwritten, log_index);
    }

    /// Applies a command as a node without a quorum does.
    fn defer_command(&self, edit: &PatternEdit) {
        let change = Change::Patterns { list: "#0".into(), edit: edit.clone() };
        change.settle(&self.plan).unwrap();
        self.writes.follow_deferred_command(&self.plan, &change);
    }

    fn apply_deferred_command(&self, log_index: u64, edit: &PatternEdit) {
        let change = Change::Patterns { list: "#0".into(), edit: edit.clone() };
        self.writes.supersede_deferred_commands(&self.plan, std::iter::once((log_index, &change)));
        self.apply_command(log_index, edit);
    }

    fn has(&self, key: &str) -> bool {
        values::read(&self.plan, &entry(key)) == Some(State::Entry(None))
    }

    fn send_batch_to(&self, other: &Self) {
        other.receive(&self.writes.encode_batch(&self.plan));
    }

    fn sync_to(&self, other: &Self) {
        let mut cursor = Cursor::default();
        let messages: Vec<_> =
            std::iter::from_fn(|| self.writes.encode_sync(&self.plan, &mut cursor)).collect();
        other.receive(&messages);
    }

    fn receive(&self, messages: &[Vec<u8>]) {
        for message in messages {
            self.writes.merge(&self.plan, 1, message).unwrap();
        }
    }
}

fn entry(key: &str) -> Key {
    Key::Entry { list: "#0".into(), key: key.into() }
}

#[test]
fn full_sync_has_all_additions_and_deletions() {
    let holder = Node::start("/file");
    let keys: Vec<String> = (0..3000).map(|number| format!("/{number}")).collect();
    for key in &keys {
        holder.write(key, State::Entry(None));
    }
    holder.write("/file", State::Absent);

    let restarted = Node::start("/file");
    holder.sync_to(&restarted);
    assert!(keys.iter().all(|key| restarted.has(key)) && !restarted.has("/file"));
}

#[test]
fn command_overrides_an_earlier_write_that_arrives_late() {
    for edit in [PatternEdit::Delete { key: "/a".into() }, PatternEdit::Clear { version: None }] {
        let holder = Node::start("/file");
        let standby = Node::start("/file");
        holder.write("/a", State::Entry(None));
        let in_transit = holder.writes.encode_batch(&holder.plan);

        holder.apply_command(1, &edit);
        standby.apply_command(1, &edit);
        standby.receive(&in_transit);
        holder.send_batch_to(&standby);
        standby.sync_to(&holder);
        assert!(!holder.has("/a") && !standby.has("/a"), "{edit:?}");
    }
}

#[test]
fn result_of_a_command_does_not_overtake_it() {
    let holder = Node::start("/file");
    let standby = Node::start("/file");
    holder.write("/a", State::Entry(None));
    holder.send_batch_to(&standby);

    let deletion = PatternEdit::Delete { key: "/a".into() };
    holder.apply_command(1, &deletion);
    holder.send_batch_to(&standby);
    assert!(standby.has("/a"));
    standby.apply_command(1, &deletion);
    standby.sync_to(&holder);
    assert!(!holder.has("/a") && !standby.has("/a"));
}

#[test]
fn write_overrides_an_earlier_command_that_is_applied_late() {
    let holder = Node::start("/file");
    let standby = Node::start("/file");
    let grant = PatternEdit::Add { version: None, entries: vec![("/a".into(), None)] };
    holder.apply_command(1, &grant);
    holder.write("/a", State::Absent);

    holder.send_batch_to(&standby);
    standby.apply_command(1, &grant);
    standby.sync_to(&holder);
    assert!(!holder.has("/a") && !standby.has("/a"));
}

#[test]
fn commands_without_a_quorum_keep_their_order_with_writes() {
    let survivor = Node::start("/file");
    let peer = Node::start("/file");
    let commands = [
        PatternEdit::Delete { key: "/file".into() },
        PatternEdit::Delete { key: "/a".into() },
        PatternEdit::Add { version: None, entries: vec![("/a".into(), None)] },
        PatternEdit::Delete { key: "/a".into() },
    ];
    survivor.write("/a", State::Entry(None));
    for edit in &commands {
        survivor.defer_command(edit);
    }
    survivor.write("/file", State::Entry(None));

    survivor.sync_to(&peer);
    for (log_index, edit) in (1..).zip(&commands) {
        peer.apply_command(log_index, edit);
        peer.send_batch_to(&survivor);
        survivor.apply_deferred_command(log_index, edit);
        survivor.send_batch_to(&peer);
        assert!(survivor.has("/file") && !survivor.has("/a"), "{edit:?}");
    }
    assert!(peer.has("/file") && !peer.has("/a"));
}

#[test]
fn edited_file_overrides_only_older_writes() {
    let holder = Node::start("/file");
    holder.write("/old", State::Entry(None));
    let edited = Node::start("/edited");
    edited.plan.tables.raise_clock(holder.plan.tables.clock_time() + 1_000_000);
    edited.writes.follow_load(&edited.plan, 0);
    holder.plan.tables.raise_clock(edited.plan.tables.clock_time() + 1_000_000);
    holder.write("/new", State::Entry(None));

    holder.sync_to(&edited);
    assert!(!edited.has("/old") && edited.has("/new"));
}

#[test]
fn writes_take_effect_with_the_version_that_a_node_has_missed() {
    for was_missed in [true, false] {
        let holder = Node::start("/pushed");
        holder.write("/a", State::Entry(None));
        holder.write("/lifted", State::Entry(None));
        let returned = Node::start("/file");
        returned.plan.tables.raise_clock(holder.plan.tables.clock_time() + 1_000_000);
        returned.writes.follow_load(&returned.plan, 0);
        holder.sync_to(&returned);
        returned.apply_command(1, &PatternEdit::Delete { key: "/lifted".into() });

        let loaded = Node { plan: Node::start("/pushed").plan, writes: returned.writes };
        loaded.writes.follow_version(&loaded.plan, was_missed);
        loaded.writes.follow_load(&loaded.plan, 1);
        assert_eq!(loaded.has("/a"), was_missed);
        assert!(!loaded.has("/lifted"));
    }
}

#[test]
fn writes_outlast_a_version_that_replays_the_commands() {
    let node = Node::start("/file");
    node.write("/a", State::Entry(None));
    node.writes.follow_version(&node.plan, false);

    let reset = Node { plan: Node::start("/file").plan, writes: node.writes };
    reset.writes.follow_load(&reset.plan, 0);
    assert!(reset.has("/a"));
}

#[test]
fn writes_that_a_reload_has_discarded_do_not_return() {
    let holder = Node::start("/file");
    let standby = Node::start("/file");
    holder.write("/a", State::Entry(None));
    holder.send_batch_to(&standby);

    let reloaded = Node { plan: Node::start("/file").plan, writes: standby.writes };
    reloaded.writes.follow_load(&reloaded.plan, 0);
    holder.sync_to(&reloaded);
    assert!(!reloaded.has("/a"));
}
