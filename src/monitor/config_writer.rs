//! Installs a configuration sent by `lb cluster push`: replaces the configuration file and reloads it. The
//! cluster node has no privileges, so it sends requests to this code, which runs in the privileged process.
//!
//! Each request is an `Order`, and its response a `Report`. An installation validates the version, writes the
//! files and reloads. If the reload fails, it restores the previous files. The other orders read files and archived
//! versions, or start a *rehearsal*: a run of `lb explain`, `test` or `diff` in a separate process.
//!
//! A `Bundle` is the configuration's text with its data files, such as maps and certificates. The `Tree` is the
//! configuration's directory, which translates between names in a bundle and paths. A *witness* is a node that votes
//! but serves no traffic, and receives only part of the configuration.

mod fetch;
mod kept_section;
mod shared_lines;
mod startup_check;

use super::rehearsal;
use super::rehearsal::Job;
use crate::channel::{ConfigHost, PushHandler, ReloadOutcome};
use crate::cli::Options;
use crate::cli::transcript::Transcript;
use crate::load::cluster::kept;
use crate::load::refresh::Refresh;
use crate::load::reload::run_yielding;
use crate::load::restricted::{LoadedLists, Protected};
use crate::load::{HostWorld, LoadKind, SavedFile, copies, restricted};
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting::SharedConfig;
use lb_proxy::change::deploy::{Bundle, outside_path};
use lb_push::disk::archive::ArchiveError;
use lb_push::disk::config_file::{
    ConfigFile, InstallOptions, Inventory, Load, Participation, Plan, Request, Situation, Usage,
};
use lb_push::disk::tree::{Tree, write_private};
use lb_push::disk::writer::{self, Failure, Order, Report};
use lb_push::{Digest, FileStatus};
use lb_wire::operation;
use shared_lines::Section;
use startup_check::StartupCheck;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

/// The file in the data directory with which a node detects that its files are older than a peer's.
const LEDGER_FILE: &str = "config.ledger";

/// The config writer's socket to the cluster node, and the configuration file with its backup.
pub(crate) struct ConfigWriter {
    socket: UnixStream,
    /// `None` with `shared-config off`, which allows only reading.
    file: Option<ConfigFile>,
    tree: Tree,
    protected: Protected,
    is_restricted: bool,
    is_in_cluster: bool,
    /// The changes that have passed validation last, which need not be validated again to install them.
    validated: Option<Bundle>,
    /// Set while a rollback has restored the files but failed to load them. The newer version still runs, so its
    /// status is reported instead of that of the files.
    pending_rollback: Option<(FileStatus, Load)>,
    ledger_path: std::path::PathBuf,
    /// This node's name in the cluster, which rehearsals need.
    node: Option<String>,
    /// The `-f` arguments.
    sources: Vec<std::path::PathBuf>,
    /// The text of `sources` as it was last loaded, for rehearsals. It is empty if one of them, such as a pipe, cannot
    /// be read again.
    running_sources: Vec<SavedFile>,
    running_lists: LoadedLists,
    /// The digest of the running `cluster` section, if `sources` have none.
    kept_section: Option<Digest>,
    rehearsal: Option<rehearsal::Running>,
    /// Caches whether lb could start with the files that are on the disk.
    startup_check: StartupCheck,
}

/// The reason why an order was not carried out.
enum Error {
    /// The worker must first fetch these contents.
    Missing(Vec<Digest>),
    Failed(Failure),
}

impl From<ArchiveError> for Error {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Missing(digests) => Self::Missing(digests),
            ArchiveError::Failed(text) => text.into(),
        }
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self::Failed(text.into())
    }
}

impl From<Transcript> for Error {
    fn from(Transcript { problems, cause, .. }: Transcript) -> Self {
        Self::Failed(Failure {
            cause: cause.unwrap_or_else(|| problems.clone()),
            text: problems,
            is_missing: false,
        })
    }
}

