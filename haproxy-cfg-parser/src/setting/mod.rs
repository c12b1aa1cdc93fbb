//! Typed access to the keywords that the model stores as words, such as `global.get(setting::PIPESIZE)`.
//!
//! A [`Key`] has the compiler check the keyword's name, its section, its type, and whether a repetition replaces the
//! earlier uses or adds to them. Only a keyword that replaces has `get`, and only one that adds has `all`. A line
//! that is inherited from `defaults` or `default-server` counts as an earlier use.
//!
//! Only this module reads the model's `others` fields. A keyword that has a key takes its name from that key, in its
//! row in `section::keywords` too.

mod derived;
mod keys;
mod kinds;

pub use keys::*;
pub use kinds::*;

use crate::ByteString;
use crate::model::{BindOptions, Global, Options, Place, Proxy, ServerLine};
use crate::pinned::Pinned;
use std::marker::PhantomData;

/// The scope of the options of `bind` and `server` lines.
pub struct Line;

/// The effect of repeating a keyword.
trait Repetition {
    const ADDS: bool;
}

/// Only the last use of the keyword counts. An option and its `no-` form replace each other.
pub struct Replaces;

impl Repetition for Replaces {
    const ADDS: bool = false;
}

/// Every use of the keyword counts, in order.
pub struct Adds;

impl Repetition for Adds {
    const ADDS: bool = true;
}

/// A keyword of the scope `S` with an argument of the kind `K`. `R` is [`Replaces`] or [`Adds`].
pub struct Key<S, K, R = Replaces> {
    /// The keyword, as it is written in a configuration.
    pub name: &'static str,
    types: PhantomData<fn(S, R) -> K>,
}

impl<S, K, R> Key<S, K, R> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }

    /// Erases the key's types, so that different keys can be in one list and be tested with `has`.
    pub const fn flag(self) -> Key<S, Flag> {
        Key::new(self.name)
    }
}

impl<S, K, R> Clone for Key<S, K, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S, K, R> Copy for Key<S, K, R> {}

impl<S, K, R, L, Q> PartialEq<Key<S, L, Q>> for Key<S, K, R> {
    fn eq(&self, other: &Key<S, L, Q>) -> bool {
        self.name == other.name
    }
}

impl<K, R> Key<Proxy, K, R> {
    /// Returns the name of the filter that the keyword declares. Modules add filters, so not all of them have keys.
    pub fn filter_name(self) -> Option<&'static str> {
        self.name.strip_prefix("filter ")
    }

    /// Returns whether the keyword declares a filter or orders the filters.
    pub fn concerns_filters(self) -> bool {
        self.filter_name().is_some() || self == FILTER_SEQUENCE
    }
}

/// Returns whether two keywords set the same property, as `check-ssl` and `no-check-ssl` do.
fn is_same_property(one: &str, other: &str) -> bool {
    fn property(name: &str) -> &str {
        name.strip_prefix("no-").or_else(|| name.strip_prefix("non-")).unwrap_or(name)
    }
    property(one) == property(other)
}

/// Implements the readers of a type whose method `uses` lists the keyword and the arguments of each use.
macro_rules! accessors {
    ($($owner:ident: $scope:ident),*) => {$(
        impl $owner {
            /// Returns the key and the arguments of every setting that no later one replaces, in order.
            pub fn settings(&self) -> impl Iterator<Item = (Key<$scope, Flag>, &[ByteString])> {
                let is_replaced = move |index: usize, name: &str| {
                    let mut later = self.uses().skip(index + 1);
                    !Self::adds(name) && later.any(|(other, _)| is_same_property(name, other))
                };
                let in_force = self.uses().enumerate().filter(move |(index, (name, _))| !is_replaced(*index, name));
                in_force.map(|(_, (name, words))| (Key::new(name), words))
            }

            /// Returns the arguments of each use of the keyword, in order.
            pub fn all<K>(&self, key: Key<$scope, K, Adds>) -> impl DoubleEndedIterator<Item = &[ByteString]> {
                self.uses().filter(move |(name, _)| *name == key.name).map(|(_, words)| words)
            }

            /// Returns the items of the comma-separated lists in all uses of the keyword.
            pub fn items(&self, key: Key<$scope, Text, Adds>) -> impl Iterator<Item = &str> {
                self.all(key).flatten().flat_map(|list| list.display().split(','))
            }

            /// Returns the arguments of the use of the keyword that is in force.
            pub fn words<K>(&self, key: Key<$scope, K>) -> Option<&[ByteString]> {
                let (name, words) = self.uses().rfind(|(name, _)| is_same_property(name, key.name))?;
                (name == key.name).then_some(words)
            }

            /// Returns whether a use of the keyword is in force.
            pub fn has<K, R>(&self, key: Key<$scope, K, R>) -> bool {
                self.words(key.flag()).is_some()
            }

            /// Returns the argument of the use of the keyword that is in force.
            pub fn bytes(&self, key: Key<$scope, Bytes>) -> Option<&ByteString> {
                self.words(key)?.first()
            }

            /// Returns the value of the use of the keyword that is in force.
            pub fn get<K: Kind>(&self, key: Key<$scope, K>) -> Option<K::Value<'_>> {
                K::parse(self.words(key)?.first().map_or("", ByteString::display))
            }
        }
    )*};
}

