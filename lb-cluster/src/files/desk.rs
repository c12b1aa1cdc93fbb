//! Staging area for pushed configurations. Only one push is validated at a time, so that two pushes
//! cannot change the nodes concurrently.

use super::levels::Levels;
use super::register::Digest;
use super::talk::{Checked, PushId, Told};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time without a request from the initiating node after which its push is considered abandoned.
const FORGOTTEN: Duration = Duration::from_secs(20);
/// Number of configurations cached in memory: the running one and the next.
const TEXTS: usize = 2;

/// Content of a configuration file, shared between the tasks that send and validate it.
pub type Text = Arc<Vec<u8>>;

/// Configuration submitted to this node for validation.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub push: PushId,
    /// Name of the node from which to fetch the content.
    pub from: String,
    pub digest: Digest,
    pub length: usize,
}

#[derive(Debug)]
struct Held {
    candidate: Candidate,
    heard: Instant,
    begun: bool,
    found: Option<Checked>,
}

/// Cached configurations, the push being validated, and the results of recent installs.
#[derive(Debug, Default)]
pub struct Desk {
    held: Option<Held>,
    texts: Vec<(Digest, Text)>,
    /// Version currently running.
    pub version: u64,
    /// Version that failed to load, with the error.
    pub failed: Option<(u64, String)>,
    /// Server availability just before the running version was installed.
    pub before: Option<Levels>,
}

impl Desk {
    /// Registers `candidate` for validation, or returns the progress of its validation.
    pub fn ask(&mut self, candidate: Candidate, now: Instant) -> Told {
        match &mut self.held {
            Some(held) if held.candidate.push == candidate.push => {
                held.heard = now;
                held.found.clone().map_or(Told::Wait, Told::Checked)
            }
            Some(held) if now.saturating_duration_since(held.heard) < FORGOTTEN => Told::Busy,
            _ => {
                self.held = Some(Held { candidate, heard: now, begun: false, found: None });
                Told::Wait
            }
        }
    }

    /// Returns the candidate to validate, at most once per push.
    pub fn next(&mut self) -> Option<Candidate> {
        let held = self.held.as_mut().filter(|held| !held.begun)?;
        held.begun = true;
        Some(held.candidate.clone())
    }

    /// Stores the validation result for the initiating node to poll.
    pub fn found(&mut self, push: PushId, checked: Checked) {
        if let Some(held) = self.held.as_mut().filter(|held| held.candidate.push == push) {
            held.found = Some(checked);
        }
    }

    /// Releases the reservation of `push`, so that another push can be validated.
    pub fn withdraw(&mut self, push: PushId) {
        self.held.take_if(|held| held.candidate.push == push);
    }

    pub fn text(&self, digest: &Digest) -> Option<Text> {
        self.texts.iter().find(|(of, _)| of == digest).map(|(_, text)| Arc::clone(text))
    }

    /// Caches a configuration, evicting the oldest one if the cache is full.
    pub fn hold(&mut self, digest: Digest, text: Text) {
        self.texts.retain(|(of, _)| *of != digest);
        if self.texts.len() == TEXTS {
            self.texts.remove(0);
        }
        self.texts.push((digest, text));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::NodeId;

    fn candidate(number: u64) -> Candidate {
        let digest = Digest::of(&number.to_le_bytes());
        Candidate { push: (NodeId(1), number), from: "lb1".into(), digest, length: 8 }
    }

    #[test]
    fn one_push_at_a_time_is_checked() {
        let (mut desk, now) = (Desk::default(), Instant::now());
        assert_eq!(desk.ask(candidate(1), now), Told::Wait);
        assert_eq!(desk.ask(candidate(2), now), Told::Busy);
        assert_eq!(desk.next().map(|next| next.push.1), Some(1));
        assert!(desk.next().is_none());
        desk.found((NodeId(1), 2), Checked::default());
        assert_eq!(desk.ask(candidate(1), now), Told::Wait);
        desk.found((NodeId(1), 1), Checked::default());
        assert_eq!(desk.ask(candidate(1), now), Told::Checked(Checked::default()));
        desk.withdraw((NodeId(1), 2));
        assert_eq!(desk.ask(candidate(2), now), Told::Busy);
        desk.withdraw((NodeId(1), 1));
        assert_eq!(desk.ask(candidate(2), now), Told::Wait);
        // The initiator of the pending push has died, so its reservation expires.
        assert_eq!(desk.ask(candidate(3), now + FORGOTTEN), Told::Wait);
    }

    #[test]
    fn two_texts_are_held() {
        let mut desk = Desk::default();
        let digests = [b"a", b"b", b"c"].map(|text| Digest::of(text));
        for digest in &digests {
            desk.hold(digest.clone(), Text::default());
            desk.hold(digest.clone(), Text::default());
        }
        assert_eq!(digests.map(|digest| desk.text(&digest).is_some()), [false, true, true]);
    }
}
