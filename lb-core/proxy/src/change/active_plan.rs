//! The running plan, together with the owner of its overrides.

use super::timers::{check_temporary, import_timer};
use super::{Applied, ApplyChange, CheckChange, find_list, purge, without_ids};
use crate::model::module::EngineStates;
use crate::model::plan::{Plan, keeps_changes};
use crate::model::written;
use arc_swap::ArcSwap;
use lb_overrides::{Command, Key, Member, Owner, Site, Value, Version};
use lb_wire::change::{Change, FrontendState, PatternEdit};
use lb_wire::thread::Progress;
use parking_lot::Mutex;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::watch;

/// The ID of a single machine in its own table.
const ALONE: Member = 0;

/// Holds the running compiled configuration, and prevents runtime API changes during a reload.
///
/// No change is lost: it either completes before the reload copies the runtime state, or it is applied to the
/// new configuration.
#[derive(Debug)]
pub struct ActivePlan {
    plan: Arc<ArcSwap<Plan>>,
    /// Held while the running configuration is being modified or replaced. It is taken before `owner`.
    write_lock: Mutex<()>,
    /// The values of [`Self::engine_state`], one per type.
    engine_states: Arc<EngineStates>,
    owner: Mutex<Owner>,
    /// Identifies this process in the versions of what its rules write. It is never 0.
    origin: u64,
    /// The last entry of the Raft log that the owner has, for those versions.
    log_index: AtomicU64,
    has_unsent_writes: AtomicBool,
    has_lost_marks: AtomicBool,
    /// The owner's [`Owner::queue_revision`].
    queue_revision: watch::Sender<u64>,
    list_commands: watch::Sender<()>,
}

impl ActivePlan {
    /// Wraps the shared pointer to the active plan (the compiled configuration).
    pub fn new(plan: Arc<ArcSwap<Plan>>) -> Self {
        Self {
            plan,
            write_lock: Mutex::new(()),
            engine_states: Arc::default(),
            owner: Mutex::new(Owner::new(ALONE)),
            origin: fastrand::u64(1..),
            log_index: AtomicU64::new(0),
            has_unsent_writes: AtomicBool::new(false),
            has_lost_marks: AtomicBool::new(false),
            queue_revision: watch::Sender::new(0),
            list_commands: watch::Sender::new(()),
        }
    }

