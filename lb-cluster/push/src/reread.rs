//! Detects that a list's file has received the same edit as a command has made.
//!
//! Scripts often append an address to a list and send `add acl`, without a reload. If that line is later deleted, the next
//! reload must end the grant, although the file is then the same as at the last load. Such entries therefore count as
//! loaded ([`ActivePlan::reread`]), also in the merge of the next version.

use crate::Files;
use crate::disk::writer::{ListQuery, ListValues, MAX_LIST_BATCH_SIZE, Order, Report};
use crate::merge::commands::{Commands, CommandsByList};
use crate::runtime::{now, run_blocking, since, sleep, timeout};
use lb_engine::admin::management;
use lb_proxy::base::pattern::Reference;
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::Plan;
use lb_wire::process;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// Time from a command to the first check. The commands that arrive meanwhile share that check.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// Intervals between the further checks, for scripts that write the file after the command.
const LATER_DELAYS: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(2400)];
/// A check is followed by a pause of this many times its duration.
const PAUSE_FACTOR: u32 = 10;
/// Limits that pause, because a check's duration includes any reload for which it has waited.
const MAX_PAUSE: Duration = Duration::from_secs(30);

type ValuesByKey = BTreeMap<String, Vec<Option<String>>>;

/// Starts the task on the management thread.
pub(crate) fn start(files: &Files, active_plan: &Arc<ActivePlan>) {
    let Ok(runtime) = management::runtime() else { return };
    runtime.spawn(run(files.clone(), Arc::clone(active_plan), active_plan.watch_list_commands()));
}

async fn run(files: Files, active_plan: Arc<ActivePlan>, mut commands: watch::Receiver<()>) {
    let mut delays: &[Duration] = &[];
    loop {
        // `changed` cannot fail, because `active_plan` owns the sender.
        let has_command = match delays.split_first() {
            Some((delay, later)) => {
                delays = later;
                timeout(*delay, commands.changed()).await.is_ok()
            }
            None => commands.changed().await.is_ok(),
        };
        if has_command {
            delays = &LATER_DELAYS;
            sleep(FIRST_DELAY).await;
            commands.mark_unchanged();
        }

        while is_installing(&files) {
            sleep(FIRST_DELAY).await;
        }
        if process::live().stopping.load(Relaxed) {
            return;
        }

        // This request also waits for a reload, which must not count as the check's duration.
        let written = written_lists(&files, &active_plan).await;
        let started = now();
        for name in written {
            check_list(&files, &active_plan, name).await;
        }
        sleep((since(started) * PAUSE_FACTOR).min(MAX_PAUSE)).await;
    }
}

fn is_installing(files: &Files) -> bool {
    let staging = files.staging();
    staging.results.loading.is_some() || staging.results.load.is_some()
}

/// Returns the names of the lists that have been edited both at run time and on the disk.
async fn written_lists(files: &Files, active_plan: &ActivePlan) -> Vec<String> {
    let edited = edited_lists(&active_plan.plan());
    if edited.is_empty() {
        return edited;
    }
    match files.call_writer(Order::WrittenLists(edited)).await {
        Ok(Report::Names(names)) => names,
        _ => Vec::new(),
    }
}

fn edited_lists(plan: &Plan) -> Vec<String> {
    plan.references.iter().filter(|list| list.is_edited()).filter_map(|list| list.file.clone()).collect()
}

/// Compares the list `name` with its file. After a failure, the next check tries again.
async fn check_list(files: &Files, active_plan: &Arc<ActivePlan>, name: String) {
    // A strong reference would keep a replaced plan in memory, and then free it on the management thread.
    let plan = Arc::downgrade(&active_plan.plan());
    let query = with_list(&plan, &name, |_, name, list| ListQuery {
        name: name.to_owned(),
        trims_end: list.trims_line_ends(),
        keys: list.keys_differing_from_file(),
    });
    let Some(query) = query.await else { return };
    let Some((content_hash, mut on_disk)) = read_values(files, query).await else { return };

    let active_plan = Arc::clone(active_plan);
    let record = with_list(&plan, &name, move |plan, name, list| {
        // Most bans are not in the file, and need not be compared while the plan is locked.
        on_disk.retain(|key, values| list.versions().values_of(key).first() == values.first());
        if on_disk.is_empty() { on_disk } else { active_plan.reread(plan, name, content_hash, on_disk) }
    });
    let entries = Commands { by_key: record.await.unwrap_or_default() };
    if !entries.by_key.is_empty() && entries.size() <= MAX_LIST_BATCH_SIZE {
        // After a failure, a version takes the entries for edits that have yet to be loaded.
        _ = files.call_writer(Order::RecordEntries(CommandsByList::from([(name, entries)]))).await;
    }
}

/// Runs `work` on the blocking pool, unless `plan` has been freed.
async fn with_list<T: Send + 'static>(
    plan: &Weak<Plan>,
    name: &str,
    work: impl FnOnce(&Arc<Plan>, &str, &Reference) -> T + Send + 'static,
) -> Option<T> {
    let plan = Weak::clone(plan);
    let name = name.to_owned();
    run_blocking(move || {
        let plan = plan.upgrade()?;
        let list = plan.list_from_file(&name)?;
        Some(work(&plan, &name, list))
    })
    .await
}

/// Returns the file's content hash, and its values for the keys of `query`. Returns `None` if there are no keys, or if the
/// file changes between two batches.
async fn read_values(files: &Files, query: ListQuery) -> Option<(u64, ValuesByKey)> {
    let mut first_hash = None;
    let mut on_disk = ValuesByKey::new();
    let mut remaining = query.keys.as_slice();
    while !remaining.is_empty() {
        if is_installing(files) {
            return None;
        }
        let batch =
            ListQuery { name: query.name.clone(), trims_end: query.trims_end, keys: batch(remaining) };
        let Ok(Report::ListValues(response)) = files.call_writer(Order::ReadList(batch)).await else {
            return None;
        };
        let ListValues { content_hash, values } = response;
        if *first_hash.get_or_insert(content_hash) != content_hash {
            return None;
        }

        // Skip a key whose values alone exceed the limit.
        let count = values.len().max(1);
        on_disk.extend(remaining.iter().cloned().zip(values));
        remaining = remaining.get(count..)?;
    }
    Some((first_hash?, on_disk))
}

/// Returns as many of the first `keys` as fit into one request.
fn batch(keys: &[String]) -> Vec<String> {
    let mut size = 0;
    let fitting = keys.iter().take_while(|key| {
        size += key.len() + size_of::<u64>();
        size <= MAX_LIST_BATCH_SIZE
    });
    fitting.cloned().collect()
}
