//! Decides when a certificate is ordered. Times are seconds since 1970.
//!
//! A certificate is due at the time that the CA suggests (RFC 9773), or else after two thirds of its lifetime. It is due
//! at once if its `Provenance` (the CA, domains and options with which it was ordered) differs from the configuration.
//! Three delays can postpone the order: the back-off after a failure, the CA's `Retry-After`, and a minimum interval
//! after a success.
//!
//! A *placeholder* is the temporary certificate that a site has until its first order succeeds.

use super::order::PlacedOrder;
use lb_tls::{OrderOptions, Provenance};
use lb_wire::backoff::Backoff;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Initial and maximum delay of the exponential back-off after a failed order, as Let's Encrypt recommends.
const RETRY_DELAY: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(86_400));
/// Delay of one additional retry while a site has only a placeholder. Its first order can start before the network or
/// the VIP is ready.
const EARLY_RETRY_DELAY: Duration = Duration::from_secs(10);
/// Limit on the delay that `Retry-After` may impose. Rate limits of public CAs span up to a week.
const MAX_RETRY_AFTER: i64 = 7 * 86_400;
/// Initial delay between successful orders, in seconds. The delay grows if new certificates are due for renewal as
/// soon as they are issued. That happens when the local clock is far ahead.
const MIN_INTERVAL: i64 = 60;
/// Maximum delay between successful orders, in seconds.
const MAX_INTERVAL: i64 = 86_400;

/// Properties of the current certificate that determine when it is renewed.
pub(super) struct Current<'a> {
    /// The certificate's `notBefore` and `notAfter` times.
    pub(super) validity: (i64, i64),
    pub(super) names: &'a [String],
    pub(super) provenance: Option<&'a Provenance>,
    /// Identifier for ACME renewal information (RFC 9773, 4.1).
    pub(super) id: Option<String>,
}

/// The period in which the CA suggests a renewal.
#[derive(Clone, Copy, Debug)]
pub(super) struct RenewalWindow {
    pub(super) start: i64,
    pub(super) end: i64,
    /// A random time within the window.
    pub(super) renew_at: i64,
}

/// The renewal time that the CA suggests for one certificate.
#[derive(Debug)]
pub(super) struct Suggestion {
    pub(super) id: String,
    /// `None` if the CA suggests no window.
    pub(super) window: Option<RenewalWindow>,
    pub(super) next_poll: i64,
}

/// The last order, whose repetition is delayed after a success as well as after a failure.
#[derive(Clone, Debug)]
struct LastOrder {
    provenance: Provenance,
    /// The earliest time for an identical order. It does not delay an order with other settings.
    not_before: i64,
}

/// The minimum interval after a successful order.
#[derive(Clone, Copy, Debug)]
struct Interval {
    seconds: i64,
    end: i64,
}

/// A CA's `Retry-After`, which delays the certificate's next order from that CA even if other settings change.
#[derive(Debug)]
struct RetryAfter {
    /// URL of the CA's ACME directory.
    directory: String,
    not_before: i64,
}

/// The order history of one certificate, which survives reloads.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    /// The ACME directory URL that was configured when lb first checked the certificate. It is used only if
    /// there is no record of which CA issued the certificate. If the configured URL later differs, a new
    /// certificate is ordered.
    first_directory: Option<String>,
    /// The options that were configured when lb first checked the certificate.
    first_options: Option<OrderOptions>,
    /// Set by `acme renew` until an order succeeds.
    is_forced: bool,
    last_order: Option<LastOrder>,
    /// Number of consecutive failed orders.
    failures: u32,
    /// Kept only to detect a renewal loop. `last_order` enforces the delay.
    interval: Option<Interval>,
    retry_after: Option<RetryAfter>,
    pub(super) suggestion: Option<Suggestion>,
    pub(super) unfinished: Option<Unfinished>,
}

