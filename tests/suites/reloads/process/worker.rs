//! Reloads that start a new worker.

use super::{DEFAULTS, body, cli, command, config_returning, connect, reload, reload_with, start_master};
use crate::process::program::{self, Exit, Sandbox, TIMEOUT, children, exists, needs_lb, open_files, status};
use lb_harness::host::Need;
use lb_harness::{eventually, skip, wait};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::os::unix::net::UnixStream;
use std::process::Command;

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
    if !skip::unless(&[Need::Root]) {
        return;
    }

    let sandbox = Sandbox::new();
    let _master = start_master(&sandbox, &config(&sandbox, "nbthread 1", "one"));
    let jail = sandbox.dir.path().to_str().unwrap();
    let confined = format!("nbthread 2\nuid 65534\ngid 65534\nchroot {jail}");

    for (lines, threads, uid, root) in [(&*confined, 2, "65534\t", jail), ("nbthread 1", 1, "0\t", "/")] {
        reload_with(&sandbox, &config(&sandbox, lines, "two"));
        wait::for_value(threads, || info(&sandbox, "Nbthread"));
        let worker = info(&sandbox, "Pid");
        assert!(status(worker)["Uid"].starts_with(uid));
        if skip::unless(&[Need::Ptrace]) {
            assert_eq!(fs::read_link(format!("/proc/{worker}/root")).unwrap().to_str(), Some(root));
        }
        assert_eq!(body(sandbox.front).unwrap(), "two");
    }
}

#[test]
fn only_lines_that_haproxy_lacks_have_the_number_of_their_reload() {
    if !needs_lb() {
        return;
    }

    let sandbox = Sandbox::new();
    let master = start_master(&sandbox, &config(&sandbox, "node a", "one"));
    assert!(reload(&sandbox).contains(" : Reloading in place.\n"));
    reload_with(&sandbox, &config(&sandbox, "node b", "two"));
    // The new worker's own monitor logs this reload.
    reload_with(&sandbox, &config(&sandbox, "node b", "three"));

    wait::for_text(" : Reloading in place. [reload number=3]\n", || master.stderr());
    wait::for_value(4, || master.stderr().matches(" : Loading success.\n").count());
    let log = master.stderr();
    assert!(log.contains(" : Reloading in place. [reload number=1]\n"), "{log}");
    assert!(log.contains("because 'node' has changed. [reload number=2]\n"), "{log}");
    assert_eq!(log.matches(" : Reloading HAProxy\n").count(), 3, "{log}");
}

