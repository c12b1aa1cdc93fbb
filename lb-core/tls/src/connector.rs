//! TLS connections to servers, including SNI and host name verification (manual 5.2 "ssl", "sni",
//! "verify", "verifyhost").

use super::context::{Builder, ContextError, Role, Trust, add_certificates, new_builder};
use super::pair::{CertifiedKey, library_reason};
use super::protocols::{Protocols, TO_SERVERS};
use super::settings::{Defaults, KeywordError, Settings, Verify};
use super::store::{CrtTarget, Files, LoadError, Store};
use super::{Failure, HandshakeError, capture, dialect, verify};
use crate::net::{Deadline, Io, Tls};
use crate::sys::library;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::{Address, Host, ServerLine};
use haproxy_cfg_parser::{SystemWorld, World, raw, setting};
use lb_wire::thread::handshake_queue::{Step, Ticket};
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::pkey::Params;
use openssl::ssl::{Ssl, SslContext, SslRef, SslSession, SslSessionCacheMode};
use openssl::x509::X509;
use parking_lot::Mutex;
use std::any::Any;
use std::fmt;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, ready};

/// HAProxy's error message for a server with verification enabled but no CA file.
const NO_CA_FILE: &str = "verify is enabled by default but no CA file specified. If you're running on a LAN where you're \
    certain to trust the server's certificate, please set an explicit 'verify none' statement on the 'server' line, or use \
    'ssl-server-verify none' in the global section to disable server-side verifications by default.";

/// The most recent TLS session and its SNI, kept for resumption.
type LastSession = Arc<Mutex<Option<(Option<String>, SslSession)>>>;

/// A compiled sample expression that yields the SNI. This crate only stores it; lb-proxy evaluates it.
pub trait SniExpression: Any + Send + Sync {
    /// Returns the expression as written in the configuration.
    fn source(&self) -> &str;
}

/// Sources of the SNI sent to a server: the `sni` expression, the request's host or the health check's
/// host.
#[derive(Default)]
pub struct SniSources {
    /// The `sni` expression.
    pub explicit: Option<Box<dyn SniExpression>>,
    /// Expression for the request's host (`sni-auto`).
    pub host: Option<Box<dyn SniExpression>>,
    /// The host used in check requests (`check-sni-auto`).
    pub check_host: Option<String>,
    /// Whether to omit the SNI when the server name is an IP address (RFC 6066, 3). The certificate is still
    /// verified against that address.
    pub omits_ip_sni: bool,
}

/// Whether connections to a server carry HTTP or raw bytes. Traffic and health checks can differ.
#[derive(Clone, Copy, Debug)]
pub struct HttpUse {
    pub in_traffic: bool,
    pub in_checks: bool,
}

/// The TLS context, which is replaced when its files change.
struct ClientContext {
    /// Built on demand, because that is slow, and a reload discards the connectors of unchanged servers.
    context: OnceLock<SslContext>,
    /// The most recent TLS session, kept for resumption. It is valid only with this `SslContext`.
    latest: LastSession,
    /// The CAs and CRLs in the context.
    trust: Trust,
    /// The client certificates in the context.
    pairs: Vec<Arc<CertifiedKey>>,
    parameters: Arc<Dh<Params>>,
}

/// Creates TLS connections to one server.
pub struct Connector {
    context: ArcSwap<ClientContext>,
    pub(crate) settings: Settings,
    /// Names under which the client certificates are kept in the certificate store.
    certificates: Vec<String>,
    /// Whether TLS sessions record handshake data for later use by sample fetches.
    captures: bool,
    /// Whether to resume TLS sessions (`ssl-reuse`).
    resumes_sessions: bool,
    /// TLS for traffic, encoded as in server state files: 1 for `ssl`, 0 for off, -1 for explicit
    /// `no-ssl`.
    for_traffic: i8,
    /// Whether health checks use TLS. `check-ssl` enables this. So does `ssl`, unless the check has its own
    /// `addr` or `port`.
    pub for_checks: bool,
    /// Whether a server name that is an IP address is left out of the SNI; see
    /// [`SniSources::omits_ip_sni`].
    omits_ip_sni: bool,
    /// Whether the server's certificate is verified.
    verifies: bool,
    /// Expression that yields the SNI.
    pub name: Option<Box<dyn SniExpression>>,
    /// SNI for health checks (`check-sni`).
    pub check_name: Option<String>,
    /// ALPN protocols offered by health checks (`check-alpn`).
    pub check_protocols: Option<Protocols>,
    /// `verifyhost`: the name that the certificate must match if no SNI is sent.
    host: Option<String>,
    /// Set if the server is verified with the system's CAs and has no `verifyhost`.
    default_name: Option<DefaultName>,
}

