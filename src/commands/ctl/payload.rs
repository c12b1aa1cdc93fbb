//! Reads the file of `lb ctl --payload`, so that it means the same as a file that the configuration names.

use crate::cli::message::note;
use crate::commands::input;
use haproxy_cfg_parser::file::{self, TextError};
use haproxy_cfg_parser::raw::{self, list};
use lb_engine::admin;
use std::net::IpAddr;

const CONVERT_DER: &str = "Convert a certificate or CRL from DER to PEM with 'openssl x509 -inform DER -in FILE' or \
                           'openssl crl -inform DER -in FILE'.";

/// Returns the payload in the file `name` for the last command of `line`.
pub(super) fn read(name: &str, line: &str) -> Result<String, String> {
    let words = admin::commands(line).pop().map(admin::words).unwrap_or_default();
    let command: Vec<&str> = words.iter().map(String::as_str).filter(|word| !word.starts_with('@')).collect();
    match command[..] {
        ["add", "acl", ..] => Ok(patterns(name, &input::read(name, list::decode)?)),
        ["add", "map", ..] => Ok(map_entries(name, &input::read(name, list::decode)?)),
        [_, "ssl", "cert" | "ca-file" | "crl-file", ..] => pem(name),
        _ => input::read(name, text),
    }
}

fn text(file: &[u8]) -> Result<String, TextError> {
    Ok(raw::text(&file::text(file)?).into_owned())
}

fn pem(name: &str) -> Result<String, String> {
    let decode = |bytes: &[u8]| file::verbatim_text(bytes).map(|text| raw::text(text).into_owned());
    input::read(name, |bytes| Ok(decode(bytes)))?.map_err(|error| match error {
        TextError::Nul { .. } => format!("{name}: {error}. {CONVERT_DER}"),
        _ => format!("{name}: {error}."),
    })
}

/// Returns the patterns of an ACL file. The runtime API would take its comments for patterns too.
fn patterns(name: &str, text: &str) -> String {
    let patterns = || list::entries(text).map(|(line, entry)| (line, trim_address(entry)));
    if let Some(warning) = list::suspicious(name, patterns()) {
        note(&format!("Warning: {warning}."));
    }
    patterns().flat_map(|(_, pattern)| [pattern, "\n"]).collect()
}

/// Removes the spaces after an address or network. Any other pattern keeps them.
fn trim_address(entry: &str) -> &str {
    let trimmed = entry.trim_end_matches([' ', '\t']);
    let address = trimmed.split_once('/').map_or(trimmed, |(address, _)| address);
    if address.parse::<IpAddr>().is_ok() { trimmed } else { entry }
}

/// Returns the entries of a map file, without comments and without the spaces after a value.
fn map_entries(name: &str, text: &str) -> String {
    if let Some(warning) = list::suspicious_map(name, text) {
        note(&format!("Warning: {warning}."));
    }
    list::entries(text).flat_map(|(_, entry)| [entry.trim_ascii_end(), "\n"]).collect()
}
