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
            "modernise rebased tables",
            "parse",
            "check",
            "section",
            "rule",
            "expr",
            "context",
            "directive extension language render value",
            "diagnostic lex model",
            "environment fingerprint raw source suggest world",
        ],
    ),
    (
        "lb-cluster",
        &[
            "cluster",
            "status",
            // These start a node and pass the requests from other nodes to the services.
            "raft::group raft::node::startup raft::prepared raft::service",
            "command_replication",
            "table_replication",
            "files",
            "secret_replication",
            "health",
            "control",
            "raft",
            "vip",
            "messages peer_tasks",
            "state store transport track notify counts events",
            "runtime urgency sys",
        ],
    ),
    (
        "lb-core/wire",
        &[
            "connect proxy_protocol",
            "http net",
            "protocol_counters",
            "sessions",
            "process thread",
            "tuning",
            "clock rdp sys tls_hello",
        ],
    ),
    (
        "lb-core",
        &[
            "engine",
            "listen stats::page stats::prometheus",
            "modules",
            "admin extension",
            "compile",
            "stats activity ocsp_update syslog tasks",
            "sys",
        ],
    ),
    (
        "lb-core/proxy",
        &[
            "transfer",
            "testing change",
            "compile",
            // Layer of the modules that run as tasks and perform network I/O.
            "http::carried http::client http::exchange http::multiplex http::private http::relay tcp arrival datagram",
            // These modules implement the configuration's directives, rules and sample fetches. They depend
            // on each other, so they share one layer.
            "exchange sample acl rule log proxy server balance forwarded connect service check discover resolve mail plan table peers http http_client filter module",
            "handle lease privileged task",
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
