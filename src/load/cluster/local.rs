//! Parses a configuration together with what this machine adds to its `cluster` section, and stores those additions.
//!
//! The additions are a saved copy of the section (see [`kept`]), this node's identity (see [`enrollment`]), and the
//! addresses and interfaces that the section leaves open (see [`discovery`]).

use super::discovery::{self, Discovered, Purpose};
use super::enrollment;
use super::kept::{self, Restored};
use crate::cli::message::Messages;
use crate::load::Machine;
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::{Diagnostic, Severity, Source, parse, parse_with_statements};
use std::path::{Path, PathBuf};

/// The files that the privileged process updates once a configuration is in use.
#[derive(Default)]
pub(crate) struct LocalState {
    section: Option<SectionUpdate>,
    /// The data directory, and the results to store there.
    discovered: Option<(String, Discovered)>,
    /// A description of a missing address or interface that may appear once the network is up. Only set if the
    /// configuration is otherwise valid.
    pub(crate) awaited: Option<String>,
}

/// A change to the stored copy of the `cluster` section. `file` is the first `-f` argument.
enum SectionUpdate {
    Save { file: PathBuf, text: Vec<u8> },
    Delete { file: PathBuf },
}

impl LocalState {
    /// Parses `sources`, after appending the kept section if they need it. `file` is the first `-f` argument.
    pub(crate) fn parse(
        file: Option<&Path>,
        sources: &mut Vec<Source>,
        world: &dyn Machine,
    ) -> (Config, Vec<Diagnostic>, Self) {
        let restored = match file {
            Some(file) => kept::restore(file, sources, world),
            None => Restored::NotNeeded,
        };
        let (config, mut diagnostics, statements) = if kept::has_section(sources) {
            parse_with_statements(sources, world)
        } else {
            let (config, diagnostics) = parse(sources, world);
            (config, diagnostics, Vec::new())
        };

        let Some(file) = file.map(Path::to_owned) else { return (config, diagnostics, Self::default()) };
        if let Some(diagnostic) = restored.diagnostic(&file) {
            diagnostics.push(diagnostic);
        }
        let section = match &config.cluster {
            Some(cluster) if cluster.is_invited => {
                Some(SectionUpdate::Save { file, text: kept::extract(&statements) })
            }
            Some(_) => Some(SectionUpdate::Delete { file }),
            None if matches!(restored, Restored::NodeRemoved) => Some(SectionUpdate::Delete { file }),
            None => None,
        };
        (config, diagnostics, Self { section, ..Self::default() })
    }

    /// Adds this node, the nodes' addresses and the VIPs' interfaces to `config`.
    pub(crate) fn complete(
        &mut self,
        config: &mut Config,
        world: &dyn Machine,
        purpose: Purpose,
        diagnostics: &mut Vec<Diagnostic>,
    ) {
        enrollment::complete(config, world);
        // Without a local node, `data-dir` is probably wrong. A reload tolerates that, so do not overwrite the saved
        // section, which still works.
        if config.cluster.as_ref().is_some_and(|cluster| cluster.is_invited && cluster.local_node.is_none()) {
            self.section = None;
        }

        let Some(discovery) = discovery::complete(config, world, purpose) else { return };
        let is_valid = diagnostics.iter().all(|diagnostic| diagnostic.severity != Severity::Alert);
        self.awaited = if is_valid { discovery.awaited } else { None };
        diagnostics.extend(discovery.diagnostics);
        self.discovered =
            config.cluster.as_ref().map(|cluster| (cluster.data_dir.clone(), discovery.discovered));
    }

    /// Writes the files. A failure does not stop the node, which may have a read-only configuration.
    pub(crate) fn save(&self, messages: &Messages) {
        match &self.section {
            Some(SectionUpdate::Save { file, text }) => {
                if let Err(error) = kept::save(file, text) {
                    messages
                        .notice(&format!("config : cannot keep a copy of the 'cluster' section: {error}."));
                }
            }
            Some(SectionUpdate::Delete { file }) => {
                let _ = std::fs::remove_file(kept::path(file)); // there is usually no copy
            }
            None => {}
        }

        if let Some((data_dir, discovered)) = &self.discovered
            && let Err(error) = discovered.save(data_dir)
        {
            messages.notice(&format!("config : cannot store this node's addresses and interfaces: {error}"));
        }
    }
}

/// Returns the name under which this machine is a node of the configuration's cluster, unless that is `localpeer` or
/// the host name.
pub(crate) fn node_name(config: &Config, world: &dyn Machine) -> Option<String> {
    config.cluster.as_ref()?;
    let mut config = config.clone();
    LocalState::default().complete(&mut config, world, Purpose::Check, &mut Vec::new());
    config.cluster?.local_node.map(|node| node.name)
}
