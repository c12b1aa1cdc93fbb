//! Finds defects in certificate chains and trust stores that make handshakes fail, now or soon. Performs no I/O.
//!
//! Times are in seconds since 1970. Issuers are matched by name and key identifier; no signature is verified.

#[cfg(test)]
mod tests;

use crate::host_name::is_covered;
use crate::pair::unix_time;
use crate::pem::certificates;
use openssl::nid::Nid;
use openssl::x509::{X509, X509Crl, X509NameRef, X509VerifyResult};
use std::ops::Range;

const DAY: i64 = 86_400;
/// How long before its expiry a certificate is reported. For a short-lived certificate, the period is a quarter of
/// its lifetime, so that ACME normally renews it first.
const MAX_EXPIRY_NOTICE: i64 = 14 * DAY;
/// Minimum time before its expiry at which a CRL is reported, so that an operator can still replace it.
const MIN_CRL_NOTICE: i64 = 45 * 60;
/// Time by which the clock of a CA may be ahead.
pub const MAX_CLOCK_SKEW: i64 = 300;
/// Limit on the issuers above a certificate, because CAs can sign each other.
const MAX_DEPTH: usize = 8;
/// Maximum size of a private trust store. A larger one is assumed to be a public bundle, and its individual CAs are not
/// reported, because one of them is always about to expire.
const MAX_PRIVATE_CAS: usize = 32;
/// The DER of the policies 2.23.140.1.1 and 2.23.140.1.2.x, which mark the certificates of public CAs.
const PUBLIC_POLICIES: [&[u8]; 2] = [b"\x06\x05\x67\x81\x0c\x01\x01", b"\x06\x06\x67\x81\x0c\x01\x02"];

/// The kind of a [`Defect`]. `end` is the time of expiry, `since` the start of the warning period, and `days` the
/// number of days that remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    Expired { end: i64 },
    Expiring { since: i64, days: i64 },
    NotYetValid,
    MissingIssuer,
    ExpiredCrl { end: i64 },
    ExpiringCrl { since: i64, end: i64 },
    NotYetValidCrl,
    MissingCrl,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Defect {
    pub flaw: Flaw,
    /// The name of the CA that has the flaw or is missing, or `None` for the leaf certificate.
    pub(crate) authority: Option<String>,
    /// Whether handshakes are certain to fail now.
    pub is_fatal: bool,
}

impl Defect {
    fn for_authority(flaw: Flaw, name: &X509NameRef, is_fatal: bool) -> Self {
        Self { flaw, authority: Some(short_name(name)), is_fatal }
    }

    /// Returns a sentence about the defect in `file`.
    pub fn describe(&self, file: &str) -> String {
        let name = self.authority.as_deref().unwrap_or_default();
        let subject = match self.authority {
            Some(_) => format!("The CA certificate '{name}' in {file}"),
            None => format!("Certificate {file}"),
        };
        match self.flaw {
            Flaw::Expired { .. } => format!("{subject} has expired."),
            Flaw::Expiring { days: 1, .. } => format!("{subject} expires within a day."),
            Flaw::Expiring { days, .. } => format!("{subject} expires within {days} days."),
            Flaw::NotYetValid => format!("{subject} is not valid yet."),
            Flaw::MissingIssuer => format!("The chain in {file} lacks the CA certificate '{name}'."),
            Flaw::ExpiredCrl { .. } => format!("The CRL of '{name}' in {file} has expired."),
            Flaw::ExpiringCrl { end, .. } => {
                let end = jiff::Timestamp::from_second(end).unwrap_or_default();
                format!("The CRL of '{name}' in {file} expires at {end}.")
            }
            Flaw::NotYetValidCrl => {
                format!(
                    "The CRL of '{name}' in {file} is not valid yet. Check the clocks of the CA and this node."
                )
            }
            Flaw::MissingCrl => {
                format!("{file} has no CRL of '{name}', whose certificates are therefore rejected.")
            }
        }
    }
}

/// Returns the common name, or else the last part of `name`, for a message.
pub fn short_name(name: &X509NameRef) -> String {
    let entry = name.entries_by_nid(Nid::COMMONNAME).next().or_else(|| name.entries().last());
    let name = entry.and_then(|entry| entry.data().to_string().ok()).unwrap_or_default();
    name.replace(char::is_control, " ")
}

/// Returns a fatal defect of the PEM file `new`, unless the file `old` that it replaces was already unusable.
pub fn regression(new: &[u8], old: &[u8], now: i64) -> Option<Defect> {
    let new = certificates(new).ok()?;
    let old = certificates(old).ok()?;
    // Skip CA files, which are recognised by having no host names.
    let is_chain = old.first()?.subject_alt_names().is_some();
    if !is_chain || check_chain(&old, &[], now).is_some_and(|defect| defect.is_fatal) {
        return None;
    }
    check_chain(&new, &old, now).filter(|defect| defect.is_fatal)
}

