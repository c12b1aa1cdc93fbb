//! Certificate table of a `bind` line: maps SNI names to certificates, with a TLS context for each
//! choice.

use super::context::{Side, Trust, begin, mode, show, vouch};
use super::endpoint::{EARLY, Line, Source, Wrong};
use super::kept;
use super::made::{Cache, Maker};
use super::names::Names;
use super::pair::{Pair, told};
use super::protocols::TO_CLIENTS;
use super::settings::{Defaults, Settings, Verify};
use super::store::Files;
use crate::plan::fingerprint;
use crate::sys::library;
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::pkey::Params;
use openssl::ssl::{SslContext, SslContextBuilder, SslRef};
use sha2::{Digest, Sha256};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, OnceLock};

/// A certificate as configured on a `bind` line.
#[derive(Clone)]
pub(crate) struct Shown {
    /// Name in the certificate store.
    pub(crate) name: Arc<str>,
    pub(crate) pair: Arc<Pair>,
    pub(crate) settings: Arc<Settings>,
    /// SNI filters, which replace the names in the certificate.
    pub(crate) names: Vec<String>,
    /// Whether this certificate is served when no name matches.
    pub(crate) is_default: bool,
    /// Whether this is the line's first certificate, which makes it an implicit default.
    pub(crate) is_first: bool,
    /// Line number of the crt-list entry, if it comes from one.
    pub(crate) line: Option<usize>,
}

impl Shown {
    /// Returns the SNI filters, or the certificate's own names if there are none.
    pub(crate) fn all_names(&self) -> &[String] {
        if self.names.is_empty() { &self.pair.names } else { &self.names }
    }
}

/// The certificates of a `bind` line, indexed by SNI.
pub(crate) struct Table {
    pub(crate) shown: Vec<Arc<Shown>>,
    names: Arc<Names<u32>>,
    choices: HashMap<Arc<[u32]>, Arc<Choice>>,
    default: Option<Arc<Choice>>,
    /// Generator for names without a certificate (`generate-certificates`).
    maker: Option<Maker>,
    /// Whether any entry verifies client certificates.
    pub(crate) verifies: bool,
    /// Whether any entry accepts early data.
    pub(crate) takes_early: bool,
    /// Digest of the conditions under which a handshake succeeds. Renewing a certificate does not change it.
    pub(crate) admission: u64,
}

/// The certificates for one set of names, one per key type, with their session settings.
pub(crate) struct Choice {
    pairs: Vec<Arc<Pair>>,
    settings: Arc<Settings>,
    trust: Trust,
    parameters: Arc<Dh<Params>>,
    /// Built on first use, because most of a large certificate set is not requested soon.
    context: OnceLock<Option<SslContext>>,
}

