//! Statistics and their output formats.
//!
//! `COLUMNS` defines the statistics of proxies and servers (`show stat`), and `FIELDS` those of the process
//! (`show info`). The output formats are derived from these two tables.

pub(crate) mod column;
pub(crate) mod file;
mod health;
mod info;
pub mod page;
mod print;
mod process;
pub mod prometheus;
mod resolvers;
mod row;
pub(crate) mod tiers;
pub mod totals;
mod value;

pub use column::{COLUMNS, Column};
pub use info::{FIELDS, Field, Source};
pub use print::json_text;
pub(crate) use print::{Style, print_info};
pub use process::Process;
pub(crate) use resolvers::print_resolvers;
pub(crate) use row::Walk;
pub use row::{Row, RowFilter, rows};
pub use value::Value;

/// The schema of the JSON output.
pub(crate) const JSON_SCHEMA: &str = include_str!("schema.json");

#[cfg(test)]
pub(crate) mod tests;
pub(crate) use print::stream_stat;
