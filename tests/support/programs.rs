//! Locates the workspace's programs, which are built beside the tests.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The directory of the build to which this test belongs, such as `target/debug`.
static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let test = env::current_exe().unwrap();
    let directory = test.ancestors().nth(2).unwrap();
    // `./tests/run` builds the programs. `cargo test` does not, because the suites do not depend on them.
    if let Some(cargo) = env::var_os("CARGO") {
        build(Command::new(cargo), directory);
    }
    directory.to_owned()
});

fn build(mut cargo: Command, directory: &Path) {
    cargo.args(["build", "--quiet", "--workspace", "--bins"]).current_dir(env!("LB_ROOT"));
    if !directory.ends_with("debug") {
        cargo.arg("--profile").arg(directory.file_name().unwrap());
    }
    if !cfg!(feature = "aws-lc") {
        cargo.arg("--no-default-features");
    }
    // Cargo describes the test's package in these variables. Build scripts that read them would run again.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    assert!(cargo.status().unwrap().success(), "{cargo:?} failed");
}

/// Returns the path of the program `name`, such as `lb-example-db`.
pub(crate) fn built(name: &str) -> PathBuf {
    DIRECTORY.join(name)
}

/// Returns the path of the lb under test, which `LB_PROGRAM` can override.
pub(crate) fn lb() -> &'static str {
    static PATH: LazyLock<String> =
        LazyLock::new(|| env::var("LB_PROGRAM").unwrap_or_else(|_| built("lb").to_str().unwrap().to_owned()));
    &PATH
}
