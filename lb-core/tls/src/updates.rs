//! Schedules OCSP response updates and records their results (manual 3.12.1 "ocsp-update").

use super::ocsp;
use super::pair::CertifiedKey;
use super::store::Store;
use crate::clock::unix_seconds;
use lb_wire::backoff::Backoff;
use openssl::ocsp::OcspRequest;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Description of each possible result of an OCSP update, indexed by the result's numeric code.
pub const OUTCOMES: [&str; 6] = [
    "Unknown",
    "Update successful",
    "HTTP error",
    "Missing \"ocsp-response\" header",
    "OCSP response check failure",
    "Error during insertion",
];

/// The index of success in [`OUTCOMES`].
const OUTCOME_SUCCESS: u8 = 1;

/// How an `ocsp-update` setting relates to the other lines that use the same certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precedence {
    /// Any other line overrides the setting. Used for a directory, and for `ssl-f-use` without `ocsp-update`.
    Fallback,
    /// Used for `ssl-f-use` with `ocsp-update`. Later lines that omit the option inherit it. An `Equal` line that
    /// contradicts it wins, with a warning. HAProxy refuses that contradiction, but existing files for lb may have it.
    Preferred,
    /// The other lines must agree. Used for `crt` and crt-list entries.
    Equal,
    /// Later lines that omit `ocsp-update` inherit the setting, and may not contradict it. Used for `crt-store`.
    Inherited,
}

/// Two lines give one certificate opposite `ocsp-update` settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{name}' is already defined with incompatible parameters:\n- different parameter 'ocsp-update' : \
     previously '{previous}' vs '{requested}'"
)]
pub(crate) struct UpdateConflict {
    name: String,
    previous: &'static str,
    requested: &'static str,
}

/// A certificate's configured `ocsp-update` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UpdateSetting {
    on: bool,
    precedence: Precedence,
    /// The certificate's position in configuration order.
    position: usize,
}

impl UpdateSetting {
    /// Combines this setting with that of a later line, by the rules of [`Precedence`]. The arguments and the result
    /// are those of [`Updates::register`].
    fn merge(
        &mut self,
        name: &str,
        explicit: Option<bool>,
        default: bool,
        precedence: Precedence,
    ) -> Result<Option<String>, UpdateConflict> {
        let on = explicit.unwrap_or(default);
        // Any later line replaces a fallback.
        if self.precedence == Precedence::Fallback {
            self.on = on;
            self.precedence = precedence;
        }

        // The later line changes nothing if it inherits this setting, or is itself a fallback.
        let inherits = explicit.is_none() && self.precedence != Precedence::Equal;
        if inherits || precedence == Precedence::Fallback {
            return Ok(None);
        }

        let previous = self.on;
        // A `crt` or crt-list entry overrides `ssl-f-use`, and the lines after it must then agree.
        if self.precedence == Precedence::Preferred && precedence == Precedence::Equal {
            self.on = on;
            self.precedence = Precedence::Inherited;
        }
        if previous == on {
            return Ok(None);
        }

        let text = |on| if on { "on" } else { "off" };
        let conflict =
            UpdateConflict { name: name.to_owned(), previous: text(previous), requested: text(on) };
        // A contradiction is only a warning if the losing line is `Preferred`, whether it came first or second.
        if self.on != on && precedence != Precedence::Preferred {
            return Err(conflict);
        }
        Ok(Some(format!("{conflict}. The setting '{}' applies.", text(self.on))))
    }
}

/// Update state of one certificate.
#[derive(Clone, Debug)]
struct Entry {
    /// Set for a one-off update requested through the runtime API.
    is_one_off: bool,
    /// The certificate's position in configuration order. `usize::MAX` sorts one without a setting last.
    position: usize,
    request: Vec<u8>,
    url: String,
    /// The OCSP certificate ID, in hexadecimal.
    id: String,
    /// Unix time of the next update. 0 makes it due immediately.
    next: i64,
    /// Unix time of the last successful update.
    last_success: Option<i64>,
    successes: u32,
    failures: u32,
    /// Failures since the last success, which determine the back-off.
    consecutive_failures: u32,
    /// Whether the last update has failed, and no stapled response lasts until the next one.
    lacks_response: bool,
    /// The result of the last update, as an index into [`OUTCOMES`].
    outcome: u8,
}

