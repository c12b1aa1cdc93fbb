//! The lines of a configuration that only root may change.
//!
//! Under `shared-config restricted`, the privileged lines of a pushed configuration are compared with those of the
//! installed one. Some, such as `user` or a `program` section, must stay exactly as they are. Others, such as a
//! server's Unix socket, may be removed or repeated but not introduced.

use crate::load::cluster::private_socket;
use haproxy_cfg_parser::model::Statement;
use haproxy_cfg_parser::tables;
use std::collections::HashSet;

/// Keywords with an argument that may be a Unix socket.
const ADDRESS_KEYWORDS: &[&str] = &[
    "bind",
    "default-server",
    "dgram-bind",
    "discover",
    "dispatch",
    "log",
    "mailer",
    "nameserver",
    "peer",
    "server",
    "server-template",
    "source",
];

/// Options of those keywords that name a file, which is checked when it is read.
const FILE_OPTIONS: &[&str] =
    &["ca-file", "ca-sign-file", "ca-verify-file", "crl-file", "crt", "crt-list", "tls-ticket-keys"];

/// The privileged lines of one configuration.
#[derive(Default)]
pub(super) struct PrivilegedLines<'a> {
    /// Lines that must stay as they are, in their order.
    fixed: Vec<&'a Statement>,
    /// Parts of lines that a push may remove or repeat, but not introduce.
    removable: Vec<(&'a Statement, &'a [String])>,
}

fn is_privileged_global(keyword: &str, second: &str) -> bool {
    let is_named = |name: &str| match name.split_once(' ') {
        Some(words) => words == (keyword, second),
        None => name == keyword,
    };
    tables::global_demands().any(|(name, demands)| demands.is_privileged && is_named(name))
}

/// Returns whether `word` may name a Unix socket or an inherited descriptor. A variable could expand to either.
fn is_local_socket(word: &str) -> bool {
    let is_local = |address: &str| {
        address.starts_with('/')
            || ["unix", "uxst", "uxdg", "abns", "abnsz", "fd", "sockpair"]
                .iter()
                .any(|family| address.contains(&format!("{family}@")))
            || address.contains("@/")
    };
    word.split(',').any(is_local) || word.contains('$')
}

/// Returns the argument of the last `data-dir` line of the `cluster` section.
fn data_dir(statements: &[Statement]) -> Option<&str> {
    let mut is_in_cluster = false;
    let mut found = None;
    for line in statements.iter().filter(|line| line.is_active) {
        match line.words.as_slice() {
            [keyword, ..] if line.is_header => is_in_cluster = keyword == "cluster",
            [keyword, directory] if is_in_cluster && keyword == "data-dir" => {
                found = Some(directory.as_str())
            }
            _ => {}
        }
    }
    found
}

impl<'a> PrivilegedLines<'a> {
    pub(super) fn new(statements: &'a [Statement]) -> Self {
        let mut found = Self::default();
        let mut section = "";
        let private_socket = data_dir(statements).map(private_socket::equivalent_line);
        for line in statements {
            let modifiers =
                line.words.iter().take_while(|word| matches!(word.as_str(), "no" | "default")).count();
            let words = &line.words[modifiers..];
            let keyword = words.first().map_or("", String::as_str);
            let second = words.get(1).map_or("", String::as_str);
            if line.is_active && line.is_header {
                section = keyword;
            }

            match (section, keyword, second) {
                (_, "", _) => {}
                // A line in an inactive `.if` branch may become active after an upgrade or a restart.
                _ if !line.is_active => found.fixed.push(line),
                ("program" | "acme", ..) => found.fixed.push(line),
                // A node has this socket with or without the line.
                ("global", ..) if private_socket.as_ref().is_some_and(|own| line.words == *own) => {}
                ("global", ..) if is_privileged_global(keyword, second) => found.fixed.push(line),
                ("cluster", ..) if !tables::is_shared_in_cluster(keyword) => found.fixed.push(line),
                (_, "external-check" | "backing-file" | "discover" | "server-state-file-name", _)
                | (_, "filter", "opentelemetry") => found.removable.push((line, words)),
                // Any push may log to the system log, standard output and standard error.
                (_, "log", "/dev/log" | "fd@1" | "fd@2") => {}
                _ if ADDRESS_KEYWORDS.contains(&keyword) || second == "connect" => {
                    found.add_sockets(line, keyword, words)
                }
                _ => {}
            }
        }
        found
    }

    /// Records the local sockets and network namespaces among the `words` of a line.
    fn add_sockets(&mut self, line: &'a Statement, keyword: &str, words: &'a [String]) {
        // A server may be called `crt`, so the first two arguments are never file options.
        let positional = &words[..words.len().min(3)];
        for (option, value) in words.iter().zip(words.iter().skip(1)) {
            if option != "namespace" && !is_local_socket(value) {
                continue;
            }
            let is_file = FILE_OPTIONS.contains(&option.as_str())
                && (keyword == "default-server" || !positional.contains(value));
            if is_file {
                continue;
            }

            // The options of a listener set the owner and mode of its socket file, so its whole line counts.
            let privileged = if keyword.ends_with("bind") { words } else { std::slice::from_ref(value) };
            self.removable.push((line, privileged));
        }
    }

    /// Returns whether a privileged line contains the file name `name`. Such a file may be a script or a script's
    /// input, so a push must not overwrite it.
    pub(super) fn mentions(&self, name: &str) -> bool {
        let programs = self
            .removable
            .iter()
            .filter(|(line, _)| !line.words[0].ends_with("bind"))
            .flat_map(|(_, words)| *words);
        self.fixed
            .iter()
            .filter(|line| line.is_active)
            .flat_map(|line| &line.words)
            .chain(programs)
            .any(|word| word.contains(name))
    }

    /// Describes each difference from `allowed` that needs root.
    pub(super) fn violations(&self, allowed: &Self) -> Vec<String> {
        let describe =
            |verb: &str, line: &Statement| format!("{verb} '{}' at [{}]", line.words[0], line.place);
        let missing = |verb: &str, from: &Self, other: &Self| -> Vec<String> {
            let known: HashSet<_> = other.fixed.iter().map(|line| &line.words).collect();
            from.fixed
                .iter()
                .filter(|line| !known.contains(&line.words))
                .map(|line| describe(verb, line))
                .collect()
        };

        let mut found =
            [missing("add or change", self, allowed), missing("remove or change", allowed, self)].concat();
        let key = |line: &&'a Statement| (&line.words, line.is_active);
        if found.is_empty() && self.fixed.iter().map(key).ne(allowed.fixed.iter().map(key)) {
            found.push("reorder or repeat privileged lines".into());
        }

        let known: HashSet<_> = allowed.removable.iter().map(|(_, words)| words).collect();
        for (line, words) in &self.removable {
            if !known.contains(words) {
                found.push(describe("add the path, program or socket of", line));
            }
        }
        found
    }
}
