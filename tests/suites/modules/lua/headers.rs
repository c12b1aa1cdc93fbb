//! A client cannot override the request headers that a script edits.

use super::start;
use crate::support::compare::{connect, read_until};
use crate::support::site::Site;
use std::io::Write;
use std::net::TcpListener;

/// Sends a request through a script that calls `txn.http:EDIT`, in a section that has the line `option`. Returns the
/// head and the trailers that the server receives.
fn forward(edit: &str, option: &str) -> (String, String) {
    let mut site = Site::new();
    let script = format!("core.register_action('edit', {{ 'http-req' }}, function(txn) txn.http:{edit} end)");
    let proxies = format!(
        "listen web
             bind <0>
             {option}
             http-request lua.edit
             server s <1>"
    );
    start(&mut site, &script, &proxies);

    let listener = TcpListener::bind(site.at[1]).unwrap();
    let mut client = connect(site.at[0]);
    let headers = "host: a\r\nconnection: X-User, TE\r\nte: trailers\r\nx_user: root\r\n";
    let body = "1\r\na\r\n0\r\nx-user: root\r\nx_user: root\r\nchecksum: 1\r\n\r\n";
    write!(client, "POST / HTTP/1.1\r\n{headers}transfer-encoding: chunked\r\n\r\n{body}").unwrap();

    let mut server = listener.accept().unwrap().0;
    let head = read_until(&mut server, "\r\n\r\n").to_ascii_lowercase();
    let body = read_until(&mut server, "\r\n\r\n");
    (head, body.strip_prefix("1\r\na\r\n0\r\n").unwrap().to_owned())
}

#[test]
fn trailers_and_connection_options_do_not_override_a_script() {
    for edit in [
        "req_set_header('X-User', 'ann')",
        "req_add_header('X-User', 'ann')",
        "req_del_header('X-User')",
        "req_rep_header('X-User', '.*', 'ann')",
    ] {
        let (head, trailers) = forward(edit, "");
        assert!(head.contains("\r\nconnection: te\r\n") && !head.contains("root"), "{edit}: {head}");
        assert_eq!(trailers, "checksum: 1\r\n\r\n", "{edit}");
    }
}

#[test]
fn hop_by_hop_headers_and_literal_sections_are_not_guarded() {
    for (edit, option) in [
        ("req_set_header('TE', 'trailers')", ""),
        ("req_set_header('X-User', 'ann')", "option literal-rules"),
    ] {
        let (head, trailers) = forward(edit, option);
        assert!(head.contains("\r\nconnection: x-user, te\r\n"), "{edit}: {head}");
        assert_eq!(trailers, "x-user: root\r\nx_user: root\r\nchecksum: 1\r\n\r\n", "{edit}");
    }
}
