//! Formats the TLS store for the runtime API (management guide 9.3, "show ssl cert" and related
//! commands).

use super::super::certificate::{DnSelector, Side, sha1};
use super::super::ocsp;
use super::super::pair::CertificateDraft;
use super::{Store, StoredCertificate};
use crate::clock::unix_seconds;
use crate::sys;
use crate::table::{CertificateTable, ServedCertificate};
use lb_wire::change::tls::Kind;
use lb_wire::text::escape_controls;
use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::nid::Nid;
use openssl::pkey::Id;
use openssl::x509::{X509, X509Crl, X509NameRef};
use std::fmt::Write;

/// Line that separates sections of a runtime API response. It contains a space, because an empty line marks
/// the end of the response.
const SECTION_SEPARATOR: &str = " \n";

impl Store {
    /// Lists the names of all TLS files of type `kind`. A file with an uncommitted runtime API transaction
    /// is listed first.
    pub fn show_names(&self, kind: Kind) -> String {
        let transactions = self.transactions.lock();
        let files = self.files();
        let mut out = String::new();
        let count = |count: usize| {
            if kind == Kind::Authorities { format!(" - {count} certificate(s)") } else { String::new() }
        };
        if let Some(name) = transactions.name(kind) {
            let staged = transactions.ca_file.as_ref().map_or(0, |(_, draft)| draft.certificates.len());
            // Writing to a string cannot fail.
            let _ = writeln!(out, "# transaction\n*{name}{}", count(staged));
        }

        out.push_str("# filename\n");
        let names: Vec<String> = match kind {
            Kind::Certificate => files.certificates.keys().map(|name| (**name).to_owned()).collect(),
            Kind::Authorities => files
                .ca_files
                .iter()
                .map(|(name, stored)| format!("{name}{}", count(stored.certificates.len())))
                .collect(),
            Kind::Revoked => files.crls.keys().map(|name| (**name).to_owned()).collect(),
        };
        out + &names.iter().map(|name| format!("{name}\n")).collect::<String>()
    }

    /// Describes a certificate. `*NAME` selects the uncommitted version.
    pub fn show_certificate(&self, name: &str) -> Option<String> {
        let mut out = format!("Filename: {name}\n");
        if let Some(uncommitted) = name.strip_prefix('*') {
            let transactions = self.transactions.lock();
            let (_, draft) = transactions.certificate.as_ref().filter(|(stored, _)| stored == uncommitted)?;
            write_certificate(draft, "Uncommitted", &mut out);
            out.push_str("OCSP Response Key: \n");
            return Some(out);
        }

        let stored = self.files().certificates.get(name).cloned()?;
        let Some(parts) = stored.parts() else {
            out.push_str("Status: Empty\nOCSP Response Key: \n");
            return Some(out);
        };
        let status = if self.use_count(Kind::Certificate, name) > 0 || self.allows_jwt(name) {
            "Used"
        } else {
            "Unused"
        };
        write_certificate(parts, status, &mut out);
        let ocsp_id = stored.pair().and_then(|pair| pair.ocsp_id.get()).map(hex::encode);
        let _ = writeln!(out, "OCSP Response Key: {}", ocsp_id.unwrap_or_default());
        Some(out)
    }

    /// Describes a CA file, or one of its certificates. `*NAME` selects the uncommitted version.
    pub fn show_ca_file(&self, name: &str) -> Option<String> {
        let (path, selected) = split_index(name);
        let (contents, status) = match path.strip_prefix('*') {
            Some(uncommitted) => {
                let transactions = self.transactions.lock();
                let (_, draft) = transactions.ca_file.as_ref().filter(|(stored, _)| stored == uncommitted)?;
                (draft.certificates.clone(), "Uncommitted")
            }
            None => {
                (self.files().ca_files.get(path)?.certificates.clone(), self.status(Kind::Authorities, path))
            }
        };

        let mut sections = Vec::new();
        for (index, certificate) in
            (1..).zip(&contents).filter(|(index, _)| selected.is_none_or(|selected| selected == *index))
        {
            let mut text = format!("Certificate #{index}:\n");
            write_details(certificate, &mut text);
            sections.push(text);
        }

        // As in HAProxy, the output is empty if there are no certificates.
        let head = format!("Filename: {path}\nStatus: {status}\n{SECTION_SEPARATOR}");
        Some(if sections.is_empty() { String::new() } else { head + &sections.join(SECTION_SEPARATOR) })
    }

