//! Auxiliary sections such as `cache`, `ring`, `log-forward` and `acme`.

use super::{Acl, Bind, Condition, LogFormat, LogFraming, LogTarget, Place, ServerLine};
use crate::ByteString;
use std::time::Duration;

/// A `cache` section (manual 6.2).
#[derive(Clone, Debug, Default)]
pub struct Cache {
    /// Name of the cache.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `total-max-size`, converted to bytes.
    pub total_max_size: Option<u64>,
    /// `max-object-size`: maximum size of one cached object, in bytes.
    pub max_object_size: Option<u64>,
    /// `max-age`: maximum lifetime of an entry, in seconds.
    pub max_age: Option<u64>,
    /// `max-secondary-entries`: maximum number of `Vary` variants per primary key.
    pub max_secondary_entries: Option<u64>,
    /// `process-vary`: whether responses with a `Vary` header are cached as variants.
    pub process_vary: Option<bool>,
    /// `collapse-requests`: how long a request may wait while another request fetches the same object.
    pub collapse: Option<Duration>,
    /// `stale-while-revalidate`: how long an expired object may still be served while it is refreshed.
    pub stale_while_revalidate: Duration,
    /// `stale-if-error`: how long an expired object may still be served if the server fails.
    pub stale_if_error: Duration,
    /// Whether `stale-while-revalidate` applies only to responses that have the directive of that name.
    pub is_stale_while_revalidate_explicit: bool,
    /// Whether `stale-if-error` applies only to responses that have the directive of that name.
    pub is_stale_if_error_explicit: bool,
    /// `revalidate`: whether the cache revalidates expired objects with conditional requests.
    pub revalidate: bool,
    /// Whether `Range` requests get partial responses from cached objects.
    pub range_requests: bool,
    /// `early-hints`: percentage of the cache reserved for the `Link` headers of 103 Early Hints. At 100, the
    /// cache stores no responses.
    pub hints_percent: u8,
    /// Whether the section has an error, such as an invalid size. Its size checks are then skipped.
    pub refused: bool,
}

/// A `ring` section (manual 3.9).
#[derive(Clone, Debug, Default)]
pub struct Ring {
    /// Name of the ring.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `description`: text shown in the runtime API.
    pub description: Option<String>,
    /// `format`: header format of the stored messages.
    pub format: Option<LogFraming>,
    /// `maxlen`: maximum message length, in bytes.
    pub maxlen: Option<u64>,
    /// `size`: capacity of the ring, in bytes.
    pub size: Option<u64>,
    /// `backing-file`: file that stores the ring's content.
    pub backing_file: Option<String>,
    /// `timeout connect`: maximum time to connect to a server.
    pub connect: Option<Duration>,
    /// `timeout server`: maximum server inactivity.
    pub server: Option<Duration>,
    /// Syslog servers to which the ring's messages are forwarded.
    pub servers: Vec<ServerLine>,
}

/// A `log-forward` section (manual 3.10).
#[derive(Clone, Debug, Default)]
pub struct LogForward {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// TCP listeners, from `bind` lines.
    pub binds: Vec<Bind>,
    /// UDP listeners, from `dgram-bind` lines.
    pub datagrams: Vec<Bind>,
    /// Log targets to which received messages are forwarded.
    pub logs: Vec<LogTarget>,
    /// `maxconn`: maximum number of concurrent TCP connections.
    pub maxconn: Option<u64>,
    /// `backlog`: length of the listen queue.
    pub backlog: Option<u32>,
    /// `timeout client`: maximum client inactivity.
    pub client: Option<Duration>,
    /// `option dont-parse-log`: forward messages without parsing them.
    pub dont_parse_log: bool,
    /// `option assume-rfc6587-ntf`: always use non-transparent framing (RFC 6587) on TCP.
    pub assume_rfc6587_ntf: bool,
    /// `option host`: handling of the syslog host name field (`append`, `fill`, `keep` or
    /// `replace`).
    pub host: Option<String>,
}

/// A `log-profile` section (manual 3.11).
#[derive(Clone, Debug, Default)]
pub struct LogProfile {
    /// Name of the log profile.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `log-tag`: tag in the syslog header.
    pub log_tag: Option<ByteString>,
    /// `on` lines. If several have the same step, the last one wins.
    pub steps: Vec<LogStep>,
}

/// An `on` line of a log profile, which overrides logging at one processing step.
#[derive(Clone, Debug)]
pub struct LogStep {
    /// The processing step at which the log is emitted, e.g. `accept` or `close`. `any` is the fallback.
    pub step: &'static str,
    /// `drop`: log nothing at this step.
    pub drop: bool,
    /// `format`: log format for this step.
    pub format: Option<LogFormat>,
    /// `sd`: format of the RFC 5424 structured data.
    pub sd: Option<LogFormat>,
    /// Location of the `on` line.
    pub place: Place,
}

