//! Compares the CRLs in PEM files, issuer by issuer.
//!
//! A `crl-file` has a CRL for each CA of a chain, and each CA renews its own.

use super::pem::{self, Block};
use der::asn1::AnyRef;
use der::{Reader, SliceReader, Tag, TagNumber, Tagged};
use lb_tls::audit::{MAX_CLOCK_SKEW, short_name};
use openssl::asn1::Asn1Time;
use openssl::x509::X509Crl;
use std::ops::Range;

/// The identifiers of CRL extensions, in DER (RFC 5280, section 5.2).
const DELTA_INDICATOR: &[u8] = &[0x55, 0x1d, 27];
const DISTRIBUTION_POINT: &[u8] = &[0x55, 0x1d, 28];
const AUTHORITY_KEY: &[u8] = &[0x55, 0x1d, 35];

/// One CRL of a file.
struct Crl {
    parsed: X509Crl,
    der: Vec<u8>,
    /// The position of its PEM block in the file.
    range: Range<usize>,
    /// The identifier of the issuer's key, which distinguishes a CA from its successor with the same name.
    key: Option<Vec<u8>>,
    /// The part of the issuer's certificates that the CRL covers, if the issuer publishes several.
    distribution_point: Option<Vec<u8>>,
    is_delta: bool,
}

impl Crl {
    fn parse(file: &[u8], block: &Block<'_>) -> Option<Self> {
        let parsed = X509Crl::from_pem(file.get(block.range.clone())?).ok()?;
        let der = parsed.to_der().ok()?;
        Some(Self {
            range: block.range.clone(),
            // The field `keyIdentifier` (RFC 5280, section 4.2.1.1).
            key: extension(&der, AUTHORITY_KEY).and_then(field_zero).map(Vec::from),
            distribution_point: extension(&der, DISTRIBUTION_POINT).map(Vec::from),
            is_delta: extension(&der, DELTA_INDICATOR).is_some(),
            parsed,
            der,
        })
    }

    fn has_same_issuer(&self, other: &Self) -> bool {
        let has_other_key = self.key.is_some() && other.key.is_some() && self.key != other.key;
        let names = self.parsed.issuer_name().try_cmp(other.parsed.issuer_name());
        names.is_ok_and(std::cmp::Ordering::is_eq) && !has_other_key
    }

    /// Returns whether both are issues of the same list, so that one replaces the other.
    fn has_same_scope(&self, other: &Self) -> bool {
        self.has_same_issuer(other)
            && self.distribution_point == other.distribution_point
            && self.is_delta == other.is_delta
    }

    /// Returns whether both can list the same certificate. A CRL without a distribution point covers all of its issuer's.
    fn overlaps(&self, other: &Self) -> bool {
        let is_either_complete = self.distribution_point.is_none() || other.distribution_point.is_none();
        self.has_same_issuer(other)
            && (is_either_complete || self.distribution_point == other.distribution_point)
            && self.is_delta == other.is_delta
    }

    fn supersedes(&self, other: &Self) -> bool {
        self.has_same_scope(other) && self.is_later_than(other)
    }

    fn is_later_than(&self, other: &Self) -> bool {
        // Times have a resolution of one second, in which a script can issue several CRLs.
        if self.parsed.last_update() == other.parsed.last_update() {
            return self.revocations() > other.revocations();
        }
        self.parsed.last_update() > other.parsed.last_update()
    }

    fn revocations(&self) -> usize {
        self.parsed.get_revoked().map_or(0, |revoked| revoked.len())
    }

    fn issuer(&self) -> String {
        short_name(self.parsed.issuer_name())
    }
}

/// Returns the DER elements that follow each other in `der`.
fn elements(der: &[u8]) -> Vec<AnyRef<'_>> {
    let Ok(mut reader) = SliceReader::new(der) else { return Vec::new() };
    std::iter::from_fn(|| reader.decode().ok()).collect()
}

/// Returns the content of the first element in `der`.
fn content(der: &[u8]) -> Option<&[u8]> {
    Some(elements(der).first()?.value())
}

/// Returns the content of the element with the tag `[0]` in the sequence `der`.
fn field_zero(der: &[u8]) -> Option<&[u8]> {
    let is_zero =
        |field: &AnyRef<'_>| matches!(field.tag(), Tag::ContextSpecific { number: TagNumber::N0, .. });
    elements(content(der)?).into_iter().find(is_zero).map(AnyRef::value)
}

/// Returns the value of the extension `id` of a CRL (RFC 5280, section 5.1).
fn extension<'a>(crl: &'a [u8], id: &[u8]) -> Option<&'a [u8]> {
    let extensions = content(field_zero(content(crl)?)?)?;
    for extension in elements(extensions) {
        if let [own_id, .., value] = elements(extension.value())[..]
            && own_id.value() == id
        {
            return Some(value.value());
        }
    }
    None
}

