//! Sets of values stored as sorted, disjoint ranges and queried by binary search.

/// Disjoint closed ranges in ascending order.
#[derive(Clone, Debug)]
pub struct Ranges<T>(Box<[(T, T)]>);

impl<T: Copy + Ord> Ranges<T> {
    /// Builds the union of closed ranges given in any order. A range with `low > high` is empty.
    pub(super) fn new(mut ranges: Vec<(T, T)>) -> Self {
        ranges.retain(|(low, high)| low <= high);
        ranges.sort_unstable();
        let mut merged: Vec<(T, T)> = Vec::with_capacity(ranges.len());
        for (low, high) in ranges {
            match merged.last_mut() {
                Some((_, last)) if low <= *last => *last = high.max(*last),
                _ => merged.push((low, high)),
            }
        }
        Self(merged.into())
    }

    /// Returns whether any range contains the value.
    #[inline]
    pub(super) fn contains(&self, value: T) -> bool {
        let after = self.0.partition_point(|(low, _)| *low <= value);
        after > 0 && self.0.get(after - 1).is_some_and(|(_, high)| value <= *high)
    }

    /// Returns whether the set has no ranges.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Parses integer patterns (HAProxy manual 7.1.3): `5`, `1:10`, `1-10`, `:10`, `10:`, and
/// comparison operators, which apply to the values after them.
pub(super) fn parse_ranges(patterns: &[&str]) -> Result<Ranges<i64>, String> {
    let mut operator = "eq";
    let mut ranges = Vec::new();
    for pattern in patterns {
        if matches!(*pattern, "eq" | "ge" | "gt" | "le" | "lt") {
            operator = pattern;
        } else {
            ranges.push(parse_range(operator, pattern)?);
        }
    }
    Ok(Ranges::new(ranges))
}

/// Like [`parse_ranges`], but encodes `major.minor` as `major << 16 | minor`.
pub(super) fn parse_versions(patterns: &[&str]) -> Result<Ranges<i64>, String> {
    let bound = |text: &str| {
        let (major, minor) = text.split_once('.').unwrap_or((text, "0"));
        match (major.parse::<u16>(), minor.parse::<u16>()) {
            (Ok(major), Ok(minor)) => (u32::from(major) << 16 | u32::from(minor)).to_string(),
            _ => text.to_owned(),
        }
    };
    let range = |pattern: &&str| pattern.split([':', '-']).map(bound).collect::<Vec<_>>().join(":");
    let ranges: Vec<String> = patterns.iter().map(range).collect();
    parse_ranges(&ranges.iter().map(String::as_str).collect::<Vec<_>>())
}

fn parse_range(operator: &str, pattern: &str) -> Result<(i64, i64), String> {
    const EMPTY: (i64, i64) = (1, 0);
    let number = |text: &str| text.parse::<i64>().map_err(|_| format!("'{pattern}' is not a number"));

    // Some existing configurations have a stray `--` (the end-of-flags marker) among an ACL's patterns.
    // HAProxy parses it as a range with both bounds missing, so accept it too.
    if pattern == "--" && operator == "eq" {
        return Ok((i64::MIN, 0));
    }

    // The range separator is a colon, or a dash that is not the first character.
    let middle = pattern.char_indices().find(|(at, byte)| *byte == ':' || (*at > 0 && *byte == '-'));
    if let Some((low, high)) = middle.map(|(at, _)| (&pattern[..at], &pattern[at + 1..])) {
        if operator != "eq" {
            return Err(format!("the range '{pattern}' cannot follow the operator '{operator}'"));
        }
        let low = if low.is_empty() { i64::MIN } else { number(low)? };
        let high = if high.is_empty() { i64::MAX } else { number(high)? };
        if low > high {
            return Err(format!("'{pattern}' is not a valid number range."));
        }
        return Ok((low, high));
    }

    let value = number(pattern)?;
    Ok(match operator {
        "ge" => (value, i64::MAX),
        "gt" if value == i64::MAX => EMPTY,
        "gt" => (value + 1, i64::MAX),
        "le" => (i64::MIN, value),
        "lt" if value == i64::MIN => EMPTY,
        "lt" => (i64::MIN, value - 1),
        _ => (value, value),
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn operators_apply_to_following_values() {
        for (patterns, value, holds) in [
            (&["ge", "3", "lt", "2"][..], 1, true),
            (&["gt", "3", "10"], 2, false),
            (&["gt", "3", "eq", "1"], 1, true),
            (&[":5"], -1, true),
            (&["5:"], 7, true),
            (&["lt", "5", "2"], 3, true),
            (&["1:3", "7"], 5, false),
            (&["1-5"], 3, true),
            (&["-5--1"], -3, true),
            (&["eq", "--", "1"], -3, true),
            (&["eq", "--", "1"], 5, false),
            (&["gt", "9223372036854775807"], i64::MAX, false),
        ] {
            assert_eq!(parse_ranges(patterns).unwrap().contains(value), holds, "{patterns:?} {value}");
        }
        assert!(parse_ranges(&["5:3"]).is_err() && parse_ranges(&["x"]).is_err());
    }

    proptest! {
        #[test]
        fn agrees_with_linear_search(ranges: Vec<(i8, i8)>, value: i8) {
            let linear = ranges.iter().any(|(low, high)| (*low..=*high).contains(&value));
            prop_assert_eq!(Ranges::new(ranges).contains(value), linear);
        }
    }
}