    /// Returns the engine's only value of type `T`, which is created on first use and survives reloads.
    /// This takes a lock, so it is not for the request path.
    pub fn engine_state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        self.engine_states.get()
    }

    /// Returns all values of [`Self::engine_state`], for the background tasks of modules.
    pub fn engine_states(&self) -> Arc<EngineStates> {
        Arc::clone(&self.engine_states)
    }

    /// Returns the running configuration, for reading.
    pub fn plan(&self) -> Arc<Plan> {
        self.plan.load_full()
    }

    /// Runs `change` on the active plan (the compiled configuration), blocking reloads until it returns.
    pub fn with<T>(&self, change: impl FnOnce(&Plan) -> T) -> T {
        let _guard = Progress::wait_for(|| self.write_lock.lock());
        let plan = self.plan.load();
        plan.tuning.install();
        change(&plan)
    }

    /// Like [`Self::with`], together with the owner of the overrides, which has what rules have written so far.
    pub fn with_owner<T>(&self, work: impl FnOnce(&mut Owner, &Plan) -> T) -> T {
        self.with(|plan| {
            self.owner(|owner| {
                self.collect_marks(owner, plan);
                work(owner, plan)
            })
        })
    }

    /// Calls `work` with the owner of the overrides. A caller that passes a plan to it must have locked that plan.
    pub fn owner<T>(&self, work: impl FnOnce(&mut Owner) -> T) -> T {
        let mut owner = Progress::wait_for(|| self.owner.lock());
        let result = work(&mut owner);
        let has_unsent = owner.has_unsent();
        if !self.has_unsent_writes.swap(has_unsent, SeqCst) && has_unsent {
            written::wake();
        }
        self.queue_revision
            .send_if_modified(|known| std::mem::replace(known, owner.queue_revision()) != *known);
        result
    }

    /// Replaces the running configuration with `plan` and returns the old one. First calls
    /// `inherit_state(old, new)`, which must copy the runtime state to the new configuration.
    pub fn replace(&self, plan: &Arc<Plan>, inherit_state: impl FnOnce(&Plan, &Plan)) -> Arc<Plan> {
        let _guard = self.write_lock.lock();
        let previous = self.plan.load();
        self.owner(|owner| {
            self.collect_marks(owner, &previous);
            owner.observe_all(&**previous);
        });
        plan.tuning.install();
        inherit_state(&previous, plan);
        self.plan.swap(Arc::clone(plan))
    }

    /// Gives the owner the values that rules, scripts, agents and DNS have marked.
    fn collect_marks(&self, owner: &mut Owner, plan: &Plan) {
        if !written::has_marks() {
            return;
        }

        let marks = written::take();
        self.has_lost_marks.fetch_or(marks.has_overflowed(), Relaxed);
        let version = self.write_version();
        for (mut key, is_created) in marks.into_keys() {
            let mut is_ordered = false;
            if let Key::Entry { list: name, .. } = &mut key
                && let Ok(list) = super::find_list(plan, name)
            {
                plan.key_name(list).clone_into(name);
                is_ordered = list.is_ordered();
            }
            let value = match plan.read(&key) {
                // Keeping a map in order is costly, and rules may write to it for each request.
                Some(Value::Entries { values, .. }) if !is_ordered => {
                    Value::Entry(values.into_iter().next().flatten())
                }
                Some(value) => value,
                None => continue,
            };
            owner.record_write(plan, key, value, is_created, version);
        }
    }

    /// Returns the version for this process's in-memory writes. Its stamp is 0 until the write is recorded.
    pub fn write_version(&self) -> Version {
        Version { stamp: 0, log_index: self.log_index.load(Relaxed), origin: self.origin }
    }

    /// Sets the last entry of the Raft log that the owner has.
    pub fn set_log_index(&self, index: u64) {
        self.log_index.store(index, Relaxed);
    }

    /// Returns whether rules may have written something that the other nodes lack. Takes no lock.
    pub fn has_unsent_writes(&self) -> bool {
        written::has_marks() || self.has_unsent_writes.load(SeqCst)
    }

    /// Returns whether rules have written more keys at once than can be marked, since the previous call.
    pub fn take_lost_marks(&self) -> bool {
        self.has_lost_marks.swap(false, Relaxed)
    }

    /// Subscribes to the changes of the owner's queue.
    pub fn watch_queue(&self) -> watch::Receiver<u64> {
        self.queue_revision.subscribe()
    }

    /// Returns a receiver that is signalled after a command has edited a list.
    pub fn watch_list_commands(&self) -> watch::Receiver<()> {
        self.list_commands.subscribe()
    }

    /// Signals the receivers of [`Self::watch_list_commands`].
    pub fn announce_list_command(&self) {
        self.list_commands.send_replace(());
    }

    /// Carries out a command on a single machine. `deadline` is the end of a temporary one, in milliseconds since the Unix
    /// epoch.
    ///
    /// # Errors
    /// Stops at the first change that fails.
    pub fn commit_alone(&self, changes: &[Change], deadline: Option<u64>) -> Applied {
        let result = self.with_owner(|owner, plan| {
            let result = match deadline {
                Some(_) => apply_temporarily(owner, plan, Command { deadline, ..Command::new(changes) }),
                None => changes.iter().try_for_each(|change| {
                    cancel_purges(owner, plan, change)?;
                    apply_and_record(owner, plan, change)
                }),
            };
            // The engine commits the edits, because it knows whether they are on trial.
            owner.commit_alone(plan, true);
            owner.take_refusals();
            result
        });
        if changes.iter().any(|change| change.as_patterns().is_some()) {
            self.announce_list_command();
        }
        result
    }

    /// Like [`Self::commit_alone`], for deletions that wait for the connections to end.
    pub(super) fn purge_alone(&self, changes: &[Change]) -> Applied {
        self.with_owner(|owner, plan| {
            let result = changes.iter().try_for_each(|change| delete_when_idle(owner, plan, change));
            owner.commit_alone(plan, true);
            owner.take_refusals();
            result
        })
    }

    /// Continues the overrides that `plan` has inherited from the previous worker of a single machine. `load` must call
    /// [`Self::load`], and receives whether that is the first load. The active plan must be locked.
    pub fn start_alone(&self, plan: &Plan, load: impl FnOnce(bool)) {
        let inherited = plan.inheritance().overrides.take().map(Owner::from_inherited);
        let inherited = inherited.filter(|inherited| inherited.member() == ALONE);
        let is_first = inherited.is_none();
        if let Some(inherited) = inherited {
            self.owner(|owner| *owner = inherited);
        }
        load(is_first);

        // The previous worker ran lb 0.8, or was a cluster's node.
        let timers = std::mem::take(&mut plan.inheritance().timers);
        if is_first && keeps_changes(&plan.config) {
            self.owner(|owner| {
                for timer in &timers {
                    import_timer(owner, plan, timer, false);
                }
            });
        }
    }
}

