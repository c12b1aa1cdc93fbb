//! String converters: case, trimming, fields, words and regex substitution.
//!
//! Each row has a converter's name, its input and output types, and a function that runs once, when the configuration
//! loads. That function returns the conversion: `plain(apply)` if there are no arguments, or `with(data, apply)`, which
//! passes the parsed arguments to each call. A conversion returns `None` if the sample has no value.

use crate::base::pattern::{Pattern, Template};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::VarKey;
use crate::model::sample::converter::{Built, Converter, ConverterSpec, convert, plain, with};
use crate::model::sample::fetch::Args;
use std::borrow::Cow;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("reverse_dom", Type::Str, Type::Str, reverse_dom),
    convert("lower", Type::Str, Type::Str, |_, _| {
        plain(|input| {
            Some(Sample::Str(convert_case(
                input.into_bytes(),
                u8::is_ascii_uppercase,
                <[u8]>::make_ascii_lowercase,
            )))
        })
    }),
    convert("upper", Type::Str, Type::Str, |_, _| {
        plain(|input| {
            Some(Sample::Str(convert_case(
                input.into_bytes(),
                u8::is_ascii_lowercase,
                <[u8]>::make_ascii_uppercase,
            )))
        })
    }),
    convert("length", Type::Str, Type::Int, |_, _| {
        plain(|input| Some(Sample::int(input.into_bytes().len())))
    }),
    convert("ltrim", Type::Str, Type::Str, ltrim),
    convert("rtrim", Type::Str, Type::Str, rtrim),
    convert("cut_crlf", Type::Str, Type::Str, cut_crlf),
    convert("reverse", Type::Str, Type::Str, |_, _| {
        plain(|input| Some(Sample::owned(input.into_bytes().iter().rev().copied().collect())))
    }),
    convert("field", Type::Str, Type::Str, |args, _| Built::Ok(Box::new(FieldSelector::new(args, false)?))),
    convert("word", Type::Str, Type::Str, |args, _| Built::Ok(Box::new(FieldSelector::new(args, true)?))),
    convert("strcmp", Type::Str, Type::Int, strcmp),
    // Accept any input type: a cast to string would truncate binary input, such as a signature, at its
    // first NUL byte.
    convert("secure_memcmp", Type::Any, Type::Bool, secure_memcmp),
    convert("concat", Type::Str, Type::Str, concat),
    convert("add_item", Type::Str, Type::Str, add_item),
    convert("regsub", Type::Str, Type::Str, regsub),
    convert("host_only", Type::Str, Type::Str, host_only),
    convert("port_only", Type::Str, Type::Int, port_only),
];

/// Compiles `reverse_dom`, which turns `www.example.com` into `com.example.www`. An empty label yields no value.
fn reverse_dom(_: &Args<'_>, _: &mut Context<'_>) -> Built {
    plain(|input| {
        let name = input.into_bytes();
        let labels: Vec<&[u8]> =
            name.strip_suffix(b".").unwrap_or(&name).rsplit(|byte| *byte == b'.').collect();
        labels.iter().all(|label| !label.is_empty()).then(|| Sample::owned(labels.join(&b'.')))
    })
}

/// Compiles `ltrim(chars)`, which removes any of those characters from the start.
fn ltrim(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    with(args.required_bytes(0)?.to_vec(), |set, input, _| {
        let text = input.into_bytes();
        let start = text.iter().position(|byte| !set.contains(byte)).unwrap_or(text.len());
        Some(Sample::Str(slice(text, start, usize::MAX)))
    })
}

/// Compiles `rtrim(chars)`, which removes any of those characters from the end.
fn rtrim(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    with(args.required_bytes(0)?.to_vec(), |set, input, _| {
        let text = input.into_bytes();
        let end = text.iter().rposition(|byte| !set.contains(byte)).map_or(0, |last| last + 1);
        Some(Sample::Str(slice(text, 0, end)))
    })
}

/// Compiles `cut_crlf`, which keeps the text before the first CR or LF.
fn cut_crlf(_: &Args<'_>, _: &mut Context<'_>) -> Built {
    plain(|input| {
        let text = input.into_bytes();
        let end = memchr::memchr2(b'\r', b'\n', &text).unwrap_or(text.len());
        Some(Sample::Str(slice(text, 0, end)))
    })
}

