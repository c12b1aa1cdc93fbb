//! Runtime changes to crt-lists (management guide 9.3 "add ssl crt-list", "del ssl crt-list").

use super::{Files, Store, StoredCertificate};
use crate::endpoint::RebuildError;
use crate::list::{CrtList, CrtListEntry, CrtListError, ListChange};
use crate::updates::UpdateConflict;
use lb_wire::change::tls::Kind;
use std::sync::Arc;

/// Why `add ssl crt-list` has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum AddEntryError {
    #[error("Can't edit the crt-list: {0}")]
    Invalid(#[from] EntryError),
    /// A `bind` line rejects the entry. As in HAProxy, the message starts with the `progress` line of the insertion.
    #[error("{progress}{reason}\nFailed!")]
    Rebuild { progress: String, reason: RebuildError },
}

/// Why an entry cannot be added to a crt-list or removed from it.
#[derive(Debug, thiserror::Error)]
pub(super) enum EntryError {
    #[error("crt-list '{0}' does not exist!")]
    UnknownList(String),
    #[error("certificate '{0}' does not exist!")]
    UnknownCertificate(String),
    #[error("certificate '{0}' is empty!")]
    EmptyCertificate(String),
    #[error("only one line of payload is supported!")]
    SeveralLines,
    #[error("parsing [CLI:1]: {0}")]
    Syntax(CrtListError),
    #[error("'add ssl crtlist' should contain the certificate name in the payload")]
    EmptyPayload,
    #[error("'{name}' is already instantiated with incompatible parameters: '{option}'")]
    IncompatibleOption { name: String, option: &'static str },
    #[error("'{option}' : unable to load {path}")]
    FileNotLoaded { option: &'static str, path: String },
    #[error("file already exists in this directory!")]
    DuplicateInDirectory,
    #[error("this is a directory, SSL configuration, crt-store keywords and filters are not allowed")]
    OptionsInDirectory,
    /// The entry's `ocsp-update` setting cannot apply to the certificate.
    #[error(transparent)]
    OcspUpdate(UpdateConflict),
    #[error("certificate '{name}' can't be found in crt-list '{path}'!")]
    NotListed { name: String, path: String },
    #[error(
        "found a certificate '{name}' but the line number is incorrect, please specify a correct line number \
         preceded by colons ({candidates})!"
    )]
    WrongLine { name: String, candidates: String },
    #[error(
        "found the certificate '{name}' in several entries, please specify a line number \
         preceded by colons ({candidates})!"
    )]
    Ambiguous { name: String, candidates: String },
    #[error(
        "certificate '{name}' cannot be deleted, it is used as default certificate by the following \
         frontends:\n{places}"
    )]
    DefaultCertificate { name: String, places: String },
    /// A `bind` line rejects the list without the entry.
    #[error(transparent)]
    Rebuild(RebuildError),
}

impl Store {
    /// Adds a line to a crt-list, and returns the response text. With `apply` unset, performs a dry run.
    pub(super) fn add_to_list(&self, path: &str, text: &str, apply: bool) -> Result<String, AddEntryError> {
        let mut files = self.files().clone();
        let path = path.trim_end_matches('/');
        let mut list = find_list(&files, path)?;
        let mut entry = parse_payload(text, list.last_line + 1)?;
        if !files.certificates.contains_key(entry.certificate.as_str()) {
            // As in configuration files, the name may be relative to `crt-base`.
            entry.certificate = self.defaults.certificate_path(&entry.certificate);
        }
        self.validate_entry(&entry, &list, &files)?;

        let name = entry.certificate.clone();
        let mut notice = String::new();
        // A cluster replicates the `jwt` setting per certificate, not with the list, so a new entry must not change it.
        if entry.allows_jwt() && !self.allows_jwt(&name) {
            notice = format!("'jwt on' has no effect here; run 'add ssl jwt {name}'.\n");
        }

        // The runtime API responds with the text of the dry run, which therefore needs the warning too.
        let default = self.defaults.updates_ocsp;
        let registration = if apply {
            self.updates.register(&name, entry.ocsp_update(), default, list.update_precedence())
        } else {
            self.updates.check(&name, entry.ocsp_update(), default, list.update_precedence())
        };
        if let Some(warning) = registration.map_err(EntryError::OcspUpdate)? {
            notice.push_str(&warning);
            notice.push('\n');
        }

        let updated_list = Arc::make_mut(&mut list);
        updated_list.last_line += 1;
        let change = ListChange::Appended(updated_list.items.push(entry));
        files.lists.insert(path.into(), list);

        let uses = self.endpoints().iter().filter(|endpoint| endpoint.line.has_list(path)).count();
        let progress = format!("Inserting certificate '{name}' in crt-list '{path}'{}\n", ".".repeat(uses));
        if let Err(reason) = self.update_list_users(files, path, &change, apply) {
            return Err(AddEntryError::Rebuild { progress, reason });
        }
        if apply {
            self.schedule_ocsp_update(&name);
        }
        Ok(progress + &notice + "Success!")
    }

