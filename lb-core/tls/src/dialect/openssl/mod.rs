//! OpenSSL, which interprets the settings itself.

mod cipher_aliases;

use super::ChainError;
use crate::context::{ContextError, Role, Trust};
use crate::settings::Settings;
use crate::sys::{self, library};
use crate::versions::Range;
use openssl::error::ErrorStack;
use openssl::ssl::{SslContextBuilder, SslRef};
use openssl::x509::{X509Ref, X509StoreContextRef};

/// Keywords that the library does not support, with the error message for each.
pub(crate) const UNSUPPORTED_KEYWORDS: &[(&str, &str)] = &[];

/// Keywords that have no effect with the library.
pub(crate) const IGNORED_KEYWORDS: &[&str] = &[];

/// The end of a message about a setting or a key that the library has refused.
pub(crate) const REMEDY: &str = "";

/// Sets the algorithms of a context, and returns its security level.
pub(crate) fn set_algorithms(
    context: &mut SslContextBuilder,
    settings: &Settings,
    _: Role,
) -> Result<u32, ContextError> {
    let check = |result: Result<(), ErrorStack>, setting: &'static str, value: &str| {
        result.map_err(|_| ContextError::Setting { setting, value: value.to_owned() })
    };
    if let Some(level) = settings.security_level {
        context.set_security_level(level);
    }
    if let Some(list) = &settings.ciphers {
        let expanded = cipher_aliases::expand(&crate::policy::expand(list));
        check(context.set_cipher_list(&expanded), ContextError::CIPHERS, list)?;
    }
    if let Some(list) = &settings.ciphersuites {
        check(sys::set_suites(context, list), ContextError::SUITES, list)?;
    }
    if let Some(list) = settings.groups() {
        check(context.set_groups_list(list), ContextError::groups_of(settings), list)?;
    }
    if let Some(list) = &settings.sigalgs {
        check(library::set_signatures(context, list), ContextError::SIGNATURES, list)?;
    }
    if let Some(list) = &settings.client_sigalgs {
        check(library::set_client_signatures(context, list), ContextError::SIGNATURES, list)?;
    }
    Ok(library::security_level(context))
}

/// Returns the versions to enable. The library leaves out those that the security level forbids.
pub(crate) fn versions(configured: Range, _security_level: u32) -> Range {
    configured
}

/// The algorithms of a certificate's settings that a session does not take from its context.
pub(crate) struct Preferences {
    /// The key exchange groups, if they differ from those of the `bind` line.
    groups: Option<String>,
}

impl Preferences {
    pub(crate) fn new(settings: &Settings, _: Range, has_own_groups: bool) -> Self {
        Self { groups: if has_own_groups { settings.groups().map(str::to_owned) } else { None } }
    }

    /// Applies the preferences to a session that has just received a ClientHello.
    pub(crate) fn apply(&self, session: &mut SslRef, _offered: &[u8]) -> Result<(), ErrorStack> {
        self.groups.as_ref().map_or(Ok(()), |list| library::set_groups(session, list))
    }
}

/// Succeeds, because the library has refused an unsafe server during the handshake.
pub(crate) fn check_server(_: &SslRef) -> Result<(), &'static str> {
    Ok(())
}

/// Does nothing, because the library knows all attributes of distinguished names.
pub(crate) fn register_attributes() {}

/// Returns OpenSSL's number for a verification error.
pub(crate) fn error_number(code: i32) -> i32 {
    code
}

/// Does nothing, because the library needs no help to build a chain.
pub(crate) fn prepare(_: &mut X509StoreContextRef, _: &Trust) -> Result<(), ErrorStack> {
    Ok(())
}

/// Returns the library's current error.
pub(crate) fn current_error(store: &X509StoreContextRef) -> i32 {
    store.error().as_raw()
}

/// Returns `false`, because each of the library's errors counts.
pub(crate) fn is_tolerated(_: &X509StoreContextRef, _: ChainError, _: &Trust) -> bool {
    false
}

/// Returns no errors, because the library reports all of them.
pub(crate) fn chain_errors(
    _: &X509StoreContextRef,
    _: &[&X509Ref],
    _: &Trust,
    _security_level: u32,
) -> Vec<ChainError> {
    Vec::new()
}

/// Succeeds, because the library refuses a weak certificate when a context receives it.
pub(crate) fn check_strength(_: &X509Ref, _is_leaf: bool, _security_level: u32) -> Result<(), &'static str> {
    Ok(())
}

/// Returns the library's text for a subject alternative name.
pub(crate) fn name_text(printed: String) -> String {
    printed
}
