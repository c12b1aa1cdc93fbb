//! TLS termination for a `bind` line, with certificate selection by SNI.
//!
//! Every handshake starts in one `SslContext` per `bind` line. That context is never replaced, so session
//! tickets survive certificate changes. After the ClientHello, the handshake switches to the selected
//! certificate's own context. These contexts are built on first use, because most certificates of a large set
//! are not needed right away.

use super::context::{Builder, ContextError, Role, Trust, new_builder};
use super::generate::Signer;
use super::list::ListChange;
use super::pair::CertifiedKey;
use super::protocols::{OVER_QUIC, TO_CLIENTS, WITHOUT_HTTP2};
use super::settings::{Defaults, KeywordError, Settings};
use super::store::{CrtTarget, Files, LoadError, Store};
use super::table::{CertificateTable, Inputs, ServedCertificate};
use super::tickets::{self, KeyFileError, SessionTicketKeys, TicketKeys};
use super::{addresses, capture, verify};
use crate::quic::QuicHandshake;
use crate::sys::{self, library};
use crate::tls_hello;
use crate::updates::Precedence;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Bind, Place, Proxy};
use haproxy_cfg_parser::{Severity, World, raw, setting};
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslContext, SslRef};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Creates TLS sessions for the clients of a `bind` line.
pub struct Endpoint {
    /// TLS context in which every handshake starts, before SNI selects a certificate. Like the session
    /// ticket keys, it lasts as long as the `bind` line.
    context: SslContext,
    /// The `bind` line's certificates. Replacing them through the runtime API does not affect TLS sessions
    /// that have already selected a certificate.
    table: Arc<ArcSwap<CertificateTable>>,
    pub(crate) line: BindLine,
    /// Session ticket keys.
    tickets: Arc<TicketKeys>,
    /// Whether TLS sessions record handshake data for later use by sample fetches.
    captures: bool,
    /// Whether the runtime API has changed a setting that decides if a handshake succeeds, such as client
    /// verification. See [`CertificateTable::admission`].
    admission_changed: AtomicBool,
}

/// Properties of the frontend that affect the TLS setup of its `bind` line.
#[derive(Clone, Copy, Debug)]
pub struct EndpointUse {
    /// Whether lb parses the decrypted traffic as HTTP, rather than forwarding it as raw bytes.
    pub speaks_http: bool,
    /// Whether sample fetches need data recorded during the handshake.
    pub captures: bool,
}

/// The TLS configuration of a `bind` line.
pub(crate) struct BindLine {
    pub(crate) settings: Arc<Settings>,
    /// Whether lb itself parses HTTP on this `bind` line's connections, rather than forwarding the
    /// decrypted bytes to a server.
    pub(crate) speaks_http: bool,
    /// The protocols that ALPN may select if lb parses HTTP.
    pub(crate) http_versions: &'static [&'static str],
    pub(crate) is_quic: bool,
    pub(crate) sources: Vec<Source>,
    /// The CA that signs certificates for `generate-certificates`.
    pub(crate) signer: Option<Arc<Signer>>,
    /// Name of the proxy, for error messages.
    pub(crate) proxy: String,
    /// The line's addresses as written, for error messages.
    pub(crate) address_text: String,
    pub(crate) place: Place,
}

/// A source of certificates for a `bind` line.
pub(crate) enum Source {
    /// Certificates named by `crt`, `default-crt` or `ssl-f-use`. Only `ssl-f-use` has its own `settings`.
    Certificates { names: Vec<String>, settings: Option<Arc<Settings>>, is_default: bool },
    /// The path of a `crt-list` file or of a directory of certificates.
    List(String),
}

impl BindLine {
    /// Returns whether this `bind` line uses the crt-list or directory `path`.
    pub(crate) fn has_list(&self, path: &str) -> bool {
        self.sources.iter().any(|source| matches!(source, Source::List(known) if known == path))
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Endpoint").field("place", &self.line.place).finish_non_exhaustive()
    }
}

/// Error in the TLS configuration of a `bind` line.
#[derive(Debug)]
pub enum EndpointError {
    /// An invalid keyword or referenced file.
    Keyword(String),
    /// An error in the `bind` line as a whole, printed as
    /// `<first string> bind '<address>' at [<location>]<second string>`.
    BindLine(String, String),
    /// `generate-certificates` lacks a usable signing CA. The message already includes the location in the
    /// configuration.
    Prerequisite(String),
}

