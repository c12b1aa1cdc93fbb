//! Converts columns of `show stat` to samples.

use super::family::as_number;
use super::lines::Lines;
use super::metric::{self, Form, Metric, Missing};
use crate::stats::column::{self, Column};
use crate::stats::{Row, Value};
use lb_proxy::model::proxy::{Frontend, Listener};
use lb_proxy::model::server::{Operational, Server, admin};
use lb_wire::change::FrontendState;
use std::sync::Arc;

/// A metric together with the columns that it is read from.
pub(super) struct ColumnReader {
    metric: &'static Metric,
    /// One column per status class for [`Form::Codes`], and otherwise a single one.
    columns: Vec<Option<&'static Column>>,
}

impl ColumnReader {
    pub(super) fn new(metric: &'static Metric) -> Self {
        let columns = match metric.form {
            Form::Codes => metric::CODES.iter().map(|(_, name)| column::named(name)).collect(),
            Form::AggregatedCheckStatus => vec![column::named("check_status")],
            _ => vec![column::named(metric.column)],
        };
        Self { metric, columns }
    }

    fn read(&self, index: usize, row: &Row<'_>) -> Value {
        self.columns.get(index).copied().flatten().map_or(Value::None, |column| column.read(row))
    }

    /// Writes the metric's samples for `row`.
    pub(super) fn write(&self, row: &Row<'_>, lines: &mut Lines<'_>) {
        match (self.metric.form, row) {
            (Form::Plain | Form::Millis, _) => {
                let scale = if self.metric.form == Form::Millis { 1000.0 } else { 1.0 };
                let value = match (as_number(&self.read(0, row)), self.metric.missing) {
                    (Some(value), _) => value / scale,
                    (None, Missing::Nan) => f64::NAN,
                    (None, Missing::Checked) if is_checked(row) => 0.0,
                    (None, Missing::Skip | Missing::Checked) => return,
                    (None, Missing::Zero) => 0.0,
                };
                lines.write("", None, value);
            }
            (Form::Codes, _) => {
                for (index, (code, _)) in metric::CODES.iter().enumerate() {
                    lines.write("", Some(("code", code)), as_number(&self.read(index, row)).unwrap_or(0.0));
                }
            }
            (Form::Status, Row::Server(_, server)) => {
                write_current(metric::SERVER_STATES, server_state(server), lines);
            }
            (Form::Status, Row::Listener(frontend, listener)) => {
                write_current(metric::LISTENER_STATES, listener_state(frontend, listener), lines);
            }
            (Form::Status, _) => {
                let state = if self.read(0, row).text(false) == "DOWN" { "DOWN" } else { "UP" };
                write_current(metric::PROXY_STATES, state, lines);
            }
            (Form::CheckStatus, _) => {
                if let Some(state) = check_state(&self.read(0, row)) {
                    write_current(metric::CHECK_STATES, state, lines);
                }
            }
            (Form::AggregatedStatus, Row::Backend(backend)) => {
                let servers = backend.servers.load();
                let count = |state| servers.iter().filter(|server| server_state(server) == state).count();
                lines.write_states(metric::SERVER_STATES, |state| count(state) as f64);
            }
            (Form::AggregatedCheckStatus, Row::Backend(backend)) => {
                let read = |server| self.read(0, &Row::Server(Arc::clone(backend), Arc::clone(server)));
                let servers = backend.servers.load();
                let values: Vec<Value> = servers.iter().map(read).collect();
                let count = |state| values.iter().filter(|value| check_state(value) == Some(state)).count();
                lines.write_states(metric::CHECK_STATES, |state| count(state) as f64);
            }
            (Form::AggregatedStatus | Form::AggregatedCheckStatus, _) => {}
        }
    }
}

/// Writes the sample of a protocol's column, if `row` has that column. The label `mod` is the prefix of its name.
pub(super) fn write_extra(column: &Column, row: &Row<'_>, lines: &mut Lines<'_>) {
    if let Some(value) = as_number(&column.read(row)) {
        let protocol = column.name.split('_').next().unwrap_or_default();
        lines.write("", Some(("mod", protocol)), value);
    }
}

/// Writes 1 for the `current` state and 0 for the others.
fn write_current(states: &[&'static str], current: &str, lines: &mut Lines<'_>) {
    lines.write_states(states, |state| if state == current { 1.0 } else { 0.0 });
}

/// Returns the value of `check_status` without the mark of a check in progress.
fn check_state(value: &Value) -> Option<&str> {
    match value {
        Value::Str(text) => Some(text.trim_start_matches("* ")),
        _ => None,
    }
}

fn is_checked(row: &Row<'_>) -> bool {
    matches!(row, Row::Server(_, server) if server.check.as_ref().is_some_and(|check| check.is_active()))
}

fn listener_state(frontend: &Frontend, listener: &Listener) -> &'static str {
    match frontend.gate.get() {
        FrontendState::Paused | FrontendState::Shut => "WAITING",
        FrontendState::Open if listener.connections.is_full() => "FULL",
        FrontendState::Open => "OPEN",
    }
}

fn server_state(server: &Server) -> &'static str {
    let bits = server.admin_state();
    if bits & admin::MAINT != 0 {
        return "MAINT";
    }
    if server.is_ejected() {
        return "DOWN";
    }
    match server.state() {
        Operational::Stopped => "DOWN",
        Operational::Stopping => "NOLB",
        Operational::Starting | Operational::Running if bits & admin::DRAIN != 0 => "DRAIN",
        Operational::Starting | Operational::Running => "UP",
    }
}
