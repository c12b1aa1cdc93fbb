//! Replicates runtime changes of TLS files to other cluster nodes. The copies include private keys,
//! so they are never logged or written to disk.

use super::super::ca::{CaError, CaFile};
use super::super::crl::{self, CrlError};
use super::super::endpoint::RebuildError;
use super::super::list::{CrtList, CrtListEntry, CrtListError, ListChange};
use super::super::pair::{self, CertificateDraft, CertificateError, CompanionFile};
use super::super::tickets::Seeds;
use super::super::updates::UpdateConflict;
use super::{Files, Store, StoredCertificate, lines};
use lb_wire::change::tls::{Edit, Kind, LinesName, Secret};
use openssl::error::ErrorStack;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// Why this node cannot apply another node's copy of a file.
#[derive(Debug, thiserror::Error)]
pub(super) enum CopyError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("'{name}.{extension}' cannot be read")]
    Companion { name: String, extension: String },
    #[error(transparent)]
    CaFile(#[from] CaError),
    #[error(transparent)]
    Crl(#[from] CrlError),
    #[error(transparent)]
    ListSyntax(#[from] CrtListError),
    #[error("certificate '{0}' is not loaded on this node yet")]
    MissingCertificate(String),
    #[error(transparent)]
    OcspUpdate(#[from] UpdateConflict),
    #[error("the TLS ticket keys of '{0}' have a different size on this node")]
    TicketKeySize(String),
    #[error(transparent)]
    Rebuild(#[from] RebuildError),
    /// The runtime API's response to the failed deletion.
    #[error("{0}")]
    Delete(String),
}

/// One node's current content of a TLS file, for replication to other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileCopy {
    /// The file's name in the configuration and the runtime API.
    pub name: String,
    /// Hash of the file on the sending node's disk, or 0 if there is no such file. The receiving node
    /// compares it with its own file. If they differ, it assumes that its own file is newer.
    pub base: u64,
    /// The file's current content.
    pub content: Content,
}

/// Content of a replicated TLS file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A certificate with its chain and key, followed by related files such as its OCSP response. Each of
    /// those is a file extension and the file's content.
    Certificate(Secret, Vec<(String, Vec<u8>)>),
    /// CA certificates in PEM.
    Authorities(String),
    /// Certificate revocation lists in PEM.
    Revoked(String),
    /// The numbered lines of a crt-list, and the highest line number assigned so far. Only lb 0.8 needs this form.
    List(Vec<(usize, String)>, usize),
    /// Session ticket keys in base64.
    Tickets(Vec<Secret>),
    /// The file was deleted.
    Gone(Kind),
    /// Whether JWT converters may use the certificate.
    AllowsJwt(bool),
    /// The lines that a crt-list has for one certificate. Each has its place after the file's last line, or 0 if it comes
    /// from the file.
    Lines { certificate: String, lines: Vec<(usize, String)> },
}

/// Names of the kinds of TLS file. A replicated file is identified by its kind and name, as in
/// `certificate site.pem`.
const CERTIFICATE: &str = "certificate";
const JWT: &str = "jwt";
const LIST: &str = "list";
const TICKETS: &str = "tickets";

const KINDS: [Kind; 3] = [Kind::Certificate, Kind::Authorities, Kind::Revoked];

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Certificate => CERTIFICATE,
        Kind::Authorities => "authorities",
        Kind::Revoked => "revoked",
    }
}

impl FileCopy {
    /// Returns the file's identifier in the cluster, such as `certificate site.pem`. A later copy with the
    /// same identifier replaces this one.
    pub fn key(&self) -> String {
        let kind = match &self.content {
            Content::Certificate(..) => CERTIFICATE,
            Content::Authorities(_) => kind_name(Kind::Authorities),
            Content::Revoked(_) => kind_name(Kind::Revoked),
            Content::List(..) => LIST,
            Content::Tickets(_) => TICKETS,
            Content::AllowsJwt(_) => JWT,
            Content::Gone(kind) => kind_name(*kind),
            Content::Lines { certificate, .. } => {
                return LinesName { certificate, list: &self.name }.to_string();
            }
        };
        key(kind, &self.name)
    }

