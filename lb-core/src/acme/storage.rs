//! Writes account keys and certificates to disk, so that a restart orders nothing.

use super::{Certificate, Section, lock};
use crate::privileged::{self, Operation};
use crate::process;
use crate::tls::{Account, Pair};
use haproxy_cfg_parser::Severity;
use std::io;

/// Returns the account key: the file's, or one that is generated once per process and then stored.
pub(super) async fn account(section: &Section) -> Result<Account, String> {
    let path = &section.account_path;
    let parse = |pem: &[u8]| Account::read(pem).ok_or_else(|| format!("'{path}' has no key for an account"));
    if let Some(pem) = &section.account_key {
        return parse(pem);
    }
    if let Some(pem) = &*lock(&section.history.generated_key) {
        return parse(pem);
    }
    let (account, pem) = Account::create(&section.kind)?;
    *lock(&section.history.generated_key) = Some(pem.clone());
    let name = &section.name;
    process::tell(
        Severity::Notice,
        &format!("acme: generate account key '{path}' for acme section '{name}'."),
    );
    if let Err(error) = privileged::write(Operation::Create, path, pem).await {
        let text =
            format!("acme: cannot write '{path}': {error}. The next start will register another account.");
        process::tell(Severity::Warning, &text);
    }
    Ok(account)
}

/// Writes a certificate with its chain and key.
pub(super) async fn write(certificate: &Certificate, pair: &Pair) -> io::Result<()> {
    let mut parts = pair.parts.clone();
    if let Some(path) = &certificate.key_path {
        privileged::write(Operation::Replace, path, pair.key.private_key_to_pem_pkcs8()?).await?;
        parts.key = None;
    }
    privileged::write(Operation::Replace, &certificate.path, parts.text()?.into_bytes()).await
}
