//! Fetches that never have a value, because they describe HAProxy's scheduler, its multiplexers or NPN. They
//! mostly appear in log formats, so `lb -c` accepts them with a notice.

use crate::base::sample::{Needs, Type};
use crate::model::sample::fetch::{FetchSpec, fetch, never};

pub(super) const ROWS: &[FetchSpec] = &[
    absent("bs.debug_str", Type::Str),
    absent("fs.debug_str", Type::Str),
    absent("cpu_calls", Type::Int),
    absent("cpu_ns_avg", Type::Int),
    absent("cpu_ns_tot", Type::Int),
    absent("lat_ns_avg", Type::Int),
    absent("lat_ns_tot", Type::Int),
    absent("ssl_bc_npn", Type::Str),
    absent("ssl_fc_npn", Type::Str),
];

const fn absent(name: &'static str, output: Type) -> FetchSpec {
    fetch(name, output, Needs::Nothing, |_, _| Ok(never()))
}

/// Returns whether the fetch `name` never has a value.
pub(crate) fn is_absent(name: &str) -> bool {
    ROWS.iter().any(|row| row.name == name)
}
