//! Installs a configuration sent by `lb cluster push`: replaces the configuration file and reloads it. The
//! cluster node has no privileges, so it sends requests to this code, which runs in the privileged process.
//!
//! Each request is an `Order`, and its response a `Report`. An installation validates the pushed text, writes the
//! files and reloads. If the reload fails, it restores the previous files. The other orders read files and archived
//! versions, or start a *rehearsal*: a run of `lb explain`, `test` or `diff` in a separate process.
//!
//! A `Bundle` is the configuration's text with its data files, such as maps and certificates. The `Tree` is the
//! configuration's directory, which translates between names in a bundle and paths. A *witness* is a node that votes
//! but serves no traffic, and receives only part of the configuration.

mod fetch;
mod masking;
mod shared_lines;
mod startup_check;

use super::rehearsal;
use super::rehearsal::Job;
use crate::channel::{ConfigHost, PushHandler, ReloadOutcome};
use crate::cli::Options;
use crate::cli::transcript::Transcript;
use crate::load::cluster::kept;
use crate::load::refresh::Refresh;
use crate::load::restricted::Protected;
use crate::load::{HostWorld, LoadKind, SavedFile, restricted};
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting::SharedConfig;
use lb_proxy::base::operation;
use lb_proxy::change::deploy::{Bundle, is_file_name};
use lb_push::disk::config_file::{ConfigFile, InstallOptions, Written};
use lb_push::disk::tree::{Tree, write_private};
use lb_push::disk::writer::{self, Failure, Order, Report};
use lb_push::{Digest, FileStatus};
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
    /// The last text that has passed validation, which need not be validated again to install it.
    validated_digest: Option<Digest>,
    /// Set while a rollback has restored the files but failed to load them. The newer version still runs, so its
    /// status is reported instead of that of the files.
    status_before_rollback: Option<FileStatus>,
    ledger_path: std::path::PathBuf,
    /// This node's name in the cluster, which rehearsals need.
    node: Option<String>,
    /// The `-f` arguments.
    sources: Vec<std::path::PathBuf>,
    /// The text of `sources` as it was last loaded, for rehearsals. It is empty if one of them, such as a pipe, cannot
    /// be read again.
    running_sources: Vec<SavedFile>,
    rehearsal: Option<rehearsal::Running>,
    /// Caches whether lb could start with the files that are on the disk.
    startup_check: StartupCheck,
}

