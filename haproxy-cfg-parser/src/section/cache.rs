//! `cache` sections (manual 6.2).

use super::modifier::Modifier;
use crate::context::{Args, Cx};
use crate::model::Cache;
use crate::{Diagnostic, Severity, value};
use std::time::Duration;

/// Default `timeout` of `collapse-requests`.
const COLLAPSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum `timeout` of `collapse-requests`.
const MAX_COLLAPSE_TIMEOUT: Duration = Duration::from_secs(600);
/// Percentage of the cache that `early-hints on` reserves for hints if no `ratio` is given.
const HINTS_PERCENT: u8 = 25;

/// Maximum value of `total-max-size`, in megabytes.
const MAX_SIZE_MB: u64 = 4095;

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let refused = name.is_empty();
    let place = cx.place.clone();
    cx.config.caches.push(Cache { name: name.to_owned(), place, refused, ..Cache::default() });
}

/// Parses a line that enables an optional feature of the current `cache` section.
pub(crate) fn option(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let Some(cache) = cx.config.caches.last_mut() else { return };
    if let Err(expected) = set_option(cache, args.get(0), &args.rest(1)) {
        cx.error(args, 0, format!("'{}' expects {expected}.", args.get(0)));
    }
}

/// Applies the keyword `word` to `cache`. If `args` are invalid, returns a description of the expected
/// arguments.
fn set_option(cache: &mut Cache, word: &str, args: &[&str]) -> Result<(), &'static str> {
    match word {
        "collapse-requests" => cache.collapse = parse_collapse_timeout(args)?,
        "early-hints" => cache.hints_percent = parse_hints_percent(args)?,
        "range-requests" => cache.range_requests = parse_on_off(args)?,
        "revalidate" => cache.revalidate = parse_on_off(args)?,
        "stale-if-error" => {
            cache.stale_if_error = parse_stale_period(args)?;
            cache.is_stale_if_error_explicit = args.ends_with(&["explicit"]);
        }
        _ => {
            cache.stale_while_revalidate = parse_stale_period(args)?;
            cache.is_stale_while_revalidate_explicit = args.ends_with(&["explicit"]);
        }
    }
    Ok(())
}

fn parse_on_off(args: &[&str]) -> Result<bool, &'static str> {
    match args {
        ["on"] => Ok(true),
        ["off"] => Ok(false),
        _ => Err("\"on\" or \"off\""),
    }
}

fn parse_stale_period(args: &[&str]) -> Result<Duration, &'static str> {
    let expected = "a time, in seconds unless it has a unit, and optionally \"explicit\"";
    match args {
        [text] | [text, "explicit"] => value::time(text, "s").map_err(|_| expected),
        _ => Err(expected),
    }
}

/// Parses the arguments of `collapse-requests`. Returns `None` for `off`.
fn parse_collapse_timeout(args: &[&str]) -> Result<Option<Duration>, &'static str> {
    let expected = "\"off\", \"on\" or \"on timeout <time>\" with a time of up to 10m";
    match args {
        ["off"] => Ok(None),
        ["on"] => Ok(Some(COLLAPSE_TIMEOUT)),
        ["on", "timeout", text] => match value::time(text, "ms") {
            Ok(time) if !time.is_zero() && time <= MAX_COLLAPSE_TIMEOUT => Ok(Some(time)),
            _ => Err(expected),
        },
        _ => Err(expected),
    }
}

/// Parses the arguments of `early-hints` into the percentage of the cache that holds hints.
fn parse_hints_percent(args: &[&str]) -> Result<u8, &'static str> {
    let expected = "\"on\", \"off\" or \"only\", and optionally \"ratio\" with a number from 1 to 99";
    let (mode, ratio) = match args {
        [mode] => (mode, HINTS_PERCENT),
        [mode, "ratio", text] => (mode, text.parse().map_err(|_| expected)?),
        _ => return Err(expected),
    };
    if !(1..100).contains(&ratio) {
        return Err(expected);
    }

    match *mode {
        "on" => Ok(ratio),
        "off" => Ok(0),
        "only" => Ok(100),
        _ => Err(expected),
    }
}

/// Parses a line of the current `cache` section.
pub(crate) fn line(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(0);
    let text = args.get(1);
    if cx.reject_extra_args(args, 1) {
        mark_invalid(cx);
        return;
    }

    let here = cx.location_prefix();
    let number = text.parse::<u64>().ok();
    let problem = match word {
        "total-max-size" if number.is_some_and(|number| number > MAX_SIZE_MB) => {
            format!("\"total-max-size\" ({text}) must not be greater than {MAX_SIZE_MB}")
        }
        "max-age" if text.is_empty() => "'max-age' expects an age parameter in seconds.".into(),
        "process-vary" if !matches!(text, "on" | "off") => {
            "'process-vary' expects \"on\" or \"off\" (enable or disable vary processing).".into()
        }
        "total-max-size" | "max-object-size" | "max-secondary-entries" if number.is_none() => {
            format!("{word} wrong value '{text}'")
        }
        _ => {
            if let Some(cache) = cx.config.caches.last_mut() {
                set(cache, word, number.unwrap_or(value::lenient_integer(text).max(0) as u64), text);
            }
            return;
        }
    };

    let fatal = matches!(word, "total-max-size" | "max-object-size");
    // An invalid size is an error, because HAProxy exits on it, although it labels the message a warning.
    let severity = if fatal { Severity::Alert } else { Severity::Warning };
    cx.report(severity, args.span(1), format!("{here}: {problem}"));
    if fatal {
        mark_invalid(cx);
    }
}

/// Marks the current cache as invalid, which suppresses follow-up errors about its size.
fn mark_invalid(cx: &mut Cx<'_>) {
    if let Some(cache) = cx.config.caches.last_mut() {
        cache.refused = true;
    }
}

fn set(cache: &mut Cache, word: &str, number: u64, text: &str) {
    match word {
        "total-max-size" => cache.total_max_size = Some(number << 20),
        "max-object-size" => cache.max_object_size = Some(number),
        "max-age" => cache.max_age = Some(number),
        "max-secondary-entries" => cache.max_secondary_entries = Some(number),
        _ => cache.process_vary = Some(text == "on"),
    }
}

/// Reports caches that have no size, or whose `max-object-size` exceeds half of their size.
pub(crate) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for cache in cx.config.caches.iter().filter(|cache| !cache.refused) {
        let message = match (cache.total_max_size, cache.max_object_size) {
            (None, _) | (Some(0), Some(1..)) => format!("Size not specified for cache '{}'", cache.name),
            (Some(total), Some(object)) if object > total / 2 => {
                format!("\"max-object-size\" is limited to an half of \"total-max-size\" => {}", total / 2)
            }
            _ => continue,
        };
        let place = Some(cache.place.clone());
        diagnostics.push(Diagnostic::new(Severity::Alert, place, message));
    }
    diagnostics
}
