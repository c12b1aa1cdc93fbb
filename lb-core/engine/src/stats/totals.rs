//! Statistics that are combined over the nodes of a cluster.
//!
//! Counters, rates and gauges of traffic are summed. Peaks and average times take the highest node's value. States,
//! settings and health checks stay those of the node that prints them.

use super::{COLUMNS, Column, Row, RowFilter, Value, rows};
use lb_proxy::model::plan::Plan;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

type Combine = fn(u64, u64) -> u64;

/// Returns how to combine two nodes' values of `column`, or `None` to keep the local value.
fn combination(column: &Column) -> Option<Combine> {
    const SHARED_STATE: [&str; 8] =
        ["agent_", "agg_", "check_", "chk", "downtime", "srid", "uweight", "weight"];
    // The tags are those of `show stat typed`. The first is the origin, where `M` is a metric. The second is the
    // nature: counter, gauge, rate, maximum or average.
    match column.tags.0 {
        // Two exceptions go by name, whatever the tags: state that all nodes share, and the age of the last session.
        _ if SHARED_STATE.iter().any(|prefix| column.name.starts_with(prefix)) => None,
        _ if column.name == "lastsess" => Some(u64::min),
        [b'M', b'C' | b'G' | b'R', _] => Some(u64::saturating_add),
        [b'M', b'M' | b'a', _] => Some(u64::max),
        _ => None,
    }
}

/// Returns the key that matches a row across nodes. Proxies and servers are identified by name, because their numeric
/// IDs depend on each node's configuration file. `row.id()` only distinguishes the listeners of one frontend.
fn key(row: &Row<'_>) -> String {
    match row {
        Row::Server(backend, server) => format!("{}/{}", backend.name, server.name),
        _ => format!("{} {}{}", row.proxy(), row.letter(), row.id()),
    }
}

/// One node's statistics, without the counts that are zero.
#[derive(Serialize, Deserialize)]
pub(crate) struct Counts {
    columns: Vec<String>,
    /// Pairs of an index into `columns` and a value.
    rows: HashMap<String, Vec<(u16, u64)>>,
}

impl Counts {
    pub(crate) fn read(plan: &Plan) -> Self {
        let columns: Vec<&Column> = COLUMNS.iter().filter(|column| combination(column).is_some()).collect();
        let read_row = |row: &Row<'_>| {
            let read_cell = |(index, column): (u16, &&Column)| match column.read(row) {
                Value::U32(number @ 1..) => Some((index, number.into())),
                Value::U64(number @ 1..) => Some((index, number)),
                // An age, which is -1 for "never".
                Value::S32(age @ 0..) => Some((index, age.unsigned_abs().into())),
                _ => None,
            };
            (key(row), (0..).zip(&columns).filter_map(read_cell).collect())
        };
        let rows = rows(plan, RowFilter::default()).iter().map(read_row).collect();
        Self { columns: columns.iter().map(|column| column.name.to_owned()).collect(), rows }
    }
}

/// For each of a node's columns, the index in [`COLUMNS`] and the way to combine it.
type Layout = Vec<Option<(usize, Combine)>>;

/// The other nodes' separate counts, from which [`Self::values`] computes the totals of a row.
#[derive(Default)]
pub struct Totals {
    nodes: Vec<(Counts, Layout)>,
    /// One message for each node that did not answer.
    pub missing: Vec<String>,
}

impl Totals {
    pub(crate) fn add(&mut self, counts: Counts) {
        let find = |name: &String| {
            let (index, column) = COLUMNS.iter().enumerate().find(|(_, column)| column.name == name)?;
            Some((index, combination(column)?))
        };
        let layout = counts.columns.iter().map(find).collect();
        self.nodes.push((counts, layout));
    }

    /// Returns the values of a local row, combined with the other nodes', in the order of [`COLUMNS`].
    pub fn values(&self, row: &Row<'_>) -> Vec<Value> {
        let mut values: Vec<Value> = COLUMNS.iter().map(|column| column.read(row)).collect();
        for (counts, layout) in &self.nodes {
            for (remote_index, number) in counts.rows.get(&key(row)).into_iter().flatten() {
                let Some(Some((local_index, combine))) = layout.get(usize::from(*remote_index)) else {
                    continue;
                };
                match &mut values[*local_index] {
                    Value::U32(local) => {
                        *local = combine((*local).into(), *number).try_into().unwrap_or(u32::MAX)
                    }
                    Value::U64(local) => *local = combine(*local, *number),
                    Value::S32(local) => {
                        let age = u64::try_from(*local).map_or(*number, |local| combine(local, *number));
                        *local = age.try_into().unwrap_or(i32::MAX);
                    }
                    _ => {}
                }
            }
        }
        values
    }
}
