//! Scripts that append a line to a list's file and add the same entry with a command, without a reload.

use crate::support::client::get;
use crate::support::site::Site;
use lb_harness::wait;
use nix::sys::signal::Signal;
use std::time::Duration;

/// lb reads the file within three seconds of a command, and no command shows that it has.
const REREAD_TIME: Duration = Duration::from_secs(4);

const CONFIG: &str = "\
    frontend f
        bind <0>
        http-request deny unless { req.hdr_ip(client) -f allowed }
        http-request return";

fn allowed(site: &Site) -> [bool; 3] {
    ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
        .map(|client| get(site.at[0], "/", &[("client", client)]).status == 200)
}

/// Grants 10.0.0.2 in the file and by command, bans 10.0.0.3 only by command, and restores the file.
fn grant_and_delete_line(site: &Site) {
    site.cli("del acl allowed 10.0.0.3");
    site.cli("add acl allowed 10.0.0.2");
    site.write("allowed", "10.0.0.1\n10.0.0.3\n10.0.0.2 \r\n");
    std::thread::sleep(REREAD_TIME);
    site.write("allowed", "10.0.0.1\n10.0.0.3\n");
    assert_eq!(allowed(site), [true, true, false]);
}

#[test]
fn deleting_an_appended_line_ends_its_grant_in_both_kinds_of_reload() {
    let mut site = Site::new();
    site.write("allowed", "10.0.0.1\n10.0.0.3\n");
    site.start(CONFIG);

    for threads in [1, 2] {
        grant_and_delete_line(&site);
        site.threads = threads;
        site.reload(CONFIG);
        assert_eq!(allowed(&site), [true, false, false], "{threads} threads");
    }
}

#[test]
fn deleting_an_appended_line_ends_its_grant_in_a_single_process() {
    let mut site = Site::new();
    site.write("allowed", "10.0.0.1\n10.0.0.3\n");
    site.start_without_master(CONFIG);

    grant_and_delete_line(&site);
    site.process().signal(Signal::SIGUSR2).unwrap();
    wait::for_value([true, false, false], || allowed(&site));
}