impl EndpointError {
    /// Reports that the TLS library cannot apply the settings of the line.
    pub(crate) fn of_settings(error: ContextError) -> Self {
        Self::BindLine(format!("{error} for"), format!("{}.", error.remedy()))
    }
}

impl From<LoadError> for EndpointError {
    fn from(error: LoadError) -> Self {
        Self::Keyword(error.to_string())
    }
}

impl From<KeywordError> for EndpointError {
    fn from(error: KeywordError) -> Self {
        Self::Keyword(error.to_string())
    }
}

impl From<KeyFileError> for EndpointError {
    fn from(error: KeyFileError) -> Self {
        Self::Keyword(error.to_string())
    }
}

impl From<ContextError> for EndpointError {
    fn from(error: ContextError) -> Self {
        Self::Keyword(error.to_string())
    }
}

/// Why a `bind` or `server` line cannot use a file that has changed at run time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    #[error(transparent)]
    Context(#[from] ContextError),
    /// The message of an [`EndpointError`], completed with the proxy and the location of its `bind` line.
    #[error("{0}")]
    Bind(String),
}

/// Maximum amount of early data accepted from a client, in bytes.
pub(super) const MAX_EARLY_DATA: u32 = 15360;

/// The `server_name` extension type (RFC 6066 3).
const SERVER_NAME: u16 = 0;
const MAX_SERVER_NAME_LEN: usize = 255;

