//! Limits what a pushed configuration may do. The privileged process enforces this, because the worker that
//! forwards a push is not trusted.
//!
//! Under `shared-config restricted`, the configuration that root has put on this node's disk sets the limits. A push
//! may keep using the paths and privileged lines of that configuration, and may add only data files below the
//! configuration's directory (the `Tree`). For example, it may add `maps/hosts.map`, but not read `/etc/shadow`.
//!
//! Every load from the disk records the paths that it uses in [`USAGE`], against which [`Policy`] checks a push.
//! A *grant* is a path that the monitor (the privileged process) accesses for the worker at run time. A file's *name*
//! is the key under which a push sends it, normally its path relative to the `Tree`.

mod lines;
mod lists;
mod secrets;
mod variables;

pub(crate) use lists::LoadedLists;
pub(super) use secrets::SecretFinder;
pub(super) use variables::variable_violations;

use super::Fact;
use haproxy_cfg_parser::model::{Config, Statement, Trust};
use haproxy_cfg_parser::raw;
use lb_proxy::base::privileged::Operation;
use lb_proxy::change::deploy::{Files, outside_path};
use lb_proxy::compile::Plan;
use lb_push::disk::tree::Tree;
use lb_push::{ListKind, Lists, TlsFile, TlsFiles, tls_paths};
use lines::PrivilegedLines;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

const MAX_KNOWN_PATHS: usize = 100_000;

/// Extensions of the files that lb reads as data.
const DATA_EXTENSIONS: &[&str] = &[
    "acl", "cer", "crl", "crt", "crt-list", "css", "dsa", "ecdsa", "gif", "htm", "html", "http", "ico",
    "ips", "jpg", "issuer", "json", "key", "list", "lst", "map", "mmdb", "ocsp", "pem", "png", "rsa", "sctl",
    "svg", "txt", "xml",
];
/// Subdirectories in which a data file may have any name, except with one of the [`CODE_EXTENSIONS`] extensions.
const DATA_DIRECTORIES: &[&str] = &["acls", "certs", "errors", "general", "lists", "maps", "ssl"];
/// Extensions of files that have code or further paths.
const CODE_EXTENSIONS: &[&str] = &["cfg", "conf", "lua", "pl", "py", "sh", "so", "yaml", "yml"];
/// Directories that other programs keep their settings in too.
const SHARED_DIRECTORIES: &[&str] =
    &["/", "/etc", "/home", "/opt", "/root", "/srv", "/tmp", "/usr/local", "/usr/local/etc", "/var"];
/// Public files that keywords such as `@system-ca` and `parse-resolv-conf` read.
const SYSTEM_FILES: &[&str] = &[
    "/etc/hosts",
    "/etc/pki/tls/certs",
    "/etc/resolv.conf",
    "/etc/ssl/cert.pem",
    "/etc/ssl/certs",
    "/usr/lib/ssl/certs",
];

/// The purpose for which a configuration uses a path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Read,
    Write,
}

/// What the configurations of this process have used.
struct Usage {
    paths: BTreeSet<(PathBuf, Access)>,
    /// The TSIG keys and DNS hooks of `acme` sections. [`Protected`] is built at startup, so it finds here those that
    /// a reload has added.
    acme_files: BTreeSet<PathBuf>,
    /// Files such as GeoIP databases, which are opened rather than read whole and are not versioned by pushes.
    opened: BTreeSet<PathBuf>,
    /// The queries about this machine that loads have made, such as running a passphrase command.
    facts: BTreeSet<Fact>,
    /// The paths and kinds of the pattern files of the configuration that was compiled last.
    lists: Vec<(PathBuf, ListKind)>,
    /// What is needed to read those files again.
    loaded_lists: LoadedLists,
    /// The certificates, CA files and CRLs of the configuration that was compiled last.
    tls_files: Vec<(PathBuf, TlsFile)>,
    /// The files with this node's own state, which belong to no version.
    state_files: BTreeSet<PathBuf>,
    /// The files of `tls-ticket-keys`, whose content does not show that they are secret.
    ticket_key_files: BTreeSet<PathBuf>,
}

