//! ACME client that orders and renews certificates (manual 3.13, RFC 8555).
//!
//! `compile` builds the sections, and `run` starts one task per certificate. `schedule` decides when an order is
//! due, `order` performs it, `solver` and `dns` deploy its challenge responses, and `storage` saves the result.
//!
//! This crate is internal to lb, and its items may change in any release.

mod action;
mod binding;
mod command;
mod compile;
mod dns;
mod dns_challenge;
mod leftovers;
mod metrics;
mod order;
mod readiness;
mod renewal_info;
pub(crate) mod run;
mod schedule;
mod solver;
mod storage;

pub(crate) use binding::Binding;
pub use dns::settings::{check_files, private_files};
use dns_challenge::PendingRecords;
use lb_proxy::base::privileged::{Grants, Operation};
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::compile::Plan;
use lb_proxy::model::module::{Module, TaskSpec};
use lb_tls::{Connector, KeyType, OrderOptions, Provenance, Store};
use lb_wire::clock::unix_seconds;
use openssl::x509::X509;
use parking_lot::Mutex;
use schedule::{Current, Schedule};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// The ACME module.
pub static MODULE: Module = Module {
    name: "acme",
    sections: &["acme"],
    problems: Some(problems),
    keywords: &[
        ("global", &["acme.scheduler"]),
        (
            "acme",
            &[
                "account-key",
                "acme-vars",
                "bits",
                "challenge",
                "challenge-ready",
                "contact",
                "curves",
                "directory",
                "dns-check-servers",
                "dns-delay",
                "dns-hook",
                "dns-timeout",
                "dns-update-key",
                "dns-update-server",
                "eab-key-id",
                "eab-mac-alg",
                "eab-mac-key",
                "keytype",
                "map",
                "profile",
                "provider-name",
                "reuse-key",
            ],
        ),
    ],
    compile: Some(|context, setup| {
        let store = Arc::clone(&context.store);
        Arc::new(compile::sections(context.config, &store, setup, context))
    }),
    commands: command::COMMANDS,
    metrics: Some(metrics::collect),
    grants: Some(grant_files),
    task: Some(TaskSpec {
        is_needed: |plan| !sections(plan).is_empty(),
        start: |host| Box::new(run::Tasks::new(host)),
    }),
    confirm_challenge: Some(command::confirm_challenge),
    ..Module::EMPTY
};

/// Returns the `acme` sections of a configuration.
fn sections(plan: &Plan) -> Arc<Vec<Arc<Section>>> {
    plan.modules.get().unwrap_or_default()
}

/// Lets the unprivileged worker create account keys, replace certificates, keep retry delays and edit DNS.
fn grant_files(plan: &Plan, grants: &mut Grants) {
    for section in sections(plan).iter() {
        grants.0.insert((Operation::Create, section.account_path.clone()));
        if let Some(provider) = &section.provider {
            let path = dns::ledger::file_path(section);
            grants.0.extend([provider.grant(), (Operation::Read, path.clone()), (Operation::Replace, path)]);
        }
        for certificate in &section.certificates {
            let paths = std::iter::once(&certificate.path).chain(&certificate.key_path);
            grants.0.extend(paths.map(|path| (Operation::Replace, path.clone())));
            let path = storage::back_off_path(certificate);
            grants.0.extend([(Operation::Read, path.clone()), (Operation::Replace, path)]);
        }
    }
}

