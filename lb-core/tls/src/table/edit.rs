//! Adds certificates to a table and removes them, at a cost that depends only on the names that they match.
//!
//! A new table is filled by the same code. The `bind` line's first certificate determines the default and the addresses
//! of all others, so a change that can replace it returns `None`, and the caller builds a new table.

use super::{
    CertificateChoice, CertificateTable, Inputs, Position, Rank, ServedCertificate, SharedChoice,
    first_of_each_key_type, successors, validate_all,
};
use crate::addresses;
use crate::endpoint::{BindLine, EndpointError, Source};
use crate::generate::CertificateGenerator;
use crate::list::ListChange;
use crate::multimap::{insert_sorted, remove_sorted};
use crate::names::{Matches, NameGroup};
use crate::pair::CertifiedKey;
use crate::settings::Verify;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// The names and addresses for which an edit may select other certificates.
#[derive(Default)]
struct Affected {
    groups: BTreeSet<NameGroup>,
    addresses: BTreeSet<IpAddr>,
}

impl ServedCertificate {
    /// Returns the entries for the SNI index. The filter `*` has none, because it marks a default.
    fn indexed_names(&self) -> impl Iterator<Item = &str> {
        self.effective_names().iter().map(String::as_str).filter(|name| *name != "*")
    }
}

impl CertificateTable {
    /// Returns a copy of the table in which `pair` replaces the old version of that certificate.
    ///
    /// # Errors
    /// Fails if the certificate is incompatible with the `bind` line.
    pub(crate) fn with_renewed(
        &self,
        pair: &Arc<CertifiedKey>,
        inputs: Inputs<'_>,
    ) -> Result<Option<Self>, EndpointError> {
        if let Some(first) = self.certificates().next()
            && first.name == pair.name
            && first.pair.addresses() != pair.addresses()
        {
            return Ok(None);
        }

        let mut old = self.uses_of(&pair.name);
        old.sort_by_key(|served| served.rank());
        let mut new = Vec::new();
        for (served, sequence) in old.iter().zip(self.next_sequence..) {
            new.push(Arc::new(ServedCertificate {
                sequence,
                pair: Arc::clone(pair),
                ..ServedCertificate::clone(served)
            }));
        }
        self.edited(&old, &new, inputs).map(Some)
    }

    /// Returns a copy of the table that reflects `change` to the crt-list `path`.
    ///
    /// # Errors
    /// Fails if the list is incompatible with the `bind` line.
    pub(crate) fn with_list_change(
        &self,
        path: &str,
        change: &ListChange,
        inputs: Inputs<'_>,
    ) -> Result<Option<Self>, EndpointError> {
        let Inputs { line, files, .. } = inputs;
        let Some(list) = files.lists.get(path) else { return Ok(None) };
        let Some(first) = self.certificates().next() else { return Ok(None) };

        let mut removed = Vec::new();
        let mut added = Vec::new();
        for (source, contents) in line.sources.iter().enumerate() {
            if !matches!(contents, Source::List(known) if known == path) {
                continue;
            }
            match change {
                ListChange::Replaced => return Ok(None),
                ListChange::Appended(key) => {
                    let Some(entry) = list.items.get(*key) else { return Ok(None) };
                    let position = Position { source, entry: *key };
                    let served =
                        ServedCertificate::of_entry(entry, position, &line.settings_of(entry)?, files);
                    let sequence = self.next_sequence;
                    added.extend(served.map(|served| Arc::new(ServedCertificate { sequence, ..served })));
                }
                ListChange::Removed(keys) => {
                    let positions = keys.iter().map(|key| Position { source, entry: *key });
                    removed
                        .extend(positions.filter_map(|position| self.certificates.get(&position).cloned()));
                }
            }
        }

        if removed.iter().chain(&added).any(|served| served.is_first || served.position <= first.position) {
            return Ok(None);
        }
        self.edited(&removed, &added, inputs).map(Some)
    }

