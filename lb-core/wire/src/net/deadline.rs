//! A reusable deadline that needs no timer operation per request.
//!
//! Each connection has one deadline for all of its timeouts. Setting it only writes a field, so a request
//! rarely has to update tokio's timer.
//!
//! A distant timeout needs no tokio timer at all if the task has an *alarm*: an entry in a list of its thread, which
//! wakes the task when the timeout comes near (see `Deadline::with_alarm`).
//!
//! Before a timeout is reported, the event loop polls the sockets once more. This matters when a thread has
//! stalled, because data may have arrived in time without being noticed. Without that poll, health checks
//! with short intervals would mark servers down on a busy machine.

use crate::sessions::KillWatch;
use crate::thread::{PhaseWatch, set_alarm};
use std::future::Future;
use std::num::NonZeroU32;
use std::pin::{Pin, pin};
use std::task::Context;
use std::time::{Duration, Instant};
use tokio::time::Sleep;

/// Time at which a task's current wait times out.
///
/// Postponing a deadline does not reset its tokio timer. The timer fires at the old time and is then set
/// again. Only one task may use a deadline: the timer keeps that task's waker, so later polls need only
/// check whether the timer has fired.
#[derive(Debug, Default)]
pub struct Deadline {
    at: Option<Instant>,
    /// Whether `sleep` has the task's waker.
    has_registered_waker: bool,
    /// Detects that an operator has killed the session that uses this deadline. The deadline then fires
    /// immediately.
    kill_watch: KillWatch,
    /// The [`fingerprint`] of the last expiry time for which the event loop got its extra poll of the sockets, or 0.
    /// If it matches the current expiry time, `poll` reports the timeout.
    yielded_for: u32,
    /// Identifies the task's alarm, if it has one: the key of its [`PhaseWatch`], plus 1 so that it is never zero.
    alarm_key: Option<NonZeroU32>,
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Deadline {
    /// Sets the expiry time. `None` disables the deadline.
    #[inline]
    pub fn set(&mut self, at: Option<Instant>) {
        self.at = at;
    }

    /// Sets the expiry to `timeout` after `now`. `None` or zero disables it, like `timeout ... 0`
    /// in the configuration.
    #[inline]
    pub fn after(&mut self, now: Instant, timeout: Option<Duration>) {
        self.at = timeout.filter(|timeout| !timeout.is_zero()).and_then(|timeout| now.checked_add(timeout));
    }

    /// Makes the deadline fire early if an operator kills the session that `kill_watch` refers to. A kill is
    /// reported only once.
    #[inline]
    pub fn watch(&mut self, kill_watch: KillWatch) {
        self.kill_watch = kill_watch;
    }

    /// Uses the alarm of `task` for distant timeouts, so that most connections never need a timer. `task` must belong to
    /// the task that polls this deadline, outlive its use, and serve no other deadline.
    #[inline]
    pub fn with_alarm(self, task: &PhaseWatch) -> Self {
        let alarm_key = u32::try_from(task.key() + 1).ok().and_then(NonZeroU32::new);
        Self { alarm_key, sleep: None, has_registered_waker: false, ..self }
    }

    /// Returns `true` on the first call after the task's session was killed, for example by `shutdown
    /// session`. Does not check the expiry time.
    #[inline]
    pub fn take_kill(&self) -> bool {
        self.kill_watch.take_kill()
    }

    /// Returns whether the deadline fired because the session was killed.
    #[inline]
    pub fn was_killed(&self) -> bool {
        self.kill_watch.is_ending()
    }

    /// Returns the reason of the [`KillFlag`](crate::sessions::KillFlag) that has killed the session, if one has.
    pub fn kill_reason(&self) -> Option<u8> {
        self.kill_watch.kill_reason()
    }

    /// Returns the expiry time, if one is set.
    #[inline]
    pub fn at(&self) -> Option<Instant> {
        self.at
    }

    /// Returns `true` if the deadline has passed or the session was killed. Otherwise schedules a wake-up.
    ///
    /// Before a timeout is reported, the event loop polls the sockets once more. Data that arrived in time
    /// is therefore found even if the thread was stalled.
    #[inline]
    pub fn poll(&mut self, cx: &mut Context<'_>) -> bool {
        if self.kill_watch.take_kill_before_wait(self.at.is_none()) {
            return true;
        }
        let Some(at) = self.at else { return false };
        if let Some(key) = self.alarm_key {
            // `set_alarm` declines a timeout that is near, which then needs the precise timer below.
            let has_alarm = set_alarm(key.get() as usize - 1, at);
            if has_alarm {
                return false;
            }
        }

        // A running timer that fires no later than `at` needs no update.
        if self.has_registered_waker
            && let Some(sleep) = &self.sleep
            && sleep.deadline() <= at.into()
            && !sleep.is_elapsed()
        {
            return false;
        }
        self.poll_timer(at, cx)
    }

    /// Returns whether to report the timeout `at`. If `at` is still in the future, sets the timer for it.
    #[cold]
    fn poll_timer(&mut self, at: Instant, cx: &mut Context<'_>) -> bool {
        loop {
            if Instant::now() >= at {
                if self.yielded_for == fingerprint(at) {
                    return true;
                }
                return self.confirm_expiry(at, cx);
            }
            let sleep = self.sleep.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(at.into())));
            if sleep.deadline() > at.into() || sleep.is_elapsed() {
                sleep.as_mut().reset(at.into());
            }
            if sleep.as_mut().poll(cx).is_pending() {
                self.has_registered_waker = true;
                return false;
            }
        }
    }

    /// Ensures that the event loop polls the sockets before a timeout is reported. If the timer has fired,
    /// the event loop has just done so, and this returns `true`. Otherwise the task yields once.
    fn confirm_expiry(&mut self, at: Instant, cx: &mut Context<'_>) -> bool {
        self.yielded_for = fingerprint(at);
        if self.sleep.as_ref().is_some_and(|sleep| sleep.deadline() == at.into() && sleep.is_elapsed()) {
            return true;
        }
        pin!(tokio::task::yield_now()).poll(cx).is_ready()
    }
}

