//! The TLS of a `server` line: sessions to the server, with the name that it is asked for and known by (manual 5.2 "ssl",
//! "sni", "verify", "verifyhost").

use super::context::{Side, Trust, begin, show};
use super::pair::told;
use super::protocols::{Protocols, TO_SERVERS};
use super::settings::{Defaults, Settings, Verify};
use super::store::{Files, Found, Store};
use super::{Failure, Unshaken, blame, kept};
use crate::clock;
use crate::exchange::Exchange;
use crate::net::{Deadline, Io, Tls};
use crate::plan::current;
use crate::sample::Expr;
use crate::sys::library;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::ServerLine;
use haproxy_cfg_parser::{SystemWorld, World};
use openssl::dh::DhRef;
use openssl::error::ErrorStack;
use openssl::pkey::Params;
use openssl::ssl::{Ssl, SslContext, SslRef, SslSession, SslSessionCacheMode};
use openssl::x509::verify::X509CheckFlags;
use std::fmt;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{AtomicI8, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;

/// Why a server whose certificate is to be checked has no authorities, as HAProxy says it.
const NO_AUTHORITIES: &str = "verify is enabled by default but no CA file specified. If you're running on a LAN where you're \
    certain to trust the server's certificate, please set an explicit 'verify none' statement on the 'server' line, or use \
    'ssl-server-verify none' in the global section to disable server-side verifications by default.";

/// The latest session, with the name that was asked for: the next one may go on with it.
type Latest = Arc<Mutex<Option<(Option<String>, SslSession)>>>;

/// Names that a server may be asked for, beside those that its line says as they are.
#[derive(Default)]
pub(crate) struct Names {
    /// `sni`.
    pub(crate) said: Option<Expr>,
    /// The host that a request is for (`sni-auto`).
    pub(crate) host: Option<Expr>,
    /// The host that checks name (`check-sni-auto`).
    pub(crate) checked: Option<String>,
    /// Verify an IP address against the certificate without sending it as SNI (RFC 6066, 3).
    pub(crate) omits_ip_sni: bool,
}

/// Where lb itself speaks HTTP to a server, and not a client through it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Spoken {
    pub(crate) in_traffic: bool,
    pub(crate) in_checks: bool,
}

/// What sessions are made of, until files change.
struct Ready {
    context: SslContext,
    /// Of that context alone: no other can go on with it.
    latest: Latest,
}

