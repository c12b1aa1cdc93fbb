//! Lets scripts call the configuration language's sample fetches and converters (`txn.f`, `txn.c`).
//!
//! Each combination of a keyword and its arguments is compiled at its first use, and then cached.

use super::memory::regex_size;
use super::{Args, Environment, Immediate, Outcome, read_checked};
use crate::run::{Call, Frame};
use crate::value::{Datum, Scalar, Text};
use haproxy_cfg_parser::model::Class;
use lb_proxy::base::sample::{Needs, Sample, Type};
use lb_proxy::model::plan::Context;
use lb_proxy::model::sample::converter::{self, Converter};
use lb_proxy::model::sample::fetch::{self, Fetch};
use lb_proxy::model::sample::{RuntimeName, VarKey};
use std::sync::Arc;

/// Limit on the estimated memory of an interpreter's cache, in bytes.
const MAX_CACHE_SIZE: usize = 4 << 20;
/// Estimated memory of one compiled call without a regular expression.
const CALL_SIZE: usize = 1024;
/// Maximum size of the key of a cached call.
const MAX_KEY: usize = 1024;

/// The positions of the arguments: the keyword, the unique number of the method that calls it, whether the result must be
/// a string, and a converter's input.
const NAME: usize = 0;
const METHOD: usize = 1;
const AS_STRING: usize = 2;
const INPUT: usize = 3;

#[derive(Default)]
pub(crate) struct Cache {
    compiled: foldhash::HashMap<Vec<u8>, Arc<Compiled>>,
    /// The buffer in which keys are built.
    key: Vec<u8>,
    /// The estimated memory of `compiled`.
    size: usize,
}

enum Compiled {
    Fetch(Box<dyn Fetch>, Needs),
    Converter(Box<dyn Converter>, Type),
}

pub(super) const IMMEDIATE: &[Immediate] = &[
    ("find_keyword", |_, _, args| {
        let method = args.word(1)?;
        let matches = |name: &&str| *name != "lua" && method_name(name) == method;
        let is_converter = args.flag(0);
        let keyword = if is_converter {
            converter::rows().map(|row| row.name).find(matches)
        } else {
            fetch::rows().map(|row| row.name).find(matches)
        };
        Ok(keyword.into())
    }),
    ("fetch", |environment, frame, args| evaluate(environment, frame, args, INPUT)),
    ("convert", |environment, frame, args| {
        let result = evaluate(environment, frame, args, INPUT + 1)?;
        // `set-var` was compiled without declaring its variable's name. Store the value again with the name, so that
        // the limit on undeclared names applies.
        if *args.bytes(NAME)? == *b"set-var"
            && let Some(name) = RuntimeName::parse(&args.word(INPUT + 1)?)
        {
            let value = frame.exchange()?.var(name.key()).map(Sample::into_owned);
            super::txn::store(environment, frame, &name, value);
        }
        Ok(result)
    }),
];

/// Returns the name under which scripts call a keyword.
fn method_name(keyword: &str) -> String {
    keyword.replace(['.', '-', '+'], "_")
}

/// Runs a fetch or a converter. The keyword's own arguments begin at `args_start`: at `INPUT` for a fetch, which has no
/// input, and one position later for a converter.
fn evaluate(environment: &Environment, frame: &Frame<'_>, args: &Args, args_start: usize) -> Outcome {
    let compiled = find_or_compile(environment, frame.call, args, args_start)?;
    let exchange = frame.exchange()?;
    let sample = match &*compiled {
        Compiled::Fetch(_, needs) if !needs.met_at(frame.call.place) => None,
        Compiled::Fetch(_, Needs::Request | Needs::RequestLine | Needs::RequestBody | Needs::Message)
            if exchange.peeked.as_ref().is_some_and(|peeked| !peeked.is_http()) =>
        {
            None
        }
        Compiled::Fetch(_, Needs::Response) if exchange.has_no_request() => None,
        Compiled::Fetch(fetch, _) => read_checked(exchange, || fetch.eval(exchange))?,
        Compiled::Converter(converter, input) => {
            let input = args.scalar(INPUT).into_sample().cast(*input);
            read_checked(exchange, || input.and_then(|input| converter.apply(input, exchange)))?
        }
    };

    if args.flag(AS_STRING) {
        return Ok(Datum::Bytes(sample.map(Sample::into_bytes).unwrap_or_default().into_owned()));
    }
    Ok(sample.map(|sample| Datum::from_sample(sample, environment.shared.settings.keeps_booleans)).into())
}

