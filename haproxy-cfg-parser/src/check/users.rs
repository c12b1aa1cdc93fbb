//! Checks `userlist` sections (manual 3.4) and the groups named in `http_auth_group` ACLs (manual 7.3.6).

use super::names::alert;
use crate::Diagnostic;
use crate::context::Cx;
use crate::model::{AclTest, Arg, Condition, Config, Proxy, Test, Userlist};

/// Reports references to users and groups that the userlist does not define.
pub(super) fn check(cx: &Cx<'_>) -> Vec<Diagnostic> {
    let mut diagnostics = Vec::new();
    for list in &cx.config.userlists {
        let mut report = |text: String| diagnostics.push(alert(&list.place, text));
        let name = &list.name;
        for user in &list.users {
            for group in user.groups.iter().filter(|group| !has_group(list, group)) {
                report(format!(
                    "userlist '{name}': no such group '{group}' specified in user '{}'",
                    user.name.display()
                ));
            }
        }
        for (group, users) in &list.groups {
            for user in users.iter().filter(|user| !list.users.iter().any(|known| known.name == **user)) {
                report(format!("userlist '{name}': no such user '{user}' specified in group '{group}'"));
            }
        }
    }

    for proxy in cx.config.proxies.iter().filter(|proxy| !proxy.disabled) {
        check_acl_groups(cx, proxy, &mut diagnostics);
    }
    diagnostics
}

fn has_group(list: &Userlist, name: &str) -> bool {
    list.groups.iter().any(|group| group.0 == name)
}

/// Reports `http_auth_group` ACLs that list no group or an undefined one.
fn check_acl_groups(cx: &Cx<'_>, proxy: &Proxy, diagnostics: &mut Vec<Diagnostic>) {
    let mut check_acl = |name: &str, test: &AclTest| {
        if test.expr.fetch.name != "http_auth_group" {
            return;
        }
        let Some(Arg::Str(list)) = test.expr.fetch.args.first() else { return };
        let Some(list) = cx.config.userlists.iter().find(|known| *list == known.name) else { return };

        if test.patterns.is_empty() && test.files.is_empty() {
            let message = format!("proxy {}: acl {name} http_auth_group(): no groups specified.", proxy.name);
            diagnostics.push(alert(&test.expr.place, message));
        }
        for group in test.patterns.iter().filter(|group| !has_group(list, group)) {
            let message =
                format!("proxy {}: acl {name} http_auth_group(): invalid group '{group}'.", proxy.name);
            diagnostics.push(alert(&test.expr.place, message));
        }
    };

    for acl in &proxy.acls {
        check_acl(&acl.name, &acl.test);
    }
    for condition in conditions(&cx.config, proxy) {
        for term in condition.any_of.iter().flatten() {
            if let Test::Anonymous(test) = &term.test {
                check_acl("", test);
            }
        }
    }
}

/// Returns the conditions of all lines of `proxy`.
fn conditions<'a>(config: &'a Config, proxy: &'a Proxy) -> Vec<&'a Condition> {
    let mut all: Vec<&Condition> = proxy.rules().filter_map(|rule| rule.condition.as_ref()).collect();
    all.extend(proxy.use_backend.iter().filter_map(|rule| rule.condition.as_ref()));
    all.extend(proxy.use_server.iter().filter_map(|rule| rule.condition.as_ref()));
    all.extend(proxy.stick.iter().filter_map(|rule| rule.condition.as_ref()));
    all.extend(&proxy.monitor_fail);
    if let Some(page) = &proxy.stats {
        all.extend(page.http_request.iter().filter_map(|rule| rule.condition.as_ref()));
        all.extend(&page.admin);
    }

    // Lines such as `force-persist` and `metric` keep their conditions outside the proxy.
    for (_, _, place) in proxy.lines() {
        all.extend(config.line_conditions.get(place));
        if let Some(metric) = config.modules.metrics.iter().find(|metric| metric.place == *place) {
            all.extend(metric.condition.as_ref());
        }
    }
    all
}
