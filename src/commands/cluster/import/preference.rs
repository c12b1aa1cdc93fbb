//! Converts VRRP priorities to `prefer`, and reports where weights act differently.

use super::group::{Group, Role, State};
use super::nodes::Node;
use super::notes::Notes;
use std::cmp::Reverse;

/// Returns the preferred holders of a group, best first. `known` has the nodes whose files were imported.
pub(super) fn order(known: &[(&Node<'_>, &Group)], nodes: &[Node<'_>], notes: &mut Notes) -> Vec<String> {
    let mut roles: Vec<(&str, Role)> =
        known.iter().map(|(node, group)| (node.name.as_str(), group.role)).collect();
    if roles.len() == nodes.len() {
        roles.sort_by_key(|(_, role)| Reverse(role.priority));
        // Equal priorities do not preempt each other, so the lowest needs no mention.
        let lowest = roles.last().map_or(0, |(_, role)| role.priority);
        let preferred = roles.iter().take_while(|(_, role)| role.preempts && role.priority > lowest);
        return preferred.map(|(name, _)| (*name).to_owned()).collect();
    }

    // Without the files of all machines, only the `state` lines show the preferred node.
    if roles.iter().all(|(_, role)| !role.preempts) {
        return Vec::new();
    }
    let masters: Vec<&str> =
        roles.iter().filter(|(_, role)| role.state == State::Master).map(|(name, _)| *name).collect();
    let master = match (&masters[..], &roles[..]) {
        ([master], _) => Some(*master),
        ([], [(backup, Role { state: State::Backup, .. })]) if nodes.len() == 2 => {
            nodes.iter().map(|node| node.name.as_str()).find(|name| name != backup)
        }
        _ => None,
    };

    let Some(master) = master else {
        notes.add_todo(
            "'priority': list the nodes in a 'prefer' line, highest first, or import all machines' files together",
        );
        return Vec::new();
    };
    notes.add_todo(
        "'prefer' assumes that exactly one machine has 'state MASTER'; to use the priorities, import all files",
    );
    vec![master.to_owned()]
}

/// Reports where lb treats a group's checks differently: it ignores weights, and ranks nodes by their number of
/// failing checks. `groups` has each machine's version of the group.
pub(super) fn note_weights(groups: &[&Group], notes: &mut Notes) {
    let mut priorities: Vec<u32> = groups.iter().map(|group| group.role.priority).collect();
    priorities.sort_unstable();
    let lead = match priorities[..] {
        [.., second, first] => first - second,
        _ => 0,
    };

    for group in groups {
        let checks = group.scripts.iter().filter(|script| script.is_check());
        let weights: Vec<u32> = checks.map(|check| check.weight).collect();
        if weights.contains(&0) {
            notes.remark("lb has no FAULT state: if a check fails on all nodes, one still holds the VIPs");
        }
        if weights.windows(2).any(|pair| pair[0] != pair[1]) {
            notes.remark(
                "'weight': the checks count equally; the node with the fewest failing checks holds the VIPs",
            );
        }
        for weight in weights.into_iter().filter(|weight| *weight > 0) {
            let difference = if !group.role.preempts {
                "'nopreempt' keeps the master".to_owned()
            } else if weight < lead {
                format!("the master leads by {lead} and stays")
            } else {
                notes.remark("'weight': a failing check moves the VIPs, whatever the priorities");
                continue;
            };
            notes.add_todo(format!(
                "'weight {weight}': keep this check only if its failure should move the VIPs and reset the \
                 connections; in keepalived, {difference}"
            ));
        }
    }
}
