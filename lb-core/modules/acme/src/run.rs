//! Background tasks that order certificates when they are due.
//!
//! Each certificate has a *renewal task* (`run_renewals`), which sleeps until the certificate is due. It then spawns
//! an *order task* (`order_and_record`). A reload replaces all renewal tasks, but lets unaffected orders finish.
//!
//! If lb creates the TXT records of `dns-01` challenges itself, a `Deployment` creates those of one order, and the
//! section's `Ledger` lists them until they are removed. Times are seconds since 1970, and `i64::MAX` means never.

use super::action::{AcmeAction, ApplyAction};
use super::dns::deployment::Deployment;
use super::dns::ledger::Ledger;
use super::order::{OrderParams, order};
use super::schedule::Unfinished;
use super::solver::SectionSolver;
use super::storage::GeneratedKeys;
use super::{Certificate, ChallengeType, Section, is_stopping, leftovers, renewal_info, storage};
use haproxy_cfg_parser::Severity;
use lb_proxy::compile::Plan;
use lb_proxy::model::module::scripted::ModuleEvent;
use lb_proxy::model::module::{Host, LocalFuture, Task};
use lb_wire::clock::unix_seconds;
use lb_wire::process;
use openssl::pkey::{PKey, Private};
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Callback that returns whether this node orders certificates on behalf of the cluster.
type MayOrder = Rc<dyn Fn() -> bool>;

/// Delay before the first order, so that the listeners can serve challenges by then.
const STARTUP_DELAY: Duration = Duration::from_secs(1);
/// Maximum interval between checks for a due renewal, in seconds.
const MAX_CHECK_INTERVAL: u64 = 12 * 3600;
/// Interval, in seconds, at which a node that may not order a due certificate checks whether it has gained that right.
const TAKEOVER_CHECK_INTERVAL: u64 = 5;
/// Time for which a poll for renewal information may delay an order that is due.
const MAX_POLL_DELAY: Duration = Duration::from_secs(5);
/// Seconds until a failed write of a certificate is repeated.
const WRITE_RETRY: u64 = 60;
/// Interval at which an exiting process checks whether its challenge records have been removed.
const FLUSH_INTERVAL: Duration = Duration::from_millis(10);
/// Time after which an exiting process leaves its challenge records to the next one.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Certificate renewal tasks for the `acme` sections of the running configuration.
pub(crate) struct Tasks {
    host: Rc<dyn Host>,
    /// The generation of the configuration for which the tasks were started. The first one is 0.
    generation: Option<u64>,
    renewal_tasks: Vec<JoinHandle<()>>,
    /// The `acme` sections of the running configuration.
    sections: Vec<Arc<Section>>,
    /// The challenge records of each section that has a provider, by its name.
    ledgers: HashMap<String, Rc<Ledger>>,
    generated_keys: Rc<GeneratedKeys>,
    leftover_cleanup: JoinHandle<()>,
}

impl Task for Tasks {
    /// Starts the certificate renewal tasks for a newly loaded configuration and aborts those of the
    /// previous one.
    fn update(&mut self, plan: &Plan) {
        let generation = plan.generation;
        let sections = &*crate::sections(plan);
        if self.generation == Some(generation) {
            return;
        }
        self.generation = Some(generation);

        self.abort_renewals();
        self.cancel_orders(sections);

        let host = Rc::clone(&self.host);
        let ordering_host = Rc::clone(&self.host);
        let apply: ApplyAction = Rc::new(move |action| action.apply(&*host));
        let node_may_order: MayOrder = Rc::new(move || ordering_host.may_order_certificates());
        self.sections.clone_from(sections);
        self.update_ledgers();

        for section in sections {
            let is_managed = |name: &String| section.certificates.iter().any(|known| known.name == *name);
            section.state.schedules.lock().retain(|name, _| is_managed(name));
            for index in 0..section.certificates.len() {
                let task = lb_wire::task::spawn_local(run_renewals(
                    Arc::downgrade(section),
                    index,
                    if generation == 0 { STARTUP_DELAY } else { Duration::ZERO },
                    Rc::clone(&apply),
                    Rc::clone(&node_may_order),
                    self.ledgers.get(&section.name).cloned(),
                    Rc::clone(&self.generated_keys),
                ));
                self.renewal_tasks.push(task);
            }
        }
    }

    /// Returns whether DNS challenge records still await removal, for which an exiting process must wait.
    fn has_output(&self) -> bool {
        self.ledgers.values().any(|ledger| !ledger.is_empty())
    }

    /// Prepares for the exit of the process: cancels all orders and waits for the removal of their DNS records.
    fn flush(&mut self) -> LocalFuture {
        self.abort_renewals();
        self.cancel_orders(&[]);
        let ledgers: Vec<Rc<Ledger>> = self.ledgers.values().cloned().collect();
        Box::pin(async move {
            let started = std::time::Instant::now();
            while started.elapsed() < FLUSH_TIMEOUT && ledgers.iter().any(|ledger| !ledger.is_empty()) {
                tokio::time::sleep(FLUSH_INTERVAL).await;
            }
        })
    }
}

