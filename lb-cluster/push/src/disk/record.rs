//! The directory `.lb`, in which a checkout records what its files are based on. It has one file for each site.
//!
//! The installed directory has a record too, so that a copy of it can serve as a checkout.

use super::tree::{path_error, write_readable};
use crate::document::{Document, Manifest};
use crate::merge::CONFIG;
use crate::messages::config::Digest;
use lb_proxy::change::deploy::Bundle;
use std::fs;
use std::path::Path;

const RECORD_DIRECTORY: &str = ".lb";
/// The name of the record for a site without a name. A site gets one with its first version.
pub const UNNAMED_SITE: &str = "0";

/// Stored as a line with `version`, and a line with `copied` as JSON unless that is empty.
#[derive(Debug, Default)]
pub struct Record {
    /// The version up to which the directory has all pushes.
    pub version: u64,
    /// The files that have come from a node with stored changes, which the last push lacks.
    pub copied: Manifest,
}

impl Record {
    /// Describes a directory that has the files of `document`, which is that of `version`.
    pub(super) fn of_installed(version: u64, document: &Document) -> Self {
        let mut copied = document.files.clone();
        copied.retain(|name, digest| document.head.files.get(name) != Some(&*digest));
        Self { version, copied }
    }

    /// Makes `bundle`, which has the files of `checkout`, the base of the next push.
    pub fn advance(&mut self, checkout: &Path, bundle: &Bundle) {
        self.copied.retain(|name, digest| digest.is_none() || checkout.join(name).exists());
        for (name, digest) in &mut self.copied {
            if name == CONFIG {
                *digest = Some(Digest::of(&bundle.config));
            } else if let Some(content) = bundle.files.get(name) {
                *digest = content.as_deref().map(Digest::of);
            }
        }
    }

    pub fn read(directory: &Path, site: &str) -> Option<Self> {
        let text = fs::read_to_string(directory.join(RECORD_DIRECTORY).join(site)).ok()?;
        let mut lines = text.lines();
        let version = lines.next()?.trim().parse().ok()?;
        let copied = serde_json::from_str(lines.next().unwrap_or("{}")).ok()?;
        Some(Self { version, copied })
    }

    pub fn write(&self, directory: &Path, site: &str) -> Result<(), String> {
        let records = directory.join(RECORD_DIRECTORY);
        fs::create_dir_all(&records).map_err(|error| path_error(&records, &error))?;
        if records.is_symlink() {
            return Err(format!("{}: not a directory", records.display()));
        }
        if !records.join(".gitignore").exists() {
            write_readable(&records.join(".gitignore"), b"*\n")?;
        }

        let mut text = format!("{}\n", self.version);
        if !self.copied.is_empty() {
            text += &format!("{}\n", serde_json::json!(self.copied));
        }
        write_readable(&records.join(site), text.as_bytes())
    }
}
