//! The `x509_v_err_str` converter, which names a certificate verification error (HAProxy manual
//! 7.3.1).

use super::{ConverterSpec, convert, plain};
use crate::sample::{Sample, Type};
use crate::tls::errors;

pub(super) const ROWS: &[ConverterSpec] = &[convert("x509_v_err_str", Type::Int, Type::Str, |_, _| {
    plain(|input| Some(Sample::Str(errors::name(input.to_int()?).into_bytes().into())))
})];
