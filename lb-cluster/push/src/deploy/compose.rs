//! Turns a change into the next version, on the node that receives it, with or without a cluster.
//!
//! The privileged process merges the files. This module supplies it with the history, the other nodes' edits and the
//! runtime commands, and words the result for the operator.

use super::overrides::MAX_COMMANDS_SIZE;
use crate::disk::config_file::{
    Action, Composed, Inventory, NodeCommands, Refusal, Request, Situation, Upload, VersionRef,
};
use crate::disk::writer::{Failure, Order, Report};
use crate::history::{Entry, History};
use crate::merge::CONFIG;
use crate::merge::list::EntryCounts;
use crate::messages::config::Digest;
use crate::register::{Register, Trial, Version};
use crate::{Files, join_names};
use haproxy_cfg_parser::setting::RollbackLevel;
use lb_proxy::change::deploy::DeployError::{Conflict, Rejected};
use lb_proxy::change::deploy::{self, ChangeKind, DeployError, Deployment, RevisionState, RollbackOn};
use std::collections::BTreeSet;

/// The message in the history for the edits that were in force on all nodes.
const RECORDED_MESSAGE: &str = "Edited on the nodes";
/// Maximum number of files that one kind of message names.
const MAX_NAMED_FILES: usize = 20;

#[derive(Clone)]
pub(crate) enum Intent {
    Push(Upload),
    /// A configuration from the HTTP API, which comes from no checkout.
    Replace(deploy::Files),
    Store(Upload),
    /// Returns to this version, or else undoes the last one.
    RollBack(Option<u64>),
    /// Undoes the store with this number.
    Undo(u64),
}

#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) intent: Intent,
    /// Its `config` and `files` are not used.
    pub(crate) options: Deployment,
}

impl From<Deployment> for Change {
    fn from(mut options: Deployment) -> Self {
        let mut files = std::mem::take(&mut options.files);
        let intent = match options.config.take() {
            Some(config) => {
                files.insert(CONFIG.to_owned(), Some(config));
                Intent::Replace(files)
            }
            None => Intent::Store(Upload { files, ..Upload::default() }),
        };
        Self { intent, options }
    }
}

#[derive(Debug)]
pub(crate) enum ChangeError {
    /// Another change has its turn, so a later attempt may succeed.
    Busy(String),
    /// This node has no leader, which an election or the end of its start may change.
    Leaderless(String),
    Failed(DeployError),
}

impl From<DeployError> for ChangeError {
    fn from(error: DeployError) -> Self {
        Self::Failed(error)
    }
}

/// A version that is ready to be validated.
pub(crate) struct Prepared {
    /// The register, with the versions that join the history just before this one.
    pub(crate) register: Register,
    pub(crate) trial: Trial,
    pub(crate) is_unchanged: bool,
    /// The report for the operator. It names files, and quotes no content.
    pub(crate) notes: String,
}

impl Change {
    pub(crate) fn is_store(&self) -> bool {
        matches!(self.intent, Intent::Store(_))
    }

    /// Returns whether the change overwrites the configuration on the disk with another content.
    pub(crate) fn replaces_config(&self) -> bool {
        match &self.intent {
            Intent::Push(upload) => !upload.scope.installed.contains(CONFIG),
            Intent::Replace(_) | Intent::RollBack(_) => true,
            Intent::Store(_) | Intent::Undo(_) => false,
        }
    }

    fn request(&self, register: &Register) -> Result<Request, DeployError> {
        let history = &register.history;
        let action = match &self.intent {
            Intent::Push(upload) => {
                let record = upload.scope.record.map(|number| resolve_record(register, number)).transpose();
                Action::Push {
                    upload: upload.clone(),
                    record: if self.options.force { record.unwrap_or(None) } else { record? },
                }
            }
            Intent::Replace(files) => Action::Replace(files.clone()),
            Intent::Store(upload) => Action::Store(upload.clone()),
            Intent::RollBack(Some(number)) => match history.find(*number) {
                Ok(entry) if entry.revision.state == RevisionState::RolledBack => {
                    Action::Repeat(reference(history, entry))
                }
                _ => {
                    resolve_record(register, *number)?;
                    let pushes = history.pushes_after(*number).map(|push| reference(history, push));
                    Action::RollBack { pushes: pushes.collect(), is_default: false }
                }
            },
            Intent::RollBack(None) => {
                let last = history.current().filter(|entry| !entry.is_store() && entry.revision.version > 0);
                Action::RollBack {
                    pushes: Vec::from_iter(last.map(|push| reference(history, push))),
                    is_default: true,
                }
            }
            Intent::Undo(number) if *number == register.next_number() => Action::Undo(None),
            Intent::Undo(number) => match history.find(*number)? {
                store if store.is_store() && store.is_accepted() => {
                    Action::Undo(Some(reference(history, store)))
                }
                _ => {
                    return Err(Rejected(format!(
                        "Nothing was changed: version {number} is no accepted store."
                    )));
                }
            },
        };
        Ok(Request { action, force: self.options.force })
    }