accessors!(Global: Global, Proxy: Proxy, Options: Options, BindOptions: Line, ServerLine: Line);

impl Global {
    fn uses(&self) -> impl DoubleEndedIterator<Item = (&'static str, &[ByteString])> {
        self.lines.iter().map(|(name, words)| (*name, words.as_slice()))
    }

    /// Replaces all uses of the keyword by one with the arguments `words`.
    pub fn set<K, R>(&mut self, key: Key<Self, K, R>, words: Vec<ByteString>) {
        self.remove(key);
        self.lines.push((key.name, words));
    }

    /// Removes all uses of the keyword.
    pub fn remove<K, R>(&mut self, key: Key<Self, K, R>) {
        self.lines.retain(|(name, _)| *name != key.name);
    }

    /// Returns whether the lines with this keyword differ from those of `other`.
    pub fn differs_from<K, R>(&self, other: &Self, key: Key<Self, K, R>) -> bool {
        let is_key = |(name, _): &(&str, &[ByteString])| *name == key.name;
        self.uses().filter(is_key).ne(other.uses().filter(is_key))
    }

    /// Returns a size for which zero means the default.
    pub fn nonzero(&self, key: Key<Self, Size>) -> Option<u64> {
        self.get(key).filter(|size| *size > 0)
    }
}

impl Proxy {
    fn uses(&self) -> impl DoubleEndedIterator<Item = (&'static str, &[ByteString])> {
        self.lines().map(|(key, words, _)| (key.name, words))
    }

    /// Returns the key, the arguments and the location of every line, including those that a later one replaces.
    pub fn lines(&self) -> impl DoubleEndedIterator<Item = (Key<Self, Flag>, &[ByteString], &Place)> {
        let lines = self.others.iter().filter(|(.., place)| !self.ignored_defaults.contains(place));
        lines.map(|(name, words, place)| (Key::new(name), words.as_slice(), place))
    }

    /// Returns the arguments and the location of each use of the keyword, in order.
    pub fn lines_of<K>(
        &self,
        key: Key<Self, K, Adds>,
    ) -> impl DoubleEndedIterator<Item = (&[ByteString], &Place)> {
        self.lines().filter(move |line| line.0 == key).map(|(_, words, place)| (words, place))
    }

    /// Returns the arguments and the location of the use of the keyword that is in force.
    pub fn line_of<K>(&self, key: Key<Self, K>) -> Option<(&[ByteString], &Place)> {
        self.lines().rfind(|line| line.0 == key).map(|(_, words, place)| (words, place))
    }

    /// Returns the location of the use of the keyword that is in force.
    pub fn place_of<K>(&self, key: Key<Self, K>) -> Option<&Place> {
        self.line_of(key).map(|(_, place)| place)
    }

    /// Appends a use of the keyword, at the location of the section's header.
    pub fn push<K, R>(&mut self, key: Key<Self, K, R>, words: Vec<ByteString>) {
        self.others.push((key.name, words, self.place.clone()));
    }

    /// Removes the settings whose key and arguments do not satisfy `keep`.
    pub fn retain_settings(&mut self, keep: impl Fn(Key<Self, Flag>, &[ByteString]) -> bool) {
        self.others.retain(|(name, words, _)| keep(Key::new(name), words));
    }

