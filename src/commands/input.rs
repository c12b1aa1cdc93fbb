//! Reads the files that are named on a command line, with the loader's limits and encodings.

use haproxy_cfg_parser::file::{self, TextError};
use haproxy_cfg_parser::raw;
use std::io;
use std::os::fd::AsFd;

/// Reads a file, or the standard input for `-`, and returns the result of `decode`.
pub(super) fn read<T>(name: &str, decode: impl FnOnce(&[u8]) -> Result<T, TextError>) -> Result<T, String> {
    let content = if name == "-" { read_standard_input() } else { file::read(raw::path(name)) };
    let content = content.map_err(|error| format!("{name}: {}.", file::reason(&error)))?;
    decode(&content).map_err(|error| format!("{name}: {error}."))
}

fn read_standard_input() -> io::Result<Vec<u8>> {
    file::read_up_to(io::stdin().as_fd().try_clone_to_owned()?.into(), u64::MAX)
}
