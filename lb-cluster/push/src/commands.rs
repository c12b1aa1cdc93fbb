//! The runtime API commands behind `lb cluster push`, `history` and `rollback`, with or without a cluster.
//!
//! A *push* replaces the configuration and its files, and runs on *trial* until it is accepted or rolled back. A
//! *store* (`lb cluster store`) replaces only single files, such as a certificate or a list of banned addresses.

mod table;

use super::register::{Register, Trial};
use super::{MIN_UP, WATCH};
use crate::deploy::interim;
use crate::disk::writer::Order;
use crate::merge::Difference;
use crate::runtime::{now, since, sleep};
use async_trait::async_trait;
use haproxy_cfg_parser::model::Level;
use haproxy_cfg_parser::raw;
use lb_engine::admin::management;
use lb_engine::extension::{Command, CommandResult};
use lb_proxy::change::Authority;
use lb_proxy::change::deploy::DeployError::{Conflict, Interrupted, Rejected, Unavailable};
use lb_proxy::change::deploy::{
    Bundle, ConfigStore, DataFile, DeployError, Deployment, Files, Selection, is_pem,
};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Valid range of the `watch SECONDS` argument.
const WATCH_RANGE: RangeInclusive<u64> = 1..=3600;

/// Time for which storing a file waits for other changes to end, and the delay between its attempts.
const STORE_TIMEOUT: Duration = Duration::from_secs(2 * WATCH);
const STORE_RETRY_DELAY: Duration = Duration::from_millis(300);

/// A cluster node or a single process, as the commands need it.
#[async_trait]
pub(super) trait Deployer: ConfigStore {
    /// Returns the record of which versions are accepted, on trial and rolled back.
    async fn versions(&self) -> Register;

    fn node_files(&self) -> &super::Files;

    /// Returns the component that applies runtime API changes and, in a cluster, replicates them.
    fn authority(&self) -> Option<Arc<dyn Authority>>;
}

#[async_trait]
impl Deployer for super::Files {
    async fn versions(&self) -> Register {
        self.latest_register().await
    }

    fn node_files(&self) -> &super::Files {
        self
    }

    fn authority(&self) -> Option<Arc<dyn Authority>> {
        self.0.authority.get().and_then(Weak::upgrade)
    }
}

type SharedDeployer = Arc<dyn Deployer>;

/// Returns the commands of a cluster node.
pub fn all(files: Arc<super::Files>) -> Vec<Command> {
    for_deployer(files)
}

pub(super) fn for_deployer(deployer: SharedDeployer) -> Vec<Command> {
    vec![
        command(
            &deployer,
            &["cluster", "config", "push"],
            "cluster config push [dry-run] [base <version>] [min-up <percent>] [watch <seconds>] [rollback-on <what>] [by <name>] [message <text>] [force] <payload>",
            "load a configuration file on all nodes, and roll back if it fails",
            push,
        ),
        command(
            &deployer,
            &["cluster", "config", "store"],
            "cluster config store [<options of a push>] <payload>",
            "store certificates, CRLs, lists or maps on all nodes, and reload nothing else",
            store_files,
        ),
        command(
            &deployer,
            &["cluster", "config", "rollback"],
            "cluster config rollback [<version>] [<options of a push>]",
            "end the running trial, or push an earlier version again",
            rollback,
        ),
        command(
            &deployer,
            &["show", "cluster", "files"],
            "show cluster files [digests]",
            "show, as JSON, where pushes write and which files they have written",
            files,
        ),
        command(
            &deployer,
            &["show", "cluster", "history"],
            "show cluster history [json|<version>]",
            "list the recent versions of the configuration, or print one",
            history,
        ),
    ]
}

pub(super) fn command<
    S: Clone + Send + Sync + 'static,
    F: Future<Output = CommandResult> + Send + 'static,
>(
    deployer: &S,
    words: &'static [&'static str],
    usage: &'static str,
    doc: &'static str,
    run: fn(S, Vec<String>) -> F,
) -> Command {
    let deployer = deployer.clone();
    Command {
        words,
        usage,
        doc,
        level: Level::Admin,
        writes: !words.contains(&"show"),
        run: Box::new(move |args| {
            let result = management::run(run(deployer.clone(), args));
            Box::pin(async { result.await? })
        }),
    }
}

async fn push(deployer: SharedDeployer, mut args: Vec<String>) -> CommandResult {
    // Only a payload can be empty or contain a newline.
    let text = args.pop().filter(|text| text.is_empty() || text.contains('\n')).ok_or(
        "Expects the file as a payload: end the command with '<<EOF' and the file with an 'EOF' line.",
    )?;
    let Bundle { config, files } = Bundle::decode(&raw::bytes(&text))?;
    let format = OutputFormat::take_from(&mut args);
    let is_dry_run = args.first().is_some_and(|word| word == "dry-run");
    let options = if is_dry_run { &args[1..] } else { &args[..] };
    let mut change = Deployment { config: Some(config), files, ..parse_options(options)? };
    // `base` rejects the push if another version has followed that one. Stores do not count, because a push keeps them.
    if let Some(base) = change.base {
        change.base = Some(deployer.versions().await.advance_past_stores(base));
    }

    if is_dry_run {
        return dry_run(&deployer, change).await.map_err(|error| error.to_string());
    }
    format.render(deployer.deploy(change).await.map(|accepted| accepted.report))
}

