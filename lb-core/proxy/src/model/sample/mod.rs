//! Samples: typed values that are fetched from an exchange and converted (HAProxy manual 7.1.1,
//! 7.3).
//!
//! An expression is compiled once, at load time, into objects with validated arguments, so
//! evaluation involves no name lookups. The parser's tables define each keyword's name and
//! arguments; [`fetch::rows`] and [`converter::rows`] list the implementations.

pub(crate) mod claim;
mod conditions;
pub mod converter;
mod expr;
pub mod fetch;
pub(crate) mod origin;
pub mod scan;
mod vars;

pub(crate) use conditions::Conditions;
pub use expr::Expr;
pub(crate) use fetch::HeaderAddress;
pub use vars::{RuntimeName, VarError};
pub use vars::{VarKey, Vars};
pub(crate) use vars::{clear_process_variables, stage_process_variables};

use haproxy_cfg_parser::model::Class;

/// Returns whether the named fetch or converter is implemented.
pub(crate) fn supports(class: Class, name: &str) -> bool {
    match class {
        Class::Fetch => fetch::row(name).is_some(),
        Class::Converter => converter::row(name).is_some(),
        _ => false,
    }
}
