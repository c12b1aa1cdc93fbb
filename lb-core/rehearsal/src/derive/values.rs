//! Generates boundary values for an ACL pattern: some that match it, and some that narrowly miss.
//!
//! For `-m str /a` they are `/a`, `/ax` and `/A`. The first value of each list is meant to match.

use super::edit::Field;
use super::edit::Value::{self, Prefix, Suffix, Whole};
use regex_syntax::hir::{Class, Hir, HirKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum number of ordinary matching texts that are generated for one regular expression.
const MAX_TEXTS: usize = 24;
const MAX_UNUSUAL_MATCHES: usize = 150;
const MAX_LENGTH: usize = 2048;

/// Returns boundary values for `pattern` under the match method `matcher`, as in `-m beg`.
pub(super) fn values_around(matcher: &str, pattern: &str) -> Vec<Value> {
    let same = pattern.to_owned();
    let suffixed = format!("{pattern}x");
    let prefixed = format!("x{pattern}");
    let other_case =
        if pattern.contains(char::is_lowercase) { pattern.to_uppercase() } else { pattern.to_lowercase() };

    match matcher {
        "ip" => addresses(pattern).unwrap_or_default().into_iter().map(|ip| Whole(ip.to_string())).collect(),
        "reg" | "regm" => around_regex(pattern),
        "bin" => Vec::from_iter(
            hex::decode(pattern.as_bytes()).ok().and_then(|bytes| String::from_utf8(bytes).ok()).map(Whole),
        ),
        "beg" => vec![Prefix(same.clone()), Whole(same), Whole(suffixed), Whole(other_case)],
        "end" | "sub" | "dir" | "dom" => {
            let first = if pattern.starts_with('.') { prefixed.clone() } else { same.clone() };
            vec![
                Suffix(first),
                Whole(same),
                Whole(prefixed),
                Whole(suffixed),
                Whole(format!("x.{pattern}")),
                Whole(format!("{pattern}/x")),
                Whole(other_case),
            ]
        }
        _ => vec![Whole(same), Whole(suffixed), Whole(other_case)],
    }
}

/// Returns spellings of `value` that rules read differently with and without `option literal-rules`.
pub(super) fn other_spellings(field: &Field, value: &Value) -> Vec<Value> {
    let (Whole(text) | Prefix(text) | Suffix(text)) = value else { return Vec::new() };
    let mut escaped = text.clone();
    if let Some(at) = text.rfind(|c: char| c.is_ascii_alphabetic()) {
        escaped.replace_range(at..=at, &format!("%{:02x}", text.as_bytes()[at]));
    }

    let spellings = match field {
        Field::Host => vec![format!("{text}.")],
        Field::Path | Field::Target | Field::Base => {
            vec![text.replacen('/', "//", 1), escaped, format!("{}/..", text.trim_end_matches('/'))]
        }
        Field::Query | Field::Parameter(_) => vec![escaped],
        _ => Vec::new(),
    };
    spellings.into_iter().map(Whole).collect()
}

fn around_regex(pattern: &str) -> Vec<Value> {
    let mut parser = regex_syntax::ParserBuilder::new().unicode(false).utf8(false).build();
    let Ok(hir) = parser.parse(pattern) else { return Vec::new() };

    let matching = matching_texts(&hir);
    let mut values: Vec<Value> = matching.iter().cloned().map(Whole).collect();
    if let Some(first) = matching.first() {
        values.extend([
            Suffix(first.clone()),
            Whole(format!("x{first}")),
            Whole(format!("{first}x")),
            Whole(first.to_uppercase()),
        ]);
    }
    values.extend(unusual_matches(&hir).into_iter().map(Whole));
    values
}

/// Returns the bounds in patterns such as `gt 5` and `1:9`, with their neighbours.
pub(super) fn numbers(patterns: &[String]) -> Vec<i64> {
    let mut all = Vec::new();
    // The first offset gives a number that matches.
    let mut offsets = [0, 1, -1];
    for word in patterns.iter().flat_map(|pattern| pattern.split([' ', ':'])) {
        match (word, word.parse::<i64>()) {
            ("gt", _) => offsets = [1, 0, -1],
            ("lt", _) => offsets = [-1, 0, 1],
            (_, Ok(number)) => all.extend(offsets.map(|offset| number.saturating_add(offset))),
            (_, Err(_)) => {}
        }
    }
    all.retain(|number| *number >= 0);
    all
}

/// Returns an address at each end of a network.
fn addresses(pattern: &str) -> Option<Vec<IpAddr>> {
    let (first, last) = network(pattern)?.into_inner();
    let ends = if first == last { vec![first] } else { vec![first + 1, last - 1] };
    Some(ends.into_iter().map(|bits| Ipv6Addr::from_bits(bits).to_canonical()).collect())
}

/// Returns the addresses of a pattern, with IPv4 mapped to IPv6.
pub(crate) fn network(pattern: &str) -> Option<std::ops::RangeInclusive<u128>> {
    let (address, mask) = pattern.split_once('/').unwrap_or((pattern, "128"));
    let address: IpAddr = address.parse().ok()?;
    let prefix = match mask.parse::<u32>() {
        Ok(length) => length,
        Err(_) => mask.parse::<Ipv4Addr>().ok()?.to_bits().count_ones(),
    };

    let (bits, prefix) = match address {
        IpAddr::V4(ip) => (ip.to_ipv6_mapped().to_bits(), prefix.saturating_add(96)),
        IpAddr::V6(ip) => (ip.to_bits(), prefix),
    };
    let hosts = u128::MAX.checked_shr(prefix).unwrap_or(0);
    Some(bits & !hosts..=bits | hosts)
}

/// Generates texts that match the parsed regex `hir`, such that each branch of an alternation occurs in one of them.
fn matching_texts(hir: &Hir) -> Vec<String> {
    let mut all = match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => vec![String::new()],
        HirKind::Literal(literal) => vec![String::from_utf8_lossy(&literal.0).into()],
        // Take two members of the class, preferring readable ones.
        HirKind::Class(class) => b"x1"
            .iter()
            .copied()
            .chain((b' '..=b'z').rev())
            .filter(|byte| contains(class, *byte))
            .take(2)
            .map(|byte| char::from(byte).into())
            .collect(),
        HirKind::Capture(capture) => matching_texts(&capture.sub),
        HirKind::Repetition(repetition) => {
            let repeated = matching_texts(&repetition.sub)
                .into_iter()
                .map(|text| text.repeat((repetition.min as usize).clamp(1, MAX_LENGTH)));
            let mut repeated: Vec<String> = repeated.collect();
            if repetition.min == 0 {
                repeated.push(String::new());
            }
            repeated
        }
        HirKind::Alternation(parts) => parts.iter().flat_map(matching_texts).collect(),
        HirKind::Concat(parts) => {
            // The nth text joins the nth text of every part, or the first text of a part that has fewer.
            let parts: Vec<Vec<String>> = parts.iter().map(matching_texts).collect();
            let join = |index: usize| {
                parts
                    .iter()
                    .map(|texts| texts.get(index).or(texts.first()).map(String::as_str))
                    .collect::<Option<String>>()
            };
            (0..parts.iter().map(Vec::len).max().unwrap_or(0)).filter_map(join).collect()
        }
    };

    all.retain(|text| text.len() <= MAX_LENGTH);
    all.truncate(MAX_TEXTS);
    all
}

