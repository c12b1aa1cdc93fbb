//! Certificate table of a `bind` line: maps each SNI name to a set of certificates and the TLS context that
//! serves them.
//!
//! Certificates are identified by their [`Position`]. A name can have several, such as an RSA and an ECDSA one. All
//! names with the same matches share one [`CertificateChoice`], which owns the context. A table in use never
//! changes: a runtime update edits a clone, which shares everything else with the original ([`edit`]).

mod edit;
mod lines;
mod successors;
#[cfg(test)]
mod tests;

pub(crate) use lines::KeyTypes;

use super::capture;
use super::context::{
    Builder, Role, Trust, add_certificates, amend_ciphers, enable_stapling, new_builder, verify_mode,
};
use super::endpoint::{BindLine, EndpointError, MAX_EARLY_DATA, Source};
use super::generate::CertificateGenerator;
use super::list::CrtListEntry;
use super::names::{Matches, SniIndex};
use super::pair::{CertifiedKey, library_reason};
use super::settings::{Defaults, KeywordError, Settings, Verify};
use super::store::{Files, Store};
use crate::sys::{self, library};
use crate::{dialect, versions};
use imbl::OrdMap;
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::pkey::Params;
use openssl::ssl::{SslContext, SslRef, SslVersion};
use sha2::{Digest, Sha256};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// The `legacy_version` of a ClientHello for TLS 1.2 or later.
const HELLO_TLS_1_2: u16 = 0x0303;

/// The place of a certificate in the order of its `bind` line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Position {
    /// The index in [`BindLine::sources`].
    source: usize,
    /// The key of the crt-list entry, or the index among the source's certificates.
    entry: usize,
}

/// The order in which certificates that match a name equally well are preferred. As in HAProxy, a certificate goes last
/// when it is added or replaced at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Rank {
    sequence: usize,
    position: Position,
}

/// What a table is built from.
#[derive(Clone, Copy)]
pub(crate) struct Inputs<'a> {
    pub(crate) line: &'a BindLine,
    /// The files to use instead of those of `store`, which the caller may have locked.
    pub(crate) files: &'a Files,
    pub(crate) store: &'a Store,
}

/// A certificate as configured on a `bind` line.
#[derive(Clone)]
pub(crate) struct ServedCertificate {
    position: Position,
    /// The first part of the [`Rank`]. It is equal for all certificates until a runtime change.
    sequence: usize,
    /// Name in the certificate store.
    pub(crate) name: Arc<str>,
    pub(crate) pair: Arc<CertifiedKey>,
    pub(crate) settings: Arc<Settings>,
    /// SNI filters from the crt-list entry. If there are any, they are matched instead of the certificate's
    /// own names.
    pub(crate) sni_filters: Vec<String>,
    /// Whether this certificate is served when no name matches.
    pub(crate) is_default: bool,
    /// Whether this is the `bind` line's first certificate, or part of its first bundle. That makes it a default.
    pub(crate) is_first: bool,
    /// Line number of the crt-list entry, if it comes from one.
    pub(crate) line: Option<usize>,
}

impl ServedCertificate {
    /// Looks up a usable certificate. The result has no SNI filters and is not a default.
    fn find(name: &str, position: Position, settings: &Arc<Settings>, files: &Files) -> Option<Self> {
        let (name, stored) = files.certificates.get_key_value(name)?;
        Some(Self {
            position,
            sequence: 0,
            name: Arc::clone(name),
            pair: Arc::clone(stored.pair()?),
            settings: Arc::clone(settings),
            sni_filters: Vec::new(),
            is_default: false,
            is_first: false,
            line: None,
        })
    }

    /// Looks up the certificate of a crt-list entry that is not the `bind` line's first.
    fn of_entry(
        entry: &CrtListEntry,
        position: Position,
        settings: &Arc<Settings>,
        files: &Files,
    ) -> Option<Self> {
        let mut served = Self::find(&entry.certificate, position, settings, files)?;
        served.sni_filters.clone_from(&entry.names);
        served.line = Some(entry.line);
        served.is_default = entry.names.iter().any(|name| name == "*");
        Some(served)
    }

    fn rank(&self) -> Rank {
        Rank { sequence: self.sequence, position: self.position }
    }

