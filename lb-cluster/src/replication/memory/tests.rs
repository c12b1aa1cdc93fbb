//! Tests of the order of rules' writes, operators' commands and edits, on nodes without a network.

#![allow(clippy::unwrap_used)]
use super::{Cursor, Writes};
use crate::events::Events;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::{Source, SystemWorld, parse};
use lb_engine::compile::compile;
use lb_overrides::{
    Assignment, Command, Event, Key, LoadKind, Member, Owner, Site, Table, Ticket, Update, Value, Version,
};
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::{Options, Plan, prepare};
use lb_wire::change::{Change, PatternEdit};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tempfile::NamedTempFile;

struct Node {
    id: Member,
    file: Arc<NamedTempFile>,
    active_plan: ActivePlan,
    writes: Writes,
}

/// Starts two nodes whose list has the pattern `/file`, and returns them with their cluster's table.
fn start_pair() -> (Node, Node, Table) {
    let file = Arc::new(NamedTempFile::new().unwrap());
    let mut table = Table::default();
    table.set_members(vec![1, 2]);
    (Node::start(1, &file), Node::start(2, &file), table)
}

fn plan(file: &NamedTempFile, patterns: &str, previous: Option<&Plan>) -> Arc<Plan> {
    std::fs::write(file.path(), patterns).unwrap();
    let text = format!(
        "frontend f
            mode http
            bind 127.0.0.1:80
            http-request deny if {{ path -f {} }}
",
        file.path().display()
    );
    let world = SystemWorld::default();
    let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
    let options = Options { maxconn: 100, previous, ..Options::new(&world) };
    Arc::new(compile(&Arc::new(config), &options).unwrap().0)
}

/// Makes the next stamp of any node newer than all earlier ones.
fn let_time_pass() {
    std::thread::sleep(Duration::from_millis(3));
}

fn commit(table: &mut Table, events: Vec<Event>) {
    table.commit(&Update { events, ..Update::default() }).unwrap();
}

impl Node {
    fn start(id: Member, file: &Arc<NamedTempFile>) -> Self {
        let active_plan = ActivePlan::new(Arc::new(ArcSwap::new(plan(file, "/file\n", None))));
        active_plan.owner(|owner| *owner = Owner::new(id));
        active_plan.with(|plan| active_plan.load(plan, LoadKind::First, BTreeSet::new(), |_| ()));
        Self { id, file: Arc::clone(file), active_plan, writes: Writes::new(Events::quiet()) }
    }

    fn reload(&self, patterns: &str, kind: LoadKind) {
        let running = self.active_plan.plan();
        self.active_plan.replace(&plan(&self.file, patterns, Some(&*running)), |previous, new| {
            prepare(previous, new, &|plan| self.active_plan.load(plan, kind, BTreeSet::new(), |_| ()));
        });
    }

    fn list(&self) -> String {
        self.file.path().display().to_string()
    }

    /// Acts like `add-acl` or `del-acl`.
    fn write(&self, pattern: &str, value: Value) {
        let is_created = value != Value::Absent && !self.has(pattern);
        let key = Key::entry(&self.list(), pattern);
        let assignment = Assignment {
            value: Some(value.clone()),
            is_new: true,
            is_from_rule: true,
            ..Assignment::new(key.clone())
        };
        self.active_plan.with_owner(|owner, plan| {
            assert!(plan.assign(&[assignment]).is_empty());
            owner.record_write(
                plan,
                key,
                value,
                is_created,
                Version { origin: self.id, ..Version::default() },
            );
        });
    }

    fn draft(&self, edit: &PatternEdit) -> Vec<Event> {
        let changes = [Change::Patterns { list: self.list(), edit: edit.clone() }];
        self.active_plan.with_owner(|owner, plan| owner.draft(plan, Command::new(&changes)))
    }

    /// Commits a command that this node has received, and applies it here.
    fn command(&self, table: &mut Table, edit: &PatternEdit) {
        commit(table, self.draft(edit));
        self.follow(table, &[]);
    }

    /// Applies a command as a node without a quorum does.
    fn defer_command(&self, edit: &PatternEdit) {
        let events = self.draft(edit);
        self.active_plan.with_owner(|owner, plan| owner.enqueue(plan, events));
    }

    fn follow(&self, table: &Table, committed: &[Ticket]) {
        self.active_plan.with_owner(|owner, plan| owner.follow(plan, table.clone(), committed, true));
    }

    fn has(&self, pattern: &str) -> bool {
        self.active_plan.plan().holds(&Key::entry(&self.list(), pattern), &Value::Entry(None))
    }

    fn send_batch_to(&self, other: &Self) {
        other.receive(&self.writes.encode_batch(&self.active_plan));
    }

    fn sync_to(&self, other: &Self) {
        let mut cursor = Cursor::default();
        let messages: Vec<_> =
            std::iter::from_fn(|| self.writes.encode_sync(&self.active_plan, &mut cursor)).collect();
        other.receive(&messages);
    }

    fn receive(&self, messages: &[Vec<u8>]) {
        for message in messages {
            self.writes.merge(&self.active_plan, 1, message).unwrap();
        }
    }
}

