//! The benchmark testbed: a web server, the proxies in front of it, and their CPU affinity.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use lb_harness::cpu::Usage;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};

use crate::scenario::{Client, HUGE, Scenario};
use crate::sink::Sink;
use crate::{drain, h2};

/// Timeout for a process to start listening, respond or stop.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Environment variable that makes OpenSSL use its built-in defaults instead of the system
/// configuration.
pub(crate) const OPENSSL_CONF: (&str, &str) = ("OPENSSL_CONF", "/dev/null");

/// The CPUs used by the benchmark.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cpus {
    /// CPU for the load generator, web server, log sink and this process.
    pub(crate) load: usize,
    /// CPU for the proxies.
    pub(crate) proxy: usize,
    /// CPU for a proxy's second thread. With only two CPUs, it is that of the load.
    pub(crate) second_proxy: usize,
}

impl Cpus {
    /// Selects the first and last CPU in this process's affinity mask.
    ///
    /// # Errors
    /// Fails if only one CPU is available, since the load generator and proxy would compete for it.
    pub(crate) fn choose() -> io::Result<Cpus> {
        let allowed = sched_getaffinity(Pid::this())?;
        let mut usable = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu).unwrap_or(false));
        match (usable.next(), usable.next_back()) {
            (Some(load), Some(proxy)) => {
                Ok(Cpus { load, proxy, second_proxy: usable.next_back().unwrap_or(load) })
            }
            _ => Err(io::Error::other("two CPUs are required: one for the proxy and one for the load")),
        }
    }
}

/// Pins this thread, and any threads and processes that it starts later, to `cpus`.
///
/// # Errors
/// Fails if `sched_setaffinity` fails.
fn pin_to(cpus: &[usize]) -> io::Result<()> {
    let mut set = CpuSet::new();
    cpus.iter().try_for_each(|cpu| set.set(*cpu))?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

/// Raises the open file limit to the hard limit. Child processes inherit it.
///
/// # Errors
/// Fails if `getrlimit` or `setrlimit` fails.
pub(crate) fn raise_file_limit() -> io::Result<()> {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?)
}

/// A running process that listens on loopback. Dropping it stops the process and its children.
#[derive(Debug)]
pub(crate) struct Running {
    child: Child,
    /// Listening port on 127.0.0.1.
    pub(crate) port: u16,
}

impl Running {
    /// Starts a process and waits until it listens on `port`.
    fn start(command: &mut Command, port: u16, error_file: &Path) -> io::Result<Running> {
        let errors = fs::File::create(error_file)?;
        let child = command
            .env(OPENSSL_CONF.0, OPENSSL_CONF.1)
            .stdin(Stdio::null())
            .stdout(errors.try_clone()?)
            .stderr(errors)
            .spawn()?;
        let mut running = Running { child, port };
        let deadline = Instant::now() + TIMEOUT;
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            if running.child.try_wait()?.is_some() || Instant::now() > deadline {
                let said = fs::read_to_string(error_file).unwrap_or_default();
                let program = command.get_program().to_string_lossy();
                return Err(io::Error::other(format!("{program} is not listening on port {port}: {said}")));
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(running)
    }

    /// Returns the resource usage of the process and its children.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub(crate) fn usage(&self) -> io::Result<Usage> {
        Usage::of_tree(self.child.id())
    }

    /// Sends the scenario's request once and checks the response.
    ///
    /// # Errors
    /// Fails unless the status is 200 and the body has the expected length.
    pub(crate) fn check(&self, scenario: &Scenario) -> io::Result<()> {
        send_request(&mut connect(self.port, scenario)?, scenario, 0)
    }
}

/// A client connection, with or without TLS.
pub(crate) trait Connection: Read + Write {}
impl<T: Read + Write> Connection for T {}

/// Opens a client connection, using TLS if the scenario does.
///
/// # Errors
/// Fails if the connection or TLS handshake fails.
pub(crate) fn connect(port: u16, scenario: &Scenario) -> io::Result<Box<dyn Connection>> {
    static CONNECTOR: OnceLock<SslConnector> = OnceLock::new();
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    if !scenario.tls {
        return Ok(Box::new(stream));
    }
    let connector = match CONNECTOR.get() {
        Some(connector) => connector,
        None => {
            let mut builder = SslConnector::builder(SslMethod::tls_client())?;
            builder.set_verify(SslVerifyMode::NONE);
            if scenario.is_http2() {
                builder.set_alpn_protos(b"\x02h2")?;
            }
            CONNECTOR.get_or_init(|| builder.build())
        }
    };
    Ok(Box::new(connector.connect("127.0.0.1", stream).map_err(io::Error::other)?))
}

