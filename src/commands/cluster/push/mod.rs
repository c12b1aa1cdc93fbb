//! `lb cluster push FILE`: sends a configuration file to one node, which distributes it to the
//! cluster.
//!
//! The nodes run the new version for a *trial* period, and roll back if service gets worse. The command waits for
//! that outcome. It also sends the configuration's maps and certificates (see [`files`]).

pub(super) mod files;
mod follow;
pub(super) mod history;
mod progress;
mod record;
pub(super) mod store;
mod submit;

use crate::cli::Fallible;
use crate::cli::message::{fail, note};
use crate::commands::client::{QueryError, Target, names_default_file};
use crate::commands::ctl;
use crate::commands::errors::wrong_usage;
use crate::commands::input;
use crate::load::HostWorld;
use crate::load::cluster::kept;
use haproxy_cfg_parser::file::verbatim_text;
use haproxy_cfg_parser::{Source, raw};
use lb_proxy::change::deploy::{Bundle, MAX_FILES, RollbackOn, Stored};
use lb_push::MAX_TEXT;
use lb_push::commands::{NodeDescription, Outcome};
use lb_push::disk::record::Record;
use lb_push::disk::tree::Tree;
use std::path::Path;
use std::time::Duration;
use submit::{Request, submit};

/// The node answers only after any validation that is in progress.
const QUERY_TIMEOUT: Duration = Duration::from_secs(330);

pub(super) const USAGE: &str = "\
Usage: lb cluster push [OPTIONS] FILE

Applies what has changed in FILE and its files since the last push, on all nodes. All nodes roll back if one
fails to load the result, if servers go down, or if clients fail or are locked out. It also works without a cluster.
    -m, --message TEXT     the reason for the change; the history keeps the first 160 bytes of its first line
    --dry-run              only validate FILE on this node, and show 'lb diff' against the running configuration
    --base VERSION         the last version that FILE contains (default: the one recorded in .lb beside FILE)
    --watch SECONDS        the length of the trial (default: 60)
    --min-up PERCENT       the share of a changed backend's servers that must stay up (default: 50)
    --rollback-on WHAT     'failures'; 'lockout', which adds a port or route that serves almost no client any more;
                           'denials', which adds refused requests and handshakes; or 'none' (default: the running
                           configuration's 'rollback-on', or else 'lockout'; 'none' with --min-up 0)
    --force                overwrite others' changes where they conflict with yours, and accept an older CRL
                           or git commit
    --no-files             send only FILE, without the maps, lists, error pages, certificates and further -f
                           files below its directory; --files is the default
    --prune                delete the files of earlier pushes that FILE does not use
    --socket PATH|IP:PORT  a runtime socket with 'level admin cluster-write'
    -f INSTALLED           take the socket from this configuration (default: $LB_CONFIG, or else FILE)

Exit code: 0 all reachable nodes run FILE; 1 rejected or rolled back; 2 outcome unknown.
";

/// Number of characters of a message that are sent. It exceeds what the history keeps.
const MAX_MESSAGE_LENGTH: usize = 200;

const PUSHES_DISABLED: &str = "This lb does not accept pushes. Add 'shared-config restricted' to its 'global' or \
                               'cluster' section, and reload.";

/// Outcome of a configuration push, with the text to print.
enum PushOutcome {
    /// All reachable nodes run the new configuration.
    Done(Outcome),
    /// The push was rejected or rolled back; all nodes run their previous configuration.
    Refused(String),
    /// The connection to the node was lost, so the outcome is unknown.
    Unknown(String),
}

/// The subcommands that share the options of a push.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Push,
    Rollback,
    Store,
}

/// Arguments of `lb cluster push`, `rollback` and `store`.
#[derive(Debug, Default, PartialEq, Eq)]
struct PushArgs {
    target: Target,
    /// Options to append to the `cluster config push` runtime command.
    options: String,
    /// Length of the trial in seconds, unless it is the default.
    watch: Option<u64>,
    /// The version from which the pushed file was derived.
    base: Option<u64>,
    /// The file or the version.
    operand: String,
    /// The further operands of `lb cluster store`.
    parts: Vec<String>,
    /// The choice of `--files` or `--no-files`.
    sends_files: Option<bool>,
    prunes: bool,
    is_forced: bool,
    is_dry_run: bool,
    /// Whether a rollback undoes only the store that it names.
    is_only: bool,
}

