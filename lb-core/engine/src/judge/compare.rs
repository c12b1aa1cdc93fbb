//! Estimates how many requests an object (a listener, frontend, backend or server) has lost, by comparing its recent
//! outcomes (`after`) with a baseline (`before`).
//!
//! Failures, such as refused server connections, are judged by their share of all requests. Other bad outcomes, such as
//! 4xx responses, can be provoked by any client. They count only as far as they have *displaced* successes:
//!
//! | Before | After | Verdict |
//! |---|---|---|
//! | 100 served | 100 served, 50 refused | No loss: a scanner has added requests. |
//! | 100 served | 50 served | No loss: there is less traffic. |
//! | 100 served | 50 served, 50 refused | 50 requests are displaced. |
//!
//! Each `detect_` function tests for one kind of [`Loss`], which is *certain* if it is statistically significant.
//! A *timely* response is one that is served and is not slow.

use super::rules::Rules;
use super::window::Window;

/// Share of the requests below which a loss is ordinary noise.
pub(super) const MIN_SHARE: f64 = 0.05;
/// Width of a strict confidence interval, in standard deviations.
const Z_STRICT: f64 = 3.0;
/// Width of a lenient interval, for a comparison with a constant or alongside other evidence.
const Z_LENIENT: f64 = 2.0;
/// Number of displaced requests below which no loss is certain.
const MIN_DISPLACED: f64 = 8.0;
/// Number of earlier requests that a comparison of shares needs.
const MIN_BASELINE_REQUESTS: f64 = 5.0;
/// Length from which a baseline shows the usual share of slow requests, in seconds.
const MIN_BASELINE_SECONDS: f64 = 10.0;
/// Bad outcomes that outnumber the missing successes by this factor are a *flood*: additional traffic, not lost service.
const FLOOD_FACTOR: f64 = 2.0;
/// A flood counts as a loss only if nearly all timely responses are missing for this many seconds.
const MIN_FLOOD_SECONDS: f64 = 4.0;
/// The largest fall in timely responses, as a share, that normal variation of the traffic can explain.
const MAX_USUAL_FALL: f64 = 0.95;
/// If this share of the baseline is slow, as with long polls, slow responses count only if they displace timely ones.
const LONG_POLL_SHARE: f64 = 0.1;
/// The share of the requests whose clients may give up waiting on a healthy site.
const MAX_UNANSWERED_SHARE: f64 = 0.1;
const NEARLY_ALL: f64 = 0.9;
/// An object counts as hung if more than this share of its requests, and at least `MIN_HUNG` of them, are abandoned.
pub(super) const HANG_SHARE: f64 = 0.7;
const MIN_HUNG: f64 = 3.0;
/// Coefficient of variation above which the request rate is too irregular to tell whether slow requests have replaced
/// timely ones.
pub(super) const MAX_STEADY_VARIATION: f64 = 0.6;
/// Time for which slow requests must be observed before they are accepted as harmless additional traffic, in seconds.
const DELAY_OBSERVATION_SECONDS: f64 = 24.0;
/// Share by which the timely responses must fall for refusals to count.
const MIN_FALL: f64 = 0.08;
/// Latency below which no response is slow, in milliseconds.
const MIN_SLOW_MILLIS: f64 = 1000.0;
/// Replaces `MIN_SLOW_MILLIS` once fewer than half as many responses as before are faster than this.
const MIN_SLOWDOWN_MILLIS: f64 = 250.0;
/// A response is slow if it takes this many times as long as in the baseline.
const SLOW_FACTOR: f64 = 4.0;
/// A response is an outlier if it takes this many times as long as on the other servers.
const PEER_SLOW_FACTOR: f64 = 10.0;

/// The most frequent outcome of the lost requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Failed,
    Refused,
    Abandoned,
    FailedHandshake,
    Slow,
    Waiting,
}

impl Cause {
    pub(crate) fn is_delay(self) -> bool {
        matches!(self, Self::Slow | Self::Waiting)
    }
}

/// An estimate of the service that clients have lost in one window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss {
    pub cause: Cause,
    /// Numbers of affected and unaffected requests.
    pub(crate) lost: f64,
    pub(crate) kept: f64,
    /// Whether chance cannot explain the loss.
    pub is_certain: bool,
    /// The part of `lost` that a rule or an operator has asked for.
    pub(super) intended: f64,
}

impl Loss {
    const NONE: Self = Self { cause: Cause::Failed, lost: 0.0, kept: 0.0, is_certain: false, intended: 0.0 };

    pub(crate) fn is_intended(&self) -> bool {
        self.intended > self.lost / 2.0
    }