impl Tasks {
    pub(crate) fn new(host: Rc<dyn Host>) -> Self {
        let leftover_cleanup = lb_wire::task::spawn_local(leftovers::sweep(Rc::clone(&host)));
        Self {
            host,
            generation: None,
            renewal_tasks: Vec::new(),
            sections: Vec::new(),
            ledgers: HashMap::new(),
            generated_keys: Rc::default(),
            leftover_cleanup,
        }
    }

    fn abort_renewals(&mut self) {
        for task in self.renewal_tasks.drain(..) {
            task.abort();
        }
    }

    fn update_ledgers(&mut self) {
        let mut previous = std::mem::take(&mut self.ledgers);
        for section in self.sections.iter().filter(|section| section.provider.is_some()) {
            let ledger = previous
                .remove(&section.name)
                .unwrap_or_else(|| Ledger::start(Rc::clone(&self.host), Arc::clone(section)));
            ledger.section.replace(Arc::clone(section));
            self.ledgers.insert(section.name.clone(), ledger);
        }
        for ledger in previous.values() {
            ledger.is_retired.set(true);
        }
    }

    /// On a reload, cancels the running ACME orders that the new configuration no longer requests, or whose
    /// provider has other settings. All other orders continue.
    fn cancel_orders(&self, sections: &[Arc<Section>]) {
        for old in &self.sections {
            let state = &old.state;
            let section = sections.iter().find(|section| {
                Arc::ptr_eq(&section.state, state)
                    && section.provider == old.provider
                    && (old.provider.is_none() || section.readiness == old.readiness)
            });
            state.running.lock().retain(|name, (order, task)| {
                let is_configured = section.is_some_and(|section| {
                    section.certificates.iter().any(|certificate| {
                        certificate.name == *name && section.configured_order(certificate) == *order
                    })
                });
                if !is_configured {
                    task.abort();
                    let text = format!("acme: {name}: a reload or a stop has cancelled the order.");
                    process::report(Severity::Notice, &text);
                    state.pending_records.forget(name);
                }
                is_configured
            });
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.cancel_orders(&[]);
        self.abort_renewals();
        self.leftover_cleanup.abort();
    }
}

/// Renews one certificate of a section when it is due, and keeps its file up to date.
async fn run_renewals(
    section: Weak<Section>,
    index: usize,
    delay: Duration,
    apply: ApplyAction,
    node_may_order: MayOrder,
    ledger: Option<Rc<Ledger>>,
    generated_keys: Rc<GeneratedKeys>,
) {
    let mut writer = CertificateWriter::default();
    if let Some(section) = section.upgrade() {
        if let Some(certificate) = section.certificates.get(index) {
            storage::restore_back_off(&section, certificate).await;
        }
        // Load or generate the account key early. An error is ignored here because the first order reports
        // it.
        let _ = storage::account(&section, &generated_keys).await;
    }
    tokio::time::sleep(delay).await;

    while let Some(section) = section.upgrade()
        && !is_stopping()
    {
        let Some(certificate) = section.certificates.get(index) else { return };
        let mut wakeup = section.state.wakeup.subscribe();
        let mut replaced = section.store.changed.subscribe();
        writer.update(&section, certificate).await;

        // A slow poll must not delay an order. If the order becomes urgent first, the poll is cancelled, and no further
        // one is scheduled in this iteration.
        let next_poll = tokio::select! {
            biased;
            next_poll = poll_renewal_info(&section, certificate) => next_poll,
            () = wait_until_order_is_urgent(&section, certificate) => i64::MAX,
        };
        let due = section.due(certificate).unwrap_or(i64::MAX);

        // In a cluster, the host decides which node orders certificates, and that node replicates them to the others.
        // The exception is `acme renew`, which orders on the node that receives the command.
        let may_order = (section.is_scheduled && node_may_order())
            || section.with_schedule(&certificate.name, |schedule| schedule.is_forced());
        let mut wait = if due > unix_seconds() {
            u64::try_from(due.min(next_poll) - unix_seconds()).unwrap_or(0).clamp(1, MAX_CHECK_INTERVAL)
        } else if section.state.running.lock().contains_key(&certificate.name) {
            // The running order wakes this task when it ends.
            MAX_CHECK_INTERVAL
        } else if may_order {
            let deployment = ledger
                .clone()
                .zip(section.provider.clone())
                .map(|(ledger, provider)| Deployment::new(ledger, provider, node_may_order()));
            let task = tokio::task::spawn_local(order_and_record(
                Arc::clone(&section),
                index,
                Rc::clone(&apply),
                deployment,
                Rc::clone(&generated_keys),
            ));
            let order = (section.configured_order(certificate), task.abort_handle());
            section.state.running.lock().insert(certificate.name.clone(), order);
            MAX_CHECK_INTERVAL
        } else {
            TAKEOVER_CHECK_INTERVAL
        };
        if writer.is_failing {
            wait = wait.min(WRITE_RETRY);
        }

        drop(section);
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(wait)) => {}
            Ok(()) = wakeup.changed() => {}
            Ok(()) = replaced.changed() => {}
        }
    }
}

