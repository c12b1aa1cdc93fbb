//! The invariants that hold between the steps of a history.

use super::files::{LISTS, Name, PATTERNS, ROUTES, Setting};
use super::model::{Cluster, Kind};
use super::network::Network;
use crate::{Key, Table};

/// Checks the nodes that have received all messages.
pub fn check_nodes(network: &Network, model: &Cluster) {
    let informed: Vec<usize> = (0..network.nodes.len()).filter(|node| network.is_informed(*node)).collect();
    for &node in &informed {
        for name in Name::all() {
            let expected = model.in_force(node, name);
            let running = network.nodes[node].plan.setting(name);
            assert!(
                expected == Setting::Unspecified || running == expected,
                "wrong value: node {node} has {running:?} for {name:?}, and the model {expected:?}"
            );
        }
        // The nodes receive each other's edits only after a trial.
        if !network.is_on_trial
            && let Some(&other) = informed.iter().find(|other| model.have_same_files(**other, node))
            && other != node
        {
            check_agreement(network, model, [other, node]);
            check_order(network, model, [other, node]);
        }
    }
}

/// Checks two nodes that have the same files.
fn check_agreement(network: &Network, model: &Cluster, nodes: [usize; 2]) {
    let is_shared = |name: &Name| nodes.iter().all(|node| !model.is_own(*node, *name));
    let plans = nodes.map(|node| &network.nodes[node].plan);
    for name in Name::all().filter(is_shared) {
        let [one, other] = plans.map(|plan| plan.setting(name));
        assert!(one == other, "disagreement: nodes {nodes:?} have {one:?} and {other:?} for {name:?}");
    }

    let [one, other] = plans.map(|plan| plan.lists.borrow());
    for list in LISTS {
        let [one, other] = [&one[list], &other[list]].map(|list| (list.current, list.next, &list.prepared));
        assert!(one == other, "other versions: nodes {nodes:?} have {one:?} and {other:?} for {list}");
    }
}

/// Checks that two nodes with the same files have the entries of the map in one order. The order of an ACL has no effect.
fn check_order(network: &Network, model: &Cluster, nodes: [usize; 2]) {
    let is_compared =
        |name: Name| !model.has_own_place(name) && nodes.iter().all(|node| !model.is_own(*node, name));
    let compared = Vec::from_iter(PATTERNS.into_iter().filter(|key| is_compared(Name::Entry(ROUTES, key))));
    let [one, other] = nodes.map(|node| network.nodes[node].plan.lists.borrow()[ROUTES].clone());
    // A node that has only reread a file lacks the order of that file.
    if one.loaded != other.loaded || one.reread != other.reread {
        return;
    }

    let [one, other] = [one.lines, other.lines].map(|mut lines| {
        lines.retain(|(key, _)| compared.contains(&key.as_str()));
        lines
    });
    assert!(one == other, "other order: nodes {nodes:?} have {one:?} and {other:?}");
}

/// Checks that the table has only differences, once all nodes have had the same files for a long time.
pub fn check_table(network: &Network, model: &Cluster) {
    let table = network.table();
    for key in table.keys() {
        let is_needed = match Name::of(key) {
            Some(name) => is_stored(model, name) || orders_entries(table, key),
            None => true,
        };
        assert!(is_needed, "needless record: the table has {:?} for {key:?}", table.get(key));
    }
    for node in &network.nodes {
        assert_eq!(node.owner.queue_length(), 0, "events are still queued");
        assert_eq!(node.owner.timer_count(), 0, "timers are still running");
    }
}

fn is_stored(model: &Cluster, name: Name) -> bool {
    let mut stored = model.overrides.iter().filter(|it| it.kind == Kind::Command);
    stored.any(|it| it.name == name || it.name == Name::Line(name.object()))
}

/// Returns whether the record of `key` is needed for something that the model lacks: the places and repetitions of entries.
fn orders_entries(table: &Table, key: &Key) -> bool {
    let Key::Entry { list, .. } = key else { return false };
    table.get(&Key::Cleared(list.clone())).is_some()
        || table.get(key).is_some_and(|record| {
            record.overrides.iter().any(|it| !it.value.positions().is_empty() || it.value.entries().len() > 1)
        })
}
