//! Header values that rules produce.

use crate::support::client::Connection;
use crate::support::compare::{GET, connect, on_both, read_until};
use crate::support::message::response;
use crate::support::origin::Origin;
use std::io::Write;
use std::net::TcpListener;

#[test]
fn http2_values_have_no_outer_whitespace() {
    let origin = Origin::start(|request| {
        response(200, "x-edited: a\nCache-Control: max-age=600\n", request.header("x-added").unwrap())
    });
    on_both(|mut site| {
        site.start(&format!(
            "cache c
                total-max-size 1
            listen l
                bind <0>
                server s {} proto h2
                http-request set-header x-added ' a b '
                http-request cache-use c
                http-response replace-header x-edited ^a$ 'b; '
                http-response cache-store c",
            origin.address
        ));
        let mut client = Connection::open(site.at[0], true, None).unwrap();
        for source in ["server", "cache"] {
            let received = client.get("/", &[]).unwrap();
            assert_eq!(received.text(), "a b", "{source}");
            assert_eq!(received.header("x-edited"), Some("b;"), "{source}");
        }
    });
}

#[test]
fn an_upgrade_header_without_a_protocol_is_not_sent() {
    for value in ["%[var(txn.unset)]", ","] {
        on_both(|mut site| {
            site.start(&format!(
                "listen l
                    bind <0>
                    http-request set-header upgrade {value}
                    http-response set-header upgrade {value}
                    server s <1>"
            ));
            let listener = TcpListener::bind(site.at[1]).unwrap();
            let mut client = connect(site.at[0]);
            client.write_all(GET.as_bytes()).unwrap();

            let mut server = listener.accept().unwrap().0;
            assert_eq!(read_until(&mut server, "\r\n\r\n"), GET);
            let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
            write!(server, "{head}0\r\nupgrade:\r\n\r\n").unwrap();
            assert_eq!(read_until(&mut client, "\r\n\r\n"), head);
            assert_eq!(read_until(&mut client, "\r\n\r\n"), "0\r\n\r\n");
        });
    }
}
