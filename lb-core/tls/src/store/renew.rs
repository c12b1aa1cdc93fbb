//! Rebuilds the TLS settings of the `bind` and `server` lines that use a certificate, CA or CRL file
//! changed at run time.

use super::super::connector::Connector;
use super::super::settings::Defaults;
use super::super::table::{CertificateTable, ServedCertificate};
use super::{Files, Kind, Store};

/// Closures that each put the rebuilt TLS settings of one `bind` or `server` line into use. They run only
/// after every rebuild has succeeded.
type PendingInstalls = Vec<Box<dyn FnOnce()>>;

impl Store {
    /// Returns how many times `bind` and `server` lines use a file.
    pub(super) fn uses(&self, kind: Kind, name: &str) -> usize {
        let endpoints = self.endpoints();
        let shown = endpoints.iter().map(|endpoint| {
            endpoint
                .table()
                .certificates
                .iter()
                .filter(|shown| shown.uses(kind, name, &self.defaults))
                .count()
        });
        let servers = self.connectors();
        let servers = servers.iter().map(|connector| match kind {
            Kind::Certificate => connector.certificate_uses(name),
            _ => usize::from(connector.uses_trust_file(name, &self.defaults)),
        });
        shown.sum::<usize>() + servers.sum::<usize>()
    }

    /// Replaces the store's files with `files`, in which the file `name` has changed. Rebuilds the TLS
    /// settings of every `bind` and `server` line that uses that file. If any rebuild fails, nothing changes.
    pub(super) fn renew(&self, files: Files, kind: Kind, name: &str) -> Result<(), String> {
        let mut changes: PendingInstalls = Vec::new();
        if kind == Kind::Certificate
            && self.updates.is_enabled(name)
            && let Some(pair) = files.pair(name)
        {
            pair.enable_stapling();
        }
        let uses = |table: &CertificateTable| {
            table.certificates.iter().any(|shown| shown.uses(kind, name, &self.defaults))
        };
        for endpoint in self.endpoints().into_iter().filter(|endpoint| uses(&endpoint.table())) {
            let pair = files.pair(name).filter(|_| kind == Kind::Certificate);
            let renewed = pair.map(|pair| endpoint.renewed(pair, &files, self)).transpose()?.flatten();
            let table = renewed.map_or_else(|| endpoint.rebuild(&files, self), Ok)?;
            changes.push(Box::new(move || endpoint.set_table(table)));
        }
        let uses = |connector: &Connector| match kind {
            Kind::Certificate => connector.certificate_uses(name) > 0,
            _ => connector.uses_trust_file(name, &self.defaults),
        };
        for connector in self.connectors().into_iter().filter(|connector| uses(connector)) {
            let renewal = connector.rebuild(&files, self)?;
            changes.push(Box::new(move || connector.renew(renewal)));
        }
        *self.files() = files;
        changes.into_iter().for_each(|change| change());
        self.plan_updates();
        self.changed.send_replace(());
        Ok(())
    }

    /// Replaces the store's files with `files`, in which the crt-list `path` has changed. Rebuilds the
    /// certificate table of every `bind` line that uses that list. Nothing changes if a rebuild fails or
    /// `apply` is false.
    pub(super) fn rebuild_list_users(&self, files: Files, path: &str, apply: bool) -> Result<(), String> {
        let mut changes: PendingInstalls = Vec::new();
        for endpoint in self.endpoints().into_iter().filter(|endpoint| endpoint.line.has_list(path)) {
            let table = endpoint.rebuild(&files, self)?;
            changes.push(Box::new(move || endpoint.set_table(table)));
        }
        if apply {
            *self.files() = files;
            changes.into_iter().for_each(|change| change());
        }
        Ok(())
    }
}

impl ServedCertificate {
    /// Returns whether the file `name` is this certificate, or a CA or CRL file named in its settings.
    fn uses(&self, kind: Kind, name: &str, defaults: &Defaults) -> bool {
        let settings = &self.settings;
        let is = |file: &Option<String>| file.as_ref().is_some_and(|file| defaults.ca_path(file) == name);
        match kind {
            Kind::Certificate => &*self.name == name,
            Kind::Authorities => is(&settings.ca_file) || is(&settings.ca_verify_file),
            Kind::Revoked => is(&settings.crl_file),
        }
    }
}