    /// Returns what identifies this use of a certificate even if its crt-list is replaced, which changes positions.
    fn identity(&self) -> (usize, Option<usize>, Arc<str>) {
        (self.position.source, self.line, Arc::clone(&self.name))
    }

    /// Returns the SNI filters, or the certificate's own names if there are none.
    pub(crate) fn effective_names(&self) -> &[String] {
        if self.sni_filters.is_empty() { &self.pair.names } else { &self.sni_filters }
    }
}

/// The certificates of a `bind` line, indexed by SNI.
#[derive(Clone)]
pub(crate) struct CertificateTable {
    certificates: OrdMap<Position, Arc<ServedCertificate>>,
    /// Positions by the certificate's name in the store.
    by_name: imbl::HashMap<Arc<str>, Vec<Position>>,
    sni_index: SniIndex<Rank>,
    /// Certificates by IP address, for clients that send no host name. Empty with `strict-sni`.
    pub(crate) addresses: imbl::HashMap<IpAddr, Vec<Rank>>,
    defaults: imbl::OrdSet<Rank>,
    /// A [`Rank::sequence`] that is higher than all in use.
    next_sequence: usize,
    /// What to serve for the matches of each name and address.
    choices: imbl::HashMap<Matches<Rank>, SharedChoice>,
    /// The distinct settings of the certificates.
    profiles: imbl::HashMap<Arc<Settings>, Profile>,
    dh_parameters: Arc<Dh<Params>>,
    /// What to serve if nothing matches. `None` with `strict-sni`.
    default: Option<Arc<CertificateChoice>>,
    /// Generates certificates for SNI names that have none (`generate-certificates`).
    generator: Option<Arc<CertificateGenerator>>,
    /// Whether client certificates are verified for any certificate in this table.
    pub(crate) verifies: bool,
    /// Whether early data is accepted for any certificate in this table.
    pub(crate) accepts_early_data: bool,
    /// Digest of the settings that determine whether a client's handshake succeeds, such as client
    /// verification, TLS versions and ciphers. Renewing a certificate with the same key type does not change it.
    pub(crate) admission: u64,
}

#[derive(Clone)]
struct SharedChoice {
    choice: Arc<CertificateChoice>,
    successors: Vec<successors::Successor>,
    /// The number of name groups and addresses that select the choice.
    users: usize,
}

impl SharedChoice {
    fn current(&self) -> Arc<CertificateChoice> {
        Arc::clone(successors::current(&self.successors).unwrap_or(&self.choice))
    }
}

/// What the certificates with equal settings have in common.
#[derive(Clone)]
struct Profile {
    trust: Trust,
    /// Digest of the settings that determine whether a handshake succeeds.
    policy: u64,
    /// The number of certificates with these settings.
    users: usize,
}

impl Profile {
    fn new(settings: &Settings, trust: Trust) -> Self {
        let parts = (trust.digest(settings), settings.versions, &settings.ciphers, &settings.ciphersuites);
        let policy = std::hash::BuildHasher::hash_one(&xxhash_rust::xxh3::Xxh3DefaultBuilder, parts);
        Self { trust, policy, users: 0 }
    }
}

/// The certificates that can be served for an SNI name, and their TLS settings. There is one certificate per
/// key type, such as RSA or ECDSA.
pub(crate) struct CertificateChoice {
    pairs: Vec<Arc<CertifiedKey>>,
    /// The settings of the first certificate.
    settings: Arc<Settings>,
    /// A choice for each certificate if they cannot share a context, and otherwise empty.
    lines: Vec<Self>,
    /// Whether the key exchange groups differ from those of the `bind` line.
    has_own_groups: bool,
    /// Whether the `bind` line itself allows TLS 1.3.
    bind_allows_tls_1_3: bool,
    trust: Trust,
    dh_parameters: Arc<Dh<Params>>,
    /// TLS context, built on first use because most certificates of a large set are not requested soon
    /// after loading.
    context: OnceLock<Option<ServingContext>>,
    /// The context for handshakes in which `sigalgs` makes the RSA certificate unusable.
    context_without_rsa: OnceLock<Option<ServingContext>>,
}

struct ServingContext {
    context: SslContext,
    versions: versions::Range,
    preferences: dialect::Preferences,
}