/// An order that the next attempt resumes, unless the configuration or the current certificate has changed.
#[derive(Debug)]
pub(super) struct Unfinished {
    pub(super) order: PlacedOrder,
    pub(super) configured: Provenance,
    /// Identifier of the certificate that the order renews.
    pub(super) replaces: Option<String>,
}

/// The part of a [`Schedule`] that survives a restart.
#[derive(Serialize, Deserialize)]
pub(super) struct BackOff {
    directory: String,
    domains: Vec<String>,
    key_type: Option<String>,
    profile: Option<String>,
    not_before: i64,
    failures: u32,
    interval: Option<i64>,
    retry_after: Option<i64>,
}

impl Schedule {
    /// Returns the delays to save across a restart, if a failed order or a renewal loop has caused any.
    pub(super) fn back_off(&self) -> Option<BackOff> {
        let LastOrder { provenance, not_before } = self.last_order.clone()?;
        let Provenance { directory, domains, options } = provenance;
        let interval =
            self.interval.map(|interval| interval.seconds).filter(|seconds| *seconds > MIN_INTERVAL);
        let failures = self.failures;
        if failures == 0 && interval.is_none() {
            return None;
        }

        let retry_after = self.retry_after.as_ref().map(|delay| delay.not_before);
        Some(BackOff {
            directory,
            domains,
            key_type: options.as_ref().map(|options| options.key_type.clone()),
            profile: options.and_then(|options| options.profile),
            not_before,
            failures,
            interval,
            retry_after,
        })
    }

    /// Adopts the delays of an earlier process, unless this one has its own history. Returns whether it did.
    pub(super) fn restore(&mut self, saved: BackOff, now: i64) -> bool {
        if self.is_forced || self.last_order.is_some() {
            return false;
        }

        // The limits apply again, because the clock may have been wrong.
        let interval = saved.interval.map(|interval| interval.clamp(MIN_INTERVAL, MAX_INTERVAL));
        let not_before =
            saved.not_before.min(now + interval.unwrap_or(0).max(RETRY_DELAY.max.as_secs().cast_signed()));
        let options = saved.key_type.map(|key_type| OrderOptions { key_type, profile: saved.profile });
        let provenance = Provenance { options, ..Provenance::new(&saved.directory, &saved.domains) };
        self.last_order = Some(LastOrder { provenance, not_before });
        self.failures = saved.failures;
        self.interval = interval.map(|seconds| Interval { seconds, end: not_before });
        self.retry_after = saved.retry_after.map(|time| RetryAfter {
            directory: saved.directory,
            not_before: time.min(now + MAX_RETRY_AFTER),
        });
        true
    }

    /// Returns the options with which a certificate was ordered. If it has no record of them, assumes `first_options`.
    pub(super) fn options_of<'a>(&'a self, provenance: Option<&'a Provenance>) -> Option<&'a OrderOptions> {
        provenance.and_then(|provenance| provenance.options.as_ref()).or(self.first_options.as_ref())
    }

    /// Returns the time at which to order a replacement for the `current` certificate, or 0 for immediately.
    /// `configured` holds the configured order.
    pub(super) fn due(&mut self, current: &Current<'_>, configured: &Provenance) -> i64 {
        if self.first_options.is_none() {
            self.first_options.clone_from(&configured.options);
        }
        let has_same_options = self.options_of(current.provenance) == configured.options.as_ref();
        let is_unchanged = match current.provenance {
            Some(provenance) => provenance.matches(configured),
            // The certificate's origin is unknown. Keep it while it covers the domains and the configured CA stays.
            None => {
                *self.first_directory.get_or_insert_with(|| configured.directory.clone())
                    == configured.directory
                    && configured.domains.iter().all(|domain| covers(current.names, domain))
            }
        };

        let (start, end) = current.validity;
        let suggestion =
            self.suggestion.as_ref().filter(|suggestion| Some(&suggestion.id) == current.id.as_ref());
        let renewal = if self.is_forced || !is_unchanged || !has_same_options {
            0
        } else if let Some(window) = suggestion.and_then(|suggestion| suggestion.window) {
            // Leave time for retries, whatever the CA suggests.
            window.renew_at.min(end - (end - start) / 12)
        } else {
            end - (end - start) / 3
        };

        let same_order = self.last_order.as_ref().filter(|last| last.provenance.matches(configured));
        let back_off_end = same_order.map_or(0, |last| last.not_before);
        let retry_after = self.retry_after.as_ref().filter(|delay| delay.directory == configured.directory);
        let retry_after_end = retry_after.map_or(0, |delay| delay.not_before);
        renewal.max(back_off_end).max(retry_after_end)
    }