fn contains(class: &Class, byte: u8) -> bool {
    match class {
        Class::Bytes(class) => class.iter().any(|range| (range.start()..=range.end()).contains(&byte)),
        Class::Unicode(class) => {
            class.iter().any(|range| (range.start()..=range.end()).contains(&char::from(byte)))
        }
    }
}

/// Returns matching texts that each have one unusual character or count, which a narrower expression may refuse.
fn unusual_matches(hir: &Hir) -> Vec<String> {
    const MAX_REPETITIONS: u32 = 300;
    let usual = |hir: &Hir| matching_texts(hir).into_iter().next().unwrap_or_default();
    let mut all = match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Literal(_) => Vec::new(),
        HirKind::Class(class) => {
            let members = Vec::from_iter((b'!'..=b'~').filter(|byte| contains(class, *byte)));
            let is_tried = |byte: &&u8| members.len() <= 16 || b"azAZ09~-._/%+:;=@,".contains(byte);
            members.iter().filter(is_tried).map(|byte| char::from(*byte).into()).collect()
        }
        HirKind::Capture(capture) => unusual_matches(&capture.sub),
        HirKind::Repetition(repetition) => {
            let item = usual(&repetition.sub);
            let repeated = |count: u32| {
                item.repeat(count.min(repetition.max.unwrap_or(MAX_REPETITIONS)).min(MAX_REPETITIONS) as usize)
            };
            let rest = repeated(repetition.min.saturating_sub(1));
            let varied = unusual_matches(&repetition.sub).into_iter().map(|text| text + &rest);
            varied
                .chain([repetition.min, repetition.min.saturating_add(2), 20, MAX_REPETITIONS].map(repeated))
                .collect()
        }
        HirKind::Alternation(parts) => {
            parts.iter().map(usual).chain(parts.iter().flat_map(unusual_matches)).collect()
        }
        HirKind::Concat(parts) => {
            // Vary one part at a time.
            let usual_parts = &Vec::from_iter(parts.iter().map(usual));
            let vary = |(index, part): (usize, &Hir)| {
                unusual_matches(part).into_iter().map(move |text| {
                    usual_parts[..index].concat() + &text + &usual_parts[index + 1..].concat()
                })
            };
            parts.iter().enumerate().flat_map(vary).take(MAX_UNUSUAL_MATCHES).collect()
        }
    };

    all.retain(|text| text.len() <= MAX_LENGTH);
    all.truncate(MAX_UNUSUAL_MATCHES);
    all
}
