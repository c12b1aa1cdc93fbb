//! `silent-drop` with a reset that clears the state of firewalls on the way.

use crate::support::compare::{GET, connect, on_both, read_until_closed};
use std::io::Write;

#[test]
fn rst_ttl_sends_a_reset_even_with_privileges() {
    on_both(|mut site| {
        site.start(
            "frontend web
                 bind <0>
                 http-request silent-drop rst-ttl 4",
        );
        let mut client = connect(site.at[0]);
        client.write_all(GET.as_bytes()).unwrap();
        assert!(read_until_closed(&mut client).is_empty());
    });
}
