//! Warns about lines that read claims before any `jwt-auth` rule can have run.

use haproxy_cfg_parser::model::{Arg, Condition, Expr, Place, Proxy, Rule, Scope, Test};
use lb_proxy::model::plan::{Context, can_select};
use lb_proxy::model::sample::scan::expressions;
use std::collections::{BTreeSet, HashSet};

pub(crate) fn check(context: &mut Context<'_>) {
    let config = context.config;
    let mut readers: HashSet<Place> =
        config.uses.of(|word| word.name == "jwt.claim").map(|used| used.place).collect();
    let all = config.proxies.iter().flat_map(expressions);
    readers.extend(all.filter(|expr| reads_variable(expr)).map(|expr| expr.place.clone()));
    if readers.is_empty() {
        return;
    }

    // A line of `defaults` is reported once.
    let mut places = BTreeSet::new();
    for proxy in config.proxies.iter().filter(|proxy| !proxy.disabled) {
        let acls = reading_acls(proxy, &readers);
        for (place, condition) in early_lines(proxy, &config.proxies) {
            let mut terms = condition.into_iter().flat_map(|condition| &condition.any_of).flatten();
            let uses_acl = terms.any(|term| match &term.test {
                Test::Named(name) => acls.contains(name.as_str()),
                Test::Anonymous(test) => refers_to(&test.expr, &acls),
            });
            if uses_acl || readers.contains(place) {
                places.insert(place);
            }
        }
    }

    for place in places {
        let text = "'jwt.claim' or 'txn.jwt_auth.claims' has no value here, because no 'jwt-auth' rule has run yet, \
                    so a condition on it never matches. Move this line after 'jwt-auth'.";
        context.advise(place, text);
    }
}

fn reads_variable(expr: &Expr) -> bool {
    let mut args = std::iter::once(&expr.fetch).chain(&expr.converters).flat_map(|call| &call.args);
    args.any(|arg| match arg {
        Arg::Var(variable) => variable.scope == Scope::Txn && variable.name == "jwt_auth.claims",
        // Converters such as `concat` take the name as text.
        Arg::Str(name) => name == "txn.jwt_auth.claims",
        _ => false,
    })
}

fn first_check(proxy: &Proxy) -> Option<usize> {
    proxy.http_request.iter().position(|rule| rule.action.name == "jwt-auth")
}

/// Returns the lines of `proxy` that a request reaches without claims.
fn early_lines<'a>(proxy: &'a Proxy, all: &[Proxy]) -> Vec<(&'a Place, Option<&'a Condition>)> {
    // Whether requests can enter the section with claims, and without them.
    let mut has_authenticated = false;
    let mut has_anonymous = !proxy.binds.is_empty();
    for frontend in all.iter().filter(|other| proxy.kind.is_backend() && can_select(other, proxy)) {
        if first_check(frontend).is_some() {
            has_authenticated = true;
        } else {
            has_anonymous = true;
        }
    }

    let line = |rule: &'a Rule| (&rule.place, rule.condition.as_ref());
    let mut lines: Vec<_> =
        proxy.tcp_request_connection.iter().chain(&proxy.tcp_request_session).map(line).collect();
    if !has_anonymous {
        return lines;
    }

    let count = match (first_check(proxy), has_authenticated) {
        // The section serves both authenticated and anonymous frontends.
        (None, true) => return lines,
        // The rule's condition may test whether a frontend has already checked the token.
        (Some(index), true) => index,
        (Some(index), false) => index + 1,
        (None, false) => {
            lines.extend(proxy.redirects.iter().map(line));
            lines.extend(proxy.use_backend.iter().map(|rule| (&rule.place, rule.condition.as_ref())));
            lines.extend(proxy.use_server.iter().map(|rule| (&rule.place, rule.condition.as_ref())));
            proxy.http_request.len()
        }
    };
    lines.extend(proxy.tcp_request_content.iter().chain(proxy.http_request.iter().take(count)).map(line));
    lines
}

/// Returns the names of the ACLs that have a line among `readers`, or evaluate such an ACL.
fn reading_acls<'a>(proxy: &'a Proxy, readers: &HashSet<Place>) -> HashSet<&'a str> {
    let mut names = HashSet::new();
    for acl in &proxy.acls {
        if readers.contains(&acl.test.expr.place) || refers_to(&acl.test.expr, &names) {
            names.insert(acl.name.as_str());
        }
    }
    names
}

fn refers_to(expr: &Expr, acls: &HashSet<&str>) -> bool {
    expr.fetch.name == "acl"
        && expr
            .fetch
            .args
            .iter()
            .any(|arg| matches!(arg, Arg::Str(name) if acls.contains(name.display().trim_start_matches('!'))))
}
