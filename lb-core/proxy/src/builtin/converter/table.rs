//! Converters that look up their input in a stick table, such as `in_table` and
//! `table_http_req_rate` (HAProxy manual 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::base::table::{Data, Entry, Table, of_sample};
use crate::builtin::fetch::counter::{EntryOp, element, table};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::converter::{Built, ConverterSpec, Output, with};
use crate::model::sample::fetch::Args;
use std::sync::Arc;

/// Defines converters of the form `table_NAME(table)`.
macro_rules! rows {
    ($($name:literal $operation:expr),+ $(,)?) => {
        &[$(row(concat!("table_", $name), Type::Int, |args, context| counter_converter(args, context, false, $operation)),)+]
    };
}

/// Defines converters of the form `table_NAME(element,table)`.
macro_rules! arrays {
    ($($name:literal $operation:expr),+ $(,)?) => {
        &[$(row(concat!("table_", $name), Type::Int, |args, context| counter_converter(args, context, true, $operation)),)+]
    };
}

pub(super) const ROWS: &[ConverterSpec] = rows![
    "bytes_in_rate" EntryOp::Read(Data::BytesInRate),
    "bytes_out_rate" EntryOp::Read(Data::BytesOutRate),
    "clr_gpc0" EntryOp::Clear(Data::Gpc0),
    "clr_gpc1" EntryOp::Clear(Data::Gpc1),
    "conn_cnt" EntryOp::Read(Data::ConnCnt),
    "conn_cur" EntryOp::Read(Data::ConnCur),
    "conn_rate" EntryOp::Read(Data::ConnRate),
    "glitch_cnt" EntryOp::Read(Data::GlitchCnt),
    "glitch_rate" EntryOp::Read(Data::GlitchRate),
    "gpc0" EntryOp::Read(Data::Gpc0),
    "gpc0_rate" EntryOp::Read(Data::Gpc0Rate),
    "gpc1" EntryOp::Read(Data::Gpc1),
    "gpc1_rate" EntryOp::Read(Data::Gpc1Rate),
    "gpt0" EntryOp::Read(Data::Gpt0),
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
    "server_id" EntryOp::Read(Data::ServerId),
    "sess_cnt" EntryOp::Read(Data::SessCnt),
    "sess_rate" EntryOp::Read(Data::SessRate),
    "trackers" EntryOp::Trackers,
];

pub(super) const ARRAYS: &[ConverterSpec] = arrays![
    "clr_gpc" EntryOp::Clear(Data::Gpc),
    "gpc" EntryOp::Read(Data::Gpc),
    "gpc_rate" EntryOp::Read(Data::GpcRate),
    "gpt" EntryOp::Read(Data::Gpt),
    "inc_gpc" EntryOp::Increment(Data::Gpc, Data::GpcRate),
];

pub(super) const OTHERS: &[ConverterSpec] = &[
    row("in_table", Type::Bool, |args, context| {
        with(table_argument(args, 0, context)?, |table, input, exchange| {
            Some(Sample::Bool(find(table, input, exchange).is_some()))
        })
    }),
    row("table_expire", Type::Int, |args, context| time(args, context, |table, entry| table.left(entry))),
    row("table_idle", Type::Int, |args, context| {
        time(args, context, |table, entry| {
            let lifetime = u64::try_from(table.spec.expire?.as_millis()).unwrap_or(u64::MAX);
            Some(lifetime.saturating_sub(table.left(entry)?))
        })
    }),
];

const fn row(
    name: &'static str,
    output: Type,
    build: fn(&Args<'_>, &mut Context<'_>) -> Built,
) -> ConverterSpec {
    ConverterSpec { name, input: Type::Any, output: Output::Is(output), build }
}

fn table_argument(args: &Args<'_>, index: usize, context: &Context<'_>) -> Result<Arc<Table>, String> {
    let section_table = || context.proxy.and_then(|proxy| context.tables.get(&proxy.name));
    table(args, index, context)?
        .or_else(section_table)
        .ok_or_else(|| "no table is named and this section has no 'stick-table'".to_owned())
}

fn find(table: &Arc<Table>, input: Sample<'_>, exchange: &Exchange) -> Option<Arc<Entry>> {
    table.find(&exchange.counter_key(table, of_sample(&table.spec, input)?))
}

fn counter_converter(
    args: &Args<'_>,
    context: &mut Context<'_>,
    is_array: bool,
    operation: EntryOp,
) -> Built {
    let (index, table_position) = if is_array { (element(args)?, 1) } else { (0, 0) };
    let table = table_argument(args, table_position, context)?;
    let data = (table, index, operation, context.here.clone());
    with(data, |(table, index, operation, place), input, exchange| {
        // If the input cannot be cast to the table's key type, the converter yields 0, as it does for an
        // unknown key.
        let key = of_sample(&table.spec, input).map(|key| exchange.counter_key(table, key));
        operation.apply_to_key(table, key.as_ref(), *index, place, exchange).map(Sample::Int)
    })
}

/// Compiles the `table_expire` or `table_idle` converter. `read` extracts the result, a time in
/// milliseconds, from the matching stick-table entry. If no entry matches, the converter yields its
/// optional second argument.
fn time(args: &Args<'_>, context: &mut Context<'_>, read: fn(&Table, &Entry) -> Option<u64>) -> Built {
    let table = table_argument(args, 0, context)?;
    with((table, args.int(1)?, read), |(table, default, read), input, exchange| {
        let value = match find(table, input, exchange) {
            Some(entry) => i64::try_from(read(table, &entry).unwrap_or(0)).ok(),
            None => *default,
        };
        value.map(Sample::Int)
    })
}
