//! Fetches that read stick table entries, by sticky counter (`sc_*`) or by source address (`src_*`)
//! (HAProxy manual 7.3.3).

use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::base::table::{Data, Entry, Event, Key, Table, key_sample, of_sample};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::recorder::Counter;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, with};
use haproxy_cfg_parser::model::Place;
use std::sync::Arc;

/// The reason why a counter is unknown. Reading it as 0 would exempt the client from its limits.
const TABLE_FULL: &str = "the stick table is full, and cannot count this client";

/// Operation that a fetch or converter performs on a stick table entry.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EntryOp {
    /// Reads a value stored in the stick table entry.
    Read(Data),
    /// Reads a byte counter of the stick table entry, in units of 1,024 bytes.
    Kilobytes(Data),
    /// Increments a counter and the matching rate, such as `gpc0` and `gpc0_rate`. Yields the new count.
    Increment(Data, Data),
    /// Resets a counter and yields its previous value.
    Clear(Data),
    /// Increments the entry's connection count (`conn_cnt`) and yields the new value.
    Connect,
    /// Reads how many connections and requests currently track the entry with `track-sc`.
    Trackers,
}

impl EntryOp {
    /// Returns whether the operation creates a missing entry.
    fn creates(self) -> bool {
        matches!(self, Self::Increment(..) | Self::Clear(_) | Self::Connect)
    }

    /// Reports the counter that the operation reads to the exchange's recorder, which is present while a request is
    /// traced or explained.
    #[inline]
    fn record(self, table: &Arc<Table>, key: Option<&Key>, index: u32, exchange: &Exchange) {
        let Some(recorder) = &exchange.recorder else { return };
        let data = match self {
            Self::Increment(count, rate) if table.layout.cell(count, index).is_none() => rate,
            Self::Read(data) | Self::Kilobytes(data) | Self::Increment(data, _) | Self::Clear(data) => data,
            Self::Connect => Data::ConnCnt,
            Self::Trackers => return,
        };
        let unit = if matches!(self, Self::Kilobytes(_)) { 1024 } else { 1 };
        recorder.lock().counter =
            Some(Counter { table: Arc::clone(table), key: key.cloned(), data, index, unit });
    }

    /// Applies the operation to the entry of `key`. A missing or unknown key gives 0, unless it is unknown because the
    /// table is full. That fails the request, with `place` as the cause.
    #[inline]
    pub(crate) fn apply_to_key(
        self,
        table: &Arc<Table>,
        key: Option<&Key>,
        index: u32,
        place: &Place,
        exchange: &Exchange,
    ) -> Option<i64> {
        self.record(table, key, index, exchange);
        let Some(key) = key else { return Some(0) };
        let entry = if self.creates() { table.enter(key) } else { table.find(key) };
        if entry.is_none()
            && (matches!(self, Self::Increment(..) | Self::Connect)
                || exchange.any_tracked(|tracked| tracked.is_key_refused(table, key)))
        {
            exchange.record_failure(Some(place), TABLE_FULL);
            return None;
        }
        self.apply(table, entry.as_ref(), index, exchange)
    }

    /// Applies the operation to a stick table entry. For an array such as `gpc`, `index` selects the element.
    /// Returns 0 if there is no entry, and `None` if the table does not store the data type.
    fn apply(
        self,
        table: &Table,
        entry: Option<&Arc<Entry>>,
        index: u32,
        exchange: &Exchange,
    ) -> Option<i64> {
        let value = match (self, entry) {
            (_, None) => 0,
            // `server_id` is a signed 32-bit value.
            (Self::Read(Data::ServerId), Some(entry)) => {
                return Some(i64::from(table.read(entry, Data::ServerId, index)? as i32));
            }
            // A session that has failed over is still counted by its previous node, so a sum would count it twice.
            (Self::Read(Data::ConnCur), Some(entry)) if exchange.session.is_resumed => {
                table.read_own(entry, Data::ConnCur)?
            }
            (Self::Read(data), Some(entry)) => table.read(entry, data, index)?,
            (Self::Kilobytes(data), Some(entry)) => table.read(entry, data, index)? >> 10,
            (Self::Trackers, Some(entry)) => entry.trackers().into(),
            (Self::Increment(count, rate), Some(entry)) => {
                let rate = table.add(entry, rate, index, 1);
                table.touch(entry);
                table.add(entry, count, index, 1).or(rate)?
            }
            (Self::Clear(data), Some(entry)) => {
                let previous = table.set(entry, data, index, 0);
                table.touch(entry);
                previous?
            }
            (Self::Connect, Some(entry)) => {
                table.count_one(entry, Event::Connection);
                table.read(entry, Data::ConnCnt, 0)?
            }
        };
        Some(i64::try_from(value).unwrap_or(i64::MAX))
    }
}

