//! Tracks the TXT records of `dns-01` challenges that may exist in DNS, and removes those that no order needs.
//!
//! A record must be removed even if the process that added it dies. So before it is added, it is registered in three
//! places: in memory, in a file for the next process and, in a cluster, in a replicated map for the next node that
//! orders certificates. Removal is idempotent, so it does no harm if several processes perform it.

use super::{Edit, Provider, Txt};
use crate::{Section, is_stopping};
use haproxy_cfg_parser::{Severity, raw};
use lb_proxy::base::privileged::{self, Operation};
use lb_proxy::model::module::Host;
use lb_wire::clock::unix_seconds;
use lb_wire::process;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};

const MAX_RECORDS: usize = 10_000;
/// Interval between checks for records that another node has left or whose removal is due again.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay between attempts to remove a record, in seconds.
const MAX_RETRY_DELAY: i64 = 300;
/// Seconds after which a failing removal is abandoned.
const REMOVAL_TIMEOUT: i64 = 86_400;

/// Returns the name of a section's replicated map. Each value is a TXT value and the time from which another node may
/// remove it. The keys are DNS names, which repeat between orders, so the cluster records only a few deleted keys.
pub(crate) fn list_name(section: &str) -> String {
    format!("virt@acme-dns-{section}")
}

/// Returns the path of a section's file, a JSON array of records. It is hidden, so that `crt DIRECTORY` skips it.
pub(crate) fn file_path(section: &Section) -> String {
    let name = format!(".{}.dns-records", section.name);
    raw::os_text(raw::path(&section.account_path).with_file_name(name))
}

/// Keeps an order's records in DNS until it is dropped.
#[derive(Default)]
pub(super) struct Claim(Rc<()>);

struct Entry {
    record: Txt,
    /// The settings with which the record was added.
    provider: Arc<Provider>,
    /// The order's [`Claim`]. It is dead once the order has ended, and for a record that another process has added.
    claim: Weak<()>,
    retry: Cell<Option<Retry>>,
}

/// The schedule of a removal that has failed, in seconds since 1970.
#[derive(Clone, Copy)]
struct Retry {
    first_failure: i64,
    next_attempt: i64,
}

impl Entry {
    fn is_claimed(&self) -> bool {
        self.claim.strong_count() > 0
    }
}

/// The records of one `acme` section.
pub(crate) struct Ledger {
    host: Rc<dyn Host>,
    /// The last version of the section that had a provider.
    pub(crate) section: RefCell<Arc<Section>>,
    /// Set once the configuration no longer uses this ledger, which then only removes its records.
    pub(crate) is_retired: Cell<bool>,
    entries: RefCell<Vec<Rc<Entry>>>,
    /// Removed records that the replicated list still has. They are kept so that a sweep does not adopt them again.
    removed: RefCell<Vec<Txt>>,
    /// Serialises edits. Holds whether the file has been read.
    edit_lock: Mutex<bool>,
    wakeup: Notify,
    is_file_failing: Cell<bool>,
}

impl Ledger {
    /// Creates a ledger and starts its task, which ends when the ledger is empty and has no other user.
    pub(crate) fn start(host: Rc<dyn Host>, section: Arc<Section>) -> Rc<Self> {
        let ledger = Rc::new(Self {
            host,
            section: RefCell::new(section),
            is_retired: Cell::default(),
            entries: RefCell::default(),
            removed: RefCell::default(),
            edit_lock: Mutex::new(false),
            wakeup: Notify::new(),
            is_file_failing: Cell::default(),
        });

        let task_ledger = Rc::clone(&ledger);
        lb_wire::task::spawn_local(async move {
            // The first lock loads the records that an earlier process has left.
            drop(task_ledger.lock_edits().await);
            while Rc::strong_count(&task_ledger) > 1 || !task_ledger.is_empty() {
                task_ledger.sweep().await;
                tokio::select! {
                    () = task_ledger.wakeup.notified() => {}
                    () = tokio::time::sleep(SWEEP_INTERVAL) => {}
                }
            }
        });
        ledger
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.borrow().is_empty()
    }

