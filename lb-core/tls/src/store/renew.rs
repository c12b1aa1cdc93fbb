//! Rebuilds the TLS settings of the `bind` and `server` lines that use a certificate, CA or CRL file
//! changed at run time.

use super::super::connector::Connector;
use super::super::endpoint::{Endpoint, RebuildError};
use super::super::list::ListChange;
use super::super::settings::{Settings, Verify};
use super::super::table::CertificateTable;
use super::{Files, Store};
use lb_wire::change::tls::Kind;
use std::sync::atomic::{AtomicU32, Ordering};

/// Number of run-time changes to certificates, CAs, CRLs and crt-lists. It is global because connections outlive a
/// reload, which replaces the store.
static CHANGES: AtomicU32 = AtomicU32::new(0);

impl Store {
    /// Returns how many times the files of any store have changed at run time. A handshake from before the last change
    /// may have a different result now.
    #[inline]
    pub fn change_count() -> u32 {
        CHANGES.load(Ordering::Acquire)
    }

    /// Returns how many times `bind` and `server` lines use a file.
    pub(super) fn use_count(&self, kind: Kind, name: &str) -> usize {
        let mut count = 0;
        for endpoint in self.endpoints() {
            count += self.endpoint_uses(&endpoint, kind, name);
        }
        for connector in self.connectors() {
            count += self.connector_uses(&connector, kind, name);
        }
        count
    }

    fn endpoint_uses(&self, endpoint: &Endpoint, kind: Kind, name: &str) -> usize {
        let table = endpoint.table();
        match kind {
            Kind::Certificate => table.uses_of(name).len(),
            _ => table.count_with(|settings| self.trusts(settings, kind, name)),
        }
    }

    /// Returns whether `settings` name the CA or CRL file `name`.
    fn trusts(&self, settings: &Settings, kind: Kind, name: &str) -> bool {
        let is_file =
            |file: &Option<String>| file.as_ref().is_some_and(|file| self.defaults.ca_path(file) == name);
        match kind {
            Kind::Certificate => false,
            Kind::Authorities => is_file(&settings.ca_file) || is_file(&settings.ca_verify_file),
            Kind::Revoked => is_file(&settings.crl_file),
        }
    }

    fn connector_uses(&self, connector: &Connector, kind: Kind, name: &str) -> usize {
        match kind {
            Kind::Certificate => connector.certificate_uses(name),
            _ if connector.uses_trust_file(name, &self.defaults) => 1,
            _ => 0,
        }
    }

    /// Replaces the store's files with `files`, in which the file `name` has changed. Rebuilds the TLS
    /// settings of every `bind` and `server` line that uses that file. If any rebuild fails, nothing changes.
    pub(super) fn replace_files(&self, files: Files, kind: Kind, name: &str) -> Result<(), RebuildError> {
        if kind == Kind::Certificate
            && self.updates.is_enabled(name)
            && let Some(pair) = files.pair(name)
        {
            pair.enable_stapling();
        }

        let mut tables = Vec::new();
        for endpoint in self.endpoints() {
            if self.endpoint_uses(&endpoint, kind, name) > 0 {
                let table = self.updated_table(&endpoint, &files, kind, name)?;
                tables.push((endpoint, table));
            }
        }
        let mut contexts = Vec::new();
        for connector in self.connectors() {
            if self.connector_uses(&connector, kind, name) > 0 {
                let context = connector.rebuild(&files, self)?;
                contexts.push((connector, context));
            }
        }

        // Every rebuild has succeeded, so install the results.
        if kind == Kind::Certificate
            && let Some(old) = self.certificate(name)
            && let Some(new) = files.pair(name)
        {
            new.inherit_requests(&old);
        }
        *self.files() = files;
        for (endpoint, table) in tables {
            endpoint.set_table(table);
        }
        for (connector, context) in contexts {
            connector.set_context(context);
        }
        CHANGES.fetch_add(1, Ordering::Release);
        if kind == Kind::Certificate {
            self.schedule_ocsp_update(name);
        }
        self.changed.send_replace(());
        Ok(())
    }

    /// Returns a `bind` line's table after a change to the file `name`. Most renewals need no full rebuild.
    fn updated_table(
        &self,
        endpoint: &Endpoint,
        files: &Files,
        kind: Kind,
        name: &str,
    ) -> Result<CertificateTable, RebuildError> {
        if kind == Kind::Certificate
            && let Some(pair) = files.pair(name)
            && let Some(table) = endpoint.with_renewed(pair, files, self)?
        {
            return Ok(table);
        }
        endpoint.rebuild(files, self, |served| match kind {
            Kind::Certificate => *served.name == *name,
            // HAProxy loads a line's CAs and CRLs only if the line verifies clients.
            _ => {
                served.settings.verify.unwrap_or_default() != Verify::None
                    && self.trusts(&served.settings, kind, name)
            }
        })
    }

    /// Replaces the store's files with `files`, in which the crt-list `path` has changed. Updates the
    /// certificate table of every `bind` line that uses that list. Nothing changes if an update fails or
    /// `apply` is false.
    pub(super) fn update_list_users(
        &self,
        files: Files,
        path: &str,
        change: &ListChange,
        apply: bool,
    ) -> Result<(), RebuildError> {
        let mut tables = Vec::new();
        for endpoint in self.endpoints().into_iter().filter(|endpoint| endpoint.line.has_list(path)) {
            let table = match endpoint.with_list_change(path, change, &files, self)? {
                Some(table) => table,
                None => endpoint.rebuild(&files, self, |_| false)?,
            };
            tables.push((endpoint, table));
        }
        if apply {
            *self.files() = files;
            for (endpoint, table) in tables {
                endpoint.set_table(table);
            }
            CHANGES.fetch_add(1, Ordering::Release);
        }
        Ok(())
    }
}