impl Table {
    /// Builds the table for a `bind` line from the store's files.
    ///
    /// # Errors
    /// Returns HAProxy's error message for invalid settings.
    pub(crate) fn build(
        line: &Line,
        files: &Files,
        defaults: &Defaults,
        (parameters, cache): (&Arc<Dh<Params>>, &Arc<Cache>),
    ) -> Result<Self, Wrong> {
        let shown = shown(line, files)?;
        let is_strict = line.settings.strict.unwrap_or_default();
        // Generated certificates reuse an existing certificate's key, so they also require one.
        if shown.is_empty() && (!is_strict || line.signer.is_some()) {
            return Err(Wrong::Line("no SSL certificate specified for".into(), " (use 'crt')."));
        }
        let mut trusts: HashMap<*const Settings, Trust> = HashMap::new();
        let mut trials: HashMap<*const Settings, SslContextBuilder> = HashMap::new();
        for one in &shown {
            let settings = Arc::as_ptr(&one.settings);
            let trial = match trials.entry(settings) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(place) => {
                    let (trust, trial) = examine(&one.settings, defaults, files)?;
                    trusts.insert(settings, trust);
                    place.insert(trial)
                }
            };
            // The key may be too short for the library's security level.
            fit(trial, &one.name, &one.pair)?;
        }
        let choice = |set: &[u32]| {
            let chosen = one_of_each_kind(set.iter().filter_map(|&index| shown.get(index as usize)));
            let settings = Arc::clone(&chosen.first()?.settings);
            Some(Arc::new(Choice {
                trust: trusts.get(&Arc::as_ptr(&settings)).cloned().unwrap_or_default(),
                pairs: chosen.iter().map(|one| Arc::clone(&one.pair)).collect(),
                settings,
                parameters: Arc::clone(parameters),
                context: OnceLock::new(),
            }))
        };
        let mut names = Names::default();
        let mut unnamed = Vec::new();
        for (index, one) in (0..).zip(&shown) {
            one.all_names().iter().filter(|name| *name != "*").for_each(|name| names.add(name, index));
            if one.is_default {
                unnamed.push(index);
            }
        }
        let mut choices = HashMap::new();
        for set in names.sets() {
            if !choices.contains_key(&set[..])
                && let Some(choice) = choice(&set)
            {
                choices.insert(set.into(), choice);
            }
        }
        // The default certificates serve unmatched names unless `strict-sni` is set, and are the
        // template for generated ones.
        let first = choice(&unnamed);
        let maker = line.signer.as_ref().zip(first.clone());
        let maker = maker.map(|(signer, first)| Maker::new(signer, cache, first));
        let default = first.filter(|_| !is_strict);
        choices.values().chain(&default).try_for_each(|choice| choice.fit())?;
        let verifies = shown.iter().any(|one| one.settings.verify.unwrap_or_default() != Verify::None);
        let takes_early = shown.iter().any(|one| one.settings.early == Some(true));
        let admission = admission(&shown, &trusts, is_strict);
        Ok(Self { shown, names: Arc::new(names), choices, default, maker, verifies, takes_early, admission })
    }

    /// Returns a copy of the table with one certificate replaced, a fast path for renewals. Returns
    /// `None` if its names or key type differ, which requires a full rebuild.
    ///
    /// # Errors
    /// Fails if the certificate is incompatible with the `bind` line.
    pub(crate) fn renewed(
        &self,
        pair: &Arc<Pair>,
        defaults: &Defaults,
        files: &Files,
    ) -> Result<Option<Self>, Wrong> {
        let mut shown = self.shown.clone();
        for one in shown.iter_mut().filter(|one| one.name == pair.name) {
            if one.pair.names != pair.names || one.pair.kind() != pair.kind() {
                return Ok(None);
            }
            let (_, mut trial) = examine(&one.settings, defaults, files)?;
            fit(&mut trial, &pair.name, pair)?;
            *one = Arc::new(Shown { pair: Arc::clone(pair), ..Shown::clone(one) });
        }
        let with = |choice: &Arc<Choice>| match choice.pairs.iter().any(|one| one.name == pair.name) {
            true => Arc::new(choice.with(pair)),
            false => Arc::clone(choice),
        };
        let choices: HashMap<_, _> =
            self.choices.iter().map(|(set, choice)| (Arc::clone(set), with(choice))).collect();
        choices.values().try_for_each(|choice| choice.fit())?;
        Ok(Some(Self {
            shown,
            names: Arc::clone(&self.names),
            choices,
            default: self.default.as_ref().map(with),
            maker: self.maker.as_ref().map(|maker| maker.anew(with)),
            verifies: self.verifies,
            takes_early: self.takes_early,
            admission: self.admission,
        }))
    }

    /// Selects the certificates for a client's SNI, if it sent one.
    pub(crate) fn choose(&self, name: Option<&str>) -> Option<Arc<Choice>> {
        let set = name.map(|name| self.names.find(name)).unwrap_or_default();
        let made = || self.maker.as_ref()?.choose(name?);
        self.choices.get(&set[..]).cloned().or_else(made).or_else(|| self.default.clone())
    }
}

