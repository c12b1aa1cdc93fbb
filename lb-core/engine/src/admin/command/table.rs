//! Commands for stick tables.

use super::{Call, Command, Outcome};
use crate::admin::confirm::{Absence, repeat_on_other_nodes};
use crate::admin::execute::Role;
use crate::admin::remote::{self, Query};
use crate::admin::{Invocation, confirm_table_writes};
use haproxy_cfg_parser::model::{KeyType, Level};
use haproxy_cfg_parser::raw;
use lb_proxy::base::table::{Cell, Column, Data, Entry, Table, parse_key, write_key};
use lb_proxy::model::service::{PIECE, Pieces};
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fmt::Write;
use std::sync::Arc;

pub(super) const SHOW: Command = Command {
    words: &["show", "table"],
    usage: "show table [<table> [<filter>]*]",
    doc: "report table usage stats or dump this table's contents (filter: data/key)",
    level: Level::User,
    run: |call| run(call, TableOp::Show).into(),
};
pub(super) const CLEAR: Command = Command::operator(
    &["clear", "table"],
    "clear table <table> [<filter>]*",
    "remove an entry from a table (filter: data/key)",
    |call| clear(call).into(),
);
pub(super) const SET: Command = Command::operator(
    &["set", "table"],
    "set table <table> key <k> [data.* <v>]*",
    "update or create a table entry's data",
    |call| run_write(call, TableOp::Set).into(),
);

type CommandResult = Result<Outcome, String>;

/// Maximum number of filters per command, as in HAProxy.
const MAX_FILTERS: usize = 4;

/// The operation to perform on the selected entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TableOp {
    Show,
    Clear,
    Set,
}

impl TableOp {
    /// Returns the error message for invalid arguments.
    fn usage(self) -> String {
        match self {
            Self::Show => {
                "Optional argument only supports \"data.<store_data_type>\" <operator> <value> or key <key> or ptr <ptr>"
            }
            Self::Clear => {
                "Required arguments: <table> \"data.<store_data_type>\" <operator> <value> or <table> key <key> or <table> ptr <ptr>"
            }
            Self::Set => {
                "Required arguments: <table> key <key> [data.<store_data_type> <value>]* or <table> ptr <ptr> [data.<store_data_type> <value>]*"
            }
        }
        .to_owned()
    }

    fn verb(self) -> &'static str {
        match self {
            Self::Show => "Showing keys from",
            Self::Clear => "Removing keys from",
            Self::Set => "Inserting keys into",
        }
    }
}

/// A filter of the form `data.<type> <operator> <value>`.
struct Filter {
    /// Location of the value to compare within a stick-table entry. `None` if the array index is out of
    /// range, in which case nothing matches.
    cell: Option<Cell>,
    data: Data,
    operator: fn(Ordering) -> bool,
    value: i64,
}

impl Filter {
    fn matches(&self, table: &Table, entry: &Entry) -> bool {
        let value = self.cell.map(|cell| value(table, entry, self.data, cell));
        value.is_some_and(|value| (self.operator)(value.cmp(&self.value)))
    }
}

/// Returns a stored value in the form in which HAProxy compares and prints it.
fn value(table: &Table, entry: &Entry, data: Data, cell: Cell) -> i64 {
    let value = table.value(entry, cell).cast_signed();
    match data {
        Data::ServerId => i64::from(value as i32),
        // `server_key` is not numeric, so it compares as 0.
        Data::ServerKey => 0,
        _ => value,
    }
}