/// The ACME challenge type used to validate domains.
#[derive(Debug)]
pub(crate) enum ChallengeType {
    /// `http-01` (RFC 8555 8.3). The challenge responses are stored in the HAProxy map named by `map`, from
    /// which the proxy serves them.
    Http { map: Option<String> },
    /// `dns-01` (RFC 8555 8.4). The section's provider, an operator or an external program creates the TXT record.
    Dns {
        /// Settings passed on to the external program: `provider-name` and `acme-vars`.
        provider_settings: Vec<(&'static str, String)>,
    },
    /// `dns-persist-01` (draft-ietf-acme-dns-persist). One permanent TXT record authorises the account.
    PersistentDns,
}

/// An `acme` section and the certificates that it manages.
#[derive(Debug)]
pub(crate) struct Section {
    pub(crate) name: String,
    pub(crate) directory: String,
    pub(crate) contact: Option<String>,
    pub(crate) account_path: String,
    /// Content of the account key's file, if it existed when the configuration was loaded.
    pub(crate) account_key: Option<Vec<u8>>,
    pub(crate) binding: Option<Binding>,
    /// Key type of the ordered certificates.
    pub(crate) key_type: KeyType,
    /// `reuse-key`: whether a renewal keeps the certificate's private key.
    pub(crate) reuses_key: bool,
    /// `profile`: the certificate profile to request.
    pub(crate) profile: Option<String>,
    /// When a `dns-01` challenge may be validated.
    pub(crate) readiness: readiness::Readiness,
    /// Whether certificates are renewed without `acme renew`. `acme.scheduler off` clears it.
    pub(crate) is_scheduled: bool,
    pub(crate) challenge_type: ChallengeType,
    /// Set if lb itself creates the records of `dns-01` challenges.
    pub(crate) provider: Option<Arc<dns::Provider>>,
    /// TLS settings for connections to the ACME server.
    pub(crate) connector: Option<Arc<Connector>>,
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) store: Arc<Store>,
    pub(crate) state: Arc<RenewalState>,
}

/// A certificate that an `acme` section manages.
#[derive(Debug)]
pub(crate) struct Certificate {
    /// Name in the certificate store.
    pub(crate) name: String,
    pub(crate) domains: Vec<String>,
    /// The certificate file's path as written in the configuration, before `default-path` is applied.
    pub(crate) written_path: String,
    pub(crate) path: String,
    /// Path of the certificate's separate private key file. `None` if there is no such file, or if another
    /// `load` line shares it.
    pub(crate) key_path: Option<String>,
    /// The certificate that was last read from the file or written to it.
    pub(crate) on_disk: Mutex<Option<X509>>,
}

fn is_stopping() -> bool {
    lb_wire::process::live().stopping.load(std::sync::atomic::Ordering::Relaxed)
}

/// Renewal state of an `acme` section, which survives reloads.
#[derive(Debug, Default)]
pub(crate) struct RenewalState {
    /// The orders in progress, by certificate name.
    running: Mutex<HashMap<String, (Provenance, AbortHandle)>>,
    counters: Mutex<metrics::Counters>,
    schedules: Mutex<HashMap<String, Schedule>>,
    /// URL of an ACME directory that returned 503, and the end of its `Retry-After` period.
    outage: Mutex<Option<(String, i64)>>,
    /// `dns-01` records that are still being deployed.
    pending_records: PendingRecords,
    /// Wakes the renewal tasks when a renewal is forced or an order ends.
    wakeup: watch::Sender<()>,
    /// Serialises orders, one certificate at a time.
    server_lock: tokio::sync::Mutex<()>,
    /// Serialises polls for renewal information, which must not delay orders.
    poll_lock: tokio::sync::Mutex<()>,
}

impl Section {
    fn with_schedule<T>(&self, name: &str, action: impl FnOnce(&mut Schedule) -> T) -> T {
        action(self.state.schedules.lock().entry(name.to_owned()).or_default())
    }

    /// Returns the order that the configuration specifies for `certificate`.
    fn configured_order(&self, certificate: &Certificate) -> Provenance {
        let options =
            OrderOptions { key_type: self.key_type.canonical_name(), profile: self.profile.clone() };
        Provenance { options: Some(options), ..Provenance::new(&self.directory, &certificate.domains) }
    }