/// Computes [`Table::admission`].
fn admission(shown: &[Arc<Shown>], trusts: &HashMap<*const Settings, Trust>, is_strict: bool) -> u64 {
    let mut policies: HashMap<*const Settings, u64> = HashMap::new();
    let mut policy = |one: &Shown| {
        let (settings, address) = (&one.settings, Arc::as_ptr(&one.settings));
        *policies.entry(address).or_insert_with(|| {
            let trust = trusts.get(&address).map(|trust| trust.digest(settings));
            fingerprint(&(trust, settings.versions, &settings.ciphers, &settings.ciphersuites))
        })
    };
    let distinct: BTreeSet<u64> = shown.iter().map(|one| policy(one)).collect();
    let mut hasher = DefaultHasher::new();
    (is_strict, &distinct).hash(&mut hasher);
    // Server names matter only if they select a policy or can cause a rejection.
    if is_strict || distinct.len() > 1 {
        shown.iter().for_each(|one| (policy(one), one.all_names(), one.is_default).hash(&mut hasher));
    }
    hasher.finish()
}

/// Checks that the library accepts a certificate, by loading it into a trial context.
fn fit(trial: &mut SslContextBuilder, name: &str, pair: &Pair) -> Result<(), Wrong> {
    trial.set_certificate(&pair.certificate).map_err(|error| {
        let why = told(&error);
        Wrong::Word(format!("unable to load SSL certificate into SSL Context '{name}': {why}."))
    })
}

/// Validates `settings` by building a trial context, and collects their CAs and CRLs.
fn examine(
    settings: &Settings,
    defaults: &Defaults,
    files: &Files,
) -> Result<(Trust, SslContextBuilder), Wrong> {
    let wants = settings.verify.unwrap_or_default() != Verify::None;
    // Without a CA no client could be verified; fail instead of silently skipping verification.
    if wants && settings.ca_file.is_none() && settings.ca_verify_file.is_none() {
        return Err(Wrong::Line("verify is enabled but no CA file specified for".into(), "."));
    }
    let trust = Trust::find(settings, defaults, files);
    let trial = begin(settings, Side::Answering, &trust)
        .map_err(|reason| Wrong::Line(format!("{reason} for"), "."))?;
    Ok((trust, trial))
}

impl Choice {
    /// Checks that the TLS library can serve these certificates' signed timestamps.
    fn fit(&self) -> Result<(), Wrong> {
        let stamped = self.pairs.iter().find(|pair| pair.parts.sctl.is_some());
        match stamped.filter(|_| library::SHARES_TIMESTAMPS && self.pairs.len() > 1) {
            Some(pair) => Err(Wrong::Word(format!(
                "this build's TLS library cannot show the timestamps of '{}', for its names have certificates with other kinds of \
                 keys as well",
                pair.name
            ))),
            None => Ok(()),
        }
    }

    /// Returns a copy of this choice with `pair` replacing the certificate of the same name.
    fn with(&self, pair: &Arc<Pair>) -> Self {
        let other = |one: &Arc<Pair>| Arc::clone(if one.name == pair.name { pair } else { one });
        self.showing(self.pairs.iter().map(other).collect())
    }

    pub(crate) fn pairs(&self) -> &[Arc<Pair>] {
        &self.pairs
    }

    /// Returns a copy of this choice with different certificates.
    pub(crate) fn showing(&self, pairs: Vec<Arc<Pair>>) -> Self {
        Self {
            pairs,
            settings: Arc::clone(&self.settings),
            trust: self.trust.clone(),
            parameters: Arc::clone(&self.parameters),
            context: OnceLock::new(),
        }
    }

    /// Switches a session to these certificates and their settings.
    pub(crate) fn enter(&self, session: &mut SslRef) -> Result<(), ErrorStack> {
        let context = self.context.get_or_init(|| self.make().ok()).as_ref().ok_or_else(ErrorStack::get)?;
        session.set_ssl_context(context)?;
        session.set_verify(mode(&self.settings, Side::Answering));
        let takes_early = self.settings.early == Some(true);
        library::set_early_data(session, if takes_early { EARLY } else { 0 })?;
        // A session copies its version range at creation, so switching contexts does not update it.
        if let Some(range) = self.settings.versions.range() {
            session.set_min_proto_version(Some(range.min))?;
            session.set_max_proto_version(Some(range.max))?;
        }
        Ok(())
    }

