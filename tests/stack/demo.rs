//! The demo as a child: `lb-example-demo`, which starts all the others.

use lb_harness::{Launch, Proxy, debian, eventually, loopback::Network, skip};
use nix::sys::signal::Signal;
use openssl::ssl::{SslConnector, SslMethod};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// No wait is longer.
pub const LIMIT: Duration = Duration::from_secs(40);

/// Returns the program under test: lb, or the one that `STACK_TEST_PROGRAM` names.
pub fn proxy() -> PathBuf {
    std::env::var_os("STACK_TEST_PROGRAM").unwrap_or_else(|| env!("CARGO_BIN_EXE_lb").into()).into()
}

/// Returns [`proxy`] and, unless `STACK_TEST_PROGRAM` is set, HAProxy.
pub fn proxies() -> Vec<PathBuf> {
    let lb = proxy();
    if std::env::var_os("STACK_TEST_PROGRAM").is_some() {
        return vec![lb];
    }
    [lb].into_iter().chain(debian::HAPROXY.require()).collect()
}

/// The running demo.
pub struct Demo {
    program: Proxy,
    executable: PathBuf,
    data: TempDir,
    addresses: HashMap<String, SocketAddr>,
}

impl Demo {
    /// Starts it with this balancer; nothing when the programs were not built: tests of the whole workspace build them.
    pub fn start(proxy: &Path) -> Option<Self> {
        Self::start_with(proxy, &[])
    }

    /// The same, with more options.
    pub fn start_with(proxy: &Path, options: &[&str]) -> Option<Self> {
        let executable = Path::new(env!("CARGO_BIN_EXE_lb")).with_file_name("lb-example-demo");
        for program in ["demo", "db", "postgres", "app", "web"] {
            if !executable.with_file_name(format!("lb-example-{program}")).is_file() {
                skip::missing_tool(format_args!("lb-example-{program} is not built (./tests/run builds it)"));
                return None;
            }
        }
        let data = tempfile::Builder::new().prefix("lb-demo-").tempdir().unwrap();
        // PostgreSQL runs as another user when this is root, who must reach its folder.
        fs::set_permissions(data.path(), fs::Permissions::from_mode(0o711)).unwrap();
        let mut launch = Launch::server(&executable).arg("--restart-after").arg("1");
        launch = launch.arg("--network").arg(Network::reserve().unwrap().host(0).to_string());
        // lb is what it starts by itself: three of them.
        if proxy != Path::new(env!("CARGO_BIN_EXE_lb")) {
            launch = launch.arg("--proxy").arg(proxy);
        }
        for option in options {
            launch = launch.arg(option);
        }
        let mut program = launch.arg("--data").arg(data.path()).start().unwrap();
        let up = eventually(LIMIT, || program.stdout().contains("all is up") || !program.is_running());
        assert!(up && program.is_running(), "{}{}", program.stdout(), program.stderr());
        let addresses = fs::read_to_string(data.path().join("addresses")).unwrap();
        let pair = |line: &str| {
            let (name, value) = line.split_once('=').unwrap();
            (name.to_owned(), value.parse().unwrap())
        };
        let addresses = addresses.lines().map(pair).collect();
        Some(Self { program, executable, data, addresses })
    }

    pub fn address(&self, name: &str) -> SocketAddr {
        self.addresses[name]
    }