/// Returns a non-zero number that distinguishes `at` from nearby times. It is a quarter of the size of an `Instant`.
fn fingerprint(at: Instant) -> u32 {
    crate::clock::micros_at(at) as u32 | 1
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;

    #[tokio::test]
    async fn distant_deadline_gets_its_timer_when_the_alarm_rings() {
        let now = Instant::now();
        crate::thread::ring_alarms(now);
        let task = tokio::spawn(async move {
            let watch = crate::thread::watch_phase(&crate::sessions::waker().await);
            let mut deadline = Deadline::default().with_alarm(&watch);
            deadline.after(now, Some(Duration::from_millis(1)));
            expire(&mut deadline).await;
        });
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!task.is_finished());
        crate::thread::ring_alarms(Instant::now());
        task.await.unwrap();
    }

    async fn expire(deadline: &mut Deadline) {
        poll_fn(|cx| if deadline.poll(cx) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    #[tokio::test]
    async fn deadline_can_be_postponed_and_advanced() {
        let mut deadline = Deadline::default();
        let start = Instant::now();
        deadline.after(start, Some(Duration::from_millis(10)));
        assert!(!poll_fn(|cx| Poll::Ready(deadline.poll(cx))).await);
        deadline.after(start, Some(Duration::from_millis(30)));
        expire(&mut deadline).await;
        assert!(start.elapsed() >= Duration::from_millis(30));
        let start = Instant::now();
        deadline.after(start, Some(Duration::from_secs(60)));
        assert!(!poll_fn(|cx| Poll::Ready(deadline.poll(cx))).await);
        deadline.after(start, Some(Duration::from_millis(5)));
        expire(&mut deadline).await;
        assert!(start.elapsed() < Duration::from_secs(30));
    }

    #[tokio::test]
    async fn data_received_in_time_wins_after_a_thread_stall() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let accepted = listener.accept().unwrap().0;
        accepted.set_nonblocking(true).unwrap();
        let accepted = tokio::net::TcpStream::from_std(accepted).unwrap();
        let mut byte = [0];
        assert!(accepted.try_read(&mut byte).is_err());
        let mut deadline = Deadline::default();
        deadline.after(Instant::now(), Some(Duration::from_millis(5)));
        std::io::Write::write_all(&mut stream, b"x").unwrap();
        std::thread::sleep(Duration::from_millis(10));
        let in_time = poll_fn(|cx| match accepted.poll_read_ready(cx) {
            Poll::Ready(_) => Poll::Ready(true),
            Poll::Pending if deadline.poll(cx) => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        });
        assert!(in_time.await);
        expire(&mut deadline).await;
    }

    #[tokio::test]
    async fn zero_timeout_disables_the_deadline() {
        let mut deadline = Deadline::default();
        deadline.after(Instant::now(), Some(Duration::ZERO));
        assert_eq!(deadline.at(), None);
    }
}
