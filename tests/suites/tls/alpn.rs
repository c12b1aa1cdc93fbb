//! ALPN on lines whose `proto` forces an HTTP version.

use crate::support::client::{Tls, get};
use crate::support::compare::{connect, exchange};
use crate::support::pki::Ca;
use crate::support::site::Site;

#[test]
fn a_listener_offers_only_its_forced_version() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    site.start(
        "frontend f
            bind <0> ssl crt site.test.pem proto h1
            bind <1> ssl crt site.test.pem proto h2
            http-request return",
    );
    let selected = |listener: usize, offered: &[u8]| {
        let stream =
            Tls::new(None).handshake(site.at[listener], |ssl| ssl.set_alpn_protos(offered).unwrap()).unwrap();
        stream.ssl().selected_alpn_protocol().map(<[u8]>::to_vec)
    };
    assert_eq!(selected(0, b"\x02h2\x08http/1.1"), Some(b"http/1.1".to_vec()));
    assert_eq!(selected(1, b"\x02h2\x08http/1.1"), Some(b"h2".to_vec()));
    assert_eq!(selected(1, b"\x08http/1.1"), None);
}

#[test]
fn a_websocket_request_offers_the_version_of_ws() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    site.start(
        "listen l
            bind <0>
            server s <1> ssl verify none alpn h2 proto h2 ws h1
        frontend server
            bind <1> ssl crt site.test.pem
            http-request return hdr x-alpn %[ssl_fc_alpn]",
    );
    assert_eq!(get(site.at[0], "/", &[]).header("x-alpn"), Some("h2"));

    let upgrade = "GET / HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
                   sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    let head = exchange(&mut connect(site.at[0]), upgrade);
    assert!(head.contains("x-alpn: http/1.1\r\n"), "{head}");
}
