//! Merges the machines' versions of each group into settings that are valid on every node.
//!
//! A *group* is a set of VIPs that fail over together. keepalived has a separate file for each machine, and so one
//! *version* of the group per machine, whereas all nodes of lb share one section. What cannot be merged becomes a
//! comment.

use super::command::Command;
use super::group::Group;
use super::machine::Machine;
use super::network::Vip;
use super::nodes::Node;
use super::notes::Notes;
use super::preference;
use super::script::{self, Script};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A group of VIPs as all nodes configure it.
pub(super) struct SharedGroup {
    pub(super) vips: Vec<Vip>,
    pub(super) preferred: Vec<String>,
    /// The `track-interface` and `track-script` lines.
    pub(super) checks: Vec<String>,
    pub(super) settings: Vec<String>,
}

/// One machine's version of a group.
struct Version<'a> {
    /// `None` if the machine's file does not show which node it is.
    node: Option<&'a Node<'a>>,
    group: &'a Group,
}

/// One machine's version of a script.
type Variant<'a> = (Option<&'a Node<'a>>, &'a Script);

/// Matches the groups of different machines by their VIPs, and merges them.
pub(super) fn groups<'a>(
    machines: &'a [Machine],
    nodes: &'a [Node<'a>],
    notes: &mut Notes,
) -> Vec<SharedGroup> {
    // Each element has the VIPs of one group, and all machines' versions of that group.
    let mut matched: Vec<(BTreeSet<IpAddr>, Vec<Version<'a>>)> = Vec::new();
    for machine in machines {
        let node = nodes.iter().find(|node| node.machine.is_some_and(|own| std::ptr::eq(own, machine)));
        for group in &machine.groups {
            let ips: BTreeSet<IpAddr> = group.vips.iter().map(|vip| vip.ip).collect();
            let version = Version { node, group };
            let overlapping_group = matched.iter_mut().find(|(group_ips, _)| {
                group_ips.is_empty() || ips.is_empty() || !group_ips.is_disjoint(&ips)
            });
            match overlapping_group {
                Some((group_ips, versions)) => {
                    group_ips.extend(ips);
                    versions.push(version);
                }
                None => matched.push((ips, vec![version])),
            }
        }
    }

    // A VIP that is in several groups stays in the first.
    let mut written = BTreeSet::new();
    let mut groups = Vec::new();
    for (_, versions) in &matched {
        let mut group = merge(versions, machines.len(), nodes, notes);
        group.vips.retain(|vip| !written.contains(&vip.ip));
        written.extend(group.vips.iter().map(|vip| vip.ip));
        groups.push(group);
    }
    groups
}

fn merge(
    versions: &[Version<'_>],
    machine_count: usize,
    nodes: &[Node<'_>],
    notes: &mut Notes,
) -> SharedGroup {
    let all: Vec<&Group> = versions.iter().map(|version| version.group).collect();
    let mut groups_by_node: Vec<(&Node<'_>, &Group)> =
        versions.iter().filter_map(|version| Some((version.node?, version.group))).collect();
    // A machine contributes several versions if it has separate instances for VIPs that another machine combines in one
    // sync group. Only the first of them counts for the order of preference.
    groups_by_node.dedup_by(|(node, _), (previous, _)| node.name == previous.name);
    preference::note_weights(&all, notes);

    let mut group = SharedGroup {
        vips: vips(&all, machine_count, notes),
        preferred: preference::order(&groups_by_node, nodes, notes),
        settings: common_lines(all.iter().map(|version| &version.lines).collect(), notes),
        checks: common_lines(all.iter().map(|version| &version.tracked).collect(), notes),
    };
    let delay = all.iter().filter_map(|version| version.preempt_delay).reduce(f64::max);
    if let Some(seconds) = delay {
        group.settings.push(format!("preempt-delay {}", script::time(seconds)));
    }
    for script in scripts(versions, nodes, notes) {
        let list = if script.is_check() { &mut group.checks } else { &mut group.settings };
        list.push(script.line());
    }
    group
}

/// Returns the lines that every version has, and notes the others.
fn common_lines(versions: Vec<&Vec<String>>, notes: &mut Notes) -> Vec<String> {
    let mut common = Vec::new();
    for line in versions.iter().copied().flatten() {
        if versions.iter().any(|lines| !lines.contains(line)) {
            notes.add_todo(format!("'{line}': omitted, as not all machines have it; use a script"));
        } else if !common.contains(line) {
            common.push(line.clone());
        }
    }
    common
}

/// Returns the VIPs of all versions. An interface or label that differs between machines is left out.
fn vips(versions: &[&Group], machine_count: usize, notes: &mut Notes) -> Vec<Vip> {
    let mut vips: Vec<Vip> = Vec::new();
    // Each VIP's index in `vips`, and the number of machines that have it.
    let mut seen: BTreeMap<IpAddr, (usize, usize)> = BTreeMap::new();
    for vip in versions.iter().flat_map(|group| &group.vips) {
        let (index, count) = seen.entry(vip.ip).or_insert((vips.len(), 0));
        *count += 1;
        match vips.get_mut(*index) {
            Some(known) => {
                if known.interface != vip.interface {
                    known.interface = None;
                }
                if known.label != vip.label {
                    known.label = None;
                }
            }
            None => vips.push(vip.clone()),
        }
    }

    for (ip, _) in seen.iter().filter(|(_, (_, count))| *count < machine_count) {
        notes.add_todo(format!("{ip}: not all machines have this VIP, but any node can hold it in lb"));
    }
    if vips.iter().any(|vip| vip.interface.is_none()) {
        notes.remark("'virtual-ip' without 'interface': each node uses its interface on the VIP's subnet");
    }
    vips
}

/// Returns the scripts of all versions. The nth script of a keyword becomes one line, which chooses the command by
/// the node's name if the machines' commands differ.
fn scripts(versions: &[Version<'_>], nodes: &[Node<'_>], notes: &mut Notes) -> Vec<Script> {
    let has_script = |version: &Version<'_>, script: &Script| {
        version.group.scripts.iter().any(|own| own.keyword == script.keyword && own.command == script.command)
    };
    let mut merged: Vec<Script> = Vec::new();
    // The scripts that not all machines have, by keyword and by position among such scripts of that keyword.
    let mut differing: BTreeMap<(&str, usize), Vec<Variant<'_>>> = BTreeMap::new();
    for (index, version) in versions.iter().enumerate() {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for script in &version.group.scripts {
            if !versions.iter().all(|other| has_script(other, script)) {
                let count = counts.entry(script.keyword.as_str()).or_default();
                differing.entry((script.keyword.as_str(), *count)).or_default().push((version.node, script));
                *count += 1;
            } else if index == 0 {
                merged.push(script.clone());
            }
        }
    }

    if versions.len() == 1 {
        for script in &merged {
            note_node_addresses(script, nodes, notes);
        }
    }

    let has_all_nodes = versions.iter().filter(|version| version.node.is_some()).count() == nodes.len();
    for variants in differing.values() {
        let combined = if has_all_nodes { combine_variants(variants, nodes, notes) } else { None };
        if let Some(script) = combined {
            merged.push(script);
            continue;
        }
        for (_, script) in variants {
            notes.add_todo(format!("'{}': omitted, as it differs between machines", script.line()));
        }
    }
    merged
}

/// Returns one script that runs each variant on its own node, or `None` if the node of a variant is unknown.
fn combine_variants(variants: &[Variant<'_>], nodes: &[Node<'_>], notes: &mut Notes) -> Option<Script> {
    let (_, first) = *variants.first()?;
    let mut choices = Vec::new();
    for &(node, script) in variants {
        choices.push((node?.name.as_str(), &script.command));
    }

    notes.remark(
        "a script that differs between machines is chosen by the node's name; add any new node to it",
    );
    if variants.iter().any(|(_, script)| names_node_address(script, nodes)) {
        notes.remark("a script contains a node's IP address; edit it if you renumber that node");
    }
    if variants.iter().any(|(_, script)| script.options != first.options) {
        notes.add_todo(format!("'{}': its user or timing differs between machines", first.command.text()));
    }
    Some(Script { command: Command::by_node(&choices), ..first.clone() })
}

/// Reports a command that names a node, because each machine's file probably has its own version.
fn note_node_addresses(script: &Script, nodes: &[Node<'_>], notes: &mut Notes) {
    if names_node_address(script, nodes) {
        let text = script.command.text();
        notes.add_todo(format!(
            "'{text}' names one node, but runs on all; import all machines' files together"
        ));
    }
}

fn names_node_address(script: &Script, nodes: &[Node<'_>]) -> bool {
    let text = script.command.text();
    let is_part = |c: char| c.is_ascii_hexdigit() || c == '.';
    // A colon ends an IPv4 address but belongs to an IPv6 address, so split in both ways.
    let mut ips = text.split(|c| !is_part(c)).chain(text.split(|c| !is_part(c) && c != ':'));
    ips.any(|word| word.parse::<IpAddr>().is_ok_and(|ip| nodes.iter().any(|node| node.ip == Some(ip))))
}