#[test]
fn json_events_have_the_number_of_their_reload() {
    if !needs_lb() {
        return;
    }

    let sandbox = Sandbox::new();
    let file = sandbox.write("lb.cfg", &config(&sandbox, "", "one"));
    let master = sandbox.start(["-W", "--trace", "info,json", "-f", file.to_str().unwrap()]);
    wait::for_text("Loading success.", || master.stderr());
    kill(Pid::from_raw(master.pid()), Signal::SIGUSR2).unwrap();

    wait::for_text(r#""message":"reloaded","reload":{"number":1}}"#, || master.stderr());
    wait::for_text(" : Reloading in place. [reload number=1]\n", || master.stderr());
}

#[test]
fn a_trace_neither_hides_nor_repeats_a_message() {
    if !needs_lb() {
        return;
    }

    for level in ["error", "debug,json"] {
        let sandbox = Sandbox::new();
        let file = sandbox.write("lb.cfg", &config(&sandbox, "", "one"));
        let master = sandbox.start(["-W", "--trace", level, "-f", file.to_str().unwrap()]);
        wait::for_text(") : Loading success.\n", || master.stderr());
        let log = master.stderr();
        assert_eq!(log.matches("Initializing new worker").count(), 1, "{log}");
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
    wait::for_text("Starting a new worker, because 'node' has changed.", || master.stderr());
    wait::for_text(&format!("Former worker ({first}) exited with code 0"), || master.stderr());
    let second = info(&sandbox, "Pid");

    reload_with(&sandbox, &config(&sandbox, "node b\nmaxconn 1500\npidfile moved.pid", "three"));
    assert_eq!((info(&sandbox, "Pid"), info(&sandbox, "Hard_maxconn")), (second, 1500));
    assert!(open_files(second).unwrap().0 > 3000);
    assert_eq!(sandbox.pid_in("moved.pid"), Some(master.pid()));
    assert_eq!(body(sandbox.front).unwrap(), "three");
    assert!(cli(&sandbox, "get weight b/s").starts_with("7 "));

    kill(Pid::from_raw(second), Signal::SIGKILL).unwrap();
    assert_eq!(master.wait(), Exit::Code(137));
    wait::for_text(&format!("Current worker ({second}) exited with code 137 (Killed)"), || master.stderr());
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
    fs::create_dir_all(sandbox.path("unusable/lock")).unwrap();
    // The last of these fails only after the old worker has exported its state.
    let cluster = "localpeer a\ncluster c\nnode a 127.0.0.1:7\nnode b 127.0.0.2:7\nnode c 127.0.0.3:7\nbind ADDRESS\nsecret-file secret\ndata-dir unusable";
    let cluster = cluster.replace("ADDRESS", &lb_harness::loopback::free_port().unwrap().to_string());

    for (lines, error) in [
        ("user no-such-user", "no-such-user"),
        ("chroot /no/such/directory", "Cannot chroot"),
        (&busy, "cannot bind socket"),
        (&cluster, "'unusable': Is a directory"),
    ] {
        sandbox.write("lb.cfg", &config(&sandbox, lines, "two"));
        let answer = reload(&sandbox);
        assert!(answer.starts_with("Success=0\n") && answer.contains(error), "{answer}");
        assert_eq!((info(&sandbox, "Pid"), children(master.pid())), (worker, vec![worker]));
        assert_eq!(body(sandbox.front).unwrap(), "one");
    }
}

#[test]
fn under_the_name_haproxy_a_reload_applies_the_files() {
    if !needs_lb() {
        return;
    }

    for (name, line, keeps_changes) in
        [("lb", "", true), ("haproxy", "", false), ("haproxy", " reload-state runtime", true)]
    {
        let sandbox = Sandbox::new();
        let link = sandbox.path(name);
        symlink(program::path(), &link).unwrap();
        let write = |threads| {
            sandbox.write("lb.cfg", &config(&sandbox, &format!("{line}\n nbthread {threads}"), "one"));
        };
        write(1);
        let _master = sandbox.start_program(&link, ["-W", "-S", "unix@master.sock", "-f", "lb.cfg"]);

        // The second reload starts a new worker.
        for threads in [1, 2] {
            cli(&sandbox, "disable server b/s");
            write(threads);
            assert!(reload(&sandbox).starts_with("Success=1"));
            assert_eq!(cli(&sandbox, "show stat").contains(",MAINT,"), keeps_changes, "{name} {line}");
        }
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

    // If this process wrote the copy, a child of another test could hold it open and cause ETXTBSY.
    assert!(Command::new("cp").arg(program::path()).arg(sandbox.path("newer")).status().unwrap().success());
    install(&sandbox.path("newer"));
    assert!(reload(&sandbox).contains("the binary has changed"));
    let worker = info(&sandbox, "Pid");
    assert_eq!(fs::read_link(format!("/proc/{worker}/exe")).unwrap(), sandbox.path("newer"));
    assert!(reload(&sandbox).contains("Reloading in place."));

    master.signal(Signal::SIGKILL);
    wait::until("the exit of the worker", || !exists(worker));
}

#[test]
fn old_workers_finish_their_sessions_within_the_limit_on_reloads() {
    if !needs_lb() {
        return;
    }

    let sandbox = Sandbox::new();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = |node: &str| {
        let front = sandbox.front;
        let server = server.local_addr().unwrap();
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

    // Reloads in place count too.
    let mut outlived = open();
    reload_with(&sandbox, &config("a"));
    assert!(works(&mut outlived));
    reload_with(&sandbox, &config("a"));
    wait::until("the end of the session", || !works(&mut outlived));

    let mut oldest = open();
    let first = info(&sandbox, "Pid");
    reload_with(&sandbox, &config("b"));
    assert!(works(&mut oldest));
    let processes = command(&sandbox.path("master.sock"), "show proc; quit");
    assert!(processes.contains(&format!("# old workers\n{first} ")), "{processes}");

    let mut older = open();
    reload_with(&sandbox, &config("c"));
    wait::for_text(&format!("Former worker ({first}) exited with code 143"), || master.stderr());

    master.signal(Signal::SIGUSR1);
    wait::for_text("Current worker", || master.stderr());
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
            wait::until(&format!("{expression} to return {value}"), || {
                body(sandbox.front).as_deref() == Some(value)
            });
        }
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn scripts_load_with_privileges_on_a_reload() {
    if !skip::unless(&[Need::Root]) || !needs_lb() {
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

#[test]
fn a_reload_follows_a_replaced_root_and_resolves_names_outside_it() {
    if !skip::unless(&[Need::Root]) || !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    fs::create_dir(sandbox.path("jail")).unwrap();
    let text = config(&sandbox, "chroot jail", "one");
    let _master = start_master(&sandbox, &text);
    fs::rename(sandbox.path("jail"), sandbox.path("old"))
        .and_then(|()| fs::create_dir(sandbox.path("jail")))
        .unwrap();
    reload_with(&sandbox, &text);
    assert_eq!(fs::read_link(format!("/proc/{}/root", info(&sandbox, "Pid"))).unwrap(), sandbox.path("jail"));
    reload_with(&sandbox, &(text + " http-request deny if { src localhost }\n"));
}

#[test]
fn a_daemon_releases_its_standard_output_under_chroot() {
    if !skip::unless(&[Need::Root]) {
        return;
    }
    let sandbox = Sandbox::new();
    sandbox.write("lb.cfg", &config(&sandbox, "chroot .\npidfile lb.pid", "one"));
    let mut daemon = Command::new(program::path());
    assert!(daemon.args(["-D", "-f", "lb.cfg"]).current_dir(sandbox.dir.path()).status().unwrap().success());
    let output = fs::read_link(format!("/proc/{}/fd/1", info(&sandbox, "Pid")));
    kill(Pid::from_raw(sandbox.pid_in("lb.pid").unwrap()), Signal::SIGTERM).unwrap();
    assert_eq!(output.unwrap().to_str(), Some("/dev/null"));
}

#[test]
fn a_daemon_releases_the_standard_streams_to_which_it_logs() {
    for mode in ["-D", "-W"] {
        let sandbox = Sandbox::new();
        let global = "log stdout local0\nlog fd@2 local0\npidfile lb.pid";
        sandbox.write(
            "lb.cfg",
            &config(&sandbox, global, "one").replace("defaults\n", "defaults\n log global\n"),
        );
        let (mut reader, writer) = std::io::pipe().unwrap();
        let status = Command::new(program::path())
            .args([mode, "-D", "-f", "lb.cfg"])
            .current_dir(sandbox.dir.path())
            .stdout(writer.try_clone().unwrap())
            .stderr(writer)
            .status();
        assert!(status.unwrap().success());

        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(std::io::copy(&mut reader, &mut std::io::sink()).is_ok()));
        let has_ended = receiver.recv_timeout(std::time::Duration::from_secs(30));
        kill(Pid::from_raw(sandbox.pid_in("lb.pid").unwrap()), Signal::SIGTERM).unwrap();
        assert_eq!(has_ended, Ok(true), "{mode}");
    }
}

#[test]
fn a_reload_resumes_listeners_and_restores_the_pid_file() {
    let sandbox = Sandbox::new();
    let master = start_master(&sandbox, &config(&sandbox, "pidfile lb.pid\nsetenv KEY a", "one"));
    wait::until("the pid file", || fs::remove_file(sandbox.path("lb.pid")).is_ok());
    master.signal(Signal::SIGTTOU);
    wait::until("the listener to pause", || connect(sandbox.front).is_err());
    reload_with(&sandbox, &config(&sandbox, "pidfile lb.pid\nsetenv KEY b", "two"));
    wait::until("the listener to resume", || body(sandbox.front).as_deref() == Some("two"));
    assert_eq!(sandbox.pid_in("lb.pid"), Some(master.pid()));
    assert_eq!(command(&sandbox.path("master.sock"), "show env KEY; quit").trim(), "KEY=b");
}

#[test]
fn a_stop_signal_to_a_loading_successor_only_fails_the_reload() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let _master = start_master(&sandbox, &config(&sandbox, "", "one"));
    sandbox.write("lb.cfg", &scripted(&sandbox, "node b", "os.execute('kill $PPID')"));
    assert!(reload(&sandbox).starts_with("Success=0\n"));
    assert_eq!(body(sandbox.front).unwrap(), "one");
}

#[test]
fn an_old_worker_leaves_peers_and_ring_files_to_the_new_one() {
    if !needs_lb() {
        return;
    }

    let sandbox = Sandbox::new();
    let peer = TcpListener::bind("127.0.0.1:0").unwrap();
    let local = lb_harness::loopback::free_port().unwrap();
    let remote = peer.local_addr().unwrap();
    let peers = format!("peers p\n peer a {local}\n peer b {remote}\n table t type ip size 9\n");
    let config = |node: &str, peers: &str| {
        global(&sandbox, &format!("node {node}\nlocalpeer a"))
            + &format!("{peers}ring r\n backing-file ring\n{DEFAULTS}frontend f\n bind {}\n", sandbox.front)
            + " log ring@r local0\n log-format %HP\n option http-buffer-request\n timeout client 5m\n \
               http-request return content-type a/b string x\n"
    };

    let master = start_master(&sandbox, &config("a", &peers));
    let mut session = peer.accept().unwrap().0;
    let mut slow = connect(sandbox.front).unwrap();
    session.write_all(b"200\n").unwrap();
    super::get(&mut slow, "/first").unwrap();
    slow.write_all(b"PUT /old HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n").unwrap();

    reload_with(&sandbox, &config("b", ""));
    peer.set_nonblocking(true).unwrap();
    while peer.accept().is_ok() {}
    drop(session);
    super::get(&mut connect(sandbox.front).unwrap(), "/new").unwrap();
    assert!(!eventually(std::time::Duration::from_secs(3), || peer.accept().is_ok()));

    slow.write_all(b"x").unwrap();
    drop(slow);
    wait::for_text("Former worker", || master.stderr());
    wait::for_text("/new", || fs::read_to_string(sandbox.path("ring")).unwrap_or_default());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_hard_reload_replaces_a_hung_worker() {
    let sandbox = Sandbox::new();
    let _master = start_master(&sandbox, &config(&sandbox, "", "one"));
    kill(Pid::from_raw(info(&sandbox, "Pid")), Signal::SIGSTOP).unwrap();
    sandbox.write("lb.cfg", &config(&sandbox, "", "two"));
    let answer = lb_harness::command(&sandbox.path("master.sock"), "hard-reload", 3 * TIMEOUT).unwrap();
    assert!(answer.starts_with("Success=1\n"), "{answer}");
    assert_eq!(body(sandbox.front).unwrap(), "two");
}

#[test]
fn an_old_worker_keeps_its_runtime_api() {
    let sandbox = Sandbox::new();
    let _master = start_master(&sandbox, &config(&sandbox, "nbthread 8\nstats timeout 5m", "one"));
    let old = info(&sandbox, "Pid");
    let mut session = UnixStream::connect(sandbox.path("cli")).unwrap();
    session.write_all(b"prompt\n").and_then(|()| session.read_exact(&mut [0])).unwrap();
    reload_with(&sandbox, &config(&sandbox, "nbthread 1", "two"));
    assert!(!eventually(std::time::Duration::from_secs(1), || !exists(old)));
    assert!(
        command(&sandbox.path("master.sock"), &format!("@!{old} show info; quit")).contains("Nbthread: 8")
    );
    session.write_all(b"echo still here;quit\n").unwrap();
    assert!(std::io::read_to_string(session).unwrap().contains("still here"));
}
