//! The `x509_v_err_str` converter, which names a certificate verification error (HAProxy manual
//! 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, plain};
use lb_tls::errors;

pub(super) const ROWS: &[ConverterSpec] = &[convert("x509_v_err_str", Type::Int, Type::Str, |_, _| {
    plain(|input| Some(Sample::Str(errors::name(input.to_int()?).into_bytes().into())))
})];
