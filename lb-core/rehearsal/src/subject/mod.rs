//! A configuration that is loaded for rehearsals.

mod load;

use crate::absent::PlaceholderUses;
use crate::secrets::Secrets;
use crate::written::Lines;
use haproxy_cfg_parser::model::{Config, Mode, Place, Proxy, Statement};
use lb_proxy::compile::{BindSpec, Plan};
use lb_proxy::serve::trace::Trace;
use lb_proxy::transfer::LiveState;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A line as it is written, even if it is inactive.
pub(crate) struct SourceLine {
    pub(crate) place: Place,
    pub(crate) text: String,
    /// Whether its effect depends on the environment: on an `.if` block, a variable or a missing file.
    pub(crate) is_conditional: bool,
}

/// The configuration under test, parsed and compiled.
pub struct Subject {
    /// The configuration as written.
    pub config: Config,
    /// The compiled configuration, without the parts that `isolate` removes.
    pub(crate) plan: Arc<Plan>,
    /// The active lines, split into words.
    pub(crate) statements: Vec<Statement>,
    /// The contents of the files that were read, by path.
    pub(crate) files: BTreeMap<String, Vec<u8>>,
    /// The assumptions that every request has: about host names and runtime changes.
    pub(crate) common_assumptions: Vec<(Place, String)>,
    /// The settings that a running lb has changed, and that the rehearsal does not reflect.
    pub(crate) runtime_changes: Vec<String>,
    /// Whether a filter that could set variables or respond, such as SPOE, is not run.
    pub(crate) has_opaque_filters: bool,
    pub(crate) runtime: tokio::runtime::Runtime,
    /// Where the files were read, if the caller has recorded that.
    pub locations: BTreeSet<PathBuf>,
    pub(crate) source_lines: Vec<SourceLine>,
    /// The lines that have a comment or an environment variable, before expansion.
    pub(crate) written: Lines,
    pub(crate) secrets: Arc<Secrets>,
    /// One report line for each missing file or unset variable.
    pub(crate) stand_ins: Vec<String>,
    /// The warnings of the parser and the compiler, each on one line.
    pub(crate) warnings: Vec<String>,
    pub(crate) placeholder_uses: Arc<PlaceholderUses>,
    /// The sender of the PROXY header, by `bind` line.
    pub(crate) proxy_header_senders: HashMap<Place, IpAddr>,
    /// The state that was imported from a running lb, if any.
    live: Option<LiveState>,
    /// The index of each line in `source_lines`.
    lines: HashMap<Place, usize>,
    /// The indexes of the proxies with each name.
    proxies: HashMap<String, Vec<usize>>,
}

impl Subject {
    pub(crate) fn live_state(&self) -> Option<&LiveState> {
        self.live.as_ref()
    }

    /// Makes requests see the lists, servers, variables and stick tables of a running lb.
    pub fn set_live_state(&mut self, mut state: LiveState) {
        self.runtime.block_on(async { state.restore_settings(&self.plan) });
        self.note_runtime_changes(&state.omitted);
        self.live = Some(state);
    }

    /// Records that `source` was read in place of the file `installed`, so that the reports name it.
    pub fn note_source(&mut self, installed: &Path, source: &Path) {
        self.stand_ins.push(format!(
            "the installed '{}'; '{}' stands in",
            installed.display(),
            source.display()
        ));
    }

    /// Returns the section of a report that lists the missing files and unset variables.
    pub(crate) fn stand_in_text(&self) -> String {
        if self.stand_ins.is_empty() {
            return String::new();
        }
        let mut text = "Absent here (see --installed-in):\n".to_owned();
        for line in &self.stand_ins {
            text += &format!("  {line}\n");
        }
        text
    }

    fn proxies_named(&self, name: &str) -> impl Iterator<Item = &Proxy> {
        self.proxies.get(name).into_iter().flatten().map(|index| &self.config.proxies[*index])
    }

    /// Records the settings that a running lb has changed, so that the reports name them.
    pub fn note_runtime_changes(&mut self, settings: &[String]) {
        self.runtime_changes = settings.to_vec();
        if !settings.is_empty()
            && let Some(first) = self.statements.first()
        {
            let text = format!("the runtime changes to these have no effect: {}", settings.join("; "));
            self.common_assumptions.push((first.place.clone(), text));
        }
    }

    pub(crate) fn line(&self, place: &Place) -> String {
        self.lines.get(place).map(|index| self.source_lines[*index].text.clone()).unwrap_or_default()
    }

    pub(crate) fn frontend(&self, name: &str) -> Option<&Proxy> {
        self.proxies_named(name).find(|proxy| proxy.kind.is_frontend())
    }

    pub(crate) fn backend(&self, name: &str) -> Option<&Proxy> {
        self.proxies_named(name).find(|proxy| proxy.kind.is_backend())
    }

    /// Lists the frontend and the backend that a request has passed.
    pub(crate) fn proxies_in(&self, trace: &Trace) -> Vec<&Proxy> {
        let backend = trace.backend.as_deref().and_then(|name| self.backend(name));
        [self.frontend(&trace.frontend), backend].into_iter().flatten().collect()
    }

    /// Lists the listeners of the HTTP and TCP frontends.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = &BindSpec> {
        self.plan.binds.iter().filter(|bind| {
            bind.listener
                .frontend
                .load()
                .as_ref()
                .is_some_and(|frontend| matches!(frontend.mode, Mode::Http | Mode::Tcp))
        })
    }
}
