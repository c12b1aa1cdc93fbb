//! The certificates of a `bind` line by the names that clients ask for, with a context of the library for each choice.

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

/// A certificate as a line has it.
#[derive(Clone)]
pub(crate) struct Shown {
    /// The name by which commands know it.
    pub(crate) name: Arc<str>,
    pub(crate) pair: Arc<Pair>,
    pub(crate) settings: Arc<Settings>,
    /// Names to be used in place of those in the certificate.
    pub(crate) names: Vec<String>,
    /// The certificate is for clients whose name finds nothing.
    pub(crate) is_default: bool,
    /// The certificate is the default for no other reason than its place: the first of its line.
    pub(crate) is_first: bool,
    /// The line of the list that it comes from.
    pub(crate) line: Option<usize>,
}

impl Shown {
    /// The names that it is for.
    pub(crate) fn all_names(&self) -> &[String] {
        if self.names.is_empty() { &self.pair.names } else { &self.names }
    }
}

/// What a line shows to whom.
pub(crate) struct Table {
    pub(crate) shown: Vec<Arc<Shown>>,
    names: Arc<Names<u32>>,
    choices: HashMap<Arc<[u32]>, Arc<Choice>>,
    default: Option<Arc<Choice>>,
    /// `generate-certificates`: for names without one.
    maker: Option<Maker>,
    /// Some clients' certificates are looked at.
    pub(crate) verifies: bool,
    /// Some clients may send early data.
    pub(crate) takes_early: bool,
    /// Digest of the conditions under which a handshake succeeds. Renewing a certificate does not change it.
    pub(crate) admission: u64,
}

/// Certificates for one set of names, of different kinds of keys, and how their sessions are made.
pub(crate) struct Choice {
    pairs: Vec<Arc<Pair>>,
    settings: Arc<Settings>,
    trust: Trust,
    parameters: Arc<Dh<Params>>,
    /// Made for the first client: of many certificates few are asked for soon.
    context: OnceLock<Option<SslContext>>,
}

impl Table {
    /// Compiles a line from what the store has.
    ///
    /// # Errors
    /// The line is wrong: why, in HAProxy's words.
    pub(crate) fn build(
        line: &Line,
        files: &Files,
        defaults: &Defaults,
        (parameters, cache): (&Arc<Dh<Params>>, &Arc<Cache>),
    ) -> Result<Self, Wrong> {
        let shown = shown(line, files)?;
        let is_strict = line.settings.strict.unwrap_or_default();
        // What is made has the key of one that is there.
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
            // A key may be too short for the library's level of security.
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
        // Certificates that a name has found are left out of others' choices, and so is the default where names are strict.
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

    /// The same table with another certificate in the place of one; none where that changes more than its own choices:
    /// it has other names, or another kind of key. Of many certificates mostly one is renewed at a time.
    ///
    /// # Errors
    /// The certificate does not fit the line: why.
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

    /// The certificates for a client that asks for a name, or for none.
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
    // Server names matter only where they select a policy or refuse the client.
    if is_strict || distinct.len() > 1 {
        shown.iter().for_each(|one| (policy(one), one.all_names(), one.is_default).hash(&mut hasher));
    }
    hasher.finish()
}

/// Tries a certificate out.
fn fit(trial: &mut SslContextBuilder, name: &str, pair: &Pair) -> Result<(), Wrong> {
    trial.set_certificate(&pair.certificate).map_err(|error| {
        let why = told(&error);
        Wrong::Word(format!("unable to load SSL certificate into SSL Context '{name}': {why}."))
    })
}

/// Tries settings out, and finds what they need.
fn examine(
    settings: &Settings,
    defaults: &Defaults,
    files: &Files,
) -> Result<(Trust, SslContextBuilder), Wrong> {
    let wants = settings.verify.unwrap_or_default() != Verify::None;
    // Without authorities nobody could be verified; that must not become "nobody is".
    if wants && settings.ca_file.is_none() && settings.ca_verify_file.is_none() {
        return Err(Wrong::Line("verify is enabled but no CA file specified for".into(), "."));
    }
    let trust = Trust::find(settings, defaults, files);
    let trial = begin(settings, Side::Answering, &trust)
        .map_err(|reason| Wrong::Line(format!("{reason} for"), "."))?;
    Ok((trust, trial))
}

impl Choice {
    /// The library can show all that goes with the certificates.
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

    /// The table with another certificate in the place of the one of its name.
    fn with(&self, pair: &Arc<Pair>) -> Self {
        let other = |one: &Arc<Pair>| Arc::clone(if one.name == pair.name { pair } else { one });
        self.showing(self.pairs.iter().map(other).collect())
    }

    pub(crate) fn pairs(&self) -> &[Arc<Pair>] {
        &self.pairs
    }

    /// The table with other certificates.
    pub(crate) fn showing(&self, pairs: Vec<Arc<Pair>>) -> Self {
        Self {
            pairs,
            settings: Arc::clone(&self.settings),
            trust: self.trust.clone(),
            parameters: Arc::clone(&self.parameters),
            context: OnceLock::new(),
        }
    }

    /// Has a session go on with these certificates, and as their settings say.
    pub(crate) fn enter(&self, session: &mut SslRef) -> Result<(), ErrorStack> {
        let context = self.context.get_or_init(|| self.make().ok()).as_ref().ok_or_else(ErrorStack::get)?;
        session.set_ssl_context(context)?;
        session.set_verify(mode(&self.settings, Side::Answering));
        let takes_early = self.settings.early == Some(true);
        library::set_early_data(session, if takes_early { EARLY } else { 0 })?;
        // Versions are a session's own from its beginning on.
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
        // A resumed session is not verified again, so it is valid only where verification would be the same.
        let mut identity = Sha256::new_with_prefix(self.trust.digest(&self.settings));
        for pair in &self.pairs {
            identity.update(pair.certificate.to_der()?);
        }
        context.set_session_id_context(&identity.finalize())?;
        Ok(context.build())
    }
}

/// The certificates of a line in their order.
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
    // Most lines of a list say the same: what follows is done once for all of them.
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
    /// The line's settings with options of its own for a certificate.
    ///
    /// # Errors
    /// An option's value is wrong: why.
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

/// Of certificates for one name the first of each kind of key: the client may be able to verify only some.
fn one_of_each_kind<'a>(all: impl Iterator<Item = &'a Arc<Shown>>) -> Vec<&'a Arc<Shown>> {
    let mut chosen: Vec<&Arc<Shown>> = Vec::new();
    for one in all {
        if !chosen.iter().any(|known| known.pair.kind() == one.pair.kind()) {
            chosen.push(one);
        }
    }
    chosen
}