impl ConfigWriter {
    /// Creates the writer, and the handle through which the worker sends it requests.
    pub(crate) fn create(
        options: &Options,
        config: &Config,
    ) -> io::Result<Option<(writer::ConfigWriter, Self)>> {
        let Some(path) = options.files.first() else { return Ok(None) };
        let (client, socket) = writer::pair()?;
        let tree = Tree::new(path);
        let access = config.shared_config();
        let state_directory = match &config.cluster {
            Some(cluster) => raw::path(&cluster.data_dir),
            None => tree.hidden("state"),
        };
        let file = (access != SharedConfig::Off).then(|| ConfigFile::new(path, &state_directory));
        let enrolled = config.local_node().map(|node| node.name.clone());

        let mut writer = Self {
            socket,
            file,
            tree,
            protected: Protected::new(&options.files, config),
            is_restricted: access == SharedConfig::Restricted,
            is_in_cluster: config.cluster.is_some(),
            validated: None,
            pending_rollback: None,
            ledger_path: std::path::absolute(state_directory.join(LEDGER_FILE))?,
            node: enrolled.or_else(|| options.local_peer.clone()),
            sources: options.files.clone(),
            running_sources: Vec::new(),
            running_lists: LoadedLists::default(),
            kept_section: None,
            rehearsal: None,
            startup_check: StartupCheck::default(),
        };
        writer.loaded();
        Ok(Some((client, writer)))
    }

    /// Records that `sources` were loaded instead of the files on the disk. If those files differ, they no longer
    /// count as validated.
    pub(crate) fn set_running_sources(&mut self, sources: &[SavedFile]) {
        let Some((_, text)) = sources.first() else { return };
        if self.running_sources.as_slice() != sources {
            self.startup_check = StartupCheck::default();
        }
        if let Some(file) = &mut self.file {
            file.set_running(text.clone());
        } else if let Some((_, first)) = self.running_sources.first_mut() {
            first.clone_from(text);
        }
    }

    /// Records that the files on the disk may differ from those that were loaded.
    pub(crate) fn invalidate_startup_check(&mut self) {
        self.startup_check = StartupCheck::default();
    }

    /// Returns the configuration file, or fails if pushes are disabled.
    fn file(&self) -> Result<&ConfigFile, String> {
        self.file.as_ref().ok_or_else(|| "'shared-config' is off".to_owned())
    }

    /// Fails with `shared-config off`.
    fn require_shared_config(&self) -> Result<(), String> {
        self.file()?;
        Ok(())
    }