    /// Returns the version to which a rollback returns.
    fn target(&self, history: &History) -> Option<u64> {
        let Intent::RollBack(number) = self.intent else { return None };
        number.or_else(|| Some(history.number_before(history.current()?.revision.version)))
    }
}

fn reference(history: &History, entry: &Entry) -> VersionRef {
    VersionRef { digest: entry.digest.clone(), previous: history.digest_before(entry) }
}

/// Returns the document of the last push up to version `number`, or `None` for version 0.
fn resolve_record(register: &Register, number: u64) -> Result<Option<Digest>, DeployError> {
    match register.history.last_push_up_to(number) {
        Some(push) if number < register.next_number() => {
            Ok((push.revision.version > 0).then(|| push.digest.clone()))
        }
        None if number == 0 && register.kept.is_none() => Ok(None),
        _ => Err(Rejected(format!("Nothing was changed: the history has no version {number}.")).with_advice(
            "See 'lb cluster history'. For a push, name the last version that your copy contains with --base.",
        )),
    }
}

impl Files {
    /// Gives `change` the running version's `rollback-on` or the default, unless it has a level of its own or `min-up 0`.
    /// The pushed file's setting does not count, so that a mistake cannot disable its own rollback.
    fn apply_default_level(&self, change: &mut Deployment) {
        if change.rollback_on.is_some() || change.min_up == 0 {
            return;
        }
        let configured = self.running_plan().and_then(|plan| plan.config.rollback_on());
        change.rollback_on = Some(match configured.unwrap_or(RollbackLevel::Lockout) {
            RollbackLevel::None => RollbackOn::None,
            RollbackLevel::Failures => RollbackOn::Failures,
            RollbackLevel::Lockout => RollbackOn::Lockout,
            RollbackLevel::Denials => RollbackOn::Denials,
        });
    }

    /// Returns whether `change` repeats the push that is on trial.
    pub(crate) async fn repeats(&self, change: &Change, register: &Register, running: &Trial) -> bool {
        let Ok(request) = change.request(register) else { return false };
        let report = self.call_with_contents(Order::IsPushOf(running.version.digest.clone(), request)).await;
        matches!(report, Ok(Report::Flag(true)))
    }

    /// Merges `change` into the accepted version of `register`. `me` is this node's name, or empty without a cluster.
    /// `edited_tls_files` are the runtime names of those that commands have replaced.
    pub(crate) async fn prepare(
        &self,
        change: &Change,
        mut register: Register,
        me: &str,
        edited_tls_files: &BTreeSet<String>,
    ) -> Result<Prepared, DeployError> {
        let request = change.request(&register)?;
        let situation = self.situation(&register, edited_tls_files).await?;
        let composed = match self.request_version(request, situation).await? {
            Report::Composed(composed) => *composed,
            Report::Refused(refusal) => return Err(self.explain(refusal, change, &register)),
            _ => return Err(Failure::unexpected_response().into_unavailable()),
        };
        if !change.options.force {
            self.require_valid_tls_files(&composed.tls_writes, &change.intent).await?;
        }

        let restores = change.target(&register.history);
        let notes = undone_versions(change, &register.history, restores) + &describe(&composed, change);
        if let Some(digest) = composed.original {
            register =
                register.with_original(&Version { digest, asked: me.to_owned(), ..Version::default() });
        }
        if let Some((digest, files)) = composed.recorded {
            let edits_of = Some(register.accepted_number());
            let mut recorded = Version { digest, edits_of, ..Version::new(register.next_number(), me, true) };
            recorded.summarise(ChangeKind::Store, RECORDED_MESSAGE, &files);
            register = register.with_accepted(recorded);
        }

        let kind = match change.intent {
            Intent::Push(_) | Intent::Replace(_) => ChangeKind::Push,
            Intent::Store(_) => ChangeKind::Store,
            Intent::RollBack(_) | Intent::Undo(_) => ChangeKind::Rollback,
        };
        let is_store = matches!(change.intent, Intent::Store(_) | Intent::Undo(_));
        let mut version = Version {
            digest: composed.digest,
            length: composed.length,
            // A store wins the conflicts in its own files anyway, and must touch no others.
            force: change.options.force && !change.is_store(),
            ..Version::new(register.next_number(), me, is_store)
        };
        // A store's content may have been recorded just before it, or may only end commands.
        let files =
            BTreeSet::from_iter(composed.changed.into_iter().map(|(name, _)| name).chain(composed.stored));
        version.summarise(kind, &change.options.message, &Vec::from_iter(files));

        let mut options = change.options.clone();
        self.apply_default_level(&mut options);
        Ok(Prepared {
            register,
            trial: Trial::new(version, &options, restores),
            is_unchanged: composed.is_unchanged,
            notes,
        })
    }

