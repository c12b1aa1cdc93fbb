//! Certificates, CA files and CRL files in memory, and ACME.

use super::x509;
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list, reply};
use crate::record::{Described, Word, fields, record};
use crate::route::{Body, Route, change, read};
use lb_wire::change::Change;
use lb_wire::change::tls::Kind::{Authorities, Certificate, Revoked};
use lb_wire::change::tls::{Edit, Kind, Secret};
use serde_json::{Value, json};

record! {
    /// A CA file or a CRL file.
    struct TlsFile {
        file: String,
        storage_name: String,
        count: Option<String>,
        /// The next time at which a certificate of a CA file expires.
        next_expiry: Option<String>,
    }

    struct Renewal {
        certificate: String,
        acme_section: String,
        state: &'static str,
        expiry_date: String,
        expiries_in: String,
        scheduled_renewal: Option<String>,
        renewal_in: Option<String>,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/ssl_certs", "List the certificates", |call| Box::pin(all(call, Certificate)))
        .replies::<Vec<x509::Certificate>>(),
    change("POST runtime/ssl_certs", &[201], "Add a certificate", |call| Box::pin(create(call, Certificate)))
        .input(Body::Upload),
    read("GET runtime/ssl_certs/{name}", "Show a certificate", |call| Box::pin(one(call, Certificate)))
        .replies::<x509::Certificate>(),
    change("PUT runtime/ssl_certs/{name}", &[200], "Replace a certificate", |call| {
        Box::pin(replace(call, Certificate))
    })
    .input(Body::Upload),
    change("DELETE runtime/ssl_certs/{name}", &[204], "Delete an unused certificate", |call| {
        Box::pin(delete(call, Certificate))
    }),
    read("GET runtime/ssl_ca_files", "List the CA files", |call| Box::pin(all(call, Authorities)))
        .replies::<Vec<TlsFile>>(),
    change("POST runtime/ssl_ca_files", &[201], "Add a CA file", |call| Box::pin(create(call, Authorities)))
        .input(Body::Upload),
    read("GET runtime/ssl_ca_files/{name}", "Show a CA file", |call| Box::pin(one(call, Authorities)))
        .replies::<TlsFile>(),
    change("PUT runtime/ssl_ca_files/{name}", &[200], "Replace a CA file", |call| {
        Box::pin(replace(call, Authorities))
    })
    .input(Body::Upload),
    change("DELETE runtime/ssl_ca_files/{name}", &[204], "Delete an unused CA file", |call| {
        Box::pin(delete(call, Authorities))
    }),
    read("GET runtime/ssl_crl_files", "List the CRL files", |call| Box::pin(all(call, Revoked)))
        .replies::<Vec<TlsFile>>(),
    change("POST runtime/ssl_crl_files", &[201], "Add a CRL file", |call| Box::pin(create(call, Revoked)))
        .input(Body::Upload),
    read("GET runtime/ssl_crl_files/{name}", "Show a CRL file", |call| Box::pin(crls(call)))
        .query(fields! { index: Option<i64> })
        .replies::<Vec<x509::Crl>>(),
    change("PUT runtime/ssl_crl_files/{name}", &[200], "Replace a CRL file", |call| {
        Box::pin(replace(call, Revoked))
    })
    .input(Body::Upload),
    change("DELETE runtime/ssl_crl_files/{name}", &[204], "Delete an unused CRL file", |call| {
        Box::pin(delete(call, Revoked))
    }),
    change("POST runtime/ssl_ca_files/{name}/entries", &[201], "Add a certificate to a CA file", |call| {
        Box::pin(add_authority(call))
    })
    .input(Body::Upload)
    .replies::<x509::Certificate>(),
    read(
        "GET runtime/ssl_ca_files/{name}/entries/{index}",
        "Show a certificate of a CA file, counting from 1",
        |call| Box::pin(authority(call)),
    )
    .replies::<x509::Certificate>(),
    read("GET runtime/acme", "List the certificates that ACME renews", |call| Box::pin(acme(call)))
        .replies::<Vec<Renewal>>(),
    change("PUT runtime/acme", &[200], "Renew a certificate", |call| Box::pin(renew(call)))
        .query(fields! { certificate: String }),
];

fn word(kind: Kind) -> &'static str {
    match kind {
        Certificate => "cert",
        Authorities => "ca-file",
        Revoked => "crl-file",
    }
}

/// Finds a file in memory. Only a name that is not the full path needs a search.
fn resolve(call: &Call, kind: Kind, name: &str) -> Result<String> {
    let plan = call.plan();
    if plan.store.has_file(kind, name) {
        return Ok(name.to_owned());
    }
    super::resolve(&plan.store.names(kind), name)
}

fn find(call: &Call, kind: Kind) -> Result<String> {
    resolve(call, kind, call.name(0))
}

