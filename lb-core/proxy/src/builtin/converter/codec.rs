//! Converters for base64, hexadecimal and other text encodings of bytes.

use crate::base::sample::encoding::{BASE64, BASE64_URL, append_hex};
use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, plain, with};
use crate::model::sample::fetch::Args;
use base64::engine::Engine as _;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("base64", Type::Bin, Type::Str, |_, _| {
        plain(|input| Some(Sample::owned(BASE64.encode(input.into_bytes()).into_bytes())))
    }),
    convert("ub64enc", Type::Bin, Type::Str, |_, _| {
        plain(|input| Some(Sample::owned(BASE64_URL.encode(input.into_bytes()).into_bytes())))
    }),
    convert("b64dec", Type::Str, Type::Bin, |_, _| {
        plain(|input| Some(Sample::Bin(BASE64.decode(input.into_bytes()).ok()?.into())))
    }),
    convert("ub64dec", Type::Str, Type::Bin, |_, _| {
        plain(|input| Some(Sample::Bin(BASE64_URL.decode(input.into_bytes()).ok()?.into())))
    }),
    convert("hex", Type::Bin, Type::Str, |_, _| {
        plain(|input| {
            let mut out = Vec::new();
            append_hex(&input.into_bin()?, &mut out);
            Some(Sample::owned(out))
        })
    }),
    convert("hex2i", Type::Str, Type::Int, |_, _| {
        plain(|input| {
            let text = input.into_bytes();
            // `hex2i` parses the text up to the first NUL. With more than 16 digits, only the low 64 bits
            // are kept.
            let mut value = 0_i64;
            for byte in text.iter().take_while(|byte| **byte != 0) {
                let digit = char::from(*byte).to_digit(16)?;
                value = value << 4 | i64::from(digit);
            }
            Some(Sample::Int(value))
        })
    }),
    convert("be_sort", Type::Bin, Type::Bin, |args, _| {
        let size = match args.int(0)?.unwrap_or_default() {
            size @ (1 | 2 | 4 | 8) => size as usize,
            other => return Err(format!("element size must be 1, 2, 4 or 8 (got {other})")),
        };
        plain(move |input| {
            let bytes = input.into_bin()?;
            if !bytes.len().is_multiple_of(size) {
                return None;
            }
            let mut elements: Vec<&[u8]> = bytes.chunks(size).collect();
            elements.sort_unstable();
            Some(Sample::Bin(elements.concat().into()))
        })
    }),
    convert("be2dec", Type::Bin, Type::Str, |args, _| {
        chunks(args, 8, |chunk, out| {
            let value = chunk.iter().fold(0u64, |value, byte| value << 8 | u64::from(*byte));
            out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
        })
    }),
    convert("le2dec", Type::Bin, Type::Str, |args, _| {
        chunks(args, 8, |chunk, out| {
            let value = chunk.iter().rev().fold(0u64, |value, byte| value << 8 | u64::from(*byte));
            out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
        })
    }),
    convert("base2", Type::Bin, Type::Str, |_, _| {
        plain(|input| {
            let bytes = input.into_bin()?;
            let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |bit| b'0' + (byte >> bit & 1)));
            Some(Sample::owned(bits.collect()))
        })
    }),
    convert("be2hex", Type::Bin, Type::Str, |args, _| chunks(args, usize::MAX, append_hex)),
];

/// Compiles a converter like `be2dec(separator[,size[,truncate]])`, which prints fixed-size chunks
/// joined by a separator.
fn chunks(args: &Args<'_>, max_size: usize, print: fn(&[u8], &mut Vec<u8>)) -> Built {
    let separator = args.owned_bytes(0);
    // Choose the default chunk size. `be2hex` passes an unlimited `max_size` and defaults to a single chunk.
    // `be2dec` has no default, so it gets 0, which is rejected below.
    let default_size = if max_size == usize::MAX { i64::MAX } else { 0 };
    let argument = args.int(1)?.unwrap_or(default_size);
    let size = usize::try_from(argument).ok().filter(|size| (1..=max_size).contains(size));
    let size = size.ok_or_else(|| match max_size {
        usize::MAX => format!("chunk_size needs to be positive ({argument})"),
        _ => format!("chunk_size out of [1..8] range ({argument})"),
    })?;
    let truncate = args.int(2)?.unwrap_or(0) != 0;

    with((separator, size, truncate, print), |(separator, size, truncate, print), input, _| {
        let bytes = input.into_bytes();
        let mut out = Vec::with_capacity(bytes.len() * 3);
        for chunk in bytes.chunks(*size) {
            if *truncate && chunk.len() < *size {
                break;
            }
            if !out.is_empty() {
                out.extend_from_slice(separator);
            }
            print(chunk, &mut out);
        }
        Some(Sample::owned(out))
    })
}
