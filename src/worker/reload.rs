//! Switches the running engine to a new configuration.

use super::cgroup::MemoryWatch;
use crate::channel::protocol::Attempt;
use crate::channel::snapshot::{Replay, Snapshot};
use crate::cli::message::Messages;
use crate::load::reload::{Reloader, run_yielding};
use crate::load::{HostWorld, LoadKind, Loaded, ReloadError, cluster, limits, restricted};
use haproxy_cfg_parser::model::{Cluster, Config};
use lb_cluster::status::Observer;
use lb_consensus::transport::Identity;
use lb_engine::engine::Engine;
use lb_engine::listen::{self, Sockets};
use lb_engine::stats;
use lb_proxy::base::problems::{Problem, RaisedSet, codes};
use lb_proxy::compile::Plan;
use lb_wire::process::Severity;
use lb_wire::timeline;
use std::collections::HashSet;
use std::net::IpAddr;
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Passes the VIPs of a configuration to the privileged helpers.
pub(crate) type VipListener = Box<dyn Fn(&Config)>;

/// The worker's state that a reload updates, besides the engine.
pub(super) struct WorkerReloader {
    /// The parsing and compiling steps, which the monitor uses too.
    pub(super) shared: Reloader,
    /// The figures of `show info`.
    pub(super) process: Arc<stats::Process>,
    /// The running node's cluster credentials.
    pub(super) identity: Option<Identity>,
    /// The handle to the running cluster node.
    pub(super) observer: Option<Observer>,
    /// Passes changed VIPs to the privileged helpers. `None` if a monitor process runs those helpers.
    pub(super) on_vip_change: Option<VipListener>,
    /// The problem that `lb status` shows from a failed reload until the next successful one.
    pub(super) failure: RaisedSet,
    /// `None` outside a cgroup that can limit memory.
    pub(super) memory_watch: Option<MemoryWatch>,
}

impl WorkerReloader {
    /// Reloads in single-process mode: reads the configuration files, binds new sockets and switches the
    /// running proxy (`engine`) to the new configuration.
    pub(super) fn reload_in_process(&mut self, engine: &Engine, kind: &LoadKind) -> Result<(), ReloadError> {
        let _reloading = self.memory_watch.as_ref().map(MemoryWatch::begin_reload);
        let reloader = &self.shared;
        let running = engine.plan();
        let loaded = run_yielding(|| {
            let world = &HostWorld::new(&reloader.options).with_kind(kind).keeping_copies();
            let parsed = reloader.parse(world, &reloader.messages)?;
            reloader.compile(parsed, world, world, Some(&running), &reloader.messages)
        })?;

        limits::apply(&loaded.limits, &loaded.config, &reloader.messages)?;
        let (sockets, socket_files) = reloader.bind(&listen::addresses(&running), &loaded.plan)?;
        engine.reload(Arc::clone(&loaded.plan), sockets, false)?;
        socket_files.commit();
        self.commit(engine, loaded);
        if let Some(text) = describe_changes(&engine.plan()) {
            self.shared.messages.progress(Severity::Notice, &text);
        }
        Ok(())
    }

    /// Performs the worker's side of a reload: compiles the new configuration and switches to it, reusing
    /// state from the running one. `file` contains the configuration files, as read by the monitor process.
    /// Returns `Break` if only a new worker can load them.
    pub(super) fn reload_in_worker(
        &mut self,
        engine: &Engine,
        file: OwnedFd,
        fds: Vec<OwnedFd>,
        hard: bool,
    ) -> Result<ControlFlow<Attempt>, ReloadError> {
        let _reloading = self.memory_watch.as_ref().map(MemoryWatch::begin_reload);
        let reloader = &self.shared;
        let running = engine.plan();
        let loaded = run_yielding(|| -> Result<Option<Loaded>, ReloadError> {
            let snapshot = Snapshot::from_file(file)?;
            let replay = Replay::new(snapshot, HostWorld::new(&reloader.options));
            // The monitor has already printed the diagnostics.
            let silent = Messages::silent();
            let (loaded, logs) = silent.record(|| -> Result<Loaded, ReloadError> {
                let parsed = reloader.parse(&replay, &silent)?;
                let loaded = reloader.compile(parsed, &replay, &replay, Some(&running), &silent)?;
                limits::apply(&loaded.limits, &loaded.config, &silent)?;
                Ok(loaded)
            });
            match loaded {
                Ok(loaded) => Ok(Some(loaded)),
                // The monitor has compiled the same files, so the failure is due to this process's lack of privileges.
                Err(_) if reloader.is_confined() => Ok(None),
                Err(error) => Err(ReloadError::InWorker { logs: logs.text, cause: Box::new(error) }),
            }
        })?;

        let Some(loaded) = loaded else {
            let reason = "the configuration needs privileges while it loads".to_owned();
            return Ok(ControlFlow::Break(Attempt::NeedsWorker(reason)));
        };
        let sockets = Sockets::received(&listen::addresses(&running), &loaded.plan, fds)?;
        engine.reload(Arc::clone(&loaded.plan), sockets, hard)?;
        self.commit(engine, loaded);
        Ok(ControlFlow::Continue(()))
    }