impl Endpoint {
    /// Compiles a `bind` line with `ssl`.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub fn compile(
        bind: &Bind,
        proxy: &Proxy,
        EndpointUse { speaks_http, captures }: EndpointUse,
        store: &Store,
        world: &dyn World,
    ) -> Result<Self, EndpointError> {
        let mut settings = Settings::default();
        let mut certificate_keywords = Vec::new();
        let mut tickets = None;
        let mut generates_certificates = false;
        let mut ca_sign_file = None;
        for (key, words) in bind.options.settings() {
            let value = words.first().map(|word| raw::text(word)).unwrap_or_default();
            match key.name {
                name if key == setting::CRT || key == setting::DEFAULT_CRT || key == setting::CRT_LIST => {
                    certificate_keywords.push((name, value))
                }
                _ if key == setting::TLS_TICKET_KEYS => {
                    tickets = Some(store.ticket_keys(&value, world)?);
                }
                _ if key == setting::GENERATE_CERTIFICATES => generates_certificates = true,
                _ if key == setting::CA_SIGN_FILE => ca_sign_file = Some(value),
                _ if key == setting::CA_SIGN_PASS => {}
                name => settings.apply_keyword(name, &value)?,
            }
        }

        let defaults = &store.defaults;
        let http_versions = if defaults.disables_http2 { WITHOUT_HTTP2 } else { TO_CLIENTS };
        let mut settings = settings.or(defaults.for_bind(&bind.place));
        let is_quic = bind.options.is_quic();
        if is_quic {
            crate::quic::retain_usable_suites(&mut settings);
            settings.apply_keyword("alpn", OVER_QUIC)?;
        } else if speaks_http {
            if settings.alpn.is_none() {
                let protocols = match bind.options.get(setting::PROTO) {
                    Some("h1") => "http/1.1",
                    Some("h2") => "h2",
                    _ => "h2,http/1.1",
                };
                settings.apply_keyword("alpn", protocols)?;
            }
            settings.retain_alpn(http_versions);
        }
        store.load_trust_files(&settings, world)?;

        let signer = if generates_certificates {
            Some(load_signer(ca_sign_file.as_deref(), bind, defaults, world)?)
        } else {
            None
        };
        let addresses: Vec<&str> = bind.addresses.iter().map(|address| address.1.as_str()).collect();
        let mut line = BindLine {
            settings: Arc::new(settings),
            speaks_http,
            http_versions,
            is_quic,
            sources: Vec::new(),
            signer,
            proxy: proxy.name.clone(),
            address_text: addresses.join(","),
            place: bind.place.clone(),
        };

        for (keyword, value) in certificate_keywords {
            let source = load_source(keyword, &value, &line, store, world)?;
            line.sources.push(source);
        }
        // As in HAProxy, later `ssl-f-use` lines take precedence.
        for words in proxy.all(setting::SSL_F_USE).rev() {
            let source = load_ssl_f_use(words, &line, store, world)?;
            line.sources.push(source);
        }

        let parameters = store.dh_parameters(world)?;
        let table =
            CertificateTable::build(Inputs { line: &line, files: &store.files(), store }, parameters)?;
        let table = Arc::new(ArcSwap::from_pointee(table));
        let context = initial_context(&line, Arc::clone(&table), defaults.capture_size)?;

        // Derive the session ticket keys from the proxy's name and the `bind` line's index in that proxy.
        // Every process then gets the same keys for this line.
        if tickets.is_none() {
            let index = proxy.binds.iter().position(|other| other.place == bind.place).unwrap_or_default();
            tickets = store.derived_ticket_keys.keys(format!("{}/{index}", proxy.name));
        }
        let tickets =
            tickets.ok_or_else(|| EndpointError::Keyword("cannot generate random TLS ticket keys".into()))?;

        Ok(Self {
            context,
            table,
            line,
            tickets,
            admission_changed: AtomicBool::new(false),
            captures: captures || defaults.bind.keylog || defaults.capture_size > 0,
        })
    }

    /// Returns whether a TLS version stays enabled although a `no-...` keyword names it.
    pub fn enables_excluded_version(&self) -> bool {
        !self.line.is_quic && self.line.settings.versions.enables_excluded()
    }

    /// Returns a warning for each expired certificate.
    pub fn expiry_warnings(&self) -> Vec<String> {
        let Ok(now) = Asn1Time::days_from_now(0) else { return Vec::new() };
        let table = self.table();
        let mut expired: Vec<_> =
            table.certificates().filter(|served| served.pair.certificate.not_after() < now).collect();
        expired.dedup_by_key(|served| Arc::clone(&served.name));

        let mut warnings = Vec::new();
        for served in expired {
            let name = &served.name;
            let certificate = &served.pair.certificate;
            let warning = if crate::account::is_placeholder(certificate) {
                format!("the certificate '{name}' is a generated placeholder, which clients reject.")
            } else {
                format!("the certificate '{name}' expired on {}.", certificate.not_after())
            };
            warnings.push(warning);
        }
        warnings
    }

    /// Returns the current certificate table.
    pub(crate) fn table(&self) -> Arc<CertificateTable> {
        self.table.load_full()
    }

    /// Rebuilds the certificate table from updated `files`. The certificates that pass `is_replaced` go last.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the files are incompatible with the `bind` line.
    pub(crate) fn rebuild(
        &self,
        files: &Files,
        store: &Store,
        is_replaced: impl Fn(&ServedCertificate) -> bool,
    ) -> Result<CertificateTable, RebuildError> {
        let table = self.table().rebuilt(Inputs { line: &self.line, files, store }, is_replaced);
        table.map_err(|error| RebuildError::Bind(self.describe_error(error)))
    }

    /// Returns a copy of the `bind` line's certificate table in which `pair` replaces the old version of that
    /// certificate. Returns `None` if the whole table must be rebuilt instead.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the certificate is incompatible with the `bind` line.
    pub(crate) fn with_renewed(
        &self,
        pair: &Arc<CertifiedKey>,
        files: &Files,
        store: &Store,
    ) -> Result<Option<CertificateTable>, RebuildError> {
        self.table()
            .with_renewed(pair, Inputs { line: &self.line, files, store })
            .map_err(|error| RebuildError::Bind(self.describe_error(error)))
    }

    /// Returns a copy of the `bind` line's certificate table that reflects `change` to the crt-list `path`. Returns
    /// `None` if the whole table must be rebuilt instead.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the list is incompatible with the `bind` line.
    pub(crate) fn with_list_change(
        &self,
        path: &str,
        change: &ListChange,
        files: &Files,
        store: &Store,
    ) -> Result<Option<CertificateTable>, RebuildError> {
        self.table()
            .with_list_change(path, change, Inputs { line: &self.line, files, store })
            .map_err(|error| RebuildError::Bind(self.describe_error(error)))
    }

    /// Formats an error for a runtime API response.
    fn describe_error(&self, error: EndpointError) -> String {
        match error {
            EndpointError::Keyword(reason) => reason,
            EndpointError::Prerequisite(reason) => format!("Proxy '{}': {reason}", self.line.proxy),
            EndpointError::BindLine(reason, suffix) => {
                let BindLine { proxy, address_text, place, .. } = &self.line;
                format!("Proxy '{proxy}': {reason} bind '{address_text}' at [{place}]{suffix}")
            }
        }
    }

    /// Installs a new certificate table for future handshakes.
    pub(crate) fn set_table(&self, table: CertificateTable) {
        if table.admission != self.table.load().admission {
            self.admission_changed.store(true, Ordering::Relaxed);
        }
        self.table.store(Arc::new(table));
    }

    /// Returns true if every client that completed a handshake here would also be accepted by `next`, the TLS
    /// configuration after a reload.
    pub fn has_same_admission(&self, next: &Self) -> bool {
        !self.admission_changed.load(Ordering::Relaxed)
            && self.table.load().admission == next.table.load().admission
    }

    /// Creates a TLS session for a new client.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn session(&self) -> Result<Ssl, ErrorStack> {
        self.session_at(None)
    }

    /// Creates a TLS session for a client that has connected to `destination`.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub fn session_at(&self, destination: Option<IpAddr>) -> Result<Ssl, ErrorStack> {
        let mut session = Ssl::new(&self.context)?;
        let table = self.table.load();
        if let Some(address) = destination
            && !table.addresses.is_empty()
        {
            addresses::set_destination(&mut session, address)?;
        }
        if table.verifies {
            verify::record_errors(&mut session)?;
        }
        if table.verifies || self.line.settings.lifetime.is_some() {
            tickets::limit_lifetime(&mut session, self.line.settings.lifetime)?;
        }
        if table.accepts_early_data {
            library::set_early_data(&mut session, MAX_EARLY_DATA)?;
        }
        if self.captures {
            capture::enable(&mut session)?;
        }

        tickets::attach_keys(&mut session, &self.tickets)?;
        session.set_accept_state();
        Ok(session)
    }

    /// Starts the handshake of a new QUIC client, in which lb sends the transport `parameters`.
    /// It resumes only sessions that had the same `limits`: the encoded transport limits that a client remembers with
    /// its ticket and applies to early data.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory or does not support QUIC.
    pub fn quic_handshake(
        &self,
        parameters: Vec<u8>,
        limits: Vec<u8>,
        destination: Option<IpAddr>,
    ) -> Result<QuicHandshake, ErrorStack> {
        QuicHandshake::new(
            self.session_at(destination)?,
            parameters,
            limits,
            self.table.load().accepts_early_data,
        )
    }
}