/// The name that a server's certificate must match if a connection has no other. Anybody can get a certificate from the
/// system's CAs, so only its name identifies the server.
#[derive(PartialEq, Eq)]
struct DefaultName {
    text: String,
    /// Whether the name is sent as the SNI.
    is_sent: bool,
    /// Whether a certificate for this name is also accepted if a connection has another. That holds unless the line has
    /// `sni` or `sni-auto`.
    is_always_accepted: bool,
}

impl DefaultName {
    /// Returns the line's constant `sni`, or else the host of its address.
    fn of(line: &ServerLine, settings: &Settings) -> Self {
        if let Some(text) = line.constant_sni().filter(|text| !text.is_empty()) {
            return Self { text, is_sent: true, is_always_accepted: false };
        }
        let is_always_accepted = line.sni.is_none() && !line.has(setting::SNI_AUTO);
        match &line.address {
            Address::Inet { host: Host::Name(name), .. } => Self {
                text: name.trim_end_matches('.').to_owned(),
                is_sent: settings.sni_auto != Some(false),
                is_always_accepted,
            },
            Address::Inet { host: Host::Ip(address), .. } => {
                Self { text: address.to_string(), is_sent: false, is_always_accepted }
            }
            // No certificate matches this name (RFC 6761, section 6.4).
            _ => Self { text: "invalid".to_owned(), is_sent: false, is_always_accepted: false },
        }
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("verifies", &self.verifies)
            .field("host", &self.host)
            .finish_non_exhaustive()
    }
}

/// The TLS keywords of a `server` line, before defaults are applied.
#[derive(Default)]
struct ServerKeywords {
    settings: Settings,
    crt: Option<String>,
    verify_host: Option<String>,
    ssl_reuse: Option<bool>,
    check_ssl: Option<bool>,
    check_sni: Option<String>,
    check_sni_auto: Option<bool>,
    check_alpn: Option<Protocols>,
}

impl ServerKeywords {
    fn parse(line: &ServerLine, http: HttpUse) -> Result<Self, KeywordError> {
        let mut keywords = Self::default();
        for (key, words) in line.settings() {
            let value = words.first().map(|word| raw::text(word)).unwrap_or_default();
            match key.name {
                _ if key == setting::CLIENT_CRT => keywords.crt = Some(value.into_owned()),
                _ if key == setting::VERIFYHOST => keywords.verify_host = Some(value.into_owned()),
                _ if key == setting::NO_VERIFYHOST => keywords.verify_host = None,
                _ if key == setting::SSL_REUSE => keywords.ssl_reuse = Some(true),
                _ if key == setting::NO_SSL_REUSE => keywords.ssl_reuse = Some(false),
                _ if key == setting::CHECK_SNI => keywords.check_sni = Some(value.into_owned()),
                _ if key == setting::CHECK_SNI_AUTO => keywords.check_sni_auto = Some(true),
                _ if key == setting::NO_CHECK_SNI_AUTO => keywords.check_sni_auto = Some(false),
                _ if key == setting::CHECK_ALPN => {
                    keywords.check_alpn = Some(Protocols::read(&value, http.in_checks)?)
                }
                _ if key == setting::CHECK_SSL => keywords.check_ssl = Some(true),
                _ if key == setting::NO_CHECK_SSL => keywords.check_ssl = Some(false),
                name => keywords.settings.apply_keyword(name, &value)?,
            }
        }
        Ok(keywords)
    }
}

