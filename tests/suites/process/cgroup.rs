//! lb sheds load before the kernel would kill it for exceeding its cgroup's memory limit.

use super::exhaustion::assert_recovers;
use crate::support::compare::connect;
use crate::support::site::Site;
use lb_harness::host::Need;
use lb_harness::{skip, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const LIMIT_MB: u64 = 96;
const SHORTAGE: &str = "Out of memory: close to the cgroup's limit of 96 MB";
const CONFIG: &str = "
    global
        maxconn 1000
        tune.bufsize 262144
    frontend f
        bind <0>
        option http-buffer-request
        http-request return
";

/// A cgroup that can have a memory limit, and a child of it for lb. Both are removed when this value is dropped.
struct Cgroups {
    parent: PathBuf,
    limit_file: &'static str,
}

impl Cgroups {
    /// Skips the test if the machine does not allow this.
    fn create(name: &str) -> Option<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let (base, limit_file) = match memberships.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            // In version 2, the children of a cgroup with processes cannot have limits, except at the root.
            None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
        };
        let parent = Path::new(&base).join(format!("lb-test-{}-{name}", std::process::id()));
        let cgroups = Self { parent, limit_file };
        if fs::create_dir_all(cgroups.child()).is_err() || !cgroups.parent.join(limit_file).exists() {
            skip::because("cannot create a cgroup that limits memory");
            return None;
        }
        Some(cgroups)
    }

    fn child(&self) -> PathBuf {
        self.parent.join("lb")
    }

    fn set_limit(&self, megabytes: u64) {
        fs::write(self.parent.join(self.limit_file), (megabytes << 20).to_string()).unwrap();
    }

    fn anonymous_megabytes(&self) -> u64 {
        let stat = fs::read_to_string(self.parent.join("memory.stat")).unwrap();
        let size =
            stat.lines().find_map(|line| line.strip_prefix("total_rss ").or(line.strip_prefix("anon ")));
        size.unwrap().parse::<u64>().unwrap() >> 20
    }

    /// Returns a site that starts lb in the child.
    fn site(&self) -> Site {
        let mut site = Site::new();
        let script = format!(
            "#!/bin/sh -e\necho $$ > '{}'\nexec '{}' \"$@\"\n",
            self.child().join("cgroup.procs").display(),
            site.program.display()
        );
        site.program = site.write_executable("confined", &script);
        site
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        // A cgroup can be removed only once its last process has exited.
        let is_removed = || fs::remove_dir(self.child()).is_ok() || !self.child().exists();
        if wait::eventually(Duration::from_secs(10), is_removed) {
            // The parent does not exist if the test was skipped.
            let _ = fs::remove_dir(&self.parent);
        }
    }
}

