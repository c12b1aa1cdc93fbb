//! ACL match methods (HAProxy manual 7.1.2 to 7.1.6), each with a data structure suited to its
//! patterns.

use super::cidr::Networks;
use super::index::Index;
use super::ranges::{Ranges, parse_ranges, parse_versions};
use super::regex::{MatchError, Pattern};
use super::strings::{Exact, FoldedText, Prefixes, Substrings};
use super::words::Words;
use crate::base::sample::{Sample, Type};
use haproxy_cfg_parser::raw;
use std::borrow::Cow;

/// Flags of an `acl` line that affect how patterns are parsed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    /// Whether matching is case-insensitive (`-i`).
    pub(crate) ignore_case: bool,
    /// Whether host names in address patterns are resolved. Cleared by `-n`.
    pub(crate) resolve: bool,
}

/// Match method of `req.ssl_ver`: integer patterns written as `major.minor`. Not selectable with
/// `-m`.
pub(crate) const DOTTED: &str = "dotted";

/// Name and constructor of a match method.
pub(crate) struct MatcherSpec {
    /// Name as written after `-m`.
    pub(crate) name: &'static str,
    build: fn(&[&str], Options) -> Result<Matcher, String>,
}

pub(crate) const MATCHER_SPECS: &[MatcherSpec] = &[
    MatcherSpec { name: "found", build: |_, _| Ok(Matcher::Found) },
    MatcherSpec { name: "bool", build: |_, _| Ok(Matcher::Bool) },
    MatcherSpec { name: "int", build: |patterns, _| Ok(Matcher::Int(parse_ranges(patterns)?)) },
    MatcherSpec { name: "len", build: |patterns, _| Ok(Matcher::Length(parse_ranges(patterns)?)) },
    MatcherSpec {
        name: "ip",
        build: |patterns, options| Ok(Matcher::Ip(Networks::parse(patterns, options.resolve)?)),
    },
    MatcherSpec { name: "bin", build: |patterns, _| Ok(Matcher::Bytes(Exact::new(unhex(patterns)?, false))) },
    MatcherSpec {
        name: "str",
        build: |patterns, options| Ok(Matcher::Exact(Exact::new(bytes(patterns), options.ignore_case))),
    },
    MatcherSpec {
        name: "beg",
        build: |patterns, options| Ok(Matcher::Prefix(Prefixes::new(bytes(patterns), options.ignore_case))),
    },
    MatcherSpec {
        name: "end",
        build: |patterns, options| {
            let reversed =
                bytes(patterns).into_iter().map(|pattern| pattern.into_iter().rev().collect()).collect();
            Ok(Matcher::Suffix(Prefixes::new(reversed, options.ignore_case)))
        },
    },
    MatcherSpec {
        name: "sub",
        build: |patterns, options| {
            Ok(Matcher::Substring(Box::new(Substrings::new(patterns, options.ignore_case)?)))
        },
    },
    MatcherSpec {
        name: "dir",
        build: |patterns, options| Ok(Matcher::Words(Words::new(patterns, b"/?", options.ignore_case))),
    },
    MatcherSpec {
        name: "dom",
        build: |patterns, options| Ok(Matcher::Words(Words::new(patterns, b"/?.:", options.ignore_case))),
    },
    MatcherSpec {
        name: "reg",
        build: |patterns, options| {
            let patterns: Result<Vec<_>, _> =
                patterns.iter().map(|pattern| Pattern::new(pattern, options.ignore_case)).collect();
            Ok(Matcher::Regex(patterns?))
        },
    },
    MatcherSpec { name: "auth", build: |patterns, _| Ok(Matcher::Group(Exact::new(bytes(patterns), false))) },
    MatcherSpec {
        name: "method",
        build: |patterns, options| Ok(Matcher::Method(methods(patterns), options.ignore_case)),
    },
];

/// A compiled set of patterns.
#[derive(Debug)]
pub enum Matcher {
    /// `-m found`: matches any value.
    Found,
    /// `-m bool`: matches a non-zero value.
    Bool,
    /// `-m int`: matches integer ranges.
    Int(Ranges<i64>),
    /// `-m len`: matches the length of a string.
    Length(Ranges<i64>),
    /// `-m ip`: matches addresses and networks.
    Ip(Networks),
    /// `-m bin`: matches exact byte sequences.
    Bytes(Exact),
    /// `-m str`: matches exact strings.
    Exact(Exact),
    /// `-m beg`: matches prefixes.
    Prefix(Prefixes),
    /// `-m end`: matches suffixes, as prefixes of the reversed text.
    Suffix(Prefixes),
    /// `-m sub`: matches substrings.
    Substring(Box<Substrings>),
    /// `-m dir` and `-m dom`: match delimited parts of a path or domain.
    Words(Words),
    /// `-m reg`: matches regular expressions.
    Regex(Vec<Pattern>),
    /// Matches the authenticated user's groups instead of the sample (`http_auth_group`).
    Group(Exact),
    /// A large, incrementally updated index of `str`, `beg`, `end`, `sub`, `dir`, `dom`, `ip` or
    /// `reg` patterns.
    Many(Index<()>),
    /// Matches HTTP method names. `-i` has no effect on the standard methods.
    Method(Vec<Box<[u8]>>, bool),
}

