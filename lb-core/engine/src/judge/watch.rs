//! Turns the losses of one object, such as a server, into a fault that neither reacts to a burst nor flaps.
//!
//! Samples collect in a *batch* until they are conclusive, so a busy object is judged within seconds and a quiet one
//! later. Each batch yields a [`Loss`]: its numbers of `lost` and unaffected (`kept`) requests.
//!
//! 1. A statistically significant (*certain*) loss starts a tentative [`Fault`].
//! 2. The fault is *established*, and only then visible, once further batches have confirmed it for long enough.
//! 3. It ends when enough served requests *refute* it, or *expires* after a long time without confirmation.

use super::compare::{Cause, HANG_SHARE, Loss, MIN_SHARE};
use super::window::Window;

const MIN_BATCH_SECONDS: f64 = 0.45;
/// Time after which an inconclusive batch counts as healthy.
const MAX_BATCH_SECONDS: f64 = 30.0;
/// Replaces `MAX_BATCH_SECONDS` for a batch without served requests. An unconfirmed fault also expires after this time.
const MAX_IDLE_SECONDS: f64 = 120.0;
/// An object is *busy* if the batches that confirmed its fault were at most this long on average.
const BUSY_BATCH_SECONDS: f64 = 5.0;
/// Time without any lost request after which the fault of a busy object expires.
const BUSY_IDLE_SECONDS: f64 = 40.0;
/// Number of batches that must confirm a fault before it is established.
const CONFIRMATIONS: u32 = 2;
/// Times for which failures and other losses must continue after they have become certain.
const FAILURE_SECONDS: f64 = 3.5;
const OTHER_LOSS_SECONDS: f64 = 7.0;
/// Number of lost requests from which an inconclusive batch is suspect.
const MIN_LOST_TO_SUSPECT: f64 = 2.0;
/// Number of lost requests with which a batch confirms a fault. One is enough if the object serves nothing.
const MIN_LOST_TO_CONFIRM: f64 = 3.0;
const MIN_FAILED_TO_CONFIRM: f64 = 2.0;
/// Number of losses that a fault must predict for a batch, so that their absence refutes the fault. For example, a
/// fault that loses 10 % of the requests is refuted by 80 served requests without a loss.
const MIN_EXPECTED_TO_REFUTE: f64 = 8.0;
/// An established fault ends only after healthy traffic for half of the fault's duration, clamped to these limits.
const MIN_RECOVERY_SECONDS: f64 = 3.5;
const MAX_RECOVERY_SECONDS: f64 = 30.0;
/// Lost shares at which a fault becomes an outage, and ceases to be one.
const OUTAGE_SHARE: f64 = 0.55;
const OUTAGE_END_SHARE: f64 = 0.3;
/// Weight that earlier batches keep in a fault's figures when another is added.
const LOSS_DECAY: f64 = 0.7;

/// A loss that has lasted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub loss: Loss,
    /// Whether most of the service is lost.
    pub(crate) is_outage: bool,
    /// Total length of the batches that have confirmed the fault.
    seconds: f64,
    confirmations: u32,
    is_established: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FaultDetector {
    batch: Window,
    /// The loss in `batch`, while that is too small to start a fault.
    uncertain_loss: Option<Loss>,
    fault: Option<Fault>,
}

impl FaultDetector {
    pub(super) fn fault(&self) -> Option<Fault> {
        self.fault.filter(|fault| fault.is_established)
    }

    /// Returns the loss of an established or tentative fault, or one that may yet start a fault.
    pub(super) fn suspected_loss(&self) -> Option<Loss> {
        let uncertain = self.uncertain_loss.filter(|loss| loss.lost >= MIN_LOST_TO_SUSPECT);
        self.fault.map(|fault| fault.loss).or(uncertain)
    }

    /// Returns whether all samples have been judged, and no loss remains.
    pub(super) fn is_clear(&self) -> bool {
        self.fault.is_none() && self.batch.seconds == 0.0
    }

