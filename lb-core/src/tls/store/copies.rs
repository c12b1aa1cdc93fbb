//! What commands have changed, as the other nodes of a cluster are told of it. Private keys are among it, so that no log and no disk
//! ever has it.

use super::super::list::{Item, List};
use super::super::pair::{self, Draft, Part};
use super::super::tickets::Seeds;
use super::edit::{Edit, Kind, Secret};
use super::{Known, Store, lock};
use openssl::error::ErrorStack;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

/// A file as one node has it, for others that have one of that name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileCopy {
    /// The name by which lines and commands know it.
    pub name: String,
    /// What stands for the file itself on that node; 0: it has none. One that says something else by now is newer.
    pub base: u64,
    /// What it has.
    pub content: Content,
}

/// What a file has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A certificate with its chain and its key, and what goes with it by the end of its file's name.
    Certificate(Secret, Vec<(String, Vec<u8>)>),
    /// Authorities.
    Authorities(String),
    /// Lists of revoked certificates.
    Revoked(String),
    /// Lines of a list of certificates with their numbers, and how many it has had.
    List(Vec<(usize, String)>, usize),
    /// Keys of session tickets.
    Tickets(Vec<Secret>),
    /// Nothing: it was deleted.
    Gone(Kind),
}

/// Kinds of files, as the keys of copies name them.
const CERTIFICATE: &str = "certificate";
const LIST: &str = "list";
const TICKETS: &str = "tickets";

fn kind_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Certificate => CERTIFICATE,
        Kind::Authorities => "authorities",
        Kind::Revoked => "revoked",
    }
}

impl FileCopy {
    /// What it is a copy of: a later one takes its place.
    pub fn key(&self) -> String {
        let kind = match &self.content {
            Content::Certificate(..) => CERTIFICATE,
            Content::Authorities(_) => kind_name(Kind::Authorities),
            Content::Revoked(_) => kind_name(Kind::Revoked),
            Content::List(..) => LIST,
            Content::Tickets(_) => TICKETS,
            Content::Gone(kind) => kind_name(*kind),
        };
        key(kind, &self.name)
    }
}

fn key(kind: &str, name: &str) -> String {
    format!("{kind} {name}")
}

impl Store {
    /// Remembers what a file itself says, in DER.
    pub(super) fn read_from_file(&self, kind: Kind, name: &str, parts: impl Iterator<Item = Vec<u8>>) {
        let mut hash = Xxh3::new();
        parts.for_each(|part| hash.update(&part));
        lock(&self.origins).insert(key(kind_name(kind), name), hash.digest());
    }

    /// Reads keys of session tickets from another node.
    pub(super) fn read_tickets(&self, name: &str, text: &str) {
        lock(&self.origins).insert(key(TICKETS, name), xxh3_64(text.as_bytes()));
    }

    /// A certificate comes from an authority that lb asks: which one counts is said by how long it is good, and by no file.
    pub(super) fn is_in_no_file(&self, name: &str) {
        lock(&self.origins).remove(&key(CERTIFICATE, name));
    }

    /// Remembers what the file of a list says.
    pub(super) fn read_list(&self, name: &str, text: &str) {
        lock(&self.origins).insert(key(LIST, name), xxh3_64(text.as_bytes()));
    }

    fn origin(&self, key: &str) -> u64 {
        lock(&self.origins).get(key).copied().unwrap_or(0)
    }

    /// What an edit that was made has changed, for other nodes. Edits that only prepare others change nothing yet.
    pub fn copies(&self, edit: &Edit) -> Vec<FileCopy> {
        let all = match edit {
            Edit::New(..) | Edit::Set(..) | Edit::Abort(..) => Vec::new(),
            Edit::Commit(kind, name) | Edit::Delete(kind, name) => vec![self.copy(*kind, name)],
            Edit::Replace(name, _) => vec![self.copy(Kind::Certificate, name)],
            Edit::Enlist(list, _) | Edit::Strike(list, _) => {
                vec![self.copy_of_list(list.trim_end_matches('/'))]
            }
            Edit::Vouch(response) => {
                let files = self.files().clone();
                let pairs = files.certificates.iter().filter_map(|(name, known)| Some((name, known.pair()?)));
                let is_its = |ocsp: &Arc<Vec<u8>>| **ocsp == *response;
                let vouched = pairs.filter(|(_, pair)| pair.ocsp.load_full().as_ref().is_some_and(is_its));
                vouched.map(|(name, _)| self.copy(Kind::Certificate, name)).collect()
            }
            Edit::Ticket(name, _) => vec![self.copy_of_tickets(name)],
        };
        all.into_iter().flatten().collect()
    }

