//! Reloads one worker in place, and owns the privileged services that the worker uses.
//!
//! The worker may be unable to read files or bind ports. The supervisor therefore loads the configuration first,
//! records every input in a [`Snapshot`], and sends that with the new sockets to the worker, which compiles it again.
//! The supervisor lives in the process that forked the worker, so both always run the same version of lb.

use super::config_writer::ConfigWriter;
use super::helpers::{HelperThreads, VipReload};
use crate::channel::protocol::{Attempt, MasterSettings, Message};
use crate::channel::snapshot::{Recorder, Snapshot};
use crate::channel::{Control, LOAD_TIMEOUT, PushHandler};
use crate::load::reload::{PRIVILEGED_SCRIPT, Reloader, run_yielding};
use crate::load::{self, HostWorld, LoadKind, Loaded, ReloadError, limits, restricted};
use crate::sys::signals::Signals;
use haproxy_cfg_parser::Severity;
use haproxy_cfg_parser::model::Config;
use lb_engine::listen;
use lb_proxy::base::privileged::Broker;
use lb_wire::operation;
use std::ops::ControlFlow;

pub(crate) struct Supervisor {
    pub(crate) reloader: Reloader,
    /// Addresses that the worker currently listens on.
    pub(crate) addresses: Vec<String>,
    /// Service that accesses files on behalf of the worker.
    pub(crate) broker: Broker,
    /// Passes changed VIPs to the helpers.
    pub(crate) vip_helpers: VipReload,
    /// Threads that do privileged work for the worker, such as adding and removing VIPs.
    pub(crate) helpers: HelperThreads,
    /// Replaces the configuration file when a cluster node pushes a new one. Only set with `shared-config`.
    pub(crate) config_writer: Option<ConfigWriter>,
}

impl Supervisor {
    /// Reloads the worker in place, if that is equivalent to a fresh start: reads the files, binds any new addresses,
    /// and sends both to the worker. The error is text, because it may have to reach the master's process.
    pub(super) fn reload(
        &mut self,
        worker: &Control,
        kind: &LoadKind,
        hard: bool,
        signals: &mut Signals,
    ) -> Result<Attempt, String> {
        let failed = |error: std::io::Error| format!("Cannot pass the configuration to the worker: {error}.");
        let reloader = &self.reloader;
        // Loading is slow, so it runs on a thread that yields the CPU to traffic.
        let outcome = run_yielding(|| load_and_record(reloader, kind)).map_err(|error| error.to_string())?;
        let (mut loaded, snapshot) = match outcome {
            ControlFlow::Continue(recorded) => recorded,
            ControlFlow::Break(reason) => return Ok(Attempt::NeedsWorker(reason)),
        };

        reloader.messages.progress(Severity::Notice, "Reloading in place.");
        limits::apply(&loaded.limits, &loaded.config, &reloader.messages)
            .map_err(|error| error.to_string())?;
        let mut fds = vec![snapshot.into_file().map_err(failed)?];
        let (sockets, socket_files) =
            reloader.bind(&self.addresses, &loaded.plan).map_err(|error| error.to_string())?;
        fds.extend(sockets.into_fds());
        // The worker may access the files of both configurations until the reload has succeeded.
        let grants = lb_proxy::compile::grants(&loaded.plan);
        self.broker.extend(&grants).map_err(failed)?;

        // Keep only what a successful reload needs, and return the rest to the kernel before the worker needs as much.
        let addresses = listen::addresses(&loaded.plan);
        let mut settings = MasterSettings::new(&loaded);
        let local_state = std::mem::take(&mut loaded.local_state);
        let cluster_section = Config { cluster: loaded.config.cluster.clone(), ..Config::default() };
        run_yielding(|| load::free(loaded));

        let request = Message::Reload { hard, number: operation::reload_number() };
        let reply = worker.call(request, fds, LOAD_TIMEOUT, signals)?;
        match reply.message {
            // The worker has declined to reload in place.
            Message::Attempted { result, .. } => return result,
            // The worker has reloaded, and has preserved changes made through the runtime API.
            Message::Kept(runtime_changes) => reloader.messages.progress(Severity::Notice, &runtime_changes),
            // The worker has reloaded (`Done`). `call` returns `Failed` as an error.
            _ => {}
        }

        socket_files.commit();
        self.addresses = addresses;
        self.broker.restrict(grants);
        if self.reloader.adopt_vips(&cluster_section) {
            self.vip_helpers.apply(&cluster_section);
        }
        local_state.save(&self.reloader.messages);

        // The node keeps its running `cluster` section, even if the files differ.
        settings.terms = self.reloader.fixed.rejoin_settings().map(Box::new);
        if let Some(writer) = &mut self.config_writer {
            writer.loaded();
        }
        Ok(Attempt::Applied(settings))
    }

    /// Waits until the helpers have removed the VIPs. The cluster node must have stopped.
    pub(super) fn join_helpers(&mut self) {
        std::mem::take(&mut self.helpers).wait();
    }
}

/// Loads the configuration and records what it reads. Returns `Break` with the reason if it needs a new worker.
fn load_and_record(
    reloader: &Reloader,
    kind: &LoadKind,
) -> Result<ControlFlow<String, (Loaded, Snapshot)>, ReloadError> {
    let recorder = Recorder::new(HostWorld::new(&reloader.options).with_kind(kind).keeping_copies());
    let parsed = reloader.parse(&recorder, &reloader.messages)?;
    if let Some(reason) = reloader.reason_for_new_worker(&parsed.config)
        && parsed.is_valid()
    {
        check_refresh(kind, &reason)?;
        // The new worker repeats this check, but failing here saves starting it.
        reloader.fixed.check_new_worker(&parsed.config)?;
        return Ok(ControlFlow::Break(reason));
    }

    let loaded = reloader.compile(parsed, &recorder, &recorder, None, &reloader.messages)?;
    restricted::record_grants(&loaded.plan);
    load::program::check_identities(&loaded.config)?;
    if reloader.is_confined() && lb_lua::scripts_use_system(&loaded.plan) {
        check_refresh(kind, PRIVILEGED_SCRIPT)?;
        return Ok(ControlFlow::Break(PRIVILEGED_SCRIPT.to_owned()));
    }
    Ok(ControlFlow::Continue((loaded, recorder.finish())))
}

/// Refuses to start a new worker for a load that rereads only some files, if others have changed too. A master of an
/// earlier release would have the new worker read all files, and so apply unrelated edits.
fn check_refresh(kind: &LoadKind, reason: &str) -> Result<(), ReloadError> {
    if kind.hides_changes() {
        return Err(ReloadError::RefreshNeedsWorker { reason: reason.to_owned() });
    }
    Ok(())
}
