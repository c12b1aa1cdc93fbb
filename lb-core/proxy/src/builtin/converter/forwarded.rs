//! The `rfc7239_*` converters for the `Forwarded` header and its node identifiers (HAProxy manual
//! 7.3.1).

use crate::base::http::forwarded::{Element, Name, Port, element, node};
use crate::base::sample::{Sample, Type};
use crate::model::forwarded::{write_address, write_hidden};
use crate::model::sample::converter::{ConverterSpec, convert, plain, with};
use std::borrow::Cow;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("rfc7239_is_valid", Type::Str, Type::Bool, |_, _| {
        plain(|input| Some(Sample::Bool(element(&input.into_bytes()).is_some())))
    }),
    convert("rfc7239_field", Type::Str, Type::Str, |args, _| {
        let field: for<'a> fn(Element<'a>) -> Option<&'a [u8]> = match args.text(0)?.unwrap_or_default() {
            "proto" => |element| element.proto,
            "host" => |element| element.host,
            "for" => |element| element.client,
            "by" => |element| element.proxy,
            // As in HAProxy, an unknown field name is accepted and the converter then yields no value.
            _ => |_| None,
        };
        with(field, |field, input, _| {
            let text = input.into_bytes();
            field(element(&text)?).map(|value| Sample::owned(value.to_vec()))
        })
    }),
    convert("rfc7239_n2nn", Type::Str, Type::Any, |_, _| {
        plain(|input| {
            let text = input.into_bytes();
            Some(match node(&text)?.0 {
                Name::Ip(address) => Sample::Ip(address),
                Name::Unknown => Sample::Str(Cow::Borrowed(b"unknown")),
                Name::Hidden(name) => Sample::owned(name.to_vec()),
            })
        })
    }),
    convert("rfc7239_n2np", Type::Str, Type::Any, |_, _| {
        plain(|input| {
            let text = input.into_bytes();
            Some(match node(&text)?.1? {
                Port::Number(port) => Sample::int(port),
                Port::Hidden(name) => Sample::owned(name.to_vec()),
            })
        })
    }),
    convert("rfc7239_nn", Type::Any, Type::Str, |_, _| {
        plain(|input| {
            let mut out = Vec::new();
            match input {
                Sample::Ip(address) => write_address(address, &mut out),
                input => {
                    let text = input.into_bytes();
                    if text.is_empty() {
                        return Some(Sample::Str(Cow::Borrowed(b"unknown")));
                    }
                    if !write_hidden(&text, &mut out) {
                        return None;
                    }
                }
            }
            Some(Sample::owned(out))
        })
    }),
    convert("rfc7239_np", Type::Any, Type::Str, |_, _| {
        plain(|input| {
            if let Sample::Int(port) = input {
                // Like HAProxy, print only the low 32 bits of an integer port.
                return Some(Sample::owned((port as u32).to_string().into_bytes()));
            }
            let mut out = Vec::new();
            let is_valid = write_hidden(&input.into_bytes(), &mut out);
            is_valid.then(|| Sample::owned(out))
        })
    }),
];
