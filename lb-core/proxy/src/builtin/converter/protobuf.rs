//! The `protobuf` and `ungrpc` converters, which extract fields from Protocol Buffers messages
//! (HAProxy manual 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("protobuf", Type::Bin, Type::Bin, |args, _| {
        with(Field::new(args)?, |field, input, _| field.find(&input.into_bytes()))
    }),
    convert("ungrpc", Type::Bin, Type::Bin, ungrpc),
];

/// Compiles `ungrpc`. Each gRPC message is prefixed with a one-byte compression flag and a four-byte length (gRPC over
/// HTTP/2, "Length-Prefixed-Message"). Compressed messages are skipped.
fn ungrpc(args: &Args<'_>, _: &mut crate::model::plan::Context<'_>) -> Built {
    with(Field::new(args)?, |field, input, _| {
        let bytes = input.into_bytes();
        let mut rest = &*bytes;
        while let Some((head, body)) = rest.split_first_chunk::<5>() {
            let [flag, length @ ..] = *head;
            if flag > 1 {
                return None;
            }
            let (message, after) =
                body.split_at_checked(usize::try_from(u32::from_be_bytes(length)).ok()?)?;
            if flag == 0
                && let Some(found) = field.find(message)
            {
                return Some(found);
            }
            rest = after;
        }
        None
    })
}

/// A path of field numbers and the optional type of the final field.
struct Field {
    path: Vec<u64>,
    kind: Option<ScalarType>,
}

/// Wire type of a scalar field and its conversion to an integer.
#[derive(Clone, Copy)]
struct ScalarType {
    wire: u64,
    number: fn(u64) -> i64,
}

impl ScalarType {
    #[rustfmt::skip]
    fn from_name(name: &str) -> Option<Self> {
        let (wire, number): (u64, fn(u64) -> i64) = match name {
            "int32" | "enum" => (VARINT, |raw| i64::from(raw as i32)),
            "uint32" => (VARINT, |raw| i64::from(raw as u32)),
            "sint32" => (VARINT, |raw| zigzag(u64::from(raw as u32))),
            "int64" | "uint64" | "bool" => (VARINT, |raw| raw as i64),
            "sint64" => (VARINT, zigzag),
            "fixed64" | "sfixed64" => (FIXED64, |raw| raw as i64),
            "double" => (FIXED64, |raw| f64::from_bits(raw) as i64),
            "fixed32" => (FIXED32, |raw| i64::from(raw as u32)),
            "sfixed32" => (FIXED32, |raw| i64::from(raw as i32)),
            "float" => (FIXED32, |raw| f32::from_bits(raw as u32) as i64),
            _ => return None,
        };
        Some(Self { wire, number })
    }
}

fn zigzag(raw: u64) -> i64 {
    (raw >> 1) as i64 ^ -((raw & 1) as i64)
}

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED32: u64 = 5;

impl Field {
    fn new(args: &Args<'_>) -> Result<Self, String> {
        let text = match (args.text(0)?, args.int(0)) {
            (Some(text), _) => text.to_owned(),
            (None, Ok(Some(number))) => number.to_string(),
            _ => return Err("missing field number".into()),
        };
        let path: Result<Vec<u64>, _> = text.split('.').map(str::parse).collect();
        let path = path
            .map_err(|_| format!("'{text}' is not a valid field number; use a form such as '1' or '1.2'"))?;

        let kind = match args.text(1)?.filter(|name| !name.is_empty()) {
            None => None,
            Some(name) => {
                Some(ScalarType::from_name(name).ok_or(format!("Wrong protocol buffer type '{name}'"))?)
            }
        };
        Ok(Self { path, kind })
    }

    fn find(&self, message: &[u8]) -> Option<Sample<'static>> {
        let (last, outer) = self.path.split_last()?;
        let mut message = message;
        for number in outer {
            message = value(message, *number, Some(BYTES))?;
        }

        let found = value(message, *last, self.kind.map(|kind| kind.wire))?;
        Some(match self.kind {
            None => Sample::Bin(found.to_vec().into()),
            Some(ScalarType { wire: VARINT, number }) => Sample::Int(number(varint(found)?.0)),
            Some(ScalarType { number, .. }) => {
                Sample::Int(number(found.iter().rev().fold(0, |raw, byte| raw << 8 | u64::from(*byte))))
            }
        })
    }
}

/// Returns the bytes of the first field of `message` whose field number is `number`. If `wire` is given,
/// returns `None` unless that field has this wire type.
fn value(message: &[u8], number: u64, wire: Option<u64>) -> Option<&[u8]> {
    let mut rest = message;
    // The fields of a proto2 group are not the message's own.
    let mut group_depth = 0_usize;
    loop {
        let (key, after) = varint(rest)?;
        let field_number = key >> 3;
        let wire_type = key & 7;
        let (length, after) = match wire_type {
            VARINT => (after.len() - varint(after)?.1.len(), after),
            FIXED64 => (8, after),
            FIXED32 => (4, after),
            BYTES => {
                let (length, after) = varint(after)?;
                (usize::try_from(length).ok()?, after)
            }
            GROUP_START => {
                group_depth += 1;
                rest = after;
                continue;
            }
            GROUP_END => {
                group_depth = group_depth.checked_sub(1)?;
                rest = after;
                continue;
            }
            _ => return None,
        };
        let (found, next) = after.split_at_checked(length)?;
        if field_number == number && group_depth == 0 {
            return wire.is_none_or(|expected| expected == wire_type).then_some(found);
        }
        rest = next;
    }
}

/// Decodes a varint and returns it with the remaining bytes.
fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut number = 0;
    for (index, byte) in bytes.iter().enumerate().take(10) {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Some((number, bytes.get(index + 1..)?));
        }
    }
    None
}
