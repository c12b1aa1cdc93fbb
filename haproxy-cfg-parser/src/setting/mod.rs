//! Typed access to the keywords that the model stores as words, such as `global.get(setting::PIPESIZE)`.
//!
//! The model's structs are public and can be built with literals, so they cannot gain a field per keyword. A [`Key`]
//! gives the same checks at compile time: of the keyword's name, its section and its type.
//!
//! Only this module reads the model's `others` fields. A keyword that has a key takes its name from that key, in its
//! row in `section::keywords` too.

mod derived;
mod keys;
mod kinds;

pub use keys::*;
pub use kinds::*;

use crate::model::{BindOptions, Global, Options, Place, Proxy, ServerLine};
use crate::pinned::Pinned;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// The scope of the options of `bind` and `server` lines.
pub struct Line;

/// A keyword of the scope `S` with an argument of the kind `K`.
pub struct Key<S, K> {
    pub name: &'static str,
    types: PhantomData<fn(S) -> K>,
}

impl<S, K> Key<S, K> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }

    /// Erases the argument's type, so that keys of different kinds can be in one list.
    pub const fn flag(self) -> Key<S, Flag> {
        Key::new(self.name)
    }
}

impl<S, K> Clone for Key<S, K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S, K> Copy for Key<S, K> {}

impl<S, K, L> PartialEq<Key<S, L>> for Key<S, K> {
    fn eq(&self, other: &Key<S, L>) -> bool {
        self.name == other.name
    }
}

impl<K> Key<Proxy, K> {
    /// Returns the name of the filter that the keyword declares. Modules add filters, so not all of them have keys.
    pub fn filter_name(self) -> Option<&'static str> {
        self.name.strip_prefix("filter ")
    }

    /// Returns whether the keyword declares a filter or orders the filters.
    pub fn concerns_filters(self) -> bool {
        self.filter_name().is_some() || self == FILTER_SEQUENCE
    }
}

macro_rules! accessors {
    ($($owner:ident.$lines:ident: $scope:ident),*) => {$(
        impl $owner {
            /// Returns the key and the arguments of every setting, in order.
            pub fn settings(&self) -> impl DoubleEndedIterator<Item = (Key<$scope, Flag>, &[String])> {
                self.$lines.iter().map(|line| (Key::new(line.0), &line.1[..]))
            }

            /// Removes the settings whose key and arguments do not satisfy `keep`.
            pub fn retain_settings(&mut self, keep: impl Fn(Key<$scope, Flag>, &[String]) -> bool) {
                self.$lines.retain(|line| keep(Key::new(line.0), &line.1[..]));
            }

            /// Returns the arguments of each use of the keyword, in order.
            pub fn all<K>(&self, key: Key<$scope, K>) -> impl DoubleEndedIterator<Item = &[String]> {
                self.$lines.iter().filter(move |line| line.0 == key.name).map(|line| &line.1[..])
            }

            pub fn has<K>(&self, key: Key<$scope, K>) -> bool {
                self.all(key).next().is_some()
            }

            /// Returns the value of the keyword's last use.
            pub fn get<K: Kind>(&self, key: Key<$scope, K>) -> Option<K::Value<'_>> {
                K::parse(self.all(key).next_back()?.first().map_or("", String::as_str))
            }
        }
    )*};
}

accessors!(Global.lines: Global, Proxy.others: Proxy, Options.others: Options, BindOptions.others: Line, ServerLine.others: Line);

impl Global {
    /// Returns a size for which zero means the default.
    pub fn nonzero(&self, key: Key<Self, Size>) -> Option<u64> {
        self.get(key).filter(|size| *size > 0)
    }
}

impl Proxy {
    /// Returns the key, the arguments and the location of every setting, in order.
    pub fn lines(&self) -> impl DoubleEndedIterator<Item = (Key<Self, Flag>, &[String], &Place)> {
        self.others.iter().map(|(name, words, place)| (Key::new(name), words.as_slice(), place))
    }

    /// Returns the arguments and the location of each use of the keyword, in order.
    pub fn lines_of<K>(&self, key: Key<Self, K>) -> impl DoubleEndedIterator<Item = (&[String], &Place)> {
        self.lines().filter(move |line| line.0 == key).map(|(_, words, place)| (words, place))
    }

    /// Returns the location of the keyword's last use.
    pub fn place_of<K>(&self, key: Key<Self, K>) -> Option<&Place> {
        self.lines_of(key).next_back().map(|(_, place)| place)
    }
}

impl ServerLine {
    /// Returns whether `on` is the later of two opposite options, or `None` if the line has neither.
    pub fn switch(&self, on: Key<Line, Flag>, off: Key<Line, Flag>) -> Option<bool> {
        let (last, _) = self.settings().rfind(|(key, _)| *key == on || *key == off)?;
        Some(last == on)
    }

    /// Returns the options whose keys satisfy `is_included`, for a hash.
    pub fn pinned_settings(&self, is_included: impl Fn(Key<Line, Flag>) -> bool) -> impl Pinned {
        self.others.iter().filter(|line| is_included(Key::new(line.0))).collect::<Vec<_>>()
    }

    /// Sorts the options by name, and keeps only the last use of each.
    pub fn normalise_settings(&mut self) {
        self.others = BTreeMap::from_iter(std::mem::take(&mut self.others)).into_iter().collect();
    }
}