/// Defines the fetches `sc_NAME`, `sc0_NAME` to `sc2_NAME`, and `src_NAME`.
macro_rules! rows {
    ($($name:literal $op:expr),+ $(,)?) => {
        &[$(
            fetch(concat!("sc_", $name), Type::Int, Nothing, |args, context| compile_sc(args, context, 0, $op)),
            fetch(concat!("sc0_", $name), Type::Int, Nothing, |args, context| compile_sc_n(args, context, 0, $op)),
            fetch(concat!("sc1_", $name), Type::Int, Nothing, |args, context| compile_sc_n(args, context, 1, $op)),
            fetch(concat!("sc2_", $name), Type::Int, Nothing, |args, context| compile_sc_n(args, context, 2, $op)),
            fetch(concat!("src_", $name), Type::Int, Nothing, |args, context| compile_src(args, context, false, $op)),
        )+]
    };
}

/// Defines the array fetches `sc_NAME` and `src_NAME`, whose first argument is the element index.
macro_rules! arrays {
    ($($name:literal $op:expr),+ $(,)?) => {
        &[$(
            fetch(concat!("sc_", $name), Type::Int, Nothing, |args, context| compile_sc(args, context, 1, $op)),
            fetch(concat!("src_", $name), Type::Int, Nothing, |args, context| compile_src(args, context, true, $op)),
        )+]
    };
}

pub(super) const ROWS: &[FetchSpec] = rows![
    "bytes_in_rate" EntryOp::Read(Data::BytesInRate),
    "bytes_out_rate" EntryOp::Read(Data::BytesOutRate),
    "clr_gpc0" EntryOp::Clear(Data::Gpc0),
    "clr_gpc1" EntryOp::Clear(Data::Gpc1),
    "conn_cnt" EntryOp::Read(Data::ConnCnt),
    "conn_cur" EntryOp::Read(Data::ConnCur),
    "conn_rate" EntryOp::Read(Data::ConnRate),
    "glitch_cnt" EntryOp::Read(Data::GlitchCnt),
    "glitch_rate" EntryOp::Read(Data::GlitchRate),
    "get_gpc0" EntryOp::Read(Data::Gpc0),
    "get_gpc1" EntryOp::Read(Data::Gpc1),
    "get_gpt0" EntryOp::Read(Data::Gpt0),
    "gpc0_rate" EntryOp::Read(Data::Gpc0Rate),
    "gpc1_rate" EntryOp::Read(Data::Gpc1Rate),
    "http_err_cnt" EntryOp::Read(Data::HttpErrCnt),
    "http_err_rate" EntryOp::Read(Data::HttpErrRate),
    "http_fail_cnt" EntryOp::Read(Data::HttpFailCnt),
    "http_fail_rate" EntryOp::Read(Data::HttpFailRate),
    "http_req_cnt" EntryOp::Read(Data::HttpReqCnt),
    "http_req_rate" EntryOp::Read(Data::HttpReqRate),
    "inc_gpc0" EntryOp::Increment(Data::Gpc0, Data::Gpc0Rate),
    "inc_gpc1" EntryOp::Increment(Data::Gpc1, Data::Gpc1Rate),
    "kbytes_in" EntryOp::Kilobytes(Data::BytesInCnt),
    "kbytes_out" EntryOp::Kilobytes(Data::BytesOutCnt),
    "sess_cnt" EntryOp::Read(Data::SessCnt),
    "sess_rate" EntryOp::Read(Data::SessRate),
];

