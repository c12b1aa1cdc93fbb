//! The cipher list `PROFILE=SYSTEM`, which selects the system-wide cryptographic policy on RHEL and Fedora. Only
//! their builds of OpenSSL know the name.

use std::borrow::Cow;
use std::sync::LazyLock;

pub(crate) const POLICY_FILE: &str = "/etc/crypto-policies/back-ends/opensslcnf.config";

/// The policy's cipher list, or the library's default on a system without a policy.
static CIPHERS: LazyLock<String> = LazyLock::new(|| {
    let policy = std::fs::read_to_string(POLICY_FILE).unwrap_or_default();
    cipher_string(&policy).unwrap_or("DEFAULT").to_owned()
});

/// Reads the policy, which `chroot` may hide later.
pub(crate) fn load() {
    LazyLock::force(&CIPHERS);
}

/// Replaces `PROFILE=SYSTEM` at the start of a cipher list.
pub(crate) fn expand(list: &str) -> Cow<'_, str> {
    match list.strip_prefix("PROFILE=SYSTEM") {
        Some(rest) => format!("{}{rest}", *CIPHERS).into(),
        None => list.into(),
    }
}

fn cipher_string(policy: &str) -> Option<&str> {
    let mut settings = policy.lines().filter_map(|line| line.split_once('='));
    settings.find(|(name, _)| name.trim() == "CipherString").map(|(_, list)| list.trim())
}
