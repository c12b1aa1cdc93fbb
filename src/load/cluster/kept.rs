//! Keeps a member in its cluster when a tool or an edit removes the `cluster` section from its files.
//!
//! A node that has joined by invitation (`membership invited`) saves its section in a hidden file beside the
//! configuration, called *the copy* below, and loads it whenever the configuration has no such section. A node whose
//! cluster is listed in `node` lines refuses such a reload instead. Neither applies once the cluster has removed the
//! node.

use super::{enrollment, host, private_socket};
use crate::load::{ClusterChangeError, Fact, Machine};
use crate::sys::reason;
use haproxy_cfg_parser::model::{Config, Statement};
use haproxy_cfg_parser::{Diagnostic, Severity, Source, World, parse, raw, statements};
use lb_push::Digest;
use lb_push::disk::tree::{hidden, write_private};
use std::io;
use std::path::{Path, PathBuf};

/// The first line of a copy.
const HEADER: &str = "# lb loads these lines while the configuration has no 'cluster' section.\n";

/// The result of [`restore`].
pub(super) enum Restored {
    /// The files have a section, or there is no copy.
    NotNeeded,
    /// The copy was appended to the sources.
    Loaded,
    /// The cluster has removed this node.
    NodeRemoved,
    /// The reason why the copy was not loaded.
    Unusable(String),
}

/// Returns the path of the copy that belongs to the configuration `file`.
pub(crate) fn path(file: &Path) -> PathBuf {
    hidden(file, "cluster")
}

fn lines_with<'a>(text: &'a [u8], keyword: &'a str) -> impl Iterator<Item = &'a [u8]> {
    text.split(|byte| *byte == b'\n').filter(move |line| starts_with_keyword(line, keyword))
}

fn starts_with_keyword(line: &[u8], keyword: &str) -> bool {
    let rest = line.trim_ascii_start().strip_prefix(keyword.as_bytes());
    rest.is_some_and(|rest| rest.first().is_none_or(u8::is_ascii_whitespace))
}

/// Returns whether one of `sources` has the header of a `cluster` section, without parsing them.
pub(crate) fn has_section(sources: &[Source]) -> bool {
    sources.iter().any(|source| lines_with(&source.bytes, "cluster").next().is_some())
}

/// Reads the copy for the configuration `file`. Fails with `NotFound` if there is no copy, or if `sources` have a
/// `cluster` section and so need none.
pub(crate) fn copy(file: &Path, sources: &[Source], world: &dyn Machine) -> io::Result<Source> {
    let text = world.fact(&Fact::KeptSection { file: file.into() })?;
    if has_section(sources) {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(Source::new(raw::os_text(path(file)), text))
}

/// Appends the copy to `sources`, if they have no section and this machine is still a member.
pub(super) fn restore(file: &Path, sources: &mut Vec<Source>, world: &dyn Machine) -> Restored {
    let mut copy = match copy(file, sources, world) {
        Ok(copy) => copy,
        Err(error) if error.kind() == io::ErrorKind::NotFound || has_section(sources) => {
            return Restored::NotNeeded;
        }
        Err(error) => return Restored::Unusable(reason(&error)),
    };

    let Some(cluster) = parse(std::slice::from_ref(&copy), world).0.cluster else {
        return Restored::Unusable("it has no such section either".to_owned());
    };
    let key = enrollment::path(&cluster.data_dir);
    if world.read(&key).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Restored::Unusable(format!("'{}' does not exist", key.display()));
    }
    if enrollment::is_removed(&cluster.data_dir, world) {
        return Restored::NodeRemoved;
    }

    // A copy of an earlier release may have the admin socket. If the files have it too, it must not be bound twice.
    let socket = private_socket::path(&cluster.data_dir);
    let has_socket = |source: &Source| {
        lines_with(&source.bytes, "stats").any(|line| String::from_utf8_lossy(line).contains(&socket))
    };
    if sources.iter().any(has_socket) {
        let lines = copy.bytes.split_inclusive(|byte| *byte == b'\n');
        copy.bytes = lines.filter(|line| !starts_with_keyword(line, "stats")).flatten().copied().collect();
    }
    sources.push(copy);
    Restored::Loaded
}

