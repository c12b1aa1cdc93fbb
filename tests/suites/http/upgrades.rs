//! Offers to switch protocols that cross an HTTP/2 connection.

use crate::support::client::{Connection, get};
use crate::support::site::{ENGINES, Site};
use crate::support::{message::response, origin::Origin};

const OFFER: [(&str, &str); 2] = [("connection", "upgrade"), ("upgrade", "other/1")];

/// Starts a proxy in which `engine` forwards over HTTP/2 to a second section, and that section to `origin`.
fn chain(engine: &str, origin: &Origin) -> Site {
    Site::running(&format!(
        "listen first
             bind <0>
             engine {engine}
             server s <1> proto h2
         listen second
             bind <1> proto h2
             http-request return status 200 if {{ path /local }}
             server s {}",
        origin.address
    ))
}

#[test]
fn an_ordinary_response_opens_no_tunnel() {
    let origin = Origin::start(|request| response(if request.target == "/" { 200 } else { 404 }, "", "page"));
    let site = chain("native", &origin);
    for (path, status) in [("/", 502), ("/local", 502), ("/missing", 404)] {
        assert_eq!(get(site.at[0], path, &OFFER).status, status, "{path}");
    }
}

#[test]
fn another_method_does_not_reach_the_server_as_a_get() {
    let origin = Origin::start(|_| response(404, "", ""));
    for engine in ENGINES {
        let site = chain(engine, &origin);
        let mut client = Connection::open(site.at[0], false, None).unwrap();
        assert_eq!(client.request("DELETE", "/", &OFFER).unwrap().status, 502, "{engine}");
        assert!(origin.requests("/").is_empty(), "{engine}");
    }
}
