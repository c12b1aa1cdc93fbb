//! Certificates, CA files and CRL files in memory, and ACME.

use super::x509::{self, CERTIFICATE, CRL};
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list};
use crate::route::{Body, Route, change, read};
use crate::shape::Shape;
use crate::shape::Shape::{Integer, List, Object, Text, Word};
use lb_core::tls::Kind::{self, Authorities, Certificate, Revoked};
use serde_json::{Value, json};

const TLS_FILE: Shape = Object(&[("file! storage_name! count", Text)]);
const ACME: Shape =
    Object(&[("acme_section certificate expiries_in expiry_date renewal_in scheduled_renewal state", Text)]);

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/ssl_certs", "List the certificates", |call| Box::pin(all(call, Certificate)))
        .returns(List(&CERTIFICATE)),
    change("POST runtime/ssl_certs", &[201], "Add a certificate", |call| Box::pin(create(call, Certificate)))
        .input(Body::Upload),
    read("GET runtime/ssl_certs/{name}", "Show a certificate", |call| Box::pin(one(call, Certificate)))
        .returns(CERTIFICATE),
    change("PUT runtime/ssl_certs/{name}", &[200], "Replace a certificate", |call| {
        Box::pin(replace(call, Certificate))
    })
    .input(Body::Upload),
    change("DELETE runtime/ssl_certs/{name}", &[204], "Delete an unused certificate", |call| {
        Box::pin(delete(call, Certificate))
    }),
    read("GET runtime/ssl_ca_files", "List the CA files", |call| Box::pin(all(call, Authorities)))
        .returns(List(&TLS_FILE)),
    change("POST runtime/ssl_ca_files", &[201], "Add a CA file", |call| Box::pin(create(call, Authorities)))
        .input(Body::Upload),
    read("GET runtime/ssl_ca_files/{name}", "Show a CA file", |call| Box::pin(one(call, Authorities)))
        .returns(TLS_FILE),
    change("PUT runtime/ssl_ca_files/{name}", &[200], "Replace a CA file", |call| {
        Box::pin(replace(call, Authorities))
    })
    .input(Body::Upload),
    change("DELETE runtime/ssl_ca_files/{name}", &[204], "Delete an unused CA file", |call| {
        Box::pin(delete(call, Authorities))
    }),
    read("GET runtime/ssl_crl_files", "List the CRL files", |call| Box::pin(all(call, Revoked)))
        .returns(List(&TLS_FILE)),
    change("POST runtime/ssl_crl_files", &[201], "Add a CRL file", |call| Box::pin(create(call, Revoked)))
        .input(Body::Upload),
    read("GET runtime/ssl_crl_files/{name}", "Show a CRL file", |call| Box::pin(crls(call)))
        .query(&[("index", Integer)])
        .returns(List(&CRL)),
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
    .returns(CERTIFICATE),
    read(
        "GET runtime/ssl_ca_files/{name}/entries/{index}",
        "Show a certificate of a CA file, counting from 1",
        |call| Box::pin(authority(call)),
    )
    .returns(CERTIFICATE),
    read("GET runtime/acme", "List the certificates that ACME renews", |call| Box::pin(acme(call)))
        .returns(List(&ACME)),
    change("PUT runtime/acme", &[200], "Renew a certificate", |call| Box::pin(renew(call)))
        .query(&[("certificate!", Text)]),
];

fn word(kind: Kind) -> &'static str {
    match kind {
        Certificate => "cert",
        Authorities => "ca-file",
        Revoked => "crl-file",
    }
}

fn find(call: &Call, kind: Kind) -> Result<String> {
    super::resolve(&call.plan().store.names(kind), call.name(0))
}

/// Resolves a name in a request's body to a file that is already in memory.
pub(super) fn loaded_file(call: &Call, kind: Kind, name: &str) -> Result<String> {
    super::resolve(&call.plan().store.names(kind), name).map_err(|error| match error.status {
        404 => Error::invalid(format!(
            "The {} '{name}' is not loaded; upload it below runtime/ first.",
            word(kind)
        )),
        _ => error,
    })
}

