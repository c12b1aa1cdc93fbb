//! Converts keepalived's `vrrp_script` blocks to `track-script` lines.

use super::Entry;
use std::fmt::Write;

/// Characters that have a meaning only in a shell.
const SHELL_SYNTAX: &[char] =
    &['|', '&', ';', '<', '>', '(', ')', '$', '`', '*', '?', '[', '~', '"', '\'', '\\', '!'];
/// Programs that test for a running process.
const PROCESS_CHECKS: &[&str] = &["killall", "pidof", "pgrep", "pkill", "systemctl", "service"];

/// Converts the keepalived `vrrp_script` block `script` into a `track-script` line. `reference` is the line
/// of a `track_script` block that uses this script; it may override the weight. Adds a note to `notes` for
/// each setting that cannot be converted.
pub(super) fn convert(script: &Entry, reference: &Entry, notes: &mut Vec<String>) -> Option<String> {
    let name = script.value();
    let value = |word| script.all(word).next()?.words.get(1..).map(|words| words.join(" "));
    let mut note = |text: &str| notes.push(format!("'vrrp_script {name}': {text}"));
    let command = value("script").unwrap_or_default();
    let words: Vec<&str> = command.split_whitespace().collect();
    let Some(program) = words.first().and_then(|path| path.rsplit('/').next()) else {
        note("no 'script' line");
        return None;
    };
    let needs_shell = command.contains(SHELL_SYNTAX) || program.contains('=') || program == "exit";
    if PROCESS_CHECKS.contains(&program)
        && words.contains(&"haproxy")
        && !command.contains(['|', ';'])
        && !command.contains("&&")
    {
        note("not needed, lb checks that it accepts connections");
        return None;
    }
    let overridden =
        reference.words.get(1..).and_then(|words| words.strip_prefix(&["weight".to_owned()][..]));
    let weight = overridden.map(|words| words.join(" ")).or_else(|| value("weight")).unwrap_or_default();
    if weight.split(' ').next().is_some_and(|number| !["", "0"].contains(&number)) {
        note(&format!(
            "'weight {weight}': lb has no priorities; a failing node holds the VIPs only if all nodes fail"
        ));
    }
    let is_reversed = weight.split(' ').any(|word| word == "reverse");
    let command = match (is_reversed, needs_shell) {
        (true, _) => in_shell(&format!("! ( {command} )")),
        (false, true) => in_shell(&command),
        (false, false) => command,
    };
    let mut line = format!(
        "track-script \"{}\"",
        command.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$")
    );
    for entry in &script.block {
        let number = entry.value().parse::<f64>().ok().filter(|number| (0.001..=1000.0).contains(number));
        let _ = match (entry.name(), number) {
            ("script" | "weight", _) => continue,
            (word @ ("interval" | "timeout"), Some(seconds)) if seconds.fract() == 0.0 => {
                write!(line, " {word} {seconds}s")
            }
            (word @ ("interval" | "timeout"), Some(seconds)) => {
                write!(line, " {word} {:.0}ms", seconds * 1000.0)
            }
            (word @ ("rise" | "fall"), Some(count)) if count.fract() == 0.0 => {
                write!(line, " {word} {count}")
            }
            (word, _) => {
                let why =
                    if word == "user" { "lb runs scripts with its own privileges" } else { "not converted" };
                note(&format!("'{}': {why}", entry.words.join(" ")));
                continue;
            }
        };
    }
    Some(line)
}

/// Wraps `command` in a shell. Only bash implements `/dev/tcp`.
fn in_shell(command: &str) -> String {
    let shell =
        if command.contains("/dev/tcp/") || command.contains("/dev/udp/") { "/bin/bash" } else { "/bin/sh" };
    format!("{shell} -c '{}'", command.replace('\'', r"'\''"))
}
