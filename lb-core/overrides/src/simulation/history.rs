//! Chooses the steps of a history, and takes each on the nodes and in the model.

mod blind_spots;
mod faults;
mod loads;
mod writes;

use super::check::{check_nodes, check_table};
use super::files::{BANS, Files, LOOPBACK, Lines, Name, PATTERNS, ROUTES, Setting, TARGETS, Word};
use super::model::Cluster;
use super::network::Network;
use crate::Stamp;
use blind_spots::BlindSpots;
use fastrand::Rng;

/// The number of attempts to take a step, of which about 40 succeed.
pub const ATTEMPT_COUNT: u64 = 60;

const SECOND: Stamp = 1_000_000;

/// The length of a wait. Timers last one or two of these, and all other steps together take less.
const WAIT: Stamp = 300 * SECOND;

/// Takes a step on a running node, and returns `None` if the step is not possible now.
type Step = fn(&mut History, usize) -> Option<()>;

/// The steps with their frequencies.
const STEPS: [(Step, u32); 15] = [
    (History::write, 60),
    (History::edit, 40),
    (History::catch_up, 30),
    (History::roll_out, 30),
    (History::push, 20),
    (History::roll_back, 20),
    (History::mirror, 15),
    (History::reload, 10),
    (History::stop, 10),
    (History::start, 20),
    (History::replace, 3),
    (History::stop_all, 5),
    (History::partition, 10),
    (History::lag, 10),
    (History::wait, 10),
];

const EXTENDED_STEPS: [(Step, u32); 3] =
    [(History::write_locally, 10), (History::clear, 5), (History::replace_list, 20)];

/// The steps that can be taken during a trial.
const TRIAL_STEPS: [(Step, u32); 2] = [(History::write, 6), (History::wait, 1)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Commands, timers, rules, edits, pushes and faults.
    Plain,
    /// Also `@local`, `reload-state file`, `clear`, `prepare` and `commit`, addresses, duplicate keys, servers on loopback,
    /// and commands without a quorum.
    Extended,
}

pub struct History {
    random: Rng,
    scope: Scope,
    network: Network,
    model: Cluster,
    /// During a trial, the model in which it fails.
    fallback: Option<Cluster>,
    /// The newest files.
    files: Files,
    /// The files before the last edit.
    previous: Files,
    /// Whether the last edit was a push.
    can_roll_back: bool,
    /// The servers and lists that the steps change. With few of them, the steps interact more.
    focus: Vec<Word>,
    /// Whether the configuration has `reload-state file`.
    discards_changes: bool,
    /// The list of which a version is being prepared, with the entries so far.
    prepared: Option<(Word, Lines)>,
    /// Whether a node was lagging, or lacked a rule's write, at the last wait.
    has_waited_apart: bool,
    blind_spots: BlindSpots,
    /// The descriptions of the steps so far.
    pub steps: Vec<String>,
}

impl History {
    pub fn new(seed: u64, scope: Scope) -> Self {
        let mut random = Rng::with_seed(seed);
        let size = random.choice([1, 2, 3, 3, 5]).unwrap();
        let mut choices =
            vec![vec!["a"], vec!["x"], vec![BANS], vec![ROUTES], vec!["a", "b", "x", BANS, ROUTES]];
        if scope == Scope::Extended {
            choices.push(vec![LOOPBACK]);
        }
        let focus = random.choice(choices).unwrap();
        let discards_changes = scope == Scope::Extended && random.u8(..8) == 0;

        let files = Files::initial();
        Self {
            network: Network::new(random.fork(), &files, size),
            model: Cluster::new(&files, size),
            random,
            scope,
            fallback: None,
            previous: files.clone(),
            files,
            can_roll_back: false,
            focus,
            discards_changes,
            prepared: None,
            has_waited_apart: false,
            blind_spots: BlindSpots::default(),
            steps: vec![format!(
                "{size} nodes{}",
                if discards_changes { " with reload-state file" } else { "" }
            )],
        }
    }

