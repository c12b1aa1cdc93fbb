//! Runtime API changes to the TLS store (management guide 9.3, "set ssl cert" and related
//! commands).
//!
//! An edit is first validated and then applied by the same code, so its response is known before
//! anything changes.

use super::super::ocsp;
use super::super::pair::{self, Draft, Pair, Part};
use super::{Drafts, Files, Known, Store, lock};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use openssl::ocsp::OcspResponse;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// Text that may contain a private key. Its `Debug` output shows only the length.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({} bytes)", self.0.len())
    }
}

/// Kinds of TLS files that the runtime API updates through transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// Certificates with their keys.
    Certificate,
    /// CA certificates.
    Authorities,
    /// Certificate revocation lists.
    Revoked,
}

/// A runtime change to the TLS store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Creates an empty entry (`new ssl ...`).
    New(Kind, String),
    /// Stages new content until it is committed. If the flag is set, appends to the existing
    /// content.
    Set(Kind, String, Secret, bool),
    /// Commits the staged content.
    Commit(Kind, String),
    /// Discards the staged content.
    Abort(Kind, String),
    /// Deletes an unused file from the store.
    Delete(Kind, String),
    /// Adds a line to a crt-list (`add ssl crt-list`).
    Enlist(String, String),
    /// Removes a certificate, given as `NAME` or `NAME:LINE`, from a crt-list (`del ssl crt-list`).
    Strike(String, String),
    /// Replaces a certificate, its chain and its key immediately, without a transaction.
    Replace(String, Secret),
    /// Installs a DER-encoded OCSP response for the certificate it covers.
    Vouch(Vec<u8>),
    /// Rotates in a new session ticket key for a key file, given by name or as `#ID`.
    Ticket(String, Secret),
}

impl Kind {
    /// Returns the kind's name as used in most messages.
    fn title(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Authorities => "CA file",
            Self::Revoked => "CRL file",
        }
    }

    fn not_there(self, name: &str) -> String {
        format!(
            "Can't replace a {} which is not referenced by the configuration!\nCan't update {name}!",
            self.title()
        )
    }
}

pub(super) type Said = Result<String, String>;

impl Store {
    /// Applies an edit and returns the response text. With `really` unset, performs a dry run.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the edit cannot be applied.
    pub fn edit(&self, edit: &Edit, really: bool) -> Said {
        match edit {
            Edit::New(kind, name) => self.create(*kind, name, really),
            Edit::Set(Kind::Certificate, name, text, _) => self.set_certificate(name, &text.0, really),
            Edit::Set(kind, name, text, adds) => self.set_others(*kind, name, &text.0, (*adds, really)),
            Edit::Commit(kind, name) => {
                self.commit(*kind, name, really).map_err(|why| format!("{why}\nCan't commit {name}!"))
            }
            Edit::Abort(kind, name) => self.abort(*kind, name, really),
            Edit::Delete(kind, name) => self.delete(*kind, name, really),
            Edit::Enlist(list, line) => {
                self.enlist(list, line, really).map_err(|(start, why)| format!("{start}{why}"))
            }
            Edit::Strike(list, certificate) => {
                self.strike(list, certificate, really).map_err(|why| format!("Can't delete the entry: {why}"))
            }
            Edit::Replace(name, text) => self.replace(name, &text.0, really),
            Edit::Vouch(response) => self.vouch(response, really),
            Edit::Ticket(name, key) => self.turn_ticket_keys(name, &key.0, really),
        }
    }

    fn create(&self, kind: Kind, name: &str, really: bool) -> Said {
        let mut files = self.files();
        let name: Arc<str> = name.into();
        if files.has(kind, &name) {
            let title = if kind == Kind::Certificate { "Certificate" } else { kind.title() };
            return Err(format!("{title} '{name}' already exists!"));
        }
        let said = match kind {
            Kind::Certificate => format!("New empty certificate store '{name}'!"),
            _ => format!("New {} created '{name}'!", kind.title()),
        };
        if really {
            match kind {
                Kind::Certificate => drop(files.certificates.insert(name, Known::Empty)),
                Kind::Authorities => drop(files.authorities.insert(name, Arc::default())),
                Kind::Revoked => drop(files.revoked.insert(name, Arc::default())),
            }
        }
        Ok(said)
    }

    /// Splits `name` into a known certificate and an optional companion file extension.
    fn part_of(&self, name: &str) -> Option<(String, Option<Part>)> {
        let files = self.files();
        if files.certificates.contains_key(name) {
            return Some((name.to_owned(), None));
        }
        let (stem, end) = name.rsplit_once('.')?;
        let part = Part::ALL.iter().find(|(known, _)| *known == end).map(|(_, part)| *part)?;
        let with_end = format!("{stem}.crt");
        let known = |name: &str| files.certificates.contains_key(name).then(|| name.to_owned());
        let found = known(stem).or_else(|| known(&with_end).filter(|_| self.defaults.drops_end))?;
        Some((found, Some(part)))
    }

