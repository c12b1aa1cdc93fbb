//! Computes password hashes outside the traffic threads.
//!
//! A fetch cannot wait. The compiler therefore puts an implicit rule before each rule that needs a hashed password.
//! The implicit rule waits for the hash and caches the result, where the fetch then finds it. It decides nothing:
//! a fetch that finds no result computes the hash itself.

use super::{Users, basic};
use crate::base::crypt::Hash;
use crate::base::password_cache;
use crate::model::acl::Condition;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::rule::action::Action;
use crate::model::rule::{Reply, Verdict, error_reply};
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// Limit on the number of hashes that are computed at once, and thereby on their memory.
const MAX_THREADS: usize = 8;
/// Limit on the time that a request waits for its turn and its hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

/// One permit per hashing thread. The limit is per process, so that guessed passwords can occupy at most half of the
/// CPUs, however many plans exist.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| {
    let half_of_cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get() / 2);
    Semaphore::new(half_of_cpus.clamp(1, MAX_THREADS))
});

/// The implicit rules that a section's expressions need, and that no ruleset has taken yet.
#[derive(Default)]
pub(crate) struct HashRules {
    pub(crate) pending: Vec<HashRule>,
    /// The userlists that each named ACL reads. An ACL is compiled only at its first use.
    userlists_by_acl: HashMap<String, Vec<Arc<Users>>>,
}

/// An implicit rule that hashes the request's password for one userlist.
pub(crate) struct HashRule {
    /// The part of the original rule's condition that precedes the fetch. If it is false, no hash is needed.
    pub(crate) condition: Option<Condition>,
    pub(crate) action: HashPassword,
}

impl HashRules {
    /// Adds a pending rule that hashes the request's password for `users`.
    pub(super) fn request(&mut self, users: Arc<Users>) {
        // Count the CPUs now, because a traffic thread may be pinned to one CPU and would count only that.
        LazyLock::force(&THREADS);
        self.pending.push(HashRule { condition: None, action: HashPassword(users) });
    }

    /// Puts `condition` on the pending rules from index `first`.
    pub(crate) fn restrict(&mut self, first: usize, condition: impl Fn() -> Option<Condition>) {
        for rule in self.pending.iter_mut().skip(first) {
            if let Some(condition) = condition() {
                rule.condition = Some(condition);
            }
        }
    }

    /// Records that the pending rules from index `first` belong to the ACL `name`.
    pub(crate) fn assign_to_acl(&mut self, first: usize, name: &str) {
        for HashRule { action: HashPassword(users), .. } in self.pending.iter().skip(first) {
            let lists = self.userlists_by_acl.entry(name.to_owned()).or_default();
            if !lists.iter().any(|list| list.name == users.name) {
                lists.push(Arc::clone(users));
            }
        }
    }

    /// Adds the pending rules of the ACL `name` again, when a further condition uses the already compiled ACL.
    pub(crate) fn request_for_acl(&mut self, name: &str) {
        for users in self.userlists_by_acl.get(name).cloned().unwrap_or_default() {
            self.request(users);
        }
    }
}

/// The action of a [`HashRule`].
pub(crate) struct HashPassword(Arc<Users>);

impl Action for HashPassword {
    fn run(&self, exchange: &mut Exchange) -> Verdict {
        let Some((user, password)) = basic(exchange) else { return Verdict::Continue };
        let Some(entry) = self.0.users.get(&*user) else { return Verdict::Continue };
        let Some(hash) = entry.password.hash_for(&password) else { return Verdict::Continue };
        if password_cache::get(&hash.text, &password).is_some() {
            return Verdict::Continue;
        }
        // A caller of `Ruleset::run` without a runtime cannot wait.
        if tokio::runtime::Handle::try_current().is_err() {
            return Verdict::Continue;
        }

        exchange.suspend(HASH_TIMEOUT, fill_cache(Arc::clone(hash), password), |done, exchange| match done {
            Some(()) => Verdict::Continue,
            // The hash timed out. A TCP session, which is the only kind with `peeked`, cannot receive an error page.
            None if exchange.peeked.is_some() => Verdict::Reject,
            None => {
                let message = error_reply(exchange, 503);
                Verdict::Reply(Reply {
                    message,
                    denied: false,
                    cause: Cause::Resource,
                    phase: Phase::Request,
                })
            }
        })
    }
}

/// Compares `password` with `hash` on another thread, and caches the result on the calling thread.
///
/// If the future is dropped, a running thread keeps its permit until it ends.
pub(super) async fn fill_cache(hash: Arc<Hash>, password: Vec<u8>) {
    let permit = THREADS.acquire().await;
    // Check again after the wait, because a browser sends many requests with the same password at once.
    if password_cache::get(&hash.text, &password).is_some() {
        return;
    }

    let (sender, receiver) = oneshot::channel();
    let compare = move || {
        let is_correct = hash.matches(&password);
        // Sending fails only if the request no longer waits for the result.
        let _ = sender.send((is_correct, hash, password, permit));
    };
    // Unlike `spawn_blocking`, this does not panic when the system refuses a thread.
    if std::thread::Builder::new().name("lb-password".into()).spawn(compare).is_err() {
        return;
    }

    if let Ok((is_correct, hash, password, _permit)) = receiver.await {
        password_cache::insert(&hash.text, &password, is_correct);
    }
}
