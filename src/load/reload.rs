//! The steps of a reload in place that the monitor and the worker share.
//!
//! Every fallible step happens before any state changes. The privileged process reads the files and binds
//! the sockets. If that is a separate monitor process, it sends the files and sockets to the
//! worker. The worker then compiles the new configuration, reusing state from the running one.
//!
//! Reading and compiling run on a thread that yields the CPU at short intervals (`lb_engine::engine::Yielding`), so
//! that a reload does not add latency to requests.

use super::LoadKind;
use super::fixed::FixedSettings;
use super::identity::Identity as Privileges;
use super::overlay::Overlay;
use super::restricted::{Policy, Protected, SecretFinder, is_further_source, variable_violations};
use super::{HostWorld, Loaded, Machine, Parsed, PushError, ReloadError, Stage, cluster, masking};
use crate::cli::Options;
use crate::cli::message::Messages;
use crate::cli::transcript::Transcript;
use crate::{load, sys};
use haproxy_cfg_parser::model::Config;
use haproxy_cfg_parser::statements;
use lb_engine::engine::Yielding;
use lb_engine::listen::{self, SocketFiles, Sockets};
use lb_proxy::base::pattern::ListCache;
use lb_proxy::change::deploy::{self, FilesVerdict};
use lb_proxy::compile::{Plan, PlanUse};
use lb_push::disk::tree::Tree;
use parking_lot::Mutex;
use std::sync::Arc;

/// The state that a process needs in order to reload the configuration.
pub(crate) struct Reloader {
    pub(crate) options: Arc<Options>,
    pub(crate) messages: Arc<Messages>,
    /// The settings with which the worker has started, and which it cannot change.
    pub(crate) fixed: FixedSettings,
    /// The node's own files, such as its keys, which a push may not read or write.
    pub(crate) protected: Protected,
    /// Whether there is a monitor, which can start a new worker.
    pub(crate) has_monitor: bool,
    /// The worker's user, group and root directory.
    pub(crate) privileges: Privileges,
    /// Whether the Lua scripts accessed the operating system while they loaded, at the worker's start.
    pub(crate) scripts_use_system: bool,
    /// The lists of the configuration that was last found valid, which need not be checked again.
    pub(crate) valid_lists: Mutex<Arc<ListCache>>,
}

pub(crate) const PRIVILEGED_SCRIPT: &str = "a Lua script needs privileges while it loads";

/// Stack size of the reload thread. It matches the main thread's default, so that a configuration that loads
/// at startup also loads on a reload.
const RELOAD_STACK_SIZE: usize = 8 << 20;

impl Reloader {
    /// Returns whether the worker has dropped privileges with `user`, `group` or `chroot`.
    pub(crate) fn is_confined(&self) -> bool {
        !self.privileges.is_unchanged()
    }

    /// Reads and parses the files, and masks their variables in `messages`.
    pub(crate) fn parse(&self, world: &dyn Machine, messages: &Messages) -> Result<Parsed, ReloadError> {
        let sources = load::sources(&self.options, world)?;
        messages.set_mask(masking::of_variables(&sources));
        let parsed = load::parse(&self.options, sources, world);
        if parsed.is_valid() {
            let data_dir = self.fixed.cluster.as_ref().map(|cluster| cluster.data_dir.as_str());
            cluster::kept::check_retained(data_dir, &parsed.config, world)?;
            self.fixed.check_new_interfaces(&parsed.config)?;
            self.fixed.check_own_address(&parsed.config)?;
        }
        Ok(parsed)
    }

