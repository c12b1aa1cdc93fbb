//! Builds the test binaries with Cargo.

use crate::Result;
use crate::options::Options;
use crate::test::Invocation;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Name of the test binary built from `tests/suites/main.rs`, in which each top-level module is a separate test
/// suite.
const SUITES: &str = "suites";

/// A test binary.
#[derive(Debug)]
pub struct Binary {
    /// Command that runs the binary in its package's directory, as Cargo does.
    pub invocation: Invocation,
    /// Prefix for the names of the binary's tests.
    pub prefix: String,
}

#[derive(Debug)]
struct Package {
    id: String,
    name: String,
    directory: PathBuf,
    has_library: bool,
}

/// The members of the workspace.
#[derive(Debug)]
pub struct Workspace {
    packages: Vec<Package>,
}

impl Workspace {
    /// Reads the workspace of the current directory.
    pub fn read() -> Result<Self> {
        let metadata: Value =
            serde_json::from_str(&cargo(&["metadata", "--format-version=1", "--no-deps"])?)?;
        let package = |package: &Value| Package {
            id: text(&package["id"]).into(),
            name: text(&package["name"]).into(),
            directory: Path::new(text(&package["manifest_path"])).with_file_name(""),
            has_library: items(&package["targets"]).any(|target| target["kind"][0] == "lib"),
        };
        Ok(Self { packages: items(&metadata["packages"]).map(package).collect() })
    }

    /// Builds the tests and returns the binaries of the selected packages.
    pub fn build(&self, options: &Options) -> Result<Vec<Binary>> {
        if let Some(name) =
            options.packages.iter().find(|name| self.packages.iter().all(|p| p.name != **name))
        {
            return Err(format!("the workspace has no package '{name}'").into());
        }

        let is_selected =
            |package: &Package| options.packages.is_empty() || options.packages.contains(&package.name);
        let mut arguments = Vec::new();
        if options.only_libraries {
            // Also pass the binary-only packages to Cargo, although `--lib` builds nothing in them. They
            // affect which features Cargo enables in shared dependencies, so omitting them could force a
            // rebuild.
            let packages =
                self.packages.iter().filter(|package| is_selected(package) || !package.has_library);
            arguments.extend(["test", "--no-run", "--lib"]);
            arguments.extend(packages.flat_map(|package| ["--package", &package.name]));
        } else {
            // `cargo test` would not build the programs, because the suites do not depend on them.
            arguments.extend(["build", "--workspace", "--bins", "--tests"]);
        }
        arguments.push("--message-format=json-render-diagnostics");
        arguments.extend(options.cargo_flags.iter().map(String::as_str));

        let mut binaries = Vec::new();
        for line in cargo(&arguments)?.lines() {
            let message: Value = serde_json::from_str(line)?;
            let package = self.packages.iter().find(|package| message["package_id"] == package.id.as_str());
            if let Some(package) = package
                && let Some(executable) = message["executable"].as_str()
                && message["profile"]["test"] == true
                && is_selected(package)
            {
                let invocation = Invocation::new(executable, &package.directory);
                binaries.push(Binary { invocation, prefix: prefix(&package.name, &message["target"]) });
            }
        }
        binaries.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        Ok(binaries)
    }

    /// Returns the command that runs the documentation tests.
    pub fn doc_tests(&self, options: &Options) -> Invocation {
        let flags = options.cargo_flags.iter().map(String::as_str).filter(|flag| *flag != "--timings");
        Invocation::new("cargo", Path::new(".")).with(["test", "--workspace", "--doc"]).with(flags)
    }
}

/// Returns the prefix for the names of a binary's tests: `CRATE::` for unit tests and `CRATE::TARGET::` for
/// integration tests. The tests of lb-suites omit `CRATE::`.
fn prefix(package: &str, target: &Value) -> String {
    let name = text(&target["name"]);
    let crate_name = package.replace('-', "_");
    if target["kind"][0] != "test" {
        format!("{crate_name}::")
    } else if package != "lb-suites" {
        format!("{crate_name}::{name}::")
    } else if name == SUITES {
        String::new()
    } else {
        format!("{name}::")
    }
}

/// Runs Cargo with its progress visible, and returns its standard output.
fn cargo(arguments: &[&str]) -> Result<String> {
    let output = Command::new("cargo").args(arguments).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("cargo {} failed", arguments.first().unwrap_or(&"")).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