    fn make(&self) -> Result<SslContext, ErrorStack> {
        let mut context =
            begin(&self.settings, Side::Answering, &self.trust).map_err(|_| ErrorStack::get())?;
        show(&mut context, &self.pairs, &self.parameters)?;
        vouch(&mut context, &self.pairs)?;
        kept::name(&mut context, &self.pairs)?;
        // A resumed session is not verified again, so bind it to the verification settings and
        // certificates.
        let mut identity = Sha256::new_with_prefix(self.trust.digest(&self.settings));
        for pair in &self.pairs {
            identity.update(pair.certificate.to_der()?);
        }
        context.set_session_id_context(&identity.finalize())?;
        Ok(context.build())
    }
}

/// Lists the certificates of a `bind` line in configuration order.
fn shown(line: &Line, files: &Files) -> Result<Vec<Arc<Shown>>, Wrong> {
    let mut all: Vec<Arc<Shown>> = Vec::new();
    let mut add = |(name, line): (&str, _),
                   settings: &Arc<Settings>,
                   names: &[String],
                   (is_first, is_said)| {
        let known = files.certificates.get_key_value(name);
        let Some((name, pair)) = known.and_then(|(name, known)| Some((name, known.pair()?))) else { return };
        let is_open = names.iter().any(|name| name == "*");
        all.push(Arc::new(Shown {
            name: Arc::clone(name),
            pair: Arc::clone(pair),
            settings: Arc::clone(settings),
            names: names.to_vec(),
            is_default: is_first || is_said || is_open,
            is_first,
            line,
        }));
    };
    let mut is_first = true;
    // Most crt-list entries have identical settings; share them so that they are processed once.
    let mut known: HashSet<Arc<Settings>> = HashSet::new();
    for source in &line.sources {
        match source {
            Source::Certificates { names, settings, is_default } => {
                let settings = settings.as_ref().unwrap_or(&line.settings);
                names.iter().for_each(|name| add((name, None), settings, &[], (is_first, *is_default)));
                is_first = false;
            }
            Source::List(path) => {
                let list = files.lists.get(path.as_str()).cloned().unwrap_or_default();
                for item in &list.items {
                    let settings = match item.options.is_empty() {
                        true => Arc::clone(&line.settings),
                        false => Arc::new(line.with(item.settings()).map_err(Wrong::Word)?),
                    };
                    let settings = known.get(&settings).cloned().unwrap_or(settings);
                    known.insert(Arc::clone(&settings));
                    add((&item.certificate, Some(item.line)), &settings, &item.names, (is_first, false));
                    is_first = false;
                }
            }
        }
    }
    Ok(all)
}

impl Line {
    /// Returns the `bind` line's settings overridden by a certificate's own options.
    ///
    /// # Errors
    /// Fails if an option is unsupported or its value is invalid.
    pub(crate) fn with<'a>(
        &self,
        options: impl Iterator<Item = &'a (&'static str, String)>,
    ) -> Result<Settings, String> {
        let mut own = Settings::default();
        for (name, value) in options {
            if let Some(why) = super::lacks(name) {
                return Err(format!("'{name}' : {why}"));
            }
            own.take(name, value)?;
        }
        if self.speaks_http {
            own.keep(TO_CLIENTS);
        }
        Ok(own.or(&self.settings))
    }
}

/// Keeps the first certificate of each key type, because a client may support only some types.
fn one_of_each_kind<'a>(all: impl Iterator<Item = &'a Arc<Shown>>) -> Vec<&'a Arc<Shown>> {
    let mut chosen: Vec<&Arc<Shown>> = Vec::new();
    for one in all {
        if !chosen.iter().any(|known| known.pair.kind() == one.pair.kind()) {
            chosen.push(one);
        }
    }
    chosen
}