    fn edited(
        &self,
        removed: &[Arc<ServedCertificate>],
        added: &[Arc<ServedCertificate>],
        inputs: Inputs<'_>,
    ) -> Result<Self, EndpointError> {
        let mut table = self.clone();
        table.replace(removed, added, inputs)?;

        let old_names = removed.iter().map(|served| served.effective_names());
        let keeps_names = old_names.eq(added.iter().map(|served| served.effective_names()));
        let old_key_types = removed.iter().map(|served| served.pair.key_type());
        let keeps_key_types = old_key_types.eq(added.iter().map(|served| served.pair.key_type()));
        if table.policies() != self.policies()
            || !keeps_names && table.admits_by_name(inputs.line)
            || !keeps_key_types && table.policies().len() > 1
        {
            // Digests are only compared for equality, and computing the new one would visit every certificate.
            table.admission = table.admission.wrapping_add(1);
        }
        Ok(table)
    }

    /// Removes and adds certificates, and updates everything except `admission`. For an empty table, `added` is in
    /// configuration order.
    ///
    /// # Errors
    /// Fails if a certificate is incompatible with the `bind` line. The table must then be discarded.
    pub(super) fn replace(
        &mut self,
        removed: &[Arc<ServedCertificate>],
        added: &[Arc<ServedCertificate>],
        inputs: Inputs<'_>,
    ) -> Result<(), EndpointError> {
        let line = inputs.line;
        let profiles = validate_all(added, &inputs.store.defaults, inputs.files)?;
        let first = self.certificates().chain(added).next().cloned();
        let addresses_of = |served: &ServedCertificate| match &first {
            Some(first) if !line.has_strict_sni() => addresses::selecting(served, first),
            _ => Vec::new(),
        };

        let mut affected = Affected::default();
        for served in removed.iter().chain(added) {
            for name in served.indexed_names() {
                affected.groups.extend(self.sni_index.groups_affected_by(name));
            }
            affected.addresses.extend(addresses_of(served));
        }

        // A choice is dropped with its last user, so none that contains a removed certificate remains.
        for matches in self.selections(&affected) {
            self.release_choice(&matches);
        }
        for served in removed {
            self.remove(served, addresses_of(served));
        }
        for (settings, profile) in profiles {
            self.profiles.entry(settings).or_insert(profile);
        }
        for served in added {
            self.insert(served, addresses_of(served));
        }
        for matches in self.selections(&affected) {
            self.acquire_choice(matches, line);
        }

        if removed.iter().chain(added).any(|served| served.is_default) {
            self.update_default(inputs);
        }
        self.verifies =
            self.profiles.keys().any(|settings| settings.verify.unwrap_or_default() != Verify::None);
        self.accepts_early_data = self.profiles.keys().any(|settings| settings.allow_0rtt == Some(true));
        Ok(())
    }

    /// Returns the certificates that each of the `affected` name groups and addresses selects.
    fn selections(&self, affected: &Affected) -> Vec<Matches<Rank>> {
        let by_name = affected.groups.iter().map(|group| self.sni_index.certificates_of(group));
        let by_address = affected.addresses.iter().filter_map(|address| self.addresses.get(address).cloned());
        by_name.chain(by_address.map(Matches::equal)).filter(|matches| !matches.all().is_empty()).collect()
    }

    fn insert(&mut self, served: &Arc<ServedCertificate>, addresses: Vec<IpAddr>) {
        let position = served.position;
        let rank = served.rank();
        self.next_sequence = self.next_sequence.max(rank.sequence + 1);
        self.certificates.insert(position, Arc::clone(served));
        insert_sorted(&mut self.by_name, Arc::clone(&served.name), position);
        for name in served.indexed_names() {
            self.sni_index.add(name, rank);
        }
        for address in addresses {
            insert_sorted(&mut self.addresses, address, rank);
        }
        if served.is_default {
            self.defaults.insert(rank);
        }
        if let Some(profile) = self.profiles.get_mut(&served.settings) {
            profile.users += 1;
        }
    }

