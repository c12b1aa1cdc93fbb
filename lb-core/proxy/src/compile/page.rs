//! Compiles `stats` directives into a statistics page.

use super::condition;
use crate::base::sample::Place;
use crate::model::plan::Context;
use crate::model::proxy::{DEFAULT_REALM, DEFAULT_URI, Page};
use crate::model::rule::{Kind, Ruleset};
use haproxy_cfg_parser::may_serve_http;
use haproxy_cfg_parser::model::{self, ProxyKind};
use std::sync::Arc;

/// Compiles a proxy's statistics page, if it has one. A `listen` section is both a frontend and a backend;
/// its page is attached to the frontend.
pub(super) fn page(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Arc<Page>> {
    let lines = proxy.stats.as_ref()?;
    if !may_serve_http(proxy, context.config) {
        return None;
    }

    let place = match proxy.kind {
        ProxyKind::Frontend => Place::HttpRequestFrontend,
        _ => Place::HttpRequestBackend,
    };
    let mut admin = Vec::new();
    for line in &lines.admin {
        if let Ok(Some(condition)) = condition(Some(line), context, place) {
            admin.push(condition);
        }
    }

    // In `stats scope`, `.` means the current proxy.
    let expand_scope = |name: &String| if name == "." { proxy.name.clone() } else { name.clone() };
    Some(Arc::new(Page {
        uri: lines.uri.clone().unwrap_or_else(|| DEFAULT_URI.into()),
        realm: lines.realm.clone().unwrap_or_else(|| DEFAULT_REALM.into()),
        users: lines.auth.clone(),
        rules: Ruleset::compile(&lines.http_request, Kind::HttpRequest, context),
        admin,
        refresh: lines.refresh.map(|time| time.as_secs()),
        scope: lines.scope.iter().map(expand_scope).collect(),
        hide_version: lines.hide_version,
        node: lines.show_node.clone(),
        description: lines.show_desc.clone(),
        legends: lines.show_legends,
        modules: lines.show_modules,
    }))
}
