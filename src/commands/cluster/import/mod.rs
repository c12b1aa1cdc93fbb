//! `lb cluster import FILE...`: converts the `keepalived.conf` of one or more machines to a `cluster` section for
//! `lb cluster init`, and to proxies. Comments report what was not converted.
//!
//! One file can describe several machines, through `@host` conditions. `input` therefore yields one *view* of a file
//! per machine. `machine` converts each view, `merge` combines the machines, and `section` writes the lines. lb's
//! parser checks the output before it is printed.

mod checker;
mod command;
mod entry;
mod group;
mod input;
mod machine;
mod merge;
mod network;
mod nodes;
mod notes;
mod preference;
mod process_check;
mod script;
mod section;
mod virtual_server;

use crate::cli::Fallible;
use haproxy_cfg_parser::{Severity, Source, SystemWorld, raw};
use lb_wire::net::routes::ip_of;
use machine::Machine;
use nodes::LocalAddress;
use notes::{Notes, comment};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

pub(super) const USAGE: &str = "\
Usage: lb cluster import KEEPALIVED.CONF...

Converts a keepalived configuration to a 'cluster' section, and lists what it did not convert.
Name the file of every machine, if you have them: only together do they show all addresses and priorities.
Save the section as /etc/haproxy/.haproxy.cfg.cluster on the machine that holds the VIPs, and run
'lb cluster init' there. docs/from-keepalived.md has all steps.
";

/// Returns the text for stdout.
pub(super) fn run(words: &[String]) -> Fallible<String> {
    let mut files = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word == "-f" {
            // lb 0.8 avoided the ports of this proxy configuration. `lb cluster init` now does that.
            words.next().ok_or_else(|| lexopt::Error::from("'-f' expects a file."))?;
        } else {
            files.push(word.as_str());
        }
    }
    if files.is_empty() {
        return Err(lexopt::Error::from("Expected a keepalived configuration.").into());
    }

    let mut notes = Notes::default();
    let mut machines = Vec::new();
    for file in &files {
        for view in input::read(&raw::path(file), &mut notes).map_err(|error| format!("{error}."))? {
            machines.push(Machine::convert(view, &mut notes).map_err(|error| format!("{file}: {error}."))?);
        }
    }
    convert(machines, &local_addresses(), notes)
        .map_err(|error| format!("{}: {error}.", files.join(", ")).into())
}

/// Returns the configuration for `machines`.
fn convert(mut machines: Vec<Machine>, local: &[LocalAddress], mut notes: Notes) -> Result<String, String> {
    // The machines should all have the same proxies. If they differ, take the text that sorts last. That choice does
    // not depend on the order of the files, and is empty only if all texts are.
    let proxies = machines.iter().map(|machine| &machine.proxies).max().cloned().unwrap_or_default();
    if machines.iter().any(|machine| machine.proxies != proxies) {
        notes.add_todo("the virtual servers differ between machines; check the proxies");
    }
    note_local_servers(&machines, local, &mut notes);

    machines.retain(|machine| !machine.groups.is_empty());
    if machines.is_empty() {
        let comments: String = notes.comments().into_iter().map(|line| line + "\n").collect();
        if proxies.is_empty() {
            return Err(format!("no 'vrrp_instance' found\n{comments}").trim_end().to_owned());
        }
        return comment_out_rejected_lines((comments + &proxies).trim_start());
    }

    nodes::identify(&mut machines, local, &mut notes);
    if !proxies.is_empty() {
        notes.add_todo("move the proxies below to haproxy.cfg");
    }
    let mut lines = section::lines(&machines, &mut notes)?;
    lines.extend(notes.comments());
    comment_out_rejected_lines(&format!("cluster edge\n    {}\n{proxies}", lines.join("\n    ")))
}

/// Adds a task for each port on which a server may run on the same machine as lb. If the files do not name all the
/// machines, that can be any server.
fn note_local_servers(machines: &[Machine], local: &[LocalAddress], notes: &mut Notes) {
    let nodes: BTreeSet<IpAddr> = machines.iter().flat_map(|machine| machine.unicast.addresses()).collect();
    // Several files name each other's machines, but a single one may name only its peers.
    let has_all_nodes = machines.iter().all(|machine| {
        !machine.unicast.peers.is_empty() && (machine.unicast.own.is_some() || machines.len() > 1)
    });

    for server in machines.iter().flat_map(|machine| &machine.servers_on_service_ports) {
        let ip = server.ip();
        let port = server.port();
        let remedy = "it must listen only on its own address, or lb cannot bind that port on the VIP";
        if ip.is_loopback() || nodes.contains(&ip) || local.iter().any(|address| address.ip == ip) {
            notes.add_todo(format!("the server {server} runs on lb's machine; {remedy}"));
        } else if !has_all_nodes {
            notes.add_todo(format!("if a server on port {port} runs on lb's machine, {remedy}"));
        }
    }
}

/// Checks `text` with lb's parser. Lines that it rejects become comments; any remaining error fails the import.
fn comment_out_rejected_lines(text: &str) -> Result<String, String> {
    let errors = |text: &str| {
        let (_, mut diagnostics) =
            haproxy_cfg_parser::parse(&[Source::new("output", text)], &SystemWorld::default());
        diagnostics.retain(|diagnostic| diagnostic.severity == Severity::Alert);
        diagnostics
    };

    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let mut rejected = BTreeMap::new();
    for error in errors(text) {
        if let Some(place) = error.place
            && let Some(index) = (place.line as usize).checked_sub(1)
        {
            rejected.insert(index, error.message);
        }
    }
    for (index, message) in rejected {
        // An error on a section's header concerns the whole section.
        if let Some(line) = lines.get_mut(index)
            && line.starts_with(' ')
        {
            *line = format!("    {}", comment(&format!("To do: lb rejects '{}': {message}", line.trim())));
        }
    }

    let text = lines.join("\n") + "\n";
    match errors(&text).first() {
        Some(error) => Err(format!("the result would be invalid: {}", error.message.trim_end_matches('.'))),
        None => Ok(text),
    }
}

fn local_addresses() -> Vec<LocalAddress> {
    let Ok(entries) = nix::ifaddrs::getifaddrs() else { return Vec::new() };
    entries
        .filter_map(|entry| {
            Some(LocalAddress {
                ip: ip_of(&entry.address?)?,
                netmask: ip_of(&entry.netmask?)?,
                interface: entry.interface_name,
            })
        })
        .collect()
}
