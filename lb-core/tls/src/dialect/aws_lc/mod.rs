//! AWS-LC, which has no security levels and reads lists of algorithms differently. lb therefore evaluates the lists, and
//! passes exact names to the library.
//!
//! A list says what is allowed, so an algorithm that only OpenSSL has is left out. A list is refused if none remains.

mod chain;
mod ciphers;
mod names;
mod preferences;

pub(crate) use chain::{chain_errors, check_strength, current_error, error_number, is_tolerated, prepare};
pub(crate) use preferences::Preferences;

use crate::context::{ContextError, Role};
use crate::settings::Settings;
use crate::sys::{self, library};
use crate::versions::Range;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::ssl::{SslContextBuilder, SslRef, SslVersion};
use std::sync::Once;

/// Names the build for the settings that AWS-LC cannot apply.
macro_rules! other_build {
    () => {
        "the build with OpenSSL (the package lb-openssl, or cargo's --no-default-features)"
    };
}

const NO_PROVIDERS: &str = concat!("AWS-LC has no providers; use ", other_build!());

/// Keywords that the library does not support, with the error message for each.
pub(crate) const UNSUPPORTED_KEYWORDS: &[(&str, &str)] =
    &[("ssl-propquery", NO_PROVIDERS), ("ssl-provider", NO_PROVIDERS), ("ssl-provider-path", NO_PROVIDERS)];

/// Keywords that have no effect with the library, which has no DHE key exchange.
pub(crate) const IGNORED_KEYWORDS: &[&str] = &["ssl-dh-param-file", "tune.ssl.default-dh-param"];

/// The end of a message about a setting or a key that the library has refused.
pub(crate) const REMEDY: &str = concat!("; for what AWS-LC lacks, use ", other_build!());

/// The security level of OpenSSL 3.2 and later.
const DEFAULT_SECURITY_LEVEL: u32 = 2;

/// Higher levels also restrict ciphers, groups and tickets.
const MAX_SECURITY_LEVEL: u32 = 2;

/// Sets the algorithms of a context, and returns its security level.
pub(crate) fn set_algorithms(
    context: &mut SslContextBuilder,
    settings: &Settings,
    role: Role,
) -> Result<u32, ContextError> {
    let refused = |setting, value: &str| ContextError::Setting { setting, value: value.to_owned() };

    let list = settings.ciphers.as_deref().unwrap_or("DEFAULT");
    let selection =
        ciphers::select(&crate::policy::expand(list)).ok_or_else(|| refused(ContextError::CIPHERS, list))?;
    context.set_cipher_list(&selection.names.join(":"))?;

    let level = selection.security_level.or(settings.security_level).unwrap_or(DEFAULT_SECURITY_LEVEL);
    if level > MAX_SECURITY_LEVEL {
        return Err(refused("the security level", &level.to_string()));
    }

    let list = settings.ciphersuites.as_deref().unwrap_or(names::DEFAULT_SUITES);
    sys::set_suites(context, list).map_err(|_| refused(ContextError::SUITES, list))?;

    let list = settings.groups().unwrap_or(names::DEFAULT_GROUPS);
    let groups = names::groups(list).ok_or_else(|| refused(ContextError::groups_of(settings), list))?;
    library::set_default_groups(context, &groups)?;

    let signatures = |list: Option<&String>| {
        let list = list.map_or(names::DEFAULT_SIGNATURES, String::as_str);
        names::signatures(list, level).ok_or_else(|| refused(ContextError::SIGNATURES, list))
    };
    let of_servers = signatures(settings.sigalgs.as_ref())?;
    let of_clients = signatures(settings.client_sigalgs.as_ref().or(settings.sigalgs.as_ref()))?;
    match role {
        Role::Server => library::set_signatures(context, &of_servers, &of_clients)?,
        Role::Client => library::set_signatures(context, &of_clients, &of_servers)?,
    }
    Ok(level)
}

/// Returns the versions to enable. Those before TLS 1.2 sign with SHA-1, which only security level 0 allows.
pub(crate) fn versions(configured: Range, security_level: u32) -> Range {
    let is_old = [SslVersion::TLS1, SslVersion::TLS1_1].contains(&configured.min);
    if is_old && security_level > 0 { Range { min: SslVersion::TLS1_2, ..configured } } else { configured }
}

/// Checks a server after the handshake. The error has OpenSSL's words.
pub(crate) fn check_server(session: &SslRef) -> Result<(), &'static str> {
    if library::has_secure_renegotiation(session) {
        Ok(())
    } else {
        Err("unsafe legacy renegotiation disabled")
    }
}

/// The attributes of distinguished names that only OpenSSL knows: each identifier with its short and its long name.
const ATTRIBUTES: &[[&str; 3]] = &[
    ["0.9.2342.19200300.100.1.44", "uid", "uniqueIdentifier"],
    ["1.2.643.3.131.1.1", "INN", "INN"],
    ["1.2.643.100.1", "OGRN", "OGRN"],
    ["1.2.643.100.3", "SNILS", "SNILS"],
    ["1.2.643.100.5", "OGRNIP", "OGRNIP"],
    ["1.3.6.1.4.1.311.60.2.1.1", "jurisdictionL", "jurisdictionLocalityName"],
    ["1.3.6.1.4.1.311.60.2.1.2", "jurisdictionST", "jurisdictionStateOrProvinceName"],
    ["1.3.6.1.4.1.311.60.2.1.3", "jurisdictionC", "jurisdictionCountryName"],
    ["2.5.4.97", "organizationIdentifier", "organizationIdentifier"],
    ["2.5.4.98", "c3", "countryCode3c"],
    ["2.5.4.99", "n3", "countryCode3n"],
    ["2.5.4.100", "dnsName", "dnsName"],
];

/// Teaches the library the attributes that it lacks, so that rules on a certificate's names keep matching.
pub(crate) fn register_attributes() {
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        for [identifier, short_name, long_name] in ATTRIBUTES {
            // This fails only without memory.
            let _: Result<Nid, ErrorStack> = Nid::create(identifier, short_name, long_name);
        }
    });
}

/// Converts the library's text for a subject alternative name to OpenSSL's.
pub(crate) fn name_text(printed: String) -> String {
    if let Some(name) = printed.strip_prefix("DirName: ") {
        format!("DirName:{name}")
    } else if let Some(identifier) = printed.strip_prefix("Registered ID") {
        format!("Registered ID:{identifier}")
    } else {
        // An IPv6 address ends with a line feed.
        printed.trim_end_matches('\n').to_owned()
    }
}
