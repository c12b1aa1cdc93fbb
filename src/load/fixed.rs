//! The settings that a running worker cannot change. With a master, changing one starts a new worker.
//!
//! [`FixedSettings`] keeps the values from the worker's start, and classifies the differences in a new configuration.
//! A change applies in place (adding a VIP or a node), needs a new worker (`nbthread`), or needs a manual restart
//! because the node could not rejoin its cluster (the cluster's name). [`RejoinSettings`] has the settings of that
//! last kind.

mod terms;

pub(crate) use terms::RejoinSettings;

use super::{ClusterChangeError, PushError, cluster, limits};
use haproxy_cfg_parser::model::{Cluster, Config, CpuMap, Global, Holding};
use haproxy_cfg_parser::setting;
use lb_rehearsal::{Comparison, Report, Subject, diff};
use lb_tls::providers;
use nix::net::if_::if_nametoindex;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Prefixes of the environment variables that libraries read.
const LIBRARY_VARIABLES: [&str; 3] = ["TZ", "SSL_CERT_", "OPENSSL_"];

/// The values with which a worker was started.
#[derive(Default)]
pub(crate) struct FixedSettings {
    global: Global,
    environment: Vec<(String, String)>,
    pub(super) threads: usize,
    pub(crate) cluster: Option<Cluster>,
    /// The names and addresses on the `node` lines that were loaded last. `cluster` may be older, because a reload
    /// cannot apply every change.
    node_addresses: Vec<(String, SocketAddr)>,
    /// Whether `shared-config restricted` applies.
    pub(super) is_restricted: bool,
}

impl FixedSettings {
    pub(crate) fn new(config: &Config, threads: usize) -> Self {
        Self {
            global: config.global.clone(),
            environment: config.environment.clone(),
            threads,
            cluster: config.cluster.clone(),
            node_addresses: listed_addresses(config),
            is_restricted: config.shared_config() == setting::SharedConfig::Restricted,
        }
    }

    /// Returns a clause such as "'user' has changed" for each setting of `config` that the worker cannot adopt.
    pub(super) fn changes(&self, config: &Config) -> Vec<String> {
        let old = &self.global;
        let new = &config.global;
        let typed = [
            ("nbthread", old.nbthread != new.nbthread),
            ("user", (&old.user, old.uid) != (&new.user, new.uid)),
            ("group", (&old.group, old.gid) != (&new.group, new.gid)),
            ("chroot", old.chroot != new.chroot),
            ("cpu-map", self.changes_pinning(new)),
            ("ulimit-n", old.ulimit_n != new.ulimit_n),
            ("node", old.node != new.node),
            ("stats timeout", old.stats_timeout != new.stats_timeout),
            ("localpeer", self.cluster.is_some() && old.localpeer != new.localpeer),
            ("ssl-provider", providers::lines(old).ne(providers::lines(new))),
            ("setenv", self.changes_process_environment(config)),
        ];

        // Keywords without a field in `Global` are compared by their words.
        let is_typed =
            |name: &str| name == "uid" || name == "gid" || typed.iter().any(|(known, _)| *known == name);
        let untyped = haproxy_cfg_parser::tables::fixed_globals()
            .filter(|key| !is_typed(key.name))
            .map(|key| (key.name, old.differs_from(new, key)));

        let mut changes = describe_changed(typed.into_iter().chain(untyped));
        // A new worker is not needed for a change of the VIPs alone, and must not start if it could not rejoin the
        // cluster.
        if !self.changes_only_vips(config) && !self.is_incompatible_with_peers(config) {
            changes.extend(self.cluster_changes(config));
        }
        changes
    }

    /// Returns whether the `cpu-map` lines of `new` differ, or select other threads through their groups.
    fn changes_pinning(&self, new: &Global) -> bool {
        let effect = |line: &CpuMap| (line.auto, line.first, line.last, line.cpus.clone());
        let differ = |old: &[CpuMap], new: &[CpuMap]| old.iter().map(effect).ne(new.iter().map(effect));

        let old = &self.global;
        let threads = old.nbthread.map_or(self.threads, |count| count as usize);
        differ(&old.cpu_map, &new.cpu_map)
            || differ(&old.thread_groups.pinning(threads), &new.thread_groups.pinning(threads))
    }

