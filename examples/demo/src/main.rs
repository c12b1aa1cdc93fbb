//! Runs the three application tiers behind a cluster of three load balancers, on loopback and
//! without privileges. Shows their live status and stops everything on Ctrl-C.
//!
//! A process that exits is restarted after a few seconds, so that the user can watch the site stay
//! up in the meantime. The control page (`page`) ends processes and shows the effect on three clients (`traffic`).

mod address;
mod backup;
mod control;
mod http;
mod options;
mod page;
mod push;
mod show;
mod supervisor;
mod sys;
mod tier;
mod traffic;
mod writer;

use options::{Command, Options};
use show::{Addresses, Links, View};
use std::error::Error;
use std::fs;
use std::io::{IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::sleep;
use std::time::{Duration, Instant};
use supervisor::Supervisor;
use tier::Tier;
use traffic::Traffic;

/// Maximum time for the whole stack to become healthy.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Sleep between iterations of the main loop.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Directory of the CA that signs the site's certificate.
const CA_DIR: &str = "tls";
/// File with the password of the console's user.
const CONSOLE_PASSWORD_FILE: &str = "console-password";
/// Interval between updates of the live status line.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let options = match options::parse() {
        Ok(Some(options)) => options,
        Ok(None) => {
            println!("{}", options::USAGE);
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("demo: {error}\n{}", options::USAGE);
            return ExitCode::from(2);
        }
    };
    let result = match &options.command {
        Command::Run => run(&options),
        Command::Signal(command, name) => {
            control::send_request(&options.data, command, name).map(|response| println!("{response}"))
        }
        Command::Copy(flag, file) => backup::copy(&options.data, flag, file),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<(), Box<dyn Error>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }

    fs::create_dir_all(&options.data)?;
    // Unix socket paths are limited in length, so all paths are relative to the data directory.
    let absolute =
        |path: &Path| fs::canonicalize(path).map_err(|error| format!("{}: {error}", path.display()));
    let configuration = absolute(&options.configuration)?;
    let cluster = absolute(&options.cluster)?;
    std::env::set_current_dir(&options.data)?;
    let control = control::Control::open()?;

    let addresses = address::choose(options.network, options.proxy.is_none(), options.postgres)?;
    let mut environment: Vec<(&str, String)> =
        addresses.iter().map(|(name, address)| (*name, address.to_string())).collect();
    let file: String = environment.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    fs::write("addresses", file)?;
    environment.push(("VIRTUAL", options.network.virtual_address().to_string()));
    environment.push(("DB_PASSWORD", secret("password")?));
    environment.push(("DEMO_CLIENT", http::USER_AGENT.to_owned()));
    environment.push(("CONSOLE_PASSWORD", secret(CONSOLE_PASSWORD_FILE)?));
    environment.push(("CERTIFICATE", certificate(&addresses)?));
    if options.postgres {
        environment.push((tier::SUPERUSER, secret("admin-password")?));
    }
    // Shared key with which the load balancers authenticate each other.
    secret("cluster.key")?;

    for name in tier::balancers(options) {
        // Discard the old cluster state: it is bound to the previous run's addresses, which may
        // have changed.
        let _ = fs::remove_dir_all(format!("{name}.data"));
    }
    let mut tiers = tier::all(options, &environment, &configuration, &cluster)?;
    let result = serve(options, &stop, &control, &mut tiers, &addresses);
    // Stop the load balancers first, so that no request is routed to a tier that is shutting down.
    for tier in tiers.iter_mut().rev() {
        tier.terminate();
    }
    for tier in &mut tiers {
        tier.wait_for_exit();
    }
    for name in tier::balancers(options) {
        let _ = fs::remove_file(tier::socket_of(name)); // the load balancer may have removed it already
    }
    result
}

