//! TLS connections to servers, including SNI and host name verification (manual 5.2 "ssl", "sni",
//! "verify", "verifyhost").

use super::context::{Role, Trust, add_certificates, new_builder};
use super::pair::library_reason;
use super::protocols::{Protocols, TO_SERVERS};
use super::settings::{Defaults, Settings, Verify};
use super::store::{CrtTarget, Files, Store};
use super::{Failure, HandshakeError, capture, verify};
use crate::net::{Deadline, Io, Tls};
use crate::sys::library;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::ServerLine;
use haproxy_cfg_parser::{SystemWorld, World};
use openssl::dh::DhRef;
use openssl::error::ErrorStack;
use openssl::pkey::Params;
use openssl::ssl::{Ssl, SslContext, SslRef, SslSession, SslSessionCacheMode};
use openssl::x509::X509;
use openssl::x509::verify::X509CheckFlags;
use parking_lot::Mutex;
use std::any::Any;
use std::fmt;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI8, Ordering::Relaxed};
use std::task::Poll;

/// HAProxy's error message for a server with verification enabled but no CA file.
const NO_CA_FILE: &str = "verify is enabled by default but no CA file specified. If you're running on a LAN where you're \
    certain to trust the server's certificate, please set an explicit 'verify none' statement on the 'server' line, or use \
    'ssl-server-verify none' in the global section to disable server-side verifications by default.";

/// The most recent TLS session and its SNI, kept for resumption.
type LastSession = Arc<Mutex<Option<(Option<String>, SslSession)>>>;

/// A compiled sample expression that yields the SNI. This crate only stores it; lb-proxy evaluates it.
#[doc(hidden)]
pub trait SniExpression: Any + Send + Sync {
    /// Returns the expression as written in the configuration.
    fn source(&self) -> &str;
}

/// Sources of the SNI sent to a server: the `sni` expression, the request's host or the health check's
/// host.
#[derive(Default)]
#[doc(hidden)]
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
#[doc(hidden)]
pub struct HttpUse {
    pub in_traffic: bool,
    pub in_checks: bool,
}

/// The TLS context, which is replaced when its files change.
struct ClientContext {
    context: SslContext,
    /// The most recent TLS session, kept for resumption. It is valid only with this `SslContext`.
    latest: LastSession,
    /// The CAs and CRLs in the context.
    trust: Trust,
    /// The client certificates in the context, with their chains.
    presented: Vec<X509>,
}

/// Creates TLS connections to one server.
pub struct Connector {
    ready: ArcSwap<ClientContext>,
    pub(crate) settings: Settings,
    /// Names under which the client certificates are kept in the certificate store.
    certificates: Vec<String>,
    /// Whether TLS sessions record handshake data for later use by sample fetches.
    captures: bool,
    /// Whether to resume TLS sessions (`ssl-reuse`).
    reuses: bool,
    /// TLS for traffic, encoded as in server state files: 1 for `ssl`, 0 for off, -1 for explicit
    /// `no-ssl`.
    for_traffic: AtomicI8,
    /// Whether health checks use TLS. `check-ssl` enables this. So does `ssl`, unless the check has its own
    /// `addr` or `port`.
    #[doc(hidden)]
    pub for_checks: bool,
    /// Whether a server name that is an IP address is left out of the SNI; see
    /// [`SniSources::omits_ip_sni`].
    omits_ip_sni: bool,
    /// Whether the server's certificate is verified.
    verifies: bool,
    /// Expression that yields the SNI.
    #[doc(hidden)]
    pub name: Option<Box<dyn SniExpression>>,
    /// SNI for health checks (`check-sni`).
    #[doc(hidden)]
    pub check_name: Option<String>,
    /// ALPN protocols offered by health checks (`check-alpn`).
    #[doc(hidden)]
    pub check_protocols: Option<Protocols>,
    /// `verifyhost`: the name that the certificate must match if no SNI is sent.
    host: Option<String>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("verifies", &self.verifies)
            .field("host", &self.host)
            .finish_non_exhaustive()
    }
}

