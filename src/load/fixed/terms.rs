//! The settings that a cluster node must agree on with its peers. A node that restarts with different ones cannot
//! rejoin the cluster.

use crate::load::ClusterChangeError;
use haproxy_cfg_parser::file::read;
use haproxy_cfg_parser::model::{Cluster, Config, Global, Guard, Holding, Trust};
use haproxy_cfg_parser::raw;
use lb_consensus::transport::Credentials;
use lb_push::Digest;
use lb_wire::process::hostname;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

/// The settings by which a node's peers recognise and trust it.
///
/// The master passes these to a successor as JSON, so give new fields a default and rename nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RejoinSettings {
    cluster: String,
    data_dir: PathBuf,
    is_invited: bool,
    /// This node's name, its address, and whether it is a witness.
    node: Option<(String, SocketAddr, bool)>,
    listen: Option<SocketAddr>,
    has_weak_guard: bool,
    /// Whether a new holder waits for the previous one's addresses to expire.
    delays_succession: bool,
    /// The VIPs of the first group, if there are several groups. These VIPs then identify the main Raft instance.
    first_group: BTreeSet<IpAddr>,
    /// The digest of the shared secret.
    secret: Option<Digest>,
    /// The content of the `ca-file`.
    authorities: Option<String>,
    /// The path of this node's certificate.
    certificate: Option<PathBuf>,
}

impl RejoinSettings {
    /// Returns the settings of a configuration with a `cluster` section, including the credentials on the disk.
    pub(crate) fn from_config(config: &Config) -> Option<Self> {
        let cluster = config.cluster.as_ref()?;
        Some(Self::new(cluster, &config.global).with_credentials(cluster))
    }

    /// Returns the settings without the credentials, and reads no file.
    pub(super) fn new(cluster: &Cluster, global: &Global) -> Self {
        let name = global.localpeer.clone().unwrap_or_else(hostname);
        let node =
            cluster.local_node.as_ref().or_else(|| cluster.nodes.iter().find(|node| node.name == name));
        let groups = cluster.groups();
        let first_group = match &groups[..] {
            [first, _, ..] => first.addresses.iter().map(|vip| vip.ip).collect(),
            _ => BTreeSet::new(),
        };

        let has_weak_guard = cluster.guard == Guard::Weak;
        Self {
            cluster: cluster.name.clone(),
            data_dir: raw::path(&cluster.data_dir),
            is_invited: cluster.is_invited,
            node: node.map(|node| (node.name.clone(), node.address, node.witness)),
            listen: cluster.bind.or(node.map(|node| node.address)),
            has_weak_guard,
            delays_succession: has_weak_guard
                && cluster.addresses.iter().any(|vip| vip.holding != Holding::BindOnly),
            first_group,
            ..Self::default()
        }
    }

    /// Adds the credentials. An unreadable file is ignored here, because loading the configuration reports it.
    pub(super) fn with_credentials(mut self, cluster: &Cluster) -> Self {
        let (certificate, authorities) = match (&cluster.trust, &self.node) {
            (Some(Trust::Secret(file)), _) => {
                self.secret = read(raw::path(file)).ok().map(|secret| Digest::of(secret.trim_ascii()));
                return self;
            }
            (Some(Trust::Certificate { crt, ca_file }), _) => (raw::path(crt), raw::path(ca_file)),
            (None, Some((name, ..))) if !self.is_invited => {
                (self.data_dir.join(format!("{name}.pem")), self.data_dir.join("ca.pem"))
            }
            (None, _) => return self,
        };
        self.authorities = read(authorities).ok().map(|ca| String::from_utf8_lossy(&ca).into_owned());
        self.certificate = Some(certificate);
        self
    }