/// The messages of a successful installation or rollback.
struct Applied {
    warnings: String,
    /// What has happened to the local edits of the files.
    notes: Vec<String>,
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
            validated_digest: None,
            status_before_rollback: None,
            ledger_path: std::path::absolute(state_directory.join(LEDGER_FILE))?,
            node: enrolled.or_else(|| options.local_peer.clone()),
            sources: options.files.clone(),
            running_sources: Vec::new(),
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
    fn perform(&mut self, order: Order, host: &mut dyn ConfigHost) -> Result<Report, Failure> {
        let report: Result<Report, String> = match order {
            // Report the file's digest and the number of the installed version.
            Order::Look => match &self.status_before_rollback {
                Some(status) => Ok(Report::Standing(status.clone())),
                None => self.file()?.status().map(Report::Standing),
            },
            Order::Read => self.file()?.text().map(Report::Text).map_err(|error| error.to_string()),
            Order::Fetch(selection) => self.fetch(&selection).map(Report::Stored),
            Order::Running => {
                self.file()?.running().map(Report::Text).ok_or_else(|| "the running file is unknown".into())
            }
            Order::Archived(digest) => {
                self.file()?.archive().get(&digest).map(Report::Text).ok_or_else(|| "no such version".into())
            }
            Order::Rehearse(task, proposed) => {
                self.start_rehearsal(task, proposed, host)?;
                Ok(Report::Done(String::new()))
            }
            Order::RehearsalResult => {
                let rehearsal =
                    self.rehearsal.as_mut().ok_or_else(|| "no rehearsal is running".to_owned())?;
                let Some(result) = rehearsal.poll() else { return Ok(Report::Done(String::new())) };
                self.rehearsal = None;
                result.map(Report::Text)
            }
            // Report the pushed files as they were before their first push.
            Order::Originals => Ok(Report::Text(self.file()?.archive().originals())),
            Order::InitialLists => Ok(Report::Text(self.file()?.archive().initial_lists())),
            Order::SaveList { name, content } => {
                let copy = self.file()?.archive().add_replaced(&name, &content)?;
                Ok(Report::Done(copy.display().to_string()))
            }
            // A node without a cluster has no Raft log, and stores the state of its pushes here.
            Order::LoadState => Ok(Report::Text(self.file()?.load_state())),
            Order::SaveState(state) => self.file()?.save_state(&state).map(|()| Report::Done(String::new())),
            Order::Check(text) => {
                self.file()?.check_replaceable()?;
                let digest = Digest::of(&text);
                let warnings = host.check(text)?;
                self.validated_digest = Some(digest);
                Ok(Report::Done(warnings))
            }
            Order::Install(version, text) => {
                let applied = self.install(version, &text, &InstallOptions::default(), host)?;
                Ok(Report::Done(applied.warnings))
            }
            Order::InstallWith(version, text, install_options) => {
                let applied = self.install(version, &text, &install_options, host)?;
                Ok(Report::Installed(applied.notes))
            }
            Order::UnloadedEdits => Ok(Report::Text(self.file()?.unloaded_edits())),
            Order::CheckInstalled => {
                let verdict = self.startup_check.verdict(&self.sources, host);
                serde_json::to_vec(&verdict).map(Report::Text).map_err(|error| error.to_string())
            }
            Order::LocalEdits => Ok(Report::Text(self.file()?.local_edits())),
            Order::TlsFiles => Ok(Report::Text(self.file()?.tls_files())),
            Order::UnloadedTlsFiles => Ok(Report::Text(self.file()?.unloaded_tls_files())),
            // Report a file as it was before it was edited on this node, which is the base of a merge.
            Order::Base(name) if !is_file_name(&name) => Err("invalid file name".to_owned()),
            Order::Base(name) => {
                self.file()?.base(&name).map(Report::Text).ok_or_else(|| "no such file".into())
            }
            Order::ListStamps => {
                Ok(Report::Text(serde_json::to_vec(&restricted::pattern_file_times()).unwrap_or_default()))
            }
            Order::Conflicts(text) => {
                let first = self.file()?.conflicts(&text)?.into_iter().next();
                let path = first.map(|name| self.tree.path_of(&name).display().to_string());
                Ok(Report::Done(path.unwrap_or_default()))
            }
            Order::HasChanges(version) => Ok(Report::Flag(self.file()?.has_changes(version))),
            // Report the runtime commands that undoing these versions would reinstate.
            Order::DisplacedCommands(versions) => {
                self.file()?.displaced_commands(&versions).map(Report::Text)
            }
            // Repeat what the last installation has done with local edits.
            Order::Notes => Ok(Report::Installed(self.file()?.notes())),
            Order::LoadedList(name) => {
                self.file()?.loaded_list(&name).map(Report::Text).ok_or_else(|| "no such list".into())
            }
            Order::Restore => {
                let applied = self.restore(host)?;
                Ok(Report::Done(applied.warnings))
            }
            Order::RestoreWithNotes => {
                let applied = self.restore(host)?;
                Ok(Report::Installed(applied.notes))
            }
            Order::LoadLedger => Ok(Report::Text(std::fs::read(&self.ledger_path).unwrap_or_default())),
            Order::SaveLedger(_) if !self.is_in_cluster => Err("this node is not in a cluster".to_owned()),
            Order::SaveLedger(ledger) => {
                write_private(&self.ledger_path, &ledger).map(|()| Report::Done(String::new()))
            }
            Order::SharedLines => Ok(Report::Text(
                self.running_section()?.map(|section| section.text()).unwrap_or_default().into_bytes(),
            )),
            Order::Regrouping(text) => Ok(self.shared_lines_if_groups_change(&text, host)?),
            Order::MergeLines(lines) => self.merge_lines(&lines).map(Report::Text),
        };
        report.map_err(Failure::from)
    }

