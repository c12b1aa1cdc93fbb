//! The `otel-group` action, which runs a group of scopes of a `filter opentelemetry`.

use super::{ActionSpec, Error, act, action};
use crate::rule::{Kind, Verdict};

const KINDS: &[Kind] =
    &[Kind::TcpContent, Kind::TcpResponse, Kind::HttpRequest, Kind::HttpResponse, Kind::HttpAfterResponse];

pub(super) const ROWS: &[ActionSpec] = &[action("otel-group", KINDS, |build| {
    let (id, group) = (build.text(0)?, build.text(1)?);
    let filter = build.context.filters.iter().find(|filter| filter.id == id).cloned();
    let line = build.context.proxy.and_then(|proxy| proxy.otel.iter().find(|line| line.id == id));
    let (Some(filter), Some(line)) = (filter, line) else {
        return Err(Error::Text(format!("the section has no 'filter opentelemetry' with the id '{id}'")));
    };
    let scopes = filter.group(line, group, build.context, build.place);
    let scopes = scopes.ok_or_else(|| Error::Text(format!("the filter '{id}' has no group '{group}'")))?;
    act((filter, scopes, build.kind), |(filter, scopes, kind), exchange| {
        exchange.run_scopes(filter, scopes, *kind);
        Verdict::Continue
    })
})];