/// The record belongs to the process, not to a plan: it accumulates over all loads, and a monitor keeps no plan.
static USAGE: Mutex<Usage> = Mutex::new(Usage {
    paths: BTreeSet::new(),
    acme_files: BTreeSet::new(),
    opened: BTreeSet::new(),
    facts: BTreeSet::new(),
    lists: Vec::new(),
    loaded_lists: LoadedLists::EMPTY,
    tls_files: Vec::new(),
    state_files: BTreeSet::new(),
    ticket_key_files: BTreeSet::new(),
});

fn was_accessed(path: &Path, access: Access) -> bool {
    USAGE.lock().paths.contains(&(absolute(path), access))
}

fn was_opened(path: &Path) -> bool {
    USAGE.lock().opened.contains(&absolute(path))
}

pub(crate) fn is_state_file(path: &Path) -> bool {
    USAGE.lock().state_files.contains(&absolute(path))
}

pub(super) fn record_opened(path: &Path) {
    let opened = &mut USAGE.lock().opened;
    if opened.len() < MAX_KNOWN_PATHS {
        opened.insert(absolute(path));
    }
}

pub(super) fn record_fact(fact: &Fact) {
    let facts = &mut USAGE.lock().facts;
    if facts.len() < MAX_KNOWN_PATHS {
        facts.insert(fact.clone());
    }
}

/// Returns whether a restricted push may make the query `fact`. It may only repeat the queries of earlier loads,
/// because it could otherwise choose the arguments of a command that runs as root.
pub(super) fn may_obtain(fact: &Fact) -> bool {
    USAGE.lock().facts.contains(fact)
}

/// Returns the maps and ACL lists, by their names in a bundle.
pub(crate) fn pattern_files(tree: &Tree) -> Lists {
    USAGE.lock().lists.iter().filter_map(|(path, kind)| Some((tree.any_name_of(path)?, *kind))).collect()
}

/// Returns the certificates, CA files and CRLs, by their names in a bundle.
pub(crate) fn tls_files(tree: &Tree) -> TlsFiles {
    let files = &USAGE.lock().tls_files;
    files.iter().filter_map(|(path, file)| Some((tree.any_name_of(path)?, file.clone()))).collect()
}

/// Returns the lists of the configuration that was compiled last.
pub(crate) fn loaded_lists() -> LoadedLists {
    USAGE.lock().loaded_lists.clone()
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}

/// Returns the absolute form of `path` and, if the file exists, its form without symbolic links.
fn aliases(path: &Path) -> Vec<PathBuf> {
    let mut aliases = vec![absolute(path)];
    if let Ok(canonical) = path.canonicalize() {
        aliases.push(canonical);
    }
    aliases.extend(raw::former_path(path).map(|former| absolute(&former)));
    aliases
}

pub(super) fn record_use(path: &Path, access: Access) {
    let known = &mut USAGE.lock().paths;
    if known.len() < MAX_KNOWN_PATHS {
        known.insert((absolute(path), access));
    }
}

/// Returns the paths that `plan` uses at run time.
fn runtime_paths(plan: &Plan) -> impl Iterator<Item = (PathBuf, Access)> {
    // Only `acme` sections name these files, and a restricted push cannot change those.
    let acme_files = lb_acme::private_files(&plan.config);
    let grants = lb_proxy::compile::grants(plan).0;
    grants.into_iter().filter_map(move |(operation, path)| match operation {
        Operation::Read | Operation::Run if acme_files.contains(&path) => None,
        // Compilation has opened these files, under the same policy.
        Operation::Open => None,
        // These requests come from `discover` lines, which a restricted push cannot add or change.
        Operation::Get => None,
        // A host name is no file, and loading has looked it up too.
        Operation::LookUp => None,
        Operation::Read => Some((raw::path(&path), Access::Read)),
        _ => Some((raw::path(&path), Access::Write)),
    })
}

