//! Reloads that start a new worker.

use super::{DEFAULTS, body, cli, command, config_returning, connect, reload, reload_with, start_master};
use crate::process::program::{self, Exit, Sandbox, TIMEOUT, children, exists, needs_lb, open_files, status};
use lb_harness::{eventually, skip};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{DirBuilderExt, symlink};

fn global(sandbox: &Sandbox, lines: &str) -> String {
    format!("global\n stats socket {} level admin\n{lines}\n", sandbox.path("cli").display())
}

fn config(sandbox: &Sandbox, lines: &str, text: &str) -> String {
    global(sandbox, lines) + &config_returning(sandbox, text) + "backend b\n server s 127.0.0.1:1\n"
}

fn info(sandbox: &Sandbox, field: &str) -> i32 {
    let text = cli(sandbox, "show info");
    text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": ")).unwrap().parse().unwrap()
}

/// Returns a configuration that responds with the value that the Lua `expression` had while the script loaded.
fn scripted(sandbox: &Sandbox, lines: &str, expression: &str) -> String {
    let script = format!(
        "local value = {expression}\ncore.register_fetches('value', function() return tostring(value) end)\n"
    );
    let script = sandbox.write("site.lua", &script);
    let lines = format!("{lines}\n tune.lua.bool-sample-conversion normal\n lua-load {}", script.display());
    config(sandbox, &lines, "%[lua.value]").replace(" string ", " lf-string ")
}

#[test]
fn a_reload_applies_and_removes_the_user_root_and_thread_count() {
    if !skip::unless_root() {
        return;
    }
    let sandbox = Sandbox::new();
    let _master = start_master(&sandbox, &config(&sandbox, "nbthread 1", "one"));
    let jail = sandbox.dir.path().to_str().unwrap();
    let confined = format!("nbthread 2\nuid 65534\ngid 65534\nchroot {jail}");
    for (lines, threads, uid, root) in [(&*confined, 2, "65534\t", jail), ("nbthread 1", 1, "0\t", "/")] {
        reload_with(&sandbox, &config(&sandbox, lines, "two"));
        assert!(eventually(TIMEOUT, || info(&sandbox, "Nbthread") == threads));
        let worker = info(&sandbox, "Pid");
        assert!(status(worker)["Uid"].starts_with(uid));
        assert_eq!(fs::read_link(format!("/proc/{worker}/root")).unwrap().to_str(), Some(root));
        assert_eq!(body(sandbox.front).unwrap(), "two");
    }
}

#[test]
fn a_new_worker_keeps_runtime_changes_and_reloads_in_place() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let mut master = start_master(&sandbox, &config(&sandbox, "node a\nmaxconn 100", "one"));
    let first = info(&sandbox, "Pid");
    cli(&sandbox, "set weight b/s 7");
    reload_with(&sandbox, &config(&sandbox, "node b\nmaxconn 100", "two"));
    master.wait_for_stderr("Starting a new worker, because 'node' has changed.", 1);
    master.wait_for_stderr(&format!("Former worker ({first}) exited with code 0"), 1);
    let second = info(&sandbox, "Pid");
    reload_with(&sandbox, &config(&sandbox, "node b\nmaxconn 1500\npidfile moved.pid", "three"));
    assert_eq!((info(&sandbox, "Pid"), info(&sandbox, "Hard_maxconn")), (second, 1500));
    assert!(open_files(second).unwrap().0 > 3000);
    assert_eq!(sandbox.pid_in("moved.pid"), Some(master.pid()));
    assert_eq!(body(sandbox.front).unwrap(), "three");
    assert!(cli(&sandbox, "get weight b/s").starts_with("7 "));
    kill(Pid::from_raw(second), Signal::SIGKILL).unwrap();
    assert_eq!(master.wait(), Exit::Code(137));
    master.wait_for_stderr(&format!("Current worker ({second}) exited with code 137 (Killed)"), 1);
}

#[test]
fn the_old_worker_stays_if_the_new_one_fails() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let master = start_master(&sandbox, &config(&sandbox, "", "one"));
    let worker = info(&sandbox, "Pid");
    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("node b\nlisten busy\nbind {}", busy.local_addr().unwrap());
    sandbox.write("secret", "long enough for a shared secret");
    // The last of these fails only after the old worker has exported its state.
    let cluster = "localpeer a\ncluster c\nnode a 127.0.0.1:7\nnode b 127.0.0.2:7\nnode c 127.0.0.3:7\nbind ADDRESS\nsecret-file secret\ndata-dir secret/data";
    let cluster = cluster.replace("ADDRESS", &lb_harness::loopback::free_port().unwrap().to_string());
    for (lines, error) in [
        ("user no-such-user", "no-such-user"),
        ("chroot /no/such/directory", "Cannot chroot"),
        (&busy, "cannot bind socket"),
        (&cluster, "secret/data"),
    ] {
        sandbox.write("lb.cfg", &config(&sandbox, lines, "two"));
        let answer = reload(&sandbox);
        assert!(answer.starts_with("Success=0\n") && answer.contains(error), "{answer}");
        assert_eq!((info(&sandbox, "Pid"), children(master.pid())), (worker, vec![worker]));
        assert_eq!(body(sandbox.front).unwrap(), "one");
    }
}