    /// The answer to a request over TLS, by a client that trusts the demo's authority alone.
    pub fn ask_encrypted(&self, path: &str) -> String {
        let to = self.address("HTTPS");
        let mut client = SslConnector::builder(SslMethod::tls_client()).unwrap();
        client.set_ca_file(self.data.path().join("tls/ca.pem")).unwrap();
        let mut stream =
            client.build().connect(&to.ip().to_string(), TcpStream::connect(to).unwrap()).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    /// What it has printed.
    pub fn said(&self) -> String {
        self.program.stdout() + &self.program.stderr()
    }

    /// Ends a tier by `--stop` or `--kill`, and waits until it is back and gets requests again.
    pub fn end(&self, how: &str, tier: &str) {
        let again = format!("{tier} is started again");
        let before = self.program.stdout().matches(&again).count();
        self.tell(how, tier);
        assert!(
            eventually(LIMIT, || self.program.stdout().matches(&again).count() > before),
            "{}",
            self.said()
        );
        assert!(eventually(LIMIT, || self.is_up(tier)), "{}", self.said());
    }

    /// Runs the program once more, with one option for the running demo.
    pub fn tell(&self, option: &str, value: impl AsRef<OsStr>) {
        let done = self.try_tell(option, value);
        assert!(done.status.success(), "{option}: {}", String::from_utf8_lossy(&done.stderr));
    }

    /// Like [`Self::tell`], for a request that may fail.
    pub fn try_tell(&self, option: &str, value: impl AsRef<OsStr>) -> std::process::Output {
        Command::new(&self.executable)
            .arg("--data")
            .arg(self.data.path())
            .arg(option)
            .arg(value)
            .output()
            .unwrap()
    }

    /// Whether all balancers that run find this server of this proxy well.
    pub fn is_well(&self, proxy: &str, server: &str) -> bool {
        let line = format!("{proxy},{server},");
        let well =
            |answer: &String| answer.lines().any(|known| known.starts_with(&line) && known.contains(",UP,"));
        let said = self.balancers().into_iter().map(|balancer| self.ask(&balancer, "show stat"));
        let said: Vec<_> = said.filter(|answer| !answer.is_empty()).collect();
        !said.is_empty() && said.iter().all(well)
    }

    /// A file of this name in its folder.
    pub fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Whether all balancers find this server well, wherever it is named.
    fn is_up(&self, tier: &str) -> bool {
        let server = format!(",{tier},");
        self.balancers().iter().all(|balancer| {
            let answer = self.ask(balancer, "show stat");
            // The database is behind no balancer.
            !answer.is_empty()
                && answer.lines().filter(|line| line.contains(&server)).all(|line| line.contains(",UP,"))
        })
    }

    /// The names of the balancers, by their sockets.
    pub fn balancers(&self) -> Vec<String> {
        let names = self.files().into_iter().filter_map(|name| name.strip_suffix(".sock").map(str::to_owned));
        names.filter(|name| name != "control").collect()
    }

    /// What a balancer's runtime API answers; nothing when it does not run.
    fn ask(&self, balancer: &str, command: &str) -> String {
        let mut answer = String::new();
        if let Ok(mut stream) = UnixStream::connect(self.data.path().join(format!("{balancer}.sock"))) {
            let _ = writeln!(stream, "{command}");
            let _ = stream.read_to_string(&mut answer);
        }
        answer
    }

    /// Which balancer holds the site's address, as all say that answer.
    pub fn holder(&self) -> Option<String> {
        let said = self.balancers().into_iter().map(|balancer| self.ask(&balancer, "show cluster"));
        let holders = said.filter(|answer| !answer.is_empty()).map(|answer| {
            let line = answer.lines().find_map(|line| line.strip_prefix("holder: "));
            line.filter(|name| *name != "none").map(str::to_owned)
        });
        let mut holders: Vec<_> = holders.collect();
        holders.dedup();
        if let [holder] = &holders[..] { holder.clone() } else { None }
    }

    /// The numbers of what it has started.
    pub fn children(&self) -> Vec<u32> {
        let pid = self.program.pid();
        let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        list.split_ascii_whitespace().map(|pid| pid.parse().unwrap()).collect()
    }

    /// Ends it as Ctrl-C does; whether it ended well.
    pub fn stop(&mut self) -> bool {
        self.program.signal(Signal::SIGINT).unwrap();
        self.program.wait(LIMIT).is_some_and(|status| status.success())
    }

    /// The names in its folder.
    pub fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.data.path()).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}
