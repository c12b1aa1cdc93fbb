//! Tests of the import of list edits from the journal and the list history of lb 0.8.
#![allow(clippy::unwrap_used)]

use super::Import;
use crate::state::{Entry, NodeId, RequestId};
use haproxy_cfg_parser::{Source, SystemWorld, parse};
use lb_engine::compile::compile;
use lb_overrides::Owner;
use lb_proxy::change::import::ChangeBase;
use lb_proxy::compile::{Options, Plan};
use lb_wire::change::{Change, PatternEdit};
use std::sync::Arc;
use tempfile::NamedTempFile;

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);

/// The hash of the content with which the period began, and that of a content which only another node has loaded.
const INITIAL: u64 = 77;
const FOREIGN: u64 = 99;

struct Node {
    file: NamedTempFile,
    plan: Plan,
    owner: Owner,
    import: Import,
}

impl Node {
    /// Starts a node whose map has `a 1` and `b 1`. `period` is the map's history, in the JSON of lb 0.8.
    fn start(period: Option<&str>) -> Self {
        let file = NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "a 1\nb 1\n").unwrap();
        let path = file.path().display().to_string();
        let text = format!(
            "frontend f
                mode http
                bind 127.0.0.1:80
                http-request set-header a %[path,map({path})]
"
        );
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("test.cfg", text)], &world);
        let options = Options { maxconn: 100, ..Options::new(&world) };
        let plan = compile(&Arc::new(config), &options).unwrap().0;

        let lists = period.map(|period| format!(r#""{path}": {{"current": {period}, "previous": null}}"#));
        let history = serde_json::from_str(&format!("{{{}}}", lists.unwrap_or_default())).unwrap();
        Self { file, plan, owner: Owner::new(ME.0), import: Import { history, ..Import::default() } }
    }

    fn change(&self, edit: PatternEdit) -> Change {
        Change::Patterns { list: self.file.path().display().to_string(), edit }
    }

    /// Returns the base of an edit of the loaded content.
    fn base(&self) -> u64 {
        self.change(add("a")).base(&self.plan)
    }

    /// Imports edits, each with its log index, author and base, and returns the map's entries.
    fn import(&mut self, edits: Vec<(u64, NodeId, u64, PatternEdit)>, live_after: u64) -> String {
        let mut entries = Vec::new();
        for (index, node, base, edit) in edits {
            let id = RequestId { node, life: 1, number: index };
            entries.push((index, Entry { id, base, change: self.change(edit) }));
        }
        self.import.import(&mut self.owner, &self.plan, &entries, live_after, ME);

        let versions = self.plan.references[0].versions();
        let lines: Vec<_> = versions
            .entries()
            .map(|entry| format!("{}={}", entry.key, entry.value.as_deref().unwrap()))
            .collect();
        lines.join(" ")
    }
}

fn add(key: &str) -> PatternEdit {
    PatternEdit::Add { version: None, entries: vec![(key.into(), Some("1".into()))] }
}

fn set(key: &str, value: &str) -> PatternEdit {
    PatternEdit::Set { key: key.into(), value: value.into() }
}

#[test]
fn only_the_edits_that_were_in_force_are_imported() {
    let mut node =
        Node::start(Some(r#"{"hash": 5, "since": 20, "ended": 5, "checked": 12, "first": [77, 78]}"#));
    let base = node.base();
    let edits = vec![
        (3, PEER, base, add("ended")),
        (10, ME, base, add("own")),
        (11, PEER, base, add("peer")),
        (13, ME, INITIAL, add("initial")),
        (15, PEER, FOREIGN, add("foreign")),
        (21, PEER, FOREIGN, add("later")),
    ];
    assert_eq!(node.import(edits, u64::MAX), "a=1 b=1 peer=1 initial=1 later=1");
    assert_eq!(node.import.progress.index, 21);
    assert_eq!(node.owner.queue_length(), 0, "only the leader commits what is imported");
}

#[test]
fn without_a_history_the_base_decides_until_the_node_has_caught_up() {
    let mut node = Node::start(None);
    let base = node.base();
    let edits =
        vec![(1, PEER, base, add("same")), (2, PEER, FOREIGN, add("old")), (3, PEER, FOREIGN, add("new"))];
    assert_eq!(node.import(edits, 2), "a=1 b=1 same=1 new=1");
}

#[test]
fn a_push_has_ended_only_the_earlier_edits_of_its_keys() {
    let period =
        r#"{"since": 0, "keys": {"b": {"index": 5}, "c": {"index": 5}, "d": {"index": 5, "kept": ["7"]}}}"#;
    let mut node = Node::start(Some(period));
    let edits = [set("a", "2"), set("b", "2"), add("c"), add("d")];
    let edits = (1..).zip(edits).map(|(index, edit)| (index, PEER, FOREIGN, edit));
    assert_eq!(node.import(edits.collect(), u64::MAX), "a=2 b=1 d=7");
    assert_eq!(node.import(vec![(6, PEER, FOREIGN, set("b", "3"))], u64::MAX), "a=2 b=3 d=7");
}

#[test]
fn a_commit_that_has_ended_keeps_only_its_version_number() {
    let mut node = Node::start(Some(r#"{"since": 5, "ended": 5}"#));
    let edits = [
        PatternEdit::Prepare { version: 1 },
        PatternEdit::Add { version: Some(1), entries: vec![("c".into(), Some("1".into()))] },
        PatternEdit::Commit { version: 1 },
    ];
    let edits = (1..).zip(edits).map(|(index, edit)| (index, PEER, FOREIGN, edit));
    assert_eq!(node.import(edits.collect(), u64::MAX), "a=1 b=1");
    assert_eq!(node.plan.references[0].versions().current(), 1);
}
