//! Converts the command line of a keepalived script to lb's syntax.

use super::input::split_command;
use haproxy_cfg_parser::raw;
use std::fmt::Write as _;

/// Words that only a shell can run.
const SHELL_KEYWORDS: &[&str] = &["!", "exit", "exec", "if", "for", "while", "case", "cd", ".", "source"];

/// A command in the syntax of a shell.
#[derive(Clone, PartialEq)]
pub(super) struct Command {
    text: String,
    /// Whether the text is more than a program with arguments.
    needs_shell: bool,
}

impl Command {
    /// Parses the argument of `script` or `notify`. keepalived 2 runs it without a shell; keepalived 1 used one,
    /// so operators outside quotes still have the meaning that their author intended.
    pub(super) fn parse(text: &str) -> Self {
        match split_command(text) {
            Some(words) if !has_shell_syntax(text, &words) => {
                let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
                Self { text: words.join(" "), needs_shell: false }
            }
            _ => Self { text: text.trim().to_owned(), needs_shell: true },
        }
    }

    /// Returns a command that runs each of `choices` only on the node of its name.
    pub(super) fn by_node(choices: &[(&str, &Self)]) -> Self {
        let branch = |(name, command): &(&str, &Self)| format!("{name}) ( {} );;", command.text);
        let branches: Vec<String> = choices.iter().map(branch).collect();
        Self { text: format!("case $LB_NODE in {} esac", branches.join(" ")), needs_shell: true }
    }

    pub(super) fn needs_shell(&self) -> bool {
        self.needs_shell
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn negated(&self) -> Self {
        Self { text: format!("! ( {} )", self.text), needs_shell: true }
    }

    pub(super) fn with_arguments(mut self, arguments: &[&str]) -> Self {
        for argument in arguments {
            // Writing to a string cannot fail.
            let _ = write!(self.text, " {}", shell_word(argument));
        }
        self
    }

    /// Returns the command as one word of lb's configuration.
    pub(super) fn to_word(&self) -> String {
        if !self.needs_shell {
            return quoted(&self.text);
        }

        // Only bash implements `/dev/tcp`.
        let needs_bash = ["/dev/tcp/", "/dev/udp/", "[[ ", "&>"].iter().any(|text| self.text.contains(text));
        let shell = if needs_bash { "/bin/bash" } else { "/bin/sh" };
        quoted(&format!("{shell} -c {}", shell_word(&self.text)))
    }
}

fn has_shell_syntax(text: &str, words: &[String]) -> bool {
    let mut unquoted = String::new();
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => {
                chars.next();
            }
            _ if Some(c) == quote => quote = None,
            _ if quote.is_some() => {}
            '"' | '\'' => quote = Some(c),
            _ => unquoted.push(c),
        }
    }

    // A single `&` within a word is usually part of a URL.
    let operators = ["|", ";", "<", ">", "`", "$(", "&&", " &"];
    operators.iter().any(|operator| unquoted.contains(operator))
        || words.first().is_some_and(|first| first.contains('=') || SHELL_KEYWORDS.contains(&first.as_str()))
}

/// Quotes an argument in the way that both a shell and lb's `track-script` understand.
fn shell_word(word: &str) -> String {
    if is_plain(word) || matches!(word, "!" | "[" | "]") {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:=,@%+".contains(c))
}

/// Returns `text` as one literal word of lb's configuration, with quotes only if it needs them.
pub(super) fn literal(text: &str) -> String {
    if is_plain(text) { text.to_owned() } else { quoted(text) }
}

fn quoted(text: &str) -> String {
    let mut word = String::from('"');
    for c in text.chars() {
        // Escape control characters, and the characters that stand for bytes that were not valid UTF-8.
        match raw::byte(c).or(u8::try_from(c).ok().filter(u8::is_ascii_control)) {
            Some(byte) => word.push_str(&format!("\\x{byte:02x}")),
            None if matches!(c, '\\' | '"' | '$') => word.extend(['\\', c]),
            None => word.push(c),
        }
    }
    word + "\""
}
