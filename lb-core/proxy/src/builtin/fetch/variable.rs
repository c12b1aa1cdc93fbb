//! The `var` fetch, which reads a variable (HAProxy manual 2.8).

use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::model::sample::fetch::{FetchSpec, fetch, with};

pub(super) const ROWS: &[FetchSpec] = &[fetch("var", Type::Any, Nothing, |args, _| {
    let key = args.var(0)?.ok_or("missing variable name")?;
    let default = args.bytes(1).map(|text| text.to_vec());
    with((key, default), |(key, default), exchange| {
        exchange.var(*key).or_else(|| default.as_deref().map(Sample::str))
    })
})];