    pub(super) fn node_may_order(&self) -> bool {
        self.host.may_order_certificates()
    }

    /// Removes unclaimed records without waiting for the next interval.
    pub(super) fn wake(&self) {
        self.wakeup.notify_one();
    }

    fn section(&self) -> Arc<Section> {
        self.section.borrow().clone()
    }

    fn warn(&self, text: &str) {
        process::report(Severity::Warning, &format!("acme: section '{}': {text}.", self.section().name));
    }

    /// Waits for other edits. The first call adopts the records of an earlier process.
    async fn lock_edits(&self) -> tokio::sync::MutexGuard<'_, bool> {
        let mut is_loaded = self.edit_lock.lock().await;
        if !*is_loaded {
            let path = file_path(&self.section());
            let file = privileged::read(&path).await.unwrap_or_default();
            let records = serde_json::from_slice::<Vec<Txt>>(&file);
            if records.is_err() && !file.is_empty() {
                self.warn(&format!("'{path}' is corrupt. Remove any old challenge records manually"));
            }
            for record in records.unwrap_or_default() {
                self.adopt(record);
            }
            *is_loaded = true;
        }
        is_loaded
    }

    /// Returns false if the ledger is full.
    fn register(&self, record: Txt, provider: Arc<Provider>, claim: Weak<()>) -> bool {
        let mut entries = self.entries.borrow_mut();
        let has_room = entries.len() < MAX_RECORDS;
        if has_room {
            entries.push(Rc::new(Entry { record, provider, claim, retry: Cell::default() }));
            self.section().state.counters.lock().records += 1;
        }
        has_room
    }

    /// Schedules the removal of a record that another process has added.
    fn adopt(&self, record: Txt) {
        let is_known = self.entries.borrow().iter().any(|entry| entry.record == record)
            || self.removed.borrow().contains(&record);
        if !is_known
            && record.is_valid()
            && let Some(provider) = self.section().provider.clone()
        {
            self.register(record, provider, Weak::new());
        }
    }

    async fn save(&self) {
        // A newer ledger or the next process may own the file by now.
        if self.is_retired.get() || is_stopping() {
            return;
        }
        let records: Vec<Txt> = self.entries.borrow().iter().map(|entry| entry.record.clone()).collect();
        let path = file_path(&self.section());
        let content = serde_json::to_vec(&records).unwrap_or_default();
        let result = privileged::write(Operation::Replace, &path, content).await;
        let was_failing = self.is_file_failing.replace(result.is_err());
        if !was_failing && let Err(error) = result {
            self.warn(&format!("cannot write '{path}': {error}. A crash would leave TXT records behind"));
        }
    }

    async fn edit(&self, provider: &Provider, edit: Edit, record: &Txt) -> Result<(), String> {
        let result = provider.edit(edit, record).await;
        let section = self.section();
        let mut counters = section.state.counters.lock();
        let outcomes = if edit == Edit::Add { &mut counters.additions } else { &mut counters.removals };
        outcomes.count(result.is_ok());
        result
    }

    /// Adds `record` to DNS for as long as `claim` exists. Other nodes leave it there until `reserved_until`.
    pub(super) async fn publish(
        &self,
        provider: &Arc<Provider>,
        record: &Txt,
        claim: &Claim,
        reserved_until: i64,
    ) -> Result<(), String> {
        let _guard = self.lock_edits().await;
        if !self.register(record.clone(), Arc::clone(provider), Rc::downgrade(&claim.0)) {
            return Err(format!("{MAX_RECORDS} TXT records have yet to be removed"));
        }
        self.removed.borrow_mut().retain(|known| known != record);
        self.save().await;

        if self.host.plan().config.cluster.is_some() {
            let list = list_name(&self.section().name);
            let value = format!("{} {reserved_until}", record.value);
            // A node without a quorum must still be able to renew its certificates.
            if let Err(reason) = self.host.edit_map("acme", list, record.name.clone(), Some(value)).await {
                let reason = reason.trim_end_matches(['.', '\n']);
                self.warn(&format!("only this node can remove the TXT record of {}: {reason}", record.name));
            }
        }
        self.edit(provider, Edit::Add, record).await
    }

    /// Returns the records of the replicated list, each with the end of its reservation.
    fn replicated_records(&self) -> Vec<(Txt, i64)> {
        let plan = self.host.plan();
        let name = list_name(&self.section().name);
        let Some(list) = plan.references.iter().find(|list| list.file.as_ref() == Some(&name)) else {
            return Vec::new();
        };
        let versions = list.versions();
        let records = versions.entries().filter_map(|entry| {
            let (value, time) = entry.value.as_deref()?.split_once(' ')?;
            Some((Txt { name: entry.key.to_string(), value: value.to_owned() }, time.parse::<i64>().ok()?))
        });
        records.take(MAX_RECORDS).collect()
    }

    /// Adopts the expired records of other nodes, and removes all records that no order claims.
    async fn sweep(&self) {
        let now = unix_seconds();
        if self.node_may_order() && !self.is_retired.get() && !is_stopping() {
            for (record, _) in self.replicated_records().into_iter().filter(|(_, until)| *until <= now) {
                self.adopt(record);
            }
        }

        let entries = self.entries.borrow().clone();
        for entry in entries {
            if !entry.is_claimed() && entry.retry.get().is_none_or(|retry| retry.next_attempt <= now) {
                self.remove(&entry).await;
            }
        }
        if !self.removed.borrow().is_empty() && !is_stopping() {
            self.prune_list().await;
        }
    }

    async fn remove(&self, entry: &Rc<Entry>) {
        let _guard = self.lock_edits().await;
        let record = &entry.record;

        // A CA may give several orders the same challenge. The last of their entries removes the record.
        let is_last = !self.entries.borrow().iter().any(|other| {
            !Rc::ptr_eq(other, entry)
                && other.record == *record
                && (other.is_claimed() || other.provider == entry.provider)
        });
        if is_last {
            let mut result = self.edit(&entry.provider, Edit::Remove, record).await;
            // A reload may have corrected the settings.
            let current = self.section().provider.clone();
            if result.is_err()
                && let Some(current) = current
                && current != entry.provider
            {
                result = self.edit(&current, Edit::Remove, record).await;
            }
            if let Err(error) = result {
                let will_retry = self.schedule_retry(entry, &error);
                if will_retry {
                    return;
                }
            }
            self.removed.borrow_mut().push(record.clone());
        }

        self.entries.borrow_mut().retain(|other| !Rc::ptr_eq(other, entry));
        self.save().await;
        self.section().state.counters.lock().records -= 1;
    }

    /// Schedules another attempt after a failed removal. Returns false if the record is abandoned instead.
    fn schedule_retry(&self, entry: &Entry, reason: &str) -> bool {
        let now = unix_seconds();
        let first_failure = entry.retry.get().map_or(now, |retry| retry.first_failure);
        if now - first_failure > REMOVAL_TIMEOUT {
            self.warn(&format!("{reason}. Remove the value \"{}\" manually", entry.record.value));
            return false;
        }
        if self.entries.borrow().iter().all(|other| other.retry.get().is_none()) {
            self.warn(&format!("{reason}, retrying in the background"));
        }
        // The delay is half of the time since the first failure, so it grows exponentially.
        let delay = ((now - first_failure) / 2).clamp(1, MAX_RETRY_DELAY);
        entry.retry.set(Some(Retry { first_failure, next_attempt: now + delay }));
        true
    }

    /// Deletes the names from the replicated list whose records have all been removed.
    async fn prune_list(&self) {
        let _guard = self.lock_edits().await;
        let listed: Vec<Txt> = self.replicated_records().into_iter().map(|(record, _)| record).collect();
        self.removed.borrow_mut().retain(|record| listed.contains(record));

        let removed = self.removed.borrow().clone();
        let mut names: std::collections::BTreeSet<&String> =
            removed.iter().map(|record| &record.name).collect();
        for record in listed.iter().filter(|record| !removed.contains(record)) {
            names.remove(&record.name);
        }
        for name in names {
            if self.host.edit_map("acme", list_name(&self.section().name), name.clone(), None).await.is_err()
            {
                // The next sweep tries again.
                return;
            }
        }
    }
}
