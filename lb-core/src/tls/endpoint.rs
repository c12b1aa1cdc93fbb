//! TLS termination for a `bind` line, with certificate selection by SNI.

use super::context::{Side, Trust, begin};
use super::made::Signer;
use super::pair::Pair;
use super::protocols::TO_CLIENTS;
use super::settings::{Defaults, Settings};
use super::store::{Files, Found, Store};
use super::table::Table;
use super::tickets::{self, Keys, Shared};
use super::{blame, kept};
use crate::sys::{self, library};
use crate::tls_hello;
use arc_swap::ArcSwap;
use haproxy_cfg_parser::model::{Bind, Place, Proxy};
use haproxy_cfg_parser::{Severity, World};
use openssl::asn1::Asn1Time;
use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslContext, SslRef};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Creates TLS sessions for the clients of a `bind` line.
pub(crate) struct Endpoint {
    /// Initial context of every session. Like the session tickets, it lasts as long as the `bind`
    /// line.
    context: SslContext,
    /// The certificates. Runtime API changes do not affect sessions that have already selected one.
    table: Arc<ArcSwap<Table>>,
    pub(crate) line: Line,
    /// Session ticket keys.
    tickets: Arc<Keys>,
    /// Whether sessions capture extra data for sample fetches.
    keeps: bool,
    /// A runtime command has changed [`Table::admission`] since the line was compiled.
    admission_changed: AtomicBool,
}

/// The TLS configuration of a `bind` line.
pub(crate) struct Line {
    pub(crate) settings: Arc<Settings>,
    /// Whether lb terminates HTTP itself, rather than tunnelling to a server.
    pub(crate) speaks_http: bool,
    pub(crate) sources: Vec<Source>,
    /// The CA that signs certificates for `generate-certificates`.
    pub(crate) signer: Option<Arc<Signer>>,
    /// Proxy name for error messages, which also use the addresses (`title`) and location
    /// (`place`).
    pub(crate) proxy: String,
    pub(crate) title: String,
    pub(crate) place: Place,
}

/// A source of certificates for a `bind` line.
pub(crate) enum Source {
    /// `crt`, `default-crt`, or `ssl-f-use` with its own settings.
    Certificates { names: Vec<String>, settings: Option<Arc<Settings>>, is_default: bool },
    /// `crt-list`, or a directory.
    List(String),
}

impl Line {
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
pub(crate) enum Wrong {
    /// An invalid keyword or referenced file.
    Word(String),
    /// An error in the line as a whole: the message parts before and after the line's description.
    Line(String, &'static str),
    /// A missing prerequisite; the message includes its location.
    Need(String),
}

/// Maximum amount of early data accepted from a client, in bytes.
pub(super) const EARLY: u32 = 15360;

/// The `server_name` extension type (RFC 6066 3).
const SERVER_NAME: u16 = 0;

impl Endpoint {
    /// Compiles a `bind` line with `ssl`. `speaks_http` is set if lb terminates HTTP itself.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub(crate) fn compile(
        bind: &Bind,
        proxy: &Proxy,
        (speaks_http, keeps): (bool, bool),
        store: &Store,
        world: &dyn World,
    ) -> Result<Self, Wrong> {
        let mut settings = Settings::default();
        let (mut named, mut tickets) = (Vec::new(), None);
        let (mut makes, mut signs, mut pass) = (false, None, "");
        for (name, words) in &bind.options.others {
            let value = words.first().map_or("", String::as_str);
            match *name {
                "crt" | "default-crt" | "crt-list" => named.push((*name, value)),
                "tls-ticket-keys" => {
                    tickets = Some(store.ticket_keys(value, world).map_err(Wrong::Word)?);
                }
                "generate-certificates" => makes = true,
                "ca-sign-file" => signs = Some(value),
                "ca-sign-pass" => pass = value,
                name => settings.take(name, value).map_err(Wrong::Word)?,
            }
        }
        let defaults = &store.defaults;
        let mut settings = settings.or(defaults.for_bind(&bind.place));
        if speaks_http {
            if settings.alpn.is_none() {
                settings.take("alpn", "h2,http/1.1").map_err(Wrong::Word)?;
            }
            settings.keep(TO_CLIENTS);
        }
        store.trust(&settings, world).map_err(Wrong::Word)?;
        let addresses: Vec<&str> = bind.addresses.iter().map(|address| address.1.as_str()).collect();
        let mut line = Line {
            settings: Arc::new(settings),
            speaks_http,
            sources: Vec::new(),
            signer: if makes { Some(signer((signs, pass), bind, defaults, world)?) } else { None },
            proxy: proxy.name.clone(),
            title: addresses.join(","),
            place: bind.place.clone(),
        };
        for (word, value) in named {
            let source = match word {
                "crt-list" => {
                    listed(value, &line, store, world)
                        .map_err(|why| Wrong::Word(format!("'crt-list' : {why}")))?;
                    Source::List(value.to_owned())
                }
                _ => match store.find(value, world).map_err(Wrong::Word)? {
                    Found::Certificates(names) => {
                        for name in &names {
                            let wanted = store.updates.want(name, None, defaults.updates_ocsp, false);
                            wanted.map_err(Wrong::Word)?;
                        }
                        Source::Certificates { names, settings: None, is_default: word == "default-crt" }
                    }
                    Found::List(path) => Source::List(path),
                },
            };
            line.sources.push(source);
        }
        // As in HAProxy, later `ssl-f-use` lines take precedence.
        for (_, words, _) in proxy.others.iter().rev().filter(|(name, ..)| *name == "ssl-f-use") {
            line.sources.push(used(words, &line, store, world).map_err(Wrong::Word)?);
        }
        let parameters = store.parameters(world).map_err(Wrong::Word)?;
        let table = Table::build(&line, &store.files(), defaults, (&parameters, &store.made))?;
        let table = Arc::new(ArcSwap::from_pointee(table));
        let context = first(&line, Arc::clone(&table), defaults.capture)?;
        // Other processes identify the `bind` line by its index within the proxy.
        let place = proxy.binds.iter().position(|other| other.place == bind.place).unwrap_or_default();
        let own = || store.lines.keys(format!("{}/{place}", proxy.name));
        let tickets =
            tickets.or_else(own).ok_or_else(|| Wrong::Word("there is no chance for keys".into()))?;
        Ok(Self {
            context,
            table,
            line,
            tickets,
            admission_changed: AtomicBool::new(false),
            keeps: keeps || defaults.bind.keeps_secrets || defaults.capture > 0,
        })
    }

