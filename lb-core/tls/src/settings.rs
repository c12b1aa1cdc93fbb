//! TLS settings of `bind` lines, `server` lines and crt-list entries.

use super::companion::Issuers;
use super::generate;
use super::protocols::{InvalidProtocolName, Protocols};
use super::verify::{self, Ignored};
use super::versions::Versions;
use haproxy_cfg_parser::model::{Class, Config, Place, Word};
use haproxy_cfg_parser::setting;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Why a TLS keyword or its value is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeywordError {
    /// This build's TLS library lacks the feature.
    #[error("'{name}' : {reason}")]
    Unsupported { name: &'static str, reason: &'static str },
    #[error(transparent)]
    Alpn(#[from] InvalidProtocolName),
    #[error("'verify' : unknown verify method '{0}', only 'none', 'optional', and 'required' are supported")]
    VerifyMethod(String),
    #[error("'{0}' : unknown ssl/tls version")]
    UnknownVersion(String),
    #[error("'{option}' : error constant '{word}' unknown in error IDs list '{list}'")]
    UnknownConstant { option: String, word: String, list: String },
}

/// Peer certificate verification mode (`verify`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Verify {
    /// No certificate is requested or verified.
    #[default]
    None,
    /// A certificate is optional, but must be valid if presented.
    Optional,
    /// A valid certificate is required.
    Required,
}

/// TLS settings of one `bind` line, `server` line or crt-list entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Settings {
    pub(crate) versions: Versions,
    /// Cipher list for TLS 1.2 and earlier.
    pub(crate) ciphers: Option<String>,
    /// Cipher suites for TLS 1.3.
    pub(crate) ciphersuites: Option<String>,
    pub(crate) curves: Option<String>,
    /// `ecdhe`, used only if `curves` is not set.
    pub(crate) curve: Option<String>,
    pub(crate) sigalgs: Option<String>,
    /// `client-sigalgs`: signature algorithms for client certificates.
    pub(crate) client_sigalgs: Option<String>,
    /// ALPN protocol list.
    pub(crate) alpn: Option<Protocols>,
    pub(crate) verify: Option<Verify>,
    pub(crate) ca_file: Option<String>,
    /// CA file for verification only; its names are not sent to clients.
    pub(crate) ca_verify_file: Option<String>,
    pub(crate) crl_file: Option<String>,
    /// Verification errors ignored in the peer's own certificate (`crt-ignore-err`).
    pub(crate) crt_ignored: Ignored,
    /// Verification errors ignored in the peer's CA certificates (`ca-ignore-err`).
    pub(crate) ca_ignored: Ignored,
    /// `no-tls-tickets`.
    pub(crate) no_tickets: Option<bool>,
    /// `prefer-client-ciphers`: use the client's cipher order.
    pub(crate) prefer_client_ciphers: bool,
    /// `no-ca-names`: do not send the accepted CA names to clients.
    pub(crate) no_ca_names: bool,
    /// `strict-sni`: reject names that match no certificate.
    pub(crate) strict_sni: Option<bool>,
    /// `sni-auto`: use the request's host as the SNI.
    pub sni_auto: Option<bool>,
    /// `allow-0rtt`: accept or send early data.
    pub(crate) allow_0rtt: Option<bool>,
    /// `renegotiate`: follow a server's secure renegotiation (RFC 5746), which is the default.
    pub(crate) renegotiate: Option<bool>,
    /// `ssl-security-level`: OpenSSL security level, which sets the minimum strength of keys and
    /// algorithms.
    pub(crate) security_level: Option<u32>,
    /// `tune.ssl.cachesize`: size of the session cache for clients without tickets.
    pub(crate) cache: Option<i32>,
    /// `tune.ssl.lifetime`: how long a session may be resumed, in seconds.
    pub(crate) lifetime: Option<i64>,
    /// `tune.ssl.keylog`: capture session secrets for sample fetches.
    pub(crate) keylog: bool,
}