impl PushArgs {
    fn parse(words: &[String], operation: Operation) -> Result<Self, lexopt::Error> {
        let mut args = Self::default();
        let mut words = words.iter().map(String::as_str);
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("'{word}' expects a value."));
            match word {
                "--socket" => args.target.socket = Some(value()?.to_owned()),
                "-f" => args.target.files.push(raw::path(value()?)),
                "-m" | "--message" => {
                    // A line end would end the runtime command.
                    let line = value()?.trim().split(['\r', '\n']).next().unwrap_or_default();
                    let subject: String = line.chars().take(MAX_MESSAGE_LENGTH).collect();
                    if !subject.is_empty() {
                        args.options += &format!(" message {}", ctl::escape(&subject));
                    }
                }
                "--rollback-on" => {
                    let value = value()?;
                    value.parse::<RollbackOn>()?;
                    args.options += &format!(" rollback-on {value}");
                }
                "--min-up" | "--watch" => {
                    let value = value()?;
                    if value.parse::<u32>().is_err() {
                        return Err(format!("'{word}' expects a number, not '{value}'.").into());
                    }
                    if word == "--watch" {
                        args.watch = value.parse().ok();
                    }
                    args.options += &format!(" {} {value}", word.trim_start_matches('-'));
                }
                "--files" | "--no-files" => args.sends_files = Some(word == "--files"),
                "--prune" => {
                    args.prunes = true;
                    args.sends_files = Some(true);
                }
                "--only" if operation == Operation::Rollback => args.is_only = true,
                "--dry-run" if operation == Operation::Push => args.is_dry_run = true,
                "--base" if operation == Operation::Push => {
                    let value = value()?;
                    let invalid = |_| format!("'{word}' expects a number, not '{value}'.");
                    args.base = Some(value.parse::<u64>().map_err(invalid)?);
                }
                "--force" => {
                    args.is_forced = true;
                    args.options += " force";
                }
                word if operation == Operation::Store
                    && !word.starts_with('-')
                    && !args.operand.is_empty() =>
                {
                    args.parts.push(word.to_owned());
                }
                word if word.starts_with('-') => return Err(lexopt::Error::UnexpectedOption(word.into())),
                word if !args.operand.is_empty() => {
                    return Err(lexopt::Error::UnexpectedArgument(word.into()));
                }
                word => args.operand = word.to_owned(),
            }
        }
        Ok(args)
    }

    /// Returns the runtime command for `lb cluster push`, without its payload.
    fn push_command(&self) -> String {
        let base = self.base.map(|version| format!(" base {version}")).unwrap_or_default();
        if self.is_dry_run {
            // A dry run has no trial, but `force` changes the files that it compares.
            let force = if self.is_forced { " force" } else { "" };
            return format!("cluster config push dry-run{base}{force}");
        }
        format!("cluster config push{base}{}", self.options)
    }
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    let mut args = PushArgs::parse(words, Operation::Push)?;
    if args.operand.is_empty() {
        return Err(wrong_usage("Expected a configuration file."));
    }
    let text = read_config(&args.operand)?;

    // The pushed file may be a copy from another lb on this machine, so its socket counts only if no lb was named.
    if args.target == Target::default() && !names_default_file() {
        let target_in_file =
            Target { files: vec![raw::path(&args.operand)], socket: None, is_pushed_file: true };
        // If both lead to the same lb, keep the installed configuration. It also has the `cluster` section with
        // the directory of the private socket, which the pushed file may lack.
        if !args.target.includes(&target_in_file) {
            args.target = target_in_file;
        }
    }

    let description = describe(&args.target, "")?;
    args.options += &author_option();
    let file = Tree::new(&raw::path(&args.operand));
    require_unedited_section(&text, &file, &description)?;
    let (payload, next_record) = payload(&text, &file, &args, &description)?;

    let command = args.push_command();
    if args.is_dry_run {
        let report = args.target.query_with(&command, Some(&payload), QUERY_TIMEOUT).map_err(explain)?;
        crate::cli::message::show(&report);
        return Ok(0);
    }
    let outcome = submit(&args.target, &Request { command, payload: Some(&payload) }, args.watch);
    if let PushOutcome::Done(Outcome { version: Some(version), .. }) = &outcome
        && !files::is_installed(file.directory(), &description)
    {
        record::write(
            file.directory(),
            &args.target,
            description,
            &Record { version: *version, ..next_record },
        );
    }
    finish(outcome)
}

