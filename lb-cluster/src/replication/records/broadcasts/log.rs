//! Bounded log of broadcast commands, which nodes merge by version vector. No I/O.
//!
//! A broadcast command runs on all nodes without Raft. It either purges a cache or changes a *setting*, such as a rate
//! limit. For a setting, `configured` identifies the value in the issuing node's configuration.
//!
//! A command's ID consists of its *origin*, the process that issued it, and a timestamp. [`Origins`] is the version
//! vector. For each origin, it has the `latest` timestamp received, and the last one `forgotten` to keep the log small.
//! A node that needs a forgotten command has a *gap*, and must empty its caches.

use crate::messages::broadcasts::{Command, CommandId, Delta, Origins};
use lb_engine::admin::broadcast::Setting;
use serde::{Deserialize, Serialize};

const MAX_COMMANDS: usize = 1024;
/// Maximum size of all commands together, in bytes. They must fit in one transport frame.
const MAX_TOTAL_SIZE: usize = 256 << 10;
/// Maximum number of processes whose commands are kept.
const MAX_ORIGINS: usize = 128;

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    command: Command,
    /// `None` until the command has run on this node.
    result: Option<Result<(), String>>,
}

impl Entry {
    fn setting(&self) -> Option<Setting<'_>> {
        self.command.configured.and_then(|_| Setting::of(&self.command.words))
    }

    fn size(&self) -> usize {
        self.command.words.iter().map(|word| word.len() + 1).sum()
    }
}

/// The latest commands, in the order of their IDs. Of those that change the same setting, only the last is kept.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Log {
    entries: Vec<Entry>,
    origins: Origins,
    /// Whether a command was lost before it ran on this node.
    has_gap: bool,
}

impl Log {
    pub(super) fn origins(&self) -> &Origins {
        &self.origins
    }

    /// Adds a command that has run on this node, at `now` milliseconds since the Unix epoch.
    pub(super) fn append(
        &mut self,
        origin: u64,
        now: u64,
        words: Vec<String>,
        configured: Option<u64>,
    ) -> CommandId {
        let next = self.origins.values().map(|progress| progress.latest.saturating_add(1)).max();
        let id = CommandId { stamp: now.max(next.unwrap_or(1)), origin };
        self.origins.entry(origin).or_default().latest = id.stamp;
        self.insert(Entry { command: Command { id, words, configured }, result: Some(Ok(())) });
        self.trim();
        id
    }

    /// Returns the commands that a node with the version vector `base` lacks.
    pub(super) fn delta(&self, base: &Origins) -> Delta {
        let commands = self.commands().filter(|command| !contains(base, command.id)).cloned().collect();
        Delta { base: base.clone(), origins: self.origins.clone(), commands }
    }

    /// Adds another node's commands. Returns false, and changes nothing, if this node lacks a part of their base.
    pub(super) fn merge(&mut self, delta: &Delta) -> bool {
        if !contains_all(&self.origins, &delta.base) {
            return false;
        }
        for command in &delta.commands {
            if !contains(&self.origins, command.id) {
                self.insert(Entry { command: command.clone(), result: None });
            }
        }

        // With so many new origins, the sender may have dropped others that this node has never seen.
        let unknown = delta.origins.keys().filter(|origin| !self.origins.contains_key(origin)).count();
        self.has_gap |= unknown >= MAX_ORIGINS / 2;
        for (origin, remote) in &delta.origins {
            let own = self.origins.entry(*origin).or_default();
            if remote.forgotten > own.latest {
                self.has_gap = true;
                own.forgotten = remote.forgotten;
            }
            own.latest = own.latest.max(remote.latest);
        }
        self.trim();
        true
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &Command> {
        self.entries.iter().map(|entry| &entry.command)
    }

    /// Returns the first command that has yet to run on this node.
    pub(super) fn next_pending(&self) -> Option<&Command> {
        self.entries.iter().find(|entry| entry.result.is_none()).map(|entry| &entry.command)
    }

    pub(super) fn finish(&mut self, id: CommandId, result: Result<(), String>) {
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.command.id == id) {
            entry.result = Some(result);
        }
    }

    /// Returns the result of a received command, or `None` while it is pending. A command that is no longer in the log
    /// will never run, and counts as successful.
    pub(super) fn result(&self, id: CommandId) -> Option<Result<(), String>> {
        let entry = self.entries.iter().find(|entry| entry.command.id == id);
        entry.map_or(Some(Ok(())), |entry| entry.result.clone())
    }

    /// Returns whether a command was lost since the previous call.
    pub(super) fn take_gap(&mut self) -> bool {
        std::mem::take(&mut self.has_gap)
    }

    fn insert(&mut self, entry: Entry) {
        let id = entry.command.id;
        if let Some(setting) = entry.setting()
            && let Some(index) = self.entries.iter().position(|other| other.setting() == Some(setting))
        {
            // Only the latest command for a setting is kept.
            if self.entries[index].command.id >= id {
                return;
            }
            self.entries.remove(index);
        }

        let index = self.entries.partition_point(|other| other.command.id < id);
        self.entries.insert(index, entry);
    }

