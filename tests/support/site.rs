//! A proxy, usually in master-worker mode, with a working directory and addresses of its own.

use super::TIMEOUT;
use lb_harness::{Launch, Proxy, command, loopback, wait};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const PRELUDE: &str = "\
global
 nbthread 1
 stats socket unix@admin.sock level admin
defaults
 mode http
 timeout connect 20s
 timeout client 60s
 timeout server 60s
";

/// The arguments of `engine`.
pub(crate) const ENGINES: [&str; 2] = ["native", "pingora"];

/// The lines for a backend that needs lb's own engine, whatever `LB_ENGINE` selects. HAProxy skips them.
pub(crate) const NATIVE: &str = ".if feature(PINGORA)\n engine native\n .endif\n";

pub(crate) struct Site {
    proxy: Option<Proxy>,
    directory: TempDir,
    pub(crate) threads: usize,
    pub(crate) program: PathBuf,
    /// Addresses that replace `<0>` to `<3>` in a configuration.
    pub(crate) at: [SocketAddr; 4],
}

impl Site {
    pub(crate) fn new() -> Self {
        let program = crate::lb().into();
        let at = [(); 4].map(|()| loopback::free_port().unwrap());
        Self { proxy: None, directory: tempfile::tempdir().unwrap(), threads: 1, program, at }
    }

    pub(crate) fn running(config: &str) -> Self {
        let mut site = Self::new();
        site.start(config);
        site
    }

    #[track_caller]
    pub(crate) fn with_engine(engine: &str, config: &str) -> Self {
        Self::running(&format!(" engine {engine}\n{config}"))
    }

    /// Starts the proxy with two traffic threads.
    pub(crate) fn threaded(config: &str) -> Self {
        let mut site = Self::new();
        site.threads = 2;
        site.start(config);
        site
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// Writes an executable file, and returns its path.
    pub(crate) fn write_executable(&self, name: &str, content: &str) -> PathBuf {
        // A child that another thread forks inherits this process's open files, and executing a file that is
        // open for writing fails with ETXTBSY. Another process therefore writes the executable.
        let source = format!("{name}.source");
        self.write(&source, content);
        let path = self.path(name);
        let status = Command::new("install").arg(self.path(&source)).arg(&path).status().unwrap();
        assert!(status.success());
        path
    }

    /// Returns the number of the configuration's first line that contains `text`.
    pub(crate) fn line_of(&self, text: &str) -> usize {
        let config = std::fs::read_to_string(self.path("haproxy.cfg")).unwrap();
        config.lines().position(|line| line.contains(text)).unwrap() + 1
    }

    pub(crate) fn configure(&self, config: &str) {
        let mut prelude = PRELUDE.replace("nbthread 1", &format!("nbthread {}", self.threads));
        if let Ok(engine) = std::env::var("LB_ENGINE") {
            prelude += &format!(".if feature(PINGORA)\n engine {engine}\n.endif\n");
        }
        let mut config = config.to_owned();
        for (index, address) in self.at.iter().enumerate() {
            config = config.replace(&format!("<{index}>"), &address.to_string());
        }
        self.write("haproxy.cfg", format!("{prelude}{config}\n"));
    }

    /// Starts the proxy with the configuration `PRELUDE` followed by `config`. If the proxy is already
    /// running, stops it first.
    #[track_caller]
    pub(crate) fn start(&mut self, config: &str) {
        self.start_with(config, |launch| launch);
    }

    #[track_caller]
    pub(crate) fn start_with(&mut self, config: &str, adjust: impl FnOnce(Launch) -> Launch) {
        self.proxy = None;
        self.configure(config);
        self.start_as_written(adjust);
    }

    /// Starts or restarts the proxy with the `haproxy.cfg` that is already in its directory.
    #[track_caller]
    pub(crate) fn start_as_written(&mut self, adjust: impl FnOnce(Launch) -> Launch) {
        self.proxy = None;
        let launch = self.launch().arg("-W").arg("-S").arg("unix@master.sock");
        let proxy = self.proxy.insert(adjust(launch).start().unwrap());
        wait::until("the start", || proxy.stderr().contains("Loading success") || !proxy.is_running());
        assert!(proxy.is_running(), "{}", proxy.stderr());
    }

    /// Like [`Self::start`], but runs a single process. `config` must bind `<0>`.
    #[track_caller]
    pub(crate) fn start_without_master(&mut self, config: &str) {
        self.proxy = None;
        self.configure(config);
        self.proxy = Some(self.launch().listening_on(self.at[0]).start().unwrap());
        wait::until("the stats socket", || self.path("admin.sock").exists());
    }

    fn launch(&self) -> Launch {
        Launch::server(&self.program).arg("-C").arg(self.directory()).arg("-db").arg("-f").arg("haproxy.cfg")
    }

    /// Returns the master, or the only process.
    pub(crate) fn process(&mut self) -> &mut Proxy {
        self.proxy.as_mut().unwrap()
    }

    #[track_caller]
    pub(crate) fn reload(&self, config: &str) {
        self.configure(config);
        let output = command(&self.path("master.sock"), "reload", TIMEOUT).unwrap();
        assert!(output.contains("Success=1"), "{output}");
    }

    pub(crate) fn soft_stop(&mut self) {
        self.process().signal(nix::sys::signal::Signal::SIGUSR1).unwrap();
    }

    /// Runs `-c`. Returns the messages, as an error if the configuration is refused.
    pub(crate) fn check(&self, config: &str) -> Result<String, String> {
        self.configure(config);
        let output = Command::new(&self.program)
            .args(["-c", "-f", "haproxy.cfg"])
            .current_dir(self.directory())
            .output()
            .unwrap();
        let messages = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(messages) } else { Err(messages) }
    }

    pub(crate) fn cli(&self, line: &str) -> String {
        command(&self.path("admin.sock"), line, TIMEOUT).unwrap()
    }

    /// Like [`Self::cli`], for a command or a response that is not UTF-8.
    pub(crate) fn cli_bytes(&self, line: &[u8]) -> Vec<u8> {
        lb_harness::command_bytes(&self.path("admin.sock"), line, TIMEOUT).unwrap()
    }

    /// Returns one field of `show stat`.
    pub(crate) fn stat(&self, proxy: &str, server: &str, field: &str) -> String {
        let csv = self.cli("show stat");
        let column = csv.lines().next().unwrap().split(',').position(|name| name == field).unwrap();
        let row = csv.lines().find(|row| row.starts_with(&format!("{proxy},{server},")));
        row.and_then(|row| row.split(',').nth(column)).unwrap_or_default().to_owned()
    }

    /// Returns the sorted names of a backend's servers.
    pub(crate) fn servers(&self, backend: &str) -> Vec<String> {
        let state = self.cli(&format!("show servers state {backend}"));
        let mut names: Vec<String> =
            state.lines().skip(2).filter_map(|row| Some(row.split(' ').nth(3)?.to_owned())).collect();
        names.sort();
        names
    }

    pub(crate) fn messages(&self) -> String {
        self.proxy.as_ref().unwrap().stderr()
    }

    /// Returns the worker's peak resident memory in KiB.
    pub(crate) fn peak_memory(&self) -> u64 {
        let info = self.cli("show info");
        let pid = info.lines().find_map(|line| line.strip_prefix("Pid: ")).unwrap();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse().unwrap()
    }
}