/// Returns the CRLs in `file` that no other one in it supersedes. A handshake uses only those.
fn latest(file: &[u8]) -> Vec<Crl> {
    let blocks = pem::blocks(file);
    let crls = blocks.iter().filter(|block| block.is_crl()).filter_map(|block| Crl::parse(file, block));
    let mut latest: Vec<Crl> = Vec::new();
    for crl in crls {
        if !latest.iter().any(|other| other.supersedes(&crl)) {
            latest.retain(|other| !crl.supersedes(other));
            latest.push(crl);
        }
    }
    latest
}

/// Returns the issuer of a CRL in `file` that one in `other` supersedes.
pub(crate) fn superseded_issuer(file: &[u8], other: &[u8]) -> Option<String> {
    let others = latest(other);
    latest(file).iter().find(|crl| others.iter().any(|other| other.supersedes(crl))).map(Crl::issuer)
}

pub(crate) fn has_any(file: &[u8]) -> bool {
    pem::blocks(file).iter().any(Block::is_crl)
}

/// Why a file must not replace the CRLs that are in force.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    Expired,
    NotYetValid,
    /// The file has no CRL of an issuer, whose certificates are then all rejected.
    Missing,
    Superseded,
}

/// Returns the first flaw of `file` at the Unix time `now`, with the issuer that it concerns.
pub(crate) fn find_flaw(file: &[u8], in_force: &[u8], now: i64) -> Option<(Flaw, String)> {
    let latest_start = Asn1Time::from_unix(now + MAX_CLOCK_SKEW).ok()?;
    let now = Asn1Time::from_unix(now).ok()?;
    let has_expired = |crl: &Crl| crl.parsed.next_update().is_some_and(|end| end <= now);
    let is_early = |crl: &Crl| crl.parsed.last_update() > latest_start;
    let crls = latest(file);
    let current = latest(in_force);

    // An unchanged CRL is skipped, because one CA that has stopped publishing must not block the others' revocations.
    for crl in crls.iter().filter(|crl| current.iter().all(|other| other.der != crl.der)) {
        if has_expired(crl) {
            return Some((Flaw::Expired, crl.issuer()));
        }
        if is_early(crl) {
            return Some((Flaw::NotYetValid, crl.issuer()));
        }
    }

    // A CRL from the future came from a wrong clock, and must not block its own repair.
    for other in current.iter().filter(|other| !is_early(other)) {
        let successors = successors(other, &crls, &current);
        if successors.iter().any(|crl| other.is_later_than(crl)) {
            return Some((Flaw::Superseded, other.issuer()));
        }
        if successors.is_empty() && !has_expired(other) {
            return Some((Flaw::Missing, other.issuer()));
        }
    }
    None
}

/// Returns the CRLs in `new` that take the place of `old`, which is one of `current`. If none has its scope, the CA may
/// have begun or ceased to name a distribution point.
fn successors<'a>(old: &Crl, new: &'a [Crl], current: &[Crl]) -> Vec<&'a Crl> {
    let same_scope: Vec<&Crl> = new.iter().filter(|crl| crl.has_same_scope(old)).collect();
    if !same_scope.is_empty() {
        return same_scope;
    }
    let has_new_scope = |crl: &Crl| !current.iter().any(|other| other.has_same_scope(crl));
    new.iter().filter(|crl| crl.overlaps(old) && has_new_scope(crl)).collect()
}