impl Settings {
    /// Returns the list of key exchange groups: `curves`, or else `ecdhe`.
    pub(crate) fn groups(&self) -> Option<&str> {
        self.curves.as_deref().or(self.curve.as_deref())
    }

    /// Removes the ALPN protocols that are not in `supported`.
    pub(crate) fn retain_alpn(&mut self, supported: &[&str]) {
        if let Some(protocols) = &mut self.alpn {
            protocols.retain_supported(supported);
        }
    }

    /// Applies one TLS keyword and its value.
    ///
    /// # Errors
    /// Fails if the value is invalid.
    pub(crate) fn apply_keyword(&mut self, name: &str, value: &str) -> Result<(), KeywordError> {
        let text = || Some(value.to_owned());
        match name {
            "ciphers" => self.ciphers = text(),
            "ciphersuites" => self.ciphersuites = text(),
            "curves" => self.curves = text(),
            "ecdhe" => self.curve = text(),
            "sigalgs" => self.sigalgs = text(),
            "client-sigalgs" => self.client_sigalgs = text(),
            "alpn" => self.alpn = Some(Protocols::read(value, false)?),
            "no-alpn" => self.alpn = Some(Protocols::default()),
            "verify" => {
                self.verify = Some(match value {
                    "none" => Verify::None,
                    "optional" => Verify::Optional,
                    "required" => Verify::Required,
                    _ => return Err(KeywordError::VerifyMethod(value.to_owned())),
                });
            }
            "ca-file" => self.ca_file = text(),
            "ca-verify-file" => self.ca_verify_file = text(),
            "crl-file" => self.crl_file = text(),
            "crt-ignore-err" => self.crt_ignored = verify::parse_ignored(name, value)?,
            "ca-ignore-err" => self.ca_ignored = verify::parse_ignored(name, value)?,
            "no-tls-tickets" => self.no_tickets = Some(true),
            "tls-tickets" => self.no_tickets = Some(false),
            "prefer-client-ciphers" => self.prefer_client_ciphers = true,
            "no-ca-names" => self.no_ca_names = true,
            "strict-sni" => self.strict_sni = Some(true),
            "no-strict-sni" => self.strict_sni = Some(false),
            "allow-0rtt" => self.allow_0rtt = Some(true),
            "renegotiate" => self.renegotiate = Some(true),
            "no-renegotiate" => self.renegotiate = Some(false),
            "sni-auto" => self.sni_auto = Some(true),
            "no-sni-auto" => self.sni_auto = Some(false),
            "ssl-min-ver" | "ssl-max-ver" if !crate::versions::is_known(value) => {
                return Err(KeywordError::UnknownVersion(value.to_owned()));
            }
            _ => {
                self.versions.apply_keyword(name, value);
            }
        }
        Ok(())
    }

    /// Applies `ssl-default-bind-KEYWORD` or `ssl-default-server-KEYWORD`.
    fn apply_default(&mut self, keyword: &str, words: &[String]) {
        let mut words = words.iter().map(String::as_str);
        // Errors are discarded, because the parser has already reported them.
        if keyword != "options" {
            let _ = self.apply_keyword(keyword, words.next().unwrap_or_default());
            return;
        }
        while let Some(option) = words.next() {
            let value = if option.ends_with("-ver") { words.next() } else { None };
            let _ = self.apply_keyword(option, value.unwrap_or_default());
        }
    }