impl Entry {
    /// Prepares the OCSP request for a certificate. Returns `None` if it has no responder URL or
    /// known issuer.
    fn new(pair: &CertifiedKey) -> Option<Self> {
        let url = pair.certificate.ocsp_responders().ok()?.iter().next()?.to_string();
        let mut request = OcspRequest::new().ok()?;
        request.add_id(pair.ocsp_cert_id()?).ok()?;
        let id = hex::encode(crate::sys::ocsp_id(&*pair.ocsp_cert_id()?)?);
        let request = request.to_der().ok()?;
        Some(Self {
            is_one_off: false,
            position: usize::MAX,
            request,
            url,
            id,
            next: 0,
            last_success: None,
            successes: 0,
            failures: 0,
            consecutive_failures: 0,
            lacks_response: false,
            outcome: 0,
        })
    }
}

/// An OCSP request that is due to be sent.
pub struct Update {
    pub name: String,
    pub url: String,
    pub request: Vec<u8>,
}

/// The OCSP update schedule of a certificate store.
#[derive(Debug, Default)]
pub struct Updates {
    settings: Mutex<BTreeMap<String, UpdateSetting>>,
    entries: Mutex<BTreeMap<String, Entry>>,
    pub wakeup: Arc<Notify>,
}

impl Updates {
    /// Returns whether `ocsp-update` is on for any certificate. One without a responder URL counts too, because a
    /// renewal may add the URL.
    pub fn is_any_enabled(&self) -> bool {
        self.settings.lock().values().any(|setting| setting.on)
    }

    /// Records whether `ocsp-update` is on for the certificate `name`. `explicit` is the configured value,
    /// and `default` applies if there is none. Returns a warning if another line overrides a `Preferred` setting.
    ///
    /// # Errors
    /// Fails if another configuration line gives the certificate a conflicting setting.
    pub(crate) fn register(
        &self,
        name: &str,
        explicit: Option<bool>,
        default: bool,
        precedence: Precedence,
    ) -> Result<Option<String>, UpdateConflict> {
        let mut settings = self.settings.lock();
        let on = explicit.unwrap_or(default);
        let position = settings.len();
        let existing = settings.entry(name.to_owned()).or_insert(UpdateSetting { on, precedence, position });
        existing.merge(name, explicit, default, precedence)
    }

    /// Returns what [`Self::register`] would return, and changes nothing.
    pub(crate) fn check(
        &self,
        name: &str,
        explicit: Option<bool>,
        default: bool,
        precedence: Precedence,
    ) -> Result<Option<String>, UpdateConflict> {
        let Some(mut setting) = self.settings.lock().get(name).copied() else { return Ok(None) };
        setting.merge(name, explicit, default, precedence)
    }

    /// Returns whether `ocsp-update` is on for a certificate.
    pub(crate) fn is_enabled(&self, name: &str) -> bool {
        self.settings.lock().get(name).is_some_and(|setting| setting.on)
    }

    /// Stops OCSP updates for a certificate that is no longer used.
    pub(crate) fn forget(&self, name: &str) {
        self.settings.lock().remove(name);
        self.entries.lock().remove(name);
    }

    /// Returns the OCSP requests that are due to be sent, most overdue first. Ties are in configuration
    /// order.
    pub fn due(&self) -> Vec<Update> {
        let now = unix_seconds();
        let entries = self.entries.lock();
        let mut due: Vec<_> = entries.iter().filter(|(_, entry)| entry.next <= now).collect();
        due.sort_by_key(|(_, entry)| (entry.next, entry.position));
        let update = |(name, entry): (&String, &Entry)| Update {
            name: name.clone(),
            url: entry.url.clone(),
            request: entry.request.clone(),
        };
        due.into_iter().map(update).collect()
    }

