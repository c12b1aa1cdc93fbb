//! Validates the `compression` directives, which are stored unparsed, and parses the global compression
//! limits.

use super::verbatim::{store_verbatim, store_with_argument};
use crate::context::{Args, Cx};
use crate::section::draft::Draft;
use crate::value;

/// HAProxy's algorithms, followed by those that lb adds.
const ALGORITHMS: [&str; 6] = ["identity", "gzip", "deflate", "raw-deflate", "br", "zstd"];

/// Parses `compression algo`, `algo-res` and `algo-req`.
pub(crate) fn algorithms(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !args.has(2) {
        return cx.error(args, 1, format!("'compression' : parameters expected after '{}'", args.get(1)));
    }
    if let Some((index, word)) =
        args.rest(2).into_iter().enumerate().find(|(_, word)| !ALGORITHMS.contains(word))
    {
        return cx.error(args, index + 2, format!("'compression' : '{word}' is not a supported algorithm."));
    }
    store_verbatim(cx, draft, args);
}

/// Parses `compression direction request|response|both`.
pub(crate) fn direction(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !matches!(args.get(2), "request" | "response" | "both") {
        return cx.error(args, 1, "'compression' expects 'request', 'response', or 'both'.");
    }
    store_verbatim(cx, draft, args);
}

/// Parses `compression minsize-req` and `minsize-res`.
pub(crate) fn min_size(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match value::size(args.get(2)) {
        Err(c) if args.has(2) => {
            cx.error(args, 2, format!("unexpected '{c}' after size passed to '{}'", args.get(1)))
        }
        _ => store_with_argument(cx, draft, args),
    }
}

/// Parses the global `maxcomprate`, `maxcompcpuusage` and `tune.comp.maxlevel`.
pub(crate) fn limit(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    if cx.too_many(args, 1) {
        return;
    }
    let number = args.has(1).then(|| value::lenient_integer(args.get(1)));
    let small = number.and_then(|number| u8::try_from(number).ok());
    let limits = &mut cx.config.modules.compression;
    let expected = match (word, small) {
        ("maxcomprate", _) if number.is_some() => {
            return limits.rate =
                number.and_then(|rate| u64::try_from(rate).ok()).unwrap_or(0).saturating_mul(1024);
        }
        ("maxcomprate", _) => "an integer argument in kb/s.",
        ("maxcompcpuusage", Some(..=100)) => return limits.cpu_usage = small,
        ("maxcompcpuusage", _) => "an integer argument between 0 and 100.",
        (_, Some(1..=9)) => return limits.level = small,
        _ => "a numeric value between 1 and 9",
    };
    cx.error(args, 0, format!("'{word}' expects {expected}"));
}
