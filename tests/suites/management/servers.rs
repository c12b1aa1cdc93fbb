//! `lb servers`.

use crate::support::compare::read_until;
use crate::support::site::Site;
use lb_harness::wait;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::io::Write;
use std::os::unix::net::UnixListener;
use std::process::{Command, Stdio};

/// Runs the command, and checks its exit code. Returns the standard output, followed by the standard error.
#[track_caller]
fn servers(site: &Site, arguments: &[&str], code: i32) -> String {
    let mut command = Command::new(&site.program);
    command.args(["servers", "-f", "haproxy.cfg"]).args(arguments).current_dir(site.directory());
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
fn servers_are_listed_as_a_table_and_as_json() {
    let site = Site::running(
        "global
             max-spread-checks 1ms
         frontend origin
             bind <0>
             http-request return status 200
         backend web
             option httpchk
             server good <0> check inter 1h weight 7
             server bad <1> check inter 1h
         backend 1
             server spare <0> disabled
         backend empty",
    );
    wait::for_text("L7OK/200", || servers(&site, &[], 0));
    wait::until("the server is down", || site.stat("web", "bad", "status") == "DOWN");

    let table = servers(&site, &[], 0);
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    assert_eq!(rows, [["SERVER", "STATE"], ["web/good", "UP"], ["web/bad", "DOWN"], ["1/spare", "MAINT"]]);
    assert!(table.contains("L4CON: ECONNREFUSED returned by OS (Connection refused)"), "{table}");

    let report: Value = serde_json::from_str(&servers(&site, &["web", "--json"], 0)).unwrap();
    assert_eq!(report["servers"].as_array().unwrap().len(), 2, "{report}");
    let good = &report["servers"][0];
    assert_eq!(good["name"], "good");
    assert_eq!(good["weight"], 7);
    assert_eq!(good["sessions"], 0);
    assert!(good["since_seconds"].is_u64(), "{good}");
    assert_eq!(
        good["last_check"],
        json!({ "status": "L7OK", "code": 200, "message": "Layer7 check passed" })
    );

    // A number is a backend's name, not its ID.
    assert!(servers(&site, &["1"], 0).contains("1/spare"));
    assert_eq!(servers(&site, &["empty"], 0).lines().count(), 1);
    assert!(servers(&site, &["origin"], 1).contains("no backend 'origin'"));
    assert!(servers(&site, &["--socket", "absent.sock"], 2).contains("Is lb running"));
    assert!(servers(&site, &["web", "surplus"], 2).contains("surplus"));
}

#[test]
fn a_command_that_is_suspended_and_continued_still_receives_its_response() {
    let site = Site::new();
    let listener = UnixListener::bind(site.path("mock.sock")).unwrap();
    let mut command = Command::new(&site.program);
    command.args(["servers", "--socket"]).arg(site.path("mock.sock"));
    let child = command.stderr(Stdio::piped()).spawn().unwrap();
    let (mut stream, _) = listener.accept().unwrap();
    read_until(&mut stream, "\n");
    lb_harness::wait_until_idle(child.id());

    let pid = Pid::from_raw(child.id().cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    wait::for_text(") T ", || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap());
    kill(pid, Signal::SIGCONT).unwrap();
    lb_harness::wait_until_idle(child.id());

    // No output, followed by the message of a failure.
    stream.write_all(b"\0late refusal\0").unwrap();
    drop(stream);
    let errors = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert!(errors.contains("late refusal"), "{errors}");
}