    /// Returns whether the file can have no secret, so that a cluster may store it.
    pub fn is_public(&self) -> bool {
        matches!(
            self.content,
            Content::Authorities(_) | Content::Revoked(_) | Content::Gone(Kind::Authorities | Kind::Revoked)
        )
    }

    /// Returns whether the content has the same hash as the file that it replaces.
    pub fn equals_base(&self) -> bool {
        let certificates = |pem: &str| {
            let parsed = crate::pem::certificates(pem.as_bytes()).unwrap_or_default();
            parsed.into_iter().filter_map(|certificate| certificate.to_der().ok())
        };
        let hash = match &self.content {
            Content::Certificate(pem, _) => hash_parts(certificates(&pem.0).take(1)),
            Content::Authorities(pem) => hash_parts(certificates(pem)),
            Content::Revoked(pem) => {
                let crls = crl::parse(pem.as_bytes()).unwrap_or_default();
                hash_parts(crls.iter().filter_map(|crl| crl.to_der().ok()))
            }
            Content::Lines { lines: texts, .. } => lines::hash(texts),
            _ => return false,
        };
        hash == self.base
    }
}

fn hash_parts(parts: impl Iterator<Item = Vec<u8>>) -> u64 {
    let mut hash = Xxh3::new();
    for part in parts {
        hash.update(&part);
    }
    hash.digest()
}

fn key(kind: &str, name: &str) -> String {
    format!("{kind} {name}")
}

impl Store {
    /// Records the hash of a file loaded from disk. `parts` are the DER-encoded items in the file, such as
    /// its certificates.
    pub(super) fn record_file_hash(&self, kind: Kind, name: &str, parts: impl Iterator<Item = Vec<u8>>) {
        self.file_hashes.lock().insert(key(kind_name(kind), name), hash_parts(parts));
    }

    /// Records the hash of a session ticket key file.
    pub(super) fn record_tickets_hash(&self, name: &str, text: &str) {
        self.file_hashes.lock().insert(key(TICKETS, name), xxh3_64(text.as_bytes()));
    }

    /// Discards the file hash of an ACME certificate. Nodes compare validity periods, not hashes, to decide
    /// which of them has the newer ACME certificate.
    pub(super) fn forget_file_hash(&self, name: &str) {
        self.file_hashes.lock().remove(&key(CERTIFICATE, name));
    }

    /// Records the hash of a crt-list file.
    pub(super) fn record_list_hash(&self, name: &str, text: &str) {
        self.file_hashes.lock().insert(key(LIST, name), xxh3_64(text.as_bytes()));
    }

    /// Returns the hash of the file with this [`FileCopy::key`] on this node's disk, or 0 if there is none.
    pub fn file_hash(&self, key: &str) -> u64 {
        match LinesName::parse(key) {
            Some(LinesName { certificate, list }) => self.hash_of_loaded_lines(list, certificate),
            None => self.file_hashes.lock().get(key).copied().unwrap_or(0),
        }
    }

    /// Returns the [`FileCopy::key`] of each way in which the configuration reads the file `name`.
    pub fn keys_of_file(&self, name: &str) -> Vec<String> {
        let kinds = KINDS.map(kind_name);
        let keys = kinds.into_iter().chain([LIST, TICKETS]).map(|kind| key(kind, name));
        keys.filter(|key| self.file_hash(key) != 0).collect()
    }

    /// Returns copies of the files that `edit` changed, to send to other nodes. Call it after applying the
    /// edit. Returns nothing for an uncommitted change, such as `set ssl cert` before `commit ssl cert`.
    pub fn copies(&self, edit: &Edit) -> Vec<FileCopy> {
        let files = self.files().clone();
        let copy = match edit {
            Edit::New(..) | Edit::Set(..) | Edit::Abort(..) => None,
            Edit::Commit(kind, name) | Edit::Delete(kind, name) => self.copy(&files, *kind, name),
            Edit::Replace(name, _) => self.copy(&files, Kind::Certificate, name),
            // `add ssl crt-list` and `del ssl crt-list`.
            Edit::Enlist(list, payload) => self.copy_of_added_line(&files, list, payload),
            Edit::Strike(list, target) => {
                self.copy_of_lines(&files, list, super::show::split_index(target).0)
            }
            // `set ssl ocsp-response`.
            Edit::Vouch(response) => return self.copies_with_ocsp_response(response),
            Edit::AllowJwt(name, is_allowed) => {
                Some(FileCopy { name: name.clone(), base: 0, content: Content::AllowsJwt(*is_allowed) })
            }
            Edit::Ticket(name, _) => self.copy_of_ticket_keys(name),
        };
        match copy {
            Some(copy) => vec![copy],
            None => Vec::new(),
        }
    }

