//! Sample converters (HAProxy manual 7.3.1). Each submodule lists a family of converters in a table
//! and implements them.

mod address;
mod aes;
mod backend;
mod bytes;
mod certificate;
pub(super) mod codec;
mod curve;
mod date;
mod digest;
mod fix;
mod forwarded;
mod hardening;
pub mod hash;
mod integer;
mod json;
mod json_query;
pub mod jwt;
mod language;
mod map;
mod mqtt;
mod protobuf;
mod secret;
mod table;
mod text;
mod translate;
mod url;
mod variable;

use crate::model::sample::converter::ConverterSpec;

pub(super) const FAMILIES: &[&[ConverterSpec]] = &[
    address::ROWS,
    aes::ROWS,
    bytes::ROWS,
    certificate::ROWS,
    codec::ROWS,
    curve::ROWS,
    date::ROWS,
    digest::ROWS,
    hardening::ROWS,
    backend::ROWS,
    fix::ROWS,
    forwarded::ROWS,
    hash::ROWS,
    integer::ROWS,
    json::ROWS,
    json_query::ROWS,
    jwt::ROWS,
    language::ROWS,
    map::ROWS,
    mqtt::ROWS,
    protobuf::ROWS,
    table::ARRAYS,
    table::OTHERS,
    table::ROWS,
    text::ROWS,
    translate::ROWS,
    url::ROWS,
    variable::ROWS,
];