/// Describes what `change` would do, without applying it.
async fn dry_run(deployer: &SharedDeployer, change: Deployment) -> Result<String, DeployError> {
    if change.base.is_some() {
        let current = deployer.read(Selection::None).await?.version;
        crate::deploy::store::check_base(&change, current)?;
    }
    let sent_files =
        Vec::from_iter(change.files.values().flatten().map(|content| DataFile::of(content).hash));
    let task = serde_json::json!({ "diff": { "sent_files": sent_files } });
    let json = deployer.rehearse(task.to_string(), Some(change)).await?;
    let report: serde_json::Value =
        serde_json::from_slice(&json).map_err(|error| Unavailable(error.to_string()))?;
    Ok(report["text"].as_str().unwrap_or_default().into())
}

async fn store_files(deployer: SharedDeployer, mut args: Vec<String>) -> CommandResult {
    let payload = args.pop().unwrap_or_default();
    let files = Bundle::decode(payload.as_bytes())?.files;
    if files.is_empty() {
        return Err("Expects the payload that 'lb cluster store' sends.".to_owned());
    }

    let format = OutputFormat::take_from(&mut args);
    // These defaults come first, so that the arguments override them.
    let mut options = ["watch", "1", "min-up", "0"].map(String::from).to_vec();
    options.extend(args);
    let change = Deployment { files, ..parse_options(&options)? };
    if change.base.is_some() {
        return Err("'base' does not apply to storing a file.".to_owned());
    }
    format.render(store_with_retries(&deployer, change).await)
}

/// Deploys `change`, and retries while another version is on trial. Callers such as certificate renewal hooks would
/// not retry by themselves.
async fn store_with_retries(
    deployer: &SharedDeployer,
    mut change: Deployment,
) -> Result<String, DeployError> {
    let started = now();
    let requested_files = change.files.clone();
    let mut first_seen: Option<Files> = None;
    let mut has_added_entries = false;
    loop {
        // Merge what other versions have changed since the first attempt.
        let version = deployer.read(Selection::None).await?.version;
        let current = running_files(deployer, version, &requested_files).await;
        match &first_seen {
            Some(first_seen) => {
                change.files.clone_from(&requested_files);
                rebase(&mut change.files, first_seen, &current);
            }
            None => first_seen = Some(current.clone()),
        }
        change.base = Some(version);

        let with_remark =
            |reason: String| format!("{reason}\nThe new entries stay in force as runtime commands.");
        match deployer.deploy(change.clone()).await {
            Err(Conflict(_)) if since(started) < STORE_TIMEOUT => {}
            Err(Conflict(reason)) if has_added_entries => return Err(Conflict(with_remark(reason))),
            Err(Rejected(reason)) if has_added_entries => return Err(Rejected(with_remark(reason))),
            Err(Unavailable(reason)) if has_added_entries => return Err(Unavailable(with_remark(reason))),
            Err(Interrupted(reason)) if has_added_entries => return Err(Interrupted(with_remark(reason))),
            result => return result.map(|accepted| accepted.report),
        }

        // New list entries, such as bans, are urgent. While a push is on trial, add them with runtime commands. Do so
        // only once `change` has been merged with that push, or the lines that the push removes would count as new.
        let is_merged_push =
            |trial: Trial| trial.version.storage.is_none() && trial.version.number <= version;
        if !has_added_entries
            && deployer.versions().await.trial.is_some_and(is_merged_push)
            && let Some(authority) = deployer.authority()
        {
            let on_trial = deployer.content(version).await.unwrap_or_default().files;
            has_added_entries =
                interim::add_entries(deployer.node_files(), &*authority, &change, &on_trial).await;
        }
        sleep(STORE_RETRY_DELAY).await;
    }
}

/// Returns the files of `version`. For each ACL or map file in `requested_files`, returns the loaded content instead,
/// because versions include a file only after its first push or store.
async fn running_files(deployer: &SharedDeployer, version: u64, requested_files: &Files) -> Files {
    let mut files = deployer.content(version).await.unwrap_or_default().files;
    for name in requested_files.keys() {
        if let Ok(list) = deployer.node_files().request_text(Order::LoadedList(name.clone())).await {
            files.insert(name.clone(), Some(list));
        }
    }
    files
}

