//! A rule that refuses a field of a form or of JSON sees the whole body, or the request gets 413.

use crate::support::client::Connection;
use crate::support::compare::connect;
use crate::support::message::{Message, response};
use crate::support::origin::Origin;
use crate::support::site::Site;
use std::io::{BufReader, Write};

const FORM: &str = "application/x-www-form-urlencoded";
const DENY_ADMIN: &str = "http-request deny if { req.body_param(role) -m str admin }";

/// Returns a form of `size` bytes that ends with the field `role`.
fn form(size: usize, role: &str) -> String {
    let end = format!("&role={role}");
    format!("a={}{end}", "x".repeat(size - end.len() - 2))
}

fn echo() -> Origin {
    Origin::start(|request| response(200, "", &request.text()))
}

fn start(origin: &Origin, frontend: &str, backend: &str) -> Site {
    Site::running(&format!(
        "global
             tune.bufsize.large 200k
         frontend f
             bind <0>
             {frontend}
             default_backend b
         backend b
             {backend}
             server s {}",
        origin.address
    ))
}

/// Returns the status of a POST request. Checks that the server has received the whole body of an admitted one.
fn post(site: &Site, is_http2: bool, content_type: &str, body: &str) -> u16 {
    let mut connection = Connection::open(site.at[0], is_http2, None).unwrap();
    let reply = connection.send("POST", "/", &[("content-type", content_type)], body).unwrap();
    assert!(reply.status != 200 || reply.text() == body, "the body has changed");
    reply.status
}

#[test]
fn padding_hides_no_field_wherever_the_wait_and_the_test_are() {
    let origin = echo();
    let option = "option http-buffer-request";
    let at_least = "http-request wait-for-body time 60s at-least 100";
    for (frontend, backend) in [
        (format!("{option}\n{DENY_ADMIN}"), String::new()),
        (format!("{at_least}\n{DENY_ADMIN}"), String::new()),
        (option.to_owned(), DENY_ADMIN.to_owned()),
        (format!("{option}\n option literal-rules"), DENY_ADMIN.to_owned()),
        (String::new(), format!("{option}\n{DENY_ADMIN}")),
    ] {
        let site = start(&origin, &frontend, &backend);
        for is_http2 in [false, true] {
            let status = |size, role| post(&site, is_http2, FORM, &form(size, role));
            // The second size fits in a buffer, but not in the ordinary view.
            for size in [100, 16_000, 20_000, 204_800] {
                let statuses = [status(size, "user"), status(size, "admin")];
                assert_eq!(statuses, [200, 403], "{size} bytes: {frontend} / {backend}");
            }
            assert_eq!(status(204_801, "user"), 413, "{frontend} / {backend}");
            assert_eq!(post(&site, is_http2, "image/png", &form(300_000, "admin")), 200);
        }
    }
}

