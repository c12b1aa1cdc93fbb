//! Loads the configuration files and directories given with `-f`.

use crate::{World, raw};
use std::fmt;
use std::io;
use std::sync::Arc;

/// A configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// File name shown in diagnostics, encoded by [`raw`].
    pub name: Arc<str>,
    /// The content. Not necessarily UTF-8.
    pub bytes: Vec<u8>,
}

impl Source {
    /// Creates a source from a file name and its content.
    pub fn new(name: impl Into<Arc<str>>, bytes: impl Into<Vec<u8>>) -> Self {
        Self { name: name.into(), bytes: bytes.into() }
    }
}

/// A location in the configuration: file and line number.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The file's name as given on the command line.
    pub file: Arc<str>,
    /// Line number, starting at 1.
    pub line: u32,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// Error returned when a configuration file or directory cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("Could not open configuration file {path} : {reason}")]
pub struct LoadError {
    /// Path that could not be read.
    pub path: String,
    /// The underlying I/O error.
    #[source]
    pub reason: io::Error,
}

/// Reads the files given with `-f`, in order. A directory expands to its `*.cfg` files that do not
/// start with a dot, sorted by name as in HAProxy (management guide, section 3).
pub fn load<P: AsRef<str>>(paths: &[P], world: &dyn World) -> Result<Vec<Source>, LoadError> {
    let mut sources = Vec::new();
    for path in paths {
        let path = path.as_ref();
        if !world.is_dir(&raw::path(path)) {
            sources.push(load_file(path, world)?);
            continue;
        }

        let mut names = world
            .list_dir(&raw::path(path))
            .map_err(|reason| LoadError { path: raw::shown(path).into_owned(), reason })?;
        names.retain(|name| name.ends_with(".cfg") && !name.starts_with('.'));
        names.sort_by_cached_key(|name| raw::path(name));
        for name in names {
            let file = format!("{}/{name}", path.trim_end_matches('/'));
            sources.push(load_file(&file, world)?);
        }
    }
    Ok(sources)
}

fn load_file(path: &str, world: &dyn World) -> Result<Source, LoadError> {
    match world.read(&raw::path(path)) {
        Ok(bytes) => Ok(Source::new(path, bytes)),
        Err(reason) => Err(LoadError { path: raw::shown(path).into_owned(), reason }),
    }
}