    /// Returns the running `cluster` section with the `node` lines of `config`, if a running member can adopt those.
    fn section_with_peers_of(&self, config: &Config) -> Option<Cluster> {
        let mut running = self.cluster.clone()?;
        let Some(new) = &config.cluster else { return Some(running) };
        let is_same_node = RejoinSettings::new(&running, &self.global)
            .has_node_of(&RejoinSettings::new(new, &config.global));
        // The probes of a pair without VIPs are identified by the nodes' addresses.
        if !is_same_node || (running.pair && running.addresses.is_empty()) {
            return Some(running);
        }

        running.nodes.clone_from(&new.nodes);
        // A third `node` line excludes `pair on`, which has no effect anyway once that node votes.
        if new.nodes.len() > 2 {
            running.pair = new.pair;
            running.tie_breaker = new.tie_breaker;
        }
        Some(running)
    }

    /// Returns a clause for each changed setting of the `cluster` section, except the other nodes.
    pub(super) fn cluster_changes(&self, config: &Config) -> Vec<String> {
        let keywords = cluster::changed(self.section_with_peers_of(config).as_ref(), config.cluster.as_ref());
        keywords.iter().map(|name| format!("cluster setting '{name}' has changed")).collect()
    }

    /// Returns whether the `cluster` section of `config` differs in a way that the running node can adopt.
    pub(crate) fn changes_only_vips(&self, config: &Config) -> bool {
        let (Some(old), Some(new)) = (self.section_with_peers_of(config), &config.cluster) else {
            return false;
        };
        cluster::changes_only_vips(&old, new)
    }

    /// Returns whether a node that restarts with `config` could not rejoin the nodes that have not restarted yet.
    pub(crate) fn is_incompatible_with_peers(&self, config: &Config) -> bool {
        self.check_new_worker(config).is_err()
    }

    /// Returns the settings on which the running node agrees with its peers, with the credentials that are on the disk
    /// now.
    pub(crate) fn rejoin_settings(&self) -> Option<RejoinSettings> {
        let cluster = self.cluster.as_ref()?;
        Some(RejoinSettings::new(cluster, &self.global).with_credentials(cluster))
    }

    /// Fails if the `cluster` section of `config` shows that a new worker could not rejoin the cluster.
    pub(crate) fn check_new_worker(&self, config: &Config) -> Result<(), ClusterChangeError> {
        let (Some(old), Some(new)) = (&self.cluster, &config.cluster) else { return Ok(()) };
        let new = RejoinSettings::new(new, &config.global);
        RejoinSettings::new(old, &self.global).check_change(&new, true)
    }

    /// Fails if a push of `config` would cut this node off from the cluster, or change a member's address.
    ///
    /// The check is stricter without a monitor: a changed section then applies only at the next start, so a mistake
    /// would not be rolled back.
    pub(super) fn check_push(&self, config: &Config, has_monitor: bool) -> Result<(), PushError> {
        if has_monitor && config.shared_config() == setting::SharedConfig::Off {
            return Err(PushError::DisablesPushes);
        }
        if let (Some(old), Some(new)) = (self.rejoin_settings(), RejoinSettings::from_config(config)) {
            old.check_change(&new, has_monitor)?;
        }

        for (name, address) in listed_addresses(config) {
            if self.node_addresses.iter().any(|(known, before)| *known == name && *before != address) {
                return Err(PushError::MovesNode { name });
            }
        }
        Ok(())
    }

    /// Records the `node` lines of a configuration that has been loaded.
    pub(super) fn record_node_addresses(&mut self, config: &Config) {
        self.node_addresses = listed_addresses(config);
    }

    /// Fails if `config` makes this node's own address a VIP, which the node would give up or block.
    pub(super) fn check_own_address(&self, config: &Config) -> Result<(), ClusterChangeError> {
        let (Some(old), Some(new)) = (&self.cluster, &config.cluster) else { return Ok(()) };
        let own = RejoinSettings::new(old, &self.global).address().map(|address| address.ip());
        let mut on_interfaces = new.addresses.iter().filter(|vip| vip.holding != Holding::BindOnly);
        let Some(vip) = on_interfaces.find(|vip| Some(vip.ip) == own) else { return Ok(()) };
        Err(ClusterChangeError::OwnAddressAsVip {
            cluster: new.name.clone(),
            place: vip.place.clone(),
            ip: vip.ip,
        })
    }