impl CertificateTable {
    /// Builds the table for a `bind` line from the store's files.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub(crate) fn build(inputs: Inputs<'_>, dh_parameters: Arc<Dh<Params>>) -> Result<Self, EndpointError> {
        Self::from_certificates(served_certificates(inputs.line, inputs.files)?, inputs, dh_parameters)
    }

    /// Builds a new table that keeps this one's order of preference. The certificates that pass `is_replaced` go last,
    /// followed by those that this table lacks.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub(crate) fn rebuilt(
        &self,
        inputs: Inputs<'_>,
        is_replaced: impl Fn(&ServedCertificate) -> bool,
    ) -> Result<Self, EndpointError> {
        let mut order: Vec<&Arc<ServedCertificate>> = self.certificates().collect();
        order.sort_by_cached_key(|served| (is_replaced(served), served.rank()));
        let sequences: HashMap<_, usize> =
            order.iter().enumerate().map(|(sequence, served)| (served.identity(), sequence)).collect();

        let mut certificates = served_certificates(inputs.line, inputs.files)?;
        for served in &mut certificates {
            let sequence = sequences.get(&served.identity()).copied().unwrap_or(order.len());
            Arc::make_mut(served).sequence = sequence;
        }
        Self::from_certificates(certificates, inputs, Arc::clone(&self.dh_parameters))
    }

    fn from_certificates(
        certificates: Vec<Arc<ServedCertificate>>,
        inputs: Inputs<'_>,
        dh_parameters: Arc<Dh<Params>>,
    ) -> Result<Self, EndpointError> {
        let line = inputs.line;
        // A `bind` line needs a certificate unless it has `strict-sni`. With `generate-certificates` it
        // always needs one, because generated certificates reuse its key.
        if certificates.is_empty() && (!line.has_strict_sni() || line.signer.is_some()) {
            return Err(EndpointError::BindLine(
                "no SSL certificate specified for".into(),
                " (use 'crt').".into(),
            ));
        }

        let mut table = Self {
            certificates: OrdMap::new(),
            by_name: imbl::HashMap::new(),
            sni_index: SniIndex::default(),
            addresses: imbl::HashMap::new(),
            defaults: imbl::OrdSet::new(),
            next_sequence: 0,
            choices: imbl::HashMap::new(),
            profiles: imbl::HashMap::new(),
            dh_parameters,
            default: None,
            generator: None,
            verifies: false,
            accepts_early_data: false,
            admission: 0,
        };
        table.replace(&[], &certificates, inputs)?;
        table.admission = table.admission_digest(line);
        Ok(table)
    }

    /// Returns the certificates in configuration order.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &Arc<ServedCertificate>> {
        self.certificates.values()
    }

    /// Returns each use of the store's certificate `name`.
    pub(crate) fn uses_of(&self, name: &str) -> Vec<Arc<ServedCertificate>> {
        let positions = self.by_name.get(name).into_iter().flatten();
        positions.filter_map(|position| self.certificates.get(position).cloned()).collect()
    }

    /// Counts the certificates whose settings pass `test`.
    pub(crate) fn count_with(&self, test: impl Fn(&Settings) -> bool) -> usize {
        self.profiles.iter().filter(|(settings, _)| test(settings)).map(|(_, profile)| profile.users).sum()
    }

    /// Selects the certificates for a client's SNI or, if it sent none, for its `destination`.
    pub(crate) fn choose(
        &self,
        name: Option<&str>,
        destination: Option<IpAddr>,
    ) -> Option<Arc<CertificateChoice>> {
        if let Some(name) = name
            && let Some(shared) = self.choices.get(&self.sni_index.find(name))
        {
            return Some(shared.current());
        }
        if let Some(generator) = &self.generator
            && let Some(name) = name
            && let Some(choice) = generator.choose(name)
        {
            return Some(choice);
        }

        let address = match name {
            // Some clients send an address as the name.
            Some(name) => name.parse::<IpAddr>().ok(),
            None => destination,
        };
        if let Some(address) = address
            && let Some(ranks) = self.addresses.get(&address.to_canonical())
            && let Some(shared) = self.choices.get(&Matches::equal(ranks.clone()))
        {
            return Some(shared.current());
        }
        self.default.clone()
    }

    /// Returns the distinct values of [`Profile::policy`].
    fn policies(&self) -> BTreeSet<u64> {
        self.profiles.values().map(|profile| profile.policy).collect()
    }

    /// Returns whether the SNI name can decide if a handshake succeeds. It can with `strict-sni`, or if the
    /// certificates have different verification, version or cipher settings.
    fn admits_by_name(&self, line: &BindLine) -> bool {
        line.has_strict_sni() || self.policies().len() > 1
    }

    /// Computes [`Self::admission`].
    fn admission_digest(&self, line: &BindLine) -> u64 {
        let mut hasher = DefaultHasher::new();
        (line.has_strict_sni(), self.policies()).hash(&mut hasher);
        if self.admits_by_name(line) {
            let admits_by_key_type = self.policies().len() > 1;
            for served in self.certificates() {
                let policy = self.profiles.get(&served.settings).map(|profile| profile.policy);
                (policy, served.effective_names(), served.is_default).hash(&mut hasher);
                if admits_by_key_type {
                    served.pair.key_type().as_raw().hash(&mut hasher);
                }
            }
        }
        hasher.finish()
    }
}