    /// Returns `copy` in a form that lb 0.8 can read, which replicates a crt-list as a whole.
    pub fn for_older_node(&self, copy: FileCopy) -> FileCopy {
        if !matches!(copy.content, Content::Lines { .. }) {
            return copy;
        }
        let files = self.files().clone();
        self.copy_of_list(&files, &copy.name).unwrap_or(copy)
    }

    /// Returns copies of the certificates that staple `response`.
    fn copies_with_ocsp_response(&self, response: &[u8]) -> Vec<FileCopy> {
        let files = self.files().clone();
        let mut copies = Vec::new();
        for (name, stored) in &files.certificates {
            if let Some(pair) = stored.pair()
                && pair.ocsp().is_some_and(|ocsp| ocsp.as_slice() == response)
                && let Some(copy) = self.copy(&files, Kind::Certificate, name)
            {
                copies.push(copy);
            }
        }
        copies
    }

    pub(super) fn remember_loaded(&self) {
        let tickets = self.tickets.lock().clone();
        let copies = tickets.iter().filter_map(|keys| self.copy_of_ticket_keys(&keys.file)).collect();
        self.loaded.get_or_init(|| (self.files().clone(), copies));
    }

    /// Returns what the configuration has loaded from the disk for a [`FileCopy::key`].
    pub fn loaded_copy(&self, key: &str) -> Option<FileCopy> {
        if self.file_hash(key) == 0 {
            return None;
        }
        let (files, tickets) = self.loaded.get()?;
        tickets.iter().find(|copy| copy.key() == key).cloned().or_else(|| self.copy_by_key(files, key))
    }

    /// Returns the certificates from ACME, each with the start of its validity in seconds since the Unix epoch.
    pub fn acme_copies(&self) -> Vec<(FileCopy, i64)> {
        let files = self.files().clone();
        let dated = files.certificates.iter().filter_map(|(name, stored)| {
            let pair = stored.pair().filter(|pair| pair.parts.provenance.is_some())?;
            Some((
                self.copy(&files, Kind::Certificate, name)?,
                pair::unix_time(pair.certificate.not_before())?,
            ))
        });
        dated.filter(|(copy, _)| copy.base == 0).collect()
    }

    /// Returns whether `copy` is what the store has.
    pub fn holds(&self, copy: &FileCopy) -> bool {
        let files = self.files().clone();
        let own = match &copy.content {
            Content::AllowsJwt(is_allowed) => return self.allows_jwt(&copy.name) == *is_allowed,
            Content::Tickets(_) => self.copy_of_ticket_keys(&copy.name),
            _ => self.copy_by_key(&files, &copy.key()),
        };
        own.is_some_and(|own| own.content == copy.content)
    }

    fn copy_by_key(&self, files: &Files, key: &str) -> Option<FileCopy> {
        if let Some(LinesName { certificate, list }) = LinesName::parse(key) {
            return self.copy_of_lines(files, list, certificate);
        }
        let (word, name) = key.split_once(' ')?;
        if word == LIST {
            return self.copy_of_list(files, name);
        }
        self.copy(files, KINDS.into_iter().find(|kind| kind_name(*kind) == word)?, name)
    }