    /// Returns the names of the certificates whose periodic updates fail. A single failure is tolerated if the stapled
    /// response lasts until the next attempt.
    pub fn failing(&self) -> Vec<String> {
        let entries = self.entries.lock();
        let failing = entries.iter().filter(|(_, entry)| {
            !entry.is_one_off && (entry.lacks_response || entry.consecutive_failures >= 2)
        });
        failing.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the seconds until the next update is due.
    pub fn seconds_until_due(&self) -> i64 {
        self.entries.lock().values().map(|entry| entry.next - unix_seconds()).min().unwrap_or(i64::MAX)
    }

    /// Returns the output of `show ssl ocsp-updates`.
    pub fn show(&self) -> String {
        let mut out = "OCSP Certid | Path | Next Update | Last Update | Successes | Failures | Last Update Status | Last \
                       Update Status (str)\n"
            .to_owned();
        let date = |seconds| {
            let time = jiff::Timestamp::from_second(seconds).unwrap_or_default();
            time.strftime("%d/%b/%Y:%H:%M:%S +0000").to_string()
        };

        let entries = self.entries.lock();
        let mut entries: Vec<_> = entries.iter().collect();
        entries.sort_by_key(|(_, entry)| entry.next);
        for (name, entry) in entries {
            let last_success = entry.last_success.map_or_else(|| "-".to_owned(), date);
            let Entry { id, next, successes, failures, outcome, .. } = entry;
            let text = OUTCOMES[usize::from(*outcome)];
            // Writing to a string cannot fail.
            let _ = writeln!(
                out,
                "{id} | {name} | {} | {last_success} | {successes} | {failures} | {outcome} | {text}",
                date(*next)
            );
        }
        out
    }
}

impl Store {
    /// Schedules OCSP updates. Called after the configuration is compiled, and after a crt-list is
    /// replaced. A certificate without an OCSP response is updated immediately.
    pub fn schedule_ocsp_updates(&self) {
        if self.defaults.disables_ocsp_update {
            return;
        }

        let files = self.files();
        let mut entries = self.updates.entries.lock();
        entries.retain(|name, entry| entry.is_one_off || self.updates.is_enabled(name));

        for (name, stored) in &files.certificates {
            if let Some(pair) = stored.pair() {
                self.schedule_if_enabled(name, pair, &mut entries);
            }
        }

        drop(entries);
        self.updates.wakeup.notify_one();
    }

    /// Like [`Self::schedule_ocsp_updates`], after a runtime change that concerns only the certificate `name`.
    pub(crate) fn schedule_ocsp_update(&self, name: &str) {
        if self.defaults.disables_ocsp_update {
            return;
        }
        let Some(pair) = self.certificate(name) else { return };

        let mut entries = self.updates.entries.lock();
        if !self.updates.is_enabled(name) && entries.get(name).is_some_and(|entry| !entry.is_one_off) {
            entries.remove(name);
        }
        self.schedule_if_enabled(name, &pair, &mut entries);
        drop(entries);
        self.updates.wakeup.notify_one();
    }

    fn schedule_if_enabled(&self, name: &str, pair: &CertifiedKey, entries: &mut BTreeMap<String, Entry>) {
        if !self.updates.is_enabled(name) {
            return;
        }
        pair.enable_stapling();
        let Some(mut entry) = Entry::new(pair) else {
            entries.remove(name);
            return;
        };
        if entries.get(name).is_some_and(|existing| existing.id == entry.id) {
            return;
        }

        let delay = if pair.ocsp().is_some() { self.defaults.ocsp_min_delay } else { 0 };
        entry.next = unix_seconds() + delay;
        entry.position =
            self.updates.settings.lock().get(name).map_or(usize::MAX, |setting| setting.position);
        entries.insert(name.to_owned(), entry);
    }

    /// Schedules an immediate OCSP update for the certificate `name`, even if `ocsp-update` is off. Returns
    /// `false` if that is not possible.
    ///
    /// A certificate without scheduled updates must already have an OCSP response and a responder URL.
    pub fn update_now(&self, name: &str) -> bool {
        let files = self.files();
        let pair = files
            .certificates
            .get(name)
            .and_then(|stored| stored.pair())
            .filter(|pair| pair.ocsp().is_some());
        let mut entries = self.updates.entries.lock();
        if let Some(entry) = entries.get_mut(name) {
            entry.next = 0;
        } else if let Some(entry) = pair.and_then(|pair| Entry::new(pair)) {
            entries.insert(name.to_owned(), Entry { is_one_off: true, ..entry });
        } else {
            return false;
        }
        drop(entries);
        self.updates.wakeup.notify_one();
        true
    }