/// Makes sessions to a server.
pub struct Connector {
    ready: ArcSwap<Ready>,
    settings: Settings,
    /// The certificates, by their names in the store.
    certificates: Vec<String>,
    /// Sessions keep what expressions ask for.
    keeps: bool,
    /// A session goes on with an earlier one (`ssl-reuse`).
    reuses: bool,
    /// 1: traffic is encrypted (`ssl`); 0: it is not; -1: it is not by `no-ssl`. So state files have it.
    for_traffic: AtomicI8,
    /// `check-ssl`, or `ssl` where checks go where traffic goes.
    pub(crate) for_checks: bool,
    /// See [`Names::omits_ip_sni`].
    omits_ip_sni: bool,
    /// The server's certificate is verified.
    verifies: bool,
    /// The name that the server is asked for.
    pub(crate) name: Option<Expr>,
    /// The name that checks ask for (`check-sni`).
    pub(crate) check_name: Option<String>,
    /// Protocols that checks offer for ALPN (`check-alpn`).
    pub(crate) check_protocols: Option<Protocols>,
    /// `verifyhost`: the name of the certificate where no other was asked for.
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
    /// Compiles a `server` line.
    ///
    /// # Errors
    /// The line is wrong: why, in HAProxy's words.
    pub(crate) fn compile(
        line: &ServerLine,
        (names, speaks_http, keeps): (Names, Spoken, bool),
        store: &Store,
        world: &dyn World,
    ) -> Result<Self, String> {
        let mut settings = Settings::default();
        let (mut certificate, mut host, mut check_name, mut check_protocols) = (None, None, None, None);
        let (mut reuses, mut checks_host) = (true, false);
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
                "check-sni-auto" => checks_host = true,
                "no-check-sni-auto" => checks_host = false,
                "check-alpn" => check_protocols = Some(Protocols::read(value, speaks_http.in_checks)?),
                "check-ssl" => for_checks = true,
                "no-check-ssl" => for_checks = false,
                name => settings.take(name, value)?,
            }
        }
        let mut settings = settings.or(store.defaults.for_server(&line.place));
        if speaks_http.in_traffic {
            settings.keep(TO_SERVERS);
        }
        let verifies = *settings.verify.get_or_insert(Verify::Required) != Verify::None;
        if verifies && settings.ca_file.is_none() {
            return Err(NO_AUTHORITIES.to_owned());
        }
        store.trust(&settings, world)?;
        let certificates = match certificate.map(|word| store.find(word, world)).transpose()? {
            Some(Found::Certificates(names)) => names,
            Some(Found::List(path)) => return Err(format!("'crt' : '{path}' is a folder")),
            None => Vec::new(),
        };
        let parameters = store.parameters(world)?;
        let ready = ready(&settings, &certificates, (&store.files(), &store.defaults), &parameters)?;
        Ok(Self {
            ready: ArcSwap::from_pointee(ready),
            certificates,
            keeps: keeps || settings.keeps_secrets,
            omits_ip_sni: names.omits_ip_sni,
            reuses,
            name: names.said.or_else(|| names.host.filter(|_| settings.asks_host == Some(true))),
            settings,
            for_traffic: AtomicI8::new(i8::from(line.ssl) - i8::from(line.no_ssl)),
            for_checks,
            verifies,
            check_name: check_name.or_else(|| names.checked.filter(|_| checks_host)),
            check_protocols,
            host,
        })
    }

    /// Traffic is encrypted.
    #[inline]
    pub(crate) fn is_for_traffic(&self) -> bool {
        self.for_traffic.load(Relaxed) == 1
    }

    /// The same as state files have it.
    pub(crate) fn use_for_traffic(&self) -> i8 {
        self.for_traffic.load(Relaxed)
    }

    /// Has traffic go encrypted or in clear text from now on (`set server ssl`).
    pub(crate) fn set_for_traffic(&self, encrypted: bool) {
        self.for_traffic.store(encrypted.into(), Relaxed);
    }

    /// How often it shows the certificate of a name.
    pub(crate) fn shows(&self, name: &str) -> usize {
        self.certificates.iter().filter(|one| *one == name).count()
    }

    /// The line trusts, or does not, what a file says.
    pub(crate) fn trusts(&self, path: &str, defaults: &Defaults) -> bool {
        let files = [&self.settings.ca_file, &self.settings.ca_verify_file, &self.settings.crl_file];
        files.into_iter().flatten().any(|file| defaults.authorities(file) == path)
    }

    /// Makes what other files lead to; to be given to [`Self::renew`].
    ///
    /// # Errors
    /// The files do not fit its line: why.
    pub(crate) fn anew(&self, files: &Files, store: &Store) -> Result<Renewal, String> {
        let parameters = store.parameters(&SystemWorld::default())?;
        ready(&self.settings, &self.certificates, (files, &store.defaults), &parameters).map(Renewal)
    }

    /// Makes sessions from other files from now on.
    pub(crate) fn renew(&self, renewal: Renewal) {
        self.ready.store(Arc::new(renewal.0));
    }

    /// The name that the server is asked for on behalf of an exchange.
    pub(crate) fn name(&self, exchange: &Exchange) -> Option<String> {
        let mut name = Vec::new();
        self.name.as_ref()?.eval(exchange)?.write_text(&mut name);
        // Invalid bytes must not turn into "no name", which would skip the host name check.
        Some(String::from_utf8_lossy(&name).into_owned()).filter(|name| !name.is_empty())
    }

    /// The sessions may differ from request to request, by the name that the server is asked for.
    pub(crate) fn is_personal(&self) -> bool {
        self.is_for_traffic() && self.name.as_ref().is_some_and(|name| !is_constant(name.text()))
    }

    /// What is sent for an exchange may go before the handshake (`allow-0rtt`): its client has taken that risk, or the
    /// backend's `retry-on` has.
    pub(crate) fn hurries(&self, exchange: &Exchange) -> bool {
        let client = || exchange.session.tls.as_ref().is_some_and(|facts| facts.early);
        let backend = || exchange.backend.as_ref().is_some_and(|backend| backend.retry_on.zero_rtt_rejected);
        self.settings.early == Some(true) && (client() || backend())
    }

    /// Shakes hands with the server on a connection that stands. `asked`: the name that it is asked for, and what is
    /// offered for ALPN where that is not what its line says. `early` may go before the handshake; gives how much of it
    /// the server has taken.
    ///
    /// # Errors
    /// There is no session before the deadline.
    pub(crate) async fn connect(
        &self,
        io: Io,
        (name, protocols): (Option<&str>, Option<&Protocols>),
        early: &[u8],
        deadline: &mut Deadline,
    ) -> Result<(Io, usize), Unshaken> {
        let plan = current::plan();
        if plan.as_ref().is_some_and(|plan| plan.is_full_of_tls()) {
            return Err(Failure::Full.into());
        }
        // The name may come from a client. OpenSSL reads a leading dot as "any subdomain".
        if name.is_some_and(|name| name.contains('\0') || (self.verifies && name.starts_with('.'))) {
            return Err(Failure::Name(true).into());
        }
        let session = self.session(name).and_then(|mut session| {
            protocols.map_or(Ok(()), |protocols| session.set_alpn_protos(protocols.wire()))?;
            Tls::new(session, io)
        });
        let mut tls = session.map_err(|error| Failure::Refused(told(&error)))?;
        let early = if protocols.is_none() && self.speaks_as_before(tls.ssl()) { early } else { b"" };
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
                    Poll::Ready(done.map_err(|error| Unshaken::of(&error, tls.ssl(), name.is_some())))
                }
                Poll::Pending if deadline.poll(cx) => Poll::Ready(Err(Failure::Timeout.into())),
                Poll::Pending => Poll::Pending,
            }
        })
        .await?;
        // What a server does not take, it has not looked at: it is sent again behind the handshake.
        let taken = sent.filter(|_| library::took_early_data(tls.ssl())).unwrap_or(0);
        if let Some(plan) = plan.filter(|_| !tls.ssl().session_reused()) {
            plan.tls_keys[1].count(clock::millis());
        }
        Ok((Io::Tls(Box::new(tls)), taken))
    }

    /// The earlier session that goes on spoke a protocol that is on offer again: only then may anything go early.
    fn speaks_as_before(&self, session: &SslRef) -> bool {
        let before = session.session().map_or(&[][..], library::earlier_protocol);
        before.is_empty() || self.settings.alpn.as_ref().is_some_and(|protocols| protocols.has(before))
    }

    fn session(&self, name: Option<&str>) -> Result<Ssl, ErrorStack> {
        let ready = self.ready.load();
        let mut session = Ssl::new(&ready.context)?;
        session.set_connect_state();
        if self.keeps {
            kept::begin(&mut session)?;
        }
        if let Some(name) = name.filter(|name| !self.omits_ip_sni || name.parse::<IpAddr>().is_err()) {
            session.set_hostname(name)?;
        }
        if self.verifies {
            blame::watch(&mut session)?;
            // A name that was asked for is the one that the certificate must have.
            if let Some(host) = name.or(self.host.as_deref()) {
                let wanted = session.param_mut();
                wanted.set_hostflags(X509CheckFlags::NO_PARTIAL_WILDCARDS);
                match host.parse::<IpAddr>() {
                    Ok(address) => wanted.set_ip(address)?,
                    Err(_) => wanted.set_host(host)?,
                }
            }
        }
        if let Some((known, latest)) = &*ready.latest.lock().unwrap_or_else(PoisonError::into_inner)
            && self.reuses
            && known.as_deref() == name
        {
            library::resume(&mut session, latest, &ready.context)?;
        }
        Ok(session)
    }
}

