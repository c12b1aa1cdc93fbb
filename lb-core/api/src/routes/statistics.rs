//! Statistics of frontends, backends and servers.

use crate::access::Role::Operator;
use crate::call::{Call, text};
use crate::message::Result;
use crate::message::serialize_list;
use crate::route::{Route, Scope, read};
use crate::shape::Shape::{Choice, Integer, List, Object, Text};
use crate::shape::{Fields, Shape, members};
use lb_core::stats::totals::Totals;
use lb_core::stats::{self, COLUMNS, Row, RowFilter};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

const COUNTERS: Fields = &[
    (
        "addr agent_desc agent_status algo check_desc check_status cookie hanafail last_agt last_chk mode status tracked",
        Text,
    ),
    (
        "act agent_code agent_duration agent_fall agent_health agent_rise bck bin bout check_code check_duration \
      check_fall check_health check_rise chkdown chkfail cli_abrt comp_byp comp_in comp_out comp_rsp conn_rate \
      conn_rate_max conn_tot ctime dcon downtime dreq dresp dses econ ereq eresp hrsp_1xx hrsp_2xx hrsp_3xx \
      hrsp_4xx hrsp_5xx hrsp_other iid intercepted lastchg lastsess lbtot pid qcur qlimit qmax qtime rate \
      rate_lim rate_max req_rate req_rate_max req_tot rtime scur sid slim smax srv_abrt stot throttle ttime \
      weight wredis wretr",
        Integer,
    ),
];
const KIND: Shape = Choice("frontend backend server");
const ROW: Shape = Object(&[("name! backend_name", Text), ("type!", KIND), ("stats!", Object(COUNTERS))]);

pub(super) const ROUTES: &[Route] =
    &[read("GET stats/native", "Show the statistics; node=all sums them", |call| Box::pin(native(call)))
        .scope(Scope::Combined)
        .query(&[("type", KIND), ("name parent", Text)])
        .returns(Object(&[("stats!", List(&ROW)), ("error", Text)]))];

#[derive(Serialize)]
struct Entry<'a> {
    r#type: &'a str,
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    backend_name: Option<&'a str>,
    #[serde(serialize_with = "as_object")]
    stats: Vec<(&'a str, Value)>,
}

fn as_object<S: Serializer>(members: &[(&str, Value)], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(members.iter().map(|(name, value)| (name, value)))
}

pub(super) fn convert(value: &stats::Value, shape: Shape) -> Option<Value> {
    Some(match (value, shape) {
        (stats::Value::None, _) => return None,
        (_, Text) => value.text(false).into(),
        (stats::Value::U32(number), _) => (*number).into(),
        (stats::Value::U64(number), _) => (*number).into(),
        _ => value.text(false).parse::<i64>().ok()?.into(),
    })
}

/// Reduces a status such as `UP 1/3` to one of those in the specification.
fn plain_status(status: &str) -> &str {
    match status.split([' ', '(']).next().unwrap_or_default() {
        "UP" | "OPEN" | "FULL" => "UP",
        // The specification lacks this one, but clients such as proxy-aiops expect it.
        "DRAIN" => "DRAIN",
        "NOLB" => "NOLB",
        "MAINT" | "PAUSED" => "MAINT",
        "no" => status,
        _ => "DOWN",
    }
}

async fn native(call: &Call) -> Result {
    let totals = if call.is_for_all_nodes() {
        lb_core::admin::remote::totals(&call.context).await
    } else {
        Totals::default()
    };
    // A server's cookie lets a client choose that server.
    let columns: Vec<_> = members(COUNTERS)
        .filter(|(name, ..)| *name != "cookie" || call.request.user.role >= Operator)
        .filter_map(|(name, shape, _)| {
            Some((name, shape, COLUMNS.iter().position(|column| column.name == name)?))
        })
        .collect();
    let plan = call.plan();
    let rows = stats::rows(&plan, RowFilter::default());
    let allows = |parameter, value: &str| ["", value].contains(&text(&call.query, parameter));
    let entries = (0..rows.len()).filter_map(|index| {
        let row = &rows[index];
        let (kind, name, backend_name) = match row {
            Row::Frontend(_) => ("frontend", row.proxy(), None),
            Row::Backend(_) => ("backend", row.proxy(), None),
            Row::Server(_, server) => ("server", server.name.as_str(), Some(row.proxy())),
            Row::Listener(..) => return None,
        };
        let values = (allows("type", kind) && allows("name", name) && allows("parent", row.proxy()))
            .then(|| totals.values(row))?;
        let stats = columns.iter().filter_map(|&(name, shape, index)| {
            Some((
                name,
                match (name, &values[index]) {
                    ("status", stats::Value::Str(status)) => plain_status(status).into(),
                    ("check_status" | "agent_status", stats::Value::Str(status)) => {
                        status.trim_start_matches("* ").into()
                    }
                    ("mode", stats::Value::Str(mode)) if mode != "http" && mode != "tcp" => "unknown".into(),
                    (_, value) => convert(value, shape)?,
                },
            ))
        });
        Some(Entry { r#type: kind, name, backend_name, stats: stats.collect() })
    });
    let mut response = serialize_list(entries).await?;
    let error = if totals.missing.is_empty() {
        String::new()
    } else {
        format!("\"error\":{},", json!(totals.missing.join("; ")))
    };
    response.body.splice(..0, format!("{{{error}\"stats\":").into_bytes());
    response.body.push(b'}');
    Ok(response)
}
