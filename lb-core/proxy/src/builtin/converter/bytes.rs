//! The `bytes` converter, which extracts a range of bytes.

use super::text::slice;
use crate::base::sample::{Sample, Type};
use crate::model::sample::VarKey;
use crate::model::sample::converter::{ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use std::borrow::Cow;

pub(super) const ROWS: &[ConverterSpec] = &[convert("bytes", Type::Any, Type::Bin, |args, _| {
    let start = number(args, 0)?.ok_or("missing offset")?;
    let length = number(args, 1)?;
    if matches!(start, Number::Fixed(..0)) {
        return Err("expects a non-negative integer".into());
    }
    if matches!(length, Some(Number::Fixed(..1))) {
        return Err("expects a positive integer".into());
    }

    with((start, length), |(start, length), input, exchange| {
        let read = |number: &Number| match number {
            Number::Fixed(value) => Some(*value),
            Number::Variable(key) => exchange.var(*key)?.to_int(),
        };
        // As in HAProxy, a part of a string is a string.
        let is_text = matches!(input, Sample::Str(_));
        let bytes = input.into_bin()?;
        let start = usize::try_from(read(start)?).ok()?;
        // An offset past the end yields an empty sample, regardless of the length.
        let part = if start > bytes.len() {
            Cow::Borrowed(&b""[..])
        } else {
            let end = match length {
                Some(length) => start.saturating_add(usize::try_from(read(length)?).ok()?),
                None => usize::MAX,
            };
            slice(bytes, start, end)
        };
        Some(if is_text { Sample::Str(part) } else { Sample::Bin(part) })
    })
})];

enum Number {
    Fixed(i64),
    Variable(VarKey),
}

fn number(args: &Args<'_>, index: usize) -> Result<Option<Number>, String> {
    match args.int(index) {
        Ok(value) => Ok(value.map(Number::Fixed)),
        Err(_) => Ok(args.var(index)?.map(Number::Variable)),
    }
}