    fn copy(&self, files: &Files, kind: Kind, name: &str) -> Option<FileCopy> {
        let content = match kind {
            Kind::Certificate => match files.certificates.get(name) {
                Some(StoredCertificate::Valid(pair)) => {
                    let text = pair.parts.text().ok()?;
                    let mut companions = pair.parts.companion_files();
                    companions.retain(|(extension, _)| extension != "ocsp");
                    if let Some(ocsp) = pair.ocsp() {
                        companions.push(("ocsp".to_owned(), ocsp.to_vec()));
                    }
                    Content::Certificate(Secret(text), companions)
                }
                Some(StoredCertificate::WithoutKey(parts)) => {
                    Content::Certificate(Secret(parts.text().ok()?), parts.companion_files())
                }
                Some(_) => return None,
                None => Content::Gone(kind),
            },
            Kind::Authorities => match files.ca_files.get(name) {
                Some(file) => {
                    let certificates = file.certificates.iter().map(|certificate| pair::ca_pem(certificate));
                    let crls = file.crls.iter().map(|list| list.to_pem());
                    Content::Authorities(pem(certificates.chain(crls))?)
                }
                None => Content::Gone(kind),
            },
            Kind::Revoked => match files.crls.get(name) {
                Some(crls) => Content::Revoked(pem(crls.iter().map(|crl| crl.to_pem()))?),
                None => Content::Gone(kind),
            },
        };

        let base = self.file_hash(&key(kind_name(kind), name));
        Some(FileCopy { name: name.to_owned(), base, content })
    }

    fn copy_of_list(&self, files: &Files, name: &str) -> Option<FileCopy> {
        let list = files.lists.get(name)?;
        let lines = list.items.iter().map(|item| (item.line, item.text())).collect();
        let base = self.file_hash(&key(LIST, name));
        Some(FileCopy { name: name.to_owned(), base, content: Content::List(lines, list.last_line) })
    }

    fn copy_of_ticket_keys(&self, name: &str) -> Option<FileCopy> {
        let (_, keys) = self.find_ticket_keys(name)?;
        let base = self.file_hash(&key(TICKETS, &keys.file));
        let texts = keys.texts().map(Secret).to_vec();
        Some(FileCopy { name: keys.file.clone(), base, content: Content::Tickets(texts) })
    }

    /// Applies a copy of a TLS file received from another node. Returns `false` if the copy is ignored.
    ///
    /// `is_new` is true for a change that was just made, and false for an earlier change that is being
    /// resent. A resent change is ignored if the two nodes have different files on disk. The local file is
    /// then assumed to be newer.
    ///
    /// # Errors
    /// Fails if the copy is incompatible with this node's configuration.
    pub fn apply_copy(&self, copy: &FileCopy, is_new: bool) -> Result<bool, String> {
        let local_hash = self.file_hash(&copy.key());
        if !is_new && local_hash != 0 && local_hash != copy.base {
            return Ok(false);
        }

        // Without a file on disk to compare, as with ACME, the validity periods of certificates decide.
        let keeps_newer = !is_new && local_hash == 0;
        self.apply_content(&copy.name, &copy.content, keeps_newer).map_err(|error| error.to_string())
    }

    /// Installs the content of the file `name`. Returns `false` if `keeps_newer` has preserved a local certificate.
    fn apply_content(&self, name: &str, content: &Content, keeps_newer: bool) -> Result<bool, CopyError> {
        match content {
            Content::Certificate(pem, companions) => {
                return self.apply_certificate(name, pem, companions, keeps_newer);
            }
            Content::Authorities(text) => {
                let parsed = CaFile::parse(text.as_bytes())?;
                let mut files = self.files().clone();
                files.ca_files.insert(name.into(), Arc::new(parsed));
                self.replace_files(files, Kind::Authorities, name)?;
            }
            Content::Revoked(text) => {
                let parsed = crl::parse(text.as_bytes())?;
                let mut files = self.files().clone();
                files.crls.insert(name.into(), Arc::new(parsed));
                self.replace_files(files, Kind::Revoked, name)?;
            }
            Content::List(lines, last_line_number) => self.apply_list(name, lines, *last_line_number)?,
            Content::Lines { certificate, lines } => self.apply_lines(name, certificate, lines)?,
            Content::Tickets(texts) => {
                let Some((_, keys)) = self.find_ticket_keys(name) else { return Ok(true) };
                if !keys.replace(texts.iter().map(|text| text.0.as_str())) {
                    return Err(CopyError::TicketKeySize(name.to_owned()));
                }
            }
            Content::AllowsJwt(is_allowed) => self.set_jwt(name, *is_allowed),
            Content::Gone(kind) => {
                if self.files().has(*kind, name) {
                    let apply = true; // not a dry run
                    self.delete(*kind, name, apply).map_err(CopyError::Delete)?;
                }
            }
        }
        Ok(true)
    }