/// Compiles `strcmp(var)`, which is negative if the input sorts before the variable, and 0 if they are equal.
fn strcmp(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    with(variable(args)?, |key, input, exchange| {
        let left = input.into_bytes();
        let right = exchange.var(*key)?.cast(Type::Str)?.into_bytes();
        Some(Sample::Int(compare(&left, &right)))
    })
}

/// Compiles `secure_memcmp(var)`, which tests the input and the variable for equality in constant time.
fn secure_memcmp(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    with(variable(args)?, |key, input, exchange| {
        let left = input.into_bin()?;
        let right = exchange.var(*key)?.into_bin()?;
        // Compare all bytes, so that the time does not reveal where they differ.
        let same = left.len() == right.len()
            && left.iter().zip(&*right).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0;
        Some(Sample::Bool(same))
    })
}

/// Compiles `concat([start[,var[,end]]])`, which appends all three. An unset variable counts as empty.
fn concat(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    let start = args.owned_bytes(0);
    let end = args.owned_bytes(2);
    with((start, args.var(1)?, end), |(start, key, end), input, exchange| {
        let mut out = input.into_bytes().into_owned();
        out.extend_from_slice(start);
        if let Some(value) = key.and_then(|key| exchange.var(key)?.cast(Type::Str)) {
            value.write_text(&mut out);
        }
        out.extend_from_slice(end);
        Some(Sample::owned(out))
    })
}

/// Compiles `add_item(delimiter[,var[,suffix]])`, which appends the variable and the suffix to a list as one item.
fn add_item(args: &Args<'_>, _: &mut Context<'_>) -> Built {
    let delimiter = args.required_bytes(0)?.to_vec();
    let suffix = args.owned_bytes(2);
    with((delimiter, args.var(1)?, suffix), |(delimiter, key, suffix), input, exchange| {
        let mut out = input.into_bytes().into_owned();
        let value = key.and_then(|key| exchange.var(key)?.cast(Type::Str));
        let value = value.map(Sample::into_bytes).unwrap_or_default();
        if value.is_empty() && suffix.is_empty() {
            return Some(Sample::owned(out));
        }
        if !out.is_empty() {
            out.extend_from_slice(delimiter);
        }
        out.extend_from_slice(&value);
        out.extend_from_slice(suffix);
        Some(Sample::owned(out))
    })
}

/// Compiles `host_only`, which returns the host of `host[:port]` in lower case.
fn host_only(_: &Args<'_>, _: &mut Context<'_>) -> Built {
    plain(|input| {
        let text = input.into_bytes();
        let end = host_end(&text);
        let host = slice(text, 0, end);
        Some(Sample::Str(convert_case(host, u8::is_ascii_uppercase, <[u8]>::make_ascii_lowercase)))
    })
}

/// Compiles `port_only`, which returns the port of `host[:port]`, or 0.
fn port_only(_: &Args<'_>, _: &mut Context<'_>) -> Built {
    plain(|input| {
        let text = input.into_bytes();
        let port = text.get(host_end(&text) + 1..).unwrap_or_default();
        // Like HAProxy, do not check that the port consists of digits. Other bytes give a meaningless
        // number.
        let number = port.iter().fold(0u32, |number, byte| {
            number.wrapping_mul(10).wrapping_add(u32::from(*byte).wrapping_sub(u32::from(b'0')))
        });
        Some(Sample::int(number))
    })
}

/// Compiles `regsub(regex,substitute[,flags])`. `\1` to `\9` refer to capture groups; the flags are
/// `g` (replace all) and `i` (ignore case).
fn regsub(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let flags = args.text(2)?.unwrap_or_default();
    if let Some(flag) = flags.chars().find(|flag| !"gi".contains(*flag)) {
        return Err(format!("invalid regex flag '{flag}', only 'i' and 'g' are supported"));
    }
    let pattern = Pattern::from_bytes(args.required_bytes(0)?, flags.contains('i'))?;
    let template = Template::parse(&args.owned_bytes(1));
    let data = (pattern, template, flags.contains('g'), context.here.clone());
    with(data, |(pattern, template, all, place), input, exchange| {
        let text = input.into_bytes();
        match template.replace(pattern, &text, *all) {
            Ok(Some(changed)) => Some(Sample::owned(changed)),
            Ok(None) => Some(Sample::Str(text)),
            Err(error) => {
                exchange.record_failure(Some(place), error);
                None
            }
        }
    })
}

