//! Limits on file descriptors, connections, session rate and the size of a configuration.

use crate::process::program::{Exit, Sandbox, TIMEOUT, needs_lb, open_files, startup_message};
use lb_harness::wait;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// Runs the binary under `prlimit` with the given `soft:hard` limit on open files.
fn run_with_nofile(sandbox: &Sandbox, limits: &str, global: &str) -> crate::process::program::Finished {
    let config = sandbox.config(global);
    let output = Command::new("prlimit")
        .arg(format!("--nofile={limits}"))
        .arg(crate::process::program::path())
        .args(["-f", config.to_str().unwrap()])
        .current_dir(sandbox.dir.path())
        .output()
        .unwrap();
    crate::process::program::Finished {
        exit: Exit::Code(output.status.code().unwrap_or(-1)),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Runs a shell command in which `$0` is the binary, with 1 GB of address space.
fn run_in_little_memory(sandbox: &Sandbox, command: &str) -> Output {
    Command::new("prlimit")
        .args(["--as=1000000000", "--core=0", "sh", "-c", command])
        .arg(crate::process::program::path())
        .current_dir(sandbox.dir.path())
        .output()
        .unwrap()
}

#[test]
fn a_configuration_can_come_from_a_pipe_that_ends() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    sandbox.config("");
    let finite = run_in_little_memory(&sandbox, r#"cat lb.cfg | "$0" -c -f /dev/stdin"#);
    assert_eq!(finite.status.code(), Some(0), "{finite:?}");

    for command in [r#""$0" -c -f /dev/zero"#, r#"yes | "$0" -c -f /dev/stdin"#] {
        let endless = run_in_little_memory(&sandbox, command);
        assert_eq!(endless.status.code(), Some(1), "{endless:?}");
        assert!(String::from_utf8_lossy(&endless.stderr).contains("the limit of 64 MiB"), "{endless:?}");
    }
}

#[test]
fn too_many_template_servers_are_not_built() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let backend = |number| format!("backend b{number}\n server-template s 100000 127.0.0.1:80\n");
    sandbox.write("lb.cfg", &(0..11).map(backend).collect::<String>());
    let ended = run_in_little_memory(&sandbox, r#""$0" -c -f lb.cfg"#);
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("1000000 in all templates"), "{ended:?}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_configuration_that_does_not_fit_in_memory_is_an_error() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let backend = |number| format!("backend b{number}\n server-template s 100000 127.0.0.1:80\n");
    sandbox.write("lb.cfg", &(0..10).map(backend).collect::<String>());
    let ended = run_in_little_memory(&sandbox, r#""$0" -c -f lb.cfg"#);
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("config : Out of memory"), "{ended:?}");
}

#[test]
fn fd_limit_above_the_hard_limit_is_fatal() {
    let sandbox = Sandbox::new();
    let ended = run_with_nofile(&sandbox, "1024:1024", " ulimit-n 100000000");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(ended.stderr.contains(&startup_message("Cannot raise FD limit to 100000000, limit is 1024.")));
    let ended = run_with_nofile(&sandbox, "1024:1024", " fd-hard-limit 1000\n maxconn 5000");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(ended.stderr.contains(".main()] Cannot raise FD limit to 10"), "{}", ended.stderr);
    assert!(ended.stderr.ends_with(", limit is 1000.\n"), "{}", ended.stderr);
}

#[test]
fn fd_limit_is_derived_from_maxconn() {
    let (_, hard) = open_files(std::process::id() as i32).unwrap();
    let sandbox = Sandbox::new();
    let maxconn = hard / 4;
    let config = sandbox.config(&format!(" maxconn {maxconn}"));
    let running = sandbox.start(["-f", config.to_str().unwrap()]);
    let (soft, _) = open_files(running.pid()).unwrap();
    assert!(soft >= 2 * maxconn, "{soft}");
}

/// Returns the resident memory of a process, in KB.
fn resident(pid: i32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn silent_client_allocates_no_buffer() {
    const CLIENTS: usize = 1000;
    let sandbox = Sandbox::new();
    let config = sandbox.config(&format!(" nbthread 1\n maxconn {}", 2 * CLIENTS));
    let running = sandbox.start(["-f", config.to_str().unwrap()]);
    let before = resident(running.pid());
    let descriptors = || std::fs::read_dir(format!("/proc/{}/fd", running.pid())).unwrap().count();
    let clients: Vec<_> = (0..CLIENTS).map(|_| TcpStream::connect(sandbox.front).unwrap()).collect();
    wait::until("all clients to be accepted", || descriptors() > clients.len());
    // Clients that send nothing must not be given buffers. Two buffers would cost 32 KB per client. Allow
    // up to 16 KB per client for the proxy's other allocations.
    let grown = resident(running.pid()).saturating_sub(before);
    assert!(grown < 16 * CLIENTS as u64, "{grown} KB");
}

#[test]
fn maxsessrate_limits_the_session_rate() {
    let sandbox = Sandbox::new();
    let config = sandbox.config(" nbthread 1\n maxsessrate 20");
    let _running = sandbox.start(["-f", config.to_str().unwrap()]);
    let start = Instant::now();
    for _ in 0..50 {
        let mut stream = TcpStream::connect(sandbox.front).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
    // The first 20 sessions are accepted at once and the rest at 20 per second.
    assert!(start.elapsed() >= Duration::from_secs(1), "{:?}", start.elapsed());
}