    /// Installs a replicated certificate. With `keeps_newer`, returns `false` instead if the local one is newer.
    fn apply_certificate(
        &self,
        name: &str,
        pem: &Secret,
        companions: &[(String, Vec<u8>)],
        keeps_newer: bool,
    ) -> Result<bool, CopyError> {
        let mut files = self.files().clone();
        let current = files.pair(name);
        let mut draft = CertificateDraft::read(pem.0.as_bytes(), name)?;
        draft.files = current.map(|pair| pair.parts.files.clone()).unwrap_or_default();
        for (extension, content) in companions {
            let unreadable = || CopyError::Companion { name: name.to_owned(), extension: extension.clone() };
            let kind = CompanionFile::from_extension(extension).ok_or_else(unreadable)?;
            if !draft.add_companion(kind, content) {
                return Err(unreadable());
            }
        }

        let stored = if draft.lacks_key() && current.is_none() {
            StoredCertificate::WithoutKey(Arc::new(draft))
        } else {
            let (pair, _) = draft.finish(name)?;
            if keeps_newer && current.is_some_and(|current| current.supersedes(&pair)) {
                return Ok(false);
            }
            StoredCertificate::Valid(Arc::new(pair))
        };
        files.certificates.insert(name.into(), stored);
        self.replace_files(files, Kind::Certificate, name)?;
        Ok(true)
    }

    fn apply_list(
        &self,
        path: &str,
        lines: &[(usize, String)],
        last_line_number: usize,
    ) -> Result<(), CopyError> {
        let mut files = self.files().clone();
        // Ignore a crt-list that this node's configuration does not load: the runtime API cannot
        // create one, so nothing here can use it.
        let Some(current) = files.lists.get(path).cloned() else { return Ok(()) };

        let mut items = Vec::with_capacity(lines.len());
        for (number, text) in lines {
            let entry = CrtListEntry::read(text, *number)?.unwrap_or_default();
            self.register_copied_entry(&entry, &current, &files)?;
            items.push(entry);
        }

        let list = CrtList {
            is_directory: current.is_directory,
            last_line: last_line_number,
            items: items.into_iter().collect(),
        };
        files.lists.insert(path.into(), Arc::new(list));
        // `true` applies the change instead of performing a dry run.
        self.update_list_users(files, path, &ListChange::Replaced, true)?;

        // Stop the OCSP updates of the certificates that were in the old list and are now unused.
        for entry in
            current.items.iter().filter(|entry| self.use_count(Kind::Certificate, &entry.certificate) == 0)
        {
            self.updates.forget(&entry.certificate);
        }
        self.schedule_ocsp_updates();
        Ok(())
    }

    /// Checks that this node has the certificate of another node's `entry` in `list`, and records its `ocsp-update`.
    pub(super) fn register_copied_entry(
        &self,
        entry: &CrtListEntry,
        list: &CrtList,
        files: &Files,
    ) -> Result<(), CopyError> {
        let name = &entry.certificate;
        let Some(pair) = files.pair(name) else { return Err(CopyError::MissingCertificate(name.clone())) };

        let register = || {
            self.updates.register(
                name,
                entry.ocsp_update(),
                self.defaults.updates_ocsp,
                list.update_precedence(),
            )
        };
        // A conflict means that this node has missed the removal of an earlier entry for the certificate.
        if register().is_err() {
            self.updates.forget(name);
            register()?;
        }
        if self.updates.is_enabled(name) {
            pair.enable_stapling();
        }
        Ok(())
    }

    /// Sets the cluster-wide secrets from which session ticket keys are derived. They apply to `bind` lines
    /// without `tls-ticket-keys`.
    pub fn seed(&self, seeds: &Seeds) {
        self.derived_ticket_keys.seed(seeds);
    }
}

fn pem(parts: impl Iterator<Item = Result<Vec<u8>, ErrorStack>>) -> Option<String> {
    let parts: Result<Vec<_>, _> = parts.collect();
    String::from_utf8(parts.ok()?.concat()).ok()
}