/// Loads the files of a `server` line, and returns the names of its client certificates.
fn load_files(
    settings: &Settings,
    crt: Option<&str>,
    store: &Store,
    world: &dyn World,
) -> Result<Vec<String>, LoadError> {
    store.load_trust_files(settings, world)?;
    let Some(crt) = crt else { return Ok(Vec::new()) };
    match store.resolve_crt(crt, world)? {
        CrtTarget::Certificates(names) => Ok(names),
        CrtTarget::List(path) => Err(LoadError::IsDirectory(path)),
    }
}

impl Connector {
    /// Compiles the TLS settings of a `server` line. `captures` is set if sample fetches need handshake data.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub fn compile(
        line: &ServerLine,
        sni_sources: SniSources,
        http_use: HttpUse,
        captures: bool,
        store: &Store,
        world: &dyn World,
    ) -> Result<Self, String> {
        let keywords = ServerKeywords::parse(line, http_use).map_err(|error| error.to_string())?;
        let mut settings = keywords.settings.or(store.defaults.for_server(&line.place));
        if line.is_quic() {
            crate::quic::retain_usable_suites(&mut settings);
        }
        if http_use.in_traffic {
            settings.retain_alpn(TO_SERVERS);
        }

        let verifies = *settings.verify.get_or_insert(Verify::Required) != Verify::None;
        if verifies && settings.ca_file.is_none() {
            return Err(NO_CA_FILE.to_owned());
        }
        let certificates = load_files(&settings, keywords.crt.as_deref(), store, world)
            .map_err(|error| error.to_string())?;

        // lb's own HTTP client, which `omits_ip_sni` identifies, has a name for every connection.
        let may_lack_name = verifies && keywords.verify_host.is_none() && !sni_sources.omits_ip_sni;
        let needs_name =
            may_lack_name && Trust::find(&settings, &store.defaults, &store.files()).has_system_cas();
        let default_name = needs_name.then(|| DefaultName::of(line, &settings));

        // As in HAProxy, a QUIC server has `sni-auto` by default, unless the SNI would override `verifyhost`.
        let has_automatic_sni = (line.is_quic() && keywords.verify_host.is_none())
            || (needs_name && line.constant_sni().is_none());
        if has_automatic_sni && settings.sni_auto.is_none() {
            settings.sni_auto = Some(true);
        }
        let mut name = sni_sources.explicit;
        if name.is_none() && settings.sni_auto == Some(true) {
            name = sni_sources.host;
        }
        let mut check_name = keywords.check_sni;
        if check_name.is_none() && keywords.check_sni_auto.unwrap_or(has_automatic_sni) {
            check_name = sni_sources.check_host;
        }

        let parameters = store.dh_parameters(world).map_err(|error| error.to_string())?;
        let client_context =
            ClientContext::new(&settings, &certificates, &store.files(), &store.defaults, parameters);
        if !store.has_built_client(&settings, &certificates) {
            client_context
                .get_or_build(&settings, &certificates)
                .map_err(|error| format!("{error}{}", error.remedy()))?;
            store.record_built_client(&settings, &certificates);
        }

        let for_traffic = match (line.ssl, line.no_ssl) {
            (true, false) => 1,
            (false, true) => -1,
            _ => 0,
        };
        let checks_inherit_ssl = line.ssl && line.check.addr.is_none() && line.check.port.is_none();
        Ok(Self {
            context: ArcSwap::from_pointee(client_context),
            certificates,
            captures: captures || settings.keylog,
            omits_ip_sni: sni_sources.omits_ip_sni,
            resumes_sessions: keywords.ssl_reuse.unwrap_or(true),
            name,
            settings,
            for_traffic,
            for_checks: keywords.check_ssl.unwrap_or(checks_inherit_ssl),
            verifies,
            check_name,
            check_protocols: keywords.check_alpn,
            host: keywords.verify_host,
            default_name,
        })
    }

    /// Returns the name to use for traffic if the SNI expression has no value. Only the system's CAs need one.
    #[inline]
    pub fn default_name(&self) -> Option<&str> {
        self.default_name.as_ref().map(|name| name.text.as_str())
    }

    /// Builds the TLS context now, so that the first connection does not have to.
    pub fn prepare(&self) {
        // The settings are valid, so this fails only without memory. The first connection then tries again.
        let _ = self.context.load().get_or_build(&self.settings, &self.certificates);
    }

    /// Returns whether a TLS version stays enabled although a `no-...` keyword names it.
    pub fn enables_excluded_version(&self) -> bool {
        self.settings.versions.enables_excluded()
    }

    /// Returns whether `other`, which was compiled from the same `server` line, has the same settings and file
    /// contents. Connections that one connector has opened are then valid for both.
    pub fn has_same_configuration(&self, other: &Self) -> bool {
        let own = self.context.load();
        let theirs = other.context.load();
        self.settings == other.settings
            && self.certificates == other.certificates
            && self.captures == other.captures
            && self.check_name == other.check_name
            && self.default_name == other.default_name
            && self.ssl_state_code() == other.ssl_state_code()
            && own.client_certificates().eq(theirs.client_certificates())
            && own.trust.has_same_contents(&theirs.trust)
    }

    /// Returns the configured `ssl` setting as written in server state files: 1 for `ssl`, 0 for off, and -1
    /// for an explicit `no-ssl`.
    #[inline]
    pub fn ssl_state_code(&self) -> i8 {
        self.for_traffic
    }

    /// Returns how many times this server uses the certificate `name`.
    pub(crate) fn certificate_uses(&self, name: &str) -> usize {
        self.certificates.iter().filter(|certificate| *certificate == name).count()
    }

    /// Returns whether this server uses `path` as a CA or CRL file.
    pub(crate) fn uses_trust_file(&self, path: &str, defaults: &Defaults) -> bool {
        let files = [&self.settings.ca_file, &self.settings.ca_verify_file, &self.settings.crl_file];
        files.into_iter().flatten().any(|file| defaults.ca_path(file) == path)
    }

    /// Builds a new context from updated `files`, to be passed to [`Self::set_context`].
    ///
    /// # Errors
    /// Fails if the files are incompatible with the server's settings.
    pub(crate) fn rebuild(&self, files: &Files, store: &Store) -> Result<RebuiltContext, ContextError> {
        let parameters = store.dh_parameters(&SystemWorld::default())?;
        let rebuilt =
            ClientContext::new(&self.settings, &self.certificates, files, &store.defaults, parameters);
        let has_fixed_name = self.host.is_some() || (self.name.is_some() && !self.has_dynamic_sni());
        let may_lack_name =
            self.verifies && !has_fixed_name && !self.omits_ip_sni && self.default_name.is_none();
        if may_lack_name && rebuilt.trust.has_system_cas() {
            return Err(ContextError::SystemCasWithoutName);
        }
        rebuilt.get_or_build(&self.settings, &self.certificates)?;
        Ok(RebuiltContext(rebuilt))
    }

    /// Switches new connections to a rebuilt context.
    pub(crate) fn set_context(&self, rebuilt: RebuiltContext) {
        self.context.store(Arc::new(rebuilt.0));
    }

    /// Returns whether the SNI may vary between requests.
    pub fn has_dynamic_sni(&self) -> bool {
        self.name.as_ref().is_some_and(|name| !is_constant(name.source()))
    }

    /// Returns whether the server has `allow-0rtt`.
    pub fn allows_early_data(&self) -> bool {
        self.settings.allow_0rtt == Some(true)
    }

    /// Performs the TLS handshake on an established connection. `sni` is the SNI, and `protocols` overrides
    /// the configured ALPN list. `early` may be sent as 0-RTT data. Without `may_resume`, the handshake is a full one.
    ///
    /// Returns the TLS connection and the number of 0-RTT bytes that the server accepted.
    ///
    /// # Errors
    /// Fails if the handshake fails or the deadline expires.
    pub async fn connect(
        &self,
        io: Io,
        sni: Option<&str>,
        protocols: Option<&Protocols>,
        early: &[u8],
        may_resume: bool,
        deadline: &mut Deadline,
    ) -> Result<(Io, usize), HandshakeError> {
        self.validate_sni(sni)?;
        let session = self.session(sni, may_resume).and_then(|mut session| {
            if let Some(protocols) = protocols {
                session.set_alpn_protos(protocols.wire())?;
            }
            Tls::new(session, io)
        });
        let mut tls = session.map_err(|error| Failure::Refused(library_reason(&error)))?;

        let early = if protocols.is_none() && self.offers_resumed_alpn(tls.ssl()) { early } else { b"" };
        // `None` until the early data has been written, which must precede the rest of the handshake.
        let mut early_bytes_sent = None;
        let mut ticket = Ticket::default();
        poll_fn(|cx| {
            // The deadline is checked only after a step, so that a wait for the turn is never blamed on the server.
            let _turn = ready!(ticket.poll_turn(Step::ToServer, cx));
            let result = match early_bytes_sent {
                Some(_) => tls.poll_handshake(cx),
                None => match tls.poll_write_early(cx, early) {
                    Poll::Ready(Ok(count)) => {
                        early_bytes_sent = Some(count);
                        tls.poll_handshake(cx)
                    }
                    Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                    Poll::Pending => Poll::Pending,
                },
            };
            match result {
                Poll::Ready(result) => Poll::Ready(
                    result.map_err(|error| HandshakeError::classify(&error, tls.ssl(), sni.is_some())),
                ),
                Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Failure::Timeout.into())),
                Poll::Pending => Poll::Pending,
            }
        })
        .await?;
        dialect::check_server(tls.ssl()).map_err(|reason| Failure::Refused(reason.to_owned()))?;

        // Rejected early data was not processed, so the caller sends it again after the handshake.
        let accepted =
            if library::early_data_accepted(tls.ssl()) { early_bytes_sent.unwrap_or(0) } else { 0 };
        Ok((Io::Tls(Box::new(tls)), accepted))
    }

    /// Prepares the TLS session of a QUIC connection. `sni` is the SNI. Without `may_resume`, the handshake is a full one.
    ///
    /// # Errors
    /// Fails if `sni` is invalid.
    pub fn quic_session(&self, sni: Option<&str>, may_resume: bool) -> Result<Ssl, Failure> {
        self.validate_sni(sni)?;
        self.session(sni, may_resume).map_err(|error| Failure::Refused(library_reason(&error)))
    }

    /// Validates an SNI, which may come from a client. A NUL byte is invalid. A leading dot would make OpenSSL accept a
    /// certificate for any subdomain.
    fn validate_sni(&self, sni: Option<&str>) -> Result<(), Failure> {
        let is_invalid = |sni: &str| sni.contains('\0') || (self.verifies && sni.starts_with('.'));
        if sni.is_some_and(is_invalid) { Err(Failure::Name(true)) } else { Ok(()) }
    }

    /// Returns whether this handshake offers the ALPN protocol that the resumed session negotiated. Early
    /// data may only be sent if it does.
    fn offers_resumed_alpn(&self, session: &SslRef) -> bool {
        let previous = session.session().map_or(&[][..], library::session_alpn);
        previous.is_empty() || self.settings.alpn.as_ref().is_some_and(|protocols| protocols.has(previous))
    }

    fn session(&self, sni: Option<&str>, may_resume: bool) -> Result<Ssl, ErrorStack> {
        let client_context = self.context.load();
        let context = match client_context.get_or_build(&self.settings, &self.certificates) {
            Ok(context) => context,
            Err(ContextError::Library(error)) => return Err(error),
            Err(_) => return Err(ErrorStack::get()),
        };
        let mut session = Ssl::new(context)?;
        session.set_connect_state();
        if self.settings.renegotiate != Some(false) {
            library::allow_renegotiation(&mut session);
        }
        if self.captures {
            capture::enable(&mut session)?;
        }

        // If the name comes from each request, only a health check has none. The address is no substitute then, because
        // the certificate need not cover it, and traffic never resumes the session of such a check.
        let name = if sni.is_some() || self.has_dynamic_sni() { sni } else { self.default_name() };
        if let Some(sni) = name.filter(|name| self.sends_as_sni(name)) {
            session.set_hostname(sni)?;
        }
        if self.verifies {
            verify::record_errors(&mut session)?;
            // If there is an SNI, the certificate must match it rather than `verifyhost`.
            if let Some(host) = name.or(self.host.as_deref()) {
                self.require_host(&mut session, host)?;
            }
        }

        if let Some((last_sni, latest)) = &*client_context.latest.lock()
            && may_resume
            && self.resumes_sessions
            && last_sni.as_deref() == name
        {
            library::resume(&mut session, latest, context)?;
        }
        Ok(session)
    }

    fn sends_as_sni(&self, name: &str) -> bool {
        match &self.default_name {
            Some(default) if default.text == name => default.is_sent,
            _ => !self.omits_ip_sni || name.parse::<IpAddr>().is_err(),
        }
    }

    /// Makes verification fail unless the server's certificate matches `host`.
    fn require_host(&self, session: &mut SslRef, host: &str) -> Result<(), ErrorStack> {
        let parameters = session.param_mut();
        #[cfg(validates_host_names)]
        library::accept_any_host_syntax(parameters);
        match host.parse::<IpAddr>() {
            Ok(address) => parameters.set_ip(address)?,
            Err(_) => parameters.set_host(host)?,
        }

        // Also accept HAProxy's more lenient name matching, except for lb's own HTTP client. That client, which is
        // recognised by `omits_ip_sni`, connects to public services and so keeps the library's strict rules.
        let is_lenient = !self.omits_ip_sni;
        let alternative = self.default_name.as_ref().filter(|default| default.is_always_accepted);
        let alternative = alternative.map(|default| default.text.clone());
        let expected = verify::ExpectedHost { name: host.to_owned(), is_lenient, alternative };
        verify::record_host(session, expected)
    }
}

