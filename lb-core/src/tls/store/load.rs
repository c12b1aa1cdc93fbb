//! Loads files into the TLS store.

use super::super::account::dummy;
use super::super::list::{self, Item, List};
use super::super::pair::{self, Draft, Part};
use super::super::settings::{Settings, below};
use super::super::{authorities, beside};
use super::{Kind, Known, Store};
use haproxy_cfg_parser::model::{CrtLoad, CrtStore};
use haproxy_cfg_parser::{Severity, World};
use std::path::Path;
use std::sync::Arc;

/// Result of resolving a `crt` argument.
pub(crate) enum Found {
    /// Certificates, by their names in the store.
    Certificates(Vec<String>),
    /// A directory, which is stored as a crt-list.
    List(String),
}

impl Store {
    /// Loads the files of a `load` line in a `crt-store` section. `is_used` returns whether an
    /// earlier line already uses a certificate name.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(super) fn load(
        &self,
        section: &CrtStore,
        line: &CrtLoad,
        is_used: impl Fn(&str) -> bool,
        world: &dyn World,
    ) -> Result<(), String> {
        let base = section.crt_base.as_ref().or(self.defaults.crt_base.as_ref());
        let file = below(base.map(String::as_str), &line.crt);
        let name = self.name_of(section, line);
        if is_used(&name) || self.files().certificates.contains_key(name.as_str()) {
            return Err(format!(
                "parsing [{}] : 'load' in section 'crt-store': store '{name}' was already defined.",
                line.place
            ));
        }
        let key_base = section.key_base.as_ref().or(self.defaults.key_base.as_ref());
        let mut named = Vec::new();
        let acme = line.options.iter().any(|(name, _)| *name == "acme");
        for (option, value) in &line.options {
            match (Part::ALL.iter().find(|(end, _)| end == option), *option, value.as_str()) {
                (Some((_, Part::Key)), ..) => {
                    named.push((Part::Key, below(key_base.map(String::as_str), value)));
                }
                (Some((_, part)), ..) => named.push((*part, below(base.map(String::as_str), value))),
                (None, "ocsp-update", said) => {
                    self.updates.want(&name, Some(said == "on"), self.defaults.updates_ocsp, true)?;
                }
                (None, "jwt", said) => {
                    if said == "on" {
                        self.lend_to_tokens(&name);
                    }
                }
                (None, "acme" | "domains" | "generate-dummy" | "keytype" | "bits" | "curves", _) if acme => {}
                (None, option, _) => return Err(format!("'{option}' is not supported by lb in 'load' yet.")),
            }
        }
        let said =
            |option| line.options.iter().find(|(name, _)| *name == option).map(|(_, value)| value.clone());
        if acme && said("generate-dummy").as_deref() != Some("off") && world.read(Path::new(&file)).is_err() {
            let draft = Draft::read(dummy()?.as_bytes(), &name)?;
            self.keep(&name, draft);
            self.is_in_no_file(&name);
            return Ok(());
        }
        let mut draft = pair::read_named(&file, &named, &self.defaults, world)?;
        // The runtime API shows the paths as written on the line.
        draft.files = pair::Files {
            certificate: Some(line.crt.clone()),
            key: said("key"),
            ocsp: said("ocsp"),
            issuer: said("issuer"),
            sctl: said("sctl"),
        };
        self.keep(&name, draft);
        if acme {
            self.is_in_no_file(&name);
        }
        Ok(())
    }

    /// Returns the paths of a `load` line's certificate and, if it has one, its separate key file.
    pub(crate) fn paths_of(&self, section: &CrtStore, line: &CrtLoad) -> (String, Option<String>) {
        let crt_base = section.crt_base.as_deref().or(self.defaults.crt_base.as_deref());
        let key_base = section.key_base.as_deref().or(self.defaults.key_base.as_deref());
        let key = line.options.iter().find(|(option, _)| *option == "key");
        (below(crt_base, &line.crt), key.map(|(_, path)| below(key_base, path)))
    }

    /// Returns the store name of a `load` line's certificate.
    pub(crate) fn name_of(&self, section: &CrtStore, line: &CrtLoad) -> String {
        let base = section.crt_base.as_ref().or(self.defaults.crt_base.as_ref());
        match &line.alias {
            Some(alias) => format!("@{}/{alias}", section.name),
            None if section.name.is_empty() => below(base.map(String::as_str), &line.crt),
            None => format!("@{}/{}", section.name, line.crt),
        }
    }

    /// Stores a certificate, or the error that makes it unusable.
    fn keep(&self, name: &str, draft: Draft) {
        let said = draft.certificate.iter().filter_map(|certificate| certificate.to_der().ok());
        self.read_from_file(Kind::Certificate, name, said);
        let known = match draft.finish(name) {
            Ok((pair, remark)) => {
                remark.into_iter().for_each(|text| self.remark(Severity::Warning, text));
                Known::Good(Arc::new(pair))
            }
            Err(why) => Known::Wrong(why),
        };
        self.files().certificates.insert(name.into(), known);
    }

    /// Resolves a `crt` argument, loading any files that are not in the store yet.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn find(&self, word: &str, world: &dyn World) -> Result<Found, String> {
        let path = self.defaults.certificate(word);
        if self.knows(&path)? {
            return Ok(Found::Certificates(vec![path]));
        }
        if world.is_dir(Path::new(&path)) {
            let folder = path.trim_end_matches('/');
            if !self.files().lists.contains_key(folder) {
                let files = beside::of_folder(folder, world)?;
                for file in &files {
                    self.read(file, world)?;
                }
                self.read_list(folder, &files.join("\n"));
                let items = files.into_iter().map(|certificate| Item { certificate, ..Item::default() });
                let list = List { is_folder: true, lines: 0, items: items.collect() };
                self.files().lists.insert(folder.into(), Arc::new(list));
            }
            return Ok(Found::List(folder.to_owned()));
        }
        let files = beside::kinds(&path, &self.defaults, world);
        files.iter().try_for_each(|file| self.read(file, world))?;
        Ok(Found::Certificates(files))
    }

    /// Returns whether the store has a certificate called `name`.
    ///
    /// # Errors
    /// Returns the stored error if that certificate is unusable.
    fn knows(&self, name: &str) -> Result<bool, String> {
        match self.files().certificates.get(name) {
            Some(Known::Wrong(why)) => Err(why.clone()),
            known => Ok(known.is_some()),
        }
    }

    fn read(&self, file: &str, world: &dyn World) -> Result<(), String> {
        if !self.knows(file)? {
            self.keep(file, pair::read(file, &self.defaults, world)?);
        }
        self.knows(file).map(drop)
    }

    /// Resolves the certificates of a crt-list entry, loading any that are not in the store yet.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn named(&self, item: &Item, world: &dyn World) -> Result<Vec<String>, String> {
        let files = item.files();
        if files.is_empty() {
            return Ok(match self.find(&item.certificate, world)? {
                Found::Certificates(names) => names,
                Found::List(folder) => {
                    let list = self.files().lists.get(folder.as_str()).cloned().unwrap_or_default();
                    list.items.iter().map(|one| one.certificate.clone()).collect()
                }
            });
        }
        let name = self.defaults.certificate(&item.certificate);
        if !self.knows(&name)? {
            self.keep(&name, pair::read_named(&name, &files, &self.defaults, world)?);
            self.knows(&name)?;
        }
        Ok(vec![name])
    }

    /// Loads a crt-list and its certificates.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub(crate) fn list(&self, path: &str, world: &dyn World) -> Result<(), String> {
        if self.files().lists.contains_key(path) {
            return Ok(());
        }
        let text = world
            .read(Path::new(path))
            .map_err(|error| format!("cannot open file '{path}' : {}", pair::reason(&error)))?;
        let text = String::from_utf8_lossy(&text);
        let read = list::read(&text).map_err(|(line, why)| format!("parsing [{path}:{line}]: {why}"))?;
        self.read_list(path, &text);
        let mut items = Vec::new();
        for item in read {
            let names = self.named(&item, world)?;
            for name in &names {
                self.updates.want(name, item.updates(), self.defaults.updates_ocsp, false)?;
                if item.opens_tokens() {
                    self.lend_to_tokens(name);
                }
            }
            items.extend(names.into_iter().map(|certificate| Item { certificate, ..item.clone() }));
        }
        self.files()
            .lists
            .insert(path.into(), Arc::new(List { is_folder: false, lines: text.lines().count(), items }));
        Ok(())
    }

    /// Loads the CA and CRL files that `settings` refers to.
    ///
    /// # Errors
    /// Names the option and describes the problem with its file.
    pub(crate) fn trust(&self, settings: &Settings, world: &dyn World) -> Result<(), String> {
        for (option, file) in [("ca-file", &settings.ca_file), ("ca-verify-file", &settings.ca_verify_file)] {
            let Some(path) = file.as_ref().map(|file| self.defaults.authorities(file)) else { continue };
            if !self.files().authorities.contains_key(path.as_str()) {
                let read = authorities::read(&path, world).map_err(|why| unloaded(option, &path, &why))?;
                let said = read.iter().filter_map(|one| one.to_der().ok());
                self.read_from_file(Kind::Authorities, &path, said);
                self.files().authorities.insert(path.into(), Arc::new(read));
            }
        }
        if let Some(path) = settings.crl_file.as_ref().map(|file| self.defaults.authorities(file))
            && !self.files().revoked.contains_key(path.as_str())
        {
            let read = authorities::revoked(&path, world).map_err(|why| unloaded("crl-file", &path, &why))?;
            let said = read.iter().filter_map(|one| one.to_der().ok());
            self.read_from_file(Kind::Revoked, &path, said);
            self.files().revoked.insert(path.into(), Arc::new(read));
        }
        Ok(())
    }
}

/// Formats a load error as HAProxy does, with the reason on a separate line.
fn unloaded(option: &str, path: &str, why: &str) -> String {
    format!("'{option}' : unable to load {path}\n{why}.")
}

/// Splits the comma-separated value of `domains`.
pub(crate) fn hosts(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