/// Returns `file` with the CRLs of `other` in place of those that they supersede.
pub(crate) fn with_newer(file: &[u8], other: &[u8]) -> Vec<u8> {
    let others = latest(other);
    let mut merged = file.to_vec();
    // Start at the end, so that the positions of the remaining CRLs stay valid.
    for crl in latest(file).into_iter().rev() {
        if let Some(newer) = others.iter().find(|other| other.supersedes(&crl)) {
            merged.splice(crl.range, other[newer.range.clone()].iter().copied());
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use openssl::asn1::{Asn1Object, Asn1OctetString};
    use openssl::ec::{EcGroup, EcKey};
    use openssl::hash::MessageDigest;
    use openssl::nid::Nid;
    use openssl::pkey::PKey;
    use openssl::x509::{X509CrlBuilder, X509Extension, X509Name};

    const LIFETIME: i64 = 100;

    /// Returns the CRL that the CA `name` has issued at the time `issued`, with the key whose identifier is `key`.
    fn crl(name: &str, key: u8, issued: i64) -> Vec<u8> {
        crl_at(name, key, issued, None)
    }

    /// Like [`crl`], with a distribution point whose URI is one letter.
    fn crl_at(name: &str, key: u8, issued: i64, point: Option<u8>) -> Vec<u8> {
        let mut issuer = X509Name::builder().unwrap();
        issuer.append_entry_by_nid(Nid::COMMONNAME, name).unwrap();
        let mut builder = X509CrlBuilder::new().unwrap();
        builder.set_issuer_name(&issuer.build()).unwrap();
        builder.set_last_update(&Asn1Time::from_unix(issued).unwrap()).unwrap();
        builder.set_next_update(&Asn1Time::from_unix(issued + LIFETIME).unwrap()).unwrap();

        let number = ("crlNumber", vec![0x02, 1, 1]);
        let authority_key = ("authorityKeyIdentifier", vec![0x30, 3, 0x80, 1, key]);
        let point =
            point.map(|uri| ("issuingDistributionPoint", vec![0x30, 7, 0xa0, 5, 0xa0, 3, 0x86, 1, uri]));
        for (id, der) in [number, authority_key].into_iter().chain(point) {
            let id = Asn1Object::from_str(id).unwrap();
            let value = Asn1OctetString::new_from_bytes(&der).unwrap();
            builder.append_extension(X509Extension::new_from_der(&id, false, &value).unwrap()).unwrap();
        }

        let signer = EcKey::generate(&EcGroup::from_curve_name(Nid::X9_62_PRIME256V1).unwrap()).unwrap();
        builder.sign(&PKey::from_ec_key(signer).unwrap(), MessageDigest::sha256()).unwrap();
        builder.build().unwrap().to_pem().unwrap()
    }

    fn bundle(crls: &[&Vec<u8>]) -> Vec<u8> {
        crls.iter().copied().flatten().copied().collect()
    }

    #[test]
    fn each_issuer_has_its_own_newer_crl() {
        let [old_root, new_root] = [1, 2].map(|issued| crl("root", 1, issued));
        let [old_issuer, new_issuer] = [1, 2].map(|issued| crl("issuer", 2, issued));
        let merged = with_newer(&bundle(&[&new_root, &old_issuer]), &bundle(&[&new_issuer, &old_root]));
        assert_eq!(merged, bundle(&[&new_root, &new_issuer]));
    }

    #[test]
    fn a_ca_with_a_new_key_is_another_issuer() {
        let old_key = crl("root", 1, 1);
        assert_eq!(superseded_issuer(&old_key, &crl("root", 1, 2)).as_deref(), Some("root"));
        assert_eq!(superseded_issuer(&old_key, &crl("root", 2, 2)), None);
    }

    #[test]
    fn only_the_latest_crl_of_an_issuer_counts() {
        let [old, current, new] = [1, 200, 201].map(|issued| crl("root", 1, issued));
        let file = bundle(&[&old, &new]);
        assert_eq!(superseded_issuer(&file, &current), None);
        assert_eq!(find_flaw(&file, &current, 250), None);
    }

    #[test]
    fn a_crl_must_be_valid_unless_it_is_in_force() {
        for (issued, flaw) in [(1, Flaw::Expired), (1000, Flaw::NotYetValid)] {
            let invalid = crl("other", 1, issued);
            let file = bundle(&[&crl("root", 2, 200), &invalid]);
            assert_eq!(find_flaw(&file, b"", 250), Some((flaw, "other".into())));
            assert_eq!(find_flaw(&file, &invalid, 250), None);
        }
    }

    #[test]
    fn a_crl_may_gain_or_lose_its_distribution_point() {
        let at = |point: Option<u8>, issued: i64| crl_at("root", 1, issued, point);
        let flaw = |new: &[u8], old: &[u8]| find_flaw(new, old, 250).map(|(flaw, _)| flaw);
        let [complete, first, second] = [None, Some(b'a'), Some(b'b')];
        assert_eq!(flaw(&at(first, 201), &at(complete, 200)), None);
        assert_eq!(flaw(&at(complete, 201), &at(first, 200)), None);
        assert_eq!(flaw(&at(first, 200), &at(complete, 201)), Some(Flaw::Superseded));
        assert_eq!(flaw(&at(second, 201), &at(first, 200)), Some(Flaw::Missing));

        let both = bundle(&[&at(complete, 200), &at(first, 200)]);
        assert_eq!(flaw(&at(first, 201), &both), Some(Flaw::Missing));
    }

    #[test]
    fn only_a_valid_crl_in_force_needs_a_successor() {
        let file = crl("root", 1, 200);
        assert_eq!(find_flaw(&file, &crl("root", 1, 201), 250), Some((Flaw::Superseded, "root".into())));
        assert_eq!(find_flaw(&file, &crl("other", 2, 200), 250), Some((Flaw::Missing, "other".into())));
        assert_eq!(find_flaw(&file, &crl("root", 1, 1000), 250), None);
        assert_eq!(find_flaw(&file, &crl("other", 2, 1), 250), None);
    }
}
