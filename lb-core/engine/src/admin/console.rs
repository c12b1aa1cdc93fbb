//! Gives scripts access to the statistics and to the changes that the runtime API makes.

use super::Context;
use crate::stats::{COLUMNS, FIELDS, Row, Source, Value};
use lb_proxy::change::{Applied, ApplyChange};
use lb_proxy::compile::Plan;
use lb_proxy::model::module::scripted::{Console, Fields, Subject};
use lb_proxy::model::server::Server;
use lb_proxy::model::written::Cause;
use lb_wire::change::Change;
use std::sync::{Arc, Weak};

/// The reference is weak because the configuration that holds the scripts belongs to the context.
pub(crate) struct ProcessConsole(pub(crate) Weak<Context>);

impl Console for ProcessConsole {
    fn apply(&self, generation: u64, change: &dyn std::any::Any, cause: Cause) -> Applied {
        let change: &Change = change.downcast_ref().ok_or("not a change")?;
        let context = self.0.upgrade().ok_or("The process is stopping.")?;
        context.active_plan.with(|plan| {
            if plan.generation != generation {
                return Err("A reload has replaced this script's configuration.".into());
            }
            change.apply(plan)?;
            if let Change::Tls(edit) = change
                && cause.is_shared()
            {
                context.authority.spread(&context.active_plan, plan, plan.store.copies(edit));
            }
            Ok(())
        })
    }

    fn info(&self) -> Fields {
        let Some(context) = self.0.upgrade() else { return Fields::new() };
        let source = Source { plan: &context.active_plan.plan(), process: &context.process };
        FIELDS.iter().filter_map(|field| to_field(field.name, (field.read)(&source))).collect()
    }

    fn plan(&self) -> Option<Arc<Plan>> {
        Some(self.0.upgrade()?.active_plan.plan())
    }

    fn end_sessions(&self, servers: &[Arc<Server>]) {
        // The threads receive the request even if nothing waits for their confirmation.
        if let Some(context) = self.0.upgrade() {
            drop(context.end_sessions(servers));
        }
    }
}

/// Reads one row of `show stat`.
pub(super) fn statistics(subject: Subject<'_>) -> Fields {
    let row = match subject {
        Subject::Frontend(frontend) => Row::Frontend(frontend),
        Subject::Listener(frontend, listener) => Row::Listener(frontend, Arc::clone(listener)),
        Subject::Backend(backend) => Row::Backend(Arc::clone(backend)),
        Subject::Server(backend, server) => Row::Server(Arc::clone(backend), Arc::clone(server)),
    };
    COLUMNS.iter().filter_map(|column| to_field(column.name, column.read(&row))).collect()
}

/// Converts a statistic to the form of [`Fields`], in which `Ok` holds a number and `Err` holds text.
fn to_field(name: &'static str, value: Value) -> Option<(&'static str, Result<i64, String>)> {
    let value = match value {
        Value::None => return None,
        Value::Str(text) => Err(text.into_owned()),
        number => Ok(number.text(false).parse().unwrap_or(i64::MAX)),
    };
    Some((name, value))
}