/// Returns the host names that the certificate in the PEM file `old` covers, and the one in `new` does not, in lower
/// case. A self-signed certificate has no names to lose: it is a placeholder, or its clients accept no other certificate
/// anyway. After the first name, only fully qualified ones count, because tools add aliases such as `localhost`.
pub fn lost_names(new: &[u8], old: &[u8]) -> Vec<String> {
    let leaf_of = |text: &[u8]| certificates(text).ok()?.into_iter().next();
    let Some(new) = leaf_of(new) else { return Vec::new() };
    let Some(old) = leaf_of(old).filter(|leaf| !is_root(leaf)) else { return Vec::new() };
    let Some(names) = old.subject_alt_names() else { return Vec::new() };
    let hosts = names.iter().filter_map(|name| name.dnsname()).enumerate();
    let relevant =
        hosts.filter(|(position, host)| *position == 0 || host.contains('.')).map(|(_, host)| host);
    let lost = relevant.filter(|host| !is_covered(host, &new));
    lost.map(|host| host.to_ascii_lowercase().replace(char::is_control, " ")).collect()
}

/// Returns the worst defect of `chain`, which starts with the leaf. `former` is an earlier chain of the same file.
pub(crate) fn check_chain(chain: &[X509], former: &[X509], now: i64) -> Option<Defect> {
    let (leaf, rest) = chain.split_first()?;
    let mut defects = Vec::new();
    if let Some(flaw) = check_dates(leaf, now) {
        defects.push(Defect { flaw, authority: None, is_fatal: !is_valid_at(leaf, now) });
    }

    let path = issuers(leaf, rest, now);
    for (depth, issuer) in path.iter().enumerate() {
        if let Some(flaw) = check_dates(issuer, now) {
            // Only the leaf's own intermediate CA is certain to be needed. A client may have a valid copy of a root, or
            // of a cross-signed CA higher in the chain.
            let is_needed = depth == 0 && !is_root(issuer);
            defects.push(Defect::for_authority(
                flaw,
                issuer.subject_name(),
                is_needed && !is_valid_at(issuer, now),
            ));
        }
    }

    // A leaf without a chain is correct if a private root has signed it. So the issuer counts as missing only if the
    // file used to include it, if the CA is public, or if the file contains unrelated certificates instead.
    if path.is_empty() && !is_root(leaf) {
        let had_intermediate = former.iter().any(|issuer| has_issued(issuer, leaf) && !is_root(issuer));
        let is_fatal = had_intermediate || is_public(leaf);
        let has_other_chain = rest.iter().any(|other| other != leaf);
        if is_fatal || has_other_chain {
            defects.push(Defect::for_authority(Flaw::MissingIssuer, leaf.issuer_name(), is_fatal));
        }
    }
    worst(defects)
}

/// Returns the worst defect of the CA certificates with which a `bind` or `server` line verifies its peers.
pub(crate) fn check_authorities(authorities: &[X509], now: i64) -> Option<Defect> {
    let is_usable = authorities.iter().any(|authority| is_anchor(authority) && is_valid_at(authority, now));
    if is_usable && authorities.len() > MAX_PRIVATE_CAS {
        return None;
    }
    if !authorities.iter().any(is_anchor) {
        let first = authorities.first()?;
        let top = issuers(first, authorities, now).pop().unwrap_or(first);
        return Some(Defect::for_authority(Flaw::MissingIssuer, top.issuer_name(), true));
    }

    let mut defects = Vec::new();
    for authority in authorities {
        let Some(flaw) = check_dates(authority, now) else { continue };
        let name = authority.subject_name();
        let is_renewal =
            |other: &X509| is_same_name(other.subject_name(), name) && check_dates(other, now).is_none();
        // A CA that is not valid yet is harmless next to a valid one: it was added ahead of a rotation.
        let is_staged = is_usable && flaw == Flaw::NotYetValid;
        if !is_staged && !authorities.iter().any(is_renewal) {
            defects.push(Defect::for_authority(flaw, name, !is_usable && !is_valid_at(authority, now)));
        }
    }
    worst(defects)
}

/// Returns the worst defect of the `crls` of a `bind` or `server` line. Each CA in a peer's chain needs a current CRL.
pub(crate) fn check_crls(crls: &[&X509Crl], authorities: &[X509], now: i64) -> Option<Defect> {
    let periods = |issuer: &X509NameRef| -> Vec<Range<i64>> {
        let issued = crls.iter().filter(|crl| is_same_name(crl.issuer_name(), issuer));
        issued.map(|crl| crl_period(crl)).collect()
    };
    let mut defects = Vec::new();
    for crl in crls {
        if let Some(flaw) = check_crl_dates(&periods(crl.issuer_name()), now) {
            let is_fatal = !matches!(flaw, Flaw::ExpiringCrl { .. });
            defects.push(Defect::for_authority(flaw, crl.issuer_name(), is_fatal));
        }
    }

    let has_crl = |authority: &X509| !periods(authority.subject_name()).is_empty();
    let is_usable = authorities.iter().any(|authority| is_anchor(authority) && has_crl(authority));
    let is_public_bundle = is_usable && authorities.len() > MAX_PRIVATE_CAS;
    if !is_public_bundle
        && let Some(uncovered) =
            authorities.iter().find(|authority| is_valid_at(authority, now) && !has_crl(authority))
    {
        defects.push(Defect::for_authority(Flaw::MissingCrl, uncovered.subject_name(), !is_usable));
    }
    worst(defects)
}