    /// Describes a CRL file, or one of its CRLs. `*NAME` selects the uncommitted version.
    pub fn show_crl_file(&self, name: &str) -> Option<String> {
        let (path, selected) = split_index(name);
        let (contents, status) = match path.strip_prefix('*') {
            Some(uncommitted) => {
                let transactions = self.transactions.lock();
                let (_, draft) = transactions.crl.as_ref().filter(|(stored, _)| stored == uncommitted)?;
                (draft.iter().map(format_crl).collect::<Vec<_>>(), "Uncommitted")
            }
            None => {
                let stored = self.files().crls.get(path).cloned()?;
                (stored.iter().map(format_crl).collect(), self.status(Kind::Revoked, path))
            }
        };
        if contents.is_empty() {
            return Some(format!("Filename: {path}\nStatus: Empty\n"));
        }

        let selection =
            (1..).zip(contents).filter(|(index, _)| selected.is_none_or(|selected| selected == *index));
        let sections: Vec<String> =
            selection.map(|(index, text)| format!("Certificate Revocation List #{index}:\n{text}")).collect();
        Some(format!(
            "Filename: {path}\nStatus: {status}\n{SECTION_SEPARATOR}{}",
            sections.join(SECTION_SEPARATOR)
        ))
    }

    fn status(&self, kind: Kind, name: &str) -> &'static str {
        if self.use_count(kind, name) > 0 { "Used" } else { "Unused" }
    }

    /// Lists the names of all crt-lists, or the entries of one.
    pub fn show_lists(&self, name: Option<&str>, numbered: bool) -> Option<String> {
        let files = self.files();
        let Some(name) = name else {
            return Some(files.lists.keys().map(|name| format!("{name}\n")).collect());
        };
        let path = name.trim_end_matches('/');
        let list = files.lists.get(name).or_else(|| files.lists.get(path))?;
        let items = list.items.iter().map(|item| item.show(numbered) + "\n");
        Some(format!("# {path}\n{}", items.collect::<String>()))
    }

    /// Lists SNI names and their certificates. `frontend` limits the list to one frontend. `within` limits it
    /// to certificates that expire within that many seconds.
    pub fn show_sni(&self, frontend: Option<&str>, within: Option<i64>) -> String {
        let mut out =
            "# Frontend/Bind\tSNI\tNegative Filter\tType\tFilename\tNotAfter\tNotBefore\n".to_owned();
        let now = unix_seconds();
        let expiry_limit = within.and_then(|seconds| Asn1Time::from_unix(now + seconds).ok());

        let endpoints = self.endpoints();
        for endpoint in
            endpoints.iter().filter(|endpoint| frontend.is_none_or(|name| name == endpoint.line.proxy))
        {
            let table = endpoint.table();
            for SniRow { name, served } in sni_rows(&table) {
                let certificate = &served.pair.certificate;
                if expiry_limit.as_ref().is_some_and(|expiry_limit| certificate.not_after() > expiry_limit) {
                    continue;
                }

                let negative = served.sni_filters.iter().filter(|filter| filter.starts_with('!'));
                let mut filters: String = negative.map(|filter| format!("{filter} ")).collect();
                // Negative filters apply only to wildcard names.
                if filters.is_empty() || !name.starts_with('*') || name == "*" {
                    filters = "-".to_owned();
                }
                let kind = match served.pair.key_type() {
                    Id::RSA => "rsa",
                    Id::DSA => "dsa",
                    _ => "ecdsa",
                };
                let _ = writeln!(
                    out,
                    "{}/{}\t{name}\t{filters}\t{kind}\t{}\t{}\t{}",
                    endpoint.line.proxy,
                    endpoint.line.place,
                    served.name,
                    time(certificate.not_after()),
                    time(certificate.not_before())
                );
            }
        }
        out
    }

    /// Lists the certificates that have OCSP stapling enabled.
    pub fn show_ocsp_ids(&self) -> String {
        let mut out = "# Certificate IDs\n".to_owned();
        let files = self.files();
        for (name, pair) in
            files.certificates.iter().filter_map(|(name, stored)| Some((name, stored.pair()?)))
        {
            let Some(id) = pair.ocsp_id.get() else { continue };
            let Some((issuer, key, serial)) = ocsp::parts(id) else { continue };
            let _ = writeln!(
                out,
                "Certificate ID key : {}\nCertificate path : {name}\n Certificate ID:\n   Issuer Name Hash: {}\n   \
                 Issuer Key Hash: {}\n   Serial Number: {}",
                hex::encode(id),
                hex::encode_upper(issuer),
                hex::encode_upper(key),
                hex::encode_upper(serial)
            );
        }
        out
    }

    /// Returns the OCSP response of a certificate given by name or OCSP id, or `None` if it is
    /// unknown.
    pub fn response(&self, name: &str) -> Option<Vec<u8>> {
        if let Some(uncommitted) = name.strip_prefix('*') {
            let transactions = self.transactions.lock();
            let (_, draft) = transactions.certificate.as_ref().filter(|(stored, _)| stored == uncommitted)?;
            return draft.ocsp.clone();
        }

        let files = self.files();
        let pair = files.certificates.get(name).and_then(StoredCertificate::pair).cloned().or_else(|| {
            let has_id = |id: &Vec<u8>| hex::encode(id).eq_ignore_ascii_case(name);
            let mut pairs = files.certificates.values().filter_map(StoredCertificate::pair);
            pairs.find(|pair| pair.ocsp_id.get().is_some_and(has_id)).cloned()
        })?;
        // Only a certificate with stapling enabled has an id.
        pair.ocsp_id.get()?;
        Some(pair.ocsp().map(|response| (*response).clone()).unwrap_or_default())
    }

    /// Exports a certificate's key, leaf and chain as PEM.
    pub fn dump(&self, name: &str) -> Option<String> {
        let files = self.files();
        let pair = files.certificates.get(name)?.pair()?;
        let mut text = pair.parts.key_text().ok()?;
        for certificate in std::iter::once(&pair.certificate).chain(&pair.parts.chain) {
            text.extend(certificate.to_pem().ok()?);
        }
        String::from_utf8(text).ok()
    }
}

