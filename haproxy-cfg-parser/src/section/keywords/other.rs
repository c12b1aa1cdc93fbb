//! Keyword tables of the auxiliary sections, such as `peers`, `cache` and `ring`.

use super::CoreSupport::{self, Full, Ignored, Missing};
use super::{BOTH, Keyword};
use crate::context::{Args, Cx};
use crate::section::modifier::Modifier;
use crate::section::{
    acme, cache, crt_store, fcgi_app, log_forward, log_profile, peers, program, ring, traces,
};

/// Table entry for a kind of section and its keywords.
pub(crate) struct Section {
    /// Keyword that starts the section.
    pub(crate) name: &'static str,
    pub(crate) support: CoreSupport,
    /// Error message for a section header that lacks a name. It is printed after the file and line. `None` if
    /// the name is optional.
    pub(crate) missing_name_error: Option<&'static str>,
    /// Template of the error message for an unknown keyword. `{}` stands for the keyword.
    pub(crate) unknown_keyword_error: &'static str,
    /// Creates a section with the given name.
    pub(crate) open: fn(&mut Cx<'_>, &str),
    /// One-line description.
    pub(crate) doc: &'static str,
    /// Keywords allowed in the section.
    pub(crate) keywords: &'static [Keyword<Modifier>],
}

/// Looks up a kind of section by its keyword.
pub(crate) fn section(name: &str) -> Option<&'static Section> {
    SECTIONS.iter().find(|section| section.name == name)
}

const fn row(
    name: &'static str,
    support: CoreSupport,
    parse: fn(&mut Cx<'_>, &mut Modifier, &Args<'_>),
    doc: &'static str,
    example: &'static str,
) -> Keyword<Modifier> {
    Keyword::new(name, support, BOTH, parse, doc, example)
}