impl Connector {
    /// Compiles the TLS settings of a `server` line. `captures` is set if sample fetches need handshake data.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    #[doc(hidden)]
    pub fn compile(
        line: &ServerLine,
        names: SniSources,
        speaks_http: HttpUse,
        captures: bool,
        store: &Store,
        world: &dyn World,
    ) -> Result<Self, String> {
        let mut settings = Settings::default();
        let (mut certificate, mut host, mut check_name, mut check_protocols) = (None, None, None, None);
        let (mut reuses, mut checks_host) = (true, None);
        let mut for_checks = line.ssl && line.check.addr.is_none() && line.check.port.is_none();
        for (name, words) in &line.others {
            let value = words.first().map_or("", String::as_str);
            match *name {
                "crt" => certificate = Some(value),
                "verifyhost" => host = Some(value.to_owned()),
                "no-verifyhost" => host = None,
                "ssl-reuse" => reuses = true,
                "no-ssl-reuse" => reuses = false,
                "check-sni" => check_name = Some(value.to_owned()),
                "check-sni-auto" => checks_host = Some(true),
                "no-check-sni-auto" => checks_host = Some(false),
                "check-alpn" => check_protocols = Some(Protocols::read(value, speaks_http.in_checks)?),
                "check-ssl" => for_checks = true,
                "no-check-ssl" => for_checks = false,
                name => settings.apply_keyword(name, value)?,
            }
        }
        let mut settings = settings.or(store.defaults.for_server(&line.place));
        if line.is_quic() {
            crate::quic::retain_usable_suites(&mut settings);
        }
        // HAProxy has had these defaults for as long as QUIC servers. An SNI would override `verifyhost`.
        let has_automatic_sni = line.is_quic() && host.is_none();
        settings.asks_host = settings.asks_host.or(has_automatic_sni.then_some(true));
        let checks_host = checks_host.unwrap_or(has_automatic_sni);
        if speaks_http.in_traffic {
            settings.retain_alpn(TO_SERVERS);
        }
        let verifies = *settings.verify.get_or_insert(Verify::Required) != Verify::None;
        if verifies && settings.ca_file.is_none() {
            return Err(NO_CA_FILE.to_owned());
        }
        store.load_trust_files(&settings, world)?;
        let certificates = match certificate.map(|word| store.find(word, world)).transpose()? {
            Some(CrtTarget::Certificates(names)) => names,
            Some(CrtTarget::List(path)) => return Err(format!("'crt' : '{path}' is a directory")),
            None => Vec::new(),
        };
        let parameters = store.parameters(world)?;
        let client_context = ready(&settings, &certificates, &store.files(), &store.defaults, &parameters)?;
        Ok(Self {
            ready: ArcSwap::from_pointee(client_context),
            certificates,
            captures: captures || settings.keeps_secrets,
            omits_ip_sni: names.omits_ip_sni,
            reuses,
            name: names.explicit.or_else(|| names.host.filter(|_| settings.asks_host == Some(true))),
            settings,
            for_traffic: AtomicI8::new(i8::from(line.ssl) - i8::from(line.no_ssl)),
            for_checks,
            verifies,
            check_name: check_name.or_else(|| names.check_host.filter(|_| checks_host)),
            check_protocols,
            host,
        })
    }

    /// Returns whether a TLS version stays enabled although a `no-...` keyword names it.
    #[doc(hidden)]
    pub fn enables_excluded_version(&self) -> bool {
        self.settings.versions.enables_excluded()
    }

    /// Returns whether `other`, which was compiled from the same `server` line, has the same settings and file
    /// contents. Connections that one connector has opened are then valid for both.
    #[doc(hidden)]
    pub fn connects_like(&self, other: &Self) -> bool {
        let (own, theirs) = (self.ready.load(), other.ready.load());
        self.settings == other.settings
            && self.certificates == other.certificates
            && self.captures == other.captures
            && self.check_name == other.check_name
            && self.use_for_traffic() == other.use_for_traffic()
            && own.presented == theirs.presented
            && own.trust.has_same_contents(&theirs.trust)
    }

    /// Returns whether traffic uses TLS.
    #[inline]
    #[doc(hidden)]
    pub fn is_for_traffic(&self) -> bool {
        self.for_traffic.load(Relaxed) == 1
    }

    /// Returns the server's `ssl` setting as written in server state files: 1 for `ssl`, 0 for off, and -1
    /// for an explicit `no-ssl`.
    #[doc(hidden)]
    pub fn use_for_traffic(&self) -> i8 {
        self.for_traffic.load(Relaxed)
    }

