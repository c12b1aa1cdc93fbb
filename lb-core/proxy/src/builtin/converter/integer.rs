//! Arithmetic and logical converters for integers. Overflow saturates.

use crate::base::sample::{Sample, Type};
use crate::model::sample::VarKey;
use crate::model::sample::converter::{Built, ConverterSpec, convert, plain, with};
use crate::model::sample::fetch::Args;

pub(super) const ROWS: &[ConverterSpec] = &[
    arithmetic("add", |args, _| operation(args, i64::saturating_add)),
    arithmetic("sub", |args, _| operation(args, i64::saturating_sub)),
    arithmetic("mul", |args, _| operation(args, i64::saturating_mul)),
    arithmetic("div", |args, _| operation(args, divide)),
    arithmetic("mod", |args, _| operation(args, |a, b| a.checked_rem(b).unwrap_or(0))),
    arithmetic("and", |args, _| operation(args, |a, b| a & b)),
    arithmetic("or", |args, _| operation(args, |a, b| a | b)),
    arithmetic("xor", |args, _| operation(args, |a, b| a ^ b)),
    arithmetic("neg", |_, _| unary(i64::saturating_neg)),
    arithmetic("cpl", |_, _| unary(|value| !value)),
    convert("odd", Type::Int, Type::Bool, |_, _| test(|value| value & 1 != 0)),
    convert("even", Type::Int, Type::Bool, |_, _| test(|value| value & 1 == 0)),
    convert("not", Type::Int, Type::Bool, |_, _| test(|value| value == 0)),
    convert("bool", Type::Int, Type::Bool, |_, _| test(|value| value != 0)),
    convert("htonl", Type::Int, Type::Bin, |_, _| {
        plain(|input| Some(Sample::Bin((input.to_int()? as u32).to_be_bytes().to_vec().into())))
    }),
    convert("iif", Type::Bool, Type::Str, |args, _| {
        let yes = args.owned_bytes(0);
        let no = args.owned_bytes(1);
        with((yes, no), |(yes, no), input, _| Some(Sample::str(if input.to_bool()? { yes } else { no })))
    }),
];

const fn arithmetic(
    name: &'static str,
    build: fn(&Args<'_>, &mut crate::model::plan::Context<'_>) -> Built,
) -> ConverterSpec {
    convert(name, Type::Int, Type::Int, build)
}

enum Operand {
    Fixed(i64),
    Variable(VarKey),
}

fn operation(args: &Args<'_>, apply: fn(i64, i64) -> i64) -> Built {
    let operand = match args.int(0) {
        Ok(Some(value)) => Operand::Fixed(value),
        Ok(None) => return Err("expects an integer or a variable name".into()),
        Err(_) => Operand::Variable(args.var(0)?.ok_or("expects an integer or a variable name")?),
    };
    with((operand, apply), |(operand, apply), input, exchange| {
        let right = match operand {
            Operand::Fixed(value) => *value,
            Operand::Variable(key) => exchange.var(*key)?.to_int()?,
        };
        Some(Sample::Int(apply(input.to_int()?, right)))
    })
}

/// Divides `a` by `b`. Division by zero yields `i64::MAX`, as in HAProxy.
fn divide(a: i64, b: i64) -> i64 {
    if b == 0 { i64::MAX } else { a.saturating_div(b) }
}

fn unary(apply: fn(i64) -> i64) -> Built {
    with(apply, |apply, input, _| Some(Sample::Int(apply(input.to_int()?))))
}

fn test(predicate: fn(i64) -> bool) -> Built {
    with(predicate, |predicate, input, _| Some(Sample::Bool(predicate(input.to_int()?))))
}