#[test]
fn a_reload_picks_up_a_replaced_binary() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let link = sandbox.path("lb");
    let install = |binary: &std::path::Path| {
        let _ = fs::remove_file(&link);
        symlink(binary, &link).unwrap();
    };
    install(&program::path());
    sandbox.write("lb.cfg", &config(&sandbox, "", "one"));
    let master = sandbox.start_program(&link, ["-W", "-S", "unix@master.sock", "-f", "lb.cfg"]);
    install("/bin/false".as_ref());
    let answer = reload(&sandbox);
    assert!(answer.starts_with("Success=0\n") && answer.contains("failed to start"), "{answer}");
    fs::copy(program::path(), sandbox.path("newer")).unwrap();
    install(&sandbox.path("newer"));
    assert!(reload(&sandbox).contains("the binary has changed"));
    let worker = info(&sandbox, "Pid");
    assert_eq!(fs::read_link(format!("/proc/{worker}/exe")).unwrap(), sandbox.path("newer"));
    assert!(reload(&sandbox).contains("Reloading in place."));
    master.signal(Signal::SIGKILL);
    assert!(eventually(TIMEOUT, || !exists(worker)));
}

#[test]
fn old_workers_finish_their_sessions_within_the_limit_on_reloads() {
    if !needs_lb() {
        return;
    }
    let (sandbox, server) = (Sandbox::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let config = |node: &str| {
        let (front, server) = (sandbox.front, server.local_addr().unwrap());
        let defaults = DEFAULTS.replace("10s", "10m");
        // The rules keep the probe of `start_master` away from the server.
        let rules = " tcp-request inspect-delay 1m\n tcp-request content reject unless { req.len gt 0 }";
        global(&sandbox, &format!("node {node}\nmworker-max-reloads 1"))
            + &format!("{defaults}listen t\n mode tcp\n bind {front}\n{rules}\n server s {server}\n")
    };
    let open = || {
        let mut client = connect(sandbox.front).unwrap();
        client.write_all(b"a").unwrap();
        (client, server.accept().unwrap().0)
    };
    let works = |(client, server): &mut (TcpStream, TcpStream)| {
        server.write_all(b"b").and_then(|()| client.read_exact(&mut [0])).is_ok()
    };
    let mut master = start_master(&sandbox, &config("a"));
    let (mut oldest, first) = (open(), info(&sandbox, "Pid"));
    reload_with(&sandbox, &config("b"));
    assert!(works(&mut oldest));
    let processes = command(&sandbox.path("master.sock"), "show proc; quit");
    assert!(processes.contains(&format!("# old workers\n{first} ")), "{processes}");
    let mut older = open();
    reload_with(&sandbox, &config("c"));
    master.wait_for_stderr(&format!("Former worker ({first}) exited with code 143"), 1);
    master.signal(Signal::SIGUSR1);
    master.wait_for_stderr("Current worker", 1);
    assert!(works(&mut older) && !works(&mut oldest));
    drop(older);
    assert_eq!(master.wait(), Exit::Code(0));
}

#[test]
fn scripts_and_their_programs_see_changed_variables() {
    for (is_master, expression) in [(true, "io.popen('printenv KEY'):read()"), (false, "os.getenv('KEY')")] {
        if !is_master && !needs_lb() {
            return;
        }
        let sandbox = Sandbox::new();
        sandbox.write("lb.cfg", &scripted(&sandbox, "setenv KEY first", expression));
        let running = sandbox.start([if is_master { "-W" } else { "-db" }, "-f", "lb.cfg"]);
        assert_eq!(body(sandbox.front).unwrap(), "first");
        for (line, value) in [("setenv KEY second", "second"), ("", "nil")] {
            sandbox.write("lb.cfg", &scripted(&sandbox, line, expression));
            running.signal(Signal::SIGUSR2);
            assert!(eventually(TIMEOUT, || body(sandbox.front).as_deref() == Some(value)), "{expression}");
        }
    }
}

#[test]
fn scripts_load_with_privileges_on_a_reload() {
    if !skip::unless_root() || !needs_lb() {
        return;
    }
    for (expression, value, needs_worker) in [
        ("io.open('private/banned'):read()", "content", false),
        ("io.popen('ls private'):read()", "banned", true),
        ("os.rename('private/banned', 'private/banned')", "true", true),
        ("io.open('private/banned', 'r+') ~= nil", "true", true),
    ] {
        let sandbox = Sandbox::new();
        fs::DirBuilder::new().mode(0o700).create(sandbox.path("private")).unwrap();
        sandbox.write("private/banned", "content");
        let _master = start_master(&sandbox, &scripted(&sandbox, "uid 65534", "0"));
        for _ in 0..2 {
            let worker = info(&sandbox, "Pid");
            reload_with(&sandbox, &scripted(&sandbox, "uid 65534", expression));
            assert_eq!(body(sandbox.front).unwrap(), value);
            assert_eq!(info(&sandbox, "Pid") != worker, needs_worker, "{expression}");
        }
    }
}
