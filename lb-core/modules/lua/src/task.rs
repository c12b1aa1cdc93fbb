//! Runs the tasks of scripts on the control thread.
//!
//! A configuration's tasks start when it becomes active. They stop when its last request has ended, so that a request
//! that outlives a reload can still wait for them.

use crate::run::{Call, Inputs, Run};
use crate::shared::{QueuedTask, Shared};
use crate::status::{self, Results};
use crate::vm::{Scripts, Vm};
use lb_proxy::change::{Applied, ApplyChange};
use lb_proxy::model::log::LEVEL_ERR;
use lb_proxy::model::module::{Host, Task, TaskSpec};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::written::Cause;
use lb_wire::task::{boxed_local, spawn_local};
use lb_wire::thread::Label;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::JoinSet;

pub(crate) const TASK: TaskSpec = TaskSpec {
    is_needed: |plan| plan.modules.get::<Scripts>().is_some(),
    start: |host| Box::new(Activator { host, active: None }),
};

/// Applies the changes that the scripts have requested while loading, so that no request runs without them.
pub(crate) fn prepare(plan: &Plan) {
    let Some(scripts) = plan.modules.get::<Scripts>() else { return };
    // If the reload has kept the interpreters, switch them to the objects of the new configuration.
    if let Some(rebinding) = &scripts.rebinding {
        rebinding.apply(&scripts, plan.generation);
    }
    let changes = std::mem::take(&mut scripts.shared.control.lock().changes);
    for change in &changes {
        log_failure(&scripts.shared, change.apply(plan));
    }
}

fn log_failure(shared: &Shared, result: Applied) {
    if let Err(reason) = result {
        shared.log(LEVEL_ERR, format!("Lua init: {reason}").as_bytes(), None);
    }
}

/// Starts the scripts' tasks and events whenever a configuration with new interpreters becomes active.
struct Activator {
    host: Rc<dyn Host>,
    active: Option<Arc<Shared>>,
}

impl Task for Activator {
    fn update(&mut self, plan: &Plan) {
        let scripts = plan.modules.get::<Scripts>();
        let is_current = |active: &Arc<Shared>| {
            scripts.as_ref().is_some_and(|scripts| Arc::ptr_eq(&scripts.shared, active))
        };
        if let Some(replaced) = self.active.take_if(|active| !is_current(active)) {
            replaced.is_replaced.store(true, Relaxed);
            replaced.control.lock().ended_task = None;
        }
        let Some(scripts) = scripts else { return };
        // Interpreters that the reload has kept are already active.
        if self.active.is_some() {
            return;
        }

        let shared = &scripts.shared;
        let console = self.host.console();
        self.active = Some(Arc::clone(shared));
        for vm in &scripts.vms {
            vm.environment.events.activate();
        }

        let mut control = shared.control.lock();
        control.generation = control.generation.max(plan.generation);
        control.console = Some(Arc::clone(&console));
        let messages = std::mem::take(&mut control.messages);
        let changes = std::mem::take(&mut control.changes);
        drop(control);

        // Perform the work that the scripts have queued until now.
        if shared.settings.uses_loggers
            && let Some(logger) = &shared.bindings.load().logger
        {
            for (level, text) in &messages {
                logger.send(*level, text.as_bytes());
            }
        }
        for change in &changes {
            log_failure(shared, console.apply(plan.generation, change, Cause::Task));
        }
        spawn_local(run_tasks(Arc::clone(shared), scripts.vms.clone()));
    }

    /// Keeps the tasks running during a soft stop.
    fn has_output(&self) -> bool {
        self.active.is_some()
    }
}

async fn run_tasks(shared: Arc<Shared>, vms: Vec<Arc<Vm>>) {
    let mut running = JoinSet::new();
    let results = Rc::new(Results::of_tasks());
    while !shared.is_dropped.load(Relaxed) {
        let queued = std::mem::take(&mut shared.control.lock().tasks);
        let startup_tasks = std::mem::take(&mut shared.control.lock().startup_tasks);
        for (index, task) in queued.into_iter().enumerate() {
            if let Some(vm) = vms.get(task.interpreter) {
                let task = run_task(Arc::clone(vm), task, index < startup_tasks, Rc::clone(&results));
                running.spawn_local(boxed_local(task));
            }
        }
        tokio::select! {
            () = shared.wake_tasks.notified() => {}
            Some(_) = running.join_next() => {
                shared.task_count.fetch_sub(1, Relaxed);
            }
        }
    }
}

async fn run_task(vm: Arc<Vm>, task: QueuedTask, is_startup_task: bool, results: Rc<Results>) {
    let shared = &vm.environment.shared;
    let result = match Run::new(
        &vm,
        task.function,
        Vec::new(),
        Call::background(task.cause, shared.settings.task_timeout),
        Label::new("a Lua task"),
    ) {
        Ok(mut run) => poll_fn(|cx| run.poll(Some(cx.waker()), Inputs::default())).await.map(drop),
        Err(reason) => Err(reason),
    };
    let Err(reason) = result else {
        results.record_success();
        return;
    };

    shared.log(LEVEL_ERR, format!("Lua task: {reason}.").as_bytes(), None);
    // The tasks of a replaced configuration fail when they try to change the new one.
    if shared.is_replaced.load(Relaxed) {
        return;
    }
    if is_startup_task {
        // Nothing starts this task again, so one failure is a lasting fault.
        shared.control.lock().ended_task = Some(status::ended_task(&reason).raise());
    } else {
        results.record_failure(&reason);
    }
}