/// Starts unfinished uploads that together exceed the limit.
fn start_uploads(site: &Site) -> Vec<TcpStream> {
    let request =
        [&b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 250000\r\n\r\n"[..], &vec![b'x'; 200_000]].concat();
    let upload = |_| {
        let mut client = connect(site.at[0]);
        client.set_write_timeout(Some(Duration::from_millis(10))).unwrap();
        // lb leaves some of the clients waiting, and ends the sessions of others.
        let _ = client.write_all(&request);
        std::thread::sleep(Duration::from_millis(3));
        client
    };
    (0..600).map(upload).collect()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn uploads_are_shed_before_the_limit_of_an_ancestor() {
    let Some(cgroups) = Cgroups::create("ancestor") else { return };
    cgroups.set_limit(LIMIT_MB);
    let mut site = cgroups.site();
    // The lower of the two limits applies.
    site.start_with(CONFIG, |launch| launch.arg("-m").arg("2000"));
    let worker = site.pid_of("worker");

    // The worker finds all the uploads at once, as it does when the machine is overloaded.
    starve_sampling_thread(worker);
    kill(Pid::from_raw(worker), Signal::SIGSTOP).unwrap();
    let clients = start_uploads(&site);
    kill(Pid::from_raw(worker), Signal::SIGCONT).unwrap();
    wait::for_text(SHORTAGE, || site.messages());
    wait::for_text("resource-exhausted", || site.cli("show problems json"));
    site.reload(CONFIG);

    drop(clients);
    assert_recovers(&site, "memory");
    assert_eq!(site.pid_of("worker"), worker);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_confined_worker_follows_a_changed_limit() {
    if !skip::unless(&[Need::Root]) {
        return;
    }
    let Some(cgroups) = Cgroups::create("changed") else { return };
    let mut site = cgroups.site();
    let jail = site.path("jail");
    fs::create_dir(&jail).unwrap();
    site.start(&format!("global\n user nobody\n chroot {}\n{CONFIG}", jail.display()));

    // The worker reads a missing limit only once a second.
    cgroups.set_limit(LIMIT_MB);
    std::thread::sleep(Duration::from_secs(2));
    assert!(!site.messages().contains("Out of"), "a limit alone is no shortage");

    let clients = start_uploads(&site);
    wait::for_text(SHORTAGE, || site.messages());
    cgroups.set_limit(10 * LIMIT_MB);
    assert_recovers(&site, "memory");
    drop(clients);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn shedding_ends_if_the_usage_stays_below_the_limit() {
    let Some(cgroups) = Cgroups::create("stable") else { return };
    cgroups.set_limit(10 * LIMIT_MB);
    let mut site = cgroups.site();
    site.start(CONFIG);
    let _clients = start_uploads(&site);
    wait::until("all clients", || site.stat("f", "FRONTEND", "scur") == "600");
    let mut used = 0;
    wait::until("a stable usage", || {
        std::thread::sleep(Duration::from_secs(1));
        std::mem::replace(&mut used, cgroups.anonymous_megabytes()) == used
    });

    // The free memory is between the reserve after a burst and the lasting reserve.
    cgroups.set_limit(used + 12);
    wait::for_text("Out of memory", || site.messages());
    assert_recovers(&site, "memory");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_burst_of_http2_streams_stays_below_the_limit() {
    assert_survives_http2_burst("burst", 300);
}

/// The memory suffices for opening all these streams, but not for running their rules.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn http2_streams_that_grow_after_the_burst_stay_below_the_limit() {
    assert_survives_http2_burst("growth", 50);
}

/// Gives the thread that samples the memory the lowest priority, as if the machine were overloaded.
fn starve_sampling_thread(worker: i32) {
    let mut threads = fs::read_dir(format!("/proc/{worker}/task")).unwrap().map(Result::unwrap);
    let is_sampler =
        |path: PathBuf| fs::read_to_string(path.join("comm")).is_ok_and(|name| name == "lb-memory\n");
    let sampler = threads.find(|thread| is_sampler(thread.path())).unwrap();
    let status = Command::new("chrt").args(["--idle", "--pid", "0"]).arg(sampler.file_name()).status();
    assert!(status.unwrap().success());
}

/// Opens 100 streams at once on each of so many `connections`.
fn assert_survives_http2_burst(name: &str, connections: usize) {
    let Some(cgroups) = Cgroups::create(name) else { return };
    cgroups.set_limit(64);
    let mut site = cgroups.site();
    site.threads = 16;
    site.start(
        "global
             maxconn 1000
         frontend f
             bind <0>
             http-request pause 3s if METH_POST
             http-request return",
    );
    let worker = site.pid_of("worker");
    starve_sampling_thread(worker);

    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    };
    let preface = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, b"")].concat();
    let requests: Vec<u8> =
        (1..200).step_by(2).flat_map(|id| frame(1, 5, id, b"\x83\x86\x84\x01\x01a")).collect();
    let mut clients: Vec<TcpStream> = (0..connections).map(|_| connect(site.at[0])).collect();
    for client in &mut clients {
        client.write_all(&preface).unwrap();
        // Wait for the first byte of lb's settings.
        client.read_exact(&mut [0]).unwrap();
    }
    kill(Pid::from_raw(worker), Signal::SIGSTOP).unwrap();
    for client in &mut clients {
        client.write_all(&requests).unwrap();
    }
    kill(Pid::from_raw(worker), Signal::SIGCONT).unwrap();

    wait::for_text("Out of memory", || site.messages());
    drop(clients);
    wait::for_text("No longer out of memory", || site.messages());
    assert_eq!(site.pid_of("worker"), worker);
}