    /// Makes the certificate due at once, on the operator's command.
    pub(super) fn force(&mut self) {
        self.is_forced = true;
        self.last_order = None;
        self.retry_after = None;
    }

    pub(super) fn is_forced(&self) -> bool {
        self.is_forced
    }

    /// Records a successful certificate order and sets a minimum delay before the next one.
    ///
    /// Returns true if lb seems to be in a renewal loop: the same order was repeated almost as soon as it was
    /// allowed. The delay is then lengthened.
    pub(super) fn succeeded(&mut self, order: Provenance, now: i64) -> bool {
        let is_repeat =
            !self.is_forced && self.last_order.as_ref().is_some_and(|last| last.provenance.matches(&order));
        let looping_interval =
            self.interval.filter(|previous| is_repeat && now < previous.end + previous.seconds);
        let seconds =
            looping_interval.map_or(MIN_INTERVAL, |previous| (previous.seconds * 4).min(MAX_INTERVAL));
        let end = now + seconds;
        *self = Self {
            last_order: Some(LastOrder { provenance: order, not_before: end }),
            interval: Some(Interval { seconds, end }),
            ..Self::default()
        };
        looping_interval.is_some()
    }

    /// Returns the number of consecutive failed orders. Returns 0 if the next attempt is long overdue, which means that
    /// the retries have stopped, as on a node that is no longer the leader.
    pub(super) fn current_failures(&self, now: i64) -> u32 {
        const OVERDUE_SECONDS: i64 = 300;
        let next = [
            self.last_order.as_ref().map(|last| last.not_before),
            self.retry_after.as_ref().map(|delay| delay.not_before),
        ];
        if next.into_iter().flatten().any(|time| now < time + OVERDUE_SECONDS) { self.failures } else { 0 }
    }

    /// Records a failed order and returns the seconds until the next attempt.
    pub(super) fn failed(
        &mut self,
        order: Provenance,
        retry_after: Option<u64>,
        is_placeholder: bool,
        now: i64,
    ) -> i64 {
        if self.last_order.as_ref().is_some_and(|last| !last.provenance.matches(&order)) {
            self.failures = 0;
        }
        let delay = match self.failures {
            0 if is_placeholder => EARLY_RETRY_DELAY,
            failures if is_placeholder => RETRY_DELAY.nth(failures - 1),
            failures => RETRY_DELAY.nth(failures),
        };

        let back_off = delay.as_secs().cast_signed();
        let requested =
            retry_after.map_or(0, |delay| delay.min(MAX_RETRY_AFTER.unsigned_abs()).cast_signed());
        self.failures = self.failures.saturating_add(1);
        self.retry_after =
            Some(RetryAfter { directory: order.directory.clone(), not_before: now + requested });
        self.last_order = Some(LastOrder { provenance: order, not_before: now + back_off });
        back_off.max(requested)
    }
}