/// Fails if the configuration `text` has no `cluster` section, and the hidden one beside `file` is not the running one.
fn require_unedited_section(text: &str, file: &Tree, description: &NodeDescription) -> Result<(), String> {
    let Some(running) = &description.inventory.kept_section else { return Ok(()) };
    let Some(name) = description.node.path.file_name() else { return Ok(()) };
    let path = kept::path(&file.directory().join(name));
    let Ok(copy) = haproxy_cfg_parser::file::read(&path) else { return Ok(()) };
    if kept::has_section(&[Source::new("", text.to_owned())])
        || kept::digest(Source::new("", copy), &HostWorld::new(&Default::default())) == *running
    {
        return Ok(());
    }
    Err(format!(
        "Nothing was changed: {} differs from the running 'cluster' section, and a push does not send that file. To \
         apply it, install it and run 'systemctl reload lb' on each node. Otherwise replace it with a node's copy.",
        path.display()
    ))
}

/// Returns the option that names the user in the history.
fn author_option() -> String {
    let uid = nix::unistd::getuid();
    let account = || nix::unistd::User::from_uid(uid).ok().flatten().map(|user| user.name);
    // Any user can set this variable, so it counts only in a process that sudo has made root.
    let invoker = if uid.is_root() { std::env::var("SUDO_USER").ok() } else { None };
    let name = invoker.or_else(account).filter(|name| !name.is_empty() && !name.contains(char::is_control));
    format!(" by {}", ctl::escape(&name.unwrap_or_else(|| uid.to_string())))
}

/// Replaces an "Unknown command" error, which means that the node accepts no pushes, with the remedy.
fn explain(error: QueryError) -> String {
    match error {
        QueryError::UnknownCommand(_) => PUSHES_DISABLED.to_owned(),
        QueryError::Failed(message) => message,
    }
}

fn read_config(file: &str) -> Result<String, String> {
    // The nodes get the file's own bytes, including a byte order mark.
    let bytes = input::read(file, |bytes| verbatim_text(bytes).map(|_| bytes.to_vec()))?;
    if bytes.len() > MAX_TEXT {
        return Err(format!("{file}: larger than the limit of {MAX_TEXT} bytes for a push."));
    }
    let text = raw::text(&bytes).into_owned();
    if text.ends_with('\n') {
        Ok(text)
    } else {
        Err(format!("{file}: missing newline at end of file; the file may be truncated."))
    }
}

