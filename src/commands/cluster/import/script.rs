//! Converts keepalived's tracked scripts, tracked processes and notify scripts.
//!
//! Such scripts often test or restart HAProxy, which lb replaces. `without_haproxy` removes those parts of a command,
//! and a script of which nothing remains is dropped.

use super::command::{Command, literal};
use super::entry::Entry;
use super::notes::Notes;
use super::process_check::without_haproxy;

const CHECK_KEYWORD: &str = "track-script";
/// The priority that a `notify` script receives as its fourth argument. lb has none, so this is VRRP's default.
const NOTIFY_PRIORITY: &str = "100";
/// Maximum length of a process name in the kernel.
const MAX_PROCESS_NAME: usize = 15;
/// Number of advertisement intervals after which a VRRP backup preempts a master with a lower priority.
const PREEMPTION_ADVERTS: f64 = 3.0;
/// The default time between two runs of a check, in seconds.
const DEFAULT_INTERVAL: f64 = 1.0;
/// Maximum value of `rise` and `fall`.
const MAX_RUNS: u32 = 1000;

/// A `track-script` or `notify-STATE` line.
#[derive(Clone, PartialEq)]
pub(super) struct Script {
    pub(super) keyword: String,
    pub(super) command: Command,
    /// The options, each after a space.
    pub(super) options: String,
    /// The amount by which a failure changes keepalived's priority, or 0 if it causes the FAULT state.
    pub(super) weight: u32,
}

impl Script {
    pub(super) fn is_check(&self) -> bool {
        self.keyword == CHECK_KEYWORD
    }

    pub(super) fn line(&self) -> String {
        format!("{} {}{}", self.keyword, self.command.to_word(), self.options)
    }
}

/// The effect of `weight N [reverse]`. A failure costs priority with either sign, so only the size matters.
#[derive(Clone, Copy, Default)]
pub(super) struct Weight {
    pub(super) size: u32,
    pub(super) is_reversed: bool,
}

impl Weight {
    /// Applies the words `weight N [reverse|noreverse]`, if `words` starts with them.
    pub(super) fn with(self, words: &[String]) -> Self {
        let [keyword, number, rest @ ..] = words else { return self };
        if keyword != "weight" {
            return self;
        }
        Self {
            size: number.parse().map_or(self.size, i32::unsigned_abs),
            is_reversed: rest.first().map_or(self.is_reversed, |word| word == "reverse"),
        }
    }

    /// Returns the weight of `definition`, which the line `reference` of a `track_*` block may override.
    fn resolve(definition: &Entry, reference: &Entry) -> Self {
        let own = definition.all("weight").fold(Self::default(), |weight, line| weight.with(&line.words));
        own.with(reference.words.get(1..).unwrap_or_default())
    }

    /// Returns the `fall` option for a check that fails in keepalived after `count` runs, `interval` seconds apart.
    ///
    /// A weighted check only lowers the priority, and the master stays if it recovers before a backup preempts it. The
    /// runs in that time are added, so that such a short failure resets no connections.
    fn fall_option(self, count: Option<u32>, interval: f64, advert_interval: f64) -> String {
        let delay = if self.size > 0 { PREEMPTION_ADVERTS * advert_interval } else { 0.0 };
        let runs = (f64::from(count.unwrap_or(1)) + (delay / interval).floor()).min(f64::from(MAX_RUNS));
        if count.is_some() || runs > 1.0 { format!(" fall {runs:.0}") } else { String::new() }
    }
}

/// Converts the line `reference` of a `track_script` block. `advert_interval` is in seconds.
pub(super) fn tracked_script(
    file: &Entry,
    reference: &Entry,
    advert_interval: f64,
    notes: &mut Notes,
) -> Option<Script> {
    let note_prefix = format!("'vrrp_script {}'", reference.name());
    if !matches!(reference.value(), "" | "weight") {
        notes.add_todo(format!(
            "'track_script {}': keepalived ignores this line; it takes one name",
            reference.text()
        ));
        return None;
    }

    let definition = file.definition("vrrp_script", reference.name());
    let line = definition.and_then(|definition| definition.all("script").last());
    let (Some(definition), Some(line)) = (definition, line.filter(|line| !line.value().trim().is_empty()))
    else {
        notes.add_todo(format!("{note_prefix}: it is tracked, but has no definition with a 'script' line"));
        return None;
    };

    // More than two words means that the command and its arguments were written without quotes.
    if line.words.len() > 2 && !without_haproxy(&line.words[1..].join(" ")).is_empty() {
        notes.add_todo(format!(
            "{note_prefix}: keepalived ignores arguments outside quotes, so they are omitted"
        ));
    } else if line.words.len() > 2 || without_haproxy(line.value()).is_empty() {
        notes.remark(format!("{note_prefix}: not needed, lb checks that it accepts connections"));
        return None;
    }

    let weight = Weight::resolve(definition, reference);
    let command = command(&without_haproxy(line.value()), &note_prefix, notes);
    let options = check_options(definition, weight, advert_interval, &note_prefix, notes);
    Some(track_script(command, options, weight))
}