/// One line of `show ssl sni`.
struct SniRow<'a> {
    name: String,
    served: &'a ServedCertificate,
}

/// Lists a table's exact names and then its wildcards, each sorted. `*` stands for a default certificate.
fn sni_rows(table: &CertificateTable) -> Vec<SniRow<'_>> {
    let mut rows = Vec::new();
    for served in table.certificates() {
        for name in served.effective_names() {
            if !name.starts_with('!') && name != "*" {
                rows.push(SniRow { name: escape_controls(&name.to_ascii_lowercase()).into_owned(), served });
            }
        }
        if served.is_default {
            rows.push(SniRow { name: "*".to_owned(), served });
        }
    }
    // The sort is stable, so the certificates of one name stay in configuration order.
    rows.sort_by_cached_key(|row| (row.name.starts_with('*'), row.name.clone()));
    rows
}

/// Splits `NAME:N` into the file name and the optional one-based index.
pub(super) fn split_index(name: &str) -> (&str, Option<usize>) {
    match name.rsplit_once(':').and_then(|(path, index)| Some((path, index.parse().ok()?))) {
        Some((path, index)) => (path, Some(index)),
        None => (name, None),
    }
}

fn write_certificate(draft: &CertificateDraft, status: &str, out: &mut String) {
    let files = &draft.files;
    for (title, file) in [
        ("Crt", &files.certificate),
        ("Key", &files.key),
        ("OCSP", &files.ocsp),
        ("OCSP Issuer", &files.issuer),
        ("SCTL", &files.sctl),
    ] {
        if let Some(file) = file {
            let _ = writeln!(out, "{title} filename: {file}");
        }
    }

    let _ = writeln!(out, "Status: {status}");
    if let Some(file) = &draft.chain_file {
        let _ = writeln!(out, "Chain Filename: {}", file.display());
    }
    if let Some(certificate) = &draft.certificate {
        write_details(certificate, out);
    }
    for certificate in &draft.chain {
        let _ = writeln!(out, "Chain Subject: {}", format_name(certificate.subject_name()));
        let _ = writeln!(out, "Chain Issuer: {}", format_name(certificate.issuer_name()));
    }
}

