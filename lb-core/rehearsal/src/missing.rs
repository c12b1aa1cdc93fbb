//! Explains why a fetch or converter has no value.

use lb_proxy::model::exchange::Exchange;

/// Returns the likely reason why the fetch `key`, such as `req.hdr(host)`, has no value.
pub(crate) fn fetch_reason(key: &str, exchange: &Exchange) -> String {
    let (name, argument) = key.trim_end_matches(')').split_once('(').unwrap_or((key, ""));
    let argument = argument.split(',').next().unwrap_or_default();
    let name_contains = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let is_response = ["res.", "shdr", "scook", "status"].iter().any(|start| name.starts_with(start));
    let message = if is_response { "response" } else { "request" };
    let is_decrypted = exchange.session.tls.is_some();
    let is_http = name_contains(&["hdr", "cook", "path", "url", "query", "base", "method", "body"]);

    match name {
        "var" => format!("no rule has set {argument} in this scope"),
        "env" => format!("${argument} is not set"),
        _ if name.starts_with("lua.") => "scripts are not run".into(),
        _ if name.starts_with("ssl_") && !is_decrypted => "the 'bind' line has no 'ssl'".into(),
        "ssl_fc_sni" => "the client sent no server name".into(),
        _ if name.starts_with("ssl_c_") => "the client sent no certificate".into(),
        _ if name_contains(&["req.ssl_", "req_ssl_"]) && is_decrypted => {
            "the listener has consumed the ClientHello; use the ssl_fc_ fetches".into()
        }
        _ if name_contains(&["req.ssl_", "req_ssl_"]) => "no ClientHello with this field has arrived".into(),
        _ if name_contains(&["payload", "rdp_"]) => "those bytes have not arrived".into(),
        _ if name.starts_with("capture.") => "nothing was captured in that slot".into(),
        _ if is_response && exchange.response.status == 0 => "there is no response yet".into(),
        _ if is_http && !is_response && exchange.response.status != 0 => {
            "the request is gone once a response has arrived; keep the value in a txn. variable".into()
        }
        _ if is_http && exchange.request.target().is_empty() => {
            "no HTTP request has been read at this point".into()
        }
        _ if name_contains(&["hdr"]) => format!("the {message} has no such '{argument}' header"),
        _ if name_contains(&["cook"]) => format!("the {message} has no cookie '{argument}'"),
        _ if name_contains(&["body"]) => "the part of the body that has arrived lacks it".into(),
        _ if name_contains(&["urlp", "url_param"]) => format!("the query has no parameter '{argument}'"),
        "query" => "the URL has no query".into(),
        _ if name_contains(&["http_auth"]) => "the request has no such credentials".into(),
        _ if name.starts_with("sc") => {
            "no rule tracks that counter, or its table does not store this value".into()
        }
        _ => format!("{name} is not available here, but can be assumed"),
    }
}

pub(crate) fn converter_reason(key: &str) -> String {
    if key.starts_with("map") {
        format!("{key} has no entry for its input, and no default")
    } else {
        format!("{key} has no result for its input")
    }
}