/// Sends the scenario's request on a connection that has carried `before` requests, and reads the
/// whole response.
///
/// # Errors
/// Fails unless the status is 200 and the body has the expected length.
pub(crate) fn send_request(stream: &mut impl Connection, scenario: &Scenario, before: u32) -> io::Result<()> {
    if scenario.is_http2() {
        return h2::get(stream, before, "/", scenario.body);
    }
    let mut request = format!("GET {} HTTP/1.1\r\n", scenario.path);
    // The length of a compressed body would depend on the proxy.
    for header in scenario.headers.iter().filter(|header| !header.starts_with("Accept-Encoding:")) {
        request.push_str(header);
        request.push_str("\r\n");
    }
    if !scenario.headers.iter().any(|header| header.starts_with("Host:")) {
        request.push_str("Host: 127.0.0.1\r\n");
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes())?;

    let mut answer = Vec::new();
    let mut chunk = [0; 16 * 1024];
    loop {
        let length = stream.read(&mut chunk)?;
        answer.extend_from_slice(chunk.get(..length).unwrap_or_default());
        let head = answer.windows(4).position(|window| window == b"\r\n\r\n").map(|at| at + 4);
        if head.is_some_and(|head| answer.len() == head + scenario.body)
            && answer.starts_with(b"HTTP/1.1 200 ")
        {
            return Ok(());
        }
        if length == 0 || head.is_some_and(|head| answer.len() > head + scenario.body) {
            let begin = String::from_utf8_lossy(answer.get(..answer.len().min(400)).unwrap_or_default());
            return Err(io::Error::new(ErrorKind::InvalidData, format!("unexpected response: {begin}")));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = i32::try_from(self.child.id()).map(|pid| kill(Pid::from_raw(pid), Signal::SIGTERM));
        let deadline = Instant::now() + TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) {
            if Instant::now() > deadline {
                let _ = self.child.kill();
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// The backend servers and settings shared by the proxies in one scenario.
#[derive(Debug)]
pub(crate) struct Testbed {
    /// Directory for configuration files and response bodies.
    pub(crate) dir: PathBuf,
    nginx: PathBuf,
    cpus: Cpus,
    backend: Running,
    /// Port of the server that discards uploaded bodies.
    drain: u16,
    /// The proxies' log target.
    pub(crate) sink: Sink,
}

impl Testbed {
    /// Starts the web server and the log sink, with their files in the given directory.
    ///
    /// # Errors
    /// Fails if the web server does not start.
    pub(crate) fn start(folder: &Path, nginx: &Path, cpus: Cpus, large: usize) -> io::Result<Testbed> {
        pin_to(&[cpus.load])?;
        fs::write(folder.join("page.html"), page())?;
        fs::write(folder.join("large"), vec![b'x'; large])?;
        fs::write(folder.join("cached"), vec![b'x'; crate::scenario::CACHED])?;
        // Create a sparse file, which uses no disk space.
        fs::File::create(folder.join(HUGE_FILE))?.set_len(HUGE)?;
        let port = free_port()?;
        generate_certificate(folder)?;
        let conf = folder.join("backend.conf");
        fs::write(&conf, expand_template(include_str!("backend.conf"), folder, port, port, 0))?;
        let mut command = Command::new(nginx);
        command.arg("-p").arg(folder).arg("-c").arg(&conf);
        Ok(Testbed {
            backend: Running::start(&mut command, port, &folder.join("backend.err"))?,
            dir: folder.into(),
            nginx: nginx.into(),
            cpus,
            drain: drain::start()?,
            sink: Sink::start()?,
        })
    }

    /// Starts HAProxy or lb with the scenario's configuration.
    ///
    /// # Errors
    /// Fails if the proxy does not listen or does not forward a test request.
    pub(crate) fn haproxy(&self, program: &Path, label: &str, scenario: &Scenario) -> io::Result<Running> {
        let port = free_port()?;
        let cfg = self.dir.join(format!("{label}.cfg"));
        fs::write(&cfg, scenario.haproxy_cfg)?;
        let backend =
            if scenario.client == (Client::Huge { sends: true }) { self.drain } else { self.backend.port };
        let mut command = Command::new(program);
        if scenario.tls {
            command.env("TLS", "1");
        }
        command
            .envs(scenario.variables.iter().map(|name| (name, "1")))
            .env("THREADS", scenario.threads.to_string())
            .args(["-db", "-f"])
            .arg(&cfg)
            .env("PORT", port.to_string())
            .env("CERTIFICATE", self.dir.join(CERTIFICATE))
            .env("BACKEND", backend.to_string())
            .env("SYSLOG", self.sink.port.to_string());
        self.proxy(&mut command, port, label, scenario)
    }

    /// Starts nginx as a proxy with the configuration template `conf`.
    ///
    /// # Errors
    /// Fails if nginx does not listen or does not forward a test request.
    pub(crate) fn nginx(&self, label: &str, scenario: &Scenario, conf: &str) -> io::Result<Running> {
        let port = free_port()?;
        let filled = expand_template(conf, &self.dir, port, self.backend.port, self.sink.port);
        let conf = self.dir.join(format!("{label}.conf"));
        fs::write(&conf, filled)?;
        let mut command = Command::new(&self.nginx);
        command.arg("-p").arg(&self.dir).arg("-c").arg(&conf);
        self.proxy(&mut command, port, label, scenario)
    }

    /// Starts the floor.
    ///
    /// # Errors
    /// Fails if it does not listen or does not forward a test request.
    pub(crate) fn floor(&self, scenario: &Scenario) -> io::Result<Running> {
        let port = free_port()?;
        let mut command = Command::new(std::env::current_exe()?);
        command.env(crate::floor::VARIABLE, "1");
        command.env("PORT", port.to_string()).env("BACKEND", self.backend.port.to_string());
        self.proxy(&mut command, port, "floor", scenario)
    }

    fn proxy(
        &self,
        command: &mut Command,
        port: u16,
        label: &str,
        scenario: &Scenario,
    ) -> io::Result<Running> {
        let Cpus { proxy, second_proxy, .. } = self.cpus;
        pin_to(&[proxy, if scenario.threads > 1 { second_proxy } else { proxy }])?;
        let started = Running::start(command, port, &self.dir.join(format!("{label}.err")));
        pin_to(&[self.cpus.load])?;
        let running = started?;
        running.check(scenario)?;
        Ok(running)
    }
}

/// Name of the file that holds the upload and download body.
pub(crate) const HUGE_FILE: &str = "huge";

/// File name of the proxies' TLS certificate.
const CERTIFICATE: &str = "certificate.pem";

/// Returns an HTML page: a list of articles whose text is that of a licence.
fn page() -> Vec<u8> {
    let words: Vec<&str> = include_str!("../../../LICENSE-APACHE").split_whitespace().collect();
    let article = |(number, text): (usize, &[&str])| {
        let (id, title, text) = (number * 7919 % 10_007, text[0], text.join(" "));
        format!(
            "<li class=\"article\" id=\"a{id}\">\n  <a href=\"/articles/{id}\">{title}</a>\n  <p>{text}</p>\n</li>\n"
        )
    };
    let sizes = [7, 11, 17].into_iter().flat_map(|size| words.chunks(size));
    sizes.enumerate().map(article).flat_map(String::into_bytes).take(crate::scenario::PAGE).collect()
}

/// Generates the proxies' TLS certificate.
fn generate_certificate(folder: &Path) -> io::Result<()> {
    let keys = folder.join("keys");
    let mut command = Command::new(env!("CARGO_BIN_EXE_lb"));
    let made = command.args(["cluster", "keygen"]).arg(&keys).arg("127.0.0.1").output()?;
    if !made.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).into_owned()));
    }
    fs::rename(keys.join("127.0.0.1.pem"), folder.join(CERTIFICATE))
}

/// Substitutes the variables in an nginx configuration template, since nginx does not expand
/// environment variables.
fn expand_template(template: &str, folder: &Path, port: u16, backend: u16, syslog: u16) -> String {
    template
        .replace("${DIR}", &folder.to_string_lossy())
        .replace("${PORT}", &port.to_string())
        .replace("${BACKEND}", &backend.to_string())
        .replace("${SYSLOG}", &syslog.to_string())
}

/// Returns an unused port number.
fn free_port() -> io::Result<u16> {
    Ok(lb_harness::loopback::free_port()?.port())
}
