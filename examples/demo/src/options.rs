//! Command-line parsing.

use crate::address::Network;
use std::path::PathBuf;
use std::time::Duration;

/// Text printed by `--help`.
pub const USAGE: &str = "\
usage: run [OPTION...]          build and run db1, app1, app2, web1, web2, lb1, lb2, lb3 until Ctrl-C
  --release                     use an optimised build, for measurements (must be the first option)
  --data DIR                    directory for the database and logs (target/demo)
  --proxy PROGRAM               run one instance of PROGRAM, such as haproxy, instead of three lb nodes
  --configuration FILE          proxy configuration (examples/haproxy.cfg)
  --postgres                    run PostgreSQL (must be installed) as a primary and a standby: db1 and db2
  --network ADDRESS             loopback /24 network, to run several demos at once (127.0.0.0)
  --restart-after SECONDS       delay before restarting a tier that has exited (5)
  --rate NUMBER                 requests per second from each of the demo's three clients; 0 for none (10)
       run --kill NAME          kill a tier of the running demo (SIGKILL)
       run --stop NAME          stop a tier gracefully (SIGTERM)
       run --backup FILE        back up the running demo's database to FILE
       run --restore FILE       restore the running demo's database from FILE";

/// Action selected on the command line.
#[derive(Debug)]
pub enum Command {
    /// Start the whole demo.
    Run,
    /// Kill or stop one process of the running demo. Holds `kill` or `stop`, and a name such as `app1`.
    Signal(&'static str, String),
    /// Write the running demo's database to this file (`--backup`), or restore it from the file
    /// (`--restore`).
    Copy(&'static str, PathBuf),
}

/// Parsed command-line options.
#[derive(Debug)]
pub struct Options {
    pub command: Command,
    /// Directory for the database, sockets and logs.
    pub data: PathBuf,
    /// `--proxy`: a load balancer binary, such as `haproxy`. One instance of it replaces the three lb nodes.
    pub proxy: Option<PathBuf>,
    /// Configuration file of the load balancer.
    pub configuration: PathBuf,
    /// Additional configuration file for the three-node cluster.
    pub cluster: PathBuf,
    /// Whether the database is PostgreSQL with a standby.
    pub postgres: bool,
    /// The loopback /24 network from which the demo takes all its addresses.
    pub network: Network,
    /// Delay before a tier that has exited is restarted.
    pub restart_after: Duration,
    /// Requests per second from each of the demo's clients.
    pub rate: u16,
    /// Whether the nodes run private copies of the configuration, which a push may replace. A user's own file runs in
    /// place, because it may refer to files beside it.
    pub accepts_pushes: bool,
}

/// Parses the command line. Returns `None` if help was requested.
///
/// # Errors
/// Fails on an unknown option or an invalid value.
pub fn parse() -> Result<Option<Options>, lexopt::Error> {
    use lexopt::prelude::{Long, Short, ValueExt as _};
    let examples = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let mut options = Options {
        command: Command::Run,
        data: std::env::temp_dir().join("lb-demo"),
        proxy: None,
        configuration: examples.join("haproxy.cfg"),
        cluster: examples.join("demo/cluster.cfg"),
        postgres: false,
        network: Network::default(),
        restart_after: Duration::from_secs(5),
        rate: 10,
        accepts_pushes: true,
    };
    let mut arguments = lexopt::Parser::from_env();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("data") => options.data = arguments.value()?.into(),
            Long("proxy") => {
                options.proxy = Some(arguments.value()?.into());
                options.accepts_pushes = false;
            }
            Long("configuration") => {
                options.configuration = arguments.value()?.into();
                options.accepts_pushes = false;
            }
            Long("rate") => options.rate = arguments.value()?.parse()?,
            Long("restart-after") => {
                options.restart_after = Duration::from_secs(arguments.value()?.parse()?);
            }
            Long("network") => options.network = arguments.value()?.parse()?,
            Long("postgres") => options.postgres = true,
            Long("backup") => options.command = Command::Copy("--backup", arguments.value()?.into()),
            Long("restore") => options.command = Command::Copy("--restore", arguments.value()?.into()),
            Long("kill") => options.command = Command::Signal("kill", arguments.value()?.string()?),
            Long("stop") => options.command = Command::Signal("stop", arguments.value()?.string()?),
            Long("help") | Short('h') => return Ok(None),
            other => return Err(other.unexpected()),
        }
    }
    Ok(Some(options))
}
