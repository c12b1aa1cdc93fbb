//! Parses HAProxy's configuration language into a typed [`Config`] and a list of [`Diagnostic`]s.
//!
//! Files, environment variables and build features are accessed only through the [`World`] trait,
//! so a configuration can be checked on any machine. Parsing continues after an error.
//!
//! ```
//! use haproxy_cfg_parser::{Severity, Source, SystemWorld, parse};
//!
//! let source = Source::new("a.cfg", "frontend web\n    bind :8080\n    default_backend nope\n");
//! let (config, diagnostics) = parse(&[source], &SystemWorld::default());
//! assert_eq!(config.proxies[0].name, "web");
//! assert!(diagnostics.iter().any(|d| d.severity == Severity::Alert && d.message.contains("'nope'")));
//! ```
//!
//! # Code map
//!
//! A configuration passes through these modules in order:
//!
//! 1. `source` loads the files, `file` decodes them, and `raw` encodes the bytes that are not UTF-8.
//! 2. `parse` is the main loop. It has `lex` split each line into words, with the variables from
//!    `environment`, and has `directive` evaluate `.if` blocks. `context` holds its state, `Cx`.
//! 3. `section` finds each keyword in the tables of `section::keywords` and calls its parser. Those use
//!    `rule` for actions, `expr` for expressions, and `value` for times, sizes and addresses.
//! 4. `check` validates what spans several sections, such as references to backends.
//!
//! The other modules are:
//!
//! | Modules | Contents |
//! |---|---|
//! | `model`, `setting` | The typed configuration, and typed keys for keywords without a field. |
//! | `byte_string` | The type of the model's words that may contain any byte. |
//! | `language` | The signatures of fetches, converters and match methods. |
//! | `tables` | The keyword tables, for other crates. |
//! | `extension` | The keywords that lb's modules add to the language. |
//! | `diagnostic`, `render`, `suggest` | Errors and warnings. |
//! | `world`, `rebased` | Access to the host, and to files under `default-path`. |
//! | `modernise`, `print` | Rewriting of obsolete keywords, and printing in normalised form. |
//! | `pinned` | Hashes of configuration values that are equal in every version. |
//!
//! # Invariants
//!
//! - The parser performs no I/O except through [`World`], has no `unsafe` code, and does not depend on
//!   the engine.
//! - It accepts HAProxy's whole language, including keywords that lb does not implement. It records
//!   each use, so that the compiler can reject those. A rejected form of an accepted keyword is a row of
//!   `model::Refusal`.
//! - Only `setting` reads the keywords in the model's `others` fields, so a misspelt name does not compile.
//! - A value of the model that is sent, matched or hashed is a [`ByteString`]. A `String` there is a name or text for
//!   messages, or belongs to a store that the runtime API edits, like patterns and the paths of certificates.
//! - Messages that HAProxy also prints keep its wording, including its misspellings.
//! - The names of the types, fields and variants in `model` feed the pinned hashes, so they must not change.
#![warn(missing_docs)]

mod byte_string;
mod check;
mod context;
pub mod diagnostic;
mod directive;
mod environment;
mod expr;
pub mod extension;
pub mod file;
mod language;
pub mod lex;
pub mod model;
mod modernise;
mod parse;
pub mod pinned;
mod print;
pub mod raw;
mod rebased;
pub mod regex;
mod render;
mod rule;
mod section;
pub mod setting;
mod source;
mod suggest;
pub mod tables;
mod value;
mod world;

pub use byte_string::ByteString;
pub use check::may_serve_http;
pub use diagnostic::{Diagnostic, DiagnosticKind, Severity};
pub use directive::{ConditionError, evaluate_condition};
pub use model::Config;
pub use modernise::modernise;
pub use parse::parse;
pub use print::print;
pub use render::{errors_found, render, render_caret, render_carets};
pub use source::{LoadError, Source, load};
pub use world::{SystemWorld, World};
pub use {
    parse::AddedServer, parse::ParsedCondition, parse::VariableRead, parse::parse_added_server,
    parse::parse_condition, parse::parse_with_statements, parse::statements, parse::variable_reads,
    print::dump, rebased::Rebased, render::PID_SUFFIX, value::parse_size, value::parse_time,
    value::parse_time_with_unit, world::WorldWrapper,
};

/// Checks the arguments of a fetch or converter that a script calls, and converts them to their types.
///
/// # Errors
/// Fails if the keyword is unknown or an argument is invalid.
pub fn parse_call(class: model::Class, name: &str, args: &[String]) -> Result<model::Call, String> {
    expr::call_with(class, name, args)
}