/// Converts the case of the text, copying it only if a byte changes.
fn convert_case<'a>(
    text: Cow<'a, [u8]>,
    needs_change: fn(&u8) -> bool,
    apply: fn(&mut [u8]),
) -> Cow<'a, [u8]> {
    if !text.iter().any(needs_change) {
        return text;
    }
    let mut text = text.into_owned();
    apply(&mut text);
    Cow::Owned(text)
}

/// Returns the bytes from `start` to `end`, clamped to the length of the text.
pub(super) fn slice(text: Cow<'_, [u8]>, start: usize, end: usize) -> Cow<'_, [u8]> {
    let end = end.min(text.len());
    match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.get(start..end).unwrap_or_default()),
        Cow::Owned(text) => Cow::Owned(text.get(start..end).unwrap_or_default().to_vec()),
    }
}

/// Returns the variable that the first argument names.
fn variable(args: &Args<'_>) -> Result<VarKey, String> {
    args.var(0)?.ok_or_else(|| "missing variable name".into())
}

/// Compares like `strncmp`, breaking ties by length.
fn compare(left: &[u8], right: &[u8]) -> i64 {
    match left.iter().zip(right).find(|(a, b)| a != b) {
        Some((a, b)) => i64::from(*a) - i64::from(*b),
        None => match left.len().cmp(&right.len()) {
            std::cmp::Ordering::Less => -1,
            std::cmp::Ordering::Equal => 0,
            std::cmp::Ordering::Greater => 1,
        },
    }
}

/// Returns the end of the host in `host[:port]`: the last colon outside brackets.
fn host_end(text: &[u8]) -> usize {
    let after = if text.first() == Some(&b'[') { memchr::memchr(b']', text).unwrap_or(0) } else { 0 };
    let rest = text.get(after..).unwrap_or_default();
    memchr::memrchr(b':', rest).map_or(text.len(), |colon| after + colon)
}

/// The `field` and `word` converters, which split text at delimiters. They return `count` fields starting at
/// `index`. The first field is 1 and the last is -1. A `count` of 0 selects all remaining fields.
struct FieldSelector {
    index: i64,
    /// Whether each byte is a delimiter.
    delimiters: [bool; 256],
    count: usize,
    /// Whether consecutive delimiters count as one, as for `word`.
    skip_empty: bool,
}

impl FieldSelector {
    fn new(args: &Args<'_>, skip_empty: bool) -> Result<Self, String> {
        let index = args.int(0)?.filter(|index| *index != 0).ok_or("the index must not be 0")?;
        let count = args.int(2)?.unwrap_or(1);
        let count = usize::try_from(count).map_err(|_| "the count must not be negative".to_owned())?;
        let listed: &[u8] = args.required_bytes(1)?;
        let delimiters = std::array::from_fn(|byte| listed.contains(&(byte as u8)));
        Ok(Self { index, delimiters, count, skip_empty })
    }

    /// Returns the byte range of the selected fields, or `None` if the index is out of range. If fewer than
    /// `count` fields remain, the range covers all the remaining text.
    fn range(&self, text: &[u8]) -> Option<(usize, usize)> {
        let is_delimiter = |byte: &u8| self.delimiters[usize::from(*byte)];
        if self.index > 0 {
            return self.select(text.split(is_delimiter), text.len());
        }
        // A negative index counts from the end, and `count` then extends the selection to the left.
        let (start, end) = self.select(text.rsplit(is_delimiter), text.len())?;
        Some((text.len() - end, text.len() - start))
    }

    /// Like [`Self::range`], for the `fields` of a text of `length` bytes. Offsets count from the side on which `fields`
    /// begins. The fields after the selection are not examined.
    fn select<'a>(&self, fields: impl Iterator<Item = &'a [u8]>, length: usize) -> Option<(usize, usize)> {
        let mut next_start: usize = 0;
        let spans = fields.map(|field| {
            let span = next_start..next_start + field.len();
            next_start = span.end + 1;
            span
        });
        let mut spans = spans.filter(|span| !self.skip_empty || span.start < span.end);

        let first = spans.nth(usize::try_from(self.index.unsigned_abs()).ok()? - 1)?;
        let end = match self.count {
            0 => length,
            1 => first.end,
            count => spans.nth(count - 2).map_or(length, |last| last.end),
        };
        Some((first.start, end))
    }
}

impl Converter for FieldSelector {
    fn apply<'a>(&'a self, input: Sample<'a>, _: &'a Exchange) -> Option<Sample<'a>> {
        let text = input.into_bytes();
        let (start, end) = self.range(&text)?;
        Some(Sample::Str(slice(text, start, end)))
    }
}
