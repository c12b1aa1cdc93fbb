//! Syslog severity levels.

const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "err", "warning", "notice", "info", "debug"];

/// Returns the numeric severity of a log level name, from 0 (`emerg`) to 7 (`debug`).
pub(crate) fn log_level(name: &str) -> Option<u8> {
    LEVELS.iter().position(|level| *level == name).map(|index| index as u8)
}
