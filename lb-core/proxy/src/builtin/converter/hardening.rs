//! The `hdng_rej_name` converter, which names the rejecting check in a mask such as `fs.hdng.fixed`.

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, plain};
use haproxy_cfg_parser::model::HardeningCheck;
use std::borrow::Cow;

pub(super) const ROWS: &[ConverterSpec] = &[convert("hdng_rej_name", Type::Int, Type::Str, |_, _| {
    plain(|input| {
        let Sample::Int(mask) = input else { return None };
        let (check, _) = HardeningCheck::with_sample_bits()
            .find(|&(check, bit)| mask & bit != 0 && check.name().starts_with("reject-"))?;
        Some(Sample::Str(Cow::Borrowed(check.name().as_bytes())))
    })
})];
