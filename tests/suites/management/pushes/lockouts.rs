//! `lockout` rolls back a version that serves almost none of the earlier clients.

use super::{push, run, run_with_output, start};
use crate::support::client::get;
use crate::support::pki::self_signed;
use crate::support::visitors::Visitors;

const TRIAL: &str = "--watch 20";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_lockout_is_rolled_back_whatever_its_cause() {
    let (site, text) = start();
    site.write("site.pem", self_signed("site.test", 1));
    let _visitors = Visitors::start(site.at[0]);
    let bind = format!("bind {}", site.at[0]);
    for (old, new, reason) in [
        ("#RULE", "http-request auth".to_owned(), "are locked out"),
        ("#RULE", "http-request return status 200 hdr grpc-status 16".to_owned(), "are locked out"),
        ("#RULE", "tcp-request connection reject".to_owned(), "are locked out"),
        (bind.as_str(), format!("{bind} ssl crt site.pem"), "are locked out"),
        (bind.as_str(), format!("bind {}", site.at[2]), "had clients and was removed"),
    ] {
        push(&site, &text.replace(old, &new), TRIAL, 1, reason);
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_ban_of_a_heavy_client_is_no_lockout() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    let _heavy = Visitors::single(site.at[0], 99);
    let ban = text.replace("#RULE", "http-request deny if { src 198.51.100.99 }");
    push(&site, &ban, "--rollback-on lockout --watch 5", 0, "Version 1 runs.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_store_is_rolled_back_if_it_locks_out_several_clients() {
    let (site, _) = start();
    site.write("lists/allowed", "198.51.100.0/24\n");
    let config = super::CONFIG.replace("#RULE", "http-request deny unless { src -f lists/allowed }");
    site.reload(&format!("{config}{}", super::visitors::origin(site.at[1])));
    site.write("new/empty", "");

    let visitors = Visitors::start(site.at[0]);
    run(&site, &format!("store {TRIAL} lists/allowed empty"), 1, "are locked out");
    drop(visitors);

    // The only client is refused, which may be a ban.
    let _only = Visitors::single(site.at[0], 99);
    run(&site, "store lists/allowed empty", 0, " runs.");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_tolerated_lockout_ends_with_the_command_that_undoes_it() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    site.write("new/haproxy.cfg", text.replace("#RULE", "http-request deny"));
    let (code, output) = run_with_output(&site, "push --watch 6 --rollback-on failures haproxy.cfg");
    assert_eq!(code, 0, "{output}");
    assert!(
        output.contains("\nWarning: in frontend web, ") && output.contains(" lb cluster rollback\n"),
        "{output}"
    );

    run(&site, "rollback --watch 1", 0, "It undoes version 1.");
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_is_judged_by_the_running_versions_level() {
    let (site, text) = start();
    let _visitors = Visitors::start(site.at[0]);
    let lax = text.replace("#GLOBAL", "rollback-on failures");
    push(&site, &lax.replace("#RULE", "http-request deny"), "", 1, "are locked out");
    push(&site, &lax, "--watch 1", 0, " runs.");

    let strict = text.replace("#GLOBAL", "rollback-on lockout").replace("#RULE", "http-request deny");
    push(&site, &strict, "--watch 6", 0, "\nWarning: ");
}