fn run(call: &Call<'_>, operation: TableOp) -> CommandResult {
    let mut out = String::new();
    if call.arg(0).is_empty() {
        if operation != TableOp::Show {
            return Err(operation.usage());
        }
        // List tables in reverse configuration order.
        for table in call.plan.tables.all().iter().rev() {
            write_header(table, &mut out);
        }
        return Ok(Outcome::Dump(out));
    }

    let table = call.plan.tables.get(call.arg(0)).ok_or("No such table")?;
    if operation != TableOp::Show {
        check_write_access(call, &table)?;
    }

    match call.arg(1) {
        "key" => {
            if call.arg(2).is_empty() {
                return Err("Key value expected".to_owned());
            }
            let key = parse_key(&table.spec, call.arg(2)).ok_or("Invalid key")?;
            if table.spec.key == KeyType::Binary {
                let tables = "tables of type other than ip, ipv6, string and integer is not supported";
                return Err(format!("{} {tables}", operation.verb()));
            }
            // The entry may exist on other nodes, and not have arrived here yet.
            if operation == TableOp::Clear && table.spec.cluster {
                if !table.clear_everywhere(&key) {
                    return Err(remote::ENTRY_IN_USE.to_owned());
                }
                return Ok(Outcome::Dump(String::new()));
            }
            let entry = match operation {
                TableOp::Set => Some(table.enter(&key).ok_or("Unable to allocate a new entry")?),
                _ => table.find(&key),
            };
            run_on_entry(call, operation, &table, entry)
        }
        "ptr" => run_on_entry(call, operation, &table, Some(find_by_pointer(&table, call.arg(2))?)),
        word if word.starts_with("data.") => {
            if operation == TableOp::Set {
                let text = "content-based lookup is only supported with the \"show\" and \"clear\" actions";
                return Err(text.to_owned());
            }
            Ok(run_on_table(call, operation, &table, filters(call, &table)?))
        }
        "" if operation != TableOp::Set => Ok(run_on_table(call, operation, &table, Vec::new())),
        _ => Err(operation.usage()),
    }
}

/// Runs `set table` or `clear table`. For an entry of a cluster table, responds once the other nodes have the write.
fn run_write(call: &Call<'_>, operation: TableOp) -> CommandResult {
    let is_cluster_table = call.plan.tables.get(call.arg(0)).is_some_and(|table| table.spec.cluster);
    let authority = Arc::clone(&call.context.authority);
    match run(call, operation)? {
        Outcome::Dump(text) if is_cluster_table => Ok(Outcome::Deferred(Box::pin(async move {
            confirm_table_writes(&*authority).await.map_err(|error| error.to_string())?;
            Ok(text)
        }))),
        outcome => Ok(outcome),
    }
}

/// Finds an entry by the address that `show table` prints.
fn find_by_pointer(table: &Table, word: &str) -> Result<Arc<Entry>, &'static str> {
    let digits = word.strip_prefix("0x").ok_or("Pointer expected (0xffff notation)")?;
    let at = usize::from_str_radix(digits, 16).map_err(|_| "Malformed ptr.")?;
    let mut entry = None;
    table.each(|one| {
        if Arc::as_ptr(one).addr() == at {
            entry = Some(Arc::clone(one));
        }
    });
    entry.ok_or("No entry can be found matching ptr.")
}

/// Runs `clear table`, and has the other nodes of a cluster repeat it if replication is not enough.
///
/// The command is not stored. A node that replayed it later could delete a newer entry.
fn clear(call: &Call<'_>) -> CommandResult {
    let table = call.plan.tables.get(call.arg(0)).filter(|table| call.shared && needs_repeat(call, table));
    let Some((table, nodes)) = table.zip(call.context.authority.peers()) else {
        return run_write(call, TableOp::Clear);
    };

    // A pointer can be resolved only while its entry exists.
    check_write_access(call, &table)?;
    let query = clear_query(call, &table)?;
    let local = run(call, TableOp::Clear)?;
    // A node that is down receives the deletions in a table that the cluster shares before it serves again.
    let absence = if table.spec.cluster { Absence::Harmless } else { Absence::Reported };
    Ok(Outcome::Deferred(Box::pin(async move {
        if let Outcome::Chunks(mut scan) = local {
            while scan.next(&mut String::new()) {
                tokio::task::yield_now().await;
            }
        }
        repeat_on_other_nodes(&nodes, &query, absence).await.map_err(|error| error.to_string())?;
        Ok(String::new())
    })))
}