    /// Enables or disables TLS for new traffic connections (`set server ssl`).
    #[doc(hidden)]
    pub fn set_for_traffic(&self, encrypted: bool) {
        self.for_traffic.store(encrypted.into(), Relaxed);
    }

    /// Returns how many times this server uses the certificate `name`.
    pub(crate) fn certificate_uses(&self, name: &str) -> usize {
        self.certificates.iter().filter(|one| *one == name).count()
    }

    /// Returns whether this server uses `path` as a CA or CRL file.
    pub(crate) fn uses_trust_file(&self, path: &str, defaults: &Defaults) -> bool {
        let files = [&self.settings.ca_file, &self.settings.ca_verify_file, &self.settings.crl_file];
        files.into_iter().flatten().any(|file| defaults.ca_path(file) == path)
    }

    /// Builds a new context from updated `files`, to be passed to [`Self::renew`].
    ///
    /// # Errors
    /// Fails if the files are incompatible with the server's settings.
    pub(crate) fn rebuild(&self, files: &Files, store: &Store) -> Result<RebuiltContext, String> {
        let parameters = store.parameters(&SystemWorld::default())?;
        ready(&self.settings, &self.certificates, files, &store.defaults, &parameters).map(RebuiltContext)
    }

    /// Switches new connections to a rebuilt context.
    pub(crate) fn renew(&self, renewal: RebuiltContext) {
        self.ready.store(Arc::new(renewal.0));
    }

    /// Returns whether the SNI may vary between requests.
    #[doc(hidden)]
    pub fn has_dynamic_sni(&self) -> bool {
        self.is_for_traffic() && self.name.as_ref().is_some_and(|name| !is_constant(name.source()))
    }

    /// Returns whether the server has `allow-0rtt`.
    #[doc(hidden)]
    pub fn allows_early_data(&self) -> bool {
        self.settings.early == Some(true)
    }