    fn start_rehearsal(
        &mut self,
        task: String,
        proposed: Option<Vec<u8>>,
        host: &mut dyn ConfigHost,
    ) -> Result<(), Failure> {
        if let Some(text) = &proposed {
            self.require_shared_config()?;
            host.check(text.clone())?;
        }

        let running = self.file.as_ref().and_then(ConfigFile::running_with_files);
        let proposed = match proposed {
            Some(text) => Some(Bundle::decode(&text)?.without_origins()),
            None => None,
        };
        let job = Job {
            files: self.sources.clone(),
            node: self.node.clone(),
            sources: self.running_sources.clone(),
            running,
            proposed,
            task,
        };
        let process = job.start().map_err(|error| format!("Cannot start a rehearsal: {error}."))?;
        self.rehearsal = Some(process);
        Ok(())
    }

    /// If the pushed `text` changes which VIPs fail over together, reports the cluster-wide lines of its `cluster`
    /// section, which a witness then needs.
    fn shared_lines_if_groups_change(
        &self,
        text: &[u8],
        host: &mut dyn ConfigHost,
    ) -> Result<Report, Failure> {
        // Parsing reads the files that the text names, which only a valid push may do.
        if self.validated_digest != Some(Digest::of(text)) {
            self.require_shared_config()?;
            host.check(text.to_vec())?;
        }

        let old_groups = self.running_section()?.map(|section| section.groups());
        match find_section(&Bundle::decode(text)?.config) {
            Some(new) if old_groups != Some(new.groups()) => Ok(Report::Text(new.text().into_bytes())),
            _ => Ok(Report::Done(String::new())),
        }
    }

    fn running_section(&self) -> Result<Option<Section>, String> {
        let running = self.file()?.running().ok_or("the running file is unknown")?;
        Ok(find_section(&self.with_cluster_section(Bundle::decode(&running)?.config)))
    }

    /// If `config` has no `cluster` section, appends the copy of that section that this node has saved.
    fn with_cluster_section(&self, config: Vec<u8>) -> Vec<u8> {
        kept::attach(&self.tree.path, config, &HostWorld::new(&Options::default()))
    }

    /// Returns this witness's encoded bundle, with `lines` in place of the cluster-wide lines of its `cluster` section.
    /// `lines` is empty if the pushed file has no such section, and the bundle is then unchanged.
    fn merge_lines(&self, lines: &[u8]) -> Result<Vec<u8>, String> {
        let mut bundle = self.tree.read(self.tree.manifest())?;
        if !lines.is_empty() {
            bundle.config = self.with_cluster_section(bundle.config);
            let section = find_section(&bundle.config).ok_or_else(|| {
                format!(
                    "{} has no 'cluster' section; move it there, or turn 'shared-config' off.",
                    self.tree.path.display()
                )
            })?;
            bundle.config = section.merge(&bundle.config, lines);
        }
        Ok(bundle.encode())
    }

    /// Returns the files in the tree that the configuration has read, except the node's own and those that lb writes.
    fn used_files(&self) -> Vec<String> {
        let written: BTreeSet<_> = restricted::written_files(&self.tree).into_iter().collect();
        let mut names = restricted::used_files(&self.tree);
        names.retain(|name| !written.contains(name) && !self.protected.contains(&self.tree.path_of(name)));
        names
    }