/// Returns whether the other nodes must repeat `clear table`. The peers protocol has no message for a deletion. A table
/// that the cluster shares replicates the deletion of each key, but another node may have keys that this node has not received.
fn needs_repeat(call: &Call<'_>, table: &Table) -> bool {
    if table.spec.cluster {
        return !matches!(call.arg(1), "key" | "ptr");
    }
    call.plan.peers.iter().flat_map(|section| &section.tables).any(|other| other.spec.name == table.spec.name)
}

/// Returns the query that repeats `clear table` on another node. A pointer is valid only in this process, so the
/// entry's key replaces it.
fn clear_query(call: &Call<'_>, table: &Table) -> Result<Query, &'static str> {
    let mut args = call.args.to_vec();
    if call.arg(1) == "ptr" {
        let entry = find_by_pointer(table, call.arg(2))?;
        let name = table.spec.name.clone();
        if table.spec.key == KeyType::Binary || entry.key.is_empty() {
            return Ok(Query::ClearEntry { table: name, key: entry.key.to_vec() });
        }

        let mut key = String::new();
        if table.spec.key == KeyType::String {
            key.push_str(&raw::text(&entry.key));
        } else {
            write_key(table.spec.key, &entry.key, &mut key);
        }
        args = vec![name, "key".to_owned(), key];
    }

    let mut words = ["@local", "clear", "table"].map(str::to_owned).to_vec();
    words.extend(args);
    let invocation = Invocation::new(words, call.level);
    if table.spec.cluster {
        return Ok(Query::ClearClusterTable(Invocation { may_write_cluster: true, ..invocation }));
    }
    Ok(Query::Command(invocation))
}

/// Checks that an operator's change does not affect who can reach the HTTP API.
fn check_write_access(call: &Call<'_>, table: &Table) -> Result<(), String> {
    if call.level == Level::Admin {
        return Ok(());
    }
    if Role::Operator.check_table(call.plan, &table.spec.name).is_err() {
        return Err("Permission denied: a table that guards the HTTP API needs 'level admin'.".to_owned());
    }
    Ok(())
}

/// Shows, clears or updates a single entry, if it exists.
fn run_on_entry(
    call: &Call<'_>,
    operation: TableOp,
    table: &Table,
    entry: Option<Arc<Entry>>,
) -> CommandResult {
    if call.level < Level::Operator {
        return Err("Permission denied".to_owned());
    }
    let mut out = String::new();
    let Some(entry) = entry else { return Ok(Outcome::Dump(out)) };
    match operation {
        TableOp::Show => {
            write_header(table, &mut out);
            write_entry(table, &entry, &mut out);
        }
        TableOp::Clear => {
            let is_removed = table.clear(&entry);
            if !is_removed {
                return Err(remote::ENTRY_IN_USE.to_owned());
            }
        }
        TableOp::Set => {
            // `set` may store some values before it fails on an invalid argument, so mark the entry as
            // updated before returning the error.
            let result = set(call, table, &entry);
            table.touch(&entry);
            result?;
        }
    }
    Ok(Outcome::Dump(out))
}

/// Shows or clears the entries that match all filters.
fn run_on_table(call: &Call<'_>, operation: TableOp, table: &Arc<Table>, filters: Vec<Filter>) -> Outcome {
    let mut out = String::new();
    if operation == TableOp::Show {
        write_header(table, &mut out);
        if call.level < Level::Operator {
            out.push_str("# contents not dumped due to insufficient privileges\n");
            return Outcome::Dump(out);
        }
    }
    Outcome::Chunks(Box::new(Scan {
        table: Arc::clone(table),
        operation,
        filters,
        header: out,
        next_partition: 0,
        sorted: BinaryHeap::new(),
    }))
}

/// An incremental `show table` or `clear table`, split into steps short enough not to stall a traffic
/// thread.
///
/// Each of the first steps filters one partition of the table, then clears or sorts its entries. The
/// remaining steps merge the sorted partitions by key and print them.
struct Scan {
    table: Arc<Table>,
    operation: TableOp,
    filters: Vec<Filter>,
    /// The header line. Empty once it has been written, and for `clear table`.
    header: String,
    next_partition: usize,
    sorted: BinaryHeap<SortedPartition>,
}

/// An entry with the start of its key, which decides most comparisons without a cache miss.
struct SortedEntry {
    prefix: u64,
    entry: Arc<Entry>,
}

impl SortedEntry {
    fn new(entry: Arc<Entry>) -> Self {
        let prefix = std::array::from_fn(|index| entry.key.get(index).copied().unwrap_or(0));
        Self { prefix: u64::from_be_bytes(prefix), entry }
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.prefix.cmp(&other.prefix).then_with(|| self.entry.key.cmp(&other.entry.key))
    }
}

/// The entries of one table partition, in descending key order so that `Vec::pop` yields the smallest key.
///
/// Partitions are merged through a `BinaryHeap`, which is a max-heap, so this type's `Ord` is reversed.
struct SortedPartition(Vec<SortedEntry>);

impl Ord for SortedPartition {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.0.last(), other.0.last()) {
            (Some(own), Some(other)) => other.compare(own),
            (own, other) => other.is_some().cmp(&own.is_some()),
        }
    }
}

