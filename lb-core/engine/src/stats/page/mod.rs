//! The statistics page (manual 4.2 "stats enable" and related directives; management guide 9.1 for
//! the export formats).

mod cells;
mod export;
mod form;
mod html;
mod panel;
mod table;
mod view;

use lb_proxy::model::proxy::Page;

use crate::admin::audit::Origin;
use crate::admin::{self, Actor, Role};
use crate::stats::{JSON_SCHEMA, Row, RowFilter};
use form::{Outcome, Submission};
use lb_proxy::base::http::message::Message;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::plan::Plan;
use lb_proxy::model::service::{Answer, Service};
use lb_wire::change::{Change, Requester};
use lb_wire::http::message::{Method, Request};
use std::sync::Arc;
use view::{OutputFormat, View};

/// Returns true if `row` is within the page's `stats scope` and matches the request's filters.
fn shows(page: &Page, view: &View, row: &Row<'_>) -> bool {
    let filter = RowFilter { up: view.up, no_maint: view.no_maint, ..RowFilter::default() };
    has_in_scope(page, row.proxy()) && view.is_in_scope(row.proxy()) && filter.wants(row)
}

fn has_in_scope(page: &Page, proxy: &str) -> bool {
    page.scope.is_empty() || page.scope.iter().any(|name| name == proxy)
}

fn parse_view(page: &Page, request: &Request) -> View {
    let rest = page.target(request).get(page.uri.len()..).unwrap_or_default();
    View::parse(&String::from_utf8_lossy(rest))
}

/// Builds the 303 redirect back to the page, with the result of a form submission in the URL.
fn redirect_to_page(page: &Page, view: &View, outcome: Outcome) -> Message {
    let location =
        [page.uri.as_bytes(), format!(";st={}{}", outcome.code(), view.suffix()).as_bytes()].concat();
    Message::new(303)
        .header("cache-control", "no-cache")
        .header("content-type", "text/plain")
        .body("")
        .header("location", location)
}

/// The configuration and runtime API access needed to serve one request for the statistics page.
struct RenderContext {
    /// The compiled configuration that was active when the request arrived.
    plan: Arc<Plan>,
    /// The runtime API context, for process information and applying changes.
    admin: Arc<admin::Context>,
}

/// The service that renders a proxy's statistics page.
pub(crate) struct PageService {
    pub(crate) page: Arc<Page>,
    pub(crate) admin: Arc<admin::Context>,
}

impl Service for PageService {
    fn is_ruled(&self) -> bool {
        false
    }

    fn name(&self) -> &'static str {
        Page::NAME
    }

    fn reads_body(&self, exchange: &Exchange) -> bool {
        exchange.request.method() == Method::Post && self.page.is_admin(exchange)
    }

    fn answer(self: Arc<Self>, exchange: &Exchange, body: Option<&[u8]>) -> Answer {
        let render = RenderContext { plan: self.admin.active_plan.plan(), admin: Arc::clone(&self.admin) };
        answer(&self.page, exchange, body, &render)
    }
}

/// Answers a request for the statistics page. A POST request submits the admin form; other requests get the
/// page itself.
fn answer(page: &Arc<Page>, exchange: &Exchange, body: Option<&[u8]>, render: &RenderContext) -> Answer {
    let request = &exchange.request;
    let view = parse_view(page, request);
    let admin = page.is_admin(exchange);
    if request.method() == Method::Post {
        let outcome = match body {
            _ if !admin || form::is_cross_site(request) => Outcome::Denied,
            None => Outcome::TooLong,
            Some(body) => return submit_form(page, &view, exchange, body, render),
        };
        return Answer::Message(redirect_to_page(page, &view, outcome));
    }

    let content_type = match view.form {
        OutputFormat::Html => "text/html",
        OutputFormat::Json | OutputFormat::JsonSchema => "application/json",
        OutputFormat::Csv | OutputFormat::Typed => "text/plain",
    };
    let mut head = Message::new(200).header("cache-control", "no-cache").header("content-type", content_type);
    if !view.norefresh
        && let Some(seconds) = page.refresh
    {
        head = head.header("refresh", seconds.to_string());
    }
    if admin && view.form == OutputFormat::Html {
        // Prevent clickjacking of the admin buttons.
        head = head.header("x-frame-options", "SAMEORIGIN");
    }

    match view.form {
        OutputFormat::Html => Answer::Pieces(head, Box::new(html::Html::new(page, view, admin, render))),
        OutputFormat::JsonSchema => Answer::Message(head.body(JSON_SCHEMA)),
        _ => Answer::Pieces(head, export::export(page, view, render)),
    }
}

/// Applies the admin form in `body`, and redirects to the page with the outcome.
fn submit_form(page: &Page, view: &View, exchange: &Exchange, body: &[u8], render: &RenderContext) -> Answer {
    let in_scope = |name: &str| has_in_scope(page, name);
    let Submission { outcome, action, changes, kill_sessions } = form::read(body, &render.plan, in_scope);
    if !kill_sessions.is_empty() {
        // The future only waits for completion, so dropping it lets the response go out at once.
        drop(render.admin.end_sessions(&kill_sessions));
    }

    let done = redirect_to_page(page, view, outcome);
    if changes.is_empty() {
        return Answer::Message(done);
    }

    let failed = redirect_to_page(page, view, Outcome::Invalid);
    let admin = Arc::clone(&render.admin);
    let by = requester(exchange);
    Answer::Later(Box::pin(async move {
        if apply_changes(action, changes, &admin, &by).await { done } else { failed }
    }))
}

/// Identifies the HTTP client that requests changes.
fn requester(exchange: &Exchange) -> Requester {
    let peer = exchange.session.src.map_or_else(String::new, |client| client.to_string());
    Requester { socket: format!("statistics of {}", exchange.frontend.name), peer }
}

/// Applies the changes of the form's `action`. Returns false if any failed.
async fn apply_changes(action: &str, changes: Vec<Change>, context: &admin::Context, by: &Requester) -> bool {
    let actor = Actor { by, origin: Origin::Form(action), role: Role::Admin, is_local: false };
    admin::execute(context, &actor, changes).await.is_ok()
}

#[cfg(test)]
mod tests;
