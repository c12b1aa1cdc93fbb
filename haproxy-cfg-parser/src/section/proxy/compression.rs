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
        cx.error(args, 1, format!("'compression' : parameters expected after '{}'", args.get(1)));
        return;
    }
    for index in 2..args.len() {
        let word = args.get(index);
        if !ALGORITHMS.contains(&word) {
            cx.error(args, index, format!("'compression' : '{word}' is not a supported algorithm."));
            return;
        }
    }
    store_verbatim(cx, draft, args);
}

/// Parses `compression direction request|response|both`.
pub(crate) fn direction(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !matches!(args.get(2), "request" | "response" | "both") {
        cx.error(args, 1, "'compression' expects 'request', 'response', or 'both'.");
        return;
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
    if cx.reject_extra_args(args, 1) {
        return;
    }

    let number = args.has(1).then(|| value::lenient_integer(args.get(1)));
    let limits = &mut cx.config.modules.compression;
    match (word, number) {
        ("maxcomprate", Some(kilobytes)) => {
            limits.rate = u64::try_from(kilobytes).unwrap_or(0).saturating_mul(1024)
        }
        ("maxcomprate", None) => cx.error(args, 0, format!("'{word}' expects an integer argument in kb/s.")),
        ("maxcompcpuusage", Some(percent @ 0..=100)) => limits.cpu_usage = Some(percent as u8),
        ("maxcompcpuusage", _) => {
            cx.error(args, 0, format!("'{word}' expects an integer argument between 0 and 100."))
        }
        (_, Some(level @ 1..=9)) => limits.level = Some(level as u8),
        _ => cx.error(args, 0, format!("'{word}' expects a numeric value between 1 and 9")),
    }
}