    /// Returns a warning for each expired certificate.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let Ok(now) = Asn1Time::days_from_now(0) else { return Vec::new() };
        let table = self.table();
        let mut names: Vec<_> = table
            .shown
            .iter()
            .filter(|shown| shown.pair.certificate.not_after() < now)
            .map(|shown| (&shown.name, shown.pair.certificate.not_after()))
            .collect();
        names.dedup_by_key(|(name, _)| Arc::clone(name));
        names
            .into_iter()
            .map(|(name, end)| format!("the certificate '{name}' has expired on {end}."))
            .collect()
    }

    /// Returns the current certificate table.
    pub(crate) fn table(&self) -> Arc<Table> {
        self.table.load_full()
    }

    /// Rebuilds the certificate table from updated `files`.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the files are incompatible with the `bind` line.
    pub(crate) fn anew(&self, files: &Files, store: &Store) -> Result<Table, String> {
        // The DH parameters were cached when the line was first compiled.
        let parameters = store.parameters(&haproxy_cfg_parser::SystemWorld::default())?;
        let table = Table::build(&self.line, files, &store.defaults, (&parameters, &store.made));
        table.map_err(|wrong| self.words(wrong))
    }

    /// Rebuilds the table for a single replaced certificate. Returns `None` if a full rebuild is
    /// needed.
    ///
    /// # Errors
    /// Returns HAProxy's error message if the certificate is incompatible with the `bind` line.
    pub(crate) fn renewed(
        &self,
        pair: &Arc<Pair>,
        files: &Files,
        store: &Store,
    ) -> Result<Option<Table>, String> {
        self.table().renewed(pair, &store.defaults, files).map_err(|wrong| self.words(wrong))
    }

    /// Formats an error for a runtime API response.
    fn words(&self, wrong: Wrong) -> String {
        match wrong {
            Wrong::Word(reason) => reason,
            Wrong::Need(reason) => format!("Proxy '{}': {reason}", self.line.proxy),
            Wrong::Line(reason, end) => {
                let Line { proxy, title, place, .. } = &self.line;
                format!("Proxy '{proxy}': {reason} bind '{title}' at [{place}]{end}")
            }
        }
    }

    /// Installs a new certificate table for future handshakes.
    pub(crate) fn show(&self, table: Table) {
        self.admission_changed.fetch_or(table.admission != self.table.load().admission, Ordering::Relaxed);
        self.table.store(Arc::new(table));
    }

    /// Returns true if `next` would accept every handshake that this endpoint has accepted.
    pub(crate) fn admits_like(&self, next: &Self) -> bool {
        !self.admission_changed.load(Ordering::Relaxed)
            && self.table.load().admission == next.table.load().admission
    }

