//! Bans idioms that save a line at the reader's expense, and for which clippy has no lint. Also bans messages that
//! bypass `tracing`.

use std::process::Command;

struct Ban {
    /// An extended regular expression.
    pattern: &'static str,
    advice: &'static str,
}

const BANS: [Ban; 3] = [
    Ban {
        pattern: r"^ *(let )?\([a-z0-9_.* ]+,[a-z0-9_.*, ]+\) = \(.*, .*\);$",
        advice: "assign one value per statement",
    },
    Ban { pattern: r"\.filter\(\|_\|", advice: "test the condition with `if`" },
    Ban { pattern: r"\.then_some\(\(\)\)", advice: "return early with `if`" },
];

const SOURCES: [&str; 7] =
    ["examples", "fuzz", "haproxy-cfg-parser", "lb-cluster", "lb-core", "src", "tests"];

#[test]
fn the_source_has_no_banned_idiom() {
    for Ban { pattern, advice } in BANS {
        let mut grep = Command::new("grep");
        grep.args(["-rnE", "--include=*.rs", "--exclude-dir=target", pattern]).args(SOURCES);
        grep.current_dir(env!("LB_ROOT"));
        let output = grep.output().unwrap();

        // grep exits with 1 if nothing matches, and with 2 after an error.
        let lines = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{advice}:\n{lines}");
    }
}

/// The only files of the product that access standard error.
const STDERR_USERS: [&str; 8] = [
    // The subscriber, and the errors of subcommands.
    "src/cli/message.rs",
    "src/cli/trace.rs",
    // The output of commands.
    "src/commands/cluster/push/progress.rs",
    "src/commands/ctl/mod.rs",
    "src/commands/flags.rs",
    "src/commands/halog/mod.rs",
    // The allocator, whose message must not allocate.
    "src/sys/memory/exhaustion.rs",
    // The traffic log's target `stderr`.
    "lb-core/proxy/src/model/log/target.rs",
];

#[test]
fn messages_go_through_tracing() {
    let mut grep = Command::new("grep");
    grep.args([
        "-rlE",
        "--include=*.rs",
        "--exclude-dir=target",
        "--exclude-dir=tests",
        "--exclude=tests.rs",
    ]);
    grep.arg(r"\beprint(ln)?!|\bio::stderr\b|\bstderr\(\)|STDERR_FILENO");
    grep.current_dir(env!("LB_ROOT"));
    let output = grep.args(["haproxy-cfg-parser/src", "lb-cluster", "lb-core", "src"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let files = String::from_utf8_lossy(&output.stdout);
    let others = Vec::from_iter(files.lines().filter(|file| !STDERR_USERS.contains(file)));
    assert!(others.is_empty(), "call `process::report` or a macro of `tracing` in {others:?}");
}