fn usage(call: &Call, kind: Kind, name: &str) -> &'static str {
    if call.plan().store.is_used(kind, name) { "Used" } else { "Unused" }
}

fn describe(call: &Call, kind: Kind, name: &str) -> Value {
    let store = &call.plan().store;
    match kind {
        Certificate => {
            let mut value = x509::certificate(name, &store.certificates_of(kind, name));
            value["status"] = usage(call, kind, name).into();
            value
        }
        Authorities => {
            let count = format!("{} certificate(s)", store.certificates_of(kind, name).len());
            json!({ "file": name, "storage_name": name, "count": count })
        }
        Revoked => json!({ "file": name, "storage_name": name }),
    }
}

async fn all(call: &Call, kind: Kind) -> Result {
    list(call.plan().store.names(kind).into_iter().map(|name| describe(call, kind, &name))).await
}

async fn one(call: &Call, kind: Kind) -> Result {
    Ok(describe(call, kind, &find(call, kind)?).into())
}

async fn crls(call: &Call) -> Result {
    let name = find(call, Revoked)?;
    let status = usage(call, Revoked, &name);
    let all = call.plan().store.map_crls(&name, |list, version, algorithm| {
        let mut value = x509::crl(&name, list);
        value["status"] = status.into();
        value["version"] = version.to_string().into();
        value["signature_algorithm"] = algorithm.into();
        value
    });
    let wanted = (1..)
        .zip(all)
        .filter(|(index, _)| call.query["index"].as_i64().is_none_or(|wanted| wanted == *index));
    Ok(Value::from_iter(wanted.map(|(_, list)| list)).into())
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
    Ok(x509::certificate(&name, found).into())
}

/// Stores the uploaded file in one transaction, with the command `set` or `add`.
async fn commit(call: &Call, kind: Kind, verb: &str, name: &str) -> Result {
    // The store has one transaction of each kind at a time.
    static TRANSACTION: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _turn = TRANSACTION.lock().await;
    call.run_with(&[verb, "ssl", word(kind), name], Some(String::from_utf8_lossy(&call.request.body).into()))
        .await?;
    if let Err(error) = call.run(&["commit", "ssl", word(kind), name]).await {
        _ = call.run(&["abort", "ssl", word(kind), name]).await;
        return Err(error);
    }
    empty()
}

async fn create(call: &Call, kind: Kind) -> Result {
    let name = call.name(0);
    Word.validate("filename", &name.into()).map_err(Error::invalid)?;
    if call.plan().store.names(kind).iter().any(|known| known == name) {
        return Err(Error::exists(name));
    }
    call.note(name);
    call.run(&["new", "ssl", word(kind), name]).await?;
    let result = commit(call, kind, "set", name).await;
    if result.is_err() {
        _ = call.run(&["del", "ssl", word(kind), name]).await;
    }
    result
}

async fn replace(call: &Call, kind: Kind) -> Result {
    commit(call, kind, "set", &find(call, kind)?).await
}

async fn add_authority(call: &Call) -> Result {
    let name = find(call, Authorities)?;
    commit(call, Authorities, "add", &name).await?;
    Ok(x509::certificate(&name, &openssl::x509::X509::stack_from_pem(&call.request.body).unwrap_or_default())
        .into())
}

async fn delete(call: &Call, kind: Kind) -> Result {
    call.run(&["del", "ssl", word(kind), &find(call, kind)?]).await?;
    empty()
}

async fn acme(call: &Call) -> Result {
    let describe = |status: lb_acme::Status| {
        json!({
            "certificate": status.certificate,
            "acme_section": status.section,
            "state": status.state,
            "expiry_date": status.expiry[0],
            "expiries_in": status.expiry[1],
            "scheduled_renewal": status.renewal.as_ref().map(|[date, _]| date),
            "renewal_in": status.renewal.as_ref().map(|[_, delay]| delay),
        })
    };
    Ok(Value::from_iter(lb_acme::statuses(&call.plan()).into_iter().map(describe)).into())
}

async fn renew(call: &Call) -> Result {
    let name = super::resolve(&call.plan().store.names(Certificate), text(&call.query, "certificate"))?;
    call.note(&name);
    call.run(&["acme", "renew", &name]).await?;
    empty()
}
