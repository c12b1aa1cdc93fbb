//! The files of the web console, which is an ordinary client of the API.

use crate::message::Response;

/// Trusted Types make the browser refuse every assignment that would turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

macro_rules! embed {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../console/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embed![
    "index.html",
    "style.css",
    "icon.svg",
    "main.js",
    "api.js",
    "dom.js",
    "widgets.js",
    "clocks.js",
    "problems.js",
    "source.js",
    "chart.js",
    "overview.js",
    "load.js",
    "map.js",
    "timeline.js",
    "servers.js",
    "certificates.js",
    "requests.js",
    "changes.js"
];

/// Returns whether a link on another site may lead to `path`. These pages hold no data and change nothing.
pub(crate) fn is_landing_page(path: &str) -> bool {
    matches!(path, "/" | "/console" | "/console/")
}

pub(crate) fn file(path: &str) -> Option<Response> {
    let name = match path {
        "/" | "/console" => return Some(Response::default().status(302).header("location", "console/")),
        "/console/" => "index.html",
        _ => path.strip_prefix("/console/")?,
    };
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    let media_type = match name.rsplit('.').next()? {
        "html" => "text/html",
        "css" => "text/css",
        "svg" => "image/svg+xml",
        _ => "text/javascript",
    };
    let response = Response::new(&format!("{media_type}; charset=utf-8"), content.as_bytes().into());
    Some(response.status(200).header("content-security-policy", POLICY))
}