/// Keeps a certificate's file up to date.
#[derive(Default)]
struct CertificateWriter {
    /// Whether the last write failed. Only the first of consecutive failures is logged.
    is_failing: bool,
}

impl CertificateWriter {
    /// Writes the current certificate to disk if this node or another cluster node obtained it through ACME
    /// and the file does not contain it yet.
    async fn update(&mut self, section: &Section, certificate: &Certificate) {
        let Some(pair) = section.store.certificate(&certificate.name) else { return };
        if pair.parts.provenance.is_none() || certificate.on_disk.lock().as_ref() == Some(&pair.certificate) {
            return;
        }
        match storage::write(certificate, &pair).await {
            Ok(()) => self.is_failing = false,
            Err(_) if self.is_failing => {}
            Err(error) => {
                self.is_failing = true;
                let path = &certificate.path;
                let text = format!(
                    "acme: cannot write '{path}': {error}. The certificate will be ordered again at the next \
                     start."
                );
                process::report(Severity::Warning, &text);
            }
        }
    }
}

/// Returns the current certificate's identifier for ACME Renewal Information (RFC 9773), if the section's
/// CA issued the certificate.
fn renewal_id(section: &Section, certificate: &Certificate) -> Option<String> {
    let pair = section.store.certificate(&certificate.name)?;
    if pair.parts.provenance.as_ref()?.directory != section.directory {
        return None;
    }
    renewal_info::certificate_id(&pair.certificate)
}

/// Refreshes the CA's renewal suggestion if it is stale. Returns the time of the next poll.
async fn poll_renewal_info(section: &Section, certificate: &Certificate) -> i64 {
    let Some(id) = renewal_id(section, certificate) else { return i64::MAX };
    let known = section.with_schedule(&certificate.name, |schedule| {
        schedule
            .suggestion
            .as_ref()
            .filter(|known| known.id == id)
            .map(|known| (known.window, known.next_poll))
    });
    let (window, next_poll) = known.unwrap_or_default();
    if next_poll > unix_seconds() {
        return next_poll;
    }

    let _guard = section.state.poll_lock.lock().await;
    let suggestion = renewal_info::poll(section, id, window).await;
    section.with_schedule(&certificate.name, |schedule| schedule.suggestion.insert(suggestion).next_poll)
}

/// Completes when the certificate is due, and the order either is forced or has waited for [`MAX_POLL_DELAY`].
async fn wait_until_order_is_urgent(section: &Section, certificate: &Certificate) {
    let mut wakeup = section.state.wakeup.subscribe();
    loop {
        let has_waited = tokio::time::timeout(MAX_POLL_DELAY, wakeup.changed()).await.is_err();
        if section.due(certificate).is_some_and(|due| due <= unix_seconds())
            && (has_waited || section.with_schedule(&certificate.name, |schedule| schedule.is_forced()))
        {
            return;
        }
    }
}

/// Orders a certificate, then records and logs the result.
async fn order_and_record(
    section: Arc<Section>,
    index: usize,
    apply: ApplyAction,
    deployment: Option<Deployment>,
    generated_keys: Rc<GeneratedKeys>,
) {
    let Some(certificate) = section.certificates.get(index) else { return };
    let name = &certificate.name;
    let configured = section.configured_order(certificate);
    let retry_after = Cell::default();
    let result =
        order_and_install(&section, certificate, &apply, &retry_after, deployment, &generated_keys).await;
    section.state.running.lock().remove(name);
    if result.is_err() && is_stopping() {
        // An interrupted order must not delay the next process.
        return;
    }

    section.state.counters.lock().orders.count(result.is_ok());
    section.state.wakeup.send_replace(());
    let (severity, text) = match result {
        Ok(()) => {
            let is_looping =
                section.with_schedule(name, |schedule| schedule.succeeded(configured, unix_seconds()));
            if is_looping {
                let text = format!(
                    "acme: {name}: the previous certificate was due for renewal as soon as it was issued; \
                     check the clock."
                );
                process::report(Severity::Warning, &text);
            }
            (Severity::Notice, format!("acme: {name}: Successful update of the certificate."))
        }
        Err(error) => {
            let (status, retry_after) =
                retry_after.get().map(|(status, delay)| (status, delay.as_secs())).unzip();
            let is_placeholder = has_placeholder(&section, certificate);
            let delay = section.with_schedule(name, |schedule| {
                schedule.failed(configured, retry_after, is_placeholder, unix_seconds())
            });
            if status == Some(503) {
                // The whole CA is unavailable, so pause the section's other orders too. They wait only for
                // `Retry-After`, not for this certificate's back-off, which may be longer.
                let outage = retry_after.unwrap_or(0).min(delay.unsigned_abs()).cast_signed();
                *section.state.outage.lock() = Some((section.directory.clone(), unix_seconds() + outage));
            }
            (
                Severity::Warning,
                format!("acme: {name}: {}, retrying in {delay}s.", error.to_string().trim_end_matches('.')),
            )
        }
    };

    storage::save_back_off(&section, certificate).await;
    process::report(severity, &text);
}