    /// Writes and loads version `version`, and restores the previous files if loading fails.
    fn install(
        &mut self,
        version: u64,
        text: &[u8],
        install_options: &InstallOptions,
        host: &mut dyn ConfigHost,
    ) -> Result<Applied, Failure> {
        let _push = operation::push(version).entered();
        if self.is_restricted || self.is_in_cluster {
            // A node that was down during the push has not validated it.
            let validated_digest = self.validated_digest.take();
            if validated_digest != Some(Digest::of(text)) {
                host.check(text.to_vec())?;
            }
        }

        let written = self.file()?.install(version, text, install_options)?;
        let mut applied = match self.load(written.stored, host) {
            Ok(warnings) => Applied { warnings, notes: written.notes },
            Err(mut failure) => {
                if let Err(error) = self.file()?.restore() {
                    failure.text += &format!("{error}\n");
                }
                return Err(failure);
            }
        };

        // The new configuration is running, so a failure to record that on the disk is only a warning.
        if let Err(error) = self.file()?.settle() {
            applied.warnings += &format!("{error}\n");
            applied.notes.push(error.to_string());
        }
        Ok(applied)
    }

    /// Undoes the last installation.
    fn restore(&mut self, host: &mut dyn ConfigHost) -> Result<Applied, Failure> {
        let status = match &self.status_before_rollback {
            Some(status) => Some(status.clone()),
            None => self.file()?.status().ok(),
        };
        let _push = status.as_ref().map(|status| operation::push(status.installed_version()).entered());

        let mut written = Written::default();
        // If an earlier attempt has restored the files but failed to load them, only the load is repeated.
        if self.status_before_rollback.is_none() {
            written = self.file()?.restore()?;
            if self.is_in_cluster {
                self.status_before_rollback = status;
            }
        }

        let warnings = self.load(written.stored, host)?;
        Ok(Applied { warnings, notes: written.notes })
    }

    /// Reloads the whole configuration or, with `only_files`, rereads just those data files. Returns the warnings and
    /// errors that the reload has logged.
    fn load(
        &mut self,
        only_files: Option<Vec<String>>,
        host: &mut dyn ConfigHost,
    ) -> Result<String, Failure> {
        let is_used = |name: &String| restricted::is_used(&self.tree.path_of(name));
        let ReloadOutcome { success, logs } = match &only_files {
            None => host.reload(&LoadKind::Full),
            Some(names) if !names.iter().any(is_used) => {
                ReloadOutcome { success: true, logs: Transcript::default() }
            }
            Some(names) => {
                let refresh =
                    Refresh { files: self.file()?.loaded_except(names), sources: self.sources.clone() };
                host.reload(&LoadKind::Refresh(refresh.into()))
            }
        };
        if !success {
            return Err(logs.into());
        }

        match only_files {
            Some(names) => {
                self.status_before_rollback = None;
                if let Some(file) = &mut self.file {
                    file.refreshed(names);
                }
            }
            None => self.loaded(),
        }
        Ok(logs.problems)
    }
}

impl From<Transcript> for Failure {
    fn from(Transcript { problems, cause, .. }: Transcript) -> Self {
        Self { cause: cause.unwrap_or_else(|| problems.clone()), text: problems }
    }
}

impl PushHandler for ConfigWriter {
    fn serve(&mut self, host: &mut dyn ConfigHost) -> bool {
        let Ok(order) = writer::receive(&self.socket) else { return false };
        let pushed = masking::pushed_config(&order);
        let mut report = self.perform(order, host).unwrap_or_else(Report::FailedWith);
        if let Some(pushed) = pushed {
            masking::mask(&mut report, pushed, &self.running_sources);
        }
        writer::answer(&self.socket, &report).is_ok()
    }

