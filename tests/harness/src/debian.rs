//! Programs that the outside suites run: of the system's Debian packages, and HAProxy and vtest of `tests/oracle`.
//!
//! A test whose program is absent is skipped, or fails under `LB_DEMAND_TOOLS=1`, which `.ci/run` sets.

use crate::oracle;
use std::env;
use std::path::PathBuf;

/// A program and what has it.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    /// The file name, looked for in `PATH` and the system's `sbin` folders; the oracle's in its own.
    pub program: &'static str,
    /// The package to `apt-get install`, or [`oracle::SCRIPT`].
    pub package: &'static str,
}

/// The proxy whose answers are right.
pub const HAPROXY: Tool = Tool { program: "haproxy", package: oracle::SCRIPT };
/// The runner of `.vtc` files.
pub const VTEST: Tool = Tool { program: "vtest", package: oracle::SCRIPT };
/// The web server behind the proxies, and a proxy to compare with.
pub const NGINX: Tool = Tool { program: "nginx", package: "nginx-light" };
/// Counts instructions.
pub const VALGRIND: Tool = Tool { program: "valgrind", package: "valgrind" };
/// The load.
pub const WRK: Tool = Tool { program: "wrk", package: "wrk" };
/// The load by HTTP/2.
pub const H2LOAD: Tool = Tool { program: "h2load", package: "nghttp2-client" };
/// The server that scrapes metrics, and its tool that checks them.
pub const PROMETHEUS: Tool = Tool { program: "prometheus", package: "prometheus" };
/// See [`PROMETHEUS`].
pub const PROMTOOL: Tool = Tool { program: "promtool", package: "prometheus" };
/// PostgreSQL's client.
pub const PSQL: Tool = Tool { program: "psql", package: "postgresql-client" };
/// Asks whether a PostgreSQL server is ready.
pub const PG_ISREADY: Tool = Tool { program: "pg_isready", package: "postgresql-client" };
/// A browser.
pub const CHROMIUM: Tool = Tool { program: "chromium", package: "chromium" };
/// What drives it.
pub const CHROMEDRIVER: Tool = Tool { program: "chromedriver", package: "chromium-driver" };

/// Creates network namespaces and interfaces.
pub const IP: Tool = Tool { program: "ip", package: "iproute2" };
/// Manages the kernel's packet filter.
pub const NFT: Tool = Tool { program: "nft", package: "nftables" };
/// The VRRP daemon that lb replaces.
pub const KEEPALIVED: Tool = Tool { program: "keepalived", package: "keepalived" };

impl Tool {
    /// Returns the program's path, or marks the current test as skipped.
    #[track_caller]
    pub fn require(self) -> Option<PathBuf> {
        require_all([self]).map(|[path]| path)
    }
    /// Where the program is, or nothing when it isn't installed.
    pub fn find(self) -> Option<PathBuf> {
        if self.package == oracle::SCRIPT {
            return Some(oracle::folder().join("bin").join(self.program)).filter(|file| file.is_file());
        }
        let path = env::var_os("PATH").unwrap_or_default();
        env::split_paths(&path)
            .chain(["/usr/sbin".into(), "/usr/local/sbin".into(), "/sbin".into()])
            .map(|folder| folder.join(self.program))
            .find(|file| file.is_file())
    }
}

/// Whether a missing tool is a failure (`LB_DEMAND_TOOLS=1`) and not a reason to skip.
pub fn demanded() -> bool {
    env::var_os("LB_DEMAND_TOOLS").is_some_and(|value| value == "1")
}

/// Returns the paths of all `tools`, or marks the current test as skipped.
#[track_caller]
pub fn require_all<const N: usize>(tools: [Tool; N]) -> Option<[PathBuf; N]> {
    find_all(tools).map_err(crate::skip::missing_tool).ok()
}

/// Finds all of `tools`, or says in one sentence which are missing and how to get them.
///
/// # Errors
/// The sentence, when at least one is missing.
pub fn find_all<const N: usize>(tools: [Tool; N]) -> Result<[PathBuf; N], String> {
    let found = tools.map(Tool::find);
    let missing: Vec<Tool> =
        tools.iter().zip(&found).filter(|(_, found)| found.is_none()).map(|(tool, _)| *tool).collect();
    if missing.is_empty() {
        return Ok(found.map(Option::unwrap_or_default));
    }
    let programs: Vec<&str> = missing.iter().map(|tool| tool.program).collect();
    let (fetched, packages): (Vec<&str>, Vec<&str>) =
        missing.iter().map(|tool| tool.package).partition(|package| *package == oracle::SCRIPT);
    let fetch = fetched.first().map(|script| (*script).to_owned());
    let install = (!packages.is_empty()).then(|| format!("apt-get install {}", packages.join(" ")));
    let how: Vec<String> = fetch.into_iter().chain(install).collect();
    Err(format!("not installed: {} ({})", programs.join(", "), how.join("; ")))
}
