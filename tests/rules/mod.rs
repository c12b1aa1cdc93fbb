//! The rule language and stick tables.

mod conditions;
mod inheritance;
mod language;
mod stick_tables;