    /// Executes one request of the worker. `Report::Done` with an empty text means that there is nothing to report.
    fn perform(&mut self, order: Order, host: &mut dyn ConfigHost) -> Result<Report, Error> {
        let done = || Report::Done(String::new());
        Ok(match order {
            Order::Look => match &self.pending_rollback {
                Some((status, _)) => Report::Status(*status),
                None => Report::Status(self.file()?.status()?),
            },
            Order::Inventory => Report::Inventory(self.inventory()?),
            Order::Fetch(selection) => Report::Stored(self.fetch(&selection)?),
            Order::Content(digest) => Report::Text(
                self.file()?.content(&digest).ok_or_else(|| "no such content".to_owned())?.to_vec(),
            ),
            Order::AddContent(content) => {
                self.file()?.archive().add(&content.into())?;
                done()
            }
            Order::Version(digest) => Report::Version(self.file()?.version(&digest)?),
            Order::RequireVersion(digest) => {
                self.file()?.archive().require_version(&digest).map(|()| done())?
            }
            Order::Edits => Report::Edits(self.file()?.edits()?),
            Order::AdoptEdits(digest, peers) => self.file()?.adopt_edits(&digest, &peers).map(|()| done())?,
            Order::Compose(request, situation) => self.compose(&request, &situation, host)?,
            Order::IsPushOf(digest, request) => Report::Flag(self.file()?.is_push_of(&digest, &request)?),
            Order::Check { digest, participation } => {
                self.file()?.check_replaceable()?;
                let plan = self.plan(&digest, participation)?;
                if plan.is_change_of_earlier_release() {
                    return Err("This node runs a newer version of lb. Upgrade the other nodes first."
                        .to_owned()
                        .into());
                }
                self.validated = None;
                Report::Checked {
                    warnings: self.validate(&plan, host)?,
                    conflicts: self.file()?.conflicts(&plan),
                }
            }
            Order::Prepare(digest, options) => {
                let plan = self.plan(&digest, options.participation)?;
                let file = self.file()?;
                Report::Prepared {
                    ended_commands: file.ended_commands(&plan, &options.commands),
                    tls_files: file.written_tls_files(&plan),
                }
            }
            Order::Install(number, digest, options) => {
                Report::Installed(self.install(number, &digest, &options, host)?)
            }
            Order::CheckEdit(request) => self.check_edit(&request, host)?,
            Order::Edit(request) => Report::Done(self.edit(&request, host)?),
            Order::Notes => Report::Installed(self.file()?.notes()),
            Order::Restore => Report::Installed(self.restore(host)?),
            Order::Rehearse(task, proposed) => {
                self.start_rehearsal(task, proposed, host)?;
                done()
            }
            Order::RehearsalResult => {
                let rehearsal =
                    self.rehearsal.as_mut().ok_or_else(|| "no rehearsal is running".to_owned())?;
                let Some(result) = rehearsal.poll() else { return Ok(done()) };
                self.rehearsal = None;
                Report::Text(result?)
            }
            Order::SaveList { name, content } => {
                Report::Done(self.file()?.archive().add_replaced(&name, &content)?.display().to_string())
            }
            // A node without a cluster has no Raft log, and stores the state of its pushes here.
            Order::LoadState => Report::State(self.file()?.load_state()?),
            Order::SaveState(state) => self.file()?.save_state(&state).map(|()| done())?,
            Order::SetStateAside => Report::Done(self.file()?.set_state_aside()?.display().to_string()),
            Order::InstalledDocument => Report::Document(self.file()?.installed_digest()?),
            Order::CheckInstalled => {
                let verdict = self.startup_check.verdict(&self.sources, host);
                Report::Text(serde_json::to_vec(&verdict).map_err(|error| error.to_string())?)
            }
            Order::WrittenLists(names) => Report::Names(self.written_lists(names)),
            Order::ReadList(query) => {
                let lists = &self.running_lists;
                Report::ListValues(run_yielding(|| lists.look_up(&query))?)
            }
            Order::RecordEntries(lists) => match &mut self.file {
                Some(file) => file.record_entries(&lists).map(|()| done())?,
                None => done(),
            },
            Order::LoadLedger => Report::Text(std::fs::read(&self.ledger_path).unwrap_or_default()),
            Order::SaveLedger(_) if !self.is_in_cluster => {
                return Err("this node is not in a cluster".to_owned().into());
            }
            Order::SaveLedger(ledger) => write_private(&self.ledger_path, &ledger).map(|()| done())?,
            Order::SharedLines => Report::Text(
                self.running_section()?.map(|section| section.text()).unwrap_or_default().into_bytes(),
            ),
            Order::Regrouping(digest) => self.shared_lines_if_groups_change(&digest, host)?,
            Order::MergeLines(lines) => {
                Report::Document(self.file()?.compose_config(self.merge_lines(&lines)?)?)
            }
        })
    }

    fn compose(
        &mut self,
        request: &Request,
        situation: &Situation,
        host: &mut dyn ConfigHost,
    ) -> Result<Report, Error> {
        self.require_shareable(request.names())?;
        let result = self.file()?.compose(request, situation)?;
        Ok(match result {
            Ok(composed) => {
                self.check_section_move(request, &composed.digest, host)?;
                Report::Composed(Box::new(composed))
            }
            Err(refusal) => Report::Refused(refusal),
        })
    }

    fn inventory(&self) -> Result<Inventory, Error> {
        let sources = self.sources.iter().filter_map(|path| std::path::absolute(path).ok());
        let mut inventory = self.file()?.inventory()?;
        inventory.sources = sources.filter(|path| path.to_str().is_some()).collect();
        inventory.kept_section.clone_from(&self.kept_section);
        Ok(inventory)
    }

