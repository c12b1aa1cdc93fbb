//! Checks module layering: no module refers to a higher layer, so a crate can be read bottom-up.

use lb_harness::layers::violations;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Crate directories, each with its layers from highest to lowest. Modules in one layer may refer
/// to each other.
const CRATES: &[(&str, &[&str])] = &[
    (
        ".",
        &[
            "commands",
            "launch",
            // The privileged side comes first, so that the worker cannot call it.
            "monitor",
            "worker",
            "channel",
            "load",
            // These need no configuration and no engine.
            "commands::cluster::import commands::halog",
            "cli",
            "sys",
        ],
    ),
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
            "directive extension language pinned render setting value",
            "diagnostic lex model",
            "byte_string",
            "environment file raw regex source suggest world",
        ],
    ),
    (
        "lb-cluster",
        &[
            "cluster",
            "management",
            "status",
            "raft",
            "replication replication::commands",
            "replication::tables",
            "replication::memory",
            "replication::sessions",
            "health",
            "control",
        ],
    ),
    (
        "lb-cluster/push",
        &[
            "standalone",
            "commands",
            "deploy",
            "freshness reread",
            "disk disk::writer",
            // The privileged process runs the layers from here on.
            "disk::config_file",
            "disk::archive disk::import disk::record",
            "disk::tree",
            // These perform no I/O.
            "deploy::step trial",
            "history register",
            "scope",
            "document",
            "change",
            "disk::tls_paths",
            "trial::availability freshness::ledger merge names",
        ],
    ),
    (
        "lb-cluster/vip",
        &[
            "agent announce backend drain handover holder interface kernel kind lease pair preference right route tie_breaker",
            "track notify",
            "sys",
        ],
    ),
    (
        "lb-cluster/consensus",
        &[
            "raft",
            "messages peer_tasks",
            "store counts events",
            "runtime simulation transport",
            "state urgency sys",
        ],
    ),
    ("lb-core/overrides", &["owner", "queue table written", "order record", "key value"]),
    (
        "lb-core/wire",
        &[
            "change lease task timeline",
            "channel connect proxy_protocol",
            "http net",
            "protocol_counters",
            "sessions",
            "process thread",
            "tuning",
            "backoff clock file line operation rdp sys text tls_hello",
        ],
    ),
    (
        "lb-core/engine",
        &[
            "engine",
            "listen stats::page stats::prometheus",
            "admin extension hold status",
            "compile",
            "stats activity checks dns judge ocsp_update peers syslog tasks",
            "sys",
        ],
    ),
    (
        "lb-core/proxy",
        &["transfer", "testing change", "compile", "serve", "builtin", "upstream", "model", "base"],
    ),
];

fn in_root(path: &str) -> PathBuf {
    Path::new(env!("LB_ROOT")).join(path)
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn no_module_depends_on_a_higher_layer() {
    let found =
        |(folder, layers): &(&str, &[&str])| violations(&in_root(folder).join("src/lib.rs"), layers).unwrap();
    let found: Vec<String> = CRATES.iter().flat_map(found).collect();
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

/// Returns the Rust files at or below `path`.
fn rust_files(path: &Path) -> Vec<PathBuf> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| rust_files(&entry.unwrap().path())).collect(),
        Err(_) if path.extension() == Some("rs".as_ref()) => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

fn lines(path: &Path) -> usize {
    rust_files(path).iter().map(|file| std::fs::read_to_string(file).unwrap().lines().count()).sum()
}

#[test]
fn mutually_dependent_modules_are_at_most_a_third_of_lb_proxy() {
    let source = in_root("lb-core/proxy/src");
    let model = lines(&source.join("model"));
    let all = lines(&source);
    assert!(model > 0 && model * 3 <= all, "`model` has {model} of {all} lines; move code to another layer");
}

/// The crates of the product, each with the lb crates on which it may depend. Every crate may also depend on the
/// parser, lb-wire and lb-tls, and all but lb-consensus, lb-vip and lb-overrides on lb-proxy; Cargo rejects a cycle among
/// those.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("lb-core/overrides", &[]),
    ("lb-core/engine", &["lb-overrides"]),
    ("lb-core/api", &["lb-engine", "lb-acme", "lb-pingora"]),
    ("lb-core/rehearsal", &["lb-engine", "lb-acme"]),
    ("lb-cluster/consensus", &["lb-overrides"]),
    ("lb-cluster/vip", &["lb-consensus"]),
    ("lb-cluster/push", &["lb-consensus", "lb-engine", "lb-overrides"]),
    ("lb-cluster", &["lb-consensus", "lb-engine", "lb-overrides", "lb-push", "lb-vip"]),
];

/// Returns the directories of the crates behind the facade, except the four at the bottom, with their allowed
/// dependencies.
fn inner_crates() -> Vec<(PathBuf, &'static [&'static str])> {
    let modules =
        std::fs::read_dir(in_root("lb-core/modules")).unwrap().map(|entry| (entry.unwrap().path(), &[][..]));
    DEPENDENCIES.iter().map(|(directory, allowed)| (in_root(directory), *allowed)).chain(modules).collect()
}

#[test]
fn only_the_program_depends_on_the_facade_and_no_module_on_another() {
    for (directory, allowed) in inner_crates() {
        let manifest = std::fs::read_to_string(directory.join("Cargo.toml")).unwrap();
        let lines = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
        let names =
            lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split(['.', ' ']).next());
        let own: Vec<_> = names.filter(|name| name.starts_with("lb-")).collect();
        assert!(!own.is_empty(), "{}", directory.display());
        for name in own {
            let is_allowed = ["lb-wire", "lb-tls", "lb-proxy"].contains(&name) || allowed.contains(&name);
            assert!(is_allowed, "{} depends on {name}", directory.display());
        }
    }
}

/// An edit to lb-proxy must not rebuild these crates or their tests.
#[test]
fn lb_consensus_and_lb_vip_do_not_depend_on_lb_proxy() {
    for package in ["lb-consensus", "lb-vip"] {
        let output = Command::new(env!("CARGO"))
            .args(["tree", "--frozen", "--prefix=none", "--edges=normal,build,dev", "--package", package])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let tree = String::from_utf8_lossy(&output.stdout);
        let depends_on = |name: &str| tree.lines().any(|line| line.split(' ').next() == Some(name));
        assert!(depends_on("lb-wire"), "cannot read the output of 'cargo tree':\n{tree}");
        assert!(!depends_on("lb-proxy"), "{package} depends on lb-proxy, directly or indirectly");
    }
}
