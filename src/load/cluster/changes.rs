//! Detects changes to the `cluster` section on reload. Most of them restart the node.

use haproxy_cfg_parser::model::{Cluster, GroupState, Holding, VirtualAddress};

/// Returns the keywords whose values differ from the running settings, or `cluster` if the section
/// was added or removed. `prefer` and `preempt-delay` are left out, because every load applies them.
pub(crate) fn changed(old: Option<&Cluster>, new: Option<&Cluster>) -> Vec<&'static str> {
    let (old, new) = match (old, new) {
        (None, None) => return Vec::new(),
        (Some(old), Some(new)) => (old, new),
        _ => return vec!["cluster"],
    };

    // Compare values only, ignoring their source locations.
    let nodes = |cluster: &Cluster| -> Vec<_> {
        cluster.nodes.iter().map(|node| (node.name.clone(), node.address, node.witness)).collect()
    };
    let addresses = |cluster: &Cluster| -> Vec<_> {
        let address = |vip: &VirtualAddress| (vip.ip, vip.prefix, vip.holding.clone(), vip.with);
        cluster.addresses.iter().map(address).collect()
    };
    let push_access =
        |cluster: &Cluster| (cluster.shared_config, cluster.is_restricted, cluster.refuses_pushes);
    let scripts_differ = |state: GroupState| {
        let old_scripts = old.state_scripts.iter().filter(|script| script.value.state == state);
        let new_scripts = new.state_scripts.iter().filter(|script| script.value.state == state);
        old_scripts.ne(new_scripts)
    };

    let differs = [
        ("cluster", old.name != new.name),
        ("node", nodes(old) != nodes(new)),
        (
            "virtual-ip",
            addresses(old) != addresses(new)
                || old.routed != new.routed
                || old.anycast != new.anycast
                || old.labels != new.labels,
        ),
        ("spread", old.spread != new.spread),
        ("data-dir", old.data_dir != new.data_dir),
        ("bind", old.bind != new.bind),
        ("crt", old.trust != new.trust),
        ("election-timeout", old.election != new.election),
        ("guard", old.guard != new.guard),
        ("notify", old.notify != new.notify),
        ("track-script", old.scripts != new.scripts),
        ("track-interface", old.interfaces != new.interfaces || old.group_interfaces != new.group_interfaces),
        ("shared-config", push_access(old) != push_access(new)),
        ("shared-health", old.shared_health != new.shared_health),
        ("heartbeat", old.heartbeat != new.heartbeat),
        ("bootstrap", old.bootstraps_automatically != new.bootstraps_automatically),
        ("pair", old.pair != new.pair),
        ("tie-breaker", old.tie_breaker != new.tie_breaker),
        ("notify-verify", old.verify != new.verify),
        ("virtual-mac", old.macs != new.macs),
        ("virtual-route", old.routes != new.routes),
        ("pause-grace", old.pause_grace != new.pause_grace),
        ("script-user", old.script_user != new.script_user),
        ("track-bgp", old.track_bgp != new.track_bgp),
        ("notify-master", scripts_differ(GroupState::Master)),
        ("notify-backup", scripts_differ(GroupState::Backup)),
        ("notify-fault", scripts_differ(GroupState::Fault)),
        ("notify-stop", scripts_differ(GroupState::Stop)),
    ];
    differs.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name).collect()
}

/// Returns whether the sections differ, and only in settings that a running node can adopt.
pub(crate) fn changes_only_vips(old: &Cluster, new: &Cluster) -> bool {
    // With `spread`, the VIPs identify a group's Raft instance. With `notify`, the script has moved exactly
    // the old VIPs. Neither can follow a change while the node runs.
    let is_simple = |cluster: &Cluster| {
        !cluster.spread
            && cluster.notify.is_none()
            && cluster.anycast.is_empty()
            && !cluster.addresses.is_empty()
            && cluster.addresses.iter().all(|vip| vip.holding != Holding::BindOnly)
    };

    let keywords = changed(Some(old), Some(new));
    is_simple(old)
        && is_simple(new)
        && !keywords.is_empty()
        && keywords.iter().all(|keyword| ["virtual-ip", "virtual-mac", "virtual-route"].contains(keyword))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    fn cluster(lines: &str) -> Option<Cluster> {
        parse(&[Source::new("a.cfg", lines.to_owned())], &SystemWorld::default()).0.cluster
    }

    #[test]
    fn reports_changed_keywords_and_ignores_line_numbers() {
        let before = cluster("cluster a\n node x 127.0.0.1:1\n data-dir /d\n");
        let moved = cluster("\n\ncluster a\n\n node x 127.0.0.1:1\n data-dir /d\n");
        assert!(changed(before.as_ref(), moved.as_ref()).is_empty());
        let other = cluster("cluster a\n node x 127.0.0.2:1\n data-dir /d\n secret-file f\n");
        assert_eq!(changed(before.as_ref(), other.as_ref()), ["node", "crt"]);
        let tracked =
            cluster("cluster a\n node x 127.0.0.1:1\n data-dir /d\n track-script /bin/true\n spread on\n");
        assert_eq!(changed(before.as_ref(), tracked.as_ref()), ["spread", "track-script"]);
        assert_eq!(changed(before.as_ref(), None), ["cluster"]);
        assert!(changed(None, None).is_empty());
    }

    #[test]
    fn preferences_are_no_change() {
        let section = |end: &str| {
            cluster(&format!(
                "cluster a
                    node x 127.0.0.1:1
                    data-dir /d
                    spread on
                    virtual-ip 10.0.0.1 bind-only {end}\n"
            ))
        };
        for end in ["prefer x", "\n prefer x", "\n preempt-delay 1s"] {
            assert!(changed(section("").as_ref(), section(end).as_ref()).is_empty(), "{end}");
        }
    }

    #[test]
    fn only_interface_vips_of_a_single_group_change_in_place() {
        let config = |lines: &str| {
            let text = format!(
                "cluster a\n node x 127.0.0.1:1\n data-dir /d\n virtual-ip 10.0.0.1 interface e\n{lines}\n"
            );
            parse(&[Source::new("a.cfg", text)], &SystemWorld::default()).0
        };
        for (common, added, expected) in [
            ("", "", false),
            ("", "virtual-ip 10.0.0.2 interface e", true),
            ("", "virtual-route 10.1.0.0/16 dev e", true),
            ("", "virtual-ip 10.0.0.2 bind-only", false),
            ("", "virtual-ip 10.0.0.2 interface e\n heartbeat 20ms", false),
            ("spread on", "virtual-ip 10.0.0.2 interface e", false),
            ("notify /bin/true", "virtual-ip 10.0.0.2 interface e", false),
        ] {
            let configs = [config(common), config(&format!("{common}\n{added}"))];
            let [a, b] = configs.each_ref().map(|config| config.cluster.as_ref().unwrap());
            assert_eq!([changes_only_vips(a, b), changes_only_vips(b, a)], [expected; 2], "{added}");
        }
    }
}