/// The auxiliary sections, such as `peers`, `cache` and `ring`, with their keywords.
#[rustfmt::skip]
pub(crate) const SECTIONS: &[Section] = &[
    Section { name: "loggers", support: Missing, doc: "A named group of log targets.", missing_name_error: None, unknown_keyword_error: " : unknown keyword '{}' in 'loggers' section", open: |_, _| {}, keywords: &[
        row("log", Missing, |_, _, _| {}, "Adds a log target to the group.", "log stdout local0"),
    ]},
    Section { name: "peers", support: Full, doc: "Instances that replicate stick tables to each other.", missing_name_error: Some(" : missing name for peers section."), unknown_keyword_error: " : unknown keyword '{}' in 'peers' section", open: peers::open, keywords: &[
        row("bind", Full, peers::bind, "Listen address of the local peer.", "bind :1024"),
        row("default-bind", Full, peers::bind, "Default options of the `bind` line.", "default-bind tfo"),
        row("default-server", Full, peers::default_server, "Default options of the peers.", "default-server ssl verify none"),
        row("disabled", Full, peers::switch, "Disables the section.", "disabled"),
        row("enabled", Full, peers::switch, "Enables the section.", "enabled"),
        row("log", Ignored, peers::log, "Adds a log target.", "log 127.0.0.1:514 local0"),
        row("peer", Full, peers::peer, "Declares a peer and its address.", "peer a 127.0.0.1:1024"),
        row("server", Full, peers::peer, "Declares a peer, with server options.", "server a 127.0.0.1:1024 shard 1"),
        row("shards", Full, peers::shards, "Number of shards over which stick table entries are distributed.", "shards 3"),
        row("table", Full, peers::table, "Declares a replicated stick table.", "table t type ip size 1k store gpc0"),
    ]},
    Section { name: "cache", support: Missing, doc: "An in-memory cache for small HTTP responses.", missing_name_error: Some(" : 'cache' expects a <name> argument"), unknown_keyword_error: " : unknown keyword '{}' in 'cache' section", open: cache::open, keywords: &[
        row("collapse-requests", Missing, cache::option, "Whether concurrent misses for one URL share a request to the server.", "collapse-requests on timeout 5s"),
        row("early-hints", Missing, cache::option, "Whether Link headers are kept and sent as 103 Early Hints on a miss.", "early-hints on ratio 25"),
        row("max-age", Missing, cache::line, "Maximum lifetime of a cache entry, in seconds.", "max-age 60"),
        row("max-object-size", Missing, cache::line, "Maximum size of a cached response, in bytes.", "max-object-size 1000"),
        row("max-secondary-entries", Missing, cache::line, "Maximum number of Vary variants per resource.", "max-secondary-entries 10"),
        row("process-vary", Missing, cache::line, "Whether responses with a Vary header are cached.", "process-vary on"),
        row("range-requests", Missing, cache::option, "Whether byte ranges are served from cached responses.", "range-requests on"),
        row("revalidate", Missing, cache::option, "Whether expired responses are renewed with conditional requests.", "revalidate on"),
        row("stale-if-error", Missing, cache::option, "Time for which an expired response replaces a server error, in seconds.", "stale-if-error 600"),
        row("stale-while-revalidate", Missing, cache::option, "Time for which an expired response is served while it is refreshed, in seconds.", "stale-while-revalidate 30"),
        row("total-max-size", Missing, cache::line, "Size of the cache, in megabytes.", "total-max-size 4"),
    ]},
    Section { name: "ring", support: Full, doc: "A ring buffer for logs and traces.", missing_name_error: Some(" : missing ring name."), unknown_keyword_error: " : unknown statement '{}'.", open: ring::open, keywords: &[
        row("backing-file", Missing, ring::backing_file, "File that stores the ring buffer.", "backing-file /tmp/ring"),
        row("description", Full, ring::description, "Description of the ring.", "description all logs"),
        row("format", Full, ring::format, "Format of the messages in the ring.", "format rfc5424"),
        row("maxlen", Full, ring::maxlen, "Maximum length of a message.", "maxlen 1200"),
        row("server", Full, ring::server, "Declares a syslog server to which messages are forwarded.", "server s 127.0.0.1:514 log-proto octet-count"),
        row("size", Full, ring::size, "Size of the ring buffer.", "size 32768"),
        row("timeout", Full, ring::timeout, "Sets the connect or server timeout of the ring's servers.", "timeout connect 5s"),
    ]},
    Section { name: "log-forward", support: Missing, doc: "A relay that receives and forwards syslog messages.", missing_name_error: Some(" : missing name for log-forward section."), unknown_keyword_error: " : unknown keyword '{}' in log-forward section.", open: log_forward::open, keywords: &[
        row("backlog", Missing, log_forward::count, "Length of the kernel's queue of pending connections.", "backlog 100"),
        row("bind", Missing, log_forward::bind, "Receives syslog messages on a TCP address.", "bind 127.0.0.1:1514"),
        row("dgram-bind", Missing, log_forward::dgram_bind, "Receives syslog messages on a UDP address.", "dgram-bind 127.0.0.1:1514 transparent"),
        row("log", Missing, log_forward::log, "Adds a target to which messages are forwarded.", "log 127.0.0.1:514 local0"),
        row("maxconn", Missing, log_forward::count, "Maximum number of concurrent connections.", "maxconn 100"),
        row("option", Missing, log_forward::option, "Sets an option of this section.", "option dont-parse-log"),
        row("timeout", Missing, log_forward::timeout, "Sets the client inactivity timeout.", "timeout client 10s"),
    ]},
    Section { name: "log-profile", support: Full, doc: "Log formats for individual processing steps.", missing_name_error: Some(" : missing name for log-profile section."), unknown_keyword_error: " : unknown keyword '{}' in 'log-profile' section", open: log_profile::open, keywords: &[
        row("log-tag", Full, log_profile::tag, "Syslog tag of messages that use this profile.", "log-tag lb"),
        row("on", Full, log_profile::on, "Sets the log formats for a processing step.", "on any format %ci sd %cp"),
    ]},
    Section { name: "program", support: Full, doc: "An external command that runs alongside the workers.", missing_name_error: Some(" : 'program' expects an <id> argument"), unknown_keyword_error: " : unknown keyword '{}' in 'program' section", open: program::open, keywords: &[
        row("command", Full, program::command, "Command line to run.", "command /bin/true now"),
        row("group", Full, program::identity, "Group to run as.", "group daemon"),
        row("option", Full, program::option, "Sets an option of this section.", "option start-on-reload"),
        row("user", Full, program::identity, "User to run as.", "user daemon"),
    ]},
    Section { name: "fcgi-app", support: Missing, doc: "A FastCGI application.", missing_name_error: Some(": 'fcgi-app' expects <name> as argument."), unknown_keyword_error: ": unknown keyword '{}' in 'fcgi-app' section", open: fcgi_app::open, keywords: &[
        row("acl", Missing, fcgi_app::acl, "Declares an ACL for this section's rules.", "acl a path /x"),
        row("docroot", Missing, fcgi_app::text, "Document root on the application server.", "docroot /srv/www"),
        row("index", Missing, fcgi_app::text, "Script name appended to paths that end with a slash.", "index index.php"),
        row("log-stderr", Missing, fcgi_app::log_stderr, "Log target for the application's standard error.", "log-stderr 127.0.0.1:514 local0"),
        row("option", Missing, fcgi_app::option, "Sets an option of this section.", "option max-reqs 10"),
        row("pass-header", Missing, fcgi_app::pass_header, "Passes a request header to the application.", "pass-header Authorization if { path /x }"),
        row("path-info", Missing, fcgi_app::text, "Regular expression that splits the path into script name and path info.", "path-info ^(/.+\\.php)(/.*)?$"),
        row("set-param", Missing, fcgi_app::set_param, "Sets a FastCGI parameter.", "set-param A %[path] unless { path /x }"),
    ]},
    Section { name: "crt-store", support: Full, doc: "A named set of certificates.", missing_name_error: None, unknown_keyword_error: " : unknown keyword '{}' in 'crt-store' section", open: crt_store::open, keywords: &[
        row("crt-base", Full, crt_store::base_directory, "Base directory for relative certificate paths.", "crt-base /etc/ssl"),
        row("key-base", Full, crt_store::base_directory, "Base directory for relative private key paths.", "key-base /etc/ssl/private"),
        row("load", Full, crt_store::load, "Loads a certificate with its key and companion files.", "load crt a.pem key a.key alias a ocsp-update on"),
    ]},
    Section { name: "acme", support: Missing, doc: "Settings for obtaining certificates from an ACME server.", missing_name_error: Some(" : missing name for acme section."), unknown_keyword_error: " : unknown keyword '{}' in 'acme' section", open: acme::open, keywords: &[
        row("account-key", Missing, acme::text, "File that contains the ACME account key.", "account-key a.key"),
        row("acme-vars", Missing, acme::store_verbatim, "Variables passed to the external tool that handles DNS challenges.", "acme-vars a=b"),
        row("bits", Missing, acme::bits, "Size of generated RSA keys, in bits.", "bits 2048"),
        row("challenge", Missing, acme::kind, "ACME challenge type.", "challenge http-01"),
        row("challenge-ready", Missing, acme::store_verbatim, "Conditions under which a challenge is ready for validation.", "challenge-ready cli"),
        row("contact", Missing, acme::text, "Contact email address of the account.", "contact a@example.com"),
        row("curves", Missing, acme::text, "Curve of generated ECDSA keys.", "curves P-384"),
        row("directory", Missing, acme::text, "URL of the ACME server's directory.", "directory https://acme.example.com/directory"),
        row("dns-check-servers", Missing, acme::store_verbatim, "Name servers that must have a DNS challenge record before validation.", "dns-check-servers 192.0.2.53,192.0.2.54"),
        row("dns-delay", Missing, acme::time, "Delay before a DNS challenge record is checked.", "dns-delay 30s"),
        row("dns-hook", Missing, acme::store_verbatim, "Program that adds and removes DNS challenge records.", "dns-hook /usr/local/bin/dns-hook"),
        row("dns-timeout", Missing, acme::time, "Maximum time to wait for a DNS challenge record.", "dns-timeout 600s"),
        row("dns-update-key", Missing, acme::store_verbatim, "File that contains the TSIG key for dynamic updates, in BIND's format.", "dns-update-key tsig.key"),
        row("dns-update-server", Missing, acme::store_verbatim, "Name server that receives DNS challenge records as dynamic updates.", "dns-update-server 192.0.2.53"),
        row("eab-key-id", Missing, acme::store_verbatim, "File that contains the key ID for external account binding.", "eab-key-id a"),
        row("eab-mac-alg", Missing, acme::kind, "MAC algorithm for external account binding.", "eab-mac-alg HS256"),
        row("eab-mac-key", Missing, acme::store_verbatim, "File that contains the MAC key for external account binding.", "eab-mac-key a"),
        row("keytype", Missing, acme::kind, "Type of generated keys: RSA or ECDSA.", "keytype ECDSA"),
        row("map", Missing, acme::store_verbatim, "Map in which challenge tokens are stored.", "map virt@acme"),
        row("profile", Missing, acme::store_verbatim, "Certificate profile to request.", "profile classic"),
        row("provider-name", Missing, acme::store_verbatim, "Name of the DNS provider.", "provider-name a"),
        row("reuse-key", Missing, acme::reuse_key, "Whether renewals keep the existing private key.", "reuse-key on"),
    ]},
    Section { name: "traces", support: Missing, doc: "Traces to enable at startup.", missing_name_error: None, unknown_keyword_error: " : unknown keyword '{}' in 'traces' section", open: traces::open, keywords: &[
        row("trace", Missing, traces::trace, "Configures a trace source.", "trace h1 sink stderr"),
    ]},
];