/// Builds the TLS context in which every handshake starts. Its ClientHello callback then switches the
/// session to the context of the selected certificate.
fn initial_context(
    line: &BindLine,
    table: Arc<ArcSwap<CertificateTable>>,
    capture: usize,
) -> Result<SslContext, EndpointError> {
    let Builder { mut context, .. } =
        new_builder(&line.settings, Role::Server, &Trust::default()).map_err(EndpointError::of_settings)?;
    // Allow all TLS versions until SNI has selected a certificate. That certificate may allow different
    // versions than the `bind` line does.
    context.set_min_proto_version(None).map_err(ContextError::Library)?;
    context.set_max_proto_version(None).map_err(ContextError::Library)?;

    sys::ticket::set_ticket_key_provider::<SessionTicketKeys>(&mut context);
    if capture > 0 {
        sys::capture_messages(&mut context);
    }

    let is_quic = line.is_quic;
    library::set_certificate_selector(&mut context, move |session, ciphers| {
        capture::record_hello(session, ciphers, capture);
        let is_chosen = choose(session, ciphers, &table.load())?;
        if is_quic && is_chosen {
            crate::quic::restrict(session)?;
        }
        Ok(is_chosen)
    });
    // Acknowledge the client's SNI extension. The library also calls this for a client that sent none.
    context.set_servername_callback(|_session, _| {
        #[cfg(negotiates_ffdhe)]
        library::ignore_ffdhe_groups(_session);
        Ok(())
    });
    Ok(context.build())
}

/// Selects a session's certificate by SNI and by the client's `ciphers`. Returns `false` if none applies.
fn choose(session: &mut SslRef, ciphers: &[u8], table: &CertificateTable) -> Result<bool, ErrorStack> {
    let name = sys::hello_extension(session, SERVER_NAME).and_then(tls_hello::host_name);
    let name = name.and_then(|name| str::from_utf8(name).ok());
    let Some(choice) = table.choose(name, addresses::destination(session)) else {
        if let Some(name) = name
            && name.len() <= MAX_SERVER_NAME_LEN
        {
            crate::session_info::record_refused_name(session, name.to_ascii_lowercase());
        }
        return Ok(false);
    };
    if let Some(name) = name {
        for pair in choice.pairs() {
            pair.record_request(name);
        }
    }
    choice.apply_to(session, ciphers)?;
    Ok(true)
}