    fn set_certificate(&self, word: &str, text: &str, really: bool) -> Said {
        let failed = |why: &str| format!("{why}\nCan't update {word}!");
        let mut drafts = lock(&self.drafts);
        let ongoing = drafts.certificate.as_ref().map(|(name, _)| name.clone());
        let found = self.part_of(word);
        if let Some(ongoing) = &ongoing
            && found.as_ref().is_none_or(|(name, _)| name != ongoing)
        {
            return Err(failed(&other(ongoing, word)));
        }
        let (name, part) = found.ok_or_else(|| Kind::Certificate.not_there(word))?;
        let mut draft = match &drafts.certificate {
            Some((_, draft)) => draft.clone(),
            None => self.files().pair(&name).map(|pair| pair.parts.clone()).unwrap_or_default(),
        };
        match part {
            None => {
                let read = Draft::read(text.as_bytes(), &name);
                let read = read.map_err(|why| failed(&format!("{why}\nCan't load the payload")))?;
                draft = Draft { files: draft.files, ..read };
            }
            Some(part) => {
                let content = match part {
                    Part::Ocsp => decode(text),
                    _ => Some(text.as_bytes().to_vec()),
                };
                if !content.is_some_and(|content| draft.take(part, &content)) {
                    return Err(failed("Can't load the payload"));
                }
            }
        }
        if really {
            drafts.certificate = Some((name.clone(), draft));
        }
        let done = if ongoing.is_some() { "updated" } else { "created" };
        Ok(format!("Transaction {done} for certificate {name}!"))
    }

    fn set_others(&self, kind: Kind, name: &str, text: &str, (adds, really): (bool, bool)) -> Said {
        let failed = |why: &str| format!("{why}\nCan't update {name}!");
        let mut drafts = lock(&self.drafts);
        let ongoing = drafts.name(kind).map(str::to_owned);
        if let Some(ongoing) = ongoing.as_ref().filter(|ongoing| *ongoing != name) {
            return Err(failed(&other(ongoing, name)));
        }
        let files = self.files();
        if !files.has(kind, name) {
            return Err(kind.not_there(name));
        }
        let invalid = || failed("Invalid payload");
        if kind == Kind::Authorities {
            let read = pair::certificates(text.as_bytes()).ok().filter(|read| !read.is_empty());
            let read = read.ok_or_else(invalid)?;
            let before = match &drafts.authorities {
                _ if !adds => Vec::new(),
                Some((_, draft)) => draft.clone(),
                None => files.authorities.get(name).map(|known| known.to_vec()).unwrap_or_default(),
            };
            if really {
                drafts.authorities = Some((name.to_owned(), [before, read].concat()));
            }
        } else {
            let read = super::super::authorities::lists(text.as_bytes()).ok_or_else(invalid)?;
            if really {
                drafts.revoked = Some((name.to_owned(), Arc::new(read)));
            }
        }
        let done = if ongoing.is_some() { "updated" } else { "created" };
        let title = if kind == Kind::Authorities { "CA" } else { "CRL" };
        Ok(format!("transaction {done} for {title} {name}!"))
    }

    fn commit(&self, kind: Kind, name: &str, really: bool) -> Said {
        let mut drafts = lock(&self.drafts);
        match drafts.name(kind) {
            None => return Err("No ongoing transaction! !".into()),
            Some(ongoing) if ongoing != name => return Err(other(ongoing, name)),
            Some(_) => {}
        }
        let mut files = self.files().clone();
        let mut remark = None;
        let path: Arc<str> = name.into();
        match kind {
            Kind::Certificate => {
                let draft = drafts.certificate.as_ref().map(|(_, draft)| draft.clone()).unwrap_or_default();
                if draft.certificate.is_none() || draft.key.is_none() {
                    return Err(
                        "The transaction must contain at least a certificate and a private key!".into()
                    );
                }
                let (pair, said) = draft.finish(name)?;
                remark = said;
                if self.updates.wants(name) {
                    pair.await_response();
                }
                files.certificates.insert(path, Known::Good(Arc::new(pair)));
            }
            Kind::Authorities => {
                let draft = drafts.authorities.as_ref().map(|(_, draft)| draft.clone());
                files.authorities.insert(path, Arc::new(draft.unwrap_or_default()));
            }
            Kind::Revoked => {
                let draft = drafts.revoked.as_ref().map(|(_, draft)| Arc::clone(draft));
                files.revoked.insert(path, draft.unwrap_or_default());
            }
        }
        let uses = self.uses(kind, name);
        let remark = remark.map(|remark| format!("{remark}\n")).unwrap_or_default();
        let said = format!("Committing {name}{}\n{remark}Success!", ".".repeat(uses));
        if really {
            self.renew(files, kind, name)?;
            drafts.end(kind);
            self.plan_updates();
        }
        Ok(said)
    }