    /// Fills unset options from `default`.
    pub(crate) fn or(self, default: &Self) -> Self {
        let or = |own: Option<String>, other: &Option<String>| own.or_else(|| other.clone());
        Self {
            versions: self.versions.or(default.versions),
            ciphers: or(self.ciphers, &default.ciphers),
            ciphersuites: or(self.ciphersuites, &default.ciphersuites),
            curves: or(self.curves, &default.curves),
            curve: or(self.curve, &default.curve),
            sigalgs: or(self.sigalgs, &default.sigalgs),
            client_sigalgs: or(self.client_sigalgs, &default.client_sigalgs),
            alpn: self.alpn.or_else(|| default.alpn.clone()),
            verify: self.verify.or(default.verify),
            ca_file: or(self.ca_file, &default.ca_file),
            ca_verify_file: or(self.ca_verify_file, &default.ca_verify_file),
            crl_file: or(self.crl_file, &default.crl_file),
            crt_ignored: self.crt_ignored.or(default.crt_ignored),
            ca_ignored: self.ca_ignored.or(default.ca_ignored),
            no_tickets: self.no_tickets.or(default.no_tickets),
            prefer_client_ciphers: self.prefer_client_ciphers || default.prefer_client_ciphers,
            no_ca_names: self.no_ca_names || default.no_ca_names,
            strict_sni: self.strict_sni.or(default.strict_sni),
            allow_0rtt: self.allow_0rtt.or(default.allow_0rtt),
            renegotiate: self.renegotiate.or(default.renegotiate),
            sni_auto: self.sni_auto.or(default.sni_auto),
            security_level: self.security_level.or(default.security_level),
            cache: self.cache.or(default.cache),
            lifetime: self.lifetime.or(default.lifetime),
            keylog: self.keylog || default.keylog,
        }
    }
}

/// TLS settings from the `global` section.
#[derive(Clone, Debug, Default)]
pub struct Defaults {
    /// Whether the configuration is loaded for an offline command such as `lb explain`, which needs no private keys.
    pub(crate) is_rehearsal: bool,
    /// `tune.h2.fe.enabled off`.
    pub(crate) disables_http2: bool,
    /// `ocsp-update.httpproxy`: the HTTP proxy through which OCSP responses are fetched.
    pub ocsp_proxy: Option<String>,
    /// `ocsp-update.timeout`: the time limit for fetching an OCSP response.
    pub ocsp_timeout: Option<Duration>,
    /// Defaults for `bind` lines.
    pub(crate) bind: Settings,
    /// Defaults for `server` lines.
    pub server: Settings,
    /// `crt-base`: directory for relative certificate paths.
    pub(crate) crt_base: Option<String>,
    /// `ca-base`: directory for relative CA and CRL paths.
    ca_base: Option<String>,
    /// `key-base`: directory for relative key paths in `crt-store` sections.
    pub(crate) key_base: Option<String>,
    /// `ssl-dh-param-file`: file with the default Diffie-Hellman parameters.
    pub(crate) dh_file: Option<String>,
    /// `tune.ssl.default-dh-param`, in bits.
    pub(crate) dh_bits: Option<u32>,
    /// `ssl-load-extra-files`: the companion files to load; `None` loads all.
    extra_files: Option<Vec<String>>,
    /// `ssl-load-extra-del-ext`: drop `.crt` when looking for a certificate's related files. For example, the
    /// key of `site.crt` is `site.key` instead of `site.crt.key`.
    pub(crate) deletes_extension: bool,
    /// `issuers-chain-path`: directory of the intermediate certificate chains used to complete certificates
    /// that lack one.
    pub(crate) issuers_chain_path: Option<String>,
    /// The chains loaded from `issuers-chain-path`.
    pub(crate) issuers: Issuers,
    /// `ocsp-update.mode`: whether OCSP responses are refreshed by default.
    pub(crate) updates_ocsp: bool,
    /// `ocsp-update.disable`: turns off all OCSP updates.
    pub(crate) disables_ocsp_update: bool,
    /// `ocsp-update.mindelay`, in seconds.
    pub(crate) ocsp_min_delay: i64,
    /// `ocsp-update.maxdelay`, in seconds.
    pub(crate) ocsp_max_delay: i64,
    /// `tune.ssl.capture-buffer-size`: maximum number of bytes captured from each list in a ClientHello, such
    /// as the cipher list.
    pub(crate) capture_size: usize,
    /// `tune.ssl.ssl-ctx-cache-size`: number of generated certificates to cache.
    pub(crate) generated_cache_size: usize,
    /// TLS defaults for the `bind` and `server` lines that appear before an `ssl-default-*` directive, keyed
    /// by line location. Such a directive affects only later lines, so these lines cannot use the final
    /// defaults.
    line_overrides: HashMap<Place, Arc<LineDefaults>>,
}