    /// Checks that `entry` refers only to loaded files, and that `list` can hold it.
    fn validate_entry(&self, entry: &CrtListEntry, list: &CrtList, files: &Files) -> Result<(), EntryError> {
        let name = &entry.certificate;
        require_certificate(files, name)?;
        if !entry.files().is_empty()
            && let Some((option, _)) = entry.options.first()
        {
            return Err(EntryError::IncompatibleOption { name: name.clone(), option });
        }

        for (option, file) in &entry.options {
            let kind = match *option {
                "ca-file" | "ca-verify-file" => Kind::Authorities,
                "crl-file" => Kind::Revoked,
                _ => continue,
            };
            let path = self.defaults.ca_path(file);
            if !files.has(kind, &path) {
                return Err(EntryError::FileNotLoaded { option, path });
            }
        }

        if list.is_directory && !list.items.keys_of(name).is_empty() {
            return Err(EntryError::DuplicateInDirectory);
        }
        if list.is_directory && !(entry.options.is_empty() && entry.names.is_empty()) {
            return Err(EntryError::OptionsInDirectory);
        }
        Ok(())
    }

    /// Removes the entry `target`, which is `NAME` or `NAME:LINE`, from a crt-list.
    pub(super) fn remove_from_list(
        &self,
        path: &str,
        target: &str,
        apply: bool,
    ) -> Result<String, EntryError> {
        let mut files = self.files().clone();
        let path = path.trim_end_matches('/');
        let (name, requested_line) = super::show::split_index(target);
        let mut list = find_list(&files, path)?;
        require_certificate(&files, name)?;
        let line = find_line(&list, path, name, requested_line)?;
        self.require_not_default(path, name, line)?;

        let items = &mut Arc::make_mut(&mut list).items;
        let mut keys = items.keys_of(name).to_vec();
        keys.retain(|key| items.get(*key).is_some_and(|entry| entry.line == line));
        for key in &keys {
            items.remove(*key);
        }
        let change = ListChange::Removed(keys);
        files.lists.insert(path.into(), list);
        self.update_list_users(files, path, &change, apply).map_err(EntryError::Rebuild)?;
        if apply && self.use_count(Kind::Certificate, name) == 0 {
            self.updates.forget(name);
        }
        Ok(format!("Entry '{name}' deleted in crtlist '{path}'!"))
    }

    /// Fails if a `bind` line serves the entry as its default certificate.
    fn require_not_default(&self, path: &str, name: &str, line: usize) -> Result<(), EntryError> {
        let mut places = Vec::new();
        for endpoint in self.endpoints() {
            if !endpoint.line.has_list(path) || endpoint.line.settings.strict_sni == Some(true) {
                continue;
            }
            let table = endpoint.table();
            if table.uses_of(name).iter().any(|served| served.is_first && served.line == Some(line)) {
                places.push(format!("\t- {}", endpoint.line.place));
            }
        }

        if places.is_empty() {
            return Ok(());
        }
        Err(EntryError::DefaultCertificate { name: name.to_owned(), places: places.join("\n") })
    }
}

fn find_list(files: &Files, path: &str) -> Result<Arc<CrtList>, EntryError> {
    files.lists.get(path).cloned().ok_or_else(|| EntryError::UnknownList(path.to_owned()))
}

fn require_certificate(files: &Files, name: &str) -> Result<(), EntryError> {
    match files.certificates.get(name) {
        None => Err(EntryError::UnknownCertificate(name.to_owned())),
        Some(StoredCertificate::Valid(_)) => Ok(()),
        Some(_) => Err(EntryError::EmptyCertificate(name.to_owned())),
    }
}

/// Parses the payload of `add ssl crt-list` as the line with this `number`.
fn parse_payload(text: &str, number: usize) -> Result<CrtListEntry, EntryError> {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let line = lines.next().unwrap_or_default();
    if lines.next().is_some() {
        return Err(EntryError::SeveralLines);
    }

    let entry = CrtListEntry::read(line, number).map_err(EntryError::Syntax)?;
    entry.ok_or(EntryError::EmptyPayload)
}

/// Returns the line number of the certificate `name`. If it has several entries, `requested` must select one.
fn find_line(list: &CrtList, path: &str, name: &str, requested: Option<usize>) -> Result<usize, EntryError> {
    let entries = list.items.keys_of(name).iter().filter_map(|key| list.items.get(*key));
    let lines: Vec<usize> = entries.map(|entry| entry.line).collect();
    let candidates = lines.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");

    match (lines.as_slice(), requested) {
        ([], _) => Err(EntryError::NotListed { name: name.to_owned(), path: path.to_owned() }),
        ([line], None) => Ok(*line),
        (_, Some(line)) if lines.contains(&line) => Ok(line),
        (_, Some(_)) => Err(EntryError::WrongLine { name: name.to_owned(), candidates }),
        (_, None) => Err(EntryError::Ambiguous { name: name.to_owned(), candidates }),
    }
}