impl PartialOrd for SortedPartition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortedPartition {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SortedPartition {}

impl Pieces for Scan {
    fn next(&mut self, out: &mut String) -> bool {
        let table = &self.table;
        out.push_str(&std::mem::take(&mut self.header));
        if let Some(mut entries) = table.partition_entries(self.next_partition) {
            self.next_partition += 1;
            entries.retain(|entry| self.filters.iter().all(|filter| filter.matches(table, entry)));
            if self.operation == TableOp::Show {
                let mut entries: Vec<_> = entries.into_iter().map(SortedEntry::new).collect();
                entries.sort_unstable_by(|one, other| other.compare(one));
                self.sorted.push(SortedPartition(entries));
            } else {
                for entry in &entries {
                    table.clear(entry);
                }
            }
            return true;
        }

        while out.len() < PIECE {
            let Some(mut partition) = self.sorted.peek_mut() else { return false };
            if let Some(next) = partition.0.pop() {
                write_entry(table, &next.entry, out);
            } else {
                PeekMut::pop(partition);
            }
        }
        true
    }
}

fn filters(call: &Call<'_>, table: &Table) -> Result<Vec<Filter>, String> {
    let words = call.args.get(1..).unwrap_or_default();
    let mut filters = Vec::new();
    for words in words.chunks(3).take(MAX_FILTERS) {
        let error = |text: &str| format!("Filter entry #{}: {text}", filters.len() + 1);
        let word = |index: usize| words.get(index).map_or("", String::as_str);
        // Strip the `data.` prefix as HAProxy does: by skipping five characters without checking them.
        let name = word(0).get(5..).unwrap_or_default();
        let (data, cell) = cell(table, name).map_err(error)?;
        let operator: fn(Ordering) -> bool = match word(1) {
            "eq" => Ordering::is_eq,
            "ne" => Ordering::is_ne,
            "le" => Ordering::is_le,
            "ge" => Ordering::is_ge,
            "lt" => Ordering::is_lt,
            "gt" => Ordering::is_gt,
            _ => {
                return Err(error(
                    "Require and operator among \"eq\", \"ne\", \"le\", \"ge\", \"lt\", \"gt\"",
                ));
            }
        };
        let value =
            number(word(2)).ok_or_else(|| error("Require a valid integer value to compare against"))?;
        filters.push(Filter { cell, data, operator, value });
    }

    if words.len() > 3 * MAX_FILTERS {
        let place = 3 + 3 * MAX_FILTERS + 1;
        let last = &words[3 * MAX_FILTERS - 1];
        return Err(format!("Detected extra data in filter, {place}th word of input, after '{last}'"));
    }
    Ok(filters)
}

/// Parses an integer argument. A lone `-` counts as 0.
fn number(word: &str) -> Option<i64> {
    match word {
        "-" => Some(0),
        _ if word.starts_with('+') => None,
        _ => word.parse().ok(),
    }
}

/// Resolves `<type>` or `<type>[<index>]` to a stick-table data type and the location of its value within
/// an entry. The location is `None` if the index is out of range.
fn cell(table: &Table, word: &str) -> Result<(Data, Option<Cell>), &'static str> {
    let element = || {
        let (name, index) = word.strip_suffix(']')?.split_once('[')?;
        let data = Data::of(name).filter(|data| data.is_array())?;
        Some((data, index.parse().ok()?))
    };
    let plain = || Some((if word == "server_name" { Data::ServerKey } else { Data::of(word)? }, 0));
    let (data, index) = plain().or_else(element).ok_or("Unknown data type")?;
    let column = table.layout.columns().find(|column| column.data == data);
    Ok((data, column.ok_or("Data type not stored in this table")?.cell(index)))
}

