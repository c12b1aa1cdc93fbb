//! The certificates whose keys the JWT converters may use.

use super::Store;
use super::edit::EditResult;
use crate::pair::{self, CertifiedKey};
use haproxy_cfg_parser::{Severity, World};
use openssl::x509::X509;
use std::sync::Arc;

impl Store {
    /// Returns the store's name for a converter's argument. As in HAProxy, `crt-base` does not apply.
    pub fn jwt_name(&self, argument: &str) -> String {
        if argument.starts_with('@') && !self.files().certificates.contains_key(argument) {
            self.defaults.certificate_path(argument)
        } else {
            argument.to_owned()
        }
    }

    /// Allows JWT converters to use a certificate's key.
    pub fn allow_jwt(&self, name: &str) {
        self.for_jwt.lock().insert(name.to_owned());
    }

    pub(super) fn allows_jwt(&self, name: &str) -> bool {
        self.for_jwt.lock().contains(name)
    }

    pub(super) fn set_jwt(&self, name: &str, is_allowed: bool) {
        if is_allowed {
            self.allow_jwt(name);
        } else {
            self.for_jwt.lock().remove(name);
        }
    }

    /// Returns the certificate `name` if JWT converters may use it.
    pub fn for_jwt(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        if !self.allows_jwt(name) {
            return None;
        }
        self.files().pair(name).cloned()
    }

    /// Like [`Self::for_jwt`], for verification, which needs no private key.
    pub fn jwt_certificate(&self, name: &str) -> Option<X509> {
        if !self.allows_jwt(name) {
            return None;
        }
        self.files().parts(name)?.certificate.clone()
    }

    /// Returns whether the certificate `name` is loaded, but JWT converters may not use it.
    pub fn withholds_from_jwt(&self, name: &str) -> bool {
        !self.allows_jwt(name) && self.files().parts(name).is_some()
    }

    /// Loads the certificates that only converters name. Must run after all crt-lists have been read, because
    /// their options may name a certificate's other files.
    pub fn load_for_jwt(&self, world: &dyn World) {
        let names = self.for_jwt.lock().clone();
        for name in names {
            if self.files().certificates.contains_key(name.as_str()) {
                continue;
            }
            // `pair::read` also finds the files beside the certificate, but requires a private key.
            let read = pair::read(&name, &self.defaults, world);
            match read.or_else(|_| pair::read_named(&name, &[], &self.defaults, world)) {
                Ok(draft) => self.insert_certificate(&name, draft),
                Err(error) => self.add_diagnostic(
                    Severity::Notice,
                    format!("JWT converters cannot use '{name}' : {error}"),
                ),
            }
        }
    }

    /// Runs `add ssl jwt` or `del ssl jwt`.
    pub(super) fn edit_jwt(&self, name: &str, is_allowed: bool, apply: bool) -> EditResult {
        if !self.files().certificates.contains_key(name) {
            return Err("Can't display the certificate: Not found or the certificate is a bundle!".into());
        }
        if apply {
            self.set_jwt(name, is_allowed);
        }
        Ok(String::new())
    }

    /// Returns the output of `show ssl jwt`.
    pub fn show_jwt(&self) -> String {
        let names: String = self.for_jwt.lock().iter().map(|name| format!("{name}\n")).collect();
        format!("# filename\n{names}")
    }
}
