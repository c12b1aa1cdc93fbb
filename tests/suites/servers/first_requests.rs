//! Without `http-reuse`, a client's first request gets a new server connection, because the client would not repeat it.

use crate::support::client::{Connection, get};
use crate::support::site::{ENGINES, Site};
use crate::support::{message::response, origin::Origin};
use lb_harness::wait;

#[test]
fn only_later_requests_take_an_idle_connection() {
    for engine in ENGINES {
        for protocol in ["", "proto h2"] {
            let origin = Origin::start(|_| response(200, "", "ok"));
            let config = format!(
                "listen l
                     bind <0>
                     server s {} {protocol} pool-purge-delay 1h",
                origin.address
            );
            let site = Site::with_engine(engine, &config);
            assert_eq!(get(site.at[0], "/", &[]).status, 200);
            wait::for_value("1", || site.stat("l", "s", "srv_icur"));

            let mut client = Connection::open(site.at[0], false, None).unwrap();
            for _ in 0..2 {
                assert_eq!(client.send("GET", "/", &[], "").unwrap().status, 200);
                assert_eq!(origin.connections().len(), 2, "{engine} {protocol}");
            }
        }
    }
}
