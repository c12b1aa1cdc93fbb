//! Generates command-line completions for bash, zsh and fish.

use crate::cli::{FLAGS, Flag, FlagAction};
use std::fmt::Write;

/// Kind of argument to complete after a flag.
#[derive(Clone, Copy, PartialEq)]
enum ArgumentKind {
    /// No argument; another flag follows.
    Flag,
    File,
    Directory,
    Process,
    /// A free-form value that cannot be completed.
    Word,
}

impl ArgumentKind {
    fn of(flag: &Flag) -> Self {
        match flag.action {
            FlagAction::Switch(_) | FlagAction::Unsupported => Self::Flag,
            FlagAction::Pids { .. } => Self::Process,
            FlagAction::Value(_) if flag.argument == "<dir>" => Self::Directory,
            FlagAction::Value(_)
                if ["<file", "<socket"].iter().any(|start| flag.argument.starts_with(start)) =>
            {
                Self::File
            }
            FlagAction::Value(_) => Self::Word,
        }
    }
}

/// Returns the flags shown in the usage text, with their help lines.
fn flags() -> impl Iterator<Item = (&'static Flag, &'static str)> {
    FLAGS.iter().filter_map(|flag| Some((flag, flag.doc?)))
}

fn head(comment: &str, name: &str) -> String {
    format!("{comment} Printed by `lb --print {name}`; not written by hand.\n")
}

pub(super) fn bash() -> String {
    let mut text = head("#", "lb.bash");
    text.push_str(
        "_lb() {\n    local word=${COMP_WORDS[COMP_CWORD]} before=${COMP_WORDS[COMP_CWORD - 1]}\n    \
         COMPREPLY=()\n    case $before in\n",
    );
    let kinds = [
        (ArgumentKind::File, "compopt -o filenames; mapfile -t COMPREPLY < <(compgen -f -- \"$word\")"),
        (ArgumentKind::Directory, "compopt -o filenames; mapfile -t COMPREPLY < <(compgen -d -- \"$word\")"),
        (ArgumentKind::Process, "mapfile -t COMPREPLY < <(compgen -W \"$(pidof lb haproxy)\" -- \"$word\")"),
        (ArgumentKind::Word, ":"),
    ];
    for (kind, action) in kinds {
        let names: Vec<String> = flags()
            .filter(|(flag, _)| ArgumentKind::of(flag) == kind)
            .map(|(flag, _)| format!("-{}", flag.name))
            .collect();
        let _ = writeln!(text, "        {}) {action} ;;", names.join(" | ")); // writing to a String cannot fail, here and below
    }
    let all: Vec<String> = flags().map(|(flag, _)| format!("-{}", flag.name)).collect();
    let _ = write!(
        text,
        "        *) mapfile -t COMPREPLY < <(compgen -W '{}' -- \"$word\") ;;\n    esac\n}}\ncomplete -F _lb lb\n",
        all.join(" ")
    );
    text
}

pub(super) fn zsh() -> String {
    // zsh requires `#compdef` on the first line.
    let mut text = format!("#compdef lb\n{}_arguments \\\n", head("#", "_lb"));
    for (flag, doc) in flags() {
        let next = match ArgumentKind::of(flag) {
            ArgumentKind::Flag => "",
            ArgumentKind::File => ":file:_files",
            ArgumentKind::Directory => ":folder:_files -/",
            ArgumentKind::Process => ":process:_pids",
            ArgumentKind::Word => ":value: ",
        };
        let doc = doc.replace('\\', "\\\\").replace('[', "\\[").replace(']', "\\]").replace('\'', "'\\''");
        let _ = writeln!(text, "    '*-{}[{doc}]{next}' \\", flag.name);
    }
    text.push_str("    '*:file:_files'\n");
    text
}

pub(super) fn fish() -> String {
    let mut text = head("#", "lb.fish");
    text.push_str("complete -c lb -f\n");
    for (flag, doc) in flags() {
        let (kind, name) = match flag.name.strip_prefix('-') {
            Some(long) => ("-l", long),
            // Use old-style `-o` even for single letters, because flags cannot be combined.
            None => ("-o", flag.name),
        };
        let next = match ArgumentKind::of(flag) {
            ArgumentKind::Flag => "",
            ArgumentKind::File => " -r -F",
            ArgumentKind::Directory => " -x -a '(__fish_complete_directories)'",
            ArgumentKind::Process => " -x -a '(__fish_complete_pids)'",
            ArgumentKind::Word => " -x",
        };
        let doc = doc.replace('\\', "\\\\").replace('\'', "\\'");
        let _ = writeln!(text, "complete -c lb {kind} {name}{next} -d '{doc}'");
    }
    text
}
