//! ALPN on lines whose `proto` forces an HTTP version.

use crate::support::client::Tls;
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