    /// Compiles a configuration for the running worker, whose plan is `previous`. Without that, the result can carry no
    /// traffic and only shows that the configuration is valid.
    ///
    /// `credential_files` reads the node's cluster credentials, and `world` everything else.
    pub(crate) fn compile(
        &self,
        parsed: Parsed,
        world: &dyn Machine,
        credential_files: &dyn Machine,
        previous: Option<&Plan>,
        messages: &Messages,
    ) -> Result<Loaded, ReloadError> {
        messages.reset_warnings();
        // The running node keeps its `cluster` section, unless only the VIPs have changed.
        let cluster = if self.fixed.changes_only_vips(&parsed.config) {
            parsed.config.cluster.clone()
        } else {
            self.fixed.cluster.clone()
        };
        let cluster = cluster.as_ref();

        let valid_lists = Arc::clone(&self.valid_lists.lock());
        let plan_use = if previous.is_some() { PlanUse::Traffic } else { PlanUse::Validation(&valid_lists) };
        let threads = self.fixed.threads;
        let stage = Stage::Reload { threads, previous, plan_use, cluster, credential_files };
        let loaded = load::compile(parsed, &self.options, messages, world, stage)?;
        *self.valid_lists.lock() = Arc::clone(&loaded.plan.list_cache);
        if !loaded.has_work() {
            return Err(ReloadError::NoListener);
        }

        self.warn_about_postponed_changes(&loaded.config, messages);
        Ok(loaded)
    }

    /// Returns whether `config` has changes that a process without a monitor cannot apply.
    pub(crate) fn postpones_changes(&self, config: &Config) -> bool {
        !self.fixed.changes(config).is_empty() || !self.fixed.layout_changes(config).is_empty()
    }

    /// Warns about each change that only a restart can apply.
    fn warn_about_postponed_changes(&self, config: &Config, messages: &Messages) {
        let mut postponed = Vec::new();
        if !self.has_monitor {
            postponed = [self.fixed.changes(config), self.fixed.layout_changes(config)].concat();
            if let Some(update) = super::tls_library::update() {
                postponed.push(update);
            }
        }

        if self.fixed.is_incompatible_with_peers(config) {
            for change in self.fixed.cluster_changes(config) {
                messages.warning(&format!(
                    "config : {change}; restart lb to apply it. Follow the steps in \
                     docs/cluster/settings.md#change-the-section, or the nodes may not find each other."
                ));
            }
        }
        for change in postponed {
            messages.warning(&format!("config : {change}; restart lb to apply it."));
        }
    }

    /// Returns the reason why `config` needs a new worker, as far as that shows before it is compiled.
    pub(crate) fn reason_for_new_worker(&self, config: &Config) -> Option<String> {
        let mut reasons = self.fixed.changes(config);
        if reasons.is_empty() && Privileges::resolve(config).is_ok_and(|now| now != self.privileges) {
            reasons.push("its user, group or root directory has been replaced".to_owned());
        }
        if let Some(update) = super::tls_library::update() {
            reasons.push(update);
        }
        if let Some(count) = self.fixed.excess_descriptors(config) {
            reasons.push(format!("it needs {count} file descriptors"));
        }
        if self.is_confined() && self.scripts_use_system && !config.modules.lua.is_empty() {
            reasons.push(PRIVILEGED_SCRIPT.to_owned());
        }
        (!reasons.is_empty()).then(|| reasons.join(" and "))
    }

    /// Validates `changes` on top of the files that a load of `kind` reads, without changing
    /// anything. Returns the warnings.
    ///
    /// # Errors
    /// Returns the diagnostics if the configuration cannot run.
    pub(crate) fn check(
        &self,
        changes: deploy::Bundle,
        kind: &LoadKind,
        previous: Option<&Plan>,
    ) -> Result<String, Transcript> {
        let messages = Messages::silent();
        let (is_valid, logs) = messages.record(|| {
            let result = run_yielding(|| self.validate_push(changes, kind, previous, &messages));
            if let Err(error) = &result {
                messages.alert(&error.to_string());
            }
            result.is_ok()
        });
        if is_valid { Ok(logs.text) } else { Err(logs) }
    }

    fn validate_push(
        &self,
        bundle: deploy::Bundle,
        kind: &LoadKind,
        previous: Option<&Plan>,
        messages: &Messages,
    ) -> Result<(), PushError> {
        let world = HostWorld::new(&self.options).with_kind(kind);
        let loaded = self.compile_pushed(bundle, &world, previous, messages)?;

        if self.fixed.cluster.is_some() && !cluster::lists_local_node(&loaded.config) {
            return Err(PushError::UnlistedNode);
        }
        load::check_restart(&loaded.config, &world)?;
        self.fixed.check_push(&loaded.config, self.has_monitor)?;
        super::program::check_identities(&loaded.config).map_err(ReloadError::Program)?;
        Ok(())
    }

