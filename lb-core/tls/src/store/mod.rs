//! In-memory store of certificates, CA files, CRLs and crt-lists, by name (manual 3.12, management
//! guide 9.3 "show ssl cert").
//!
//! `bind` and `server` lines are compiled from the store, so a runtime change can rebuild them
//! without reading any file.

mod defects;
mod edit;
mod inventory;
mod jwt;
mod lines;
mod lists;
mod load;
mod renew;
mod replication;
mod show;
mod tickets;

pub use defects::FormerChains;
pub use edit::decode;
pub use load::hosts;
pub(crate) use load::{CrtTarget, LoadError};
pub use replication::{Content, FileCopy};

use super::ca::CaFile;
use super::connector::Connector;
use super::context::{ContextError, dh_parameters};
use super::endpoint::Endpoint;
use super::generate::Cache;
use super::list::CrtList;
use super::pair::{self, CertificateDraft, CertificateError, CertifiedKey};
use super::settings::{Defaults, Settings};
use super::tickets::{DerivedKeys, TicketKeys};
use super::updates::Updates;
use haproxy_cfg_parser::model::{Config, Place};
use haproxy_cfg_parser::{Rebased, Severity, World, raw, setting};
use imbl::OrdMap;
use openssl::dh::Dh;
use openssl::pkey::Params;
use openssl::x509::X509Crl;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

/// The settings of a `server` line, and the names of its client certificates.
type ClientKey = (Settings, Vec<String>);

/// All loaded TLS files, and the `bind` and `server` lines that use them.
#[derive(Default)]
pub struct Store {
    pub defaults: Defaults,
    files: Mutex<Files>,
    /// The files and the ticket keys as the configuration has loaded them, before any command.
    loaded: OnceLock<(Files, Vec<FileCopy>)>,
    transactions: Mutex<Transactions>,
    endpoints: Mutex<Vec<Weak<Endpoint>>>,
    connectors: Mutex<Vec<Weak<Connector>>>,
    /// The settings and client certificates from which a `server` line has built a context, which proves them valid.
    /// `None` once the configuration is loaded, because commands can then replace the files.
    built_clients: Mutex<Option<HashSet<ClientKey>>>,
    dh_parameters: OnceLock<Arc<Dh<Params>>>,
    /// Session ticket key files, in the order in which they were loaded.
    tickets: Mutex<Vec<Arc<TicketKeys>>>,
    /// Session ticket keys of `bind` lines without a key file.
    pub derived_ticket_keys: DerivedKeys,
    /// Hashes of the TLS files' on-disk content, keyed by file kind and name. Cluster replication uses them
    /// to detect that nodes have different files on disk.
    file_hashes: Mutex<HashMap<String, u64>>,
    /// Cache of the server certificates generated on demand (`generate-certificates`).
    pub(crate) generated: Arc<Cache>,
    pub updates: Updates,
    /// Signals that a certificate, CA file or CRL has been replaced at run time.
    pub changed: tokio::sync::watch::Sender<()>,
    /// Names of the certificates whose keys JWT converters may use (`jwt on`).
    for_jwt: Mutex<BTreeSet<String>>,
    /// Pending warnings and notices from loading files.
    diagnostics: Mutex<Vec<(Severity, String)>>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store of {} certificates", self.files().certificates.len())
    }
}

/// The contents of the loaded files, by name. A clone shares its memory with the original.
#[derive(Clone, Default)]
pub(crate) struct Files {
    pub(crate) certificates: OrdMap<Arc<str>, StoredCertificate>,
    pub(crate) ca_files: OrdMap<Arc<str>, Arc<CaFile>>,
    pub(crate) crls: OrdMap<Arc<str>, Arc<Vec<X509Crl>>>,
    pub(crate) lists: OrdMap<Arc<str>, Arc<CrtList>>,
}

/// A certificate's entry in the store.
#[derive(Clone)]
pub(crate) enum StoredCertificate {
    /// Created with `new ssl cert`, but has no content yet.
    Empty,
    Valid(Arc<CertifiedKey>),
    /// A certificate without its private key, which can only verify tokens.
    WithoutKey(Arc<CertificateDraft>),
    /// Unusable, for the given reason. Any line that refers to it is rejected.
    Invalid(CertificateError),
}

impl StoredCertificate {
    fn parts(&self) -> Option<&CertificateDraft> {
        match self {
            Self::Valid(pair) => Some(&pair.parts),
            Self::WithoutKey(parts) => Some(parts),
            Self::Empty | Self::Invalid(_) => None,
        }
    }

    pub(crate) fn pair(&self) -> Option<&Arc<CertifiedKey>> {
        match self {
            Self::Valid(pair) => Some(pair),
            _ => None,
        }
    }
}

/// Uncommitted runtime API transactions, at most one per kind of file.
#[derive(Default)]
struct Transactions {
    certificate: Option<(String, CertificateDraft)>,
    ca_file: Option<(String, CaFile)>,
    crl: Option<(String, Arc<Vec<X509Crl>>)>,
}

/// Returns the certificates named on `bind` lines, each with the location of its first use.
fn first_uses(config: &Config, defaults: &Defaults) -> HashMap<String, Place> {
    let mut used = HashMap::new();
    // Only `crt-store` sections need the result.
    if config.crt_stores.is_empty() {
        return used;
    }

    let proxy_binds = config.proxies.iter().flat_map(|proxy| &proxy.binds);
    let log_binds = config.log_forwards.iter().flat_map(|section| &section.binds);
    for line in proxy_binds.chain(log_binds) {
        let named =
            line.options.settings().filter(|(key, _)| *key == setting::CRT || *key == setting::DEFAULT_CRT);
        for word in named.flat_map(|(_, words)| words) {
            used.entry(defaults.certificate_path(&raw::text(word))).or_insert_with(|| line.place.clone());
        }
    }
    used
}