/// Validates all certificates and their settings. Returns a profile without users for each distinct `Settings`.
fn validate_all(
    certificates: &[Arc<ServedCertificate>],
    defaults: &Defaults,
    files: &Files,
) -> Result<Vec<(Arc<Settings>, Profile)>, EndpointError> {
    let mut profiles = Vec::new();
    let mut test_contexts = HashMap::new();
    for served in certificates {
        let test_context = match test_contexts.entry(Arc::as_ptr(&served.settings)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let (trust, test_context) = validate_settings(&served.settings, defaults, files)?;
                profiles.push((Arc::clone(&served.settings), Profile::new(&served.settings, trust)));
                entry.insert(test_context)
            }
        };
        // The certificate's key may be too short for the security level.
        validate_certificate(test_context, &served.name, &served.pair)?;
    }
    Ok(profiles)
}

/// Checks that the library accepts a certificate, by loading it into a temporary context.
fn validate_certificate(
    test_context: &mut Builder,
    name: &str,
    pair: &CertifiedKey,
) -> Result<(), EndpointError> {
    let rejected = |kind: &str, reason: &str| {
        EndpointError::Keyword(format!(
            "unable to load {kind} certificate into SSL Context '{name}': {reason}."
        ))
    };
    let Builder { context, security_level, .. } = test_context;
    dialect::check_strength(&pair.certificate, true, *security_level)
        .map_err(|reason| rejected("SSL", reason))?;
    context
        .set_certificate(&pair.certificate)
        .map_err(|error| rejected("SSL", &(library_reason(&error) + dialect::REMEDY)))?;
    for authority in &pair.parts.chain {
        dialect::check_strength(authority, false, *security_level)
            .map_err(|reason| rejected("chain", reason))?;
        library::add_to_chain(context, authority)
            .map_err(|error| rejected("chain", &library_reason(&error)))?;
    }
    Ok(())
}

/// Validates `settings` by building a temporary context. Returns their CAs and CRLs, and that context.
fn validate_settings(
    settings: &Settings,
    defaults: &Defaults,
    files: &Files,
) -> Result<(Trust, Builder), EndpointError> {
    let verifies = settings.verify.unwrap_or_default() != Verify::None;
    // Without a CA no client could be verified; fail instead of silently skipping verification.
    if verifies && settings.ca_file.is_none() && settings.ca_verify_file.is_none() {
        return Err(EndpointError::BindLine(
            "verify is enabled but no CA file specified for".into(),
            ".".into(),
        ));
    }
    let trust = Trust::find(settings, defaults, files);
    let test_context = new_builder(settings, Role::Server, &trust).map_err(EndpointError::of_settings)?;
    Ok((trust, test_context))
}

impl CertificateChoice {
    pub(crate) fn needs_client_certificate(&self) -> bool {
        self.settings.verify == Some(Verify::Required)
    }

    pub(crate) fn requests_client_certificate(&self) -> bool {
        matches!(self.settings.verify, Some(Verify::Optional | Verify::Required))
    }

    pub(crate) fn offers(&self, protocol: &[u8]) -> bool {
        self.settings.alpn.as_ref().is_some_and(|protocols| protocols.has(protocol))
    }