    /// Returns this node's address for its peers.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.node.as_ref().map(|(_, address, _)| *address)
    }

    /// Returns whether this node has the same name, address and role in `other`.
    pub(super) fn has_node_of(&self, other: &Self) -> bool {
        self.node == other.node
    }

    /// Describes each change in `new` with which this node could not rejoin the peers that still have these settings.
    fn conflicts(&self, new: &Self) -> Vec<&'static str> {
        let name_and_role =
            |settings: &Self| settings.node.as_ref().map(|(name, _, witness)| (name.clone(), *witness));
        let is_listed = new.node.is_some();
        let changes = [
            (
                "the cluster's name (nodes with different cluster names reject each other)",
                self.cluster != new.cluster,
            ),
            ("'data-dir'", self.data_dir != new.data_dir),
            ("'membership'", self.is_invited != new.is_invited),
            ("'guard'", self.has_weak_guard != new.has_weak_guard),
            (
                "whether there are VIPs on interfaces under 'guard weak'",
                self.has_weak_guard == new.has_weak_guard && self.delays_succession != new.delays_succession,
            ),
            (
                "the first VIP group of 'spread on', or whether it is the only one",
                self.first_group != new.first_group,
            ),
            ("this node's name or role", is_listed && name_and_role(self) != name_and_role(new)),
            ("this node's address", is_listed && self.address() != new.address()),
            ("the credentials to ones that the peers do not trust", !self.trusts(new)),
        ];
        changes
            .into_iter()
            .filter(|(_, has_changed)| *has_changed)
            .map(|(description, _)| description)
            .collect()
    }

    /// Returns whether peers that trust what this node trusts now would accept the credentials of `new`.
    fn trusts(&self, new: &Self) -> bool {
        match (&self.secret, &self.authorities, &new.certificate) {
            (Some(_), ..) => self.secret == new.secret,
            (None, Some(ca), Some(crt)) => {
                self.authorities == new.authorities
                    || Credentials::Certificates {
                        crt: read(crt).unwrap_or_default(),
                        ca: ca.clone().into_bytes(),
                    }
                    .are_signed()
            }
            (None, Some(_), None) => false,
            (None, None, _) => true,
        }
    }

    /// Returns whether `new` changes `bind` so that it does not cover this node's address. That works only behind
    /// address translation.
    fn moves_bind_off_node_address(&self, new: &Self) -> bool {
        let (Some(listen), Some(address)) = (new.listen, new.address()) else { return false };
        let is_wildcard = listen.ip().is_unspecified() && (listen.is_ipv6() || address.is_ipv4());
        let covers_address = listen.port() == address.port() && (is_wildcard || listen.ip() == address.ip());
        self.listen != new.listen && !covers_address
    }

    /// Fails if this node could not rejoin its peers with the settings `new`.
    ///
    /// `can_roll_back` means that the node restarts at once, and restores its files if it stays cut off. A change of
    /// `bind` that works only behind address translation is then allowed.
    pub(crate) fn check_change(&self, new: &Self, can_roll_back: bool) -> Result<(), ClusterChangeError> {
        let mut conflicts = self.conflicts(new);
        if !can_roll_back && self.moves_bind_off_node_address(new) {
            conflicts.push("'bind' in the 'cluster' section to another address than this node's");
        }
        if conflicts.is_empty() {
            return Ok(());
        }
        Err(ClusterChangeError::CannotRejoin { conflicts })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_consensus::transport::keygen::Authority;

    const SECTION: &str = "
        global
            localpeer a
        cluster c
            node a 10.0.0.1:7000
            node b 10.0.0.2:7000
            node w 10.0.0.3:7000 witness
            data-dir /d
            virtual-ip 10.0.0.50 bind-only\n";

    fn settings(text: &str) -> RejoinSettings {
        RejoinSettings::from_config(
            &parse(&[Source::new("a.cfg", text.to_owned())], &SystemWorld::default()).0,
        )
        .unwrap()
    }

    fn refusal(old: &str, new: &str) -> String {
        settings(old)
            .check_change(&settings(new), false)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn only_changes_that_isolate_the_node_are_refused() {
        let with = |lines: &str| format!("{SECTION} {lines}\n");
        let two_groups = with("spread on\n virtual-ip 10.0.0.51 bind-only");
        let weak = with("guard weak");
        for (old, new, reason) in [
            (SECTION, SECTION.replace("cluster c", "cluster d"), "cluster's name"),
            (SECTION, SECTION.replace("/d", "/e"), "'data-dir'"),
            (SECTION, SECTION.replace("0.1:7000", "0.1:7001"), "this node's address"),
            (SECTION, SECTION.replace("0.1:7000", "0.1:7000 witness"), "name or role"),
            (SECTION, SECTION.replace("localpeer a", "localpeer b"), "name or role"),
            (SECTION, weak.clone(), "'guard'"),
            (SECTION, two_groups.clone(), "first VIP group"),
            (SECTION, with("bind 127.0.0.1:7000"), "'bind'"),
            (SECTION, with("bind 0.0.0.0:7001"), "'bind'"),
            (weak.as_str(), weak.replace("bind-only", "interface e"), "under 'guard weak'"),
            (two_groups.as_str(), two_groups.replace("spread on", ""), "first VIP group"),
            (two_groups.as_str(), two_groups.replace(".50", ".52"), "first VIP group"),
        ] {
            assert!(refusal(old, &new).contains(reason), "{new}");
        }
        for (old, new) in [
            (SECTION, with("spread on")),
            (SECTION, with("bind 0.0.0.0:7000\n election-timeout 500ms 1s")),
            (SECTION, SECTION.replace("/d", "/d/").replace("bind-only", "interface e")),
            (two_groups.as_str(), two_groups.replace(".51", ".52")),
        ] {
            assert_eq!(refusal(old, &new), "", "{new}");
        }
    }

    #[test]
    fn new_credentials_must_be_ones_that_the_peers_trust() {
        let home = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| {
            std::fs::write(home.path().join(name), content).unwrap();
            home.path().join(name).display().to_string()
        };
        let secret =
            |name, content: &str| format!("{SECTION} secret-file {}\n", write(name, content.as_bytes()));
        assert_eq!(refusal(&secret("a", "one"), &secret("b", "one\n")), "");
        assert!(refusal(&secret("a", "one"), &secret("b", "two")).contains("credentials"));

        let authorities = [Authority::new().unwrap(), Authority::new().unwrap()];
        let [old_ca, new_ca] = authorities.each_ref().map(|authority| authority.certificate().unwrap());
        let [old_crt, new_crt] = authorities.each_ref().map(|authority| authority.node("a").unwrap());
        let both = [old_ca.clone(), new_ca.clone()].concat();
        let mut steps = Vec::new();
        for (crt, ca) in [(&old_crt, &old_ca), (&old_crt, &both), (&new_crt, &both), (&new_crt, &new_ca)] {
            let crt = write(&format!("crt{}", steps.len()), crt);
            let ca = write(&format!("ca{}", steps.len()), ca);
            steps.push(format!("{SECTION} crt {crt} ca-file {ca}\n"));
        }
        assert!(steps.windows(2).all(|pair| refusal(&pair[0], &pair[1]).is_empty()));
        assert!(refusal(&steps[0], &steps[3]).contains("credentials"));
        assert!(refusal(&steps[0], &secret("a", "one")).contains("credentials"));
    }
}
