//! HAProxy maps: lookup tables that associate each pattern with a value.

use super::index::{self, Index};
use super::regex::MatchError;
use super::template::Template;
use super::versions::Entry;
use crate::base::sample::{Sample, Type, parse_address};
use haproxy_cfg_parser::raw;
use std::net::IpAddr;
use std::sync::Arc;

/// A map from patterns of one match method to values. Clones are cheap and copy-on-write.
#[derive(Clone, Debug)]
pub(crate) struct Map {
    pub(super) index: Index<Value>,
    /// Whether values are templates filled with the capture groups of the key's regex (`regm`).
    expands_groups: bool,
    /// ID of the most recently inserted key.
    last_id: u64,
}

/// A map value, converted to the output type.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Text(Arc<[u8]>),
    /// A text of a `regm` map.
    Template(Arc<Template>),
    Int(i64),
    Ip(IpAddr),
}

impl Value {
    fn sample(&self) -> Option<Sample<'_>> {
        match self {
            Self::Text(text) => Some(Sample::str(text)),
            Self::Template(_) => None,
            Self::Int(number) => Some(Sample::Int(*number)),
            Self::Ip(address) => Some(Sample::Ip(*address)),
        }
    }
}

impl From<Sample<'_>> for Value {
    fn from(sample: Sample<'_>) -> Self {
        match sample {
            Sample::Int(number) => Self::Int(number),
            Sample::Ip(address) => Self::Ip(address),
            other => Self::Text(other.into_bytes().into()),
        }
    }
}

impl Map {
    /// Output type that makes a lookup return the matching key instead of its value, as `map_str_key` does.
    pub(crate) const KEY: Type = Type::Any;

    /// Creates an empty map for a match method: `str`, `beg`, `end`, `sub`, `dir`, `dom`, `reg`,
    /// `regm`, `int` or `ip`.
    ///
    /// # Errors
    /// Fails if the match method does not support maps.
    pub(crate) fn new(matcher: &str) -> Result<Self, String> {
        let index = Index::new(matcher, false);
        let index = index.ok_or_else(|| format!("unknown matching method '{matcher}'"))?;
        Ok(Self { index, expands_groups: matcher == "regm", last_id: 0 })
    }

    /// Appends a key and its value.
    ///
    /// # Errors
    /// Fails if the key is not a valid pattern for the match method.
    pub(crate) fn insert(&mut self, key: &[u8], value: Sample<'static>) -> Result<(), String> {
        self.last_id += 1;
        let value = self.parse_template(value.into());
        self.index.put(&raw::text(key).into(), self.last_id, value)
    }

    /// Inserts a pattern list entry, or updates its value.
    pub(super) fn put(&mut self, entry: &Entry, output: Type) -> Result<(), String> {
        let value = match (&entry.value, output) {
            (_, Self::KEY) => Value::Text(index::bytes(&entry.key)),
            (Some(text), Type::Str) => Value::Text(index::bytes(text)),
            (text, _) => Self::read(&raw::bytes(text.as_deref().unwrap_or_default()), output)?.into(),
        };
        let value = self.parse_template(value);
        self.index.put(&entry.key, entry.id, value)
    }

    /// Turns a text into a template, if the map expands groups.
    fn parse_template(&self, value: Value) -> Value {
        match value {
            Value::Text(text) if self.expands_groups => Value::Template(Arc::new(Template::parse(&text))),
            other => other,
        }
    }

    /// Returns the error that inserting `entries` into an empty map would cause, without indexing them.
    pub(super) fn check<'a>(
        matcher: &str,
        output: Type,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result<(), String> {
        let empty = Self::new(matcher)?;
        for entry in entries {
            if !matches!(output, Self::KEY | Type::Str) {
                Self::read(&raw::bytes(entry.value.as_deref().unwrap_or_default()), output)?;
            }
            empty.index.check(&entry.key)?;
        }
        Ok(())
    }

    /// Removes a pattern list entry from the map.
    pub(super) fn remove(&mut self, entry: &Entry) {
        self.index.remove(&entry.key, entry.id);
    }

    /// Parses a map value as the given output type.
    ///
    /// # Errors
    /// Fails if the text is not a valid value of that type.
    pub(crate) fn read(text: &[u8], output: Type) -> Result<Sample<'static>, String> {
        let shown = || String::from_utf8_lossy(text).into_owned();
        match output {
            Type::Int => {
                let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
                number.map(Sample::Int).ok_or_else(|| format!("'{}' is not an integer", shown()))
            }
            Type::Ip => parse_address(text)
                .map(Sample::Ip)
                .ok_or_else(|| format!("'{}' is not a valid IP address", shown())),
            _ => Ok(Sample::owned(text.to_vec())),
        }
    }

    /// Returns the value of the key that matches the sample.
    #[inline]
    pub(super) fn find<'a>(&'a self, sample: &Sample<'a>) -> Result<Option<Sample<'a>>, MatchError> {
        if !self.expands_groups {
            return Ok(self.index.find(sample)?.and_then(|(_, value)| value.sample()));
        }
        let composed = self.index.compose(sample, |pattern, text, value| match value {
            Value::Template(template) => template.compose(pattern, text),
            _ => Ok(None),
        })?;
        Ok(composed.map(Sample::owned))
    }

    /// Returns the ID of the entry whose key matches the sample.
    pub(super) fn entry(&self, sample: &Sample<'_>) -> Result<Option<u64>, MatchError> {
        Ok(self.index.find(sample)?.map(|(id, _)| id))
    }
}
