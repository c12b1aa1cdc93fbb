//! Writes account keys, certificates and retry delays to disk, so that a restart does not trigger new orders.

use super::{Certificate, Section};
use haproxy_cfg_parser::{Severity, raw};
use lb_proxy::base::privileged::{self, Operation};
use lb_tls::{Account, CertifiedKey};
use lb_wire::clock::unix_seconds;
use lb_wire::process;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;

/// The ACME account keys that this engine has generated, by file path. A key is thus reused even if writing
/// its file failed. Sections and successive configurations may share a path.
pub(super) type GeneratedKeys = Mutex<BTreeMap<String, Vec<u8>>>;

/// Returns the ACME account for the key in the section's account key file. If there is no such file,
/// generates a key, at most once per engine, and tries to write it to that file.
pub(super) async fn account(section: &Section, generated: &GeneratedKeys) -> Result<Account, String> {
    let path = &section.account_path;
    let parse = |pem: &[u8]| {
        let text = lb_tls::pem_text(pem).map_err(|error| format!("'{path}': {error}"))?;
        Account::read(&text).ok_or_else(|| format!("'{path}' contains no valid account key"))
    };
    if let Some(pem) = &section.account_key {
        return parse(pem);
    }
    if let Some(pem) = generated.lock().get(path) {
        return parse(pem);
    }

    let (account, pem) = Account::create(&section.key_type)?;
    generated.lock().insert(path.clone(), pem.clone());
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
        privileged::write(Operation::Replace, path, pair.parts.key_text()?).await?;
    }
    *certificate.on_disk.lock() = Some(pair.certificate.clone());
    Ok(())
}

/// Returns the path of the file with a certificate's retry delays. The file is hidden, so that `crt DIRECTORY`
/// skips it.
pub(super) fn back_off_path(certificate: &Certificate) -> String {
    let path = raw::path(&certificate.path);
    let name = raw::os_text(path.file_name().unwrap_or_default());
    raw::os_text(path.with_file_name(raw::path(&format!(".{name}.retry"))))
}

/// Writes a certificate's retry delays, or empties the file if none apply any more.
pub(super) async fn save_back_off(section: &Section, certificate: &Certificate) {
    let path = back_off_path(certificate);
    let content = match section.with_schedule(&certificate.name, |schedule| schedule.back_off()) {
        Some(back_off) => serde_json::to_vec(&back_off).unwrap_or_default(),
        None if privileged::read(&path).await.is_ok_and(|content| !content.is_empty()) => Vec::new(),
        None => return,
    };
    if let Err(error) = privileged::write(Operation::Replace, &path, content).await {
        let text =
            format!("acme: cannot write '{path}': {error}. The retry delay will not survive a restart.");
        process::report(Severity::Warning, &text);
    }
}

/// Restores the retry delays of an earlier process. A missing or invalid file means that there are none.
pub(super) async fn restore_back_off(section: &Section, certificate: &Certificate) {
    let Ok(content) = privileged::read(&back_off_path(certificate)).await else { return };
    let Ok(saved) = serde_json::from_slice(&content) else { return };
    let name = &certificate.name;
    let now = unix_seconds();
    let was_due = section.due(certificate).is_some_and(|due| due <= now);
    let is_restored = section.with_schedule(name, |schedule| schedule.restore(saved, now));

    if is_restored
        && was_due
        && let Some(delay @ 1..) = section.due(certificate).map(|due| due - now)
    {
        let text = format!(
            "acme: {name}: earlier attempts delay the order by {delay}s; 'acme renew {name}' places it now."
        );
        process::report(Severity::Notice, &text);
    }
}