fn write_details(certificate: &X509, out: &mut String) {
    let serial = certificate.serial_number().to_bn().map(|number| number.to_vec()).unwrap_or_default();
    let _ = writeln!(out, "Serial: {}", hex::encode_upper(&serial));
    let _ = writeln!(out, "notBefore: {}", time(certificate.not_before()));
    let _ = writeln!(out, "notAfter: {}", time(certificate.not_after()));
    let _ = writeln!(
        out,
        "Subject Alternative Name: {}",
        escape_controls(&super::super::certificate::textual_alt_names(certificate))
    );

    let key = certificate.public_key().ok();
    let kind = key.as_ref().map(|key| match key.id() {
        Id::RSA => "RSA",
        Id::EC => "EC",
        Id::DSA => "DSA",
        _ => "",
    });
    let _ = writeln!(out, "Algorithm: {}{}", kind.unwrap_or_default(), key.map_or(0, |key| key.bits()));
    let _ = writeln!(out, "SHA1 FingerPrint: {}", hex::encode_upper(sha1(certificate).unwrap_or_default()));

    let name = |side| DnSelector::new(None, None, None).ok()?.read(certificate, side);
    let _ = writeln!(out, "Subject: {}", escape_controls(&name(Side::Subject).unwrap_or_default()));
    let _ = writeln!(out, "Issuer: {}", escape_controls(&name(Side::Issuer).unwrap_or_default()));
}

fn format_crl(crl: &X509Crl) -> String {
    let (version, algorithm) = sys::crl_version_and_signature_nid(crl);
    let algorithm = Nid::from_raw(algorithm).long_name().unwrap_or_default();
    let mut out = format!("Version {}\nSignature Algorithm: {algorithm}\n", version + 1);
    let _ = writeln!(out, "Issuer: {}", format_name(crl.issuer_name()));
    let _ = writeln!(out, "Last Update: {}", time(crl.last_update()));
    let _ = writeln!(out, "Next Update: {}", crl.next_update().map(time).unwrap_or_default());

    let Some(revoked) = crl.get_revoked() else { return out + "No Revoked Certificates.\n" };
    out.push_str("Revoked Certificates:\n");
    for entry in revoked {
        let serial = entry.serial_number().to_bn().map(|number| number.to_vec()).unwrap_or_default();
        let _ = writeln!(out, "    Serial Number: {}", hex::encode_upper(&serial));
        let _ = writeln!(out, "        Revocation Date: {}", time(entry.revocation_date()));
    }
    out
}

/// Formats a distinguished name on one line, as in `/C=FR/CN=a`.
fn format_name(name: &X509NameRef) -> String {
    name.entries()
        .filter_map(super::super::certificate::entry)
        .map(|(kind, value)| format!("/{kind}={}", escape_controls(&value)))
        .collect()
}

fn time(time: &Asn1TimeRef) -> String {
    time.to_string()
}