    /// Returns the time at which `certificate` is next due to be ordered, in seconds since 1970.
    fn due(&self, certificate: &Certificate) -> Option<i64> {
        let pair = self.store.certificate(&certificate.name)?;
        let mut names = pair.names.clone();
        names.extend(pair.addresses().iter().map(ToString::to_string));
        let current = Current {
            validity: pair.validity()?,
            names: &names,
            provenance: pair.parts.provenance.as_ref(),
            id: renewal_info::certificate_id(&pair.certificate),
        };
        Some(self.with_schedule(&certificate.name, |schedule| {
            schedule.due(&current, &self.configured_order(certificate))
        }))
    }

    /// Forces an immediate renewal of the certificate `name`. Returns `false` if this `acme` section does
    /// not manage that certificate.
    pub(crate) fn renew(&self, name: &str) -> bool {
        let is_known = self.certificates.iter().any(|known| known.name == name);
        if is_known {
            self.with_schedule(name, Schedule::force);
            *self.state.outage.lock() = None;
            self.state.wakeup.send_replace(());
        }
        is_known
    }

    /// Marks the `dns-01` record for `name` as deployed and returns the CLI response, or `None` if
    /// no such challenge is pending.
    pub(crate) fn record_ready(&self, certificate: &str, name: &str) -> Option<Result<String, String>> {
        self.state.pending_records.mark_ready(certificate, name)
    }

    fn statuses(&self) -> Vec<Status> {
        let running: HashSet<String> = self.state.running.lock().keys().cloned().collect();
        let status = |certificate: &Certificate| {
            let name = &certificate.name;
            let (_, end) = self.store.certificate(name)?.validity()?;
            let due = self.due(certificate)?;
            let now = unix_seconds();
            let idle = if self.is_scheduled { "Scheduled" } else { "Stopped" };
            Some(Status {
                certificate: name.to_string(),
                section: self.name.to_string(),
                state: if running.contains(name) { "Running" } else { idle },
                expiry: [date(end), format_duration(end - now)],
                renewal: (self.is_scheduled && !running.contains(name))
                    .then(|| [date(due.max(now)), format_duration(due - now)]),
            })
        };
        self.certificates.iter().filter_map(status).collect()
    }
}

fn problems(plan: &Plan) -> Vec<Problem> {
    let mut found = Vec::new();
    for section in sections(plan).iter() {
        for Certificate { name, .. } in section.certificates.iter() {
            let count = section.with_schedule(name, |schedule| schedule.current_failures(unix_seconds()));
            if count > 0 {
                let text = format!("The renewal of {name} has failed; attempts so far: {count}.");
                found.push(Problem::warning(codes::RENEWAL_FAILED, name.to_string(), text));
            }
        }
    }
    found
}

fn date(seconds: i64) -> String {
    jiff::Timestamp::from_second(seconds).map(|time| time.to_string()).unwrap_or_default()
}

/// Formats a duration as in `12d 3h04m05s`.
fn format_duration(seconds: i64) -> String {
    let seconds = seconds.max(0);
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    format!("{days}d {hours}h{minutes:02}m{:02}s", seconds % 60)
}

/// The state of one certificate. Each time is a date and the duration until it.
pub struct Status {
    pub certificate: String,
    pub section: String,
    pub state: &'static str,
    pub expiry: [String; 2],
    pub renewal: Option<[String; 2]>,
}

/// Starts the renewal of the certificate `name`.
///
/// # Errors
/// Fails if no `acme` section has that certificate.
pub fn renew(plan: &Plan, name: &str) -> Result<(), String> {
    if sections(plan).iter().any(|section| section.renew(name)) {
        return Ok(());
    }
    Err(format!("Can't find the certificate '{name}' or its 'acme' section."))
}

pub fn statuses(plan: &Plan) -> Vec<Status> {
    sections(plan).iter().flat_map(|section| section.statuses()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_formats_match_haproxy() {
        assert_eq!(format_duration(2461 * 86_400 + 18 * 3600 + 33 * 60 + 6), "2461d 18h33m06s");
        assert_eq!(format_duration(-5), "0d 0h00m00s");
        assert_eq!(date(2_010_586_560), "2033-09-17T16:16:00Z");
    }
}
