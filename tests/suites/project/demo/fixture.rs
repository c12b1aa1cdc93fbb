//! Runs `lb-example-demo`, which starts the rest of the demo stack, as a child process.

use lb_harness::{Launch, Proxy, debian, loopback::Network, wait};
use nix::sys::signal::Signal;
use openssl::ssl::{SslConnector, SslMethod};
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// Returns the program under test: lb, or the one that `STACK_TEST_PROGRAM` names.
pub fn proxy() -> PathBuf {
    std::env::var_os("STACK_TEST_PROGRAM").map_or_else(|| crate::built("lb"), PathBuf::from)
}

/// Returns [`proxy`] and, unless `STACK_TEST_PROGRAM` is set, HAProxy.
pub fn proxies() -> Vec<PathBuf> {
    let lb = proxy();
    if std::env::var_os("STACK_TEST_PROGRAM").is_some() {
        return vec![lb];
    }
    [lb].into_iter().chain(debian::reference()).collect()
}

/// Handle to a running demo stack.
pub struct Demo {
    program: Proxy,
    executable: PathBuf,
    data: TempDir,
    addresses: HashMap<String, SocketAddr>,
}

impl Demo {
    /// Starts the demo with `proxy` as its load balancer.
    pub fn start(proxy: &Path) -> Self {
        Self::start_with(proxy, &[])
    }

    /// Starts the demo with extra command-line options.
    pub fn start_with(proxy: &Path, options: &[&str]) -> Self {
        let executable = crate::built("lb-example-demo");
        let data = tempfile::Builder::new().prefix("lb-demo-").tempdir().unwrap();
        // Under root, PostgreSQL runs as another user, which needs access to its data directory.
        fs::set_permissions(data.path(), fs::Permissions::from_mode(0o711)).unwrap();
        let mut launch = Launch::server(&executable).arg("--restart-after").arg("1");
        launch = launch.arg("--network").arg(Network::reserve().unwrap().host(0).to_string());
        // The demo's own traffic would disturb the tests' counts. `options` can override this.
        launch = launch.arg("--rate").arg("0");
        // Concurrent tests can pause a node for longer than the default lease, which would reset connections.
        launch = launch.env("SLOW_FAILOVER", "1");
        // The demo starts three lb nodes by default, so `--proxy` is needed only to run a different
        // program.
        if proxy != crate::built("lb") {
            launch = launch.arg("--proxy").arg(proxy);
        }
        for option in options {
            launch = launch.arg(option);
        }

        let program = launch.arg("--data").arg(data.path()).start().unwrap();
        let mut demo = Self { program, executable, data, addresses: HashMap::new() };
        wait::until("the demo starts", || demo.output().contains("all is up") || !demo.program.is_running());
        assert!(demo.program.is_running());
        // The site responds as soon as one server of each tier is up.
        wait::until("the servers are up", || {
            ["web1", "web2", "app1", "app2"].iter().all(|tier| demo.is_up(tier))
        });

        let addresses = fs::read_to_string(demo.file("addresses")).unwrap();
        let pair = |line: &str| {
            let (name, value) = line.split_once('=').unwrap();
            (name.to_owned(), value.parse().unwrap())
        };
        demo.addresses = addresses.lines().map(pair).collect();
        demo
    }

    pub fn address(&self, name: &str) -> SocketAddr {
        self.addresses[name]
    }

    /// Returns the URL that the demo printed after `label`, such as `console`.
    pub fn url(&self, label: &str) -> String {
        wait::for_some(label, || {
            let output = self.program.stdout();
            output.lines().find_map(|line| Some(line.trim().strip_prefix(label)?.trim().to_owned()))
        })
    }

