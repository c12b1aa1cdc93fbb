//! Writes account keys and certificates to disk, so that a restart does not trigger new orders.

use super::{Certificate, Section, lock};
use haproxy_cfg_parser::Severity;
use lb_proxy::privileged::{self, Operation};
use lb_tls::{Account, CertifiedKey};
use lb_wire::process;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

/// The ACME account keys that this process has generated, by file path. A key is thus reused even if writing
/// its file failed.
static GENERATED: Mutex<BTreeMap<String, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Returns the ACME account for the key in the section's account key file. If there is no such file,
/// generates a key, at most once per process, and tries to write it to that file.
pub(super) async fn account(section: &Section) -> Result<Account, String> {
    let path = &section.account_path;
    let parse =
        |pem: &[u8]| Account::read(pem).ok_or_else(|| format!("'{path}' contains no valid account key"));
    if let Some(pem) = &section.account_key {
        return parse(pem);
    }
    if let Some(pem) = lock(&GENERATED).get(path) {
        return parse(pem);
    }
    let (account, pem) = Account::create(&section.key_type)?;
    lock(&GENERATED).insert(path.clone(), pem.clone());
    let name = &section.name;
    process::report(
        Severity::Notice,
        &format!("acme: generate account key '{path}' for acme section '{name}'."),
    );
    if let Err(error) = privileged::write(Operation::Create, path, pem).await {
        let text =
            format!("acme: cannot write '{path}': {error}. The next start will register another account.");
        process::report(Severity::Warning, &text);
    }
    Ok(account)
}

/// Writes a certificate, its chain and its key to one file, so that a crash cannot separate them.
/// A separate key file is updated afterwards for other programs.
pub(super) async fn write(certificate: &Certificate, pair: &CertifiedKey) -> io::Result<()> {
    privileged::write(Operation::Replace, &certificate.path, pair.parts.text()?.into_bytes()).await?;
    if let Some(path) = &certificate.key_path {
        privileged::write(Operation::Replace, path, pair.key.private_key_to_pem_pkcs8()?).await?;
    }
    *lock(&certificate.on_disk) = Some(pair.certificate.clone());
    Ok(())
}