/// A context built by [`Connector::rebuild`] and not yet in use.
pub(crate) struct RebuiltContext(ClientContext);

impl ClientContext {
    fn new(
        settings: &Settings,
        certificates: &[String],
        files: &Files,
        defaults: &Defaults,
        parameters: Arc<Dh<Params>>,
    ) -> Self {
        let pair = |name: &String| files.certificates.get(name.as_str())?.pair().cloned();
        Self {
            context: OnceLock::new(),
            latest: LastSession::default(),
            trust: Trust::find(settings, defaults, files),
            pairs: certificates.iter().filter_map(pair).collect(),
            parameters,
        }
    }

    /// Iterates over the client certificates and their chains.
    fn client_certificates(&self) -> impl Iterator<Item = &X509> {
        self.pairs.iter().flat_map(|pair| std::iter::once(&pair.certificate).chain(&pair.parts.chain))
    }

    /// Returns the library's context. The arguments must be those of [`Self::new`].
    fn get_or_build(
        &self,
        settings: &Settings,
        certificates: &[String],
    ) -> Result<&SslContext, ContextError> {
        if let Some(context) = self.context.get() {
            return Ok(context);
        }

        let Builder { mut context, security_level, .. } = new_builder(settings, Role::Client, &self.trust)?;
        if !certificates.is_empty() {
            let refused = |reason| ContextError::Certificates { names: certificates.join(","), reason };
            for pair in &self.pairs {
                dialect::check_strength(&pair.certificate, true, security_level)
                    .map_err(|reason| refused(reason.to_owned()))?;
            }
            add_certificates(&mut context, &self.pairs, &self.parameters)
                .map_err(|error| refused(library_reason(&error) + dialect::REMEDY))?;
        }

        // Disable the TLS library's own session cache, which does not record which server a session belongs to.
        // The callback below stores the session instead.
        context.set_session_cache_mode(SslSessionCacheMode::CLIENT | SslSessionCacheMode::NO_INTERNAL);
        let last_session = Arc::clone(&self.latest);
        context.set_new_session_callback(move |ssl, session| {
            let name = ssl.servername(openssl::ssl::NameType::HOST_NAME).map(str::to_owned);
            *last_session.lock() = library::detach_session(&session).ok().map(|session| (name, session));
        });
        Ok(self.context.get_or_init(|| context.build()))
    }
}

/// Returns whether an SNI expression is a constant string.
pub fn is_constant(expression: &str) -> bool {
    expression.starts_with("str(") && !expression.contains("),")
}