fn write_header(table: &Table, out: &mut String) {
    let spec = &table.spec;
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "# table: {}, type: {}, size:{}, used:{}",
        spec.name,
        spec.key.name(),
        spec.size,
        table.used()
    );
}

fn write_entry(table: &Table, entry: &Arc<Entry>, out: &mut String) {
    let _ = write!(out, "{:#x}: key=", Arc::as_ptr(entry).addr());
    write_key(table.spec.key, &entry.key, out);
    write_number(" use=", entry.trackers(), out);
    write_number(" exp=", table.left(entry).unwrap_or(0), out);
    write_number(" shard=", table.shard(entry), out);
    for column in table.layout.columns() {
        for index in 0..column.count {
            write_field(table, entry, column, index, out);
        }
    }
    out.push('\n');
}

fn write_field(table: &Table, entry: &Entry, column: &Column, index: u32, out: &mut String) {
    let Some(cell) = column.cell(index) else { return };
    let name = column.data.name();
    out.push(' ');
    match column.data {
        Data::Gpt | Data::Gpc => write_number(name, index, out),
        Data::GpcRate => {
            write_number("gpc", index, out);
            out.push_str("_rate");
        }
        _ => out.push_str(name),
    }
    if name.ends_with("_rate") {
        write_number("(", column.period, out);
        out.push(')');
    }

    let value = value(table, entry, column.data, cell);
    match column.data {
        Data::ServerKey => out.extend(["=", table.server(entry).as_deref().unwrap_or("-")]),
        Data::ServerId => write_number("=", value, out),
        _ => write_number("=", value.cast_unsigned(), out),
    }
}

/// Appends a label and a number, several times faster than `write!`.
fn write_number(label: &str, number: impl itoa::Integer, out: &mut String) {
    out.push_str(label);
    out.push_str(itoa::Buffer::new().format(number));
}

/// Applies the `data.<type> <value>` pairs that follow the key, in order.
fn set(call: &Call<'_>, table: &Table, entry: &Entry) -> Result<(), &'static str> {
    for words in call.args.get(3..).unwrap_or_default().chunks(2) {
        let word = |index: usize| words.get(index).map_or("", String::as_str);
        let name = word(0).strip_prefix("data.").ok_or("\"data.<type>\" followed by a value expected")?;
        let (data, cell) = cell(table, name)?;
        let value = number(word(1)).ok_or("Require a valid integer value to store")?;
        let cell = cell.ok_or("index out of range in this data array")?;
        if data != Data::ServerKey {
            table.set_value(entry, cell, value.cast_unsigned());
        }
    }
    Ok(())
}