    /// Returns whether one context would send a certificate with the signed certificate timestamps (SCTs) of another.
    fn has_conflicting_scts(&self) -> bool {
        library::HAS_ONE_SCT_LIST_PER_CONTEXT
            && self.pairs.len() > 1
            && self.pairs.iter().any(|pair| pair.parts.sctl.is_some())
    }

    pub(crate) fn pairs(&self) -> &[Arc<CertifiedKey>] {
        &self.pairs
    }

    /// Returns a copy with the same TLS settings but with the certificates `pairs`.
    pub(crate) fn with_certificates(&self, pairs: Vec<Arc<CertifiedKey>>) -> Self {
        Self {
            pairs,
            settings: Arc::clone(&self.settings),
            lines: Vec::new(),
            has_own_groups: self.has_own_groups,
            bind_allows_tls_1_3: self.bind_allows_tls_1_3,
            trust: self.trust.clone(),
            dh_parameters: Arc::clone(&self.dh_parameters),
            context: OnceLock::new(),
            context_without_rsa: OnceLock::new(),
        }
    }

    /// Makes a TLS connection use these certificates and their settings. `ciphers` are those of its ClientHello.
    pub(crate) fn apply_to(&self, session: &mut SslRef, ciphers: &[u8]) -> Result<(), ErrorStack> {
        if !self.lines.is_empty() {
            let client = KeyTypes::of_client(session, ciphers, self.bind_allows_tls_1_3);
            return self.line_for(client).apply_to(session, ciphers);
        }

        let avoids_rsa = self.must_avoid_rsa(session);
        let slot = if avoids_rsa { &self.context_without_rsa } else { &self.context };
        let ServingContext { context, versions, preferences } =
            slot.get_or_init(|| self.build_context(avoids_rsa).ok()).as_ref().ok_or_else(ErrorStack::get)?;
        session.set_ssl_context(context)?;
        session.set_verify(verify_mode(&self.settings, Role::Server));
        let accepts_early_data = self.settings.allow_0rtt == Some(true);
        library::set_early_data(session, if accepts_early_data { MAX_EARLY_DATA } else { 0 })?;

        // An `SSL` object copies the groups and the version range from its first context, so switching to another
        // context does not update them.
        session.set_min_proto_version(Some(versions.min))?;
        session.set_max_proto_version(Some(versions.max))?;
        preferences.apply(session, ciphers)
    }

    /// Returns whether `sigalgs`, which applies from TLS 1.2 on, excludes RSA and another key type is available.
    /// OpenSSL would still select an RSA cipher, and then fail.
    fn must_avoid_rsa(&self, session: &SslRef) -> bool {
        let Some(sigalgs) = &self.settings.sigalgs else { return false };
        self.pairs.len() > 1
            && !sigalgs.as_bytes().windows(3).any(|part| part.eq_ignore_ascii_case(b"rsa"))
            && sys::hello_version(session) >= HELLO_TLS_1_2
    }

    fn build_context(&self, avoids_rsa: bool) -> Result<ServingContext, ErrorStack> {
        let Builder { mut context, security_level, versions } =
            new_builder(&self.settings, Role::Server, &self.trust).map_err(|_| ErrorStack::get())?;
        add_certificates(&mut context, &self.pairs, &self.dh_parameters)?;
        if self.pairs.len() > 1 {
            // Before TLS 1.3 the cipher selects the certificate. As in HAProxy, ECDSA comes before RSA.
            amend_ciphers(&mut context, if avoids_rsa { "!aRSA" } else { "+aRSA" });
        }
        enable_stapling(&mut context, &self.pairs)?;
        capture::attach_certificates(&mut context, &self.pairs)?;

        // A resumed session skips client verification, so it must not survive a change of the verification
        // settings or certificates. Hash both into the session ID context: the library resumes a session only
        // if that value is unchanged.
        let mut session_id_context = Sha256::new_with_prefix(self.trust.digest(&self.settings));
        // A session that another library has established is verified again.
        session_id_context.update(crate::interface().0);
        if self.settings.verify.unwrap_or_default() != Verify::None {
            session_id_context.update(security_level.to_be_bytes());
        }
        for pair in &self.pairs {
            session_id_context.update(pair.certificate.to_der()?);
        }
        let session_id_context = session_id_context.finalize();
        context.set_session_id_context(&session_id_context)?;
        crate::quic::store_session_id_context(&mut context, session_id_context.into())?;
        let preferences = dialect::Preferences::new(&self.settings, versions, self.has_own_groups);
        Ok(ServingContext { context: context.build(), versions, preferences })
    }
}