    fn copy(&self, kind: Kind, name: &str) -> Option<FileCopy> {
        let files = self.files();
        let content = match kind {
            Kind::Certificate => match files.certificates.get(name) {
                Some(Known::Good(pair)) => {
                    let text = pair.parts.text().ok()?;
                    let mut beside = pair.parts.beside();
                    beside.retain(|(end, _)| end != "ocsp");
                    beside.extend(pair.ocsp.load_full().map(|ocsp| ("ocsp".to_owned(), ocsp.to_vec())));
                    Content::Certificate(Secret(text), beside)
                }
                Some(_) => return None,
                None => Content::Gone(kind),
            },
            Kind::Authorities => match files.authorities.get(name) {
                Some(all) => Content::Authorities(pem(all.iter().map(|one| pair::authority_pem(one)))?),
                None => Content::Gone(kind),
            },
            Kind::Revoked => match files.revoked.get(name) {
                Some(all) => Content::Revoked(pem(all.iter().map(|one| one.to_pem()))?),
                None => Content::Gone(kind),
            },
        };
        let base = self.origin(&key(kind_name(kind), name));
        Some(FileCopy { name: name.to_owned(), base, content })
    }

    fn copy_of_list(&self, name: &str) -> Option<FileCopy> {
        let list = self.files().lists.get(name).cloned()?;
        let lines = list.items.iter().map(|item| (item.line, item.text())).collect();
        let base = self.origin(&key(LIST, name));
        Some(FileCopy { name: name.to_owned(), base, content: Content::List(lines, list.lines) })
    }

    fn copy_of_tickets(&self, name: &str) -> Option<FileCopy> {
        let (_, keys) = self.find_ticket_keys(name)?;
        let base = self.origin(&key(TICKETS, &keys.file));
        let texts = keys.texts().map(Secret).to_vec();
        Some(FileCopy { name: keys.file.clone(), base, content: Content::Tickets(texts) })
    }

    /// Has a file as another node has it; `is_new`: the change was made just now, and is not told again. False: this node's own
    /// file says otherwise by now.
    ///
    /// # Errors
    /// The copy does not fit what this node has: why.
    pub fn take(&self, copy: &FileCopy, is_new: bool) -> Result<bool, String> {
        let own = self.origin(&copy.key());
        if !is_new && own != 0 && own != copy.base {
            return Ok(false);
        }
        let name = copy.name.as_str();
        match &copy.content {
            Content::Certificate(text, beside) => {
                let mut files = self.files().clone();
                let known = files.pair(name).map(|pair| pair.parts.files.clone());
                let mut draft = Draft::read(text.0.as_bytes(), name)?;
                draft.files = known.unwrap_or_default();
                for (end, content) in beside {
                    let part = Part::ALL.iter().find(|(known, _)| known == end);
                    if !part.is_some_and(|(_, part)| draft.take(*part, content)) {
                        return Err(format!("'{name}.{end}' cannot be read"));
                    }
                }
                let (pair, _) = draft.finish(name)?;
                if !is_new && own == 0 && files.pair(name).is_some_and(|known| known.supersedes(&pair)) {
                    return Ok(false);
                }
                if self.updates.wants(name) {
                    pair.await_response();
                }
                files.certificates.insert(name.into(), Known::Good(Arc::new(pair)));
                self.renew(files, Kind::Certificate, name)?;
            }
            Content::Authorities(text) => {
                let read = pair::certificates(text.as_bytes()).map_err(|error| error.to_string())?;
                let mut files = self.files().clone();
                files.authorities.insert(name.into(), Arc::new(read));
                self.renew(files, Kind::Authorities, name)?;
            }
            Content::Revoked(text) => {
                let read = super::super::authorities::lists(text.as_bytes()).unwrap_or_default();
                let mut files = self.files().clone();
                files.revoked.insert(name.into(), Arc::new(read));
                self.renew(files, Kind::Revoked, name)?;
            }
            Content::List(lines, count) => self.take_list(name, lines, *count)?,
            Content::Tickets(texts) => {
                let keys = self.find_ticket_keys(name).map(|(_, keys)| keys);
                if let Some(keys) = keys
                    && !keys.replace(texts.iter().map(|text| text.0.as_str()))
                {
                    return Err(format!("keys of '{name}' have another size here"));
                }
            }
            Content::Gone(kind) => {
                if self.files().has(*kind, name) {
                    self.delete(*kind, name, true)?;
                }
            }
        }
        Ok(true)
    }

    fn take_list(&self, path: &str, lines: &[(usize, String)], count: usize) -> Result<(), String> {
        let mut files = self.files().clone();
        // Lists are not made by commands: who has none of that name has no line that shows it.
        let Some(known) = files.lists.get(path).cloned() else { return Ok(()) };
        let mut items = Vec::with_capacity(lines.len());
        for (number, text) in lines {
            let item = Item::read(text, *number)?.unwrap_or_default();
            if files.pair(&item.certificate).is_none() {
                return Err(format!("certificate '{}' is not there yet", item.certificate));
            }
            items.push(item);
        }
        let list = List { is_folder: known.is_folder, lines: count, items };
        files.lists.insert(path.into(), Arc::new(list));
        self.relist(files, path, true)
    }

    /// Has the keys of all lines without `tls-ticket-keys` made of these, as on other nodes that have them.
    pub fn seed(&self, seeds: &Seeds) {
        self.lines.seed(seeds);
    }
}

fn pem(parts: impl Iterator<Item = Result<Vec<u8>, ErrorStack>>) -> Option<String> {
    let parts: Result<Vec<_>, _> = parts.collect();
    String::from_utf8(parts.ok()?.concat()).ok()
}
