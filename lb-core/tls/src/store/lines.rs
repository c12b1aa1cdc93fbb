//! The lines that a crt-list has for one certificate. A command or an edit writes them together, and no others.

use super::replication::{Content, CopyError, FileCopy};
use super::{Files, Store};
use crate::list::{CrtList, CrtListEntry, ListChange};
use lb_wire::change::tls::Kind;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// Hashes the texts of `lines`. Their places do not count, because an edit of other lines moves them.
pub(super) fn hash(lines: &[(usize, String)]) -> u64 {
    let mut hasher = Xxh3::new();
    for (_, text) in lines {
        hasher.update(text.as_bytes());
        hasher.update(b"\n");
    }
    hasher.digest()
}

fn entries_of(list: &CrtList, certificate: &str) -> Vec<CrtListEntry> {
    list.items.keys_of(certificate).iter().filter_map(|key| list.items.get(*key)).cloned().collect()
}

/// Returns the entries of `certificate` in `list`, as in [`Content::Lines`]. `loaded` is the list without any command.
fn lines_of(list: &CrtList, loaded: &CrtList, certificate: &str) -> Vec<(usize, String)> {
    let entries = entries_of(list, certificate);
    entries.iter().map(|entry| (entry.line.saturating_sub(loaded.last_line), entry.text())).collect()
}

/// Reverses [`lines_of`].
fn read_lines(
    lines: &[(usize, String)],
    loaded: &CrtList,
    certificate: &str,
) -> Result<Vec<CrtListEntry>, CopyError> {
    let mut in_file = entries_of(loaded, certificate);
    let mut entries = Vec::new();
    for (place, text) in lines {
        match in_file.iter().position(|entry| *place == 0 && entry.text() == *text) {
            Some(index) => entries.push(in_file.remove(index)),
            None => entries.extend(CrtListEntry::read(text, loaded.last_line.saturating_add(*place))?),
        }
    }
    Ok(entries)
}

/// Gives `certificate` the entries `wanted` in `list`. Appending one or removing some leaves the others' keys as they are.
fn replace_entries(
    list: &mut CrtList,
    loaded: &CrtList,
    certificate: &str,
    wanted: &[CrtListEntry],
) -> ListChange {
    let current = entries_of(list, certificate);
    if let Some((last, earlier)) = wanted.split_last()
        && earlier == current.as_slice()
        && last.line > list.last_line
    {
        list.last_line = last.line;
        return ListChange::Appended(list.items.push(last.clone()));
    }
    if wanted.iter().all(|entry| current.contains(entry)) {
        let mut keys = list.items.keys_of(certificate).to_vec();
        keys.retain(|key| list.items.get(*key).is_some_and(|entry| !wanted.contains(entry)));
        for key in &keys {
            list.items.remove(*key);
        }
        return ListChange::Removed(keys);
    }

    let others = list.items.iter().filter(|entry| entry.certificate != certificate);
    let mut entries: Vec<CrtListEntry> = others.chain(wanted).cloned().collect();
    // The files of a directory or a bundle share one number, and so do the lines that two nodes add at the same time.
    entries.sort_by_cached_key(|entry| {
        let in_file = loaded.items.keys_of(&entry.certificate).first().copied();
        (entry.line, in_file.unwrap_or(usize::MAX), entry.certificate.clone())
    });
    list.last_line = wanted.iter().map(|entry| entry.line).fold(list.last_line, usize::max);
    list.items = entries.into_iter().collect();
    ListChange::Replaced
}

impl Store {
    fn loaded_list(&self, path: &str) -> Option<&CrtList> {
        let (files, _) = self.loaded.get()?;
        files.lists.get(path).map(Arc::as_ref)
    }

    /// Hashes the lines that the file `path` has for `certificate`. Returns 0 if the configuration has no such crt-list.
    pub(super) fn hash_of_loaded_lines(&self, path: &str, certificate: &str) -> u64 {
        self.loaded_list(path).map_or(0, |loaded| hash(&lines_of(loaded, loaded, certificate)))
    }

    pub(super) fn copy_of_lines(&self, files: &Files, path: &str, certificate: &str) -> Option<FileCopy> {
        let path = path.trim_end_matches('/');
        let lines = lines_of(files.lists.get(path)?, self.loaded_list(path)?, certificate);
        Some(FileCopy {
            name: path.to_owned(),
            base: self.hash_of_loaded_lines(path, certificate),
            content: Content::Lines { certificate: certificate.to_owned(), lines },
        })
    }

    /// Like [`Self::copy_of_lines`], for the certificate that the `payload` of `add ssl crt-list` names.
    pub(super) fn copy_of_added_line(&self, files: &Files, path: &str, payload: &str) -> Option<FileCopy> {
        let entry = payload.lines().find_map(|line| CrtListEntry::read(line, 0).ok().flatten())?;
        let mut certificate = entry.certificate;
        if !files.certificates.contains_key(certificate.as_str()) {
            certificate = self.defaults.certificate_path(&certificate);
        }
        self.copy_of_lines(files, path, &certificate)
    }

    /// Replaces the lines for `certificate` in the crt-list `path`, unless the configuration has no such list.
    pub(super) fn apply_lines(
        &self,
        path: &str,
        certificate: &str,
        lines: &[(usize, String)],
    ) -> Result<(), CopyError> {
        let mut files = self.files().clone();
        let Some(loaded) = self.loaded_list(path) else { return Ok(()) };
        let Some(mut list) = files.lists.get(path).cloned() else { return Ok(()) };
        let wanted = read_lines(lines, loaded, certificate)?;
        if wanted == entries_of(&list, certificate) {
            return Ok(());
        }
        for entry in &wanted {
            self.register_copied_entry(entry, &list, &files)?;
        }

        let change = replace_entries(Arc::make_mut(&mut list), loaded, certificate, &wanted);
        files.lists.insert(path.into(), list);
        // `true` applies the change instead of performing a dry run.
        self.update_list_users(files, path, &change, true)?;
        if self.use_count(Kind::Certificate, certificate) == 0 {
            self.updates.forget(certificate);
        }
        self.schedule_ocsp_update(certificate);
        Ok(())
    }
}
