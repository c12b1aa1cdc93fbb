//! Checks that the objects named in fetch and converter arguments exist.

use super::names::has_server;
use crate::context::references::Reference;
use crate::context::{Cx, Inheritors};
use crate::language::Param;
use crate::model::Proxy;
use crate::{Diagnostic, Severity};
use std::collections::HashMap;

/// Reports fetch and converter arguments that name a missing object, such as an unknown backend. The errors
/// are grouped by the name of the proxy in which they occur. Errors in `defaults` sections use an empty name.
pub(super) fn check<'c>(cx: &'c Cx<'_>) -> HashMap<&'c str, Vec<Diagnostic>> {
    if cx.references.is_empty() {
        return HashMap::new();
    }

    let mut proxies: HashMap<&str, Vec<&Proxy>> = HashMap::new();
    for proxy in &cx.config.proxies {
        proxies.entry(proxy.name.as_str()).or_default().push(proxy);
    }
    let mut diagnostics: HashMap<&str, Vec<Diagnostic>> = HashMap::new();
    for reference in &cx.references {
        if let Some(diagnostic) = check_reference(cx, reference, &proxies) {
            let owner = if reference.in_defaults { "" } else { &reference.proxy };
            diagnostics.entry(owner).or_default().push(diagnostic);
        }
    }
    diagnostics
}

fn check_reference(
    cx: &Cx<'_>,
    reference: &Reference,
    proxies: &HashMap<&str, Vec<&Proxy>>,
) -> Option<Diagnostic> {
    // A `defaults` section counts as a frontend or backend if one inherits from it. Skip the section if no
    // proxy inherits from it.
    let inheritors =
        if reference.in_defaults { *cx.inheritors.get(&reference.proxy)? } else { Inheritors::default() };

    // An omitted argument refers to the current proxy.
    let is_omitted = reference.name.is_empty();
    let name = if is_omitted { reference.proxy.as_str() } else { reference.name.as_str() };
    let proxies_named = |name: &str| proxies.get(name).map(Vec::as_slice).unwrap_or_default();
    let is_backend = proxies_named(name).iter().any(|proxy| proxy.kind.is_backend());
    let is_frontend = proxies_named(name).iter().any(|proxy| proxy.kind.is_frontend());

    let problem = match reference.param {
        Param::Backend if is_backend || (is_omitted && inheritors.backend) => return None,
        Param::Backend if is_omitted => return Some(missing_capability(reference, "backend")),
        Param::Backend => format!("unable to find backend '{name}' referenced"),

        Param::Frontend if is_frontend || (is_omitted && inheritors.frontend) => return None,
        Param::Frontend if is_omitted => return Some(missing_capability(reference, "frontend")),
        Param::Frontend => format!("unable to find frontend '{name}' referenced"),

        Param::Table if reference.in_defaults && is_omitted => "table name must be set".to_owned(),
        Param::Table if cx.named.contains(&("table", name.to_owned())) => return None,
        Param::Table => format!("unable to find table '{name}' referenced"),

        Param::Userlist if is_omitted => "missing userlist name".to_owned(),
        Param::Userlist if cx.named_at.contains_key(&("userlist", name.to_owned())) => return None,
        Param::Userlist => format!("unable to find userlist '{name}' referenced"),

        Param::Server if reference.in_defaults && !reference.name.contains('/') => {
            "backend name must be set".to_owned()
        }
        Param::Server => {
            let (backend, server) =
                reference.name.split_once('/').unwrap_or((&reference.proxy, &reference.name));
            let proxy = proxies_named(backend)
                .iter()
                .find(|proxy| proxy.kind.is_backend() || proxy.name == reference.proxy);
            match proxy {
                None => format!("unable to find proxy '{backend}' referenced"),
                Some(proxy) if has_server(proxy, server) => return None,
                Some(_) => format!("unable to find server '{server}' in proxy '{backend}', referenced"),
            }
        }
        _ => return None,
    };
    Some(reference_error(reference, format!("{problem} in arg {} of", reference.index + 1)))
}

/// Builds the error for an omitted argument that defaults to the current proxy, when that proxy is of the
/// wrong kind. For example, the fetch needs a backend but is used in a frontend.
fn missing_capability(reference: &Reference, side: &str) -> Diagnostic {
    let Reference { proxy, index, .. } = reference;
    let mut diagnostic =
        reference_error(reference, format!("proxy '{proxy}', referenced in arg {} of", index + 1));
    // The sentence continues, so remove its full stop.
    diagnostic.message.pop();
    diagnostic.message.push_str(&format!(", has not {side} capability."));
    diagnostic
}

fn reference_error(reference: &Reference, text: String) -> Diagnostic {
    let Reference { place, keyword, fetch, expression_context, proxy, .. } = reference;
    let (kind, expression_context) = match *expression_context {
        "" => ("ACL keyword", String::new()),
        expression_context => ("sample fetch keyword", format!(" in {expression_context}")),
    };
    let subject = match fetch {
        Some(fetch) => format!("conversion keyword '{keyword}' for {kind} '{fetch}'"),
        None => format!("{kind} '{keyword}'"),
    };
    let message = format!("parsing [{place}]: {text} {subject}{expression_context} in proxy '{proxy}'.");
    Diagnostic::new(Severity::Alert, Some(place.clone()), message)
}