    /// Drops the oldest commands and origins until the log is within its limits. Purges are dropped before settings,
    /// because a node can make up for a lost purge by emptying its caches.
    fn trim(&mut self) {
        let mut size: usize = self.entries.iter().map(Entry::size).sum();
        while self.entries.len() > MAX_COMMANDS || size > MAX_TOTAL_SIZE {
            let index = self.entries.iter().position(|entry| entry.command.configured.is_none());
            let entry = self.entries.remove(index.unwrap_or(0));
            size -= entry.size();
            self.has_gap |= entry.result.is_none();
            let CommandId { stamp, origin } = entry.command.id;
            let progress = self.origins.entry(origin).or_default();
            progress.forgotten = progress.forgotten.max(stamp);
        }

        while self.origins.len() > MAX_ORIGINS {
            let has_setting = |origin: u64| {
                self.commands().any(|command| command.id.origin == origin && command.configured.is_some())
            };
            let ranked = self.origins.iter().map(|(origin, own)| (has_setting(*origin), own.latest, *origin));
            let Some((_, _, oldest)) = ranked.min() else { break };
            self.origins.remove(&oldest);
            for entry in self.entries.extract_if(.., |entry| entry.command.id.origin == oldest) {
                self.has_gap |= entry.result.is_none();
            }
        }
    }
}

/// Returns whether the version vector `origins` covers the command `id`.
pub(super) fn contains(origins: &Origins, id: CommandId) -> bool {
    origins.get(&id.origin).is_some_and(|progress| progress.latest >= id.stamp)
}

/// Returns whether the version vector `origins` covers every command that `other` covers.
pub(super) fn contains_all(origins: &Origins, other: &Origins) -> bool {
    other
        .iter()
        .all(|(origin, progress)| contains(origins, CommandId { stamp: progress.latest, origin: *origin }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issue(log: &mut Log, origin: u64, now: u64, line: &str) {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let configured = Setting::of(&words).map(|_| 0);
        log.append(origin, now, words, configured);
    }

    /// Passes the commands of `from` to `to`, and returns those that `to` then runs.
    fn sync(from: &Log, to: &mut Log) -> Vec<String> {
        assert!(to.merge(&from.delta(to.origins())));
        let mut lines = Vec::new();
        while let Some(command) = to.next_pending().cloned() {
            to.finish(command.id, Ok(()));
            lines.push(command.words.join(" "));
        }
        lines
    }

    #[test]
    fn missed_commands_run_once_also_through_a_third_node() {
        let [mut one, mut two, mut three]: [Log; 3] = Default::default();
        issue(&mut one, 1, 10, "purge cache c url /a");
        issue(&mut one, 1, 10, "purge cache c url /a");
        assert_eq!(sync(&one, &mut two).len(), 2);
        issue(&mut two, 2, 5, "purge cache c url /b");
        assert_eq!(sync(&two, &mut three), ["/a", "/a", "/b"].map(|url| format!("purge cache c url {url}")));
        assert!(sync(&one, &mut three).is_empty() && sync(&two, &mut three).is_empty());
        assert!(!three.take_gap());
    }

    #[test]
    fn late_command_does_not_undo_a_newer_setting() {
        let mut one = Log::default();
        let mut two = Log::default();
        issue(&mut one, 1, 10, "enable dynamic-cookie backend a");
        issue(&mut one, 1, 11, "enable dynamic-cookie backend b");
        issue(&mut two, 2, 20, "disable dynamic-cookie backend a");
        assert_eq!(sync(&one, &mut two), ["enable dynamic-cookie backend b"]);
        assert_eq!(sync(&two, &mut one), ["disable dynamic-cookie backend a"]);
    }

    #[test]
    fn delta_for_a_node_that_has_since_restarted_is_refused() {
        let mut one = Log::default();
        let mut restarted = Log::default();
        issue(&mut one, 1, 10, "purge cache c url /a");
        let before = one.origins().clone();
        issue(&mut one, 1, 20, "purge cache c url /b");
        assert!(!restarted.merge(&one.delta(&before)));
        assert_eq!(sync(&one, &mut restarted).len(), 2);
    }

    #[test]
    fn full_log_keeps_settings_and_reports_a_gap_to_those_who_missed_a_command() {
        let [mut one, mut current, mut absent, mut last]: [Log; 4] = Default::default();
        issue(&mut one, 1, 1, "set rate-limit ssl-sessions global 7");
        for _ in 0..MAX_COMMANDS {
            issue(&mut one, 1, 1, "purge cache c url /a");
            sync(&one, &mut current);
        }
        assert!(!one.take_gap() && !current.take_gap());
        let lines = sync(&one, &mut absent);
        assert_eq!((lines.len(), lines[0].as_str()), (MAX_COMMANDS, "set rate-limit ssl-sessions global 7"));
        sync(&absent, &mut last);
        assert!(absent.take_gap() && last.take_gap());
        sync(&one, &mut absent);
        assert!(!absent.take_gap());
    }

    #[test]
    fn size_and_origins_are_bounded() {
        let mut one = Log::default();
        let mut absent = Log::default();
        for origin in 0..2 * MAX_ORIGINS as u64 {
            issue(&mut one, origin, 1, &format!("purge cache c url /{}", "a".repeat(4000)));
        }
        assert_eq!(one.origins().len(), MAX_ORIGINS);
        assert!(one.entries.iter().map(Entry::size).sum::<usize>() <= MAX_TOTAL_SIZE);
        sync(&one, &mut absent);
        assert!(absent.take_gap());
    }
}
