//! The rule language and stick tables.

mod client_identity;
mod client_text;
mod conditions;
mod documents;
mod inheritance;
mod language;
mod latin1;
mod log_fetches;
mod normal_form;
mod persistence;
mod redirects;
mod regexes;
mod rejections;
mod request_values;
mod spellings;
mod stick_tables;
mod unusual_input;
mod warnings;
