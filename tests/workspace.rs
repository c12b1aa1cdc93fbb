//! Checks on the workspace layout that keep build times short.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns each package in `cargo tree` with its enabled features. `edges` selects the kinds of dependency,
/// for example `normal,build`.
fn resolve(edges: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--workspace",
            "--prefix",
            "none",
            "--format",
            "{p} {f}",
            "--edges",
            edges,
        ])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(" (*)", "")).collect()
}

/// The binary and the tests must enable the same Cargo features. If only a dev-dependency enabled a feature
/// of some crate, `./tests/run` would compile that crate and all its dependents twice.
#[test]
fn binary_and_tests_share_one_feature_set() {
    let (demo, tests) = (resolve("normal,build"), resolve("normal,build,dev"));
    let rebuilt: Vec<_> = demo.difference(&tests).collect();
    assert!(
        rebuilt.is_empty(),
        "the tests enable more features of {rebuilt:?}; enable them in lb-harness too"
    );
}

/// `Cargo.toml` sets `autotests = false`, so Cargo silently ignores a test suite unless it is listed there
/// or in `tests/main.rs`.
#[test]
fn every_suite_is_compiled() {
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if path.join("main.rs").exists() {
            assert!(include_str!("../Cargo.toml").contains(&format!("\"tests/{name}/main.rs\"")), "{name}");
        } else if name != "main" && (path.extension() == Some("rs".as_ref()) || path.join("mod.rs").exists())
        {
            assert!(include_str!("main.rs").contains(&format!("\nmod {name};")), "{name}");
        }
    }
}

/// Cargo applies `[patch]` only in the root workspace, so programs that embed lb must repeat the section.
#[test]
fn example_module_and_manual_repeat_the_patches() {
    let patches = |text: &'static str| -> Vec<&'static str> {
        let section = text.split_once("[patch.crates-io]\n").unwrap().1.lines();
        section.take_while(|line| line.contains(' ')).filter(|line| !line.starts_with('#')).collect()
    };
    let own = patches(include_str!("../Cargo.toml"));
    let example = patches(include_str!("../examples/module/Cargo.toml"));
    assert!(!own.is_empty());
    assert_eq!(example.iter().map(|line| line.replace("../../", "")).collect::<Vec<_>>(), own);
    let names = |lines: &[&'static str]| lines.iter().map(|line| line.split(' ').next()).collect::<Vec<_>>();
    assert_eq!(names(&patches(include_str!("../docs/modules.md"))), names(&own));
}