    /// Sends an HTTPS request from a client that trusts the demo's CA, and returns the response.
    pub fn get_https(&self, path: &str) -> String {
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

    /// Returns the demo's stdout and stderr.
    pub fn output(&self) -> String {
        self.program.stdout() + &self.program.stderr()
    }

    /// Stops the demo process named `tier`, such as `web1`, and waits until it has restarted and is UP.
    /// `option` is `--stop` or `--kill`.
    pub fn restart_tier(&self, option: &str, tier: &str) {
        let restarted = format!("{tier} restarted");
        let before = self.program.stdout().matches(&restarted).count();
        self.control(option, tier);
        wait::until(&restarted, || self.program.stdout().matches(&restarted).count() > before);
        wait::until(&format!("{tier} is up"), || self.is_up(tier));
    }

    /// Stops a process gracefully. It stays down until [`Self::start_tier`].
    pub fn halt_tier(&self, tier: &str) {
        assert_eq!(self.request(&format!("halt {tier}")), format!("sent SIGTERM to {tier}"));
    }

    /// Starts a process that was killed or halted, without waiting for `--restart-after`, and waits until it is UP.
    pub fn start_tier(&self, tier: &str) {
        // The demo refuses the request until it has detected the exit.
        let start = format!("start {tier}");
        wait::until(&format!("{tier} starts"), || !self.request(&start).starts_with("failed: "));
        wait::until(&format!("{tier} is up"), || self.is_up(tier));
    }

    /// Sends a request to the demo's control socket, and returns the response.
    fn request(&self, request: &str) -> String {
        let mut stream = UnixStream::connect(self.file("control.sock")).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        std::io::read_to_string(stream).unwrap()
    }

    /// Sends a control option such as `--kill` to the running demo and asserts success.
    pub fn control(&self, option: &str, value: impl AsRef<OsStr>) {
        let done = self.try_control(option, value);
        assert!(done.status.success(), "{option}: {}", String::from_utf8_lossy(&done.stderr));
    }

    /// Sends a control option such as `--kill` to the running demo. Returns the command's output, even if
    /// it failed.
    pub fn try_control(&self, option: &str, value: impl AsRef<OsStr>) -> std::process::Output {
        Command::new(&self.executable)
            .arg("--data")
            .arg(self.data.path())
            .arg(option)
            .arg(value)
            .output()
            .unwrap()
    }

    /// Returns whether every running load balancer reports `server` in backend `proxy` as UP.
    pub fn is_server_up(&self, proxy: &str, server: &str) -> bool {
        let line = format!("{proxy},{server},");
        let reports_up =
            |response: &String| response.lines().any(|row| row.starts_with(&line) && row.contains(",UP,"));
        let responses = self.balancers().into_iter().map(|balancer| self.cli(&balancer, "show stat"));
        let responses: Vec<_> = responses.filter(|response| !response.is_empty()).collect();
        !responses.is_empty() && responses.iter().all(reports_up)
    }

    /// Returns whether a load balancer reports `backend` as DOWN, with requests in its queue.
    pub fn has_waiting_requests(&self, backend: &str) -> bool {
        // The next column is `qcur`.
        let prefix = format!("{backend},BACKEND,");
        self.balancers().iter().any(|balancer| {
            let response = self.cli(balancer, "show stat");
            let row = response.lines().find_map(|row| row.strip_prefix(&prefix));
            row.is_some_and(|row| !row.starts_with("0,") && row.contains(",DOWN,"))
        })
    }

    /// Returns the path of `name` in the demo's data directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    /// Returns whether every load balancer reports the server named `tier`, such as `web1`, as UP in all
    /// backends.
    fn is_up(&self, tier: &str) -> bool {
        let server = format!(",{tier},");
        self.balancers().iter().all(|balancer| {
            let response = self.cli(balancer, "show stat");
            // A server that is missing from `show stat` counts as up, because the database is not always
            // behind a load balancer.
            !response.is_empty()
                && response.lines().filter(|line| line.contains(&server)).all(|line| line.contains(",UP,"))
        })
    }

    /// Returns the load balancers' names, derived from their socket files.
    pub fn balancers(&self) -> Vec<String> {
        let names = self.files().into_iter().filter_map(|name| name.strip_suffix(".sock").map(str::to_owned));
        names.filter(|name| name != "control").collect()
    }

    /// Sends a command to a load balancer's runtime API. Returns an empty string if it is not
    /// running.
    fn cli(&self, balancer: &str, command: &str) -> String {
        let mut response = String::new();
        if let Ok(mut stream) = UnixStream::connect(self.data.path().join(format!("{balancer}.sock"))) {
            let _ = writeln!(stream, "{command}");
            let _ = stream.read_to_string(&mut response);
        }
        response
    }

    /// Returns the VIP holder, if all responding load balancers agree on one.
    pub fn holder(&self) -> Option<String> {
        let responses = self.balancers().into_iter().map(|balancer| self.cli(&balancer, "show cluster"));
        let holders = responses.filter(|response| !response.is_empty()).map(|response| {
            let line = response.lines().find_map(|line| line.strip_prefix("holder: "));
            line.filter(|name| *name != "none").map(str::to_owned)
        });
        let mut holders: Vec<_> = holders.collect();
        holders.dedup();
        if let [holder] = &holders[..] { holder.clone() } else { None }
    }

    /// Returns the PIDs of the demo's child processes.
    pub fn children(&self) -> Vec<u32> {
        let pid = self.program.pid();
        let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
        list.split_ascii_whitespace().map(|pid| pid.parse().unwrap()).collect()
    }

    /// Stops the demo with SIGINT and returns whether it exited successfully.
    pub fn stop(&mut self) -> bool {
        self.program.signal(Signal::SIGINT).unwrap();
        self.program.wait(wait::TIMEOUT).is_some_and(|status| status.success())
    }

    /// Returns the file names in the demo's data directory.
    pub fn files(&self) -> Vec<String> {
        let entries = fs::read_dir(self.data.path()).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}