/// Starts the tiers, waits until the site responds, and supervises them until `stop` is set.
fn serve(
    options: &Options,
    stop: &AtomicBool,
    control: &control::Control,
    tiers: &mut [Tier],
    addresses: &[(&'static str, SocketAddr)],
) -> Result<(), Box<dyn Error>> {
    let address =
        |name: &str| addresses.iter().find(|(known, _)| *known == name).map(|(_, address)| *address);
    let missing = "the address table has no SITE, HTTPS, ADMIN, DB or CONTROL";
    let site = address("SITE").ok_or(missing)?;
    let https = address("HTTPS").ok_or(missing)?;
    let admin = address("STATS").or(address("ADMIN")).ok_or(missing)?;
    let database = address("DB").ok_or(missing)?;
    let page = address("CONTROL").ok_or(missing)?;

    let token = secret("control-token")?;
    let password = secret(CONSOLE_PASSWORD_FILE)?;
    let links = Links {
        site: format!("http://{site}/"),
        control: format!("http://{page}/{token}/"),
        console: address("CONSOLE").map(|address| format!("http://demo:{password}@{address}/console/")),
    };
    let calls = page::serve(page, &token).map_err(|error| format!("control page on {page}: {error}"))?;
    for tier in tiers.iter_mut() {
        tier.start()?;
    }

    let begin = Instant::now();
    while ["/", "/api/notes"].iter().any(|path| http::get(site, path, http::TIMEOUT).is_err()) {
        for tier in tiers.iter_mut() {
            if let Some(status) = tier.try_wait() {
                let output = tier.log_tail();
                return Err(format!("{} exited during startup ({status}):\n{output}", tier.name).into());
            }
        }
        if stop.load(Ordering::Relaxed) {
            return Ok(());
        }
        if begin.elapsed() > START_TIMEOUT {
            let seconds = START_TIMEOUT.as_secs();
            return Err(format!(
                "not ready after {seconds} seconds; see the .log files in {}",
                options.data.display()
            )
            .into());
        }
        sleep(POLL_INTERVAL);
    }

    let mut supervisor = Supervisor::new(options, tiers, Traffic::start(site, options.rate)?);
    let addresses = Addresses { site, https, admin, database };
    print!("{}", show::table(options, &links, supervisor.holder(), addresses, begin.elapsed()));
    std::io::stdout().flush()?;
    supervise(options, stop, control, &mut supervisor, &calls, &links)
}

/// Runs the main loop, which executes commands, restarts processes and updates the status line.
fn supervise(
    options: &Options,
    stop: &AtomicBool,
    control: &control::Control,
    supervisor: &mut Supervisor<'_>,
    calls: &Receiver<page::Call>,
    links: &Links,
) -> Result<(), Box<dyn Error>> {
    let live = std::io::stdout().is_terminal();
    let mut view = View::default();
    let mut next_refresh = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        control.handle_requests(|command| supervisor.execute(command));
        supervisor.poll()?;

        if next_refresh <= Instant::now() {
            next_refresh = Instant::now() + REFRESH_INTERVAL;
            supervisor.update_holder();
            if live {
                let balancer =
                    supervisor.holder().or(tier::balancers(options).first().copied()).unwrap_or_default();
                let statistics = http::command(&tier::socket_of(balancer), "show stat").unwrap_or_default();
                print!("\r\x1b[K{balancer}: {}", view.line(&statistics, REFRESH_INTERVAL));
                std::io::stdout().flush()?;
            }
        }

        match calls.recv_timeout(POLL_INTERVAL) {
            Ok(page::Call { command, reply }) => {
                let result = match command {
                    Some(command) => supervisor.execute(&command),
                    None => Ok(String::new()),
                };
                // The browser may have disconnected.
                let _ = reply.send(result.map(|_| supervisor.report(links).to_string()));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err("the control page's server has stopped".into()),
        }
    }
    show::event(live, "stopping");
    Ok(())
}

/// Creates a CA for this run and issues the site's certificate. Returns the certificate's path.
fn certificate(addresses: &[(&'static str, SocketAddr)]) -> Result<String, Box<dyn Error>> {
    let site = addresses.iter().find(|(name, _)| *name == "HTTPS").ok_or("the address table has no HTTPS")?;
    let host = site.1.ip().to_string();
    let _ = fs::remove_dir_all(CA_DIR); // CA of the previous run
    let program = std::env::current_exe()?.with_file_name("lb");
    let output = std::process::Command::new(&program).args(["cluster", "keygen", CA_DIR, &host]).output();
    let output = output.map_err(|error| format!("{}: {error}", program.display()))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned().into());
    }
    Ok(format!("{CA_DIR}/{host}.pem"))
}

/// Reads the secret stored in `file`, generating a random one on first use.
fn secret(file: &str) -> Result<String, Box<dyn Error>> {
    use std::os::unix::fs::OpenOptionsExt as _;
    if let Ok(secret) = fs::read_to_string(file) {
        return Ok(secret.trim().to_owned());
    }
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    let secret: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
    writeln!(file, "{secret}")?;
    Ok(secret)
}