    fn replace(&self, name: &str, text: &str, really: bool) -> Said {
        let mut files = self.files().clone();
        let before = files.pair(name).map(|pair| pair.parts.files.clone());
        let draft = Draft { files: before.unwrap_or_default(), ..Draft::read(text.as_bytes(), name)? };
        let (pair, _) = draft.finish(name)?;
        files.certificates.insert(name.into(), Known::Good(Arc::new(pair)));
        if really {
            self.renew(files, Kind::Certificate, name)?;
        }
        Ok(String::new())
    }

    fn abort(&self, kind: Kind, name: &str, really: bool) -> Said {
        let mut drafts = lock(&self.drafts);
        match drafts.name(kind) {
            None => return Err("No ongoing transaction!".into()),
            Some(ongoing) if ongoing != name => {
                return Err(format!(
                    "The ongoing transaction is about '{ongoing}' but you are trying to abort a transaction for '{name}'"
                ));
            }
            Some(_) => {}
        }
        if really {
            drafts.end(kind);
        }
        Ok(format!("Transaction aborted for certificate '{name}'!"))
    }

    pub(super) fn delete(&self, kind: Kind, name: &str, really: bool) -> Said {
        let title = kind.title();
        let refuse = |why: &str| Err(format!("Can't remove the {title}: {title} '{name}' {why}!"));
        let is_used = self.uses(kind, name) > 0;
        let mut files = self.files();
        if !files.has(kind, name) {
            return refuse("doesn't exist");
        }
        let is_listed = |files: &Files| {
            files.lists.values().any(|list| list.items.iter().any(|item| item.certificate == name))
        };
        if is_used || kind == Kind::Certificate && is_listed(&files) {
            return refuse("in use, can't be deleted");
        }
        if really {
            match kind {
                Kind::Certificate => drop(files.certificates.remove(name)),
                Kind::Authorities => drop(files.authorities.remove(name)),
                Kind::Revoked => drop(files.revoked.remove(name)),
            }
        }
        let title = if kind == Kind::Certificate { "Certificate" } else { title };
        Ok(format!("{title} '{name}' deleted!"))
    }

    fn vouch(&self, response: &[u8], really: bool) -> Said {
        OcspResponse::from_der(response).map_err(|_| "Unable to parse OCSP response.")?;
        let mut why = "OCSP single response: Certificate ID does not match any certificate or issuer";
        let mut found = false;
        let files = self.files();
        for pair in files.certificates.values().filter_map(Known::pair) {
            let Some(id) = pair.ocsp_id.get().and_then(|_| pair.identity()) else { continue };
            match ocsp::check(response, &id) {
                Ok(()) => {
                    found = true;
                    if really {
                        pair.set_ocsp(response.to_vec());
                    }
                }
                Err(reason) if reason.contains("does not match") => {}
                Err(reason) => why = reason,
            }
        }
        if found {
            Ok("OCSP Response updated!".into())
        } else {
            Err(format!("{}.", why.trim_end_matches('.')))
        }
    }
}

impl Files {
    pub(super) fn has(&self, kind: Kind, name: &str) -> bool {
        match kind {
            Kind::Certificate => self.certificates.contains_key(name),
            Kind::Authorities => self.authorities.contains_key(name),
            Kind::Revoked => self.revoked.contains_key(name),
        }
    }

    pub(super) fn pair(&self, name: &str) -> Option<&Arc<Pair>> {
        self.certificates.get(name)?.pair()
    }
}

impl Drafts {
    /// Returns the file name of the ongoing transaction of this kind.
    pub(super) fn name(&self, kind: Kind) -> Option<&str> {
        match kind {
            Kind::Certificate => self.certificate.as_ref().map(|(name, _)| name.as_str()),
            Kind::Authorities => self.authorities.as_ref().map(|(name, _)| name.as_str()),
            Kind::Revoked => self.revoked.as_ref().map(|(name, _)| name.as_str()),
        }
    }

    fn end(&mut self, kind: Kind) {
        match kind {
            Kind::Certificate => self.certificate = None,
            Kind::Authorities => self.authorities = None,
            Kind::Revoked => self.revoked = None,
        }
    }
}

fn other(ongoing: &str, name: &str) -> String {
    format!("The ongoing transaction is about '{ongoing}' but you are trying to set '{name}'")
}

/// Decodes base64, ignoring whitespace. Returns `None` if the result is empty.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    let text: String = text.split_whitespace().collect();
    STANDARD.decode(text).ok().filter(|bytes| !bytes.is_empty())
}