    /// Disables the lines of a copy of a `defaults` section that a proxy does not inherit.
    pub(crate) fn ignore_uninherited_settings(&mut self) {
        let lines = self.others.iter().filter(|(name, ..)| NOT_INHERITED.contains(name));
        self.ignored_defaults = lines.map(|(.., place)| place.clone()).collect();
    }
}

impl Options {
    fn uses(&self) -> impl DoubleEndedIterator<Item = (&'static str, &[ByteString])> {
        self.others.iter().map(|(name, words)| (*name, words.as_slice()))
    }

    /// Removes the settings whose key and arguments do not satisfy `keep`.
    pub fn retain_settings(&mut self, keep: impl Fn(Key<Self, Flag>, &[ByteString]) -> bool) {
        self.others.retain(|(name, words)| keep(Key::new(name), words));
    }
}

impl BindOptions {
    fn uses(&self) -> impl DoubleEndedIterator<Item = (&'static str, &[ByteString])> {
        self.others.iter().map(|(name, words)| (*name, words.as_slice()))
    }

    /// Removes the settings whose key and arguments do not satisfy `keep`.
    pub fn retain_settings(&mut self, keep: impl Fn(Key<Line, Flag>, &[ByteString]) -> bool) {
        self.others.retain(|(name, words)| keep(Key::new(name), words));
    }
}

impl ServerLine {
    fn uses(&self) -> impl DoubleEndedIterator<Item = (&'static str, &[ByteString])> {
        self.earlier_uses.iter().chain(&self.others).map(|(name, words)| (*name, words.as_slice()))
    }

    /// Stores an option of the line. `others` keeps only the last use of each option, because stored hashes cover it.
    pub(crate) fn store(&mut self, name: &'static str, words: Vec<ByteString>) {
        if Self::adds(name) {
            self.earlier_uses.extend(self.others.iter().filter(|(other, _)| *other == name).cloned());
        }
        let positive = |name: &'static str| name.strip_prefix("no-").unwrap_or(name);
        self.others.retain(|(other, _)| positive(other) != positive(name));
        self.others.push((name, words));
    }

    /// Appends a use of the option.
    pub fn push<K, R>(&mut self, key: Key<Line, K, R>, words: Vec<ByteString>) {
        self.others.push((key.name, words));
    }

    /// Sets a flag, unless the line has the opposite one.
    pub fn set_default(&mut self, key: Key<Line, Flag>) {
        self.others.insert(0, (key.name, Vec::new()));
    }

    /// Removes the settings whose key and arguments do not satisfy `keep`.
    pub fn retain_settings(&mut self, keep: impl Fn(Key<Line, Flag>, &[ByteString]) -> bool) {
        self.earlier_uses.retain(|(name, words)| keep(Key::new(name), words));
        self.others.retain(|(name, words)| keep(Key::new(name), words));
    }

    /// Returns the options, for a hash.
    pub fn pinned_settings(&self) -> impl Pinned {
        &self.others
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Source, SystemWorld, parse, pinned};

    fn proxy(lines: &str) -> Proxy {
        let source = Source::new("a.cfg", format!("listen a\n{lines}\n"));
        parse(&[source], &SystemWorld::default()).0.proxies.remove(0)
    }

    #[test]
    fn earlier_uses_count_only_in_the_local_hash() {
        let repeated = proxy("server s 127.0.0.1:1 proxy-v2-options ssl proxy-v2-options crc32c");
        let single = proxy("server s 127.0.0.1:1 proxy-v2-options crc32c");
        assert_eq!(repeated.servers[0].all(PROXY_V2_OPTIONS).count(), 2);
        assert_eq!(pinned::hash(&repeated.servers), pinned::hash(&single.servers));
        assert_ne!(pinned::local_hash(&repeated.servers), pinned::local_hash(&single.servers));
    }

    #[test]
    fn an_option_and_its_opposite_replace_each_other() {
        let proxy = proxy(
            "bind :1 no-alpn crt a alpn h2 strict-sni crt b no-strict-sni
             server s 127.0.0.1:1 non-stick stick",
        );
        let options = &proxy.binds[0].options;
        assert_eq!(options.get(ALPN), Some("h2"));
        assert!(!options.has(NO_ALPN) && !options.has(STRICT_SNI));
        let names = Vec::from_iter(options.settings().map(|(key, _)| key.name));
        assert_eq!(names, ["crt", "alpn", "crt", "no-strict-sni"]);
        assert!(!proxy.servers[0].has(NON_STICK));
    }
}