/// Resolves a name in a request's body to a file that is already in memory.
pub(super) fn loaded_file(call: &Call, kind: Kind, name: &str) -> Result<String> {
    resolve(call, kind, name).map_err(|error| match error.status {
        404 => Error::invalid(format!(
            "The {} '{name}' is not loaded; upload it below runtime/ first.",
            word(kind)
        )),
        _ => error,
    })
}

fn usage(is_used: bool) -> &'static str {
    if is_used { "Used" } else { "Unused" }
}

/// Describes a file. Only a certificate's description shows `is_used`.
fn describe(call: &Call, kind: Kind, name: &str, is_used: bool) -> Value {
    let chain = || call.plan().store.certificates_of(kind, name);
    if kind == Certificate {
        let mut certificate = x509::certificate(name, &chain());
        certificate.status = Some(usage(is_used));
        return json!(certificate);
    }
    let mut file = TlsFile { file: name.into(), storage_name: name.into(), count: None, next_expiry: None };
    if kind == Authorities {
        let authorities = chain();
        file.count = Some(format!("{} certificate(s)", authorities.len()));
        file.next_expiry = x509::next_expiry(&authorities);
    }
    json!(file)
}

async fn all(call: &Call, kind: Kind) -> Result {
    let used = call.plan().store.used_certificates();
    let names = call.plan().store.names(kind);
    list(names.into_iter().map(|name| describe(call, kind, &name, used.contains(&name)))).await
}

async fn one(call: &Call, kind: Kind) -> Result {
    let name = find(call, kind)?;
    Ok(describe(call, kind, &name, call.plan().store.is_used(kind, &name)).into())
}

async fn crls(call: &Call) -> Result {
    let name = find(call, Revoked)?;
    let status = usage(call.plan().store.is_used(Revoked, &name));
    let all = call
        .plan()
        .store
        .map_crls(&name, |list, version, algorithm| x509::crl(&name, list, status, version, algorithm));

    let requested = call.query["index"].as_i64();
    let mut selected = Vec::new();
    for (index, crl) in (1..).zip(all) {
        if requested.is_none() || requested == Some(index) {
            selected.push(crl);
        }
    }
    reply(selected)
}

async fn authority(call: &Call) -> Result {
    let name = find(call, Authorities)?;
    let all = call.plan().store.certificates_of(Authorities, &name);
    let found = call
        .name(1)
        .parse()
        .ok()
        .and_then(|index: usize| all.get(index.checked_sub(1)?..index))
        .ok_or_else(|| Error::missing("entry", call.name(1)))?;
    reply(x509::certificate(&name, found))
}

pub(super) async fn edit(call: &Call, edit: Edit) -> Result<()> {
    Ok(call.execute(vec![Change::Tls(edit)]).await?)
}

/// Returns the transaction that stores the uploaded file.
fn transaction(call: &Call, kind: Kind, name: &str, appends: bool) -> Vec<Change> {
    let content = Secret(String::from_utf8_lossy(&call.request.body).into());
    vec![
        Change::Tls(Edit::Set(kind, name.into(), content, appends)),
        Change::Tls(Edit::Commit(kind, name.into())),
    ]
}

async fn create(call: &Call, kind: Kind) -> Result {
    let name = call.name(0);
    Word::SHAPE.validate("filename", &name.into()).map_err(Error::invalid)?;
    if call.plan().store.has_file(kind, name) {
        return Err(Error::exists(name));
    }
    call.note(name);
    let mut changes = vec![Change::Tls(Edit::New(kind, name.into()))];
    changes.extend(transaction(call, kind, name, false));
    call.execute(changes).await?;
    empty()
}

async fn replace(call: &Call, kind: Kind) -> Result {
    let name = find(call, kind)?;
    call.execute(transaction(call, kind, &name, false)).await?;
    empty()
}

async fn add_authority(call: &Call) -> Result {
    let name = find(call, Authorities)?;
    call.execute(transaction(call, Authorities, &name, true)).await?;
    reply(x509::certificate(
        &name,
        &openssl::x509::X509::stack_from_pem(&call.request.body).unwrap_or_default(),
    ))
}

async fn delete(call: &Call, kind: Kind) -> Result {
    edit(call, Edit::Delete(kind, find(call, kind)?)).await?;
    empty()
}

async fn acme(call: &Call) -> Result {
    let describe =
        |lb_acme::Status { certificate, section, state, expiry: [expiry_date, expiries_in], renewal }| {
            let (scheduled_renewal, renewal_in) = renewal.map(<(_, _)>::from).unzip();
            Renewal {
                certificate,
                acme_section: section,
                state,
                expiry_date,
                expiries_in,
                scheduled_renewal,
                renewal_in,
            }
        };
    reply(Vec::from_iter(lb_acme::statuses(&call.plan()).into_iter().map(describe)))
}

async fn renew(call: &Call) -> Result {
    let name = resolve(call, Certificate, text(&call.query, "certificate"))?;
    call.note(&name);
    lb_acme::renew(&call.plan(), &name).map_err(Error::invalid)?;
    empty()
}
