//! The `set-var` and `unset-var` converters, which pass their input through (HAProxy manual 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::model::sample::Conditions;
use crate::model::sample::converter::{ConverterSpec, Output, with};

pub(super) const ROWS: &[ConverterSpec] = &[
    ConverterSpec {
        name: "set-var",
        input: Type::Any,
        output: Output::Same,
        build: |args, _| {
            let key = args.var(0)?.ok_or("missing variable name")?;
            let names = (1..args.list.len()).filter_map(|index| Some(args.bytes(index)?.display()));
            let conditions = Conditions::new(names.filter(|name| !name.is_empty()), key)?;
            // `set-var` yields no value if it does not set the variable. That happens if a condition is false
            // or the variable's scope is unavailable, such as `res` in a request rule.
            let reachable = key.is_reachable(args.place);
            with((key, conditions, reachable), |(key, conditions, reachable), input, exchange| {
                if !*reachable || !conditions.hold(|| exchange.var(*key), &input) {
                    return None;
                }
                exchange.set_var_later(*key, Some(input.clone().into_owned()));
                Some(input)
            })
        },
    },
    ConverterSpec {
        name: "unset-var",
        input: Type::Any,
        output: Output::Same,
        build: |args, _| {
            let key = args.var(0)?.ok_or("missing variable name")?;
            with(key, |key, input: Sample<'_>, exchange| {
                exchange.set_var_later(*key, None);
                Some(input)
            })
        },
    },
];