    /// Validates the files on the disk.
    ///
    /// Nobody has requested that these files run, so a configuration with scripts or commands is only parsed.
    pub(crate) fn check_installed(&self) -> FilesVerdict {
        let world = HostWorld::new(&self.options);
        let messages = Messages::silent();
        let check = || {
            let Ok(sources) = load::sources(&self.options, &world) else {
                return FilesVerdict::Invalid(String::new());
            };
            let parsed = load::parse(&self.options, sources, &world);
            if !parsed.is_valid() {
                return FilesVerdict::Invalid(parsed.first_error_place());
            }

            let runs_code = !parsed.config.modules.lua.is_empty()
                || parsed.config.global.has(haproxy_cfg_parser::setting::SSL_PASSPHRASE_CMD);
            if runs_code {
                return FilesVerdict::OnlyParsed;
            }

            let Ok(loaded) = self.compile(parsed, &world, &world, None, &messages) else {
                return FilesVerdict::Invalid(String::new());
            };
            let can_start = load::check_restart(&loaded.config, &world).is_ok();
            load::free(loaded);
            if can_start { FilesVerdict::Valid } else { FilesVerdict::Invalid(String::new()) }
        };

        let (verdict, _logs) = messages.record(|| run_yielding(check));
        verdict
    }

    /// Compiles a pushed configuration without writing it, unless `shared-config restricted` forbids it.
    fn compile_pushed(
        &self,
        bundle: deploy::Bundle,
        real: &HostWorld,
        previous: Option<&Plan>,
        messages: &Messages,
    ) -> Result<Loaded, PushError> {
        let tree = &Tree::new(self.options.files.first().ok_or(PushError::NoFile)?);
        // The lines of the further `-f` files are checked like those of the first.
        let mut data_files = bundle.files.clone();
        data_files.retain(|name, _| !is_further_source(&self.options.files, &tree.path_of(name)));
        if let Some(name) = data_files.keys().find(|name| self.protected.contains(&tree.path_of(name))) {
            return Err(PushError::ProtectedFile { name: name.clone() });
        }
        tree.check_links(&bundle.files).map_err(PushError::SymbolicLink)?;

        let on_disk =
            load::sources(&self.options, &HostWorld::new(&self.options)).map_err(ReloadError::Load)?;
        let with_cluster_section =
            |sources: &[haproxy_cfg_parser::Source]| cluster::kept::restored(&tree.path, sources, real);
        let installed_secrets = SecretFinder::new(real);
        let installed =
            self.fixed.is_restricted.then(|| statements(&with_cluster_section(&on_disk), &installed_secrets));
        let policy = installed.as_ref().map(|lines| Policy::new(tree, &self.protected, lines));
        // The overlay shows the pushed files in place of those on the disk, and records each read that the policy
        // refuses.
        let world = Overlay {
            real,
            tree,
            files: &bundle.files,
            policy: policy.as_ref(),
            refused: Default::default(),
        };
        let unrestricted = Overlay { policy: None, refused: Default::default(), ..world };
        let mut sources = load::sources(&self.options, &unrestricted).map_err(ReloadError::Load)?;
        sources[0] = haproxy_cfg_parser::Source::new(&*sources[0].name, bundle.config);
        messages.set_mask(masking::of_variables(&sources));
        if let Some(policy) = &policy {
            // This check comes first, because the others resolve names and quote paths, which may contain a value.
            let pushed = with_cluster_section(&sources);
            let violations = variable_violations(&pushed, &world, &with_cluster_section(&on_disk), real);
            if !violations.is_empty() {
                return Err(PushError::Restricted { violations });
            }

            let secrets = SecretFinder::new(&world);
            let mut violations = policy.check_push(&statements(&pushed, &secrets), &data_files);
            violations.extend(secrets.violations(&installed_secrets));
            violations.extend(world.refused.take());
            if !violations.is_empty() {
                return Err(PushError::Restricted { violations });
            }
        }

        // The pushed lines read only permitted files, so the parser may now read the node's own files too.
        let parsed = load::parse(&self.options, sources, &unrestricted);
        if parsed.is_valid() {
            self.fixed.check_new_interfaces(&parsed.config)?;
            self.fixed.check_own_address(&parsed.config)?;
        }

        // Violations are reported first, because a refused read may be the cause of a compilation error.
        let loaded = self.compile(parsed, &world, real, previous, messages);
        let mut violations = match (&policy, &loaded) {
            (Some(policy), Ok(loaded)) => policy.check_grants(&loaded.plan),
            _ => Vec::new(),
        };
        violations.extend(world.refused.take());
        if !violations.is_empty() {
            return Err(PushError::Restricted { violations });
        }
        Ok(loaded?)
    }