    fn remove(&mut self, served: &ServedCertificate, addresses: Vec<IpAddr>) {
        let position = served.position;
        let rank = served.rank();
        self.certificates.remove(&position);
        remove_sorted(&mut self.by_name, Arc::clone(&served.name), position);
        for name in served.indexed_names() {
            self.sni_index.remove(name, rank);
        }
        for address in addresses {
            remove_sorted(&mut self.addresses, address, rank);
        }
        self.defaults.remove(&rank);

        let Some(profile) = self.profiles.get_mut(&served.settings) else { return };
        profile.users -= 1;
        if profile.users == 0 {
            self.profiles.remove(&served.settings);
        }
    }

    fn acquire_choice(&mut self, matches: Matches<Rank>, line: &BindLine) {
        if let Some(shared) = self.choices.get_mut(&matches) {
            shared.users += 1;
        } else if let Some(choice) = self.new_choice(&matches, line) {
            let certificates: Vec<&Arc<ServedCertificate>> =
                matches.all().iter().filter_map(|rank| self.certificates.get(&rank.position)).collect();
            let successors = successors::prepare(&choice, &certificates);
            self.choices.insert(matches, SharedChoice { choice, successors, users: 1 });
        }
    }

    fn release_choice(&mut self, matches: &Matches<Rank>) {
        let Some(shared) = self.choices.get_mut(matches) else { return };
        shared.users -= 1;
        if shared.users == 0 {
            self.choices.remove(matches);
        }
    }

    fn new_choice(&self, matches: &Matches<Rank>, line: &BindLine) -> Option<Arc<CertificateChoice>> {
        let chosen = first_of_each_key_type(
            matches.all().iter().filter_map(|rank| self.certificates.get(&rank.position)),
        );
        let mut choice = self.choice_of(&chosen, line)?;

        // A renewal moves the best match behind other lines, which must not cancel its `verify`. Nor must a client's choice
        // of another key type cancel that of a line that matches equally well.
        let closest: Vec<_> = matches.closest().map(|rank| rank.position).collect();
        let best = self.certificates.get(closest.iter().min()?)?;
        let equals = chosen.iter().copied().filter(|served| closest.contains(&served.position));
        for served in std::iter::once(best).chain(equals) {
            if served.settings != choice.settings {
                choice.verify_at_least_as(&self.choice_of(&[served], line)?);
            }
        }
        if chosen.iter().any(|served| served.settings != choice.settings) || choice.has_conflicting_scts() {
            for served in chosen {
                let mut own = self.choice_of(&[served], line)?;
                own.verify_at_least_as(&choice);
                choice.lines.push(own);
            }
        }
        Some(Arc::new(choice))
    }

    /// Returns a choice that serves all of `chosen` with the settings of the first.
    fn choice_of(&self, chosen: &[&Arc<ServedCertificate>], line: &BindLine) -> Option<CertificateChoice> {
        let settings = Arc::clone(&chosen.first()?.settings);
        let trust = self.profiles.get(&settings)?.trust.clone();
        Some(CertificateChoice {
            trust,
            pairs: chosen.iter().map(|served| Arc::clone(&served.pair)).collect(),
            has_own_groups: settings.groups() != line.settings.groups(),
            bind_allows_tls_1_3: line.allows_tls_1_3(),
            settings,
            lines: Vec::new(),
            dh_parameters: Arc::clone(&self.dh_parameters),
            context: OnceLock::new(),
            context_without_rsa: OnceLock::new(),
        })
    }

    /// The default certificates are served when no certificate matches the SNI, unless `strict-sni` is set. They are
    /// also the template for `generate-certificates`.
    fn update_default(&mut self, inputs: Inputs<'_>) {
        let Inputs { line, store, .. } = inputs;
        let template = self.new_choice(&Matches::equal(self.defaults.iter().copied().collect()), line);
        self.generator = match (&line.signer, &template) {
            (Some(signer), Some(template)) => {
                Some(Arc::new(CertificateGenerator::new(signer, &store.generated, Arc::clone(template))))
            }
            _ => None,
        };
        self.default = if line.has_strict_sni() { None } else { template };
    }
}