/// The defaults that are in effect at one point of the configuration.
#[derive(Debug)]
struct LineDefaults {
    bind: Settings,
    server: Settings,
}

const DEFAULT_OCSP_MIN_DELAY: i64 = 300;
const DEFAULT_OCSP_MAX_DELAY: i64 = 3600;

/// Prefix of the global keywords that apply only to the lines after them.
const DEFAULT_KEYWORD_PREFIX: &str = "ssl-default-";

impl Defaults {
    /// Collects the global TLS settings. The parser has already reported any errors.
    pub(crate) fn from_config(config: &Config) -> Self {
        let lines = &config.global.tls;
        let total = lines.iter().filter(|(name, _)| name.starts_with(DEFAULT_KEYWORD_PREFIX)).count();
        let mut defaults = Self::from_directives(lines, total);
        defaults.ocsp_timeout =
            config.global.get(setting::OCSP_UPDATE_TIMEOUT).filter(|time| !time.is_zero());
        defaults.disables_http2 = !config.serves_http2();
        if total == 0 {
            return defaults;
        }

        let is_relevant = |word: &Word| {
            let is_line =
                matches!(word.name, "bind" | "server" | "server-template" | "default-server" | "peer");
            (word.class == Class::Keyword && (is_line || word.name.starts_with(DEFAULT_KEYWORD_PREFIX)))
                || (word.class == Class::Server && word.name == "ssl")
        };

        // `ssl-default-*` directives affect only later lines. For a server, the line that counts is the one
        // with the `ssl` keyword, as in HAProxy. That may be a `default-server` line.
        let mut directives_seen = 0;
        // The defaults after `directives_seen` directives. `None` stands for the final defaults.
        let mut current = None;
        // The value of `current` at the last `default-server` line with `ssl`.
        let mut default_server_defaults = None;
        let mut previous_keyword = "";
        for used in config.uses.of(is_relevant) {
            let name = used.word.name;
            if name.starts_with(DEFAULT_KEYWORD_PREFIX) {
                directives_seen += 1;
                current = None;
                continue;
            }
            if current.is_none() && directives_seen < total {
                let Self { bind, server, .. } = Self::from_directives(lines, directives_seen);
                current = Some(Arc::new(LineDefaults { bind, server }));
            }

            // An `ssl` option is listed after the keyword of its line, and replaces the entry that this keyword has
            // made.
            let settings = match name {
                "ssl" if previous_keyword == "default-server" => {
                    default_server_defaults = Some(current.clone());
                    continue;
                }
                "ssl" | "bind" => &current,
                _ => default_server_defaults.as_ref().unwrap_or(&current),
            };
            previous_keyword = name;
            match settings {
                Some(settings) => defaults.line_overrides.insert(used.place, Arc::clone(settings)),
                None => defaults.line_overrides.remove(&used.place),
            };
        }
        defaults
    }

    /// Returns the defaults for the `bind` line at `place`.
    pub(crate) fn for_bind(&self, place: &Place) -> &Settings {
        self.line_overrides.get(place).map_or(&self.bind, |line_overrides| &line_overrides.bind)
    }

    /// Returns the defaults for the `server` line at `place`.
    pub(crate) fn for_server(&self, place: &Place) -> &Settings {
        self.line_overrides.get(place).map_or(&self.server, |line_overrides| &line_overrides.server)
    }