/// Encodes the configuration `text` of `file` with the files that it needs. Also returns the checkout's next record, without
/// its version.
fn payload(
    text: &str,
    file: &Tree,
    args: &PushArgs,
    description: &NodeDescription,
) -> Result<(String, Record), String> {
    let NodeDescription { node, inventory } = description;
    let config = raw::bytes(text).into_owned();
    let mut collected = files::Collected::default();
    if args.sends_files == Some(false) {
        collected.bundle = Bundle { config, ..Bundle::default() };
    } else {
        // Paths and `bind` lines may depend on variables that only the node's process has.
        let environment = args.target.query("show env", QUERY_TIMEOUT)?;
        let world = HostWorld::new(&Default::default()).with_environment(&environment);
        collected = files::collect(config, file.directory(), node, &inventory.sources, world);
        if node.is_restricted && text.lines().any(|line| line.trim_start().starts_with("lua-load")) {
            let installed = describe(&args.target, " digests")?.node.bundle.files;
            files::add_loaded_lists(&mut collected.bundle, file.directory(), &installed)?;
        }
    }
    for path in &collected.unsendable {
        report_unsent(path, node);
    }

    let mut scope = collected.scope(file, description, args.is_dry_run);
    scope.prunes = args.prunes && args.sends_files == Some(true);
    let mut bundle = collected.bundle;
    let record = record::read(file.directory(), inventory);
    scope.record = record.as_ref().map(|record| record.version);
    let mut record = record.unwrap_or_default();
    // The installed directory's record describes the installed configuration, and not another file beside it.
    if !files::is_installed(file.directory(), description) {
        scope.copied.clone_from(&record.copied);
        scope.commit_time = record::commit_time(file.directory());
    }
    record.advance(file.directory(), &bundle);

    if files::is_too_large(&bundle) {
        scope.omitted =
            files::omit_installed(&mut bundle, &describe(&args.target, " digests")?.node.bundle.files);
    }
    let payload = scope.encode(&bundle);
    if bundle.files.len() > MAX_FILES || payload.len() > MAX_TEXT {
        return Err(format!(
            "With its changed files in base64, {} exceeds 4 MiB or {MAX_FILES} files. Copy them to the nodes by other means.",
            args.operand
        ));
    }
    Ok((raw::text(&payload).into_owned(), record))
}

fn report_unsent(path: &Path, node: &Stored) {
    let tree = Tree::new(&node.path);
    if path.to_str().is_none() {
        note(&format!("{} is not sent, because its name is not UTF-8; rename it.", path.display()));
    } else if tree.name_of(&node.working_directory.join(path)).is_some() {
        note(&format!("{} is not sent, because each node updates its own copy.", path.display()));
    } else {
        note(&format!(
            "{} is not sent, because it is outside {}.",
            path.display(),
            tree.directory().display()
        ));
    }
}

/// Requests `show cluster files`. With the `option` " digests", that includes the hashes of the lists, maps and PEM files.
fn describe(target: &Target, option: &str) -> Result<NodeDescription, String> {
    let json = target.query(&format!("show cluster files{option}"), QUERY_TIMEOUT).map_err(explain)?;
    serde_json::from_str(&json).map_err(|error| {
        format!("Nothing was changed: the node runs another version of lb; reload it first ({error}).")
    })
}

fn finish(outcome: PushOutcome) -> Fallible<u8> {
    match outcome {
        PushOutcome::Done(outcome) => crate::cli::message::show(&outcome.report),
        PushOutcome::Refused(text) => return Err(text.into()),
        PushOutcome::Unknown(text) => return Ok(fail(text, 2)),
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_dry_run_previews_a_forced_push_as_forced() {
        let command = |line: &str| PushArgs::parse(&words(line), Operation::Push).unwrap().push_command();
        assert_eq!(command("--dry-run --watch 5 a.cfg"), "cluster config push dry-run");
        assert_eq!(command("--dry-run --force --base 3 a.cfg"), "cluster config push dry-run base 3 force");
    }

    #[test]
    fn a_message_is_one_argument_of_the_runtime_command() {
        let options = |message: &str| {
            PushArgs::parse(&["-m", message, "a.cfg"].map(String::from), Operation::Push).unwrap().options
        };
        assert_eq!(options("Ban; force <<EOF\r\n\nshutdown frontend web"), r" message Ban\;\ force\ \<\<EOF");
        assert_eq!(options(" \n"), "");
    }

    #[test]
    fn options_are_passed_to_the_runtime_command() {
        let read =
            PushArgs::parse(&words("--min-up 30 --force --socket /s a.cfg --watch 5"), Operation::Push)
                .unwrap();
        assert_eq!(read.target.socket.as_deref(), Some("/s"));
        assert_eq!(
            Request { command: format!("cluster config push{}", read.options), payload: Some("a\nEND0\n") }
                .text(),
            "cluster config push min-up 30 force watch 5 json <<END1\na\nEND0\nEND1\n"
        );
        for wrong in ["", "--force", "a b", "--watch", "--watch x a", "--base x a", "-f a"] {
            assert!(run(&words(wrong)).unwrap_err().is::<lexopt::Error>(), "{wrong}");
        }
    }
}
