//! The `publish backend` and `unpublish backend` commands.

use crate::process::program::{Sandbox, needs_lb};
use crate::reloads::process::{body, command};
use lb_harness::wait;
use nix::sys::signal::Signal;

#[test]
fn switching_rules_skip_unpublished_backends() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let backend = |name: &str| {
        format!("backend {name}\n http-request return status 200 content-type text/plain string {name}\n")
    };
    let cli = sandbox.path("cli");
    let config = |last: &str| {
        format!(
            "global
                 stats socket {} level admin
             defaults
                 mode http
                 timeout client 5s
                 timeout connect 5s
                 timeout server 5s
             frontend f
                 bind {}
                 use_backend a
                 use_backend %[str(b)]
                 default_backend {last}\n{}{}{}",
            cli.display(),
            sandbox.front,
            backend("a"),
            backend("b"),
            backend(last),
        )
    };
    sandbox.write("lb.cfg", &config("c"));
    let running = sandbox.start(["-db", "-f", "lb.cfg"]);
    let run = |text: &str| command(&cli, text);
    let response_body = || body(sandbox.front).unwrap_or_default();

    assert_eq!(response_body(), "a");
    assert_eq!(run("unpublish backend a"), "Backend unpublished.\n\n");
    assert_eq!(run("unpublish backend a"), "Backend unpublished.\n\n");
    assert_eq!(response_body(), "b");
    assert_eq!(
        run("unpublish backend b;unpublish backend d"),
        "Backend unpublished.\n\nNo such backend.\n\n"
    );
    assert_eq!(response_body(), "c");

    // Unpublished backends stay unpublished after a reload.
    sandbox.write("lb.cfg", &config("e"));
    running.signal(Signal::SIGUSR2);
    wait::until("the reload", || response_body() != "c");
    assert_eq!(response_body(), "e");
    assert_eq!(run("unpublish backend e"), "Backend unpublished.\n\n");
    assert!(response_body().contains("503 Service Unavailable"));
    assert_eq!(run("publish backend a"), "Backend published.\n\n");
    assert_eq!(response_body(), "a");
}