/// Merges concurrent changes, the difference between `first_seen` and `current`, into the lists among `files`.
fn rebase(files: &mut Files, first_seen: &Files, current: &Files) {
    for (name, content) in files {
        let Some(text) = content else { continue };
        let Some(Some(current_text)) = current.get(name) else { continue };
        if is_pem(text) {
            continue;
        }
        let initial_text = first_seen.get(name).and_then(Option::as_deref).unwrap_or_default();
        *text = Difference::between(initial_text, current_text).merge(text);
    }
}

async fn rollback(deployer: SharedDeployer, mut args: Vec<String>) -> CommandResult {
    let format = OutputFormat::take_from(&mut args);
    let version: Option<u64> = args.first().and_then(|word| word.parse().ok());
    let options = if version.is_some() { &args[1..] } else { &args[..] };
    let change = parse_options(options)?;
    format.render(deployer.rollback(version, change).await)
}

enum OutputFormat {
    Text,
    Json,
}

impl OutputFormat {
    /// Removes a final `json` from `args`, unless that word is the value of `by` or `message`.
    fn take_from(args: &mut Vec<String>) -> Self {
        let mut words = args.iter();
        let mut last_keyword = None;
        while let Some(word) = words.next() {
            last_keyword = Some(word);
            if word == "by" || word == "message" {
                words.next();
            }
        }
        if last_keyword.is_none_or(|word| word != "json") {
            return Self::Text;
        }
        args.pop();
        Self::Json
    }

    fn render(self, outcome: Result<String, DeployError>) -> CommandResult {
        match self {
            Self::Text => outcome.map_err(|error| error.to_string()),
            Self::Json => {
                let json = format!("{}\n", serde_json::json!(outcome));
                if outcome.is_ok() { Ok(json) } else { Err(json) }
            }
        }
    }
}

fn parse_options(args: &[String]) -> Result<Deployment, String> {
    let mut change = Deployment { min_up: MIN_UP, watch: WATCH, ..Deployment::default() };
    let mut words = args.iter();
    while let Some(word) = words.next() {
        let unknown = || format!("Unknown option '{word}', or its value is missing.");
        match word.as_str() {
            "force" => change.force = true,
            // `lb cluster push` has omitted files in order to stay within the size limit.
            "abridged" => change.is_abridged = true,
            option => {
                let value = words.next().ok_or_else(unknown)?;
                match option {
                    "base" => {
                        change.base =
                            Some(value.parse().map_err(|_| "'base' expects the number of a version.")?)
                    }
                    "by" => change.by.clone_from(value),
                    "message" => change.message.clone_from(value),
                    "rollback-on" => change.rollback_on = Some(value.parse()?),
                    "min-up" => {
                        change.min_up = parse_percentage(value).ok_or("'min-up' expects 0 to 100.")?
                    }
                    "watch" => {
                        change.watch = parse_watch(value).ok_or("'watch' expects 1 to 3600 seconds.")?
                    }
                    _ => return Err(unknown()),
                }
            }
        }
    }
    Ok(change)
}

fn parse_percentage(value: &str) -> Option<u8> {
    let percent: u8 = value.strip_suffix('%').unwrap_or(value).parse().ok()?;
    (percent <= 100).then_some(percent)
}

fn parse_watch(value: &str) -> Option<u64> {
    let seconds: u64 = value.strip_suffix('s').unwrap_or(value).parse().ok()?;
    WATCH_RANGE.contains(&seconds).then_some(seconds)
}

async fn files(deployer: SharedDeployer, args: Vec<String>) -> CommandResult {
    let has_digests = args == ["digests"];
    let selection = if has_digests { Selection::Digests } else { Selection::Pushed };
    let mut stored = deployer.read(selection).await.map_err(|error| error.to_string())?;

    // The response has names and digests, but no contents.
    stored.bundle.config.clear();
    if !has_digests {
        for content in stored.bundle.files.values_mut().flatten() {
            content.clear();
        }
    }

    let mut json = serde_json::to_value(&stored).map_err(|error| error.to_string())?;
    if let Ok(uploads) = deployer.read(Selection::Uploads).await {
        json["uploads"] = uploads.bundle.files.into_keys().collect();
    }
    Ok(format!("{json}\n"))
}

async fn history(deployer: SharedDeployer, args: Vec<String>) -> CommandResult {
    let result = match args.join(" ").as_str() {
        "" => deployer.history().await.map(|all| table::render(&all)),
        "json" => deployer.history().await.map(|all| format!("{}\n", serde_json::json!(all))),
        // `lb cluster rollback` requests this warning: a rollback would leave the latest store in force.
        "caveat" => {
            let Register { trial, history, .. } = deployer.versions().await;
            let note = crate::deploy::rollback::note_on_stores(&history, None, &Deployment::default());
            Ok(if trial.is_none() { note } else { String::new() })
        }
        other => {
            let number: u64 = other.parse().map_err(|_| "Expects 'json' or the number of a version.")?;
            deployer.content(number).await.map(|bundle| raw::text(&bundle.config).into_owned())
        }
    };
    result.map_err(|error| error.to_string())
}