/// Records the grants, pattern files, TLS files and ACME files of a configuration that was read from the disk.
pub(crate) fn record_grants(plan: &Plan) {
    let lists = plan.references.iter().filter_map(|list| {
        let name = list.file.as_ref()?;
        let kind = if list.is_map() { ListKind::Map } else { ListKind::Acl };
        Some((absolute(plan.inputs.path(name)?), kind))
    });
    USAGE.lock().lists = lists.collect();
    USAGE.lock().loaded_lists = LoadedLists::new(plan);
    USAGE.lock().tls_files =
        tls_paths(plan).into_iter().map(|(path, file)| (absolute(&path), file)).collect();
    for path in lb_proxy::compile::state_files(&plan.config) {
        let state_files = &mut USAGE.lock().state_files;
        if state_files.len() < MAX_KNOWN_PATHS {
            state_files.insert(absolute(&path));
        }
    }
    secrets::record_ticket_key_files(plan);
    for (path, access) in runtime_paths(plan) {
        record_use(&path, access);
    }
    for path in lb_acme::private_files(&plan.config) {
        USAGE.lock().acme_files.extend(aliases(&raw::path(&path)));
    }
}

/// Returns the paths that this process's configurations have read, and that lb does not write.
pub(crate) fn read_paths() -> Vec<PathBuf> {
    let known = &USAGE.lock().paths;
    known
        .iter()
        .filter(|(path, _)| !known.contains(&(path.clone(), Access::Write)))
        .map(|(path, _)| path.clone())
        .collect()
}

/// Returns the existing files in `tree` that a configuration has read.
pub(crate) fn used_files(tree: &Tree) -> Vec<String> {
    USAGE
        .lock()
        .paths
        .iter()
        .filter(|(path, _)| path.is_file())
        .filter_map(|(path, _)| tree.name_of(path))
        .collect()
}

/// Returns the existing files outside `tree` that a configuration has read, except the system's and those that lb
/// writes.
pub(crate) fn outside_files(tree: &Tree) -> Vec<String> {
    let known = &USAGE.lock().paths;
    let is_outside = |path: &PathBuf| {
        !path.starts_with(tree.directory())
            && !is_system_file(path)
            && !known.contains(&(path.clone(), Access::Write))
            && path.is_file()
    };
    known.iter().filter(|(path, _)| is_outside(path)).filter_map(|(path, _)| tree.any_name_of(path)).collect()
}

/// Returns the files in `tree` that a configuration writes at run time.
pub(crate) fn written_files(tree: &Tree) -> Vec<String> {
    USAGE
        .lock()
        .paths
        .iter()
        .filter(|(_, access)| *access == Access::Write)
        .filter_map(|(path, _)| tree.name_of(path))
        .collect()
}

pub(crate) fn is_system_file(path: &Path) -> bool {
    SYSTEM_FILES.iter().any(|known| path.starts_with(known))
        && path.components().all(|part| part != Component::ParentDir)
}

/// Returns whether `path` is one of the `-f` arguments `sources` besides the first, or would be loaded from such a
/// directory.
pub(crate) fn is_further_source(sources: &[PathBuf], path: &Path) -> bool {
    let is_in =
        |source: &Path| path.parent() == Some(source) && path.extension().is_some_and(|end| end == "cfg");
    sources.iter().skip(1).map(|source| absolute(source)).any(|source| source == path || is_in(&source))
}

/// The paths that are never sent, served or written as a configuration's files.
#[derive(Default)]
pub(crate) struct Protected(Vec<PathBuf>);

impl Protected {
    /// `sources` are the `-f` arguments.
    pub(crate) fn new(sources: &[PathBuf], config: &Config) -> Self {
        Self::relative_to(Path::new(""), sources, config)
    }

    /// Like [`Self::new`], for a process whose working directory is `directory`.
    pub(crate) fn relative_to(directory: &Path, sources: &[PathBuf], config: &Config) -> Self {
        let mut paths = sources.to_vec();
        paths.extend(lb_acme::private_files(config).iter().map(|path| raw::path(path)));
        if let Some(cluster) = &config.cluster {
            paths.push(raw::path(&cluster.data_dir));
            match &cluster.trust {
                Some(Trust::Secret(file)) => paths.push(raw::path(file)),
                Some(Trust::Certificate { crt, ca_file }) => {
                    // The keys of the other nodes and of the CA may be beside this node's.
                    let crt = raw::path(crt);
                    for node in &cluster.nodes {
                        paths.push(crt.with_file_name(format!("{}.pem", node.name)));
                    }
                    paths.extend([crt.with_file_name("ca.key"), crt, raw::path(ca_file)]);
                }
                None => {}
            }
        }

        Self(paths.iter().flat_map(|path| aliases(&directory.join(path))).collect())
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        aliases(path).iter().any(|path| {
            USAGE.lock().acme_files.contains(path) || self.0.iter().any(|known| path.starts_with(known))
        })
    }
}

