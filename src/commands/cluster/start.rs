//! The steps that `lb cluster init` and `join` share: recognising an earlier run, and getting lb to run as a node.
//!
//! A node's *enrollment* is its name, address and key, which are stored in its data directory. A `Tree` is the
//! configuration file with the directory around it.

use crate::cli::Options;
use crate::cli::message::show;
use crate::commands::client::{Target, is_packaged_file};
use crate::commands::running::{Process, processes};
use crate::load::HostWorld;
use crate::load::cluster::{enrollment, kept};
use crate::sys::reason;
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::{Source, parse_with_statements, raw, statements};
use lb_consensus::transport::join::Enrollment;
use lb_push::disk::tree::{Tree, write_private};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io};

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A parsed configuration file.
pub(super) struct Parsed {
    pub(super) config: Config,
    /// The `data-dir`, and the copy that a node keeps of its `cluster` section.
    pub(super) section: Option<(String, Vec<u8>)>,
}

impl Parsed {
    pub(super) fn new(text: &[u8]) -> Self {
        let (config, _, statements) = parse_with_statements(&[Source::new("haproxy.cfg", text)], &world());
        let data_dir = config.cluster.as_ref().map(|cluster| cluster.data_dir.clone());
        let section = data_dir.map(|data_dir| (data_dir, kept::extract(&statements)));
        Self { config, section }
    }

    /// Parses the file on the disk, with the section that the node keeps if the file has lost it.
    pub(super) fn installed(tree: &Tree) -> Self {
        Self::new(&kept::attach(&tree.path, fs::read(&tree.path).unwrap_or_default(), &world()))
    }

    /// Like [`Self::installed`], but also uses the kept section if the node's data directory is gone.
    pub(super) fn restored(tree: &Tree) -> Self {
        let mut text = fs::read(&tree.path).unwrap_or_default();
        if let Ok(copy) = kept::copy(&tree.path, &[Source::new("", text.clone())], &world()) {
            text.push(b'\n');
            text.extend(copy.bytes);
        }
        Self::new(&text)
    }
}

/// Fails if the file with the kept section has other lines, such as the proxies of an import. The node would drop them
/// when it rewrites that file.
pub(super) fn check_kept_section(tree: &Tree) -> Result<(), String> {
    let config = Source::new("", fs::read(&tree.path).unwrap_or_default());
    let Ok(copy) = kept::copy(&tree.path, &[config], &world()) else { return Ok(()) };
    for line in statements(std::slice::from_ref(&copy), &world()) {
        let is_kept = line.words.first().is_some_and(|word| matches!(word.as_str(), "cluster" | "global"));
        if line.is_header && !is_kept {
            return Err(format!(
                "Move the section '{}' from {} to {}. Nothing was changed.",
                line.text(),
                copy.name,
                tree.path.display()
            ));
        }
    }
    Ok(())
}

fn world() -> HostWorld {
    HostWorld::new(&Options::default())
}

/// Returns the enrollment in `data_dir`, unless the cluster has removed that node.
pub(super) fn current_enrollment(data_dir: &str) -> Option<Enrollment> {
    if enrollment::is_removed(data_dir, &world()) {
        return None;
    }
    enrollment::read(data_dir, &world()).ok()
}

fn input_path(data_dir: &str) -> PathBuf {
    raw::path(data_dir).join("request")
}

/// Returns the input with which an earlier command has set up `data_dir`: the `cluster` section of an `init`, or the
/// token of a `join`.
pub(super) fn recorded_input(data_dir: &str) -> Option<String> {
    fs::read_to_string(input_path(data_dir)).ok()
}

pub(super) fn record_input(data_dir: &str, input: &str) -> Result<(), String> {
    enrollment::create_directory(data_dir)?;
    write_private(&input_path(data_dir), input.as_bytes())
}

/// Deletes the files of a node that has never run.
pub(super) fn delete_enrollment(data_dir: &str) -> io::Result<()> {
    fs::remove_file(enrollment::path(data_dir))?;
    fs::remove_file(input_path(data_dir))
}

/// Changes to the configuration's directory, so that relative paths mean the same on every node.
pub(super) fn enter_config_directory(file: &Path) -> Result<Tree, String> {
    std::env::set_current_dir(Tree::new(file).directory())
        .map_err(|error| format!("{}: {}.", file.display(), reason(&error)))?;
    Ok(Tree::new(file.file_name().unwrap_or_default().as_ref()))
}

fn lb_command(tree: &Tree) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap_or_else(|_| "lb".into()));
    command.arg("-f").arg(&tree.path).stdin(Stdio::null());
    command
}

/// Runs `lb -c`, and prints its warnings, such as a missing script.
pub(super) fn check(tree: &Tree) -> Result<(), String> {
    let output = lb_command(tree).arg("-c").output().map_err(|error| reason(&error))?;
    let messages = String::from_utf8_lossy(&output.stderr).into_owned();
    if !output.status.success() {
        return Err(messages);
    }
    show(&messages);
    Ok(())
}