#[test]
fn json_is_seen_up_to_one_mebibyte_by_default() {
    let site = Site::running(
        "frontend f
             bind <0>
             option http-buffer-request
             http-request deny if { req.body,json_query('$.role') -m str admin }
             http-request return status 204",
    );
    let status = |padding: usize, role: &str| {
        let body = format!(r#"{{"a":"{}","role":"{role}"}}"#, "x".repeat(padding));
        post(&site, true, "application/json; charset=utf-8", &body)
    };
    assert_eq!(
        [status(1_000_000, "user"), status(1_000_000, "admin"), status(1 << 20, "user")],
        [204, 403, 413]
    );
}

#[test]
fn chunked_documents_keep_their_connection_and_the_requests_behind_them() {
    let origin = echo();
    let site = start(&origin, &format!("option http-buffer-request\n{DENY_ADMIN}"), "");
    let cases = [(50_000, "user", 200), (50_000, "admin", 403), (100, "user", 200), (205_000, "user", 413)];

    let mut requests = String::new();
    for (size, role, _) in cases {
        requests.push_str("POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n");
        for chunk in form(size, role).as_bytes().chunks(10) {
            requests.push_str(&format!("{:x}\r\n{}\r\n", chunk.len(), String::from_utf8_lossy(chunk)));
        }
        requests.push_str("0\r\n\r\n");
    }
    let mut stream = connect(site.at[0]);
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    std::thread::scope(|scope| {
        scope.spawn(move || stream.write_all(requests.as_bytes()));
        for (size, role, status) in cases {
            let reply = Message::read(&mut reader, false).unwrap();
            assert_eq!(reply.status, status, "{size} bytes, {role}");
            assert!(status != 200 || reply.text() == form(size, role), "the body has changed");
        }
    });
}

#[test]
fn a_document_that_stalls_times_out() {
    let origin = echo();
    let site = start(&origin, &format!("http-request wait-for-body time 100ms\n{DENY_ADMIN}"), "");
    let mut stream = connect(site.at[0]);
    let request =
        format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 40000\r\n\r\n{}", form(30_000, "user"));
    stream.write_all(request.as_bytes()).unwrap();
    assert_eq!(Message::read(&mut BufReader::new(stream), false).unwrap().status, 408);
}

#[test]
fn long_forms_pass_without_a_refusing_test_or_with_literal_rules() {
    let origin = echo();
    for rules in [
        "http-request set-header x-role %[req.body_param(role)]".to_owned(),
        format!("option literal-rules\n{DENY_ADMIN}"),
    ] {
        let site = start(&origin, &format!("option http-buffer-request\n{rules}"), "");
        assert_eq!(post(&site, false, FORM, &form(300_000, "admin")), 200, "{rules}");
    }
}

#[test]
fn a_field_is_tested_as_applications_read_it() {
    let origin = echo();
    let rules = "option http-buffer-request
        http-request deny if { req.body_param(user_role) -m sub admin }
        http-request deny if { req.body_param(user[id]) -m found }";
    let site = start(&origin, rules, "");
    let literal = start(&origin, &format!("option literal-rules\n{rules}"), "");
    for body in [
        "user_r%6fle=admin",
        "user_role=%61dmin",
        "+user.role%00x=admin",
        "user_role=a;admin",
        "user%5Bid%5D=1",
    ] {
        assert_eq!([post(&site, false, FORM, body), post(&literal, false, FORM, body)], [403, 200], "{body}");
    }
    assert_eq!(post(&site, false, FORM, "user_role=user&user_role=admin"), 403);
    assert_eq!(post(&site, false, FORM, "user_role=100%&about=admin&x%26user_role=admin"), 200);
}

#[test]
fn only_a_result_that_depends_on_a_long_document_gives_413() {
    let origin = echo();
    let closed = "backend closed\n http-request deny";
    for (rules, other_sections, expected) in [
        (format!("{DENY_ADMIN} {{ path /login }}"), "", [200, 200]),
        ("use_backend closed if { req.body_param(role) -m str admin }".to_owned(), closed, [403, 413]),
        (
            "http-request set-var(txn.role) req.body_param(role)
             http-request deny if { var(txn.role) -m str admin }"
                .to_owned(),
            "",
            [403, 413],
        ),
    ] {
        let site = Site::running(&format!(
            "global
                 tune.bufsize.large 200k
             listen f
                 bind <0>
                 option http-buffer-request
                 {rules}
                 server s {}
             {other_sections}",
            origin.address
        ));
        assert_eq!(
            [100_000, 300_000].map(|size| post(&site, false, FORM, &form(size, "admin"))),
            expected,
            "{rules}"
        );
    }
}

#[test]
fn a_logged_copy_of_a_long_document_fails_no_request() {
    let origin = echo();
    let site = Site::running(&format!(
        "global
             tune.vars.txn-max-size 65536
         listen f
             bind <0>
             option http-buffer-request
             {DENY_ADMIN}
             http-request set-var(txn.body) req.body
             server s {}",
        origin.address
    ));
    assert_eq!(post(&site, false, FORM, &form(100_000, "user")), 200);
}