    /// Returns those of the lists `names` whose files have been written since they were loaded.
    fn written_lists(&self, mut names: Vec<String>) -> Vec<String> {
        // The files of a rollback that has yet to be loaded are not edits.
        names.retain(|name| self.pending_rollback.is_none() && self.running_lists.is_written(name));
        names
    }

    /// Fails if one of the files `names` must not belong to a version. The worker, which names them, is not trusted.
    fn require_shareable<'a>(&self, names: impl Iterator<Item = &'a String>) -> Result<(), String> {
        for name in BTreeSet::from_iter(names) {
            let path = self.tree.path_of(name);
            if self.is_restricted && outside_path(name).is_some() {
                let path = path.display();
                return Err(format!(
                    "{path} is outside the configuration's directory, which needs 'shared-config on'."
                ));
            }
            if self.protected.contains(&path) && !restricted::is_further_source(&self.sources, &path) {
                return Err(format!("'{name}' belongs to one node, and cannot be pushed."));
            }
        }
        Ok(())
    }

    fn plan(&mut self, digest: &Digest, participation: Participation) -> Result<Plan, Error> {
        let plan = self.file()?.plan(digest, participation)?;
        self.require_shareable(plan.names())?;
        Ok(plan)
    }

    fn plan_edit(&self, request: &Request) -> Result<Plan, Error> {
        // The load of an edit would count as that of the restored files.
        if self.pending_rollback.is_some() {
            return Err("This node has failed to load the files of a rollback; reload it first."
                .to_owned()
                .into());
        }
        self.require_shareable(request.names())?;
        Ok(self.file()?.plan_edit(request)?)
    }

    /// Validates `plan`, unless the same changes have passed since the last load. Returns the warnings.
    fn validate(&mut self, plan: &Plan, host: &mut dyn ConfigHost) -> Result<String, Error> {
        let changes = plan.changes();
        if self.validated.as_ref() == Some(&changes) {
            return Ok(String::new());
        }
        let file = self.file()?;
        let kind = LoadKind::Version(file.retained(&file.load_of(plan), false).into());
        let warnings = host.check(changes.clone(), &kind)?;
        self.validated = Some(changes);
        Ok(warnings)
    }

    fn start_rehearsal(
        &mut self,
        task: String,
        proposed: Option<Digest>,
        host: &mut dyn ConfigHost,
    ) -> Result<(), Error> {
        let proposed = proposed.map(|digest| self.plan(&digest, Participation::Sender)).transpose()?;
        if let Some(plan) = &proposed {
            self.validate(plan, host)?;
        }

        let job = Job {
            files: self.sources.clone(),
            node: self.node.clone(),
            sources: self.running_sources.clone(),
            running: self.file.as_ref().and_then(ConfigFile::running),
            proposed: proposed.as_ref().map(Plan::loaded),
            task,
        };
        let process = job.start().map_err(|error| format!("Cannot start a rehearsal: {error}."))?;
        self.rehearsal = Some(process);
        Ok(())
    }

    /// If the version `digest` changes which VIPs fail over together, reports the cluster-wide lines of its `cluster`
    /// section, which a witness then needs.
    fn shared_lines_if_groups_change(
        &mut self,
        digest: &Digest,
        host: &mut dyn ConfigHost,
    ) -> Result<Report, Error> {
        // Parsing reads the files that the text names, which only a valid push may do.
        let plan = self.plan(digest, Participation::Sender)?;
        self.validate(&plan, host)?;

        let old_groups = self.running_section()?.map(|section| section.groups());
        match find_section(&plan.changes().config) {
            Some(new) if old_groups != Some(new.groups()) => Ok(Report::Text(new.text().into_bytes())),
            _ => Ok(Report::Done(String::new())),
        }
    }

    fn running_section(&self) -> Result<Option<Section>, String> {
        Ok(find_section(&self.with_cluster_section(self.file()?.running_config()?.to_vec())))
    }

    /// If `config` has no `cluster` section, appends the copy of that section that this node has saved.
    fn with_cluster_section(&self, config: Vec<u8>) -> Vec<u8> {
        kept::attach(&self.tree.path, config, &HostWorld::new(&Options::default()))
    }

    /// Returns this witness's configuration, with `lines` in place of the cluster-wide lines of its `cluster` section.
    /// `lines` is empty if the pushed file has no such section, and the configuration is then unchanged.
    fn merge_lines(&self, lines: &[u8]) -> Result<Vec<u8>, String> {
        let config = self.tree.read([])?.config;
        if lines.is_empty() {
            return Ok(config);
        }
        let config = self.with_cluster_section(config);
        let section = find_section(&config).ok_or_else(|| {
            format!(
                "{} has no 'cluster' section; move it there, or turn 'shared-config' off.",
                self.tree.path.display()
            )
        })?;
        Ok(section.merge(&config, lines))
    }

    /// Returns the files that the configuration has read and that may leave this node, except those that lb writes.
    fn used_files(&self) -> Vec<String> {
        let written: BTreeSet<_> = restricted::written_files(&self.tree).into_iter().collect();
        let mut names = restricted::used_files(&self.tree);
        if !self.is_restricted {
            names.extend(restricted::outside_files(&self.tree));
        }
        names.retain(|name| {
            let path = self.tree.path_of(name);
            !written.contains(name) && !self.protected.contains(&path) && !restricted::is_state_file(&path)
        });
        names
    }

    /// Writes and loads version `number`, and restores the previous files if loading fails. Returns the messages about
    /// discarded edits.
    fn install(
        &mut self,
        number: u64,
        digest: &Digest,
        options: &InstallOptions,
        host: &mut dyn ConfigHost,
    ) -> Result<Vec<String>, Error> {
        let _push = operation::push(number).entered();
        let plan = self.plan(digest, options.participation)?;
        // A node that was down during the push has not validated it.
        self.validate(&plan, host)?;

        let mut load = self.file()?.install(number, &plan, options)?;
        if let Err(mut logs) = self.load(&load, host) {
            if let Err(error) = self.file()?.restore(false) {
                logs.problems += &format!("{error}\n");
            }
            return Err(logs.into());
        }
        // The new configuration is running, so a failure to record that on the disk is only a warning.
        load.notes.extend(self.file()?.complete_installation().err());
        Ok(load.notes)
    }

    fn check_edit(&mut self, request: &Request, host: &mut dyn ConfigHost) -> Result<Report, Error> {
        let plan = self.plan_edit(request)?;
        self.validated = None;
        let warnings = self.validate(&plan, host)?;
        Ok(Report::CheckedEdit { warnings, tls_writes: self.file()?.tls_writes_of_edit(&plan)? })
    }

    /// Writes and loads the files of a store as an edit in place, and restores the previous ones if loading fails.
    /// Returns the messages about discarded edits, one per line.
    fn edit(&mut self, request: &Request, host: &mut dyn ConfigHost) -> Result<String, Error> {
        let plan = self.plan_edit(request)?;
        self.validate(&plan, host)?;

        let load = self.file()?.write_edit(&plan)?;
        if let Err(mut logs) = self.load(&load, host) {
            if let Err(error) = self.file()?.undo_edit(&plan) {
                logs.problems += &format!("{error}\n");
            }
            return Err(logs.into());
        }
        Ok(load.notes.iter().map(|note| format!("Note: {note}\n")).collect())
    }

    /// Undoes the last installation. Returns the messages about discarded edits.
    fn restore(&mut self, host: &mut dyn ConfigHost) -> Result<Vec<String>, Error> {
        // If an earlier attempt has restored the files but failed to load them, only the load is repeated.
        let (status, load) = match self.pending_rollback.take() {
            Some(pending) => pending,
            None => (self.file()?.status()?, self.file()?.restore(true)?),
        };
        let _push = operation::push(status.installed).entered();
        match self.load(&load, host) {
            Ok(()) => Ok(load.notes),
            Err(logs) => {
                self.pending_rollback = self.is_in_cluster.then_some((status, load));
                Err(logs.into())
            }
        }
    }

    /// Reloads the whole configuration, or rereads only the changed files.
    fn load(&mut self, load: &Load, host: &mut dyn ConfigHost) -> Result<(), Transcript> {
        let files = self.file.as_ref().map(|file| file.retained(load, !load.is_full)).unwrap_or_default();
        let is_used = |name: &String| restricted::is_used(&self.tree.path_of(name));
        let ReloadOutcome { success, logs } = if load.is_full {
            host.reload(&LoadKind::Version(files.into()))
        } else if load.changed.iter().any(is_used) {
            host.reload(&LoadKind::Refresh(Refresh { files, sources: self.sources.clone() }.into()))
        } else {
            return Ok(());
        };
        if !success {
            return Err(logs);
        }

        self.validated = None;
        self.pending_rollback = None;
        if load.is_full {
            self.record_load(Some(load));
        } else if let Some(file) = &mut self.file {
            file.record_refresh(&copies::take(), load);
            self.running_lists = restricted::loaded_lists();
        }
        Ok(())
    }

    /// Records the files that the last load has read as the running configuration. `load` is set for a version.
    fn record_load(&mut self, load: Option<&Load>) {
        let read = copies::take();
        self.running_lists = restricted::loaded_lists();
        self.validated = None;
        self.pending_rollback = None;
        let hides_edits = load.is_some_and(Load::hides_edits);
        self.startup_check =
            if hides_edits { StartupCheck::default() } else { StartupCheck::loaded(&self.sources) };

        // A pipe cannot be read again.
        self.running_sources = Vec::new();
        if self.sources.iter().all(|path| path.is_file() || path.is_dir()) {
            let world =
                HostWorld::new(&Options::default()).with_kind(&LoadKind::Version(read.clone().into()));
            let paths: Vec<_> = self.sources.iter().map(raw::os_text).collect();
            let sources = haproxy_cfg_parser::load(&paths, &world).unwrap_or_default();
            self.running_sources =
                sources.into_iter().map(|source| (source.name.to_string(), source.bytes)).collect();
        }
        self.kept_section = self.read_kept_section();

        let paths =
            self.running_sources.iter().filter_map(|(name, _)| std::path::absolute(raw::path(name)).ok());
        let further = paths.filter(|path| *path != self.tree.path);
        let usage = Usage {
            sources: further
                .map(|path| self.tree.name_of(&path).unwrap_or_else(|| path.to_string_lossy().into()))
                .collect(),
            files: self.used_files(),
            lists: restricted::pattern_files(&self.tree),
            tls_files: restricted::tls_files(&self.tree),
        };
        if let Some(file) = &mut self.file {
            file.record_load(usage, &read, load);
        }
    }
}