    /// Records the files on the disk as the running configuration, after a successful start or reload.
    fn loaded(&mut self) {
        self.validated_digest = None;
        self.status_before_rollback = None;
        self.startup_check = StartupCheck::loaded(&self.sources);

        // A pipe cannot be read again.
        self.running_sources = Vec::new();
        if self.sources.iter().all(|path| path.is_file() || path.is_dir()) {
            let paths: Vec<_> = self.sources.iter().map(raw::os_text).collect();
            let sources = haproxy_cfg_parser::load(&paths, &haproxy_cfg_parser::SystemWorld::default())
                .unwrap_or_default();
            self.running_sources =
                sources.into_iter().map(|source| (source.name.to_string(), source.bytes)).collect();
        }

        let mut names = self.used_files();
        for (name, _) in &self.running_sources {
            if let Ok(path) = std::path::absolute(raw::path(name))
                && path != self.tree.path
            {
                names.push(path.to_string_lossy().into_owned());
            }
        }
        if let Some(file) = &mut self.file {
            file.loaded();
            file.loaded_files(
                names,
                restricted::pattern_files(&self.tree),
                restricted::tls_files(&self.tree),
            );
        }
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
        fn check(&mut self, text: Vec<u8>) -> Result<String, Transcript> {
            if text == b"bad" { Err("no".to_owned().into()) } else { Ok(String::new()) }
        }

        fn check_installed(&mut self) -> FilesVerdict {
            FilesVerdict::Valid
        }

        fn reload(&mut self, _: &LoadKind) -> ReloadOutcome {
            let success = fs::read_to_string(&self.0).unwrap() != "unloadable";
            ReloadOutcome { success, logs: "[NOTICE] a\n[ALERT] b\n".to_owned().into() }
        }
    }

    #[test]
    fn failed_reload_restores_the_previous_file() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("haproxy.cfg");
        fs::write(&path, "first").unwrap();
        let text = format!(
            "cluster a
                node x 127.0.0.1:1
                data-dir {}
                secret-file f
                shared-config on\n",
            home.path().display()
        );
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let options = Options { files: vec![path.clone()], ..Options::default() };
        let (client, mut writer) = ConfigWriter::create(&options, &config).unwrap().unwrap();
        let orders = [
            Order::Check(b"bad".to_vec()),
            Order::Install(1, b"unloadable".to_vec()),
            Order::Install(2, b"second".to_vec()),
            Order::Restore,
        ];
        let node = std::thread::spawn(move || {
            orders.map(|order| match client.request(&order) {
                Ok(Report::Done(warnings)) => Ok(warnings),
                Err(error) => Err(error),
                other => panic!("{other:?}"),
            })
        });
        let mut texts = Vec::new();
        while writer.serve(&mut StubHost(path.clone())) {
            texts.push(fs::read_to_string(&path).unwrap());
        }
        assert_eq!(texts, ["first", "first", "second", "first"]);
        let alert = || "[ALERT] b\n".to_owned();
        assert_eq!(node.join().unwrap(), [Err("no".into()), Err(alert()), Ok(alert()), Ok(alert())]);
        let alone = Config::default();
        let (_, mut read_only) = ConfigWriter::create(&options, &alone).unwrap().unwrap();
        assert!(read_only.perform(Order::Install(3, b"third".to_vec()), &mut StubHost(path)).is_err());
    }

    #[test]
    fn rollback_counts_only_once_the_restored_file_is_loaded() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("haproxy.cfg");
        fs::write(&path, "unloadable").unwrap();
        let text = format!(
            "cluster a
                node x 127.0.0.1:1
                data-dir {}
                shared-config on\n",
            home.path().display()
        );
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let options = Options { files: vec![path.clone()], ..Options::default() };
        let (_, mut writer) = ConfigWriter::create(&options, &config).unwrap().unwrap();
        let mut perform = |order| writer.perform(order, &mut StubHost(path.clone()));
        assert!(perform(Order::Install(1, b"bad".to_vec())).is_err(), "an install is validated");
        perform(Order::Install(1, b"second".to_vec())).unwrap();
        assert!(perform(Order::Restore).is_err());
        assert!(matches!(perform(Order::Look), Ok(Report::Standing(standing)) if standing.version().0 == 1));
        fs::write(&path, "repaired").unwrap();
        perform(Order::Restore).unwrap();
        assert!(matches!(perform(Order::Look), Ok(Report::Standing(standing)) if standing.version().0 == 0));
    }
}