    pub fn share(&self) -> f64 {
        if self.lost > 0.0 { self.lost / (self.lost + self.kept) } else { 0.0 }
    }

    /// Returns the certain loss, or else the larger one.
    pub(super) fn worse(self, other: Self) -> Self {
        if (other.is_certain, other.lost) > (self.is_certain, self.lost) { other } else { self }
    }
}

/// Estimates how much of the service in `before` is lost in `after`.
pub(super) fn compare(before: &Window, after: &Window, rules: &Rules) -> Loss {
    let loss = detect_failures(before, after, rules)
        .worse(detect_displacement(before, after))
        .worse(detect_outage(after))
        .worse(detect_unanswered(after))
        .worse(detect_hang(before, after))
        .worse(detect_degradation(before, after, rules))
        .worse(detect_lost_route(before, after));
    let intended = match loss.cause {
        Cause::Failed => after.intended_failures,
        // A site may deny many requests all the time, so only the further ones can explain a loss.
        Cause::Refused | Cause::FailedHandshake => {
            after.intended_refusals
                - before.intended_refusals * after.seconds / before.seconds.max(after.seconds)
        }
        Cause::Abandoned | Cause::Slow | Cause::Waiting => 0.0,
    };
    Loss { intended: intended.clamp(0.0, loss.lost.max(0.0)), ..loss }
}

/// Detects a server that is far slower than its peers, whose mean latency is `peer_millis`. Its own baseline would not
/// reveal a server that has always been slow.
pub(super) fn compare_with_peers(peer_millis: f64, own: &Window) -> Loss {
    let slow = own.slower_than(MIN_SLOW_MILLIS.max(PEER_SLOW_FACTOR * peer_millis));
    if slow <= own.served / 2.0 {
        return Loss::NONE;
    }
    let is_certain = share_bound(slow, own.served, -Z_LENIENT) > 0.5;
    Loss { cause: Cause::Slow, lost: slow, kept: own.served - slow, is_certain, ..Loss::NONE }
}

/// Returns a bound of the Wilson score interval for `count` out of `total`: the lower one if `z` is negative.
fn share_bound(count: f64, total: f64, z: f64) -> f64 {
    let spread = (count * (total - count) / total.max(1.0) + z * z / 4.0).sqrt();
    (count + z * z / 2.0 + z * spread) / (total + z * z)
}

/// Finds a share of failed requests that `rules` do not tolerate.
fn detect_failures(before: &Window, after: &Window, rules: &Rules) -> Loss {
    let total = after.total();
    if after.failed == 0.0 {
        return Loss { kept: after.served, ..Loss::NONE };
    }

    let is_significant = if rules.tolerates_usual_failures {
        let tolerated = share_bound(before.failed, before.total(), Z_STRICT) + MIN_SHARE;
        before.total() >= MIN_BASELINE_REQUESTS && share_bound(after.failed, total, -Z_STRICT) > tolerated
    } else {
        share_bound(after.failed, total, -Z_LENIENT) > MIN_SHARE
    };
    Loss {
        cause: Cause::Failed,
        lost: after.failed,
        kept: total - after.failed,
        is_certain: is_significant && after.failed >= rules.min_failures,
        ..Loss::NONE
    }
}

/// Finds an object that serves almost none of its clients. That needs no baseline.
fn detect_outage(window: &Window) -> Loss {
    // Several scanners can outnumber the real clients, so refusals count only if nobody is served.
    let refused = if window.served == 0.0 { window.widely_refused } else { 0.0 };
    let lost = window.abandoned + window.failed_handshakes + refused;
    if lost <= NEARLY_ALL * window.total() {
        return Loss::NONE;
    }
    let cause = if refused > window.abandoned {
        Cause::Refused
    } else if window.abandoned > 0.0 {
        Cause::Abandoned
    } else {
        Cause::FailedHandshake
    };
    Loss { cause, lost, kept: window.total() - lost, is_certain: lost >= MIN_DISPLACED, ..Loss::NONE }
}

/// Finds more clients that give up waiting than impatience or long polls explain. That needs no baseline.
fn detect_unanswered(window: &Window) -> Loss {
    let lost = window.unanswered;
    if lost <= MAX_UNANSWERED_SHARE * window.total() {
        return Loss::NONE;
    }
    let is_significant = share_bound(lost, window.total(), -Z_LENIENT) > MAX_UNANSWERED_SHARE;
    Loss {
        cause: Cause::Abandoned,
        lost,
        kept: window.total() - lost,
        is_certain: is_significant && lost >= MIN_DISPLACED,
        ..Loss::NONE
    }
}

