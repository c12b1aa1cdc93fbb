//! The `distcc_param` and `distcc_body` fetches.
//!
//! A distcc message is a sequence of tokens, each with four letters and a parameter of eight hexadecimal digits.
//! For most tokens, the parameter is the length of a body that follows.

use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::sample::fetch::{Args, Built, FetchSpec, fetch, with};

pub(crate) const PARAM: FetchSpec = fetch("distcc_param", Type::Int, Needs::RequestBytes, |args, _| {
    build(args, |parameter, _| Some(Sample::int(parameter)))
});

pub(crate) const BODY: FetchSpec = fetch("distcc_body", Type::Bin, Needs::RequestBytes, |args, _| {
    build(args, |length, rest| Some(Sample::Bin(rest.get(..length)?.into())))
});

/// Returns a token's sample from its parameter and the bytes after it, or `None` if more data is needed.
type Extract = fn(usize, &[u8]) -> Option<Sample<'_>>;

/// Result of searching the bytes received so far for a token.
enum Search<'a> {
    /// The token's parameter, and the bytes after it.
    Found(usize, &'a [u8]),
    Incomplete,
    Invalid,
}

fn build(args: &Args<'_>, extract: Extract) -> Built {
    let token = args.required_bytes(0)?.to_vec();
    let occurrence = args.int(1)?.unwrap_or(0);
    with(token, move |token, exchange| {
        let peeked = exchange.peeked.as_deref()?;
        let sample = match search(peeked.request.filled(), token, occurrence) {
            Search::Found(parameter, rest) => extract(parameter, rest),
            Search::Incomplete => None,
            Search::Invalid => return None,
        };
        if sample.is_none() {
            peeked.unsettle();
        }
        sample
    })
}

/// Finds the given occurrence of `name`, counted from 1. An occurrence of 0 selects the first.
fn search<'a>(mut rest: &'a [u8], name: &[u8], mut occurrence: i64) -> Search<'a> {
    while let Some((head, tail)) = rest.split_first_chunk::<12>() {
        let (token, digits) = head.split_at(4);
        let add_digit =
            |value: usize, digit: &u8| Some(value << 4 | char::from(*digit).to_digit(16)? as usize);
        let Some(parameter) = digits.iter().try_fold(0, add_digit) else { return Search::Invalid };
        if token == name {
            if occurrence <= 1 {
                return Search::Found(parameter, tail);
            }
            occurrence -= 1;
        }
        let has_body = !matches!(token, b"DIST" | b"ARGC" | b"DONE" | b"STAT" | b"NFIL");
        rest = tail.get(if has_body { parameter } else { 0 }..).unwrap_or_default();
    }
    Search::Incomplete
}