/// Returns whether a certificate for `names` is valid for `domain`.
fn covers(names: &[String], domain: &str) -> bool {
    let parent = domain.split_once('.').map(|(_, parent)| parent);
    names.iter().any(|name| name == domain || (parent.is_some() && name.strip_prefix("*.") == parent))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(directory: &str, domains: &str) -> Provenance {
        Provenance::new(directory, &lb_tls::hosts(domains))
    }

    fn current<'a>(names: &'a [String], provenance: Option<&'a Provenance>) -> Current<'a> {
        Current { validity: (1000, 10_000), names, provenance, id: Some("id".into()) }
    }

    #[test]
    fn unrecorded_options_cause_an_order_only_when_they_change() {
        let issued = order("d", "a");
        let mut schedule = Schedule::default();
        let due = ["P-256", "RSA-2048"].map(|key_type| {
            let options = Some(OrderOptions { key_type: key_type.into(), profile: None });
            schedule.due(&current(&[], Some(&issued)), &Provenance { options, ..issued.clone() })
        });
        assert_eq!(due, [7000, 0]);
    }

    #[test]
    fn orders_at_two_thirds_of_the_lifetime_or_when_the_order_changes() {
        let issued = order("d", "a,b");
        let due = |configured| Schedule::default().due(&current(&[], Some(&issued)), &configured);
        assert_eq!(due(order("d", "b,a")), 7000);
        assert_eq!([due(order("d", "a")), due(order("d", "a,b,c")), due(order("e", "a,b"))], [0; 3]);
    }

    #[test]
    fn keeps_a_certificate_of_unknown_origin_while_it_covers_the_domains() {
        let names = ["*.x".to_owned()];
        let mut schedule = Schedule::default();
        let mut due = |configured| schedule.due(&current(&names, None), &configured);
        assert_eq!([due(order("d", "a.x")), due(order("d", "a.x,x")), due(order("e", "a.x"))], [7000, 0, 0]);
    }

    #[test]
    fn follows_the_suggested_window_of_the_same_certificate() {
        let issued = order("d", "a");
        for (id, chosen, expected) in [("id", 2000, 2000), ("other", 2000, 7000), ("id", 99_999, 9250)] {
            let window = Some(RenewalWindow { start: 0, end: 0, renew_at: chosen });
            let suggestion = Suggestion { id: id.into(), window, next_poll: 0 };
            let mut schedule = Schedule { suggestion: Some(suggestion), ..Schedule::default() };
            assert_eq!(schedule.due(&current(&[], Some(&issued)), &issued), expected);
        }
    }

    #[test]
    fn certificates_that_are_always_due_are_ordered_ever_more_rarely() {
        let current = current(&[], None);
        let mut schedule = Schedule::default();
        let mut now = 0;
        for _ in 0..8 {
            schedule.succeeded(order("d", "a"), now);
            now = schedule.due(&current, &order("d", "a")) + 5;
        }
        assert!(now > 2 * 86_400);
        assert!(!schedule.succeeded(order("d", "a"), now + 60 * 86_400));
    }

    #[test]
    fn retries_slow_down_to_one_a_day_until_the_order_changes() {
        for (is_placeholder, first) in [(false, [60, 120, 240]), (true, [10, 60, 120])] {
            let mut schedule = Schedule::default();
            let delays: Vec<i64> =
                (0..14).map(|_| schedule.failed(order("d", "a"), None, is_placeholder, 0)).collect();
            assert_eq!(delays[..3], first);
            assert_eq!(delays[12..], [86_400; 2]);
            assert_eq!(schedule.failed(order("d", "b"), None, is_placeholder, 0), first[0]);
        }
    }

    #[test]
    fn retry_after_outlasts_a_changed_order_but_back_off_does_not() {
        let current = current(&[], None);
        let mut schedule = Schedule::default();
        assert_eq!(schedule.failed(order("d", "a"), None, false, 100), 60);
        assert_eq!(
            [schedule.due(&current, &order("d", "a")), schedule.due(&current, &order("d", "b"))],
            [160, 100]
        );
        assert_eq!(schedule.failed(order("d", "a"), Some(500), false, 100), 500);
        assert_eq!(
            [schedule.due(&current, &order("d", "b")), schedule.due(&current, &order("e", "b"))],
            [600, 0]
        );
        schedule.force();
        assert_eq!(schedule.due(&current, &order("d", "a")), 0);
    }
}
