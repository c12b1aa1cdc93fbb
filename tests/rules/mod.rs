//! The rule language and stick tables.

mod conditions;
mod language;
mod stick_tables;