    /// Has the privileged process build the version. If no reachable node has the one that a checkout has
    /// recorded, a forced push continues without it.
    async fn request_version(
        &self,
        mut request: Request,
        situation: Situation,
    ) -> Result<Report, DeployError> {
        let order = Order::Compose(request.clone(), situation.clone());
        let failure = match self.call_with_contents(order).await {
            Ok(report) => return Ok(report),
            Err(failure) => failure,
        };
        let has_record = matches!(request.action, Action::Push { record: Some(Some(_)), .. });
        if !failure.is_missing || !has_record {
            return Err(failure.into_rejection());
        }
        if !request.force {
            return Err(failure.into_rejection().with_advice(
                "Start any node that is down. If no node has your last push any more, compare your copy with a \
                 node's files, and use --force.",
            ));
        }

        if let Action::Push { record, .. } = &mut request.action {
            *record = None;
        }
        self.call_with_contents(Order::Compose(request, situation)).await.map_err(Failure::into_rejection)
    }

    async fn situation(
        &self,
        register: &Register,
        edited_tls_files: &BTreeSet<String>,
    ) -> Result<Situation, DeployError> {
        let inventory = self.inventory().await?;
        let peers = self.edits_of_peers().await;
        let accepted = register.kept.as_ref().filter(|version| version.number > 0);
        Ok(Situation {
            accepted_number: register.accepted_number(),
            accepted: accepted.map(|version| version.digest.clone()),
            next_number: register.next_number(),
            peers,
            commands: self.node_commands(&inventory, edited_tls_files, MAX_COMMANDS_SIZE),
        })
    }

    /// Returns the commands that are in force on this node. Those of lists are limited to `max_size` bytes.
    pub(super) fn node_commands(
        &self,
        inventory: &Inventory,
        edited_tls_files: &BTreeSet<String>,
        max_size: usize,
    ) -> NodeCommands {
        NodeCommands {
            lists: self.live_commands(&inventory.lists, max_size),
            tls_files: self.tls_commands(&inventory.tls_files, edited_tls_files),
        }
    }

