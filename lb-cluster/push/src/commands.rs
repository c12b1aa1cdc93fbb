//! The runtime API commands behind `lb cluster push`, `history` and `rollback`, with or without a cluster.
//!
//! A *push* replaces the configuration and its files, and runs on *trial* until it is accepted or rolled back. A
//! *store* (`lb cluster store`) replaces only single files, such as a certificate or a list of banned addresses.

mod table;

use super::{MIN_UP, STORE_WATCH, Scope, Store, WATCH};
use crate::deploy::compose::{Change, Intent};
use crate::disk::config_file::{Inventory, Upload};
use crate::merge::CONFIG;
use haproxy_cfg_parser::model::Level;
use haproxy_cfg_parser::raw;
use lb_engine::admin::management;
use lb_engine::extension::{Command, CommandResult};
use lb_proxy::change::deploy::DeployError::Unavailable;
use lb_proxy::change::deploy::{
    Accepted, Bundle, ConfigStore, DataFile, DeployError, Deployment, Selection, Stored,
};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Valid range of the `watch SECONDS` argument.
const WATCH_RANGE: RangeInclusive<u64> = 1..=3600;

/// The response to `show cluster files`.
#[derive(Serialize, Deserialize)]
pub struct NodeDescription {
    /// Its bundle has no contents. With `digests`, it has those of [`Selection::Digests`].
    #[serde(flatten)]
    pub node: Stored,
    pub inventory: Inventory,
}

/// The JSON form of a change's outcome.
#[derive(Serialize, Deserialize)]
pub struct Outcome {
    /// The version that runs. `None` after a rollback.
    pub version: Option<u64>,
    pub report: String,
}

impl From<Accepted> for Outcome {
    fn from(accepted: Accepted) -> Self {
        Self { version: Some(accepted.version), report: accepted.report }
    }
}

/// Returns the commands of a cluster node or a single process.
pub fn all(deployer: Store) -> Vec<Command> {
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
            "cluster config rollback [[only] <version>] [<options of a push>]",
            "end the running trial, return to an earlier version, or undo one store",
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

async fn push(store: Store, mut args: Vec<String>) -> CommandResult {
    // Only a payload can be empty or contain a newline.
    let text = args.pop().filter(|text| text.is_empty() || text.contains('\n')).ok_or(
        "Expects the file as a payload: end the command with '<<EOF' and the file with an 'EOF' line.",
    )?;
    let (mut scope, Bundle { config, mut files }) = Scope::decode(&raw::bytes(&text))?;
    files.insert(CONFIG.to_owned(), Some(config));
    let format = OutputFormat::take_from(&mut args);
    let is_dry_run = args.first().is_some_and(|word| word == "dry-run");
    let mut options = parse_options(if is_dry_run { &args[1..] } else { &args[..] })?;
    scope.record = options.base.take().or(scope.record);

    let sent_files = Vec::from_iter(files.values().flatten().map(|content| DataFile::of(content).hash));
    let change = Change { intent: Intent::Push(Upload { files, scope }), options };
    if is_dry_run {
        return dry_run(&store, change, &sent_files).await.map_err(|error| error.to_string());
    }
    format.render(store.submit(change).await.map(Outcome::from))
}

/// Describes what `change` would do, without applying it. `sent_files` are the hashes of the contents that it has.
async fn dry_run(store: &Store, change: Change, sent_files: &[u64]) -> Result<String, DeployError> {
    let task = serde_json::json!({ "diff": { "sent_files": sent_files } });
    let json = store.run_rehearsal(&task.to_string(), Some(change)).await?;
    let report: serde_json::Value =
        serde_json::from_slice(&json).map_err(|error| Unavailable(error.to_string()))?;
    Ok(report["text"].as_str().unwrap_or_default().into())
}

async fn store_files(store: Store, mut args: Vec<String>) -> CommandResult {
    let (scope, Bundle { files, .. }) = Scope::decode(args.pop().unwrap_or_default().as_bytes())?;
    if files.is_empty() && scope.installed.is_empty() || scope.installed.contains(CONFIG) {
        return Err("Expects the payload that 'lb cluster store' sends.".to_owned());
    }

    let format = OutputFormat::take_from(&mut args);
    // These defaults come first, so that the arguments override them.
    let defaults = ["watch", &STORE_WATCH.to_string(), "min-up", "0"].map(String::from);
    let options = parse_options(&[&defaults[..], &args].concat())?;
    if options.base.is_some() {
        return Err("'base' does not apply to storing a file.".to_owned());
    }
    let change = Change { intent: Intent::Store(Upload { files, scope }), options };
    format.render(store.submit(change).await.map(Outcome::from))
}

async fn rollback(store: Store, mut args: Vec<String>) -> CommandResult {
    let format = OutputFormat::take_from(&mut args);
    if let [only, number, options @ ..] = &args[..]
        && only == "only"
    {
        let number = number.parse().map_err(|_| "'only' expects the number of a version.")?;
        let change = Change { intent: Intent::Undo(number), options: parse_options(options)? };
        return format.render(store.submit(change).await.map(Outcome::from));
    }

    let version: Option<u64> = args.first().and_then(|word| word.parse().ok());
    let options = parse_options(if version.is_some() { &args[1..] } else { &args[..] })?;
    format.render(store.rollback(version, options).await.map(|report| Outcome { version: None, report }))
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

    fn render(self, outcome: Result<Outcome, DeployError>) -> CommandResult {
        match self {
            Self::Text => outcome.map(|outcome| outcome.report).map_err(|error| error.to_string()),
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

async fn files(store: Store, args: Vec<String>) -> CommandResult {
    let selection = if args == ["digests"] { Selection::Digests } else { Selection::None };
    let mut node = store.read(selection).await.map_err(|error| error.to_string())?;
    node.bundle.config.clear();
    let inventory = store.0.inventory().await.map_err(|error| error.to_string())?;
    let json =
        serde_json::to_string(&NodeDescription { node, inventory }).map_err(|error| error.to_string())?;
    Ok(json + "\n")
}

async fn history(deployer: Store, args: Vec<String>) -> CommandResult {
    let result = match args.join(" ").as_str() {
        "" => deployer.history().await.map(|all| table::render(&all)),
        "json" => deployer.history().await.map(|all| format!("{}\n", serde_json::json!(all))),
        other => {
            let number: u64 = other.parse().map_err(|_| "Expects 'json' or the number of a version.")?;
            deployer.content(number).await.map(|bundle| raw::text(&bundle.config).into_owned())
        }
    };
    result.map_err(|error| error.to_string())
}
