//! Converts the `vrrp_instance` blocks of one machine's keepalived configuration to groups of VIPs that move together.

use super::command::literal;
use super::entry::Entry;
use super::network::{self, Vip};
use super::notes::Notes;
use super::script::{self, Script, Weight};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Maximum number of VIP groups in a cluster.
const MAX_GROUPS: usize = 16;
/// The priority of a machine that owns the VIP (RFC 5798, section 5.2.4).
const OWNER_PRIORITY: u32 = 255;
const DEFAULT_PRIORITY: u32 = 100;
/// The default `advert_int`, in seconds.
const DEFAULT_ADVERT_INTERVAL: f64 = 1.0;

/// An instance's `state` line.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum State {
    Master,
    Backup,
    Unspecified,
}

/// A machine's part in the VRRP election of a group.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Role {
    pub(super) state: State,
    pub(super) priority: u32,
    pub(super) preempts: bool,
}

impl Role {
    fn from_instance(instance: &Entry) -> Self {
        let priority =
            instance.setting("priority").and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_PRIORITY);
        let has_state = |name: &str| instance.all("state").any(|entry| entry.value() == name);
        let state = if has_state("MASTER") || priority == OWNER_PRIORITY {
            State::Master
        } else if instance.has("state") {
            State::Backup
        } else {
            State::Unspecified
        };
        // keepalived ignores `nopreempt` on an initial master.
        Self { state, priority, preempts: state == State::Master || !instance.has("nopreempt") }
    }
}

/// A `vrrp_sync_group`, or an instance that belongs to none.
pub(super) struct Group {
    /// The name of the first instance.
    name: String,
    pub(super) role: Role,
    pub(super) vips: Vec<Vip>,
    /// The `virtual-mac` and `virtual-route` lines.
    pub(super) lines: Vec<String>,
    /// The `track-interface` lines.
    pub(super) tracked: Vec<String>,
    pub(super) scripts: Vec<Script>,
    /// `preempt_delay` in seconds.
    pub(super) preempt_delay: Option<f64>,
}

/// Converts the `instances` of `file`. `used_ips` holds the nodes' addresses, which cannot be VIPs. The groups are
/// sorted by their first VIP, because each machine's file may list them in another order. A group has no VIP only
/// if it is the only group.
pub(super) fn convert(
    file: &Entry,
    instances: &[&Entry],
    mut used_ips: BTreeSet<IpAddr>,
    notes: &mut Notes,
) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut remaining = instances.to_vec();
    for sync_group in file.all("vrrp_sync_group") {
        let names: BTreeSet<&str> =
            sync_group.items("group").flat_map(|line| &line.words).map(String::as_str).collect();
        for name in names.iter().filter(|name| file.definition("vrrp_instance", name).is_none()) {
            notes.add_todo(format!("'{}': there is no 'vrrp_instance {name}'", sync_group.text()));
        }
        let members: Vec<&Entry> =
            remaining.extract_if(.., |instance| names.contains(instance.value())).collect();
        if let Some(group) = Group::new(file, &members, Some(sync_group), &mut used_ips, notes) {
            groups.push(group);
        }
    }
    for instance in remaining {
        if let Some(group) = Group::new(file, &[instance], None, &mut used_ips, notes) {
            groups.push(group);
        }
    }

    groups.sort_by_key(|group| (group.vips.is_empty(), group.vips.first().map(|vip| vip.ip)));
    consolidate(groups, notes)
}

/// Merges each group without a VIP into the first one and, if there are too many groups, those with equal settings.
fn consolidate(groups: Vec<Group>, notes: &mut Notes) -> Vec<Group> {
    let is_over_limit = groups.iter().filter(|group| !group.vips.is_empty()).count() > MAX_GROUPS;
    let mut merged: Vec<Group> = Vec::new();
    for group in groups {
        let is_merge_target =
            |other: &&mut Group| group.vips.is_empty() || is_over_limit && other.elects_same_master(&group);
        match merged.iter_mut().find(is_merge_target) {
            Some(other) => other.merge(group, notes),
            None => merged.push(group),
        }
    }
    merged
}

impl Group {
    /// Returns `None` if there are no instances.
    fn new(
        file: &Entry,
        instances: &[&Entry],
        sync_group: Option<&Entry>,
        used_ips: &mut BTreeSet<IpAddr>,
        notes: &mut Notes,
    ) -> Option<Self> {
        let first = instances.first()?;
        let delays =
            instances.iter().filter_map(|instance| instance.setting("preempt_delay")?.parse::<f64>().ok());
        let mut group = Self {
            name: first.value().to_owned(),
            role: Role::from_instance(first),
            vips: Vec::new(),
            lines: Vec::new(),
            tracked: Vec::new(),
            scripts: Vec::new(),
            preempt_delay: delays.filter(|seconds| (0.0..=1000.0).contains(seconds)).reduce(f64::max),
        };

        for instance in instances {
            group.add_vips(instance, used_ips, notes);
        }
        // Both the instances and their sync group can have tracked objects and notification scripts.
        let mut blocks = instances.to_vec();
        if let Some(sync_group) = sync_group {
            blocks.push(sync_group);
        }
        group.add_network_settings(instances, &blocks, notes);

        let ignores_weights = sync_group.is_some_and(|sync_group| {
            !sync_group.has("sync_group_tracking_weight") && !sync_group.has("global_tracking")
        });
        let advert_interval = first
            .setting("advert_int")
            .and_then(|text| text.parse::<f64>().ok())
            .filter(|seconds| (0.01..=255.0).contains(seconds))
            .unwrap_or(DEFAULT_ADVERT_INTERVAL);
        for block in &blocks {
            group.add_checks(file, block, advert_interval, ignores_weights, notes);
        }
        for block in &blocks {
            group.scripts.extend(script::state_scripts(block, notes));
        }
        Some(group)
    }

