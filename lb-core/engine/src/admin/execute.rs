//! Executes the [`Change`]s that a socket, the statistics page or the HTTP API requests.
//!
//! All changes of a request are authorised and validated before any is applied, and then audited together.
//!
//! The [`Authority`] applies them to the active configuration. In a cluster, it first commits a *shared* change, such
//! as a server's weight, to the Raft log. TLS edits are applied on this node, and the resulting files are then sent to
//! the other nodes.

pub mod audit;
mod guard;
mod role;
mod table;

pub(crate) use guard::ApiAccessInputs;
pub use role::Role;
pub use table::{TableValue, set_table_entry};

use super::Context;
use super::confirm::{Route, Unconfirmed, confirm};
use super::deletion::{check_is_idle, check_name_is_free};
use audit::{Origin, Record};
use lb_proxy::change::{
    ActivePlan, Authority, CANNOT_BE_UNDONE, COMMIT_TIMEOUT, CheckChange, CommitError, Request, find_list,
    purge,
};
use lb_proxy::model::plan::Plan;
use lb_wire::change::tls::{Edit, Kind};
use lb_wire::change::{Change, PatternEdit, Requester, VERSION_CONFLICT};
use std::time::Instant;

/// The remedy for a change that cannot be replicated.
const LOCAL_HINT: &str = "Prefix a command with '@local' to change this node only.";

/// The options for which lb 0.8 rejects an `add server` command.
const NEWER_SERVER_OPTIONS: [&str; 3] = ["http-hardening", "no-pha", "renegotiate"];

/// Who requests changes, and for which nodes.
pub struct Actor<'a> {
    /// The socket or user, for the audit on other nodes.
    pub by: &'a Requester,
    /// The request, for the audit on this node.
    pub origin: Origin<'a>,
    /// The requester's role. A socket or statistics page counts as an admin, because its own `level` or `stats admin`
    /// check has already passed.
    pub role: Role,
    /// Whether the changes are for this node only.
    pub is_local: bool,
}

/// When changes are in force.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    FromNow,
    /// From now until this time, in milliseconds since the Unix epoch.
    Until(u64),
    /// The changes are deletions, which each node completes once its connections have ended.
    WhenIdle,
}

impl Timing {
    fn ends_at(self) -> Option<u64> {
        match self {
            Self::Until(time) => Some(time),
            Self::FromNow | Self::WhenIdle => None,
        }
    }
}

/// Why changes have failed. The text is the runtime API's.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The actor's role is lower than this one. Nothing was changed.
    #[error("This needs the role '{}'.", .0.name())]
    NeedsRole(Role),
    /// The entries are reserved for admins. Nothing was changed.
    #[error("Inline patterns, and the lists and tables that guard the API, need the role 'admin'.")]
    Reserved,
    /// A change has failed validation. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// Another client has prepared this version of a list first. Nothing was changed.
    #[error("{VERSION_CONFLICT}")]
    VersionTaken,
    /// Another client or a reload has made a change invalid after its validation. Other changes of the request stay applied.
    #[error("{0}")]
    Overtaken(String),
    /// The cluster has not confirmed the changes, and it is safe to repeat them. Some may have been applied, if the
    /// cluster could not commit them atomically.
    #[error("{0}")]
    Unavailable(String),
}

