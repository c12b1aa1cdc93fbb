//! Checks on the workspace layout that keep build times short.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Returns each package in `cargo tree` with its enabled features. `edges` selects the kinds of dependency,
/// for example `normal,build`.
fn resolve(edges: &str, has_default_features: bool) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--workspace", "--prefix=none", "--format={p} {f}", "--edges", edges])
        .args((!has_default_features).then_some("--no-default-features"))
        .current_dir(env!("LB_ROOT"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|line| line.replace(" (*)", "")).collect()
}

/// The binary and the tests must enable the same Cargo features. If only a dev-dependency enabled a feature
/// of some crate, `./tests/run` would compile that crate and all its dependents twice.
#[test]
fn binary_and_tests_share_one_feature_set() {
    // Cargo may have downloaded only the crates of this build.
    let has_default_features = cfg!(feature = "aws-lc");
    let demo = resolve("normal,build", has_default_features);
    let tests = resolve("normal,build,dev", has_default_features);
    let rebuilt: Vec<_> = demo.difference(&tests).collect();
    assert!(
        rebuilt.is_empty(),
        "the tests enable more features of {rebuilt:?}; enable them in lb-harness too"
    );
}

/// Cargo would rebuild the suites after each edit to the product.
#[test]
fn suites_depend_on_no_crate_of_the_product() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--package=lb-suites", "--no-default-features", "--prefix=none"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let own: BTreeSet<_> =
        names.filter(|name| name.starts_with("lb") || name.starts_with("haproxy")).collect();
    assert_eq!(own, BTreeSet::from(["lb-harness", "lb-suites"]));
}

/// A member that depended on lb's default features would bring AWS-LC into every build of the workspace.
#[test]
fn no_default_features_selects_the_systems_openssl() {
    let packages = resolve("normal,build,dev", false);
    assert!(packages.iter().any(|package| package.starts_with("openssl-sys ")), "{packages:?}");
    assert!(!packages.iter().any(|package| package.contains("aws-lc-sys")), "{packages:?}");
}

/// Cargo silently ignores a file that no module or manifest names.
#[test]
fn every_suite_is_compiled() {
    fn check(parent: &Path) {
        let declarations = std::fs::read_to_string(parent).unwrap();
        for path in std::fs::read_dir(parent.with_file_name("")).unwrap().map(|entry| entry.unwrap().path()) {
            let main = path.join("main.rs");
            let module = path.join("mod.rs");
            if main.exists() {
                assert!(include_str!("../../Cargo.toml").contains(main.to_str().unwrap()), "{path:?}");
            } else if module.exists() || path != parent && path.extension() == Some("rs".as_ref()) {
                assert!(
                    declarations.contains(&format!("mod {};", path.file_stem().unwrap().display())),
                    "{path:?}"
                );
            }
            if module.exists() {
                check(&module);
            }
        }
    }
    check("suites/main.rs".as_ref());
    check("support/mod.rs".as_ref());

    for entry in std::fs::read_dir(".").unwrap() {
        let path = entry.unwrap().path();
        let is_module = path.extension() == Some("rs".as_ref()) || path.join("mod.rs").exists();
        let is_rust = is_module || path.join("main.rs").exists();
        let is_checked = path.ends_with("suites") || path.ends_with("support");
        assert!(is_checked || !is_rust, "{path:?} belongs in tests/suites");
    }
}

/// `./tests/run` and `cargo test --workspace` would silently leave out any other crate.
#[test]
fn every_crate_is_a_member_or_excluded() {
    let output = Command::new(env!("CARGO")).args(["metadata", "--frozen", "--no-deps"]).output().unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let members: Vec<&Path> =
        packages.iter().map(|package| Path::new(package["manifest_path"].as_str().unwrap())).collect();
    let workspace = include_str!("../../../Cargo.toml");
    let excluded = workspace.lines().find(|line| line.starts_with("exclude = ")).unwrap();

    let mut find = Command::new("find");
    find.args(["examples", "fuzz", "haproxy-cfg-parser", "lb-cluster", "lb-core", "tests"]);
    find.current_dir(env!("LB_ROOT"));
    find.args(["-name", "target", "-prune", "-o", "-name", "Cargo.toml", "-print"]);
    let found = find.output().unwrap();
    assert!(found.status.success(), "{found:?}");
    for manifest in String::from_utf8_lossy(&found.stdout).lines() {
        let directory = manifest.strip_suffix("/Cargo.toml").unwrap();
        let is_member = members.iter().any(|member| member.ends_with(manifest));
        assert!(is_member || excluded.contains(&format!("\"{directory}\"")), "{manifest}");
    }
}

/// `test = false` saves build time, but would hide a unit test that is added to the library later.
#[test]
fn libraries_that_are_not_tested_contain_no_tests() {
    let output = Command::new(env!("CARGO")).args(["metadata", "--frozen", "--no-deps"]).output().unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    for target in packages.iter().flat_map(|package| package["targets"].as_array().unwrap()) {
        if target["kind"][0] == "lib" && target["test"] == false {
            let sources = Path::new(target["src_path"].as_str().unwrap()).parent().unwrap();
            let found =
                Command::new("grep").args(["-rlE", r"#\[(tokio::)?test"]).arg(sources).output().unwrap();
            assert_eq!(found.status.code(), Some(1), "{found:?}");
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
    let own = patches(include_str!("../../../Cargo.toml"));
    let example = patches(include_str!("../../../examples/module/Cargo.toml"));
    assert!(!own.is_empty());
    assert_eq!(example.iter().map(|line| line.replace("../../", "")).collect::<Vec<_>>(), own);
    let names = |lines: &[&'static str]| lines.iter().map(|line| line.split(' ').next()).collect::<Vec<_>>();
    assert_eq!(names(&patches(include_str!("../../../docs/pingora-and-modules.md"))), names(&own));
}
