//! The operator's rules for one VIP group: its own track scripts, its state scripts and its pause grace.
//!
//! A track script tests the node's health. A state script, such as `notify-master`, runs when the node's role changes.
//! Scripts may need privileges, so a [`PolicyService`] runs them, and the node's [`GroupPolicy`] communicates with it
//! over sockets.

use super::{Account, Script, Tracker, Watch};
use crate::notify::{Progress, StateRunner, StateScript, StateSender};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The configuration of a [`GroupPolicy`].
#[derive(Clone, Debug, Default)]
pub struct PolicySettings {
    /// The `track-script` lines that apply to this group alone.
    pub tracked: Vec<(Script, Option<Account>)>,
    pub state_scripts: Vec<StateScript>,
    /// Time for which a new holder does not reset the connections of a silent predecessor, which may only be paused.
    pub pause_grace: Duration,
    /// Flag that the node sets while it is unhealthy, but no other node is healthier. It then announces the anycast
    /// addresses anyway.
    pub last_resort: Option<Arc<AtomicBool>>,
    /// Whether the group's address is neither on an interface nor routed by lb. A script may move such an address.
    pub is_external: bool,
}

/// The node's half of the policy. See [`PolicySettings`] for the fields that are copied from there.
#[derive(Debug, Default)]
pub struct GroupPolicy {
    track_results: Option<Watch>,
    /// Triggers the state scripts, if there are any.
    pub states: Option<StateSender>,
    pub pause_grace: Duration,
    pub last_resort: Option<Arc<AtomicBool>>,
    pub is_external: bool,
    threads: Option<PolicyThreads>,
}

/// The privileged half of the policy, which may run in another process.
#[derive(Debug)]
pub struct PolicyService {
    tracked: Vec<(Script, Option<Account>)>,
    track_socket: Option<OwnedFd>,
    states: Option<StateRunner>,
}

/// The threads that run a group's scripts.
#[derive(Debug)]
pub struct PolicyThreads {
    tracker: Option<Tracker>,
    states: Option<JoinHandle<()>>,
}

impl PolicySettings {
    /// Creates the two halves.
    ///
    /// # Errors
    /// Fails if a socket pair cannot be created.
    pub fn open(self) -> io::Result<(GroupPolicy, PolicyService)> {
        let Self { tracked, state_scripts, pause_grace, last_resort, is_external } = self;
        let mut policy = GroupPolicy {
            track_results: None,
            states: None,
            pause_grace,
            last_resort,
            is_external,
            threads: None,
        };
        let mut service = PolicyService { tracked, track_socket: None, states: None };

        if !service.tracked.is_empty() {
            let (track_results, track_socket) = super::pair()?;
            policy.track_results = Some(track_results);
            service.track_socket = Some(track_socket);
        }
        if !state_scripts.is_empty() {
            let (sender, runner) = StateSender::open(state_scripts)?;
            policy.states = Some(sender);
            service.states = Some(runner);
        }
        Ok((policy, service))
    }
}

impl GroupPolicy {
    /// Takes ownership of threads that run in this process, so that dropping the policy joins them.
    pub fn with(mut self, threads: PolicyThreads) -> Self {
        self.threads = Some(threads);
        self
    }

    /// Returns the progress of the `notify-master` script, if there is one and the address is external.
    pub fn move_progress(&self) -> Option<Progress> {
        if !self.is_external {
            return None;
        }
        self.states.as_ref()?.master_progress()
    }

    /// Returns how many of the group's own track scripts fail.
    pub(crate) fn failing_scripts(&mut self) -> u8 {
        self.track_results.as_mut().map_or(0, Watch::failing)
    }
}

impl Drop for GroupPolicy {
    fn drop(&mut self) {
        // The threads exit once these sockets are closed.
        self.track_results = None;
        self.states = None;
        if let Some(threads) = self.threads.take() {
            threads.wait();
        }
    }
}

impl PolicyService {
    /// Spawns the threads that the group's scripts need, if any.
    ///
    /// # Errors
    /// Fails if a thread cannot be spawned.
    pub fn start(self) -> io::Result<PolicyThreads> {
        let mut threads = PolicyThreads { tracker: None, states: None };
        if let Some(track_socket) = self.track_socket {
            threads.tracker = Some(Tracker::start(track_socket, self.tracked)?);
        }
        if let Some(runner) = self.states {
            threads.states = Some(thread::Builder::new().name("lb-state".into()).spawn(|| runner.run())?);
        }
        Ok(threads)
    }
}

impl PolicyThreads {
    /// Waits until the [`GroupPolicy`] is gone and the last script has run.
    pub fn wait(self) {
        if let Some(tracker) = self.tracker {
            tracker.wait();
        }
        if let Some(thread) = self.states {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}