    fn add_vips(&mut self, instance: &Entry, used_ips: &mut BTreeSet<IpAddr>, notes: &mut Notes) {
        for line in instance.items("virtual_ipaddress").chain(instance.items("virtual_ipaddress_excluded")) {
            let Some(vip) = Vip::parse(instance, line, notes) else { continue };
            let is_new = used_ips.insert(vip.ip);
            if is_new {
                self.vips.push(vip);
            } else {
                notes.add_todo(format!(
                    "'{}': omitted, as it is already a VIP or a node's address",
                    line.text()
                ));
            }
        }
    }

    /// Adds the virtual MAC address, routes and tracked interfaces, all of which need a VIP. `blocks` holds the
    /// instances and their sync group.
    fn add_network_settings(&mut self, instances: &[&Entry], blocks: &[&Entry], notes: &mut Notes) {
        let mut lines = Vec::new();
        if let Some(line) = network::virtual_mac(instances, notes) {
            lines.push(line);
        }

        let mut interfaces: BTreeSet<&str> = BTreeSet::new();
        for instance in instances {
            for entry in instance.items("virtual_routes") {
                match network::route(instance, &entry.words) {
                    Some(line) => lines.push(line),
                    None => notes
                        .add_todo(format!("'{}': add this route in a 'notify-master' script", entry.text())),
                }
            }
            let is_tracked = !self.vips.is_empty() && !instance.has("dont_track_primary");
            if is_tracked
                && let Some(name) = instance.setting("interface")
                && !name.is_empty()
            {
                interfaces.insert(name);
            }
        }

        for line in blocks.iter().flat_map(|block| block.items("track_interface")) {
            let weight = Weight::default().with(line.words.get(1..).unwrap_or_default());
            if weight.is_reversed {
                notes
                    .add_todo(format!("'track_interface {}': check this with a 'track-script'", line.text()));
                continue;
            }
            if weight.size > 0 {
                notes.remark(format!(
                    "'track_interface {}': a lost carrier counts as one failing check",
                    line.text()
                ));
            }
            interfaces.insert(line.name());
        }

        // lb always tracks the interfaces of the VIPs.
        interfaces.retain(|name| self.vips.iter().all(|vip| vip.interface.as_deref() != Some(*name)));
        let tracked = interfaces.iter().map(|name| format!("track-interface {}", literal(name))).collect();
        if self.vips.is_empty() {
            for line in [lines, tracked].concat() {
                notes.add_todo(format!(
                    "'{line}': omitted, as 'vrrp_instance {}' has no VIP; use a script",
                    self.name
                ));
            }
        } else {
            self.lines = lines;
            self.tracked = tracked;
        }
    }

    fn add_checks(
        &mut self,
        file: &Entry,
        block: &Entry,
        advert_interval: f64,
        ignores_weights: bool,
        notes: &mut Notes,
    ) {
        for reference in block.items("track_script") {
            let check = script::tracked_script(file, reference, advert_interval, notes);
            self.add_check(check, reference, ignores_weights, notes);
        }
        for reference in block.items("track_process") {
            let check = script::tracked_process(file, reference, advert_interval, notes);
            self.add_check(check, reference, ignores_weights, notes);
        }
    }

    fn add_check(
        &mut self,
        check: Option<Script>,
        reference: &Entry,
        ignores_weights: bool,
        notes: &mut Notes,
    ) {
        match check {
            Some(check) if check.weight > 0 && ignores_weights => notes.remark(format!(
                "'{}': omitted, as keepalived ignores weighted checks in a sync group without \
                 'sync_group_tracking_weight'",
                reference.name()
            )),
            Some(check) if !self.scripts.contains(&check) => self.scripts.push(check),
            _ => {}
        }
    }

    /// Returns whether keepalived would elect the same master for both groups.
    fn elects_same_master(&self, other: &Self) -> bool {
        let checks = |group: &Self| -> Vec<Script> {
            group.scripts.iter().filter(|script| script.is_check()).cloned().collect()
        };
        self.role == other.role
            && self.lines == other.lines
            && self.tracked == other.tracked
            && checks(self) == checks(other)
    }

    fn merge(&mut self, other: Self, notes: &mut Notes) {
        if other.vips.is_empty() {
            notes.add_todo(format!(
                "'vrrp_instance {}' has no VIP, so it has no master of its own: its scripts follow '{}'",
                other.name, self.name
            ));
        } else {
            notes.remark(format!(
                "instances with equal settings move together, as lb has at most {MAX_GROUPS} groups"
            ));
        }
        self.vips.extend(other.vips);
        for script in other.scripts {
            if !self.scripts.contains(&script) {
                self.scripts.push(script);
            }
        }
    }
}