/// Finishes an `init` or `join` that an earlier run has already performed. Starts lb if `should_start` is set and the
/// node is not running.
pub(super) fn finish_repeated_run(
    tree: &Tree,
    data_dir: &str,
    name: &str,
    should_start: bool,
) -> Result<(), String> {
    let target = Target { files: vec![tree.path.clone()], ..Target::default() };
    if !should_start || super::status::read(&target).is_ok() {
        show(&format!("This machine is already set up as {name}. Nothing was changed.\n"));
        return Ok(());
    }
    show(&format!("This machine is already set up as {name}, but the node does not run.\n"));
    check(tree)?;
    start(tree, data_dir)
}

/// Returns whether an lb runs the configuration.
pub(super) fn is_running(tree: &Tree) -> bool {
    !processes(&tree.path).is_empty()
}

/// Stops the lb that runs the configuration, if any, and waits for its exit.
pub(super) fn stop(tree: &Tree) -> io::Result<()> {
    if is_packaged_file(&tree.path)
        && let Some(unit) = systemd_unit()
    {
        run(Command::new("systemctl").args(["stop", unit]))?;
    }
    for pid in top_level_pids(&processes(&tree.path)) {
        kill(Pid::from_raw(pid), Signal::SIGTERM)?;
    }

    let began = Instant::now();
    while is_running(tree) {
        if began.elapsed() > STOP_TIMEOUT {
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Returns the PIDs of those `running` processes whose parent is not among them.
fn top_level_pids(running: &[Process]) -> Vec<i32> {
    let is_running = |pid: i32| running.iter().any(|process| process.pid == pid);
    running.iter().filter(|process| !is_running(process.parent)).map(|process| process.pid).collect()
}

/// Starts or reloads lb, and waits until it is a member.
pub(super) fn start(tree: &Tree, data_dir: &str) -> Result<(), String> {
    let description = launch(tree, data_dir).map_err(|error| {
        format!("Cannot start lb: {error}. The files are ready; correct the cause and start lb.")
    })?;
    show(&format!("{description}\n"));

    let target = Target { files: vec![tree.path.clone()], ..Target::default() };
    let began = Instant::now();
    loop {
        let result = super::status::read(&target);
        if let Ok(status) = &result
            && status.is_member
            && status.vips.iter().all(|vip| vip.holder.is_some())
        {
            show(&format!("{} is a member of the cluster '{}'.\n", status.node, status.cluster));
            return Ok(());
        }

        if began.elapsed() > JOIN_TIMEOUT {
            let last = match result {
                Ok(status) => status.to_string(),
                Err(error) => error,
            };
            return Err(format!(
                "{last}\nThe node is not ready yet, and keeps trying. Check its log, and the firewall in both directions."
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let status = command.status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

/// Reloads, replaces or starts lb, and returns a description of what it has done.
fn launch(tree: &Tree, data_dir: &str) -> io::Result<String> {
    let running = processes(&tree.path);
    let top_level_pids = top_level_pids(&running);
    // One top-level process with children is a master, which can start a cluster node on a reload.
    if let [master] = top_level_pids[..]
        && running.len() > 1
    {
        kill(Pid::from_raw(master), Signal::SIGUSR2)?;
        return Ok(format!("Reloading lb (PID {master})."));
    }

    if top_level_pids.is_empty()
        && is_packaged_file(&tree.path)
        && let Some(unit) = systemd_unit()
    {
        run(Command::new("systemctl").args(["enable", "--now", unit]))?;
        return Ok(format!("Started and enabled {unit}."));
    }

    // A single process cannot become a node by a reload, so a new one takes over, with the same arguments.
    if let Some(pid) = top_level_pids.last() {
        let line = fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
        run(Command::new(std::env::current_exe()?)
            .args(reusable_arguments(&line))
            .args(["-W", "-D", "-sf"])
            .args(top_level_pids.iter().map(i32::to_string))
            .current_dir(format!("/proc/{pid}/cwd"))
            .stdin(Stdio::null()))?;
        return Ok(format!(
            "Started lb in the background, in place of PID {pid}. Without a monitor, that process could not pass on its \
             runtime changes and stick tables."
        ));
    }

    let pidfile = tree.directory().join(raw::path(data_dir)).join("lb.pid");
    run(lb_command(tree).args(["-W", "-D", "-p"]).arg(&pidfile))?;
    Ok(format!("Started lb in the background; its PID is in {}.", pidfile.display()))
}

/// Returns the arguments in a `/proc/PID/cmdline`, without the foreground flags and the PIDs of former processes.
fn reusable_arguments(line: &str) -> Vec<&str> {
    let mut arguments = Vec::new();
    let mut is_kept = true;
    for word in line.split_terminator('\0').skip(1) {
        // A value is kept or dropped together with its flag.
        if word.starts_with('-') {
            is_kept = !matches!(word, "-d" | "-db" | "-sf" | "-st");
        }
        if is_kept {
            arguments.push(word);
        }
    }
    arguments
}

fn systemd_unit() -> Option<&'static str> {
    if !Path::new("/run/systemd/system").exists() {
        return None;
    }
    let unit = if Path::new("/usr/share/lb-as-haproxy").exists() { "haproxy.service" } else { "lb.service" };
    let output = Command::new("systemctl").args(["cat", unit]).output().ok()?;
    output.status.success().then_some(unit)
}