/// Detects an object at which most clients have begun to give up. The minimum count is low, because `balance random`
/// and `leastconn` send little traffic to a server that hangs.
fn detect_hang(before: &Window, after: &Window) -> Loss {
    let lost = after.abandoned;
    if lost <= HANG_SHARE * after.total() {
        return Loss::NONE;
    }
    let tolerated = share_bound(before.abandoned, before.total(), Z_LENIENT) + MIN_SHARE;
    let is_certain = lost >= MIN_HUNG && share_bound(lost, after.total(), -Z_LENIENT) > tolerated;
    Loss { cause: Cause::Abandoned, lost, kept: after.total() - lost, is_certain, ..Loss::NONE }
}

/// The effect of delayed requests on the usual traffic.
pub(super) enum Delays {
    /// Requests that used to be timely are now delayed.
    Harmful,
    /// The timely responses continue at their usual rate, so the delayed requests are new traffic such as long polls.
    Additional,
    /// A longer observation is needed.
    Undecided,
}

/// Decides whether the delayed requests in `after` would have been timely ones in `before`.
pub(super) fn classify_delays(before: &Window, after: &Window) -> Delays {
    if before.served < MIN_BASELINE_REQUESTS || before.variation > MAX_STEADY_VARIATION {
        return Delays::Harmful;
    }
    let slow = slow_responses(before, after);
    let (_, delayed) = risen_outcomes(before, after, slow, Cause::is_delay);
    let timely =
        CountChange { before: before.served - slow.before, after: after.served - slow.after, ..slow };

    let is_displaced = -timely.rise() > delayed.rise().min(timely.expected()) / 2.0;
    // More requests of both kinds indicate an overload.
    let is_surge = timely.rise() > delayed.rise();
    if (is_displaced || is_surge) && timely.is_significant_at(Z_STRICT) {
        return Delays::Harmful;
    }
    if after.seconds < DELAY_OBSERVATION_SECONDS {
        return Delays::Undecided;
    }
    if is_displaced { Delays::Harmful } else { Delays::Additional }
}

/// Finds a rise in both the rate and the share of the slow and abandoned requests.
fn detect_degradation(before: &Window, after: &Window, rules: &Rules) -> Loss {
    if before.seconds < MIN_BASELINE_SECONDS || before.served < MIN_BASELINE_REQUESTS {
        return Loss::NONE;
    }
    let slow = slow_responses(before, after);
    let (cause, bad) = risen_outcomes(before, after, slow, |cause| match cause {
        Cause::Abandoned => true,
        Cause::Slow | Cause::Waiting => before.slower_than(MIN_SLOW_MILLIS) < LONG_POLL_SHARE * before.served,
        Cause::Refused | Cause::FailedHandshake => rules.counts_all_refusals,
        Cause::Failed => false,
    });
    if bad.after <= 0.0 {
        return Loss::NONE;
    }

    let kept = after.served - slow.after;
    let total = kept + bad.after;
    let usual_total = before.served - slow.before + bad.before;
    let usual_share = bad.before / usual_total.max(1.0);

    // Only the bad outcomes beyond both their usual share and their usual rate are lost.
    let lost = (bad.after - usual_share * total).clamp(0.0, bad.rise().max(0.0));
    // The share must exceed the baseline's confidence interval, and also 1.5 times the usual share plus noise.
    let tolerated = share_bound(bad.before, usual_total, Z_LENIENT).max(1.5 * usual_share + MIN_SHARE);
    let has_risen = share_bound(bad.after, total, -Z_LENIENT) > tolerated;
    Loss {
        cause,
        lost,
        kept,
        is_certain: has_risen && bad.is_significant_at(Z_LENIENT) && lost >= MIN_DISPLACED,
        ..Loss::NONE
    }
}

/// Detects a route that no longer matches: some backends have fallen idle, and their frontend now refuses about as many
/// requests as they used to serve. `Window::unrouted` is the number that the idle backends would usually have served.
fn detect_lost_route(before: &Window, after: &Window) -> Loss {
    if after.unrouted == 0.0 || after.refused == 0.0 || before.served < MIN_BASELINE_REQUESTS {
        return Loss::NONE;
    }
    let unrouted_share = (after.unrouted / after.seconds) / (before.served / before.seconds);
    let lost = (after.refused - after.served * before.refused / before.served).max(0.0);
    let mut loss = Loss { cause: Cause::Refused, lost, kept: after.served, ..Loss::NONE };
    // The new refusals and the missing traffic must be of similar size.
    if !(1.0 / FLOOD_FACTOR..FLOOD_FACTOR).contains(&(loss.share() / unrouted_share)) {
        return Loss::NONE;
    }

    // Require traffic on the other backends. Otherwise the idle ones may just reflect a quiet period.
    let is_busy = after.served * unrouted_share >= MIN_DISPLACED;
    let has_risen =
        share_bound(after.refused, after.total(), -Z_LENIENT) > before.refused / before.total() + MIN_SHARE;
    loss.is_certain = is_busy && has_risen && lost >= MIN_DISPLACED;
    loss
}