    /// Shows in the status and the timeline that an operator's reload has failed with `error`, which may be empty.
    pub(super) fn record_failure(&mut self, error: &str) {
        let mut text = "The reload has failed, so lb runs its previous configuration.".to_owned();
        // Earlier lines may quote the configuration, which not every reader of the status may see.
        if let Some(summary) = error.lines().next_back() {
            text += &format!(" Its last message was: {summary}");
        }
        timeline::record(timeline::Kind::Reload, Severity::Alert, &text);
        self.failure.replace([Problem::warning(codes::RELOAD_FAILED, "", text)]);
    }

    /// Applies the parts of the now running configuration that are outside the plan.
    fn commit(&mut self, engine: &Engine, loaded: Loaded) {
        // A refresh rereads only some data files, so its success does not show that a full reload would succeed.
        if !loaded.config.is_refresh {
            self.failure.replace([]);
        }
        let reloader = &mut self.shared;
        engine.resume();
        if !reloader.has_monitor {
            restricted::record_grants(&loaded.plan);
            loaded.local_state.save(&reloader.messages);
        }
        if let (Some(identity), Some(renewed)) = (&self.identity, &loaded.renewed_credentials) {
            identity.renew(renewed);
        }

        if reloader.fixed.changes_only_vips(&loaded.config) {
            let vips = |cluster: &Option<Cluster>| -> HashSet<IpAddr> {
                let Some(cluster) = cluster else { return HashSet::new() };
                cluster.addresses.iter().map(|vip| vip.ip).collect()
            };
            let removed = &vips(&reloader.fixed.cluster) - &vips(&loaded.config.cluster);
            engine.end_sessions_to(removed);
        }
        if reloader.adopt_vips(&loaded.config) {
            if let Some(apply) = &self.on_vip_change {
                apply(&loaded.config);
            }
            if let Some(node) = &self.observer {
                let (vips, _) = cluster::first_group_vips(&loaded.config);
                node.set_vips(vips);
            }
        }
        if let (Some(node), Some(section)) = (&self.observer, &loaded.config.cluster) {
            node.set_preferences(section);
        }

        let options = &reloader.options;
        reloader.messages.set_quiet(loaded.config.global.quiet && !options.verbose && !options.debug);
        let fd_limit = limits::current().map_or(0, |limit| limit.soft);
        self.process.files.store(u32::try_from(fd_limit).unwrap_or(u32::MAX), Ordering::Relaxed);
        self.process.hard_maxconn.store(loaded.plan.maxconn, Ordering::Relaxed);
    }
}

/// Returns a message that lists the runtime API's changes that loading `plan` has discarded or kept, if there are any.
pub(super) fn describe_changes(plan: &Plan) -> Option<String> {
    let mut sentences = Vec::new();
    let discarded = plan.inheritance().discarded_lists.join(", ");
    if !discarded.is_empty() {
        sentences.push(format!("Discarded runtime changes to {discarded}."));
    }

    let removed = plan.removed_servers().join(", ");
    if !removed.is_empty() {
        sentences
            .push(format!("Removed the added servers that the new configuration does not allow: {removed}."));
    }

    let kept = plan.runtime_changes();
    if !kept.is_empty() {
        sentences.push(format!("Runtime changes still override the file for {}.", kept.join("; ")));
    }
    if sentences.is_empty() { None } else { Some(sentences.join(" ")) }
}