    /// Records the `node` lines of the now running `config`. If its `cluster` section changes only the VIPs, also makes
    /// that the running section and returns true, so that the caller applies the new VIPs.
    pub(crate) fn adopt_vips(&mut self, config: &Config) -> bool {
        self.fixed.record_node_addresses(config);
        let is_adopted = self.fixed.changes_only_vips(config);
        if is_adopted {
            self.fixed.cluster.clone_from(&config.cluster);
        }
        is_adopted
    }

    /// Binds the addresses of `plan` that are not among the `known` ones.
    pub(crate) fn bind(&self, known: &[String], plan: &Plan) -> Result<(Sockets, SocketFiles), ReloadError> {
        let report = |errors: Vec<listen::BindError>| {
            for error in errors {
                self.messages.alert(&error.to_string());
            }
            ReloadError::Bind
        };
        let files = SocketFiles::prepare(known, plan).map_err(report)?;
        let sockets = listen::bind_new(known, plan).map_err(report)?;
        Ok((sockets, files))
    }
}

/// Runs slow work on a thread that yields to traffic, and waits for the result. Falls back to the calling
/// thread if none can be spawned.
pub(crate) fn run_yielding<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    // A failed spawn drops its closure, so the work stays here until one of the threads takes it.
    let work = Mutex::new(Some(work));
    let take = || work.lock().take();
    let span = tracing::Span::current();
    let done = std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().name("lb-reload".into()).stack_size(RELOAD_STACK_SIZE);
        let thread = builder.spawn_scoped(scope, || {
            sys::shorten_time_slice();
            let _yielding = Yielding::begin();
            take().map(|work| span.in_scope(work))
        });
        thread.ok()?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    });
    match (done, take()) {
        (Some(done), _) => done,
        (None, Some(work)) => work(),
        // A thread that took the closure has either returned a result or panicked. A panic has already been
        // resumed above.
        (None, None) => unreachable!("one of the two threads runs the closure"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use nix::sys::resource::{UsageWho, getrusage};
    use nix::time::{ClockId, clock_gettime};
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;
    use std::time::Duration;

    #[test]
    fn yielding_work_returns_its_result() {
        let text = String::from("a");
        assert_eq!(run_yielding(|| text.len()), 1);
        let name = run_yielding(|| std::thread::current().name().map(str::to_owned));
        assert_eq!(name.as_deref(), Some("lb-reload"));
    }

    #[test]
    fn yielding_work_progresses_under_cpu_contention() {
        // Count how many calls of `work_unit` fit into 10 ms of CPU time.
        let begun = run_time();
        let mut pieces = 0;
        while run_time() < begun + Duration::from_millis(10) {
            work_unit();
            pieces += 1;
        }
        let stop = AtomicBool::new(false);
        let turns = std::thread::scope(|scope| {
            for _ in 0..8 * std::thread::available_parallelism().unwrap().get() {
                scope.spawn(|| {
                    while !stop.load(Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let turns = run_yielding(|| {
                let before = context_switches();
                for _ in 0..pieces {
                    work_unit();
                }
                context_switches() - before
            });
            stop.store(true, Relaxed);
            turns
        });
        // The thread does 10 ms of work in time slices of at least 0.1 ms, so expect up to 100 context switches. The
        // limit is higher because the kernel may preempt the thread more often.
        assert!(turns < 700, "{turns} turns");
    }

    /// Performs a few microseconds of work.
    fn work_unit() {
        std::hint::black_box((0..10_000_u64).fold(1, |sum, number| std::hint::black_box(sum ^ number)));
    }

    /// Returns the CPU time used by this thread.
    fn run_time() -> Duration {
        Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).unwrap())
    }

    /// Returns the number of involuntary context switches of this thread.
    fn context_switches() -> i64 {
        getrusage(UsageWho::RUSAGE_THREAD).unwrap().involuntary_context_switches()
    }
}