fn apply_temporarily(owner: &mut Owner, plan: &Plan, command: Command<'_>) -> Applied {
    check_temporary(owner, plan, command.changes)?;
    for change in command.changes {
        change.check(plan)?;
        if without_ids(change.clone(), plan)? != *change {
            return Err(super::CANNOT_BE_UNDONE.to_owned());
        }
    }
    let mut events = purge::cancel(owner, plan, command.changes);
    events.extend(owner.draft(plan, command));
    owner.enqueue(plan, events);
    owner.take_refusals().pop().map_or(Ok(()), |(_, reason)| Err(reason))
}

fn cancel_purges(owner: &mut Owner, plan: &Plan, change: &Change) -> Applied {
    let events = purge::cancel(owner, plan, std::slice::from_ref(change));
    if !events.is_empty() {
        change.check(plan)?;
        owner.enqueue(plan, events);
    }
    Ok(())
}

fn delete_when_idle(owner: &mut Owner, plan: &Plan, change: &Change) -> Applied {
    purge::check(owner, plan, change)?;
    if change.check(plan).is_ok() {
        return apply_and_record(owner, plan, change);
    }
    let events = owner.draft(plan, Command::new(std::slice::from_ref(change)));
    owner.enqueue(plan, events);
    owner.take_refusals().pop().map_or(Ok(()), |(_, reason)| Err(reason))
}

/// Applies `change` exactly as HAProxy would, and records its result. A result that the table does not record is kept
/// only if a reload copies it from the previous plan.
fn apply_and_record(owner: &mut Owner, plan: &Plan, change: &Change) -> Applied {
    let recorded = match change {
        // A purge has left a record of the backend, which would undo an unrecorded change.
        Change::AddBackend { backend, .. } | Change::DeleteBackend { backend }
            if owner.command(&Key::Backend(backend.clone())).is_some()
                || purge::is_backend_pending(owner, plan, backend) =>
        {
            change.clone()
        }
        Change::Patterns {
            edit: PatternEdit::Add { version: Some(_), .. } | PatternEdit::Prepare { .. },
            ..
        }
        | Change::AddBackend { .. }
        | Change::DeleteBackend { .. } => return change.apply(plan),
        Change::Patterns { list, edit: PatternEdit::Clear { version } } => {
            return replace_list(owner, plan, change, list, *version);
        }
        Change::Patterns { list, edit: PatternEdit::Commit { version } } => {
            return replace_list(owner, plan, change, list, Some(*version));
        }
        // The next reload reopens the frontend.
        Change::Frontend { frontend, entrance: FrontendState::Shut } => {
            Change::Frontend { frontend: frontend.clone(), entrance: FrontendState::Open }
        }
        _ => without_ids(change.clone(), plan)?,
    };

    let events = owner.draft(plan, Command::new(&[recorded]));
    change.apply(plan)?;
    owner.enqueue_applied(plan, events);
    Ok(())
}

/// Applies a `clear` or `commit` of the `version` of a list. Recording each entry would double the memory of a large map.
fn replace_list(
    owner: &mut Owner,
    plan: &Plan,
    change: &Change,
    list: &str,
    version: Option<u32>,
) -> Applied {
    change.apply(plan)?;
    let list = find_list(plan, list)?;
    if version.is_none_or(|version| version == list.versions().current()) {
        owner.forget_entries(plan.key_name(list));
    }
    Ok(())
}