    /// Fails if the `cluster` section of `config` adds an interface that does not exist. A starting node waits for
    /// it, but on a reload a misspelt name would take down the VIPs that work.
    pub(super) fn check_new_interfaces(&self, config: &Config) -> Result<(), ClusterChangeError> {
        let (Some(old), Some(new)) = (&self.cluster, &config.cluster) else { return Ok(()) };
        if cluster::is_witness(new, config) {
            return Ok(());
        }

        let running = interfaces(old);
        let configured = interfaces(new);
        match configured.difference(&running).find(|name| if_nametoindex(**name).is_err()) {
            Some(name) => Err(ClusterChangeError::UnknownInterface {
                cluster: new.name.clone(),
                place: new.place.clone(),
                name: (*name).to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Returns a clause for each changed setting of the process layout: `daemon`, `master-worker` and `pidfile`.
    pub(super) fn layout_changes(&self, config: &Config) -> Vec<String> {
        let old = &self.global;
        let new = &config.global;
        describe_changed([
            ("daemon", old.daemon != new.daemon),
            ("master-worker", old.master_worker.is_some() != new.master_worker.is_some()),
            ("pidfile", old.pidfile != new.pidfile),
        ])
    }

    /// Returns the number of descriptors that `config` needs, if that exceeds the hard limit of this process.
    pub(super) fn excess_descriptors(&self, config: &Config) -> Option<u64> {
        let current = limits::current().ok()?;
        let limits = limits::compute(config, config.global.maxconn, self.threads as u64, current);
        (limits.required > current.hard).then_some(limits.required)
    }

    /// Returns whether a variable has changed that a library, a C module or a child process could read. lb's own
    /// code reads variables from the configuration.
    fn changes_process_environment(&self, config: &Config) -> bool {
        let has_scripts = |cluster: &Cluster| {
            cluster.notify.is_some() || !cluster.scripts.is_empty() || !cluster.state_scripts.is_empty()
        };
        let runs_foreign_code = !config.modules.lua.is_empty()
            || config.global.external_check == Some(true)
            || config.global.has(setting::SSL_PROVIDER)
            || config.global.has(setting::SSL_PASSPHRASE_CMD)
            || config.cluster.as_ref().is_some_and(has_scripts);

        let old = &self.environment;
        let new = &config.environment;
        let removed = old.iter().filter(|variable| !new.contains(variable));
        let mut changed = removed.chain(new.iter().filter(|variable| !old.contains(variable)));
        changed.any(|(name, _)| {
            runs_foreign_code && name != "HAPROXY_CFGFILES"
                || LIBRARY_VARIABLES.iter().any(|prefix| name.starts_with(prefix))
        })
    }
}

/// Returns the name and address of each `node` line with a literal IP address. Lines with a host name are left out,
/// because their address can change without an edit.
fn listed_addresses(config: &Config) -> Vec<(String, SocketAddr)> {
    let Some(cluster) = &config.cluster else { return Vec::new() };
    let literal = cluster.nodes.iter().filter(|node| node.host.is_none());
    literal.map(|node| (node.name.clone(), node.address)).collect()
}

fn interfaces(cluster: &Cluster) -> BTreeSet<&str> {
    let on_interfaces = cluster.addresses.iter().filter_map(|vip| match &vip.holding {
        Holding::Interface(name) => Some(name),
        Holding::BindOnly => None,
    });
    let per_group = cluster.group_interfaces.iter().map(|name| &name.value);
    on_interfaces.chain(&cluster.interfaces).chain(per_group).map(String::as_str).collect()
}

fn describe_changed(settings: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<String> {
    let changed = settings.into_iter().filter(|(_, has_changed)| *has_changed);
    changed.map(|(name, _)| format!("'{name}' has changed")).collect()
}

/// Returns what it takes to go from one configuration to another, as far as the files show it.
fn needed_reload(old: &Config, new: &Config) -> lb_rehearsal::Reload {
    let fixed = FixedSettings::new(old, 1);
    let mut restart_reasons =
        if fixed.is_incompatible_with_peers(new) { fixed.cluster_changes(new) } else { Vec::new() };
    restart_reasons.extend(fixed.layout_changes(new));
    if !restart_reasons.is_empty() {
        return lb_rehearsal::Reload { kind: "restart", reasons: restart_reasons };
    }

    let reasons = fixed.changes(new);
    let kind = if reasons.is_empty() { "in place" } else { "new worker" };
    lb_rehearsal::Reload { kind, reasons }
}

/// Compares two configurations, as `lb diff` does.
pub(crate) fn compare(old: &Subject, new: &Subject, options: &Comparison) -> Result<Report, String> {
    diff([old, new], &needed_reload(&old.config, &new.config), options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    fn changes(old: &str, new: &str) -> Vec<String> {
        let config =
            |lines| parse(&[Source::new("a.cfg", format!("global\n{lines}\n"))], &SystemWorld::default()).0;
        FixedSettings::new(&config(old), 1).changes(&config(new))
    }

    #[test]
    fn only_fixed_settings_are_listed() {
        let all = "nbthread 3\nmaxconn 7\ncpu-map 1/1 0\nset-dumpable";
        assert_eq!(
            changes("", all),
            ["nbthread", "cpu-map", "set-dumpable"].map(|name| format!("'{name}' has changed"))
        );
        assert!(changes(all, &format!("\n\n{all}")).is_empty());
    }

    #[test]
    fn thread_groups_matter_only_with_a_cpu_map() {
        assert!(changes("nbthread 2", "nbthread 2\nthread-groups 2").is_empty());

        let pinned = "nbthread 2\ncpu-map 1/all 0";
        assert_eq!(changes(pinned, &format!("{pinned}\nthread-groups 2")), ["'cpu-map' has changed"]);
    }

    #[test]
    fn a_node_does_not_restart_if_it_could_not_rejoin() {
        let section = |vips: &[u8]| {
            let vips: String =
                vips.iter().map(|host| format!("virtual-ip 10.0.0.{host} bind-only\n")).collect();
            format!("cluster a\nnode x 127.0.0.1:1\ndata-dir /d\nspread on\n{vips}")
        };
        assert_eq!(
            changes(&section(&[1, 2]), &section(&[1, 3])),
            ["cluster setting 'virtual-ip' has changed"]
        );
        let old = section(&[1, 2]);
        for new in [section(&[2, 1]), old.replace("/d", "/e"), old.replace(":1", ":2")] {
            assert!(changes(&old, &new).is_empty(), "{new}");
        }
    }

    #[test]
    fn other_nodes_change_in_place() {
        let section = |lines: &str| {
            format!(
                "localpeer a
                cluster c
                    data-dir /d
                    virtual-ip 10.0.0.100 interface e
                    node b 10.0.0.2:1
                    {lines}"
            )
        };
        let pair = section("node a 10.0.0.1:1\n pair on");
        let three = section("node a 10.0.0.1:1\n node c 10.0.0.3:1");
        assert!(changes(&pair, &three).is_empty());
        assert!(changes(&pair, &pair.replace("0.2:1", "0.9:1")).is_empty());
        assert!(
            changes(&three, &format!("{three}\n node d 10.0.0.4:1\n virtual-ip 10.0.0.101 interface e"))
                .is_empty()
        );
        assert_eq!(changes(&three, &pair), ["cluster setting 'pair' has changed"]);
        assert_eq!(
            changes(&three, &three.replace("node a", "node d")),
            ["cluster setting 'node' has changed"]
        );
    }

    #[test]
    fn variables_matter_only_if_other_code_can_read_them() {
        assert!(changes("setenv KEY a", "setenv KEY b").is_empty());
        assert_eq!(changes("setenv KEY a", "external-check preserve-env"), ["'setenv' has changed"]);
        assert_eq!(changes("", "setenv TZ Antarctica/Troll"), ["'setenv' has changed"]);
    }

    #[test]
    fn every_keyword_whose_row_needs_a_new_worker_is_compared() {
        let config = |line: &str| {
            parse(&[Source::new("a.cfg", format!("global\n {line}\n"))], &SystemWorld::default()).0
        };
        let running = FixedSettings::new(&config(""), 1);
        let rows = haproxy_cfg_parser::tables::rows();
        for key in haproxy_cfg_parser::tables::fixed_globals() {
            let mut examples = rows.iter().filter(|row| (row.section, row.name) == ("global", key.name));
            assert!(examples.any(|row| !running.changes(&config(&row.example)).is_empty()), "{}", key.name);
        }
    }
}
