//! The `map` converters, which look up a value by key in a map file (HAProxy manual 7.3.1).
//!
//! In `map_<match>[_<type>](file[,default])`, `<match>` is an ACL match method and `<type>` is the
//! output type.

use crate::base::pattern::{Map, MapView};
use crate::base::sample::{Sample, Type};
use crate::model::acl;
use crate::model::plan::Context;
use crate::model::sample::converter::{Built, ConverterSpec, Output, with};
use crate::model::sample::fetch::Args;
use haproxy_cfg_parser::raw;
use std::sync::Arc;

type Build = fn(&Args<'_>, &mut Context<'_>) -> Built;

const fn map(name: &'static str, input: Type, output: Type, build: Build) -> ConverterSpec {
    ConverterSpec { name, input, output: Output::Is(output), build }
}

pub(super) const ROWS: &[ConverterSpec] = &[
    map("map", Type::Str, Type::Str, |args, context| build(args, context, "str", Type::Str)),
    map("map_str", Type::Str, Type::Str, |args, context| build(args, context, "str", Type::Str)),
    map("map_str_int", Type::Str, Type::Int, |args, context| build(args, context, "str", Type::Int)),
    map("map_str_ip", Type::Str, Type::Ip, |args, context| build(args, context, "str", Type::Ip)),
    map("map_beg", Type::Str, Type::Str, |args, context| build(args, context, "beg", Type::Str)),
    map("map_beg_int", Type::Str, Type::Int, |args, context| build(args, context, "beg", Type::Int)),
    map("map_beg_ip", Type::Str, Type::Ip, |args, context| build(args, context, "beg", Type::Ip)),
    map("map_end", Type::Str, Type::Str, |args, context| build(args, context, "end", Type::Str)),
    map("map_end_int", Type::Str, Type::Int, |args, context| build(args, context, "end", Type::Int)),
    map("map_end_ip", Type::Str, Type::Ip, |args, context| build(args, context, "end", Type::Ip)),
    map("map_sub", Type::Str, Type::Str, |args, context| build(args, context, "sub", Type::Str)),
    map("map_sub_int", Type::Str, Type::Int, |args, context| build(args, context, "sub", Type::Int)),
    map("map_sub_ip", Type::Str, Type::Ip, |args, context| build(args, context, "sub", Type::Ip)),
    map("map_dir", Type::Str, Type::Str, |args, context| build(args, context, "dir", Type::Str)),
    map("map_dir_int", Type::Str, Type::Int, |args, context| build(args, context, "dir", Type::Int)),
    map("map_dir_ip", Type::Str, Type::Ip, |args, context| build(args, context, "dir", Type::Ip)),
    map("map_dom", Type::Str, Type::Str, |args, context| build(args, context, "dom", Type::Str)),
    map("map_dom_int", Type::Str, Type::Int, |args, context| build(args, context, "dom", Type::Int)),
    map("map_dom_ip", Type::Str, Type::Ip, |args, context| build(args, context, "dom", Type::Ip)),
    map("map_reg", Type::Str, Type::Str, |args, context| build(args, context, "reg", Type::Str)),
    map("map_reg_int", Type::Str, Type::Int, |args, context| build(args, context, "reg", Type::Int)),
    map("map_reg_ip", Type::Str, Type::Ip, |args, context| build(args, context, "reg", Type::Ip)),
    map("map_regm", Type::Str, Type::Str, |args, context| build(args, context, "regm", Type::Str)),
    map("map_int", Type::Int, Type::Str, |args, context| build(args, context, "int", Type::Str)),
    map("map_int_int", Type::Int, Type::Int, |args, context| build(args, context, "int", Type::Int)),
    map("map_int_ip", Type::Int, Type::Ip, |args, context| build(args, context, "int", Type::Ip)),
    map("map_ip", Type::Ip, Type::Str, |args, context| build(args, context, "ip", Type::Str)),
    map("map_ip_int", Type::Ip, Type::Int, |args, context| build(args, context, "ip", Type::Int)),
    map("map_ip_ip", Type::Ip, Type::Ip, |args, context| build(args, context, "ip", Type::Ip)),
    map("map_str_key", Type::Str, Type::Str, |args, context| build(args, context, "str", Map::KEY)),
    map("map_beg_key", Type::Str, Type::Str, |args, context| build(args, context, "beg", Map::KEY)),
    map("map_end_key", Type::Str, Type::Str, |args, context| build(args, context, "end", Map::KEY)),
    map("map_sub_key", Type::Str, Type::Str, |args, context| build(args, context, "sub", Map::KEY)),
    map("map_dir_key", Type::Str, Type::Str, |args, context| build(args, context, "dir", Map::KEY)),
    map("map_dom_key", Type::Str, Type::Str, |args, context| build(args, context, "dom", Map::KEY)),
    map("map_reg_key", Type::Str, Type::Str, |args, context| build(args, context, "reg", Map::KEY)),
    map("map_int_key", Type::Int, Type::Str, |args, context| build(args, context, "int", Map::KEY)),
    map("map_ip_key", Type::Ip, Type::Str, |args, context| build(args, context, "ip", Map::KEY)),
];

fn build(args: &Args<'_>, context: &mut Context<'_>, matcher: &'static str, output: Type) -> Built {
    let file = &*raw::text(args.required_bytes(0)?);
    let place = context.here.clone();
    let (reference, warning) = acl::file::map(file, &place, context)?;
    acl::former::hash_file(&reference, acl::former::Columns::KeyAndValue, context);
    if let Some(warning) = warning {
        context.advise(&place, format!("{warning}."));
    }

    if reference.has_one_column() {
        return Err(format!(
            "the file '{file}' is already used as one column file and cannot be used by a map"
        ));
    }

    let check = |entry: &str| {
        let (key, value) = raw::list::key_and_value(entry);
        Map::new(matcher)?.insert(&raw::bytes(key), Map::read(&raw::bytes(value), output)?)
    };
    let view = MapView::for_traffic(&reference, matcher, output).map_err(|reason| {
        acl::file::locate(file, &reason, context, check).unwrap_or_else(|| format!("'{file}': {reason}"))
    })?;

    context.text_maps.push(Arc::clone(&view));
    let default = match args.bytes(1) {
        Some(text) => Some(Map::read(text, output)?),
        None => args.int(1)?.map(Sample::Int),
    };
    with((view, default, place), |(view, default, place), input, exchange| {
        let input = exchange.map_input(std::ptr::from_ref(place).addr(), view, input);
        match view.value(&input) {
            Ok(value) => value.or_else(|| default.as_ref().map(Sample::borrow)),
            Err(error) => {
                exchange.record_failure(Some(place), error);
                None
            }
        }
    })
}