/// A `program` section (manual 3.6 up to version 3.2).
#[derive(Clone, Debug, Default)]
pub struct Program {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `command`: the executable and its arguments.
    pub command: Vec<ByteString>,
    /// `user`: name of the user to run as.
    pub user: Option<String>,
    /// `group`: name of the group to run as.
    pub group: Option<String>,
    /// True for `no option start-on-reload`, which keeps the process running across reloads.
    pub kept_on_reload: bool,
}

/// An `fcgi-app` section (manual 10.1).
#[derive(Clone, Debug, Default)]
pub struct FcgiApp {
    /// Name of the FastCGI application.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `acl` lines.
    pub acls: Vec<Acl>,
    /// `docroot`: document root on the FastCGI server.
    pub docroot: Option<ByteString>,
    /// `index`: script name appended to URIs that end in a slash.
    pub index: Option<ByteString>,
    /// `path-info`: regular expression that splits the path into script name and `PATH_INFO`.
    pub path_info: Option<ByteString>,
    /// `log-stderr`: log targets for the application's error output.
    pub log_stderr: Vec<LogTarget>,
    /// `pass-header` lines, as (header name, condition).
    pub pass_headers: Vec<(ByteString, Option<Condition>)>,
    /// `set-param` lines, as (parameter name, value, condition).
    pub params: Vec<(ByteString, LogFormat, Option<Condition>)>,
    /// `option get-values`: query the application's limits with `FCGI_GET_VALUES`.
    pub get_values: bool,
    /// `option keep-conn`: keep connections open between requests. `None` means enabled.
    pub keep_conn: Option<bool>,
    /// `option mpxs-conns`: multiplex requests on one connection.
    pub mpxs_conns: bool,
    /// `option max-reqs`: maximum number of concurrent requests.
    pub max_reqs: Option<u32>,
}

/// A `crt-store` section (manual 3.12).
#[derive(Clone, Debug, Default)]
pub struct CrtStore {
    /// Name of the store; empty for the anonymous store.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `crt-base`: base directory for certificate files.
    pub crt_base: Option<String>,
    /// `key-base`: base directory for private key files.
    pub key_base: Option<String>,
    /// Certificates declared by `load` lines.
    pub loads: Vec<CrtLoad>,
}

/// A `load` line, which declares a certificate in a [`CrtStore`].
#[derive(Clone, Debug, Default)]
pub struct CrtLoad {
    /// `crt`: path of the certificate file.
    pub crt: String,
    /// `alias`: alternative name by which the certificate is referenced.
    pub alias: Option<String>,
    /// Remaining options in order, as (keyword, argument).
    pub options: Vec<(&'static str, String)>,
    /// Location of the `load` line.
    pub place: Place,
}

/// An `acme` section (manual 3.13).
#[derive(Clone, Debug, Default)]
pub struct Acme {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// `directory`: URL of the ACME server's directory.
    pub directory: Option<String>,
    /// `contact`: email address of the ACME account.
    pub contact: Option<String>,
    /// `account-key`: path of the account's private key.
    pub account_key: Option<String>,
    /// `challenge`: challenge type, e.g. `http-01`.
    pub challenge: Option<&'static str>,
    /// `keytype`: type of generated keys, `RSA` or `ECDSA`.
    pub keytype: Option<&'static str>,
    /// `eab-mac-alg`: MAC algorithm for external account binding.
    pub eab_mac_alg: Option<&'static str>,
    /// `bits`: size of generated RSA keys.
    pub bits: Option<u32>,
    /// `curves`: curve of generated ECDSA keys.
    pub curves: Option<String>,
    /// `reuse-key`: whether renewals keep the existing private key.
    pub reuse_key: Option<bool>,
    /// `dns-delay`: time allowed for the challenge's DNS record to propagate.
    pub dns_delay: Option<Duration>,
    /// `dns-timeout`: maximum wait for the challenge's DNS record.
    pub dns_timeout: Option<Duration>,
    /// Single-argument settings without a field of their own, as (keyword, argument).
    pub texts: Vec<(&'static str, String)>,
}

/// A `trace` line of a `traces` section (manual 3.14).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trace {
    /// Trace source, e.g. `h1`, or `all` for every source.
    pub source: String,
    /// Remaining arguments, in the syntax of the runtime API's `trace` command.
    pub words: Vec<String>,
    /// Location of the `trace` line.
    pub place: Place,
}
