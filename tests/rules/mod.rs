//! The rule language and stick tables.

mod language;
mod stick_tables;