/// Returns `sources` as [`restore`] completes them.
pub(crate) fn restored(file: &Path, sources: &[Source], world: &dyn Machine) -> Vec<Source> {
    let mut sources = sources.to_vec();
    restore(file, &mut sources, world);
    sources
}

impl Restored {
    pub(super) fn diagnostic(&self, file: &Path) -> Option<Diagnostic> {
        let copy = path(file);
        let copy = copy.display();
        let (severity, text) = match self {
            Self::NotNeeded | Self::Loaded => return None,
            Self::NodeRemoved => {
                (Severity::Notice, "the cluster has removed this node, which now leaves.".to_owned())
            }
            Self::Unusable(cause) => (
                Severity::Warning,
                format!(
                    "lb runs without a cluster, because it cannot use '{copy}': {cause}. Repair or delete it."
                ),
            ),
        };
        let message = format!("config : the files have no 'cluster' section; {text}");
        Some(Diagnostic::new(severity, None, message))
    }
}

/// Returns the copy for a configuration, which has its `cluster` section.
pub(crate) fn extract(statements: &[Statement]) -> Vec<u8> {
    let mut cluster = String::new();
    let mut section = "";
    for line in statements.iter().filter(|line| line.is_active) {
        let Some(keyword) = line.words.first() else { continue };
        if line.is_header {
            section = keyword.as_str();
        }
        if section == "cluster" && !keyword.starts_with('.') {
            let indent = if line.is_header { "" } else { "    " };
            cluster += &format!("{indent}{}\n", line.text());
        }
    }
    // lb 0.8 writes the empty `global` section too, and `detach` needs the same bytes on both nodes.
    raw::bytes(&format!("{HEADER}global\n\n{cluster}")).into_owned()
}

/// Returns a digest of the `cluster` section in `source`, which does not depend on comments or indentation.
pub(crate) fn digest(source: Source, world: &dyn World) -> Digest {
    Digest::of(&extract(&statements(&[source], world)))
}

/// Stores `text` as the copy for the configuration `file`.
pub(crate) fn save(file: &Path, text: &[u8]) -> Result<(), String> {
    let path = path(file);
    let is_stream = file.parent() == Some(Path::new("/dev")) || !(file.is_file() || file.is_dir());
    if is_stream || host::read_private(&path, None).is_ok_and(|stored| stored == text) {
        return Ok(());
    }
    write_private(&path, text)
}

/// Returns `config`, the text of `file`, followed by the copy if `config` has no `cluster` section. A joining node
/// receives this text.
pub(crate) fn attach(file: &Path, config: Vec<u8>, world: &dyn Machine) -> Vec<u8> {
    let sources = restored(file, &[Source::new("", config)], world);
    sources.into_iter().map(|source| source.bytes).collect::<Vec<_>>().join(&b'\n')
}

/// Reverses [`attach`], if that has appended `copy`.
pub(crate) fn detach(config: &mut Vec<u8>, copy: &[u8]) {
    if let Some(length) = config.strip_suffix(copy).map(<[u8]>::len) {
        config.truncate(length.saturating_sub(1));
    }
}

/// Fails if `config` would take a running member, whose state is in `data_dir`, out of its cluster.
pub(crate) fn check_retained(
    data_dir: Option<&str>,
    config: &Config,
    world: &dyn World,
) -> Result<(), ClusterChangeError> {
    match data_dir {
        Some(data_dir) if config.cluster.is_none() && !enrollment::is_removed(data_dir, world) => {
            Err(ClusterChangeError::SectionRemoved { data_dir: data_dir.to_owned() })
        }
        _ => Ok(()),
    }
}