/// What [`Connector::anew`] has made.
pub(crate) struct Renewal(Ready);

fn ready(
    settings: &Settings,
    certificates: &[String],
    (files, defaults): (&Files, &Defaults),
    parameters: &DhRef<Params>,
) -> Result<Ready, String> {
    let mut context = begin(settings, Side::Asking, &Trust::find(settings, defaults, files))?;
    if !certificates.is_empty() {
        let pair = |name: &String| files.certificates.get(name.as_str())?.pair().cloned();
        let pairs: Vec<_> = certificates.iter().filter_map(pair).collect();
        show(&mut context, &pairs, parameters)
            .map_err(|error| format!("unable to use '{}': {}", certificates.join(","), told(&error)))?;
    }
    let latest = Latest::default();
    // The library keeps none by itself: which server a session is with, only this place knows.
    context.set_session_cache_mode(SslSessionCacheMode::CLIENT | SslSessionCacheMode::NO_INTERNAL);
    let kept = Arc::clone(&latest);
    context.set_new_session_callback(move |ssl, session| {
        let name = ssl.servername(openssl::ssl::NameType::HOST_NAME).map(str::to_owned);
        *kept.lock().unwrap_or_else(PoisonError::into_inner) = Some((name, session));
    });
    Ok(Ready { context: context.build(), latest })
}

/// An expression that gives the same name each time.
pub(crate) fn is_constant(expression: &str) -> bool {
    expression.starts_with("str(") && !expression.contains("),")
}
