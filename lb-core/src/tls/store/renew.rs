//! Lines that follow the files that they use.

use super::super::connector::Connector;
use super::super::settings::Defaults;
use super::super::table::{Shown, Table};
use super::{Files, Kind, Store};

/// What lines show once files have changed.
type Tables = Vec<Box<dyn FnOnce()>>;

impl Store {
    /// How often lines use a file.
    pub(super) fn uses(&self, kind: Kind, name: &str) -> usize {
        let endpoints = self.endpoints();
        let shown = endpoints.iter().map(|endpoint| {
            endpoint.table().shown.iter().filter(|shown| shown.uses(kind, name, &self.defaults)).count()
        });
        let servers = self.connectors();
        let servers = servers.iter().map(|connector| match kind {
            Kind::Certificate => connector.shows(name),
            _ => usize::from(connector.trusts(name, &self.defaults)),
        });
        shown.sum::<usize>() + servers.sum::<usize>()
    }

    /// Puts other files in place, and compiles anew the lines that use the one that has changed. Where it does not fit a
    /// line, all stays as it was.
    pub(super) fn renew(&self, files: Files, kind: Kind, name: &str) -> Result<(), String> {
        let mut changes: Tables = Vec::new();
        let uses = |table: &Table| table.shown.iter().any(|shown| shown.uses(kind, name, &self.defaults));
        for endpoint in self.endpoints().into_iter().filter(|endpoint| uses(&endpoint.table())) {
            let pair = files.pair(name).filter(|_| kind == Kind::Certificate);
            let renewed = pair.map(|pair| endpoint.renewed(pair, &files, self)).transpose()?.flatten();
            let table = renewed.map_or_else(|| endpoint.anew(&files, self), Ok)?;
            changes.push(Box::new(move || endpoint.show(table)));
        }
        let uses = |connector: &Connector| match kind {
            Kind::Certificate => connector.shows(name) > 0,
            _ => connector.trusts(name, &self.defaults),
        };
        for connector in self.connectors().into_iter().filter(|connector| uses(connector)) {
            let renewal = connector.anew(&files, self)?;
            changes.push(Box::new(move || connector.renew(renewal)));
        }
        *self.files() = files;
        changes.into_iter().for_each(|change| change());
        self.changed.send_replace(());
        Ok(())
    }

    /// Puts other files in place, and compiles anew the lines that show a list. Where one does not fit, all stays as it was.
    pub(super) fn relist(&self, files: Files, path: &str, really: bool) -> Result<(), String> {
        let mut changes: Tables = Vec::new();
        for endpoint in self.endpoints().into_iter().filter(|endpoint| endpoint.line.has_list(path)) {
            let table = endpoint.anew(&files, self)?;
            changes.push(Box::new(move || endpoint.show(table)));
        }
        if really {
            *self.files() = files;
            changes.into_iter().for_each(|change| change());
        }
        Ok(())
    }
}

impl Shown {
    /// The line, or a setting of it, names that file.
    fn uses(&self, kind: Kind, name: &str, defaults: &Defaults) -> bool {
        let settings = &self.settings;
        let is = |file: &Option<String>| file.as_ref().is_some_and(|file| defaults.authorities(file) == name);
        match kind {
            Kind::Certificate => &*self.name == name,
            Kind::Authorities => is(&settings.ca_file) || is(&settings.ca_verify_file),
            Kind::Revoked => is(&settings.crl_file),
        }
    }
}