/// Converts the user and the timing of a `vrrp_script`.
fn check_options(
    definition: &Entry,
    weight: Weight,
    advert_interval: f64,
    note_prefix: &str,
    notes: &mut Notes,
) -> String {
    // Negating the command turns its successes into failures.
    let fall_keyword = if weight.is_reversed { "rise" } else { "fall" };

    let mut options = String::new();
    let mut interval = DEFAULT_INTERVAL;
    let mut fall = None;
    for entry in &definition.block {
        let seconds = entry.value().parse::<f64>().ok().filter(|seconds| (0.001..=2e6).contains(seconds));
        let count = entry.value().parse::<u32>().ok().filter(|count| (1..=MAX_RUNS).contains(count));
        match (entry.name(), seconds, count) {
            ("script" | "weight", ..) => {}
            ("user", ..) if entry.words.len() > 1 => options += &format!(" user {}", account(entry, 1)),
            ("interval", Some(seconds), _) => {
                interval = seconds;
                options += &format!(" interval {}", time(seconds));
            }
            ("timeout", Some(seconds), _) => options += &format!(" timeout {}", time(seconds)),
            (word, _, Some(count)) if word == fall_keyword => fall = Some(count),
            ("rise" | "fall", _, Some(count)) => options += &format!(" rise {count}"),
            _ => notes.remark(format!("{note_prefix}: '{}' is not converted", entry.text())),
        }
    }
    options += &weight.fall_option(fall, interval, advert_interval);
    options
}

/// Converts the line `reference` of a `track_process` block, if it only requires a process with some name.
pub(super) fn tracked_process(
    file: &Entry,
    reference: &Entry,
    advert_interval: f64,
    notes: &mut Notes,
) -> Option<Script> {
    let note_prefix = format!("'vrrp_track_process {}'", reference.name());
    let definition = file.definition("vrrp_track_process", reference.name());
    let name = definition.and_then(|definition| definition.setting("process")).unwrap_or_default();
    if name.rsplit('/').next() == Some("haproxy") {
        notes.remark(format!("{note_prefix}: not needed, lb checks that it accepts connections"));
        return None;
    }

    let is_simple = |entry: &Entry| match entry.name() {
        "process" => entry.words.len() == 2,
        "quorum" => entry.value() == "1",
        other => matches!(other, "weight" | "delay" | "fork_delay" | "terminate_delay"),
    };
    let is_name = (1..=MAX_PROCESS_NAME).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let Some(definition) = definition.filter(|found| is_name && found.block.iter().all(is_simple)) else {
        notes.add_todo(format!("{note_prefix}: check this process with a 'track-script'"));
        return None;
    };

    let command = Command::parse("pgrep -x").with_arguments(&[name]);
    let weight = Weight::resolve(definition, reference);
    Some(track_script(command, weight.fall_option(None, DEFAULT_INTERVAL, advert_interval), weight))
}

fn track_script(command: Command, options: String, weight: Weight) -> Script {
    let command = if weight.is_reversed { command.negated() } else { command };
    Script { keyword: CHECK_KEYWORD.to_owned(), command, options, weight: weight.size }
}

fn command(text: &str, note_prefix: &str, notes: &mut Notes) -> Command {
    if text.contains("haproxy") {
        notes.add_todo(format!(
            "{note_prefix}: make sure that it does not test, start or stop HAProxy, which lb replaces"
        ));
    }
    let command = Command::parse(text);
    if command.needs_shell() && !text.starts_with('<') {
        notes.remark(format!(
            "{note_prefix}: lb runs it in a shell; keepalived 2 treats its operators as arguments"
        ));
    }
    command
}

/// Converts the notify scripts of an instance or sync group. The generic `notify` script runs after the
/// specific one, with the four arguments that keepalived appends.
pub(super) fn state_scripts(owner: &Entry, notes: &mut Notes) -> Vec<Script> {
    let (kind, priority) =
        if owner.name() == "vrrp_instance" { ("INSTANCE", NOTIFY_PRIORITY) } else { ("GROUP", "0") };
    let mut scripts = Vec::new();
    for state in ["master", "backup", "fault", "stop"] {
        let specific = format!("notify_{state}");
        // keepalived ignores a repeated keyword.
        for entry in owner.all(&specific).take(1).chain(owner.all("notify").take(1)) {
            let note_prefix = format!("'{}'", entry.text());
            let text = without_haproxy(entry.value());
            if text.is_empty() {
                notes.remark(format!("{note_prefix}: not needed, lb runs on all nodes"));
                continue;
            }

            let mut command = command(&text, &note_prefix, notes);
            if entry.name() == "notify" {
                command = command.with_arguments(&[kind, owner.value(), &state.to_uppercase(), priority]);
            }
            let options =
                if entry.words.len() > 2 { format!(" user {}", account(entry, 2)) } else { String::new() };
            scripts.push(Script { keyword: format!("notify-{state}"), command, options, weight: 0 });
        }
    }
    scripts
}

/// Converts the words `USER [GROUP]` that start at index `at`.
pub(super) fn account(entry: &Entry, at: usize) -> String {
    literal(&entry.words.iter().skip(at).take(2).map(String::as_str).collect::<Vec<_>>().join(":"))
}

/// Formats a time with its unit.
pub(super) fn time(seconds: f64) -> String {
    if seconds.fract() == 0.0 { format!("{seconds}s") } else { format!("{:.0}ms", seconds * 1000.0) }
}
