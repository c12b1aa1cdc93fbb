//! Matches a server's certificate with the SNI or `verifyhost` (manual 5.2 "verifyhost").
//!
//! HAProxy accepts names that private CAs issue and TLS libraries refuse: partial wildcards (RFC 6125, 6.4.3), a
//! wildcard before a single label, a host with an underscore under a wildcard, and an address as the common name.

use openssl::x509::X509Ref;
use std::net::IpAddr;

/// Returns whether a DNS name of `certificate` matches `host`. A common name counts only without alternative names.
pub(crate) fn is_covered(host: &str, certificate: &X509Ref) -> bool {
    let host = host.to_ascii_lowercase();
    let names: Vec<String> = match certificate.subject_alt_names() {
        Some(names) => names.iter().filter_map(|name| name.dnsname()).map(str::to_ascii_lowercase).collect(),
        None => crate::pair::names(certificate),
    };
    names.iter().any(|name| *name == host || matches_wildcard(name, &host))
}

/// Returns whether `host` is an IP address among the alternative names of `certificate`.
pub(crate) fn has_address(host: &str, certificate: &X509Ref) -> bool {
    let octets = match host.parse::<IpAddr>() {
        Ok(IpAddr::V4(address)) => address.octets().to_vec(),
        Ok(IpAddr::V6(address)) => address.octets().to_vec(),
        Err(_) => return false,
    };
    let Some(names) = certificate.subject_alt_names() else { return false };
    names.iter().any(|name| name.ipaddress() == Some(octets.as_slice()))
}

/// Returns whether `certificate` has a DNS alternative name.
pub(crate) fn has_dns_name(certificate: &X509Ref) -> bool {
    certificate.subject_alt_names().is_some_and(|names| names.iter().any(|name| name.dnsname().is_some()))
}

/// Returns whether `pattern` has a wildcard in its first label, and matches `host`. Both are in lower case.
fn matches_wildcard(pattern: &str, host: &str) -> bool {
    let Some((pattern_label, pattern_domain)) = pattern.split_once('.') else { return false };
    let Some((prefix, suffix)) = pattern_label.split_once('*') else { return false };
    let Some((label, domain)) = host.split_once('.') else { return false };
    if label.is_empty() || domain != pattern_domain || host.parse::<IpAddr>().is_ok() {
        return false;
    }
    label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix))
}