    fn explain(&self, refusal: Refusal, change: &Change, register: &Register) -> DeployError {
        let history = &register.history;
        let in_version = |name: &String, kind: Option<ChangeKind>| match history.last_change_of(name, kind) {
            Some(revision) if revision.by.is_empty() => {
                format!("{name}: changed in version {}", revision.version)
            }
            Some(revision) => format!("{name}: changed in version {} by {}", revision.version, revision.by),
            None => format!("{name}: changed in an earlier version"),
        };
        match refusal {
            Refusal::Conflict { versioned, edited } => {
                let place = if self.node_name().is_some() { "all nodes" } else { "this node" };
                let versioned = versioned.iter().map(|name| in_version(name, None));
                let lines = versioned.chain(edited.iter().map(|name| format!("{name}: edited on {place}")));
                if !matches!(change.intent, Intent::RollBack(_) | Intent::Undo(_)) {
                    return conflict_error(lines);
                }
                conflict("the rollback would also undo later changes", lines).with_advice(
                    "Push the configuration that you want instead; 'lb cluster history VERSION' prints it. To discard \
                     those changes, use --force.",
                )
            }
            Refusal::Stale(names) => {
                let lines = names.iter().map(|name| in_version(name, Some(ChangeKind::Push)));
                conflict("your copy lacks another push", lines).with_advice(
                    "Update your copy, and push again. 'lb cluster history VERSION' prints a configuration. To undo that \
                     push instead, use --force.",
                )
            }
            Refusal::Unseen(names) => {
                let reason = "this first push would remove entries or certificates that your copy lacks";
                conflict(reason, names.into_iter()).with_advice(
                    "Copy these files from a node, and push before you edit them. To replace them instead, use --force.",
                )
            }
            Refusal::Superseded(names) => {
                let reason = "your git commit is older than the last one pushed, and differs in these files";
                conflict(reason, names.into_iter())
                    .with_advice("Push a newer commit. To return to this one instead, use --force.")
            }
            Refusal::Forgotten(names) => {
                conflict("the history no longer has the version from which you copied these files", names.into_iter())
                    .with_advice(
                        "Copy the node's directory again, including .lb, and repeat your edits. To compare them with the \
                         last push instead, use --force.",
                    )
            }
            Refusal::LastIsStore { is_recorded } => {
                let number = if is_recorded { register.next_number() } else { register.accepted_number() };
                if number == 0 {
                    return Rejected("Nothing was changed. The history has no earlier version.".to_owned());
                }
                let mut text = format!("Nothing was changed: the last version, {number}, is a store.");
                if is_recorded {
                    text += " It records the edits that are in force on every node.";
                }
                let mut advice = format!("To undo it, run 'lb cluster rollback --only {number}'.");
                if let Some(push) = history.last_push_up_to(number).filter(|push| push.revision.version > 0) {
                    let target = history.number_before(push.revision.version);
                    advice += &format!("\nTo undo the last push, run 'lb cluster rollback {target}'.");
                }
                Conflict(text).with_advice(advice)
            }
            Refusal::NothingToUndo => match change.intent {
                Intent::Undo(number) => Conflict(format!("Nothing was changed: the history has no version {number}.")),
                _ => {
                    let target = change.target(history).unwrap_or_default();
                    Conflict(format!("Nothing was changed: no push has followed version {target}."))
                        .with_advice("To undo a store, run 'lb cluster rollback --only VERSION'.")
                }
            },
        }
    }
}

/// Returns the error for files that others have changed too. Each of the `lines` names a file, and who has changed it.
pub(crate) fn conflict_error(lines: impl Iterator<Item = String>) -> DeployError {
    conflict("others have changed the same files", lines).with_advice(
        "Copy their changes into your files, or undo them; see 'lb cluster history'. To overwrite them instead, use --force.",
    )
}

fn conflict(reason: &str, files: impl Iterator<Item = String>) -> DeployError {
    Conflict(format!("Nothing was changed, because {reason}:\n  {}", abbreviated(files).join("\n  ")))
}

/// Returns a line for each of the first `items`, and one that counts the rest.
fn abbreviated(items: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = Vec::from_iter(items);
    if lines.len() > MAX_NAMED_FILES {
        let rest = lines.split_off(MAX_NAMED_FILES).len();
        lines.push(format!("... and {rest} more."));
    }
    lines
}

fn undone_versions(change: &Change, history: &History, restores: Option<u64>) -> String {
    let mut numbers = Vec::new();
    if let Intent::Undo(number) = change.intent {
        numbers.push(number.to_string());
    } else if let Some(target) = restores
        && history.find(target).is_ok_and(Entry::is_accepted)
    {
        numbers.extend(history.pushes_after(target).map(|push| push.revision.version.to_string()));
    }
    match numbers.len() {
        0 => String::new(),
        1 => format!("It undoes version {}.\n", join_names(&numbers)),
        _ => format!("It undoes versions {}.\n", join_names(&numbers)),
    }
}

fn describe(composed: &Composed, change: &Change) -> String {
    let counts = composed.changed.iter().filter_map(|(name, counts)| {
        let EntryCounts { added, removed, changed } = (*counts)?;
        let entries = if added == 1 { "entry" } else { "entries" };
        Some(format!("{name}: {added} {entries} added, {removed} removed, {changed} changed."))
    });
    let merged = composed
        .merged
        .iter()
        .map(|name| format!("Note: {name} differs from your copy, because others have changed it too."));
    let overwritten = composed
        .overwritten
        .iter()
        .map(|name| format!("Note: --force overwrites others' changes to {name}."));
    let mut lines = [abbreviated(counts), abbreviated(merged), abbreviated(overwritten)].concat();
    if matches!(change.intent, Intent::Push(_)) {
        lines.extend(abbreviated(composed.deleted.iter().map(|name| format!("The push deletes {name}."))));
    }
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}