impl PushHandler for ConfigWriter {
    fn serve(&mut self, host: &mut dyn ConfigHost) -> bool {
        let Ok(order) = writer::receive(&self.socket) else { return false };
        let report = match self.perform(order, host) {
            Ok(report) => report,
            Err(Error::Missing(digests)) => Report::Missing(digests),
            Err(Error::Failed(failure)) => Report::Failed(failure),
        };
        if let Some(file) = &self.file {
            file.archive().release();
        }
        writer::answer(&self.socket, &report).is_ok()
    }

    fn loaded(&mut self) {
        self.record_load(None);
    }
}

impl AsFd for ConfigWriter {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn find_section(config: &[u8]) -> Option<Section> {
    Section::find(config, &HostWorld::new(&Options::default()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use lb_proxy::change::deploy::FilesVerdict;
    use std::fs;

    /// Stand-in for the running proxy. Its reload fails if the configuration file contains "unloadable".
    struct StubHost(std::path::PathBuf);

    impl ConfigHost for StubHost {
        fn check(&mut self, changes: Bundle, _: &LoadKind) -> Result<String, Transcript> {
            if changes.config == b"bad" { Err("no".to_owned().into()) } else { Ok(String::new()) }
        }

        fn check_installed(&mut self) -> FilesVerdict {
            FilesVerdict::Valid
        }

        fn reload(&mut self, _: &LoadKind) -> ReloadOutcome {
            let success = fs::read_to_string(&self.0).unwrap() != "unloadable";
            ReloadOutcome { success, logs: "[NOTICE] a\n[ALERT] b\n".to_owned().into() }
        }
    }

    /// The writer of a cluster node whose configuration file has `text`.
    struct Node {
        writer: ConfigWriter,
        path: std::path::PathBuf,
        _home: tempfile::TempDir,
    }

    impl Node {
        fn new(text: &str) -> Self {
            let home = tempfile::tempdir().unwrap();
            let path = home.path().join("haproxy.cfg");
            fs::write(&path, text).unwrap();
            let section = format!(
                "cluster a
                    node x 127.0.0.1:1
                    data-dir {}/data
                    shared-config on\n",
                home.path().display()
            );
            let (config, _) = parse(&[Source::new("a.cfg", section)], &SystemWorld::default());
            let options = Options { files: vec![path.clone()], ..Options::default() };
            let (_, writer) = ConfigWriter::create(&options, &config).unwrap().unwrap();
            Self { writer, path, _home: home }
        }

        fn perform(&mut self, order: Order) -> Result<Report, String> {
            self.writer.perform(order, &mut StubHost(self.path.clone())).map_err(|error| match error {
                Error::Failed(failure) => failure.text,
                Error::Missing(digests) => format!("{digests:?}"),
            })
        }

        fn install(&mut self, number: u64, text: &str) -> Result<Report, String> {
            let digest = self.writer.file().unwrap().compose_config(text.into()).unwrap();
            self.perform(Order::Install(number, digest, InstallOptions::default()))
        }

        /// Returns the installed version and the file's content.
        fn state(&mut self) -> (u64, String) {
            let Ok(Report::Status(status)) = self.perform(Order::Look) else { panic!("expected a status") };
            (status.installed, fs::read_to_string(&self.path).unwrap())
        }
    }

    #[test]
    fn failed_reload_restores_the_previous_file() {
        let mut node = Node::new("first");
        assert_eq!(node.install(1, "bad").unwrap_err(), "no");
        assert_eq!(node.install(1, "unloadable").unwrap_err(), "[ALERT] b\n");
        assert_eq!(node.state(), (0, "first".to_owned()));
        node.install(2, "second").unwrap();
        assert_eq!(node.state(), (2, "second".to_owned()));
        node.perform(Order::Restore).unwrap();
        assert_eq!(node.state(), (0, "first".to_owned()));
    }

    #[test]
    fn an_edit_is_not_overwritten_without_force() {
        let mut node = Node::new("first");
        fs::write(&node.path, "edited").unwrap();
        assert!(node.install(1, "second").unwrap_err().starts_with("haproxy.cfg was edited locally"));
        assert_eq!(node.state(), (0, "edited".to_owned()));
    }

    #[test]
    fn an_installation_that_a_crash_has_interrupted_does_not_count() {
        let mut node = Node::new("first");
        let file = node.writer.file().unwrap();
        let plan = file.plan(&file.compose_config(b"second".into()).unwrap(), Participation::Peer).unwrap();
        file.install(1, &plan, &InstallOptions::default()).unwrap();
        fs::write(&node.path, "first").unwrap();
        file.complete_installation().unwrap();
        assert_eq!(node.state(), (0, "first".to_owned()));
    }

    #[test]
    fn rollback_counts_only_once_the_restored_file_is_loaded() {
        let mut node = Node::new("unloadable");
        node.install(1, "second").unwrap();
        assert!(node.perform(Order::Restore).is_err());
        assert_eq!(node.state().0, 1);
        fs::write(&node.path, "repaired").unwrap();
        node.perform(Order::Restore).unwrap();
        assert_eq!(node.state().0, 0);
    }
}
