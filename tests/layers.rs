//! Checks module layering: no module refers to a higher layer, so a crate can be read bottom-up.

use lb_harness::layers::violations;
use std::path::Path;

/// Crate directories, each with its layers from highest to lowest. Modules in one layer may refer
/// to each other.
const CRATES: &[(&str, &[&str])] = &[
    (
        "haproxy-cfg-parser",
        &[
            "print",
            "modernise tables",
            "parse",
            "check",
            "section",
            "rule",
            "expr",
            "context",
            "directive language render value",
            "diagnostic lex model",
            "environment raw source suggest world",
        ],
    ),
    (
        "lb-core/wire",
        &["connect proxy_protocol", "http net", "sessions", "process thread", "clock rdp sys tls_hello"],
    ),
    (
        "lb-core",
        &[
            "engine",
            "listen stats::page stats::prometheus",
            "admin extension",
            "compile",
            "stats activity ocsp_update",
            "sys",
        ],
    ),
    (
        "lb-core/proxy",
        &[
            "testing change",
            "compile",
            // Layer of the modules that run as tasks and perform network I/O.
            "http::client http::exchange http::multiplex http::private http::relay tcp arrival \
             check::driver check::script::run discover::run resolve::run log::deliver mail::deliver otel::deliver peers::run acme::run",
            // These modules implement the configuration's directives, rules and sample fetches. They depend
            // on each other, so they share one layer.
            "exchange sample acl rule log proxy server balance forwarded connect service check discover resolve mail otel plan table peers cache http acme http_client",
            "lease privileged task",
        ],
    ),
];

#[test]
fn no_module_depends_on_a_higher_layer() {
    let found = |(folder, floors): &(&str, &[&str])| {
        violations(&Path::new(folder).join("src/lib.rs"), floors).unwrap()
    };
    let found: Vec<String> = CRATES.iter().flat_map(found).collect();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}