    /// Performs the TLS handshake on an established connection. `name` is the SNI, and `protocols` overrides
    /// the configured ALPN list. `early` may be sent as 0-RTT data.
    ///
    /// Returns the TLS connection and the number of 0-RTT bytes that the server accepted.
    ///
    /// # Errors
    /// Fails if the handshake fails or the deadline expires.
    #[doc(hidden)]
    pub async fn connect(
        &self,
        io: Io,
        name: Option<&str>,
        protocols: Option<&Protocols>,
        early: &[u8],
        deadline: &mut Deadline,
    ) -> Result<(Io, usize), HandshakeError> {
        self.check_sni(name)?;
        let session = self.session(name).and_then(|mut session| {
            protocols.map_or(Ok(()), |protocols| session.set_alpn_protos(protocols.wire()))?;
            Tls::new(session, io)
        });
        let mut tls = session.map_err(|error| Failure::Refused(library_reason(&error)))?;
        let early = if protocols.is_none() && self.offers_resumed_alpn(tls.ssl()) { early } else { b"" };
        let mut sent = None;
        poll_fn(|cx| {
            let done = match sent {
                Some(_) => tls.poll_handshake(cx),
                None => match tls.poll_write_early(cx, early) {
                    Poll::Ready(Ok(count)) => {
                        sent = Some(count);
                        tls.poll_handshake(cx)
                    }
                    Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
                    Poll::Pending => Poll::Pending,
                },
            };
            match done {
                Poll::Ready(done) => {
                    Poll::Ready(done.map_err(|error| HandshakeError::of(&error, tls.ssl(), name.is_some())))
                }
                Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Failure::Timeout.into())),
                Poll::Pending => Poll::Pending,
            }
        })
        .await?;
        // Rejected early data was not processed, so the caller sends it again after the handshake.
        let taken = sent.filter(|_| library::early_data_accepted(tls.ssl())).unwrap_or(0);
        Ok((Io::Tls(Box::new(tls)), taken))
    }

    /// Prepares the TLS session of a QUIC connection. `name` is the SNI.
    ///
    /// # Errors
    /// Fails if `name` is invalid.
    #[doc(hidden)]
    pub fn quic_session(&self, name: Option<&str>) -> Result<Ssl, Failure> {
        self.check_sni(name)?;
        self.session(name).map_err(|error| Failure::Refused(library_reason(&error)))
    }

    /// Validates an SNI, which may come from a client. A NUL byte is invalid. A leading dot would make OpenSSL accept a
    /// certificate for any subdomain.
    fn check_sni(&self, name: Option<&str>) -> Result<(), Failure> {
        let is_invalid = |name: &str| name.contains('\0') || (self.verifies && name.starts_with('.'));
        if name.is_some_and(is_invalid) { Err(Failure::Name(true)) } else { Ok(()) }
    }

    /// Returns whether this handshake offers the ALPN protocol that the resumed session negotiated. Early
    /// data may only be sent if it does.
    fn offers_resumed_alpn(&self, session: &SslRef) -> bool {
        let before = session.session().map_or(&[][..], library::session_alpn);
        before.is_empty() || self.settings.alpn.as_ref().is_some_and(|protocols| protocols.has(before))
    }

    fn session(&self, name: Option<&str>) -> Result<Ssl, ErrorStack> {
        let client_context = self.ready.load();
        let mut session = Ssl::new(&client_context.context)?;
        session.set_connect_state();
        if self.captures {
            capture::enable(&mut session)?;
        }
        if let Some(name) = name.filter(|name| !self.omits_ip_sni || name.parse::<IpAddr>().is_err()) {
            session.set_hostname(name)?;
        }
        if self.verifies {
            verify::record_errors(&mut session)?;
            // If there is an SNI, the certificate must match it rather than `verifyhost`.
            if let Some(host) = name.or(self.host.as_deref()) {
                let wanted = session.param_mut();
                // As in HAProxy, the common name counts besides the alternative names.
                wanted.set_hostflags(
                    X509CheckFlags::NO_PARTIAL_WILDCARDS | X509CheckFlags::ALWAYS_CHECK_SUBJECT,
                );
                #[cfg(validates_host_names)]
                library::accept_any_host_syntax(wanted);
                match host.parse::<IpAddr>() {
                    Ok(address) => wanted.set_ip(address)?,
                    Err(_) => wanted.set_host(host)?,
                }
                // lb's own HTTP client, which reaches public services, keeps the library's stricter rules.
                if !self.omits_ip_sni {
                    verify::accept_host(&mut session, host)?;
                }
            }
        }
        if let Some((known, latest)) = &*client_context.latest.lock()
            && self.reuses
            && known.as_deref() == name
        {
            library::resume(&mut session, latest, &client_context.context)?;
        }
        Ok(session)
    }
}

/// A context built by [`Connector::rebuild`] and not yet in use.
pub(crate) struct RebuiltContext(ClientContext);

fn ready(
    settings: &Settings,
    certificates: &[String],
    files: &Files,
    defaults: &Defaults,
    parameters: &DhRef<Params>,
) -> Result<ClientContext, String> {
    let trust = Trust::find(settings, defaults, files);
    let mut context = new_builder(settings, Role::Client, &trust)?;
    let mut presented = Vec::new();
    if !certificates.is_empty() {
        let pair = |name: &String| files.certificates.get(name.as_str())?.pair().cloned();
        let pairs: Vec<_> = certificates.iter().filter_map(pair).collect();
        for pair in &pairs {
            presented.push(pair.certificate.clone());
            presented.extend_from_slice(&pair.parts.chain);
        }
        add_certificates(&mut context, &pairs, parameters).map_err(|error| {
            format!("unable to use '{}': {}", certificates.join(","), library_reason(&error))
        })?;
    }
    let latest = LastSession::default();
    // Disable the TLS library's own session cache, which does not record which server a session belongs to.
    // The callback below stores the session instead.
    context.set_session_cache_mode(SslSessionCacheMode::CLIENT | SslSessionCacheMode::NO_INTERNAL);
    let kept = Arc::clone(&latest);
    context.set_new_session_callback(move |ssl, session| {
        let name = ssl.servername(openssl::ssl::NameType::HOST_NAME).map(str::to_owned);
        *kept.lock() = library::detach_session(&session).ok().map(|session| (name, session));
    });
    Ok(ClientContext { context: context.build(), latest, trust, presented })
}

/// Returns whether an SNI expression is a constant string.
#[doc(hidden)]
pub fn is_constant(expression: &str) -> bool {
    expression.starts_with("str(") && !expression.contains("),")
}
