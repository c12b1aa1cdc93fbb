//! Compares the ages of certificates and CRLs.

use openssl::pkey::PKey;
use openssl::x509::{X509, X509Crl};
use std::collections::BTreeSet;

/// Returns whether `new` is a later certificate for a name of `old`, or a later CRL of the same issuer.
pub(crate) fn is_renewal(new: &[u8], old: &[u8]) -> bool {
    if let (Ok(new), Ok(old)) = (X509Crl::from_pem(new), X509Crl::from_pem(old)) {
        let size = |list: &X509Crl| list.get_revoked().map_or(0, |revoked| revoked.len());
        let is_later = new.last_update() > old.last_update()
            || new.last_update() == old.last_update() && size(&new) > size(&old);
        return is_later && new.issuer_name().to_der().ok() == old.issuer_name().to_der().ok();
    }
    let (Ok(new), Ok(old)) = (X509::from_pem(new), X509::from_pem(old)) else { return false };
    let names = |certificate: &X509| {
        let names = certificate.subject_alt_names().into_iter().flatten();
        BTreeSet::from_iter(names.filter_map(|name| name.dnsname().map(str::to_owned)))
    };
    let has_same_subject = new.subject_name().to_der().ok() == old.subject_name().to_der().ok();
    let (new_names, old_names) = (names(&new), names(&old));
    let is_same_site =
        if old_names.is_empty() { has_same_subject } else { !new_names.is_disjoint(&old_names) };
    let is_later = new.not_before() > old.not_before()
        || new.not_before() == old.not_before() && new.not_after() > old.not_after();
    is_same_site && is_later
}

/// A certificate whose key is in another file cannot be replaced alone.
pub(crate) fn is_self_contained(pem: &[u8]) -> bool {
    X509Crl::from_pem(pem).is_ok() || PKey::private_key_from_pem_passphrase(pem, b"").is_ok()
}