/// Lists the certificates of a `bind` line in configuration order.
fn served_certificates(line: &BindLine, files: &Files) -> Result<Vec<Arc<ServedCertificate>>, EndpointError> {
    let mut certificates = Vec::new();
    let mut is_first = true;
    // Most crt-list entries have identical settings; share them so that they are processed once.
    let mut distinct_settings: HashSet<Arc<Settings>> = HashSet::new();
    for (source, contents) in line.sources.iter().enumerate() {
        match contents {
            Source::Certificates { names, settings, is_default } => {
                let settings = settings.as_ref().unwrap_or(&line.settings);
                for (entry, name) in names.iter().enumerate() {
                    let position = Position { source, entry };
                    let Some(mut served) = ServedCertificate::find(name, position, settings, files) else {
                        continue;
                    };
                    served.is_first = is_first;
                    served.is_default = is_first || *is_default;
                    certificates.push(Arc::new(served));
                }
                is_first = false;
            }
            Source::List(path) => {
                let list = files.lists.get(path.as_str()).cloned().unwrap_or_default();
                let default_count = if is_first { list.first_bundle_len() } else { 0 };
                for (index, (key, entry)) in list.items.with_keys().enumerate() {
                    let settings = line.settings_of(entry)?;
                    let shared = distinct_settings.get(&settings).cloned().unwrap_or(settings);
                    distinct_settings.insert(Arc::clone(&shared));

                    let position = Position { source, entry: key };
                    if let Some(mut served) = ServedCertificate::of_entry(entry, position, &shared, files) {
                        served.is_first = index < default_count;
                        served.is_default |= served.is_first;
                        certificates.push(Arc::new(served));
                    }
                    is_first = false;
                }
            }
        }
    }
    Ok(certificates)
}

impl BindLine {
    fn has_strict_sni(&self) -> bool {
        self.settings.strict_sni.unwrap_or_default()
    }

    fn allows_tls_1_3(&self) -> bool {
        self.is_quic || self.settings.versions.range().is_some_and(|range| range.max == SslVersion::TLS1_3)
    }

    fn settings_of(&self, entry: &CrtListEntry) -> Result<Arc<Settings>, KeywordError> {
        if entry.options.is_empty() {
            return Ok(Arc::clone(&self.settings));
        }
        self.settings_with(entry.settings()).map(Arc::new)
    }

    /// Returns the `bind` line's settings overridden by a certificate's own options.
    ///
    /// # Errors
    /// Fails if an option is unsupported or its value is invalid.
    pub(crate) fn settings_with<'a>(
        &self,
        options: impl Iterator<Item = &'a (&'static str, String)>,
    ) -> Result<Settings, KeywordError> {
        let mut own = Settings::default();
        for (name, value) in options {
            if let Some(reason) = super::unsupported_reason(name) {
                return Err(KeywordError::Unsupported { name, reason });
            }
            own.apply_keyword(name, value)?;
        }

        if self.is_quic {
            // A crt-list may be shared with TCP listeners, whose ALPN protocols do not apply to QUIC.
            own.alpn = None;
            crate::quic::retain_usable_suites(&mut own);
        } else if self.speaks_http {
            own.retain_alpn(self.http_versions);
        }
        own.versions = own.versions.within(self.settings.versions);
        Ok(own.or(&self.settings))
    }
}

/// Keeps the first certificate of each key type, because a client may support only some types.
fn first_of_each_key_type<'a>(
    all: impl Iterator<Item = &'a Arc<ServedCertificate>>,
) -> Vec<&'a Arc<ServedCertificate>> {
    let mut chosen: Vec<&Arc<ServedCertificate>> = Vec::new();
    for served in all {
        if !chosen.iter().any(|known| known.pair.key_type() == served.pair.key_type()) {
            chosen.push(served);
        }
    }
    chosen
}
