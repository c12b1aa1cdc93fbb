//! Checks that the objects named in fetch and converter arguments exist.

use super::names::has_server;
use crate::context::Cx;
use crate::context::references::Reference;
use crate::language::Param;
use crate::model::Proxy;
use crate::{Diagnostic, Severity};
use std::collections::HashMap;

/// Reports fetch and converter arguments that name a missing object, such as an unknown backend. The errors
/// are grouped by the name of the proxy in which they occur. Errors in `defaults` sections use an empty name.
pub(super) fn check<'c>(cx: &'c Cx<'_>) -> HashMap<&'c str, Vec<Diagnostic>> {
    let mut proxies: HashMap<&str, Vec<&Proxy>> = HashMap::new();
    for proxy in &cx.config.proxies {
        proxies.entry(proxy.name.as_str()).or_default().push(proxy);
    }
    let mut diagnostics: HashMap<&str, Vec<Diagnostic>> = HashMap::new();
    for reference in &cx.references {
        if let Some(finding) = missing(cx, reference, &proxies) {
            let owner = if reference.in_defaults { "" } else { &reference.proxy };
            diagnostics.entry(owner).or_default().push(finding);
        }
    }
    diagnostics
}

fn missing(cx: &Cx<'_>, reference: &Reference, proxies: &HashMap<&str, Vec<&Proxy>>) -> Option<Diagnostic> {
    // A `defaults` section counts as a frontend or backend if one inherits from it. Skip the section if no
    // proxy inherits from it.
    let heirs = cx.inheritors.get(&reference.proxy).filter(|_| reference.in_defaults);
    if reference.in_defaults && heirs.is_none() {
        return None;
    }
    let name = if reference.name.is_empty() { reference.proxy.as_str() } else { reference.name.as_str() };
    let side = |name: &str, has: fn(&Proxy) -> bool| {
        proxies.get(name).into_iter().flatten().copied().find(|proxy| has(proxy))
    };
    let mut comma = "";
    let number = reference.index + 1;
    let implied = reference.name.is_empty();
    let unnamed = match reference.param {
        Param::Server if reference.in_defaults && !reference.name.contains('/') => Some("backend"),
        Param::Table if reference.in_defaults && implied => Some("table"),
        _ => None,
    };
    if let Some(what) = unnamed {
        return Some(reference_error(reference, format!("{what} name must be set in arg {number} of")));
    }
    let what = match reference.param {
        Param::Backend if implied && heirs.is_some_and(|heirs| heirs.backend) => return None,
        Param::Frontend if implied && heirs.is_some_and(|heirs| heirs.frontend) => return None,
        Param::Backend if implied && side(name, |proxy| proxy.kind.is_backend()).is_none() => {
            return Some(missing_capability(reference, "backend"));
        }
        Param::Frontend if implied && side(name, |proxy| proxy.kind.is_frontend()).is_none() => {
            return Some(missing_capability(reference, "frontend"));
        }
        Param::Backend if side(name, |proxy| proxy.kind.is_backend()).is_none() => {
            format!("backend '{name}'")
        }
        Param::Frontend if side(name, |proxy| proxy.kind.is_frontend()).is_none() => {
            format!("frontend '{name}'")
        }
        Param::Table if !cx.named.contains(&("table", name.to_owned())) => format!("table '{name}'"),
        Param::Userlist if reference.name.is_empty() => {
            return Some(reference_error(reference, format!("missing userlist name in arg {number} of")));
        }
        Param::Userlist if !cx.named_at.contains_key(&("userlist", name.to_owned())) => {
            format!("userlist '{name}'")
        }
        Param::Server => {
            let (backend, server) =
                reference.name.split_once('/').unwrap_or((&reference.proxy, &reference.name));
            let own = |proxy: &Proxy| proxy.kind.is_backend() || proxy.name == reference.proxy;
            match proxies.get(backend).into_iter().flatten().copied().find(|proxy| own(proxy)) {
                None => format!("proxy '{backend}'"),
                Some(proxy) if has_server(proxy, server) => return None,
                Some(_) => {
                    comma = ",";
                    format!("server '{server}' in proxy '{backend}'")
                }
            }
        }
        _ => return None,
    };
    Some(reference_error(reference, format!("unable to find {what}{comma} referenced in arg {number} of")))
}

/// Builds the error for an omitted argument that defaults to the current proxy, when that proxy is of the
/// wrong kind. For example, the fetch needs a backend but is used in a frontend.
fn missing_capability(reference: &Reference, side: &str) -> Diagnostic {
    let Reference { proxy, index, .. } = reference;
    let mut finding =
        reference_error(reference, format!("proxy '{proxy}', referenced in arg {} of", index + 1));
    finding.message.pop();
    finding.message.push_str(&format!(", has not {side} capability."));
    finding
}

fn reference_error(reference: &Reference, text: String) -> Diagnostic {
    let Reference { place, keyword, fetch, expression_context, proxy, .. } = reference;
    let (kind, expression_context) = match *expression_context {
        "" => ("ACL keyword", String::new()),
        expression_context => ("sample fetch keyword", format!(" in {expression_context}")),
    };
    let whose = match fetch {
        Some(fetch) => format!("conversion keyword '{keyword}' for {kind} '{fetch}'"),
        None => format!("{kind} '{keyword}'"),
    };
    let message = format!("parsing [{place}]: {text} {whose}{expression_context} in proxy '{proxy}'.");
    Diagnostic { severity: Severity::Alert, place: Some(place.clone()), span: None, message, help: None }
}