    /// Panics at the first step after which an invariant is violated. Leaving out `attempts` does not change the random
    /// numbers of the others.
    pub fn play(&mut self, attempts: &[u64]) {
        self.settle();
        let extended = if self.is_extended() { &EXTENDED_STEPS[..] } else { &[] };
        let steps = [&STEPS[..], extended].concat();
        let seed = self.random.u64(..);
        for attempt in attempts {
            self.random.seed(seed.wrapping_add(*attempt));
            self.network.random = self.random.fork();
            self.take_one_of(&steps);
        }

        self.repair();
        self.roll_out(0);
        self.settle();
        // Timers run out, then records become idle, and then their parents.
        for _ in 0..3 {
            self.pass_long_time(3 * WAIT);
            self.settle();
        }
        check_table(&self.network, &self.model);
    }

    fn take_one_of(&mut self, steps: &[(Step, u32)]) {
        let mut rest = self.random.u32(..steps.iter().map(|(_, frequency)| frequency).sum::<u32>());
        let node = self.pick(self.network.running());
        for (step, frequency) in steps {
            if rest < *frequency {
                if step(self, node).is_some() {
                    self.settle();
                }
                return;
            }
            rest -= frequency;
        }
    }

    /// Delivers the messages, and checks the nodes.
    fn settle(&mut self) {
        self.network.deliver();
        self.blind_spots.update(&self.network, &mut self.model);
        check_nodes(&self.network, &self.model);

        // Nodes that exchange stamps can order steps that are closer than their clocks.
        let is_in_step = self.network.is_whole() && self.network.lagging.is_none();
        let pause = if is_in_step && self.random.bool() { SECOND / 1000 } else { SECOND };
        self.network.pass_time(pause);
    }

    fn wait(&mut self, _: usize) -> Option<()> {
        // An idle record defeats older writes for ten minutes. A write that no other node has seen can be later.
        let is_apart = self.network.has_withheld_writes || self.network.lagging.is_some();
        if std::mem::replace(&mut self.has_waited_apart, is_apart) && is_apart {
            return None;
        }
        self.pass_long_time(WAIT);
        Some(())
    }

    fn pass_long_time(&mut self, duration: Stamp) {
        self.note(format!("wait {} s", duration / SECOND));
        self.network.pass_time(duration + SECOND);
        let now = self.network.time;
        self.update_models(|model| model.advance(now));
    }

    fn update_models(&mut self, update: impl Fn(&mut Cluster)) {
        update(&mut self.model);
        if let Some(fallback) = &mut self.fallback {
            update(fallback);
        }
    }

    fn note(&mut self, description: String) {
        self.steps.push(description);
    }

    fn is_extended(&self) -> bool {
        self.scope == Scope::Extended
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        self.random.choice(Vec::from_iter(choices)).unwrap()
    }

    /// Returns another value for a server or an entry, whose values `current` returns.
    fn pick_change(&mut self, current: impl Fn(&Self, Name) -> Setting) -> (Name, Setting) {
        let object = self.pick(self.focus.clone());
        let address = if self.is_extended() { self.random.u8(1..=2) } else { 1 };
        let entry = Name::Entry(object, self.pick(PATTERNS));
        let mut choices = match object {
            BANS => vec![(entry, Setting::Entries(vec![None])), (entry, Setting::Absent)],
            ROUTES => {
                let mut values = vec![Some(self.pick(TARGETS).to_owned())];
                if let Setting::Entries(known) = current(self, entry)
                    && self.is_extended()
                    && self.random.u8(..4) == 0
                {
                    values.splice(..0, known);
                }
                let setting = (entry, Setting::from_values(&values));
                vec![setting.clone(), setting.clone(), setting, (entry, Setting::Absent)]
            }
            _ if current(self, Name::Line(object)) == Setting::Absent => {
                vec![(Name::Line(object), Setting::Declared(address))]
            }
            _ => {
                let weights = [0, 10, 20].map(|weight| (Name::Weight(object), Setting::Weight(weight)));
                let states =
                    [true, true, false, false].map(|it| (Name::State(object), Setting::Maintenance(it)));
                let lines = [Setting::Absent, Setting::Declared(address)].map(|it| (Name::Line(object), it));
                [&weights[..], &states, &lines].concat()
            }
        };
        choices.retain(|(name, setting)| current(self, *name) != *setting);
        self.pick(choices)
    }
}