/// Detects a fall in the timely responses that a rise in bad outcomes explains.
fn detect_displacement(before: &Window, after: &Window) -> Loss {
    if before.seconds <= 0.0 || before.served <= 0.0 {
        return Loss::NONE;
    }
    let scale = after.seconds / before.seconds;
    let slow = slow_responses(before, after);
    let timely = CountChange { before: before.served - slow.before, after: after.served - slow.after, scale };
    let missing = -timely.rise();
    if missing <= MIN_FALL * timely.expected() {
        return Loss::NONE;
    }

    let (cause, bad) = risen_outcomes(before, after, slow, |_| true);
    let is_flood = bad.rise() > FLOOD_FACTOR * missing;
    if is_flood && missing < MAX_USUAL_FALL * timely.expected() {
        return Loss::NONE;
    }

    let mut loss = Loss { cause, lost: bad.rise().clamp(0.0, missing), kept: timely.after, ..Loss::NONE };
    let usual_fall = (Z_LENIENT * before.variation).min(MAX_USUAL_FALL);
    let has_fallen = timely.is_significant_at(Z_STRICT) && (!is_flood || after.seconds >= MIN_FLOOD_SECONDS);
    // The rise need not be significant if the baseline had no bad outcome and there is now no timely response.
    let has_risen = bad.is_significant_at(Z_LENIENT) || bad.before == 0.0 && timely.after == 0.0;
    let is_explained = has_risen && loss.share() >= MIN_FALL.max(usual_fall);
    loss.is_certain = has_fallen && is_explained && loss.lost >= MIN_DISPLACED;
    loss
}

fn slow_responses(before: &Window, after: &Window) -> CountChange {
    let slower_than = |min_millis: f64| {
        let millis = min_millis.max(SLOW_FACTOR * before.usual_latency());
        CountChange {
            before: before.slower_than(millis),
            after: after.slower_than(millis),
            scale: after.seconds / before.seconds,
        }
    };
    let slowed = slower_than(MIN_SLOWDOWN_MILLIS);
    let has_halved = after.served - slowed.after <= (before.served - slowed.before) * slowed.scale / 2.0;
    if has_halved { slowed } else { slower_than(MIN_SLOW_MILLIS) }
}

/// Returns the bad outcome that has risen most, and the sum of all that have risen.
fn risen_outcomes(
    before: &Window,
    after: &Window,
    slow: CountChange,
    is_included: impl Fn(Cause) -> bool,
) -> (Cause, CountChange) {
    let change = |before: f64, after: f64| CountChange { before, after, scale: slow.scale };
    // `waiting` is the change in the number of pending requests. A slow response lowers it again, so the sum counts
    // each delayed request once.
    let delayed = change(slow.before + before.waiting.max(0.0), slow.after + after.waiting);
    let outcomes = [
        (Cause::Failed, change(before.failed, after.failed)),
        (Cause::Refused, change(before.refused, after.refused)),
        (Cause::Abandoned, change(before.abandoned, after.abandoned)),
        (Cause::FailedHandshake, change(before.failed_handshakes, after.failed_handshakes)),
        (if after.waiting > slow.after { Cause::Waiting } else { Cause::Slow }, delayed),
    ];

    let mut main_cause = Cause::Failed;
    let mut largest_rise = 0.0;
    let mut sum = change(0.0, 0.0);
    for (cause, outcome) in outcomes {
        if outcome.rise() <= 0.0 || !is_included(cause) {
            continue;
        }
        sum.before += outcome.before;
        sum.after += outcome.after;
        if outcome.rise() > largest_rise {
            main_cause = cause;
            largest_rise = outcome.rise();
        }
    }
    (main_cause, sum)
}

/// The counts of one outcome in both windows.
#[derive(Clone, Copy)]
struct CountChange {
    before: f64,
    after: f64,
    /// The length of the later window divided by that of the earlier one.
    scale: f64,
}

impl CountChange {
    fn expected(self) -> f64 {
        self.before * self.scale
    }

    fn rise(self) -> f64 {
        self.after - self.expected()
    }

    /// Returns whether the counts differ by `z` standard deviations of Poisson processes with the same rate.
    fn is_significant_at(self, z: f64) -> bool {
        self.rise().abs() >= z * ((self.before + self.after) * self.scale).sqrt()
    }
}
