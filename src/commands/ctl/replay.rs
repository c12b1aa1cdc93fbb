//! `lb ctl -`: runs the commands on the standard input, such as the output of `show changes`.

use crate::cli::Fallible;
use crate::cli::message::fail;
use crate::commands::client::{self, Target, execute};
use crate::commands::input;
use crate::sys::reason;
use haproxy_cfg_parser::raw;
use std::io;

/// Runs every line except comments, and returns the exit code. A failed line does not keep the others from running, so
/// that a backup restores all that it can.
pub(super) fn run(target: &Target) -> Fallible<u8> {
    let text = input::read("-", |bytes| Ok(raw::text(bytes).into_owned()))?;
    // Finding the socket parses the configuration, so do it only once.
    let (_, address) = target.connect()?;

    let mut code = 0;
    for (line, number) in text.lines().zip(1_u64..) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let result =
            client::connect(&address).and_then(|socket| execute(&socket, line, None, &mut io::stdout()));
        let status = result.map_err(|error| format!("Line {number}: {address}: {}.", reason(&error)))?;
        if let Err(message) = status {
            code = fail(format!("Line {number}: {message}"), 1);
        }
    }
    Ok(code)
}