/// Loads the CA for `generate-certificates`.
fn load_signer(
    file: Option<&str>,
    bind: &Bind,
    defaults: &Defaults,
    world: &dyn World,
) -> Result<Arc<Signer>, EndpointError> {
    let passphrase = bind.options.bytes(setting::CA_SIGN_PASS).map(ByteString::as_bytes).unwrap_or_default();
    let place = &bind.place;
    let Some(file) = file else {
        return Err(EndpointError::Prerequisite(format!(
            "cannot enable certificate generation, no CA certificate File configured at [{place}]."
        )));
    };
    let file = defaults.ca_path(file);
    let signer = Signer::read(&file, passphrase, defaults, world);
    signer.map(Arc::new).map_err(|error| {
        EndpointError::Prerequisite(format!(
            "Failed to read CA certificate file '{file}' at [{place}]. Chain loading failed: {error}"
        ))
    })
}

/// Loads the certificates of a `crt`, `default-crt` or `crt-list` keyword.
fn load_source(
    keyword: &str,
    value: &str,
    line: &BindLine,
    store: &Store,
    world: &dyn World,
) -> Result<Source, LoadError> {
    if keyword == "crt-list" {
        load_crt_list(value, line, store, world).map_err(|error| LoadError::InCrtList(Box::new(error)))?;
        return Ok(Source::List(value.to_owned()));
    }

    match store.resolve_crt(value, world)? {
        CrtTarget::Certificates(names) => {
            for name in &names {
                store.register_ocsp_update(name, None, Precedence::Equal)?;
            }
            Ok(Source::Certificates { names, settings: None, is_default: keyword == "default-crt" })
        }
        CrtTarget::List(path) => Ok(Source::List(path)),
    }
}

/// Loads a crt-list and the CA files that its entries refer to.
fn load_crt_list(path: &str, line: &BindLine, store: &Store, world: &dyn World) -> Result<(), LoadError> {
    store.load_list(path, world)?;
    let list = store.files().lists.get(path).cloned().unwrap_or_default();
    for entry in list.items.iter() {
        let is_negative = |name: &String| name.starts_with('!') && name != "!*";
        if entry.names.iter().any(is_negative) && !entry.names.iter().any(|name| name.starts_with('*')) {
            store.add_diagnostic(Severity::Warning, format!(
                "parsing [{}]: crt-list: negative filters on crt-list line \"{}\" without a positive wildcard filter won't do \
                 anything!",
                line.place, entry.certificate
            ));
        }
    }

    for entry in list.items.iter().filter(|entry| !entry.options.is_empty()) {
        let settings = line.settings_with(entry.settings())?;
        store.load_trust_files(&settings, world)?;
    }
    Ok(())
}

/// Loads the certificate of an `ssl-f-use` directive.
fn load_ssl_f_use(
    words: &[ByteString],
    line: &BindLine,
    store: &Store,
    world: &dyn World,
) -> Result<Source, LoadError> {
    // The directive takes the options of a crt-list entry, so rewrite it as a crt-list line and parse that.
    let words = Vec::from_iter(words.iter().map(|word| raw::text(word).into_owned()));
    let text = match &words[..] {
        [keyword, certificate, options @ ..] if keyword == "crt" => {
            format!("{certificate} [{}]", options.join(" "))
        }
        _ => return Err(LoadError::MissingCrt),
    };
    let entry = super::list::CrtListEntry::read(&text, 0)?.unwrap_or_default();
    let names = store.load_entry(&entry, world)?;

    let explicit = entry.ocsp_update();
    let precedence = if explicit.is_some() { Precedence::Preferred } else { Precedence::Fallback };
    for name in &names {
        store.register_ocsp_update(name, explicit, precedence)?;
    }

    let settings = line.settings_with(entry.settings())?;
    store.load_trust_files(&settings, world)?;
    Ok(Source::Certificates { names, settings: Some(Arc::new(settings)), is_default: false })
}