#[test]
fn full_sync_has_all_additions_and_deletions() {
    let (holder, restarted, _) = start_pair();
    let keys: Vec<String> = (0..3000).map(|number| format!("/{number}")).collect();
    for key in &keys {
        holder.write(key, Value::Entry(None));
    }
    holder.write("/file", Value::Absent);

    holder.sync_to(&restarted);
    assert!(keys.iter().all(|key| restarted.has(key)) && !restarted.has("/file"));
}

#[test]
fn command_overrides_an_earlier_write_that_arrives_late() {
    for edit in [PatternEdit::Delete { key: "/a".into() }, PatternEdit::Clear { version: None }] {
        let (holder, standby, mut table) = start_pair();
        holder.write("/a", Value::Entry(None));
        let in_transit = holder.writes.encode_batch(&holder.active_plan);

        holder.command(&mut table, &edit);
        standby.follow(&table, &[]);
        standby.receive(&in_transit);
        holder.send_batch_to(&standby);
        standby.sync_to(&holder);
        assert!(!holder.has("/a") && !standby.has("/a"), "{edit:?}");
    }
}

#[test]
fn node_that_has_missed_a_forgotten_deletion_ends_its_write() {
    let (holder, cut_off, mut table) = start_pair();
    holder.writes.set_upgraded();
    holder.write("/a", Value::Entry(None));
    holder.send_batch_to(&cut_off);

    holder.command(&mut table, &PatternEdit::Delete { key: "/a".into() });
    table.commit(&Update { now: u64::MAX, ..Update::default() }).unwrap();
    holder.follow(&table, &[]);
    cut_off.follow(&table, &[]);
    assert!(cut_off.has("/a"));

    holder.sync_to(&cut_off);
    assert!(!cut_off.has("/a"));
}

#[test]
fn result_of_a_command_does_not_overtake_it() {
    let (holder, standby, mut table) = start_pair();
    holder.write("/a", Value::Entry(None));
    holder.send_batch_to(&standby);

    holder.command(&mut table, &PatternEdit::Delete { key: "/a".into() });
    holder.send_batch_to(&standby);
    assert!(standby.has("/a"));
    standby.follow(&table, &[]);
    standby.sync_to(&holder);
    assert!(!holder.has("/a") && !standby.has("/a"));
}

#[test]
fn write_overrides_an_earlier_command_that_is_applied_late() {
    let (holder, standby, mut table) = start_pair();
    holder.command(&mut table, &PatternEdit::Add { version: None, entries: vec![("/a".into(), None)] });
    holder.write("/a", Value::Absent);

    holder.send_batch_to(&standby);
    standby.follow(&table, &[]);
    standby.sync_to(&holder);
    assert!(!holder.has("/a") && !standby.has("/a"));
}

#[test]
fn commands_without_a_quorum_keep_their_order_with_writes() {
    let (survivor, peer, mut table) = start_pair();
    survivor.write("/a", Value::Entry(None));
    for edit in [
        PatternEdit::Delete { key: "/file".into() },
        PatternEdit::Delete { key: "/a".into() },
        PatternEdit::Add { version: None, entries: vec![("/a".into(), None)] },
        PatternEdit::Delete { key: "/a".into() },
    ] {
        survivor.defer_command(&edit);
    }
    survivor.write("/file", Value::Entry(None));

    survivor.sync_to(&peer);
    let queued: Vec<(Ticket, Event)> = survivor
        .active_plan
        .owner(|owner| owner.queued().map(|(ticket, queued)| (ticket, queued.event.clone())).collect());
    for (ticket, event) in queued {
        commit(&mut table, vec![event]);
        peer.follow(&table, &[]);
        peer.send_batch_to(&survivor);
        survivor.follow(&table, &[ticket]);
        survivor.send_batch_to(&peer);
        assert!(survivor.has("/file") && !survivor.has("/a"), "{ticket}");
    }
    assert!(peer.has("/file") && !peer.has("/a"));
}

#[test]
fn edited_file_overrides_only_the_older_writes_of_its_changed_keys() {
    let (holder, edited, _) = start_pair();
    holder.write("/kept", Value::Entry(None));
    holder.write("/added", Value::Absent);
    holder.send_batch_to(&edited);

    edited.reload("/file\n/added\n", LoadKind::Plain);
    assert!(edited.has("/kept") && edited.has("/added"));
    holder.sync_to(&edited);
    assert!(edited.has("/added"), "the write that the reload has ended must not return");

    let_time_pass();
    holder.write("/added", Value::Absent);
    holder.send_batch_to(&edited);
    assert!(!edited.has("/added"));
}

#[test]
fn writes_outlast_the_version_that_a_node_has_missed() {
    for was_missed in [true, false] {
        let (holder, returned, _) = start_pair();
        let pushed_at = holder.active_plan.with_owner(|owner, plan| owner.tick(plan));
        holder.reload("/file\n/pushed\n", LoadKind::Version(pushed_at));
        holder.write("/pushed", Value::Absent);
        holder.sync_to(&returned);

        let kind = if was_missed { LoadKind::Version(pushed_at) } else { LoadKind::Plain };
        returned.reload("/file\n/pushed\n", kind);
        assert_eq!(returned.has("/pushed"), !was_missed);
    }
}

#[test]
fn writes_outlast_the_reload_of_an_unchanged_file() {
    let (node, ..) = start_pair();
    node.write("/a", Value::Entry(None));
    node.reload("/file\n", LoadKind::Plain);
    assert!(node.has("/a"));
}