fn is_before(one: &Place, other: &Place) -> bool {
    one.file == other.file && one.line < other.line
}

impl Store {
    /// Loads the files named in the `global` and `crt-store` sections. Also returns any errors with
    /// their locations.
    pub fn new(config: &Config, world: &dyn World) -> (Self, Vec<(Option<Place>, String)>) {
        crate::parsed::start_load();
        crate::policy::load();
        crate::dialect::register_attributes();
        if config.global.chroot.is_some() {
            crate::system_cas::load();
        }
        let mut defaults = Defaults::from_config(config);
        defaults.is_rehearsal = config.modules.is_rehearsal;
        let generated = Arc::new(Cache::new(defaults.generated_cache_size));
        let built_clients = Mutex::new(Some(HashSet::new()));
        let mut store = Self { defaults, generated, built_clients, ..Self::default() };

        let mut errors = Vec::new();
        if let Some(directory) = store.defaults.issuers_chain_path.clone()
            && let Err(error) = store.defaults.issuers.read(&directory, world)
        {
            let reason = pair::reason(&error);
            let message =
                format!("unable to open directory '{directory}' of 'issuers-chain-path' : {reason}");
            errors.push((None, message));
        }

        let used = first_uses(config, &store.defaults);
        for section in &config.crt_stores {
            for load in &section.loads {
                let is_used = |name: &str| used.get(name).is_some_and(|place| is_before(place, &load.place));
                if let Err(error) =
                    store.load(section, load, is_used, &Rebased::new(world, config, &load.place))
                {
                    errors.push((Some(load.place.clone()), error.to_string()));
                }
            }
        }
        (store, errors)
    }

    /// Frees the parsed files of the previous configuration, once all lines of this one are compiled. On a reload,
    /// also takes over the requested names from the `previous` store.
    pub fn finish_loading(&self, previous: Option<&Self>) {
        if let Some(previous) = previous {
            self.inherit_requests(previous);
        }
        crate::parsed::finish_load();
        *self.built_clients.lock() = None;
        self.remember_loaded();
    }

    pub(crate) fn has_built_client(&self, settings: &Settings, certificates: &[String]) -> bool {
        let key = (settings.clone(), certificates.to_vec());
        self.built_clients.lock().as_ref().is_some_and(|built| built.contains(&key))
    }

    pub(crate) fn record_built_client(&self, settings: &Settings, certificates: &[String]) {
        if let Some(built) = &mut *self.built_clients.lock() {
            built.insert((settings.clone(), certificates.to_vec()));
        }
    }

    pub(crate) fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }

    /// Returns the default Diffie-Hellman parameters, loading them on first use.
    ///
    /// # Errors
    /// Fails if `ssl-dh-param-file` cannot be read.
    pub(crate) fn dh_parameters(&self, world: &dyn World) -> Result<Arc<Dh<Params>>, ContextError> {
        if let Some(parameters) = self.dh_parameters.get() {
            return Ok(Arc::clone(parameters));
        }
        let parameters = Arc::new(dh_parameters(&self.defaults, world)?);
        Ok(Arc::clone(self.dh_parameters.get_or_init(|| parameters)))
    }

    /// Registers a `bind` line to be rebuilt when its files change.
    pub fn register_endpoint(&self, endpoint: &Arc<Endpoint>) {
        self.endpoints.lock().push(Arc::downgrade(endpoint));
    }

    /// Registers a server's TLS connector to be rebuilt when its files change, and forgets connectors that
    /// have been dropped.
    pub fn register_connector(&self, connector: &Arc<Connector>) {
        let mut connectors = self.connectors.lock();
        // Pruning only when the vector would grow keeps the amortised cost constant.
        if connectors.len() == connectors.capacity() {
            connectors.retain(|registered| registered.strong_count() > 0);
        }
        connectors.push(Arc::downgrade(connector));
    }

    /// Stops rebuilding the TLS connector of a deleted server. This needs an explicit call, because open
    /// connections can keep the connector alive.
    pub fn unregister_connector(&self, connector: &Arc<Connector>) {
        self.connectors
            .lock()
            .retain(|registered| !std::ptr::eq(registered.as_ptr(), Arc::as_ptr(connector)));
    }

    fn endpoints(&self) -> Vec<Arc<Endpoint>> {
        self.endpoints.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn connectors(&self) -> Vec<Arc<Connector>> {
        self.connectors.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub fn certificate(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        self.files().pair(name).cloned()
    }

    /// On a reload, copies the ACME certificate `name` from the `previous` store, replacing the one that
    /// was loaded from its file.
    pub fn inherit(&self, previous: &Self, name: &str) {
        if let Some(pair) = previous.certificate(name) {
            self.files().certificates.insert(name.into(), StoredCertificate::Valid(pair));
        }
    }

    /// Queues a non-fatal diagnostic.
    pub(crate) fn add_diagnostic(&self, severity: Severity, text: String) {
        self.diagnostics.lock().push((severity, text));
    }

    /// Takes the diagnostics queued since the last call.
    pub fn take_diagnostics(&self) -> Vec<(Severity, String)> {
        std::mem::take(&mut self.diagnostics.lock())
    }
}