impl Matcher {
    /// Compiles patterns for the named match method. The error names the invalid pattern and the
    /// cause.
    pub(crate) fn compile(name: &str, patterns: &[&str], options: Options) -> Result<Self, String> {
        if name == DOTTED {
            return Ok(Self::Int(parse_versions(patterns)?));
        }
        let spec = MATCHER_SPECS.iter().find(|spec| spec.name == name);
        let spec = spec.ok_or_else(|| format!("unknown matching method '{name}'"))?;
        (spec.build)(patterns, options)
    }

    /// Returns whether the sample matches any pattern.
    #[inline]
    pub(crate) fn matches(&self, sample: Sample<'_>) -> Result<bool, MatchError> {
        Ok(match self {
            Self::Found => true,
            Self::Bool => sample.to_int().is_some_and(|value| value != 0),
            Self::Int(ranges) => sample.to_int().is_some_and(|value| ranges.contains(value)),
            Self::Length(ranges) => text(sample)
                .is_some_and(|text| i64::try_from(text.len()).is_ok_and(|len| ranges.contains(len))),
            Self::Ip(networks) => sample.to_ip().is_some_and(|address| networks.contains(address)),
            Self::Bytes(set) => sample.into_bin().is_some_and(|bytes| set.contains(&bytes)),
            Self::Exact(set) | Self::Group(set) => text(sample).is_some_and(|text| set.contains(&text)),
            Self::Prefix(set) => text(sample).is_some_and(|text| set.any_prefix_of(&text)),
            Self::Suffix(set) => text(sample).is_some_and(|text| {
                let fold = FoldedText::reversed(&text, set.longest());
                set.any_prefix_of(&fold)
            }),
            Self::Substring(set) => text(sample).is_some_and(|text| set.any_in(&text)),
            Self::Words(words) => text(sample).is_some_and(|text| words.any_in(&text)),
            Self::Regex(patterns) => {
                let Some(text) = text(sample) else { return Ok(false) };
                any_regex_matches(patterns, &text, Pattern::is_match)?
            }
            Self::Many(index) => index.matches(&sample)?,
            Self::Method(patterns, ignore_case) => {
                let Some(method) = text(sample) else { return Ok(false) };
                patterns.iter().any(|pattern| method_matches(pattern, &method, *ignore_case))
            }
        })
    }

    /// Like [`Self::matches`], but `test` decides whether a regex matches.
    pub(crate) fn matches_with(
        &self,
        sample: &Sample<'_>,
        test: impl Fn(&Pattern, &[u8]) -> Result<bool, MatchError>,
    ) -> Result<bool, MatchError> {
        match self {
            Self::Regex(patterns) => {
                text(sample.borrow()).map_or(Ok(false), |text| any_regex_matches(patterns, &text, test))
            }
            Self::Many(index) => index.matches_with(sample, test),
            _ => self.matches(sample.borrow()),
        }
    }
}

fn any_regex_matches(
    patterns: &[Pattern],
    text: &[u8],
    test: impl Fn(&Pattern, &[u8]) -> Result<bool, MatchError>,
) -> Result<bool, MatchError> {
    for pattern in patterns {
        if test(pattern, text)? {
            return Ok(true);
        }
    }
    Ok(false)
}

#[inline]
fn text(sample: Sample<'_>) -> Option<Cow<'_, [u8]>> {
    match sample {
        Sample::Str(text) => Some(text),
        other => other.cast(Type::Str).map(Sample::into_bytes),
    }
}

fn bytes(patterns: &[&str]) -> Vec<Vec<u8>> {
    patterns.iter().map(|pattern| raw::bytes(pattern).into_owned()).collect()
}

fn unhex(patterns: &[&str]) -> Result<Vec<Vec<u8>>, String> {
    let parse = |pattern: &&str| {
        hex::decode(pattern.as_bytes())
            .map_err(|_| format!("'{pattern}' is not a hexadecimal string with two digits per byte"))
    };
    patterns.iter().map(parse).collect()
}

fn methods(patterns: &[&str]) -> Vec<Box<[u8]>> {
    patterns.iter().map(|pattern| (&*raw::bytes(pattern)).into()).collect()
}

/// Compares two method names. As in HAProxy, the case is ignored only if neither is a standard method, so `-i patch`
/// matches `PATCH`, but `-i get` does not match `GET`.
fn method_matches(pattern: &[u8], method: &[u8], ignore_case: bool) -> bool {
    const STANDARD: [&[u8]; 8] =
        [b"CONNECT", b"DELETE", b"GET", b"HEAD", b"OPTIONS", b"POST", b"PUT", b"TRACE"];

    if ignore_case && !STANDARD.contains(&pattern) && !STANDARD.contains(&method) {
        pattern.eq_ignore_ascii_case(method)
    } else {
        pattern == method
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those of HAProxy 3.2.
    #[test]
    fn only_extension_methods_ignore_case() {
        let matcher = Matcher::Method(methods(&["patch", "get", "POST"]), true);
        for (method, expected) in
            [("PATCH", true), ("Get", true), ("GET", false), ("POST", true), ("post", false)]
        {
            assert_eq!(matcher.matches(Sample::Str(method.as_bytes().into())), Ok(expected), "{method}");
        }
    }
}