    /// Adds `sample` to the batch, and judges that with `compare`. Returns the batch if it has ended as healthy.
    pub(super) fn add(&mut self, sample: &Window, compare: impl Fn(&Window) -> Loss) -> Option<Window> {
        self.batch.append(1.0, sample);
        let seconds = self.batch.seconds;
        if seconds < MIN_BATCH_SECONDS {
            return None;
        }
        let loss = compare(&self.batch);
        let is_idle = self.batch.served == 0.0;
        self.uncertain_loss = None;

        match &mut self.fault {
            None if loss.is_certain => {
                self.fault = Some(Fault {
                    loss,
                    is_outage: false,
                    seconds: 0.0,
                    confirmations: 0,
                    is_established: false,
                });
            }
            None => {
                let max_seconds = if is_idle { MAX_IDLE_SECONDS } else { MAX_BATCH_SECONDS };
                // The loss is notable but not yet significant, so keep collecting samples in this batch.
                if loss.share() >= MIN_SHARE && seconds < max_seconds {
                    self.uncertain_loss = Some(loss);
                    return None;
                }
                return Some(std::mem::take(&mut self.batch));
            }
            Some(fault) if fault.is_confirmed_by(&loss) => fault.confirm(loss, seconds),
            Some(fault) if fault.is_refuted_by(&loss, seconds) || fault.has_expired(&loss, seconds) => {
                self.fault = None
            }
            // The batch is still inconclusive, so keep collecting samples.
            Some(_) => return None,
        }
        self.batch = Window::default();
        None
    }
}

impl Fault {
    fn is_confirmed_by(&self, loss: &Loss) -> bool {
        let is_total_failure = self.loss.kept == 0.0 && loss.kept == 0.0 && !loss.cause.is_delay();
        let is_hang = self.loss.share() > HANG_SHARE && loss.kept == 0.0 && loss.cause == Cause::Abandoned;
        let min_lost = match loss.cause {
            _ if is_total_failure || is_hang => 1.0,
            Cause::Failed => MIN_FAILED_TO_CONFIRM,
            _ => MIN_LOST_TO_CONFIRM,
        };
        // Hysteresis: an established fault needs a lower share, so that one near the threshold does not flap.
        let min_share = if self.is_established { 0.7 * MIN_SHARE } else { MIN_SHARE };
        loss.is_certain || loss.lost >= min_lost && loss.share() >= min_share.max(self.loss.share() / 2.0)
    }

    /// Returns whether a batch of length `seconds` has lost far fewer requests than this fault predicts. A tentative
    /// fault needs half the evidence of an established one, and no recovery time.
    fn is_refuted_by(&self, loss: &Loss, seconds: f64) -> bool {
        let expected_lost = loss.kept * self.loss.share();
        if !self.is_established {
            return expected_lost >= MIN_EXPECTED_TO_REFUTE / 2.0 + loss.lost;
        }
        let recovery = (self.seconds / 2.0).clamp(MIN_RECOVERY_SECONDS, MAX_RECOVERY_SECONDS);
        let has_recovered_fully = self.loss.kept == 0.0 && loss.kept > 0.0 && loss.lost == 0.0;
        seconds >= recovery
            && (has_recovered_fully || expected_lost >= MIN_EXPECTED_TO_REFUTE + 2.0 * loss.lost)
    }

    /// Returns whether the traffic that showed the fault has ended.
    fn has_expired(&self, loss: &Loss, seconds: f64) -> bool {
        let was_busy =
            self.is_established && self.seconds <= BUSY_BATCH_SECONDS * f64::from(self.confirmations);
        let max_seconds = if was_busy && loss.lost == 0.0 { BUSY_IDLE_SECONDS } else { MAX_IDLE_SECONDS };
        seconds >= max_seconds
    }

    fn confirm(&mut self, loss: Loss, seconds: f64) {
        // At a server that hangs, clients alternately wait and give up. That is one fault.
        if !(loss.cause == Cause::Waiting && loss.kept == 0.0) {
            self.loss.cause = loss.cause;
        }
        self.loss.lost = self.loss.lost * LOSS_DECAY + loss.lost;
        self.loss.kept = self.loss.kept * LOSS_DECAY + loss.kept;
        self.loss.intended = self.loss.intended * LOSS_DECAY + loss.intended;
        let outage_share = if self.is_outage { OUTAGE_END_SHARE } else { OUTAGE_SHARE };
        self.is_outage = self.loss.share() > outage_share;

        self.seconds += seconds;
        self.confirmations = self.confirmations.saturating_add(1);
        let min_seconds = if loss.cause == Cause::Failed { FAILURE_SECONDS } else { OTHER_LOSS_SECONDS };
        self.is_established |= self.confirmations >= CONFIRMATIONS && self.seconds >= min_seconds;
    }
}