    /// Creates a TLS session for a new client.
    ///
    /// # Errors
    /// Fails if the TLS library runs out of memory.
    pub(crate) fn session(&self) -> Result<Ssl, ErrorStack> {
        let mut session = Ssl::new(&self.context)?;
        let table = self.table.load();
        if table.verifies {
            blame::watch(&mut session)?;
            tickets::limit_lifetime(&mut session, self.line.settings.lifetime)?;
        }
        if table.takes_early {
            library::set_early_data(&mut session, EARLY)?;
        }
        if self.keeps {
            kept::begin(&mut session)?;
        }
        tickets::lend(&mut session, &self.tickets)?;
        session.set_accept_state();
        Ok(session)
    }
}

/// Builds the initial context. The ClientHello callback switches each session to its certificate's
/// context.
fn first(line: &Line, table: Arc<ArcSwap<Table>>, capture: usize) -> Result<SslContext, Wrong> {
    let wrong = |error: &ErrorStack| {
        Wrong::Word(format!("unable to allocate SSL context: {}", super::pair::told(error)))
    };
    let mut context = begin(&line.settings, Side::Answering, &Trust::default())
        .map_err(|reason| Wrong::Line(format!("{reason} for"), "."))?;
    // A certificate may allow different TLS versions than its `bind` line.
    context.set_min_proto_version(None).map_err(|error| wrong(&error))?;
    context.set_max_proto_version(None).map_err(|error| wrong(&error))?;
    sys::ticket::seal_tickets::<Shared>(&mut context);
    library::choose_by_hello(&mut context, move |session| {
        kept::hello(session, capture);
        choose(session, &table.load())
    });
    // Acknowledge the client's SNI extension.
    context.set_servername_callback(|_, _| Ok(()));
    Ok(context.build())
}

/// Selects a session's certificate by SNI. Returns `false` if none applies.
fn choose(session: &mut SslRef, table: &Table) -> Result<bool, ErrorStack> {
    let name = sys::hello_extension(session, SERVER_NAME).and_then(tls_hello::host_name);
    let name = name.and_then(|name| str::from_utf8(name).ok());
    let Some(choice) = table.choose(name) else { return Ok(false) };
    choice.enter(session)?;
    Ok(true)
}

/// Loads the CA for `generate-certificates`.
fn signer(
    (file, pass): (Option<&str>, &str),
    bind: &Bind,
    defaults: &Defaults,
    world: &dyn World,
) -> Result<Arc<Signer>, Wrong> {
    let place = &bind.place;
    let Some(file) = file else {
        return Err(Wrong::Need(format!(
            "cannot enable certificate generation, no CA certificate File configured at [{place}]."
        )));
    };
    let file = defaults.authorities(file);
    let signer = Signer::read(&file, pass, defaults, world);
    signer.map(Arc::new).map_err(|why| {
        Wrong::Need(format!(
            "Failed to read CA certificate file '{file}' at [{place}]. Chain loading failed: {why}"
        ))
    })
}

/// Loads a crt-list and the CA files that its entries refer to.
fn listed(path: &str, line: &Line, store: &Store, world: &dyn World) -> Result<(), String> {
    store.list(path, world)?;
    let list = store.files().lists.get(path).cloned().unwrap_or_default();
    for item in &list.items {
        let is_without = |name: &String| name.starts_with('!') && name != "!*";
        if item.names.iter().any(is_without) && !item.names.iter().any(|name| name.starts_with('*')) {
            store.remark(Severity::Warning, format!(
                "parsing [{}]: crt-list: negative filters on crt-list line \"{}\" without a positive wildcard filter won't do \
                 anything!",
                line.place, item.certificate
            ));
        }
    }
    for item in list.items.iter().filter(|item| !item.options.is_empty()) {
        store.trust(&line.with(item.settings())?, world)?;
    }
    Ok(())
}

/// Loads the certificate of an `ssl-f-use` directive.
fn used(words: &[String], line: &Line, store: &Store, world: &dyn World) -> Result<Source, String> {
    let text = match words {
        [word, certificate, options @ ..] if word == "crt" => {
            format!("{certificate} [{}]", options.join(" "))
        }
        _ => return Err("'ssl-f-use' expects 'crt' with a certificate first".into()),
    };
    let item = super::list::Item::read(&text, 0)?.unwrap_or_default();
    let names = store.named(&item, world)?;
    let settings = line.with(item.settings())?;
    store.trust(&settings, world)?;
    Ok(Source::Certificates { names, settings: Some(Arc::new(settings)), is_default: false })
}
