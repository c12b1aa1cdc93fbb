//! Stick tables.

use crate::access::Role::Operator;
use crate::call::{Call, text};
use crate::message::{Error, Result, empty, list, reply};
use crate::record::{Line, UpTo, fields, record, schema};
use crate::route::{Route, Scope, change, read};
use haproxy_cfg_parser::model::KeyType;
use lb_engine::admin::{AdminError, TableValue, confirm_table_writes, set_table_entry};
use lb_proxy::base::table::{Cell, Data, Entry, Table, parse_key, write_key};
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::sync::Arc;

record! {
    struct Field {
        field: &'static str,
        r#type: &'static str,
        period: Option<u32>,
    }

    struct Description {
        name: String,
        r#type: &'static str,
        size: u64,
        used: usize,
        fields: Vec<Field>,
    }
}

schema! {
    struct ArrayElement {
        idx: Option<UpTo<99>>,
        value: i64,
    }

    struct EntryData {
        id | key: Option<String>,
        r#use: Option<bool>,
        gpc | gpc_rate | gpt: Option<ArrayElement>,
        bytes_in_cnt | bytes_in_rate | bytes_out_cnt | bytes_out_rate | conn_cnt | conn_cur | conn_rate | exp
            | glitch_cnt | glitch_rate | gpc0 | gpc0_rate | gpc1 | gpc1_rate | gpt0 | http_err_cnt
            | http_err_rate | http_fail_cnt | http_fail_rate | http_req_cnt | http_req_rate | server_id
            | sess_cnt | sess_rate: Option<i64>,
    }

    struct EntryUpdate {
        key: Line,
        data_type: EntryData,
    }
}

pub(super) const ROUTES: &[Route] = &[
    read("GET runtime/stick_tables", "List the stick tables", |call| Box::pin(all(call)))
        .replies::<Vec<Description>>(),
    read("GET runtime/stick_tables/{name}", "Show a stick table", |call| Box::pin(one(call)))
        .replies::<Description>(),
    read("GET runtime/stick_tables/{parent_name}/entries", "List a table's entries", |call| {
        Box::pin(entries(call))
    })
    .role(Operator)
    .query(fields! { filter | key: Option<String>, count | offset: Option<UpTo<{ u32::MAX as u64 }>> })
    .replies::<Vec<EntryData>>(),
    change("POST runtime/stick_tables/{parent_name}/entries", &[204], "Set an entry's data", |call| {
        Box::pin(set(call))
    })
    .role(Operator)
    .scope(Scope::Node)
    .takes::<EntryUpdate>(),
];

fn find(call: &Call) -> Result<Arc<Table>> {
    call.plan().tables.get(call.name(0)).ok_or_else(|| Error::missing("table", call.name(0)))
}

fn describe(table: &Table) -> Description {
    let fields = table.layout.columns().filter(|column| column.data != Data::ServerKey).map(|column| {
        let name = column.data.name();
        let period = name.ends_with("_rate").then_some(column.period);
        Field { field: name, r#type: if period.is_some() { "rate" } else { "counter" }, period }
    });
    let spec = &table.spec;
    Description {
        name: spec.name.clone(),
        r#type: spec.key.name(),
        size: spec.size,
        used: table.used(),
        fields: fields.collect(),
    }
}

async fn all(call: &Call) -> Result {
    reply(Vec::from_iter(call.plan().tables.all().iter().map(|table| describe(table))))
}

async fn one(call: &Call) -> Result {
    reply(describe(&*find(call)?))
}

fn describe_entry(table: &Table, entry: &Arc<Entry>) -> Value {
    let mut key = String::new();
    match str::from_utf8(&entry.key) {
        // Without the escapes of `show table`, a client can send the key back.
        Ok(text) if matches!(table.spec.key, KeyType::String) => key.push_str(text),
        _ => write_key(table.spec.key, &entry.key, &mut key),
    }

    let id = format!("{:#x}", Arc::as_ptr(entry).addr());
    let mut value =
        json!({ "id": id, "key": key, "use": entry.trackers() > 0, "exp": table.left(entry).unwrap_or(0) });
    for column in table.layout.columns().filter(|column| column.data != Data::ServerKey) {
        for index in 0..column.count {
            // The elements of an array have the names that `show table` gives them.
            let mut name = column.data.name().to_owned();
            if column.data.is_array() {
                name.insert_str("gpc".len(), &index.to_string());
            }
            value[name] = json!(column.cell(index).map(|cell| table.value(entry, cell)));
        }
    }
    value
}

/// A condition such as `data.gpc0 gt 5`.
struct Filter {
    cell: Cell,
    accepts: fn(Ordering) -> bool,
    operand: u64,
}

fn parse_filter(table: &Table, text: &str) -> Option<Filter> {
    let [name, operator, number] = Vec::from_iter(text.split_whitespace())[..] else { return None };
    let accepts = match operator {
        "eq" => Ordering::is_eq,
        "ne" => Ordering::is_ne,
        "le" => Ordering::is_le,
        "lt" => Ordering::is_lt,
        "ge" => Ordering::is_ge,
        "gt" => Ordering::is_gt,
        _ => return None,
    };
    let data = Data::of(name.trim_start_matches("data."))?;
    Some(Filter { cell: table.layout.cell(data, 0)?, accepts, operand: number.parse().ok()? })
}

async fn entries(call: &Call) -> Result {
    let table = find(call)?;
    let filters: Option<Vec<Filter>> =
        text(&call.query, "filter").split_terminator(',').map(|text| parse_filter(&table, text)).collect();
    let filters = filters.ok_or_else(|| {
        Error::invalid("A filter compares stored data with a number, as in 'data.gpc0 gt 5'.")
    })?;

    let mut found = Vec::new();
    match text(&call.query, "key") {
        "" => table.each(|entry| found.push(Arc::clone(entry))),
        key => found.extend(parse_key(&table.spec, key).and_then(|key| table.find(&key))),
    }
    found.retain(|entry| {
        filters
            .iter()
            .all(|Filter { cell, accepts, operand }| accepts(table.value(entry, *cell).cmp(operand)))
    });
    found.sort_unstable_by(|one, other| one.key.cmp(&other.key));

    let number = |name: &str| call.query[name].as_u64().map(|number| number as usize);
    list(
        found
            .into_iter()
            .skip(number("offset").unwrap_or(0))
            .take(number("count").unwrap_or(usize::MAX))
            .map(|entry| describe_entry(&table, &entry)),
    )
    .await
}

async fn set(call: &Call) -> Result {
    let table = find(call)?;
    let mut values = Vec::new();
    for (name, member) in call.json["data_type"].as_object().into_iter().flatten() {
        let Some(data) = Data::of(name) else { continue };
        if member.is_null() {
            continue;
        }
        let number = if member.is_object() { &member["value"] } else { member };
        let value =
            number.as_i64().ok_or_else(|| Error::invalid("Require a valid integer value to store"))?;
        let index = member["idx"].as_u64().unwrap_or(0) as u32;
        values.push(TableValue { data, index, value });
    }

    let plan = call.plan();
    plan.tuning.install();
    set_table_entry(&plan, call.request.user.role, &table, text(&call.json, "key"), &values)?;
    if table.spec.cluster {
        confirm_table_writes(&*call.context.authority).await.map_err(AdminError::from)?;
    }
    empty()
}