pub(super) const ARRAYS: &[FetchSpec] = arrays![
    "clr_gpc" EntryOp::Clear(Data::Gpc),
    "get_gpc" EntryOp::Read(Data::Gpc),
    "get_gpt" EntryOp::Read(Data::Gpt),
    "gpc_rate" EntryOp::Read(Data::GpcRate),
    "inc_gpc" EntryOp::Increment(Data::Gpc, Data::GpcRate),
];

pub(super) const OTHERS: &[FetchSpec] = &[
    // HAProxy has `sc1_clr_gpc` but no `sc0_` or `sc2_` equivalent.
    fetch("sc1_clr_gpc", Type::Int, Nothing, |args, context| {
        compile_tracked(args, context, 1, element(args)?, 1, EntryOp::Clear(Data::Gpc))
    }),
    fetch("sc_key", Type::Any, Nothing, |args, _| compile_key(number(args, 0)?)),
    fetch("sc0_key", Type::Any, Nothing, |_, _| compile_key(0)),
    fetch("sc1_key", Type::Any, Nothing, |_, _| compile_key(1)),
    fetch("sc2_key", Type::Any, Nothing, |_, _| compile_key(2)),
    fetch("sc_tracked", Type::Bool, Nothing, |args, context| {
        compile_is_tracked(args, context, number(args, 0)?, 1)
    }),
    fetch("sc0_tracked", Type::Bool, Nothing, |args, context| compile_is_tracked(args, context, 0, 0)),
    fetch("sc1_tracked", Type::Bool, Nothing, |args, context| compile_is_tracked(args, context, 1, 0)),
    fetch("sc2_tracked", Type::Bool, Nothing, |args, context| compile_is_tracked(args, context, 2, 0)),
    fetch("sc_trackers", Type::Int, Nothing, |args, context| compile_sc(args, context, 0, EntryOp::Trackers)),
    fetch("sc0_trackers", Type::Int, Nothing, |args, context| {
        compile_sc_n(args, context, 0, EntryOp::Trackers)
    }),
    fetch("sc1_trackers", Type::Int, Nothing, |args, context| {
        compile_sc_n(args, context, 1, EntryOp::Trackers)
    }),
    fetch("sc2_trackers", Type::Int, Nothing, |args, context| {
        compile_sc_n(args, context, 2, EntryOp::Trackers)
    }),
    fetch("table_cnt", Type::Int, Nothing, |args, context| {
        table_statistic(args, context, |table| i64::try_from(table.used()).unwrap_or(i64::MAX))
    }),
    fetch("table_avl", Type::Int, Nothing, |args, context| {
        table_statistic(args, context, |table| {
            let used = u64::try_from(table.used()).unwrap_or(u64::MAX);
            i64::try_from(table.spec.size.saturating_sub(used)).unwrap_or(i64::MAX)
        })
    }),
    fetch("src_updt_conn_cnt", Type::Int, Nothing, |args, context| {
        compile_src(args, context, false, EntryOp::Connect)
    }),
];

/// Parses a non-negative integer argument.
fn number(args: &Args<'_>, index: usize) -> Result<usize, String> {
    let number = args.int(index)?.ok_or_else(|| format!("missing argument {}", index + 1))?;
    usize::try_from(number).map_err(|_| format!("'{number}' is not a valid counter number"))
}

/// Parses the array index in the first argument.
pub(crate) fn element(args: &Args<'_>) -> Result<u32, String> {
    let index = number(args, 0)?;
    // Saturate instead of failing: an index above `u32::MAX` is out of range for every stick table array
    // anyway.
    Ok(u32::try_from(index).unwrap_or(u32::MAX))
}

/// Returns the table named by an optional argument.
pub(crate) fn table(
    args: &Args<'_>,
    index: usize,
    context: &Context<'_>,
) -> Result<Option<Arc<Table>>, String> {
    match args.text(index)?.filter(|name| !name.is_empty()) {
        None => Ok(None),
        Some(name) => context
            .tables
            .get(name)
            .map(Some)
            .ok_or_else(|| format!("unable to find table '{name}' referenced in arg {}", index + 1)),
    }
}

/// Compiles a fetch that takes the sticky counter number as an argument. `position` is that argument's position: 0
/// in `sc_conn_cnt(counter)`, and 1 in array fetches such as `sc_get_gpc(index,counter)`.
fn compile_sc(args: &Args<'_>, context: &mut Context<'_>, position: usize, op: EntryOp) -> Built {
    let index = if position == 0 { 0 } else { element(args)? };
    compile_tracked(args, context, number(args, position)?, index, position + 1, op)
}

