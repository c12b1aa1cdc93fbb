//! Checks the TLS settings of `bind` lines: certificates and curve names.

use super::names::alert;
use crate::language::group;
use crate::model::{Bind, Global, Proxy};
use crate::{Diagnostic, Severity, setting};

/// `bind` options that provide a certificate.
const CERTIFICATE_OPTIONS: [setting::Key<setting::Line, setting::Flag>; 4] = [
    setting::CRT.flag(),
    setting::CRT_LIST.flag(),
    setting::DEFAULT_CRT.flag(),
    setting::GENERATE_CERTIFICATES,
];

/// Reports TLS `bind` lines that have no certificate or list unknown `curves`.
pub(super) fn check(global: &Global, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let has_ssl_f_use = proxy.has(setting::SSL_F_USE);
    for bind in proxy.binds.iter().filter(|bind| bind.options.ssl) {
        if !has_ssl_f_use && !CERTIFICATE_OPTIONS.iter().any(|key| bind.options.has(*key)) {
            // With `strict-sni`, a missing certificate is only a warning: no default certificate is needed,
            // and the runtime API can add certificates later.
            let is_strict = bind.options.has(setting::STRICT_SNI);
            let consequence = if is_strict { ", ssl connections will fail" } else { "" };
            let text = format!("no SSL certificate specified for {}{consequence} (use 'crt')", title(bind));
            let diagnostic = alert(&bind.place, format!("Proxy '{}': {text}.", proxy.name));
            let severity = if is_strict { Severity::Warning } else { diagnostic.severity };
            diagnostics.push(Diagnostic { severity, ..diagnostic });
        }

        let curves = bind.options.get(setting::CURVES);
        // A provider can add groups, which only the TLS library can check.
        if let Some(list) =
            curves.filter(|list| !group::is_valid_list(list) && !global.has(setting::SSL_PROVIDER))
        {
            let text = format!("unable to set SSL curves list to '{list}' for {}", title(bind));
            diagnostics.push(Diagnostic {
                help: Some("use groups that OpenSSL supports, e.g. `X25519:P-256`".to_owned()),
                ..alert(&bind.place, format!("Proxy '{}': {text}.", proxy.name))
            });
        }
    }
}

/// Formats the `bind` line as diagnostics refer to it, e.g. `bind ':443' at [file:line]`.
fn title(bind: &Bind) -> String {
    let addresses: Vec<&str> = bind.addresses.iter().map(|address| address.1.as_str()).collect();
    format!("bind '{}' at [{}]", addresses.join(","), bind.place)
}
