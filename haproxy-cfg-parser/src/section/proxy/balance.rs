//! Parses `balance` and `hash-type` lines.

use crate::context::{Args, Cx};
use crate::expr;
use crate::model::{Balance, Class, HashType};
use crate::section::draft::Draft;

const UNSUPPORTED_ALGORITHM: &str = "balance only supports 'roundrobin', 'static-rr', 'leastconn', 'source', 'uri', 'url_param', 'hash', 'hdr(name)', 'rdp-cookie(name)', 'log-hash' and 'sticky' options.";

const ALGORITHMS: [&str; 14] = [
    "roundrobin",
    "static-rr",
    "leastconn",
    "first",
    "source",
    "uri",
    "url_param",
    "hdr",
    "random",
    "rdp-cookie",
    "hash",
    "log-hash",
    "sticky",
    "ewma",
];

pub(crate) fn balance(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let word = args.get(1);
    let mut balance =
        Balance { algorithm: "roundrobin", args: Vec::new(), expr: None, place: cx.place.clone() };
    let (name, paren) = match word.split_once('(') {
        Some((name, rest)) => (name, Some(rest.strip_suffix(')').unwrap_or(rest))),
        None => (word, None),
    };
    let Some(algorithm) = ALGORITHMS.into_iter().find(|known| *known == name) else {
        if word.is_empty() {
            draft.proxy.balance = Some(balance);
        } else {
            cx.error(args, 1, UNSUPPORTED_ALGORITHM);
        }
        return;
    };

    balance.algorithm = algorithm;
    if let Some(argument) = paren {
        balance.args.push(argument.into());
    }
    let rest = args.rest(2);
    if algorithm == "url_param" {
        // The algorithm reads the body of a POST, as this fetch does.
        cx.record_use(Class::Fetch, "req.body_param");
    }

    if let Err(text) = parse_arguments(cx, &mut balance, paren, &rest) {
        cx.error(args, 1, text);
        return;
    }
    balance.args.extend(rest.into_iter().map(Into::into));
    draft.proxy.balance = Some(balance);
}

/// Validates the algorithm's argument in parentheses and the words after it. Stores its expression, if any.
fn parse_arguments(
    cx: &mut Cx<'_>,
    balance: &mut Balance,
    paren: Option<&str>,
    rest: &[&str],
) -> Result<(), String> {
    match balance.algorithm {
        "uri" => check_uri_options(rest),
        "url_param" => match rest.split_first() {
            None => Err("balance url_param requires an URL parameter name.".to_owned()),
            Some((_, [])) => Ok(()),
            Some((_, ["check_post", ..])) => Ok(()),
            Some(_) => Err("balance url_param only accepts check_post modifier.".to_owned()),
        },
        "hdr" => match paren {
            None => Err(UNSUPPORTED_ALGORITHM.to_owned()),
            Some("") => Err("balance hdr requires an http header field name.".to_owned()),
            Some(_) if rest.first().is_some_and(|word| *word != "use_domain_only") => {
                Err("balance hdr(name) only accepts 'use_domain_only' modifier.".to_owned())
            }
            Some(_) => Ok(()),
        },
        "random" => match paren.unwrap_or_default().chars().find(|c| !c.is_ascii_digit()) {
            Some(c) => Err(format!("balance random : unexpected character '{c}' after argument.")),
            _ => Ok(()),
        },
        "log-hash" if rest.is_empty() => Err("balance log-hash requires a converter list.".to_owned()),
        // The log message takes the place of the constant when the expression is evaluated.
        "log-hash" => match expr::sample_word(cx, &format!("str(message),{}", rest.join(","))) {
            Ok(typed) => {
                balance.expr = Some(typed.expr);
                Ok(())
            }
            Err(error) => Err(format!("balance log-hash '{}' : {}.", rest.join(" "), error.into_text())),
        },
        "hash" => match expr::sample_word(cx, &rest.join(",")) {
            Ok(typed) => {
                balance.expr = Some(typed.expr);
                Ok(())
            }
            Err(error) => Err(format!("balance hash '{}' : {}.", rest.join(" "), error.into_text())),
        },
        _ => Ok(()),
    }
}

fn check_uri_options(words: &[&str]) -> Result<(), String> {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match *word {
            "len" | "depth" => {
                if words.next().and_then(|text| text.parse::<u32>().ok()).is_none() {
                    return Err(format!("balance uri {word} expects a positive integer (got '')."));
                }
            }
            "whole" | "path-only" => {}
            other => {
                return Err(format!(
                    "balance uri only accepts parameters 'len', 'depth', 'path-only', and 'whole' (got '{other}')."
                ));
            }
        }
    }
    Ok(())
}

pub(crate) fn hash_type(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let mut hash = HashType::default();
    match args.get(1) {
        "consistent" => hash.consistent = true,
        "map-based" => {}
        "ketama" => {
            if !cx.reject_extra_args(args, 1) {
                draft.proxy.hash_type =
                    Some(HashType { consistent: true, function: Some("ketama"), avalanche: false });
            }
            return;
        }
        "avalanche" => {
            cx.error(args, 1, "experimental feature 'hash-type avalanche' is not supported anymore, please use 'hash-type map-based sdbm avalanche' instead.");
            return;
        }
        _ => {
            cx.error(args, 1, "'hash-type' only supports 'consistent' and 'map-based'.");
            return;
        }
    }

    if args.has(2) {
        let known = ["sdbm", "djb2", "wt6", "crc32", "none"];
        hash.function = known.into_iter().find(|known| *known == args.get(2));
        if hash.function.is_none() {
            cx.error(args, 2, "'hash-type' only supports 'sdbm', 'djb2', 'crc32', or 'wt6' hash functions.");
            return;
        }
    }
    if args.has(3) {
        if args.get(3) != "avalanche" {
            cx.error(args, 3, "'hash-type' only supports 'avalanche' as a modifier for hash functions.");
            return;
        }
        hash.avalanche = true;
    }
    draft.proxy.hash_type = Some(hash);
}
