//! Replaces an expired certificate with a valid one that matches the same name.
//!
//! A certificate can expire long after its table was built, so each replacement is prepared with its start time. Only the
//! certificate changes. The settings stay those of the preferred line, so that an expiry admits no other clients.

use super::{CertificateChoice, ServedCertificate};
use crate::clock;
use crate::pair::CertifiedKey;
use std::sync::Arc;

/// Limit on the matches of one name that are compared, because each comparison parses dates. The last ones count, since
/// renewals are appended.
const MAX_CANDIDATES: usize = 32;

/// What a name is served with after one of its preferred certificates has expired.
#[derive(Clone)]
pub(super) struct Successor {
    /// The expiry of the replaced certificate, in seconds since 1970.
    start: i64,
    choice: Arc<CertificateChoice>,
}

/// Returns the successors of `choice` among the `matches` of its name, earliest first. There is at most one per key type.
pub(super) fn prepare(
    choice: &Arc<CertificateChoice>,
    matches: &[&Arc<ServedCertificate>],
) -> Vec<Successor> {
    let mut replacements = Vec::new();
    for old in &choice.pairs {
        if let Some((start, new)) = find_replacement(old, matches) {
            replacements.push((start, old, new));
        }
    }
    replacements.sort_by_key(|(start, ..)| *start);

    let mut successors: Vec<Successor> = Vec::new();
    for (start, old, new) in replacements {
        let previous = successors.last().map_or(choice, |last| &last.choice);
        let replaced = Arc::new(previous.with_replaced(old, new));
        successors.push(Successor { start, choice: replaced });
    }
    successors
}

/// Returns the choice that has taken over by now, if any.
pub(super) fn current(successors: &[Successor]) -> Option<&Arc<CertificateChoice>> {
    let successor = successors.iter().rfind(|successor| successor.start <= clock::unix_seconds())?;
    Some(&successor.choice)
}

/// Returns the expiry of `old`, and the certificate of its key type that is valid by then and lasts longest.
fn find_replacement<'a>(
    old: &CertifiedKey,
    matches: &[&'a Arc<ServedCertificate>],
) -> Option<(i64, &'a Arc<CertifiedKey>)> {
    if matches.len() < 2 {
        return None;
    }
    let (_, expiry) = old.validity()?;
    let needed_at = expiry.max(clock::unix_seconds());

    let mut replacement = None;
    let mut latest_end = needed_at;
    for &served in matches.iter().skip(matches.len().saturating_sub(MAX_CANDIDATES)) {
        if served.pair.key_type() == old.key_type()
            && let Some((start, end)) = served.pair.validity()
            && start <= needed_at
            && end > latest_end
        {
            replacement = Some((expiry, &served.pair));
            latest_end = end;
        }
    }
    replacement
}

impl CertificateChoice {
    /// Returns a copy that serves `new` instead of `old`.
    fn with_replaced(&self, old: &Arc<CertifiedKey>, new: &Arc<CertifiedKey>) -> Self {
        let pairs = self.pairs.iter().map(|pair| Arc::clone(if Arc::ptr_eq(pair, old) { new } else { pair }));
        let mut copy = self.with_certificates(pairs.collect());
        copy.lines = self.lines.iter().map(|line| line.with_replaced(old, new)).collect();
        if copy.lines.is_empty() && copy.has_conflicting_scts() {
            copy.lines =
                copy.pairs.iter().map(|pair| self.with_certificates(vec![Arc::clone(pair)])).collect();
        }
        copy
    }
}
