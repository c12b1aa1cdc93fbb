//! SNI index: maps server names to certificates.

use crate::multimap::{insert_sorted, remove_sorted};
use imbl::{HashMap, OrdSet};

/// Sorted lists of certificates, by name.
type ByName<T> = HashMap<String, Vec<T>>;

/// Certificates indexed by exact and wildcard names. A clone shares its memory with the original.
#[derive(Clone)]
pub(crate) struct SniIndex<T> {
    exact: ByName<T>,
    /// Wildcard entries, keyed by the suffix after the `*`, such as `.example.com`.
    wildcard: ByName<T>,
    /// Negative filters: names excluded from a certificate's wildcards.
    excluded: ByName<T>,
    /// The keys of `exact` and `excluded`. The names that one wildcard matches are adjacent.
    listed: OrdSet<ListedName>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ListedName {
    domain: String,
    name: String,
}

/// The certificates that match a server name, in order of preference.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Matches<T> {
    all: Vec<T>,
    /// The number of exact matches or, if there are none, of wildcard matches.
    closest_count: usize,
}

impl<T> Matches<T> {
    /// Wraps certificates that match equally well.
    pub(crate) fn equal(all: Vec<T>) -> Self {
        Self { closest_count: all.len(), all }
    }

    pub(crate) fn all(&self) -> &[T] {
        &self.all
    }

    /// Returns the exact matches or, if there are none, the wildcard matches.
    pub(crate) fn closest(&self) -> impl Iterator<Item = &T> {
        self.all.iter().take(self.closest_count)
    }
}

/// Server names for which [`SniIndex::find`] has the same result.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameGroup {
    /// One name that has an exact entry or a negative filter.
    Listed(String),
    /// All other names in a domain, such as `.example.com`.
    Domain(String),
}

/// A name of a certificate or an SNI filter, in lower case and without its prefix.
enum Filter {
    Exact(String),
    Wildcard(String),
    Excluded(String),
}

impl Filter {
    fn parse(text: &str) -> Self {
        if let Some(name) = text.strip_prefix('!') {
            Self::Excluded(name.to_ascii_lowercase())
        } else if let Some(domain) = text.strip_prefix('*') {
            Self::Wildcard(domain.to_ascii_lowercase())
        } else {
            Self::Exact(text.to_ascii_lowercase())
        }
    }
}

/// Returns `name` without its first label.
pub(crate) fn domain_of(name: &str) -> &str {
    name.find('.').and_then(|dot| name.get(dot..)).unwrap_or_default()
}

impl<T> Default for SniIndex<T> {
    fn default() -> Self {
        Self {
            exact: HashMap::new(),
            wildcard: HashMap::new(),
            excluded: HashMap::new(),
            listed: OrdSet::new(),
        }
    }
}

impl<T: Copy + Ord> SniIndex<T> {
    /// Adds a certificate under `example.com` or `*.example.com`, or excludes it with `!name`.
    pub(crate) fn add(&mut self, filter: &str, certificate: T) {
        self.update(filter, |table, name| insert_sorted(table, name, certificate));
    }

    /// Reverts [`Self::add`].
    pub(crate) fn remove(&mut self, filter: &str, certificate: T) {
        self.update(filter, |table, name| remove_sorted(table, name, certificate));
    }

    fn update(&mut self, filter: &str, change: impl FnOnce(&mut ByName<T>, String)) {
        let (table, name) = match Filter::parse(filter) {
            Filter::Wildcard(domain) => return change(&mut self.wildcard, domain),
            Filter::Exact(name) => (&mut self.exact, name),
            Filter::Excluded(name) => (&mut self.excluded, name),
        };
        change(table, name.clone());

        let listed = ListedName { domain: domain_of(&name).to_owned(), name };
        if self.is_listed(&listed.name) {
            self.listed.insert(listed);
        } else {
            self.listed.remove(&listed);
        }
    }

    fn is_listed(&self, name: &str) -> bool {
        self.exact.contains_key(name) || self.excluded.contains_key(name)
    }

    /// Returns the certificates for a server name: exact matches first, then wildcard matches. Wildcard
    /// matches are always included, in case the client does not support the key type of any exact match.
    pub(crate) fn find(&self, name: &str) -> Matches<T> {
        let name = name.to_ascii_lowercase();
        let exact = self.exact.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let Some(wildcard) = self.wildcard.get(domain_of(&name)) else {
            return Matches::equal(exact.to_vec());
        };
        let excluded = self.excluded.get(name.as_str()).map_or(&[][..], Vec::as_slice);
        let additional = wildcard.iter().filter(|entry| !excluded.contains(entry) && !exact.contains(entry));
        let all: Vec<T> = exact.iter().chain(additional).copied().collect();
        if exact.is_empty() { Matches::equal(all) } else { Matches { all, closest_count: exact.len() } }
    }

    /// Returns the groups whose certificates can change if `filter` is added or removed.
    pub(crate) fn groups_affected_by(&self, filter: &str) -> Vec<NameGroup> {
        let domain = match Filter::parse(filter) {
            Filter::Exact(name) | Filter::Excluded(name) => return vec![NameGroup::Listed(name)],
            Filter::Wildcard(domain) => domain,
        };
        let start = ListedName { domain: domain.clone(), name: String::new() };
        let matched =
            self.listed.range::<_, ListedName>(start..).take_while(|listed| listed.domain == domain);
        let mut groups: Vec<_> = matched.map(|listed| NameGroup::Listed(listed.name.clone())).collect();
        groups.push(NameGroup::Domain(domain));
        groups
    }

    /// Returns the certificates for the names of `group`. The list is empty if the index has no such group.
    pub(crate) fn certificates_of(&self, group: &NameGroup) -> Matches<T> {
        match group {
            NameGroup::Listed(name) if self.is_listed(name) => self.find(name),
            NameGroup::Listed(_) => Matches::equal(Vec::new()),
            NameGroup::Domain(domain) => {
                Matches::equal(self.wildcard.get(domain.as_str()).cloned().unwrap_or_default())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_names_take_precedence_over_wildcards() {
        let mut names = SniIndex::default();
        for (name, certificate) in [
            ("Shop.site.test", 1),
            ("*.site.test", 2),
            ("!no.site.test", 2),
            ("site.test", 3),
            ("site.test", 4),
        ] {
            names.add(name, certificate);
        }
        for (name, expected) in [
            ("shop.site.test", &[1, 2][..]),
            ("SHOP.site.TEST", &[1, 2]),
            ("www.site.test", &[2]),
            ("a.b.site.test", &[]),
            ("no.site.test", &[]),
            ("site.test", &[3, 4]),
            ("other.test", &[]),
            ("", &[]),
        ] {
            assert_eq!(names.find(name).all(), expected, "{name}");
        }
    }
}