/// Orders a certificate and installs it in the running configuration.
///
/// `retry_after` is an output parameter. After a failure, it holds the HTTP status and the delay that the CA requested,
/// if any. The status is 0 if no request was sent, because an earlier 503 has announced an outage.
async fn order_and_install(
    section: &Section,
    certificate: &Certificate,
    apply: &ApplyAction,
    retry_after: &Cell<Option<(u16, Duration)>>,
    deployment: Option<Deployment>,
    generated_keys: &GeneratedKeys,
) -> Result<(), String> {
    let name = certificate.name.as_str();
    let server_lock = section.state.server_lock.lock().await;
    if let Some(deployment) = &deployment {
        deployment.check_responsibility()?;
    }

    let outage = section.state.outage.lock().clone().filter(|(directory, _)| *directory == section.directory);
    if let Some(left @ 1..) = outage.map(|(_, end)| end - unix_seconds()) {
        // Retry when the outage ends. Reporting 503 here would make the caller record the outage again.
        retry_after.set(Some((0, Duration::from_secs(left.unsigned_abs()))));
        return Err("the server has announced an outage".into());
    }

    let account = storage::account(section, generated_keys).await?;
    let configured = section.configured_order(certificate);
    let replaces = renewal_id(section, certificate);
    let solver = SectionSolver::new(section, name, apply, deployment, server_lock);
    let params = OrderParams {
        directory: &section.directory,
        contact: section.contact.as_deref(),
        account: &account,
        binding: section.binding.as_ref(),
        names: &certificate.domains,
        key_type: &section.key_type,
        key: reusable_key(section, certificate),
        profile: section.profile.as_deref(),
        connector: section.connector.as_deref(),
        challenge: match section.challenge_type {
            ChallengeType::Http { .. } => "http-01",
            ChallengeType::Dns { .. } => "dns-01",
            ChallengeType::PersistentDns => super::order::PERSISTENT_DNS,
        },
        replaces: replaces.as_deref(),
        retry_after,
    };

    let mut placed = section
        .with_schedule(name, |schedule| schedule.unfinished.take())
        .filter(|unfinished| unfinished.configured == configured && unfinished.replaces == replaces)
        .map(|unfinished| unfinished.order);
    let order_result = order(&params, &solver, &mut placed).await;
    // The order is kept until its certificate is installed, which can also fail.
    let unfinished =
        placed.map(|order| Unfinished { order, configured: configured.clone(), replaces: replaces.clone() });
    section.with_schedule(name, |schedule| schedule.unfinished = unfinished);
    solver.clean_up().await;

    // A failed order returns only here, because the steps above must also run after a failure.
    apply(AcmeAction::Certificate(name.to_owned(), configured.comment() + &order_result?)).await?;
    let event = ModuleEvent { kind: "ACME_NEWCERT", fields: vec![("crtname", name.to_owned())] };
    apply(AcmeAction::Event(format!("acme newcert {name}\n"), event)).await
}

/// Returns whether the certificate has been neither issued nor loaded from a file.
fn has_placeholder(section: &Section, certificate: &Certificate) -> bool {
    let pair = section.store.certificate(&certificate.name);
    pair.is_none_or(|pair| pair.parts.provenance.is_none()) && certificate.on_disk.lock().is_none()
}

/// Returns the current private key if `reuse-key` is set and the configured key type has not changed.
fn reusable_key(section: &Section, certificate: &Certificate) -> Option<PKey<Private>> {
    if !section.reuses_key {
        return None;
    }
    let pair = section.store.certificate(&certificate.name)?;
    let provenance = pair.parts.provenance.as_ref();
    let is_placeholder = has_placeholder(section, certificate);
    let has_same_type = section.with_schedule(&certificate.name, |schedule| {
        schedule
            .options_of(provenance)
            .is_none_or(|options| options.key_type == section.key_type.canonical_name())
    });
    (has_same_type && !is_placeholder).then(|| pair.key.clone())
}
