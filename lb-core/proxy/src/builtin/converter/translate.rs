//! The `tr` converter, which replaces or deletes bytes like the Unix program.

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, plain};
use crate::model::sample::fetch::Args;

pub(super) const ROWS: &[ConverterSpec] = &[convert("tr", Type::Bin, Type::Bin, |args, _| translate(args))];

/// Compiles `tr([-FLAGS,]SET[,REPLACEMENTS])`.
fn translate(args: &Args<'_>) -> Built {
    let first = args.owned_bytes(0);
    let flags = first.strip_prefix(b"-").unwrap_or_default();
    if let Some(flag) = flags.iter().find(|flag| !matches!(flag, b'c' | b'd')) {
        return Err(format!(
            "invalid flag '{}', only 'c' and 'd' are supported; escape a set's leading '-' with a backslash",
            flag.escape_ascii()
        ));
    }
    if flags.is_empty() && args.bytes(2).is_some() {
        return Err("too many sets, flags must start with '-' (e.g. '-d')".into());
    }

    let position = usize::from(!flags.is_empty());
    let mut set = expand(&args.owned_bytes(position))?;
    let replacements = expand(&args.owned_bytes(position + 1))?;
    match (flags.contains(&b'd'), replacements.is_empty()) {
        (true, false) => return Err("a replacement set is not supported with flag 'd'".into()),
        (false, true) => return Err("a non-empty replacement set is required without flag 'd'".into()),
        _ => {}
    }
    if flags.contains(&b'c') {
        set = (0..=u8::MAX).filter(|byte| !set.contains(byte)).collect();
    }

    // A byte without a replacement is deleted.
    let mut table: Vec<Option<u8>> = (0..=u8::MAX).map(Some).collect();
    for (index, byte) in set.into_iter().enumerate() {
        table[usize::from(byte)] = replacements.get(index).or(replacements.last()).copied();
    }
    plain(move |input| {
        let bytes: Vec<u8> = input.into_bin()?.iter().filter_map(|byte| table[usize::from(*byte)]).collect();
        Some(Sample::Bin(bytes.into()))
    })
}

/// Lists the bytes of a set, which may contain ranges, classes such as `[:lower:]`, and escapes.
fn expand(mut text: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    while !text.is_empty() {
        if let Some(rest) = text.strip_prefix(b"[:")
            && let Some(length) = memchr::memmem::find(rest, b":]")
        {
            bytes.extend((0..=u8::MAX).filter(class(&rest[..length])?));
            text = &rest[length + 2..];
            continue;
        }

        let start = take_byte(&mut text)?;
        let mut end = start;
        if text.len() > 1 && text[0] == b'-' {
            text = &text[1..];
            end = take_byte(&mut text)?;
        }
        if end < start {
            return Err(format!("the range '{}-{}' is reversed", start.escape_ascii(), end.escape_ascii()));
        }
        bytes.extend(start..=end);
    }
    Ok(bytes)
}

/// Returns the test for the ASCII class `name`.
fn class(name: &[u8]) -> Result<fn(&u8) -> bool, String> {
    let test: fn(&u8) -> bool = match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte: &u8| matches!(*byte, b' ' | b'\t'),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte: &u8| matches!(*byte, b' '..=b'~'),
        b"punct" => u8::is_ascii_punctuation,
        b"space" => |byte: &u8| matches!(*byte, b' ' | b'\t'..=b'\r'),
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return Err(format!("unknown character class '{}'", name.escape_ascii())),
    };
    Ok(test)
}

/// Removes the first byte or escape sequence from `text`, and returns its value.
fn take_byte(text: &mut &[u8]) -> Result<u8, String> {
    let (length, byte) = match **text {
        [b'\\', b'0'..=b'7', ..] => {
            let count = text[1..].iter().take(3).take_while(|digit| (b'0'..=b'7').contains(*digit)).count();
            let value = text[1..=count].iter().fold(0_u16, |sum, digit| sum * 8 + u16::from(digit - b'0'));
            (1 + count, u8::try_from(value).map_err(|_| "an octal value exceeds 377".to_owned())?)
        }
        [b'\\', b'a', ..] => (2, 0x07),
        [b'\\', b'b', ..] => (2, 0x08),
        [b'\\', b'f', ..] => (2, 0x0c),
        [b'\\', b'n', ..] => (2, b'\n'),
        [b'\\', b'r', ..] => (2, b'\r'),
        [b'\\', b't', ..] => (2, b'\t'),
        [b'\\', b'v', ..] => (2, 0x0b),
        [b'\\', byte, ..] => (2, byte),
        [byte, ..] => (1, byte),
        [] => return Err("the set is incomplete".into()),
    };
    *text = &text[length..];
    Ok(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_expand_in_order() {
        assert_eq!(expand(br"-x-z[:blank:]\60-2\n\-\\-"), Ok(b"-xyz\t 012\n-\\-".to_vec()));
        for invalid in ["z-a", "[:word:]", r"\400"] {
            assert!(expand(invalid.as_bytes()).is_err(), "{invalid}");
        }
    }
}
