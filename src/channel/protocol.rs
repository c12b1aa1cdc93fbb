//! Messages between lb's processes.
//!
//! The *master* is the privileged process that started first. To replace a worker, it executes lb again. That process,
//! the *successor*, forks the new worker and stays as its *monitor*.
//!
//! After an upgrade the master is older than its workers, so the JSON form of these types must stay compatible:
//! give new fields a default, and rename nothing.

use crate::cli::transcript::Transcript;
use crate::load::fixed::RejoinSettings;
use crate::load::program::ProgramSettings;
use crate::load::{Loaded, SavedFile};
use haproxy_cfg_parser::model::Level;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting;
use serde::{Deserialize, Serialize};

/// A request, a notification or a reply.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// From a worker or a daemon to its parent: the sender now accepts connections.
    Ready,

    /// To a worker or to its monitor: reload in place. With `hard`, close the existing sessions. A worker also receives
    /// the descriptors of the configuration snapshot and of the new listening sockets.
    Reload {
        hard: bool,
        /// The reload's number, for the log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        number: Option<u64>,
    },
    /// To a worker: serve a runtime API session on the attached socket, whose first bytes are `buffered`. No reply.
    Session {
        #[serde(with = "LevelNames")]
        level: Level,
        buffered: Vec<u8>,
    },
    /// To a worker: reply at once. An arbitrary file is attached, to test that the worker has a free descriptor.
    Ping,
    /// To a worker: reply with the listening sockets.
    OfferSockets,
    /// To a worker: reply once no other cluster node is restarting.
    AwaitTurn { hard: bool },
    /// To a worker: stop the cluster node, suspend the runtime API, and reply with the files that hold the state.
    Release { hard: bool },
    /// To a worker whose successor has failed: resume the runtime API. No reply.
    Resume,
    /// To a worker with [`MasterSettings::reports_causes`]: an operator's reload has failed with this error. No reply.
    ReloadFailedWith(String),
    /// To a worker whose successor is serving: stop gracefully.
    Retire,
    /// From a replaced worker to the current one: the attached file has the amounts by which the sender's counters
    /// have grown, for the receiver to add to its own. No reply.
    Increments,

    /// To a successor: load the configuration, from `sources` if there are any, and copy the warnings and errors to the
    /// last attached file. For a version, the result of `LoadKind::to_fds` precedes that.
    Load {
        sources: Vec<SavedFile>,
        /// [`MasterSettings::data_dir`] of the running worker.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        data_dir: Option<String>,
        /// [`MasterSettings::terms`] of the running worker. `None` skips the comparison with the new configuration.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        terms: Option<Box<RejoinSettings>>,
    },
    /// To a successor: bind the listeners. The sockets from the reply to `OfferSockets` are attached.
    Bind,
    /// To a successor: start the worker. The state files from the reply to `Release` are attached.
    Start,
    /// To a monitor whose cluster node has stopped: reply when the privileged helpers have finished.
    JoinHelpers,
    /// Requests a reload. A monitor sends this to the master after a cluster-wide configuration push has replaced the
    /// configuration file, and attaches the result of `LoadKind::to_fds`. A worker sends it when one of its threads is
    /// stuck.
    ReloadWanted,

    /// The reply to a request that has no other result.
    Done,
    /// The reply to any request that has failed.
    Failed(String),
    /// The reply to `Start`, with the worker's PID. The channel to the worker is attached.
    Started { worker: i32, version: String, settings: MasterSettings },
    /// A monitor's reply to `Reload`, with the messages that it has printed. A worker sends it if it cannot reload in
    /// place.
    Attempted { result: Result<Attempt, String>, logs: Transcript },
    /// The reply to `ReloadWanted`.
    Reloaded { success: bool, logs: Transcript },
    /// A worker's reply to `Reload`, instead of `Done`, if the reload has preserved changes made through the runtime
    /// API. Holds the message that reports them to the operator.
    Kept(String),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Level")]
enum LevelNames {
    User,
    Operator,
    Admin,
}

/// The result of an attempt to reload a valid configuration in place.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Attempt {
    Applied(MasterSettings),
    /// The running worker cannot apply the configuration, for the given reason, and is unchanged.
    NeedsWorker(String),
}

/// What the master needs from the running configuration, which it may be too old to parse.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct MasterSettings {
    pub(crate) programs: Vec<ProgramSettings>,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) pidfile: Option<String>,
    pub(crate) no_exit_on_failure: bool,
    /// `mworker-max-reloads`.
    pub(crate) max_reloads: Option<u32>,
    /// The running configuration's files ([`Loaded::sources`]) on a cluster node, and otherwise empty.
    pub(crate) cluster_sources: Vec<SavedFile>,
    /// The running configuration's files outside a cluster, and otherwise empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    standalone_sources: Vec<SavedFile>,
    /// The `data-dir` of a cluster node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data_dir: Option<String>,
    /// The running cluster settings on which all nodes must agree. A successor checks its configuration against them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) terms: Option<Box<RejoinSettings>>,
    /// Whether the worker accepts [`Message::ReloadFailedWith`]. A worker exits on an unknown message.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) reports_causes: bool,
}

impl MasterSettings {
    pub(crate) fn new(loaded: &Loaded) -> Self {
        let config = &loaded.config;
        let global = &config.global;
        let sources_if = |condition: bool| if condition { loaded.sources.clone() } else { Vec::new() };
        Self {
            programs: config.programs.iter().map(ProgramSettings::from).collect(),
            environment: config.environment.clone(),
            pidfile: global.pidfile.as_ref().map(|path| raw::text(path).into_owned()),
            no_exit_on_failure: global.master_worker.as_ref().is_some_and(|mode| mode.no_exit_on_failure),
            max_reloads: global.get(setting::MWORKER_MAX_RELOADS),
            cluster_sources: sources_if(config.cluster.is_some()),
            standalone_sources: sources_if(config.cluster.is_none()),
            data_dir: config.cluster.as_ref().map(|cluster| cluster.data_dir.clone()),
            terms: RejoinSettings::from_config(config).map(Box::new),
            reports_causes: true,
        }
    }

    /// Returns the running configuration's files, or nothing if they were not kept.
    pub(crate) fn sources(&self) -> Vec<SavedFile> {
        [&self.cluster_sources[..], &self.standalone_sources].concat()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_released_encoding_is_unchanged() {
        let settings = r#"{"programs":[{"name":"a","command":["b"],"user":null,"group":null,"kept_on_reload":false}],
            "environment":[["A","b"]],"pidfile":null,"no_exit_on_failure":false,"max_reloads":3,"cluster_sources":[]}"#;
        let text = r#"["Ready",{"Reload":{"hard":true}},{"Session":{"level":"Admin","buffered":[10]}},"OfferSockets",
            {"Release":{"hard":false}},"Resume","Retire",{"Load":{"sources":[["a",[10]]]}},"Bind","Start","JoinHelpers",
            {"AwaitTurn":{"hard":false}},"Ping","Increments",
            "ReloadWanted","Done",{"Failed":"a"},{"Started":{"worker":7,"version":"1","settings":SETTINGS}},
            {"Attempted":{"result":{"Ok":{"Applied":SETTINGS}},"logs":""}},
            {"Attempted":{"result":{"Ok":{"NeedsWorker":"a"}},"logs":""}},{"Reloaded":{"success":true,"logs":""}}]"#;
        let text: String = text.replace("SETTINGS", settings).split_whitespace().collect();
        let messages: Vec<Message> = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&messages).unwrap(), text);
    }
}
