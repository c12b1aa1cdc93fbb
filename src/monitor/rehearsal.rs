//! Runs rehearsals (`explain`, `test` and `diff`) for a running lb, at the request of its HTTP API or of
//! `lb cluster push --dry-run`.
//!
//! The worker may have no access to the files, and a rehearsal must not affect the worker's state. The privileged
//! process therefore starts a child process, which loads the files and drops its privileges before it parses the
//! untrusted task.

use crate::cli::message::fail;
use crate::cli::{Fallible, Options};
use crate::load;
use crate::load::overlay::Overlay;
use crate::load::{HostWorld, SavedFile};
use crate::sys::memory_file;
use haproxy_cfg_parser::Source;
use lb_engine::admin::remote::{decode, encode};
use lb_proxy::change::deploy::Bundle;
use lb_proxy::transfer::LiveState;
use lb_push::MAX_TEXT;
use lb_push::disk::tree::Tree;
use lb_rehearsal::{Comparison, Request, Subject};
use lb_wire::process::child::ChildGuard;
use nix::unistd::{self, Gid, Uid};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

/// The internal subcommand that runs a job.
pub(crate) const COMMAND: &str = "--rehearsal-job";
const MAX_SECONDS: u32 = 60;
const MAX_ERROR_BYTES: usize = 64 << 10;
/// The kernel's overflow ID, which owns no file.
const NOBODY: u32 = 65_534;

/// The input of a rehearsal process.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) files: Vec<PathBuf>,
    /// This node's name in the cluster.
    pub(super) node: Option<String>,
    /// The running text of all `files`. If it is empty, the files are read from the disk.
    pub(super) sources: Vec<SavedFile>,
    /// The running text of the first file with its maps and lists, if pushes are enabled.
    pub(super) running: Option<Bundle>,
    /// A configuration that has passed the checks of a push.
    pub(super) proposed: Option<Bundle>,
    /// A [`TaskFrame`] in JSON.
    pub(super) task: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Task {
    Explain(Box<Request>),
    Test(String),
    Diff(Comparison),
}

/// The worker's request, a JSON array of the task, the descriptions of the runtime API's changes, and the live state
/// of the proxies.
#[derive(Deserialize)]
struct TaskFrame(Task, Vec<String>, Option<LiveState>);

/// The process of a job, which ends when this is dropped.
pub(super) struct Running {
    child: ChildGuard,
    output: OwnedFd,
    errors: OwnedFd,
}

impl Job {
    pub(super) fn start(&self) -> io::Result<Running> {
        let output = memory_file::create(b"")?;
        let errors = memory_file::create(b"")?;
        let encoded = encode(self).map_err(io::Error::other)?;
        let mut input = std::fs::File::from(memory_file::create(&encoded)?);
        io::Seek::rewind(&mut input)?;

        let mut command = lb_wire::process::program("/proc/self/exe");
        command
            .arg(COMMAND)
            .stdin(input)
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?)
            .env_clear()
            .envs(haproxy_cfg_parser::World::env(&HostWorld::new(&Options::default())));
        crate::sys::isolate_child(&mut command);
        Ok(Running { child: ChildGuard::spawn(&mut command)?, output, errors })
    }

    /// Compiles a configuration for a rehearsal. The text comes from `saved`, or from the disk if that is empty.
    /// `bundle` overrides the first file and the data files.
    fn load(&self, saved: &[SavedFile], bundle: Option<&Bundle>) -> Result<Subject, String> {
        let options = Options { files: self.files.clone(), ..Options::default() };
        let real = HostWorld::new(&options);
        let tree = Tree::new(self.files.first().ok_or("There is no configuration file.")?);
        let no_files = Default::default();
        let files = bundle.map_or(&no_files, |bundle| &bundle.files);
        let overlay = Overlay { real: &real, tree: &tree, files, policy: None, refused: Default::default() };
        let mut sources = match saved {
            [] => load::sources(&options, &overlay).map_err(|failure| failure.to_string())?,
            _ => saved.iter().map(|(name, text)| Source::new(name.as_str(), text.clone())).collect(),
        };

        let (Some(bundle), Some(first)) = (bundle, sources.first_mut()) else {
            return Subject::load(&sources, &real, |_| self.node.clone());
        };
        first.bytes.clone_from(&bundle.config);
        Subject::load(&sources, &overlay, |_| self.node.clone())
    }
}

impl Running {
    /// Returns the report in JSON, once the job has ended.
    pub(super) fn poll(&mut self) -> Option<Result<Vec<u8>, String>> {
        // An error means that the monitor's main loop has already collected the process.
        if let Ok(None) = self.child.try_wait() {
            return None;
        }

        let read = |file: &OwnedFd| file.try_clone().and_then(memory_file::read).unwrap_or_default();
        let output = read(&self.output);
        let errors = read(&self.errors);
        // A complete report ends with a newline.
        Some(match output.last() {
            Some(b'\n') if output.len() <= MAX_TEXT => Ok(output),
            Some(b'\n') => Err("The report is larger than 4 MiB; run the command offline.".into()),
            _ if errors.is_empty() => {
                Err(format!("The rehearsal did not end within {MAX_SECONDS} s; run the command offline."))
            }
            _ => Err(String::from_utf8_lossy(&errors[..errors.len().min(MAX_ERROR_BYTES)]).into()),
        })
    }
}

/// Runs the job on standard input, and returns the exit code.
pub(crate) fn run() -> u8 {
    match perform() {
        Ok(()) => 0,
        Err(error) => fail(error, 2),
    }
}

fn drop_privileges() -> nix::Result<()> {
    unistd::setgroups(&[])?;
    unistd::setgid(Gid::from_raw(NOBODY))?;
    unistd::setuid(Uid::from_raw(NOBODY))
}

fn perform() -> Fallible<()> {
    unistd::alarm::set(MAX_SECONDS);
    let mut input = Vec::new();
    io::stdin().read_to_end(&mut input)?;
    let job: Job = decode(&input)?;
    let mut running = job.load(&job.sources, job.running.as_ref())?;
    let mut proposed = job.proposed.as_ref().map(|bundle| job.load(&[], Some(bundle))).transpose()?;

    if Uid::effective().is_root() {
        drop_privileges().map_err(|error| format!("Cannot give up root's privileges: {error}."))?;
    }

    let TaskFrame(task, changes, live) = serde_json::from_str(&job.task)?;
    // Only `explain` uses the live state. Otherwise the report just notes the changes made through the runtime API.
    match live {
        Some(live) if matches!(task, Task::Explain(_)) => running.set_live_state(live),
        _ => running.note_runtime_changes(&changes),
    }
    if let Some(proposed) = &mut proposed
        && !matches!(task, Task::Diff(_))
    {
        proposed.note_runtime_changes(&changes);
    }

    let subject = proposed.as_ref().unwrap_or(&running);
    let report = match task {
        Task::Explain(request) => lb_rehearsal::explain(subject, &request),
        Task::Test(cases) => lb_rehearsal::test(subject, &cases),
        Task::Diff(options) => crate::load::fixed::compare(&running, subject, &options),
    }?;
    crate::cli::message::show(&(serde_json::to_string(&report)? + "\n"));
    Ok(())
}