impl From<CommitError> for AdminError {
    fn from(error: CommitError) -> Self {
        match error {
            CommitError::Refused(text) | CommitError::Failed(text) => Self::Invalid(text),
            CommitError::NotCommitted(_) => Self::Unavailable(format!("{error} {LOCAL_HINT}")),
            CommitError::Unknown(_) | CommitError::NotYetApplied => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<Unconfirmed> for AdminError {
    fn from(error: Unconfirmed) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Applies `changes` in order, once this node has caught up with the cluster. Returns once every serving node has them.
///
/// # Errors
/// See [`AdminError`].
pub async fn execute(context: &Context, actor: &Actor<'_>, changes: Vec<Change>) -> Result<(), AdminError> {
    execute_on(&context.active_plan, &*context.authority, actor, changes).await
}

/// Like [`execute`], for the commands of extensions, which have no [`Context`].
///
/// # Errors
/// See [`AdminError`].
pub async fn execute_on(
    active_plan: &ActivePlan,
    authority: &dyn Authority,
    actor: &Actor<'_>,
    changes: Vec<Change>,
) -> Result<(), AdminError> {
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    let catch_up_error = if actor.is_local { None } else { authority.catch_up(deadline).await.err() };
    execute_until(
        active_plan,
        authority,
        actor,
        changes,
        Timing::FromNow,
        catch_up_error.as_deref(),
        deadline,
    )
    .await
}

/// Like [`execute`], for a caller that has already tried to catch up with the cluster's log. If that failed with
/// `catch_up_error`, shared changes are refused.
pub(super) async fn execute_until(
    active_plan: &ActivePlan,
    authority: &dyn Authority,
    actor: &Actor<'_>,
    changes: Vec<Change>,
    timing: Timing,
    catch_up_error: Option<&str>,
    deadline: Instant,
) -> Result<(), AdminError> {
    let plan = active_plan.plan();
    let is_shared = !actor.is_local && authority.is_shared();
    validate(&plan, actor.role, &changes)?;
    if is_shared && authority.has_older_member() {
        check_known_to_older_members(&changes, timing).map_err(AdminError::Invalid)?;
    }
    if authority.is_shared() {
        let is_replicated = is_shared && !authority.has_older_member();
        active_plan
            .owner(|owner| purge::check_cancellable(owner, &plan, &changes, is_replicated))
            .map_err(AdminError::Invalid)?;
    }
    if timing.ends_at().is_some() && (changes.len() != 1 || !changes.iter().all(Change::is_shared)) {
        return Err(AdminError::Invalid(CANNOT_BE_UNDONE.to_owned()));
    }
    let route = if is_shared { route_of(&changes) } else { None };
    if route.is_some()
        && let Some(reason) = catch_up_error
    {
        return Err(CommitError::NotCommitted(reason.to_owned()).into());
    }
    if is_shared && timing != Timing::WhenIdle {
        for change in &changes {
            check_is_idle(active_plan, authority, change).await.map_err(AdminError::Invalid)?;
            check_name_is_free(active_plan, authority, change).await.map_err(AdminError::Invalid)?;
        }
    }

    let has_stored_tls_file = changes.iter().any(|change| {
        matches!(change, Change::Tls(Edit::Commit(kind, _) | Edit::Delete(kind, _)) if *kind != Kind::Certificate)
    });
    let record = Record::new(&plan, actor, &changes);
    let mut batch = Batch {
        active_plan,
        authority,
        actor,
        is_shared,
        timing,
        deadline,
        undo: Vec::new(),
        has_irreversible_change: false,
    };
    let result = batch.apply_all(changes).await;
    if let Some(record) = record
        && (result.is_ok() || batch.has_irreversible_change)
    {
        record.write(&plan);
    }
    result?;
    if is_shared && has_stored_tls_file {
        // An empty request returns once the files that `spread` has queued are committed.
        batch.commit(&[]).await?;
        confirm(authority, Route::RaftLog).await?;
    }

    if let Some(route) = route {
        confirm(authority, route).await?;
    }
    Ok(())
}

/// Checks that a node of lb 0.8 would carry out `changes` as this one does.
fn check_known_to_older_members(changes: &[Change], timing: Timing) -> Result<(), String> {
    if timing == Timing::WhenIdle {
        return Err("Nothing was changed: 'purge' needs all nodes to be upgraded. Use 'del' instead.".into());
    }
    for change in changes {
        if let Change::AddServer { words, .. } = change
            && let Some(option) = words.iter().find(|word| NEWER_SERVER_OPTIONS.contains(&word.as_str()))
        {
            return Err(format!("Nothing was changed: '{option}' needs all nodes to be upgraded."));
        }
    }
    Ok(())
}

/// Returns how `changes` reach the other nodes, or `None` if they stay on this one.
fn route_of(changes: &[Change]) -> Option<Route> {
    if changes.iter().any(Change::is_shared) {
        return Some(Route::RaftLog);
    }
    changes.iter().any(|change| matches!(change, Change::Tls(_))).then_some(Route::Memory)
}

fn validate(plan: &Plan, role: Role, changes: &[Change]) -> Result<(), AdminError> {
    for change in changes {
        role.check_change(plan, change)?;
    }

    let mut added_server = None;
    for change in changes {
        // A change to the server that this request has just added cannot be validated yet, because `plan` lacks it.
        if added_server.is_none() || change.server() != added_server {
            change.admit(plan).map_err(AdminError::Invalid)?;
        }
        if let Change::AddServer { backend, server, .. } = change {
            added_server = Some((backend.as_str(), server.as_str()));
        }
    }
    Ok(())
}

/// The progress of one request's validated changes.
struct Batch<'a> {
    active_plan: &'a ActivePlan,
    authority: &'a dyn Authority,
    actor: &'a Actor<'a>,
    /// Whether shared changes go through the Raft log: this node is in a cluster, and the request is not local.
    is_shared: bool,
    timing: Timing,
    /// The deadline for the next commit.
    deadline: Instant,
    /// The edits that undo the TLS edits so far. A TLS transaction can fail halfway, because each step can be validated
    /// only after the previous one.
    undo: Vec<Edit>,
    /// Whether a change that cannot be undone has been applied.
    has_irreversible_change: bool,
}

impl Batch<'_> {
    async fn apply_all(&mut self, changes: Vec<Change>) -> Result<(), AdminError> {
        if self.is_shared && needs_single_commit(&changes) {
            return match self.commit(&changes).await {
                Err(CommitError::Failed(reason)) => {
                    self.has_irreversible_change = true;
                    Err(AdminError::Overtaken(reason))
                }
                result => Ok(result?),
            };
        }
        self.apply_each(changes).await
    }

    async fn commit(&self, changes: &[Change]) -> Result<(), CommitError> {
        let request = Request {
            changes,
            ends_at: self.timing.ends_at(),
            is_purge: self.timing == Timing::WhenIdle,
            by: self.actor.by,
            deadline: self.deadline,
        };
        self.authority.commit(self.active_plan, request).await
    }

    async fn apply_each(&mut self, changes: Vec<Change>) -> Result<(), AdminError> {
        for change in changes {
            let reverse = undo_edit(&change);
            let prepared = match change.as_patterns() {
                Some((list, PatternEdit::Prepare { version })) => Some((list.to_owned(), *version)),
                _ => None,
            };

            if let Err(error) = self.apply(change).await {
                self.roll_back();
                return Err(match error {
                    AdminError::Invalid(reason) if self.has_irreversible_change => {
                        AdminError::Overtaken(reason)
                    }
                    AdminError::Invalid(_) if self.is_version_taken(prepared.as_ref()) => {
                        AdminError::VersionTaken
                    }
                    error => error,
                });
            }

            match reverse {
                Some(edit) => self.undo.push(edit),
                None => self.has_irreversible_change = true,
            }
            self.deadline = Instant::now() + COMMIT_TIMEOUT;
        }
        Ok(())
    }

    async fn apply(&self, change: Change) -> Result<(), AdminError> {
        let Self { authority, active_plan, .. } = *self;
        let is_for_one_of_many = authority.is_shared() && !self.is_shared;
        if change.is_shared() && !is_for_one_of_many {
            return Ok(self.commit(&[change]).await?);
        }
        if self.is_shared
            && let Change::Tls(Edit::Set(kind, _, content, _)) = &change
        {
            authority.reserve(*kind, content.0.len()).map_err(AdminError::Invalid)?;
        }

        // Dry-run a TLS edit first. A socket's command has already done so, to obtain the text of its reply.
        if let Change::Tls(edit) = &change
            && !matches!(self.actor.origin, Origin::Command { .. })
        {
            active_plan.plan().store.edit(edit, false).map_err(AdminError::Invalid)?;
        }
        self.apply_locally(&change)
    }

    fn apply_locally(&self, change: &Change) -> Result<(), AdminError> {
        let Self { authority, active_plan, .. } = *self;
        authority.apply_locally(active_plan, change).map_err(AdminError::Invalid)?;

        // Pass the changed TLS files to the authority for replication, unless the request is limited to this node.
        if let Change::Tls(edit) = change
            && (!authority.is_shared() || self.is_shared)
        {
            active_plan.with(|plan| authority.spread(active_plan, plan, plan.store.copies(edit)));
        }
        Ok(())
    }

    fn roll_back(&mut self) {
        while let Some(edit) = self.undo.pop() {
            // This fails only if the transaction or the empty file is gone already.
            _ = self.apply_locally(&Change::Tls(edit));
        }
    }

    /// Returns whether the version in `prepared`, a list's name and a version number, has already been allocated.
    fn is_version_taken(&self, prepared: Option<&(String, u32)>) -> bool {
        let Some((list, version)) = prepared else { return false };
        let plan = self.active_plan.plan();
        find_list(&plan, list).is_ok_and(|list| *version <= list.versions().next())
    }
}

/// Returns whether a cluster should commit `changes` as one log entry.
///
/// Requests that replace a list through `prepare` and `commit` are excluded. They are atomic already, and their
/// `commit` must not be sent before the new entries have been parsed successfully, which happens when they are added.
fn needs_single_commit(changes: &[Change]) -> bool {
    let is_versioning = |change: &Change| {
        matches!(change.as_patterns(), Some((_, PatternEdit::Prepare { .. } | PatternEdit::Commit { .. })))
    };
    changes.len() > 1 && changes.iter().all(Change::is_shared) && !changes.iter().any(is_versioning)
}

/// Returns the edit that undoes a preparatory step of a TLS transaction.
fn undo_edit(change: &Change) -> Option<Edit> {
    match change {
        Change::Tls(Edit::New(kind, name)) => Some(Edit::Delete(*kind, name.clone())),
        Change::Tls(Edit::Set(kind, name, ..)) => Some(Edit::Abort(*kind, name.clone())),
        _ => None,
    }
}
