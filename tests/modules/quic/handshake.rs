//! The selection of certificates and cipher suites.

use super::{BIND, certify};
use crate::support::{pki::Ca, site::Site};
use lb_harness::debian::CURL_H3;
use std::process::Command;

#[track_caller]
fn assert_served(site: &Site, options: &[&str]) {
    let Some(curl) = CURL_H3.require() else { return };
    let mut command = Command::new(curl);
    command.args(["-fsS", "--http3-only", "--noproxy", "*", &format!("https://{}/", site.at[0])]);
    let output = command.args(options).current_dir(site.directory()).output().unwrap();
    assert!(output.status.success(), "{options:?}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn the_destination_selects_a_certificate_for_an_address() {
    let mut site = Site::new();
    certify(&site);
    let ip = site.at[0].ip().to_string();
    Ca::new(site.directory(), "ip.crt").issue(&ip, 2);
    site.start(&format!("listen l\n {BIND} crt {ip}.pem\n http-request return"));
    assert_served(&site, &["--cacert", "ip.crt"]);
}