    /// Builds the defaults from the TLS directives of the `global` section. Only the first `default_count`
    /// `ssl-default-*` directives are applied; all other directives always are.
    fn from_directives(lines: &[(String, Vec<String>)], mut default_count: usize) -> Self {
        let mut defaults = Self {
            ocsp_min_delay: DEFAULT_OCSP_MIN_DELAY,
            ocsp_max_delay: DEFAULT_OCSP_MAX_DELAY,
            generated_cache_size: generate::DEFAULT_CACHE_SIZE,
            ..Self::default()
        };
        for (name, words) in lines {
            if name.starts_with(DEFAULT_KEYWORD_PREFIX) {
                if default_count == 0 {
                    continue;
                }
                default_count -= 1;
            }

            let value = words.first().map_or("", String::as_str);
            match name.as_str() {
                "crt-base" => defaults.crt_base = Some(value.to_owned()),
                "ca-base" => defaults.ca_base = Some(value.to_owned()),
                "ssl-dh-param-file" => defaults.dh_file = Some(value.to_owned()),
                "ssl-load-extra-files" => defaults.extra_files = Some(words.clone()),
                "tune.ssl.default-dh-param" => defaults.dh_bits = value.parse().ok(),
                "ssl-load-extra-del-ext" => defaults.deletes_extension = true,
                "ssl-skip-self-issued-ca" => defaults.issuers.skips_roots = true,
                "issuers-chain-path" => defaults.issuers_chain_path = Some(value.to_owned()),
                "key-base" => defaults.key_base = Some(value.to_owned()),
                "tune.ssl.capture-buffer-size" | "tune.ssl.capture-cipherlist-size" => {
                    defaults.capture_size = value.parse().unwrap_or(0);
                }
                "tune.ssl.ssl-ctx-cache-size" => defaults.generated_cache_size = value.parse().unwrap_or(0),
                "tune.ssl.keylog" => {
                    defaults.bind.keylog = value == "on";
                    defaults.server.keylog = value == "on";
                }
                "ocsp-update.mode" => defaults.updates_ocsp = value == "on",
                "ocsp-update.disable" => defaults.disables_ocsp_update = value == "on",
                "ocsp-update.mindelay" | "tune.ssl.ocsp-update.mindelay" => {
                    defaults.ocsp_min_delay = value.parse().unwrap_or(DEFAULT_OCSP_MIN_DELAY);
                }
                "ocsp-update.maxdelay" | "tune.ssl.ocsp-update.maxdelay" => {
                    defaults.ocsp_max_delay = value.parse().unwrap_or(DEFAULT_OCSP_MAX_DELAY);
                }
                "tune.ssl.lifetime" => defaults.bind.lifetime = value.parse().ok(),
                "tune.ssl.cachesize" => defaults.bind.cache = value.parse().ok(),
                "ssl-security-level" => {
                    let level = value.parse().ok();
                    defaults.bind.security_level = level;
                    defaults.server.security_level = level;
                }
                "ocsp-update.httpproxy" => defaults.ocsp_proxy = Some(value.to_owned()),
                "ssl-server-verify" => defaults.server.apply_default("verify", words),
                _ => {
                    if let Some(keyword) = name.strip_prefix("ssl-default-bind-") {
                        defaults.bind.apply_default(keyword, words);
                    } else if let Some(keyword) = name.strip_prefix("ssl-default-server-") {
                        defaults.server.apply_default(keyword, words);
                    }
                }
            }
        }
        defaults
    }

    /// Returns whether companion files of this kind are loaded (`ssl-load-extra-files`).
    pub(crate) fn reads_extra(&self, kind: &str) -> bool {
        self.extra_files
            .as_ref()
            .is_none_or(|kinds| kinds.iter().any(|known| known == "all" || known == kind))
    }

    /// Resolves a certificate path against `crt-base`.
    pub fn certificate_path(&self, path: &str) -> String {
        match path.split_once('/') {
            // `@store//path` is another spelling of `@store/path`.
            Some((store, rest)) if store.starts_with('@') && rest.starts_with('/') => {
                format!("{store}{rest}")
            }
            _ => join_base(self.crt_base.as_deref(), path),
        }
    }

    /// Resolves a CA or CRL path against `ca-base`.
    pub fn ca_path(&self, path: &str) -> String {
        join_base(self.ca_base.as_deref(), path)
    }
}

/// Joins `path` to `base`. An absolute path, or a name such as `@store/alias`, is returned unchanged.
pub(crate) fn join_base(base: Option<&str>, path: &str) -> String {
    match base {
        Some(base) if !path.starts_with(['/', '@']) => format!("{base}/{path}"),
        _ => path.to_owned(),
    }
}
