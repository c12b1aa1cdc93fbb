//! Runtime changes to crt-lists (management guide 9.3 "add ssl crt-list", "del ssl crt-list").

use super::super::endpoint::{BindLine, Endpoint};
use super::super::list::CrtListEntry;
use super::super::table::CertificateTable;
use super::edit::{EditResult, Kind};
use super::{Store, StoredCertificate};
use crate::updates::Updates;
use std::sync::Arc;

impl Store {
    /// Adds a line to a crt-list. An error consists of a message prefix and the reason.
    pub(super) fn add_to_list(
        &self,
        path: &str,
        text: &str,
        apply: bool,
    ) -> Result<String, (String, String)> {
        let refuse = |why: String| ("Can't edit the crt-list: ".to_owned(), why);
        let mut files = self.files().clone();
        let path = path.trim_end_matches('/');
        let list = files.lists.get(path).cloned();
        let mut list = list.ok_or_else(|| refuse(format!("crt-list '{path}' does not exist!")))?;
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        let line = lines.next().unwrap_or_default();
        if lines.next().is_some() {
            return Err(refuse("only one line of payload is supported!".into()));
        }
        let item = CrtListEntry::read(line, list.lines + 1)
            .map_err(|why| refuse(format!("parsing [CLI:1]: {why}")))?;
        let mut item = item.ok_or_else(|| {
            refuse("'add ssl crtlist' should contain the certificate name in the payload".into())
        })?;
        if !files.certificates.contains_key(item.certificate.as_str()) {
            // As in configuration files, the name may be relative to `crt-base`.
            item.certificate = self.defaults.certificate_path(&item.certificate);
        }
        let name = item.certificate.clone();
        match files.certificates.get(name.as_str()) {
            None => return Err(refuse(format!("certificate '{name}' does not exist!"))),
            Some(StoredCertificate::Valid(_)) => {}
            Some(_) => return Err(refuse(format!("certificate '{name}' is empty!"))),
        }
        if let Some((option, _)) = item.options.iter().find(|_| !item.files().is_empty()) {
            return Err(refuse(format!(
                "'{name}' is already instantiated with incompatible parameters: '{option}'"
            )));
        }
        for (option, file) in
            item.options.iter().filter(|(name, _)| matches!(*name, "ca-file" | "ca-verify-file" | "crl-file"))
        {
            let path = self.defaults.ca_path(file);
            let kind = if *option == "crl-file" { Kind::Revoked } else { Kind::Authorities };
            if !files.has(kind, &path) {
                return Err(refuse(format!("'{option}' : unable to load {path}")));
            }
        }
        if list.is_directory && list.items.iter().any(|listed| listed.certificate == name) {
            return Err(refuse("file already exists in this directory!".into()));
        }
        if list.is_directory && !(item.options.is_empty() && item.names.is_empty()) {
            let why =
                "this is a directory, SSL configuration, crt-store keywords and filters are not allowed";
            return Err(refuse(why.into()));
        }
        // A cluster replicates this setting with the certificate, so a list entry must not change it.
        let mut notice = if item.allows_jwt() && !self.allows_jwt(&name) {
            format!("'jwt on' has no effect here; run 'add ssl jwt {name}'.\n")
        } else {
            String::new()
        };
        // The runtime API responds with the text of the dry run.
        let register = if apply { Updates::register } else { Updates::check };
        let warning = register(
            &self.updates,
            &name,
            item.ocsp_update(),
            self.defaults.updates_ocsp,
            list.update_precedence(),
        );
        notice.extend(warning.map_err(refuse)?.map(|text| text + "\n"));
        let changed = Arc::make_mut(&mut list);
        changed.lines += 1;
        changed.items.push(item);
        files.lists.insert(path.into(), list);
        let uses = self.endpoints().iter().filter(|endpoint| endpoint.line.has_list(path)).count();
        let begun = format!("Inserting certificate '{name}' in crt-list '{path}'{}\n", ".".repeat(uses));
        let done = self.rebuild_list_users(files, path, apply);
        done.map_err(|why| (begun.clone(), format!("{why}\nFailed!")))?;
        if apply {
            self.plan_updates();
        }
        Ok(begun + &notice + "Success!")
    }

    pub(super) fn remove_from_list(&self, path: &str, word: &str, apply: bool) -> EditResult {
        let mut files = self.files().clone();
        let path = path.trim_end_matches('/');
        let numbered =
            word.rsplit_once(':').and_then(|(name, line)| Some((name, line.parse::<usize>().ok()?)));
        let (name, wanted) = numbered.map_or((word, None), |(name, line)| (name, Some(line)));
        let list = files.lists.get(path).cloned();
        let mut list = list.ok_or_else(|| format!("crt-list '{path}' does not exist!"))?;
        match files.certificates.get(name) {
            None => return Err(format!("certificate '{name}' does not exist!")),
            Some(StoredCertificate::Valid(_)) => {}
            Some(_) => return Err(format!("certificate '{name}' is empty!")),
        }
        let of_name = list.items.iter().filter(|item| item.certificate == name);
        let lines: Vec<usize> = of_name.map(|item| item.line).collect();
        let all = || lines.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        let line = match (lines.as_slice(), wanted) {
            ([], _) => return Err(format!("certificate '{name}' can't be found in crt-list '{path}'!")),
            (lines, Some(wanted)) if lines.contains(&wanted) => wanted,
            (_, Some(_)) => {
                return Err(format!(
                    "found a certificate '{name}' but the line number is incorrect, please specify a correct line number \
                     preceded by colons ({})!",
                    all()
                ));
            }
            ([only], None) => *only,
            (_, None) => {
                return Err(format!(
                    "found the certificate '{name}' in several entries, please specify a line number preceded by colons ({})!",
                    all()
                ));
            }
        };
        let shows_it_first = |table: &CertificateTable| {
            table
                .certificates
                .iter()
                .any(|shown| shown.is_first && &*shown.name == name && shown.line == Some(line))
        };
        let defaults = self.endpoints();
        let is_strict = |line: &BindLine| line.settings.strict.unwrap_or_default();
        let shows_it = |one: &&Arc<Endpoint>| {
            one.line.has_list(path) && !is_strict(&one.line) && shows_it_first(&one.table())
        };
        let mut defaults = defaults.iter().filter(shows_it).peekable();
        if defaults.peek().is_some() {
            let places: String = defaults.map(|one| format!("\t- {}\n", one.line.place)).collect();
            return Err(format!(
                "certificate '{name}' cannot be deleted, it is used as default certificate by the following frontends:\n{}",
                places.trim_end_matches('\n')
            ));
        }
        Arc::make_mut(&mut list).items.retain(|item| item.certificate != name || item.line != line);
        files.lists.insert(path.into(), list);
        self.rebuild_list_users(files, path, apply)?;
        if apply && self.uses(Kind::Certificate, name) == 0 {
            self.updates.forget(name);
        }
        Ok(format!("Entry '{name}' deleted in crtlist '{path}'!"))
    }
}