/// Compiles a sample fetch of the form `scN_NAME([table])`, where N is `number`.
fn compile_sc_n(args: &Args<'_>, context: &mut Context<'_>, number: usize, op: EntryOp) -> Built {
    compile_tracked(args, context, number, 0, 0, op)
}

/// Compiles a fetch that uses the stick table entry tracked by sticky counter `number`. For an array such as
/// `gpc`, `index` selects the element.
///
/// `table_position` is the position of the optional table argument. If a table is given, the tracked key is looked up
/// in that table instead.
fn compile_tracked(
    args: &Args<'_>,
    context: &mut Context<'_>,
    number: usize,
    index: u32,
    table_position: usize,
    op: EntryOp,
) -> Built {
    let table = table(args, table_position, context)?;
    with((table, number, index, op, context.here.clone()), |(table, number, index, op, place), exchange| {
        let Some(tracker) = exchange.tracker(*number) else {
            if exchange.any_tracked(|tracked| tracked.is_refused(*number)) {
                exchange.record_failure(Some(place), TABLE_FULL);
            }
            return None;
        };
        let value = match table {
            Some(table) if !Arc::ptr_eq(table, &tracker.table) => {
                if !same_key_type(table, &tracker.table) {
                    return None;
                }
                let entry = table.find(&tracker.entry.key);
                op.record(table, Some(&tracker.entry.key), *index, exchange);
                op.apply(table, entry.as_ref(), *index, exchange)
            }
            _ => {
                op.record(&tracker.table, Some(&tracker.entry.key), *index, exchange);
                op.apply(&tracker.table, Some(&tracker.entry), *index, exchange)
            }
        };
        value.map(Sample::Int)
    })
}

/// Returns whether two tables have the same key type and length.
fn same_key_type(one: &Table, other: &Table) -> bool {
    one.spec.key == other.spec.key && one.spec.length == other.spec.length
}

/// Compiles a `src_*` fetch, which looks up the client's source address in a stick table.
fn compile_src(args: &Args<'_>, context: &mut Context<'_>, is_array: bool, op: EntryOp) -> Built {
    let (index, table_position) = if is_array { (element(args)?, 1) } else { (0, 0) };
    let named = table(args, table_position, context)?;
    let section_table = context.proxy.and_then(|proxy| context.tables.get(&proxy.name));
    let table = named.or(section_table).ok_or("no table is named and this section has no 'stick-table'")?;
    with((table, index, op, context.here.clone()), |(table, index, op, place), exchange: &Exchange| {
        let key = of_sample(&table.spec, Sample::Ip(exchange.src()?.ip()));
        op.apply_to_key(table, key.as_ref(), *index, place, exchange).map(Sample::Int)
    })
}

/// Compiles a sample fetch that returns a statistic of a whole stick table. The table is the one named in
/// the first argument, or by default that of the current proxy.
fn table_statistic(args: &Args<'_>, context: &mut Context<'_>, statistic: fn(&Table) -> i64) -> Built {
    let section_table = context.proxy.and_then(|proxy| context.tables.get(&proxy.name));
    let table = table(args, 0, context)?
        .or(section_table)
        .ok_or("no table is named and this section has no 'stick-table'")?;
    with((table, statistic), |(table, statistic), _| Some(Sample::Int(statistic(table))))
}

fn compile_key(number: usize) -> Built {
    with(number, |number, exchange| {
        let tracker = exchange.tracker(*number)?;
        Some(key_sample(tracker.table.spec.key, &tracker.entry.key))
    })
}

fn compile_is_tracked(
    args: &Args<'_>,
    context: &mut Context<'_>,
    number: usize,
    table_position: usize,
) -> Built {
    let table = table(args, table_position, context)?;
    with((table, number), |(table, number), exchange| {
        let is_tracked = exchange.tracker(*number).is_some_and(|tracker| match table {
            Some(table) => same_key_type(table, &tracker.table) && table.find(&tracker.entry.key).is_some(),
            None => true,
        });
        Some(Sample::Bool(is_tracked))
    })
}