    /// Checks that a fetched OCSP response applies to the certificate `name` and has a valid signature.
    ///
    /// # Errors
    /// Returns HAProxy's error message.
    pub fn verify_ocsp(&self, name: &str, response: &[u8]) -> Result<(), &'static str> {
        let pair = self.certificate(name);
        let found = pair.as_ref().and_then(|pair| pair.ocsp_cert_id().zip(pair.parts.find_issuer()));
        let (id, issuer) = found.ok_or("the certificate has no issuer")?;
        ocsp::check(response, &id).map_err(ocsp::OcspError::message)?;
        ocsp::verify(response, issuer).map_err(|_| "OCSP_basic_verify() failed")
    }

    /// Records the result of an OCSP update for the certificate `name` and schedules its next update.
    /// Returns the certificate's total numbers of successful and failed updates.
    pub fn record_ocsp_update(&self, name: &str, outcome: u8) -> (u32, u32) {
        let expiry = self.certificate(name).and_then(|pair| {
            let response = pair.ocsp()?;
            ocsp::next_update(&response, &pair.ocsp_cert_id()?)
        });
        let mut entries = self.updates.entries.lock();
        let Some(entry) = entries.get_mut(name) else { return (0, 0) };

        let min_delay = self.defaults.ocsp_min_delay;
        let max_delay = self.defaults.ocsp_max_delay;
        entry.outcome = outcome;
        if outcome == OUTCOME_SUCCESS {
            entry.successes += 1;
            entry.consecutive_failures = 0;
            entry.lacks_response = false;
            entry.last_success = Some(unix_seconds());
            let remaining = expiry.map_or(i64::MAX, |expiry| expiry - unix_seconds());
            // Schedule the next update after half of the OCSP response's remaining validity, so that a new
            // response arrives before it expires.
            entry.next = unix_seconds() + (remaining / 2).clamp(min_delay, max_delay.max(min_delay));
        } else {
            entry.failures += 1;
            entry.consecutive_failures += 1;
            let seconds = |delay: i64| Duration::from_secs(delay.max(0).cast_unsigned());
            let backoff = Backoff::new(seconds(min_delay), seconds(max_delay));
            let pause = backoff.nth(entry.consecutive_failures.min(6) - 1);
            entry.next = unix_seconds() + pause.as_secs().cast_signed().max(1);
            entry.lacks_response = expiry.is_none_or(|expiry| expiry <= entry.next);
        }

        let counts = (entry.successes, entry.failures);
        if entry.is_one_off {
            entries.remove(name);
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn conflicting_ocsp_update_settings_are_rejected() {
        let updates = Updates::default();
        updates.register("a", Some(true), false, Precedence::Inherited).unwrap();
        // The `crt-store` section above turned `ocsp-update` on. Later uses of the certificate may omit the
        // option, but may not turn it off.
        updates.register("a", None, false, Precedence::Equal).unwrap();
        let why = updates.register("a", Some(false), false, Precedence::Equal).unwrap_err().to_string();
        assert!(why.contains("different parameter 'ocsp-update' : previously 'on' vs 'off'"), "{why}");
        updates.register("b", None, false, Precedence::Equal).unwrap();
        assert!(updates.register("b", Some(true), false, Precedence::Equal).is_err());
        assert!(updates.is_enabled("a") && !updates.is_enabled("b") && !updates.is_enabled("c"));
    }

    #[test]
    fn a_preferred_setting_loses_with_a_warning_in_either_order() {
        let preferred = (true, Precedence::Preferred);
        let equal = (false, Precedence::Equal);
        for order in [[preferred, equal], [equal, preferred]] {
            let updates = Updates::default();
            let [first, second] =
                order.map(|(on, precedence)| updates.register("a", Some(on), false, precedence));
            assert_eq!(first, Ok(None));
            assert!(second.unwrap().unwrap().ends_with("The setting 'off' applies."));
            assert!(!updates.is_enabled("a"));
            assert!(updates.register("a", Some(true), false, Precedence::Equal).is_err());
        }
    }

    #[test]
    fn a_fallback_yields_to_earlier_and_later_settings() {
        let updates = Updates::default();
        updates.register("a", None, true, Precedence::Fallback).unwrap();
        assert!(updates.is_enabled("a"));
        updates.register("a", Some(false), true, Precedence::Equal).unwrap();
        updates.register("a", None, true, Precedence::Fallback).unwrap();
        assert!(!updates.is_enabled("a"));
    }
}