/// Returns the time from a CRL's `thisUpdate` to its `nextUpdate`, which is optional.
fn crl_period(crl: &X509Crl) -> Range<i64> {
    let start = unix_time(crl.last_update()).unwrap_or(0);
    let end = crl.next_update().and_then(unix_time).unwrap_or(i64::MAX);
    start..end
}

/// Checks the `periods` of one CA's CRLs. The TLS library allows for no clock skew.
fn check_crl_dates(periods: &[Range<i64>], now: i64) -> Option<Flaw> {
    let current_end = periods.iter().filter(|period| period.contains(&now)).map(|period| period.end).max();
    let Some(current_end) = current_end else {
        let end = periods.iter().map(|period| period.end).max()?;
        return Some(if end <= now { Flaw::ExpiredCrl { end } } else { Flaw::NotYetValidCrl });
    };

    // A CRL that was added ahead of its time counts if it leaves no gap.
    let last = periods.iter().filter(|period| period.start <= current_end).max_by_key(|period| period.end)?;
    // CAs commonly publish the next CRL when a tenth of the lifetime is left, so the notice is shorter than that.
    let notice = (last.end.saturating_sub(last.start) / 20).clamp(MIN_CRL_NOTICE, MAX_EXPIRY_NOTICE);
    let since = last.start.max(last.end - notice);
    if since <= now { Some(Flaw::ExpiringCrl { since, end: last.end }) } else { None }
}

/// Returns the first fatal defect, or else the first.
fn worst(defects: Vec<Defect>) -> Option<Defect> {
    defects.into_iter().min_by_key(|defect| !defect.is_fatal)
}

/// Returns the issuers of `certificate` in `pool`, nearest first. If an issuer has several certificates, selects
/// the valid one that expires last.
pub(crate) fn issuers<'a>(certificate: &X509, pool: &'a [X509], now: i64) -> Vec<&'a X509> {
    let mut path: Vec<&'a X509> = Vec::new();
    while path.len() < MAX_DEPTH {
        let subject = path.last().copied().unwrap_or(certificate);
        if is_root(subject) {
            break;
        }
        let candidates = pool.iter().filter(|issuer| has_issued(issuer, subject));
        let best = candidates.max_by_key(|issuer| (is_valid_at(issuer, now), unix_time(issuer.not_after())));
        let Some(best) = best else { break };
        path.push(best);
    }
    path
}

fn check_dates(certificate: &X509, now: i64) -> Option<Flaw> {
    let start = unix_time(certificate.not_before())?;
    let end = unix_time(certificate.not_after())?;
    let since = end - ((end - start) / 4).min(MAX_EXPIRY_NOTICE);
    if end <= now {
        Some(Flaw::Expired { end })
    } else if start > now + MAX_CLOCK_SKEW {
        Some(Flaw::NotYetValid)
    } else if since < now {
        Some(Flaw::Expiring { since, days: (end - now + DAY - 1) / DAY })
    } else {
        None
    }
}

fn is_valid_at(certificate: &X509, now: i64) -> bool {
    matches!(check_dates(certificate, now), None | Some(Flaw::Expiring { .. }))
}

fn has_issued(issuer: &X509, subject: &X509) -> bool {
    issuer.issued(subject) == X509VerifyResult::OK
}

fn is_same_name(one: &X509NameRef, other: &X509NameRef) -> bool {
    one.try_cmp(other).is_ok_and(std::cmp::Ordering::is_eq)
}

fn is_root(certificate: &X509) -> bool {
    is_same_name(certificate.subject_name(), certificate.issuer_name())
}

/// Returns whether verification can end at `certificate`: it is a root, or a `TRUSTED CERTIFICATE`.
fn is_anchor(certificate: &X509) -> bool {
    is_root(certificate) || crate::sys::der_with_trust(certificate).ok() != certificate.to_der().ok()
}

/// Returns whether a public CA has issued `leaf`. Their roots sign only intermediate certificates.
fn is_public(leaf: &X509) -> bool {
    let der = leaf.to_der().unwrap_or_default();
    PUBLIC_POLICIES.iter().any(|policy| memchr::memmem::find(&der, policy).is_some())
}