/// Converts a keyword's argument to text. `nil` becomes an empty string, and a boolean becomes 0 or 1.
fn text(args: &Args, index: usize) -> Result<Text<'_>, String> {
    match args.scalar(index) {
        Scalar::Text(text) => Ok(text),
        Scalar::Nil => Ok(Text::Borrowed(b"")),
        Scalar::Bool(value) => Ok(Text::Number(u8::from(value).to_string())),
        Scalar::Float(value) if value.fract() == 0.0 => Ok(Text::Number((value as i64).to_string())),
        _ => args.bytes(index),
    }
}

fn find_or_compile(
    environment: &Environment,
    call: Call,
    args: &Args,
    args_start: usize,
) -> Result<Arc<Compiled>, String> {
    let mut cache = environment.samples.lock();
    let Cache { compiled, key, size } = &mut *cache;

    // The cache key identifies the caller, the keyword and its arguments.
    key.clear();
    key.extend(call.proxy.unwrap_or(usize::MAX).to_ne_bytes());
    key.extend(args.int::<u32>(METHOD)?.to_ne_bytes());
    key.push(call.place as u8);
    for index in args_start..args.count() {
        let text = text(args, index)?;
        key.extend(text.len().to_ne_bytes());
        key.extend_from_slice(&text);
    }
    if let Some(found) = compiled.get(key) {
        return Ok(Arc::clone(found));
    }

    let name = args.word(NAME)?;
    let words = (args_start..args.count())
        .map(|index| Ok(haproxy_cfg_parser::raw::text(&text(args, index)?).into_owned()));
    let words = words.collect::<Result<Vec<String>, String>>()?;
    let new = Arc::new(
        VarKey::without_declaring(|| compile(environment, call, args_start > INPUT, &name, &words))
            .map_err(|reason| format!("'{name}': {reason}"))?,
    );

    if *size >= MAX_CACHE_SIZE {
        *size = 0;
        compiled.clear();
    }
    if key.len() <= MAX_KEY {
        *size += match words.first() {
            Some(regex) if name == "regsub" => regex_size(regex),
            _ => CALL_SIZE,
        };
        compiled.insert(key.clone(), Arc::clone(&new));
    }
    Ok(new)
}

fn compile(
    environment: &Environment,
    call: Call,
    is_converter: bool,
    name: &str,
    words: &[String],
) -> Result<Compiled, String> {
    let bindings = environment.shared.bindings.load();
    let config = &environment.linked()?.config;
    let parsed = haproxy_cfg_parser::parse_call(
        if is_converter { Class::Converter } else { Class::Fetch },
        name,
        words,
    )?;
    // Pattern lists live as long as the configuration, so requests must not create them.
    if name.starts_with("map") && words.first().is_some_and(|file| bindings.references.find(file).is_none()) {
        return Err("the map is not loaded; use Map.new in the body of the script".to_owned());
    }

    let mut context = Context::new(config, call.proxy.and_then(|index| config.proxies.get(index)));
    context.directory = Arc::clone(&bindings.directory);
    context.tables = Arc::clone(&bindings.tables);
    context.references = Arc::clone(&bindings.references);
    context.store = Arc::clone(&bindings.store);

    let args = fetch::Args { list: &parsed.args, place: call.place };
    if is_converter {
        let row = converter::row(parsed.name).ok_or("unknown converter")?;
        return Ok(Compiled::Converter((row.build)(&args, &mut context)?, row.input));
    }
    let row = fetch::row(parsed.name).ok_or("unknown sample fetch")?;
    Ok(Compiled::Fetch((row.build)(&args, &mut context)?, row.needs))
}
