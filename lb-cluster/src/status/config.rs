//! `show cluster config`: reports which sections and files differ between nodes.

use super::command::{json, text_or_json};
use super::{CommandError, Observer};
use crate::state::{Difference, How};
use lb_push::Files;
use serde::Serialize;
use std::fmt::Write;

/// Comparison of the other nodes' configurations with this node's.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct ConfigComparison {
    /// Name of this node.
    node: String,
    /// Nodes that have published a summary of their configuration, including this one.
    known: Vec<String>,
    /// Cluster members that have not published a configuration summary.
    unknown: Vec<String>,
    /// Sections that differ from this node's configuration.
    pub(super) differences: Vec<Difference>,
    /// Status of the last configuration push, or `None` if there has been none.
    pushed: Option<PushStatus>,
}

/// Status of `cluster config push`. Each pushed configuration has a version number.
#[derive(Clone, Debug, Default, Serialize)]
struct PushStatus {
    /// The configuration version that the cluster has accepted, which all nodes should run.
    version: Option<u64>,
    /// Time at which the configuration in `version` was pushed, in seconds since the Unix epoch.
    at: u64,
    /// Name of the node that received the push command.
    #[serde(rename = "asked")]
    requested_on: String,
    /// The configuration version that is on trial: pushed to the nodes, but still subject to automatic
    /// rollback.
    #[serde(rename = "tried")]
    on_trial: Option<u64>,
    /// The last configuration version that was rolled back, with the reason.
    #[serde(rename = "undone")]
    rolled_back: Option<(u64, String)>,
    /// Version number of the pushed configuration that this node runs, or 0 if it runs its local file.
    #[serde(rename = "runs")]
    running: u64,
    /// What changed in the traffic during the trial of `version`.
    #[serde(skip_serializing_if = "String::is_empty")]
    notes: String,
}

impl PushStatus {
    fn new(files: &Files) -> Option<Self> {
        let register = files.register();
        // The register is the replicated state of pushes. Its change counter is 0 until the first push.
        if register.turn() == 0 {
            return None;
        }

        let accepted = register.kept.as_ref();
        Some(Self {
            version: accepted.map(|version| version.number),
            at: accepted.map_or(0, |version| version.at / 1000),
            requested_on: accepted.map(|version| version.asked.clone()).unwrap_or_default(),
            on_trial: register.trial.as_ref().map(|trial| trial.version.number),
            rolled_back: register.undone.map(|undone| (undone.number, undone.why)),
            running: files.version(),
            notes: register.notes,
        })
    }

    fn text(&self) -> String {
        let mut out = String::new();
        if let Some(version) = self.version {
            let at = i64::try_from(self.at).ok().and_then(|at| jiff::Timestamp::from_second(at).ok());
            // Writing to a string cannot fail.
            let _ = writeln!(
                out,
                "pushed: version {version}, {}, at {}",
                at.unwrap_or_default(),
                self.requested_on
            );
        }
        if let Some(on_trial) = self.on_trial {
            let _ = writeln!(out, "tried: version {on_trial}");
        }
        if let Some((rolled_back, reason)) = &self.rolled_back {
            let reason = reason.lines().collect::<Vec<_>>().join(" | ");
            let _ = writeln!(out, "taken back: version {rolled_back}: {reason}");
        }
        let running =
            if self.running == 0 { "its own file".to_owned() } else { format!("version {}", self.running) };
        out + &format!("this node runs: {running}\n")
    }
}

impl ConfigComparison {
    /// Compares the nodes' configurations, using this node's copy of the replicated state.
    pub(super) fn new(observer: &Observer) -> Self {
        let status = observer.view().map(|view| view.status);
        let (me, seats) = status.map(|status| (status.node, status.seats)).unwrap_or_default();
        let has_proxies = |node| seats.iter().any(|seat| seat.node == node && !seat.member.witness);

        let comparison = observer.replica.look(|state, _| {
            let files = state.files();
            let own = state.fingerprints_of(me).unwrap_or_default().config;
            let nodes = seats.iter().filter(|seat| !seat.member.witness);
            let (known, unknown): (Vec<_>, Vec<_>) = nodes.partition(|seat| files.of(seat.node).is_some());
            let names = |seats: Vec<&lb_consensus::raft::Seat>| {
                seats.into_iter().map(|seat| seat.member.name.clone()).collect()
            };
            Self {
                node: observer.about.me.name.clone(),
                pushed: None,
                known: names(known),
                unknown: names(unknown),
                differences: if own.sections.is_empty() {
                    Vec::new()
                } else {
                    files.differences(&own, has_proxies)
                },
            }
        });
        Self { pushed: PushStatus::new(&observer.files), ..comparison }
    }

    /// Returns the number of differing sections for each other node.
    pub(super) fn counts(&self) -> Vec<(String, usize)> {
        let others = self.known.iter().filter(|name| **name != self.node);
        let count_for =
            |name: &String| self.differences.iter().filter(|difference| difference.node == *name).count();
        others.map(|name| (name.clone(), count_for(name))).collect()
    }
}

/// Returns the output of `show cluster config`. The Raft log has no hashes of TLS files, so the caller supplies the
/// differences in those.
pub(crate) async fn show(
    observer: &Observer,
    args: &[String],
    tls_files: Vec<Difference>,
) -> Result<String, CommandError> {
    let mut comparison = ConfigComparison::new(observer);
    comparison.differences.extend(tls_files);
    let response = text_or_json(args, || Ok(text(comparison.clone())), || json(&comparison))?;
    response.await
}

pub(super) fn text(comparison: ConfigComparison) -> String {
    let ConfigComparison { node, known, unknown, differences, pushed } = comparison;
    let mut out = format!("node: {node}\nknown: {}\n", known.join(" "));
    if !unknown.is_empty() {
        let _ = writeln!(out, "unknown: {}", unknown.join(" "));
    }

    let identical = match (known.contains(&node), differences.is_empty()) {
        // This node has not published its configuration hashes yet, so no comparison is possible.
        (false, _) => "unknown",
        (true, true) => "yes",
        (true, false) => "no",
    };
    let _ = writeln!(out, "alike: {identical}");
    out.push_str(&pushed.map(|pushed| pushed.text()).unwrap_or_default());

    if !differences.is_empty() {
        out.push_str("# node how section\n");
    }
    for Difference { node, section, how } in differences {
        let how = match how {
            How::Differs => "differs",
            How::Missing => "missing",
            How::Added => "added",
        };
        let _ = writeln!(out, "{node} {how} {section}");
    }
    out
}