/// The rules of `shared-config restricted` on this node.
pub(crate) struct Policy<'a> {
    tree: &'a Tree,
    protected: &'a Protected,
    installed: PrivilegedLines<'a>,
}

impl<'a> Policy<'a> {
    pub(super) fn new(tree: &'a Tree, protected: &'a Protected, installed: &'a [Statement]) -> Self {
        Self { tree, protected, installed: PrivilegedLines::new(installed) }
    }

    /// Returns whether `path` is below the configuration's own directory, without a symbolic link on the way.
    fn is_inside(&self, path: &Path) -> bool {
        let directory = self.tree.directory();
        if SHARED_DIRECTORIES.iter().any(|shared| directory == Path::new(shared)) {
            return false;
        }
        let Some(name) = self.tree.name_of(path) else { return false };
        Path::new(&name).ancestors().all(|part| part == Path::new("") || !directory.join(part).is_symlink())
    }

    fn has_data_name(&self, path: &Path) -> bool {
        let name = self.tree.name_of(path).unwrap_or_default();
        let is_in_data_directory =
            name.split_once('/').is_some_and(|(first, _)| DATA_DIRECTORIES.contains(&first));
        has_extension(path, DATA_EXTENSIONS) || is_in_data_directory && !has_extension(path, CODE_EXTENSIONS)
    }

    pub(super) fn may_read(&self, path: &Path) -> bool {
        let is_data = self.is_inside(path) && (self.has_data_name(path) || !path.is_file());
        !self.protected.contains(path)
            && (is_data || is_system_file(path) || was_opened(path) || was_accessed(path, Access::Read))
    }

    /// Returns whether a push may write `path`. It must be a data file, by its name or because a configuration has read
    /// it, and must be neither executable nor named by a privileged line.
    fn may_write(&self, path: &Path) -> bool {
        let is_data = self.has_data_name(path)
            || !has_extension(path, CODE_EXTENSIONS) && path.is_file() && was_accessed(path, Access::Read);
        let is_program = path.metadata().is_ok_and(|file| file.mode() & 0o111 != 0)
            || self.installed.mentions(&raw::os_text(path.file_name().unwrap_or_default()));
        is_data && !is_program && self.is_inside(path) && !self.protected.contains(path)
    }

    /// Lists what the pushed lines and files may not do. Nothing may be compiled unless the list is empty.
    pub(super) fn check_push(&self, statements: &[Statement], files: &Files) -> Vec<String> {
        let mut violations = PrivilegedLines::new(statements).violations(&self.installed);
        for (name, content) in files {
            let path = self.tree.path_of(name);
            let is_unchanged =
                || self.may_read(&path) && haproxy_cfg_parser::file::read(&path).ok() == *content;
            let is_allowed = outside_path(name).is_none() && (self.may_write(&path) || is_unchanged());
            if !is_allowed && path.is_symlink() {
                violations.push(format!("write '{name}', which is a symbolic link; use its target instead"));
            } else if !is_allowed {
                violations.push(format!(
                    "write '{name}', which is not a regular data file such as NAME.lst, NAME.pem or maps/NAME"
                ));
            }
        }
        violations
    }

    /// Lists the paths that the compiled configuration may not use at run time.
    pub(super) fn check_grants(&self, plan: &Plan) -> Vec<String> {
        let is_allowed = |(path, access): &(PathBuf, Access)| match access {
            Access::Write => self.may_write(path) || was_accessed(path, Access::Write),
            Access::Read => self.may_read(path),
        };
        runtime_paths(plan)
            .filter(|grant| !is_allowed(grant))
            .map(|(path, _)| format!("use '{}'", path.display()))
            .collect()
    }
}

fn has_extension(path: &Path, known: &[&str]) -> bool {
    path.extension().is_some_and(|extension| known.iter().any(|known| extension.eq_ignore_ascii_case(known)))
}

/// Returns whether a configuration has tried to read the file, or has listed its directory.
pub(crate) fn is_used(path: &Path) -> bool {
    path.ancestors().take(2).any(|path| was_accessed(path, Access::Read)) || was_opened(path)
}
