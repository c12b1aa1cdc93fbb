//! Authentication, roles, secrets and limits.

use super::{Client, SERVERS, start};
use crate::support::{TIMEOUT, wait_until};
use std::io::Write;
use std::net::TcpStream;

#[test]
fn every_operation_checks_its_user_and_hides_secrets_from_viewers() {
    let (site, _) = start();
    let [viewer, operator, admin] = ["viewer", "operator", "admin"].map(|user| Client::new(&site, user));
    let anonymous = Client { authorization: "None".into(), ..Client::new(&site, "") };
    operator.expect(201, "POST runtime/maps/app/entries", r#"{"key":"SECRET","value":"SECRET"}"#);
    operator.expect(204, "DELETE runtime/maps/app/entries/SECRET", "");
    operator.expect(403, &format!("PUT {SERVERS}/one"), r#"{"port":1}"#);
    operator.expect(403, "DELETE runtime/maps/app?force_sync=true", "");
    admin.expect(400, "POST configuration/raw?skip_version=true", "SECRET\n");

    let document = viewer.get("/lb/v1/openapi.json");
    for (pattern, operations) in document["paths"].as_object().unwrap() {
        let name = match pattern {
            _ if pattern.contains("/backends/") || pattern.contains("/stick_tables/") => "app_pool",
            _ if pattern.contains("/maps/") => "app.map",
            _ if pattern.contains("/ssl_cert") => "app.pem",
            _ => "app",
        };
        let pattern = pattern.replace("servers/{name}", "servers/one");
        let path =
            Vec::from_iter(pattern.split('/').map(|part| if part.starts_with('{') { name } else { part }))
                .join("/");
        for (method, operation) in operations.as_object().unwrap() {
            let line = format!("{} {path}", method.to_uppercase());
            anonymous.expect(401, &line, "");
            assert_eq!(admin.send(&line, &[("origin", "http://other.test")], "").status, 403, "{line}");
            if operation["description"] == "Needs the role admin." {
                operator.expect(403, &line, "");
            }
            if method != "get" || operation["description"] != "Needs the role viewer." {
                viewer.expect(403, &line, "");
            } else if !path.ends_with("/stream") {
                let response = viewer.send(&line, &[], "");
                let text = response.text();
                assert!(matches!(response.status, 200 | 400 | 404), "{line}: {text}");
                assert!(!text.contains("SECRET") && !text.contains("PRIVATE KEY"), "{line}: {text}");
            }
        }
    }
    assert_eq!(admin.send("GET /v3/info", &[("sec-fetch-site", "same-site")], "").status, 403);
    assert_eq!(admin.send("GET /v3/info", &[("origin", "http://site.test")], "").status, 200);
    admin.expect(501, "POST transactions", "");
    for (user, change) in [("operator", "entries/SECRET: 204"), ("viewer", "POST configuration/raw: 403")] {
        let user = format!("API: {user} at ");
        wait_until(change, || {
            site.messages().lines().any(|line| line.contains(&user) && line.contains(change))
        });
    }

    Client::new(&site, "guest").expect(403, "GET /v3/info", "");
    let stranger = Client::new(&site, "stranger");
    stranger.expect(401, "GET /v3/info", "");
    // A blocked address cannot learn that a guess is right.
    wait_until("the rate limit", || {
        [&stranger, &admin].iter().all(|client| client.send("GET /v3/info", &[], "").status == 429)
    });
}

#[test]
fn stalled_uploads_take_bounded_memory_and_do_not_block_other_roles() {
    let (site, _) = start();
    let [operator, admin] = ["operator", "admin"].map(|user| Client::new(&site, user));
    let (text, before) = (admin.configuration(), site.peak_memory());
    let request = format!(
        "PUT /v3/services/haproxy/runtime/maps/app HTTP/1.1\r\nhost: site.test\r\nauthorization: {}\r\n\
         content-length: 4000001\r\n\r\n{}",
        operator.authorization,
        " ".repeat(4_000_000)
    );
    let _stalled = [(); 100].map(|()| {
        let mut stream = TcpStream::connect(site.at[0]).unwrap();
        stream.set_write_timeout(Some(TIMEOUT)).unwrap();
        // lb closes the connections that exceed the limit.
        _ = stream.write_all(request.as_bytes());
        stream
    });
    admin.expect(202, "POST configuration/raw?only_validate=1", &(text + &"# Padding\n".repeat(10_000)));
    let growth = site.peak_memory().saturating_sub(before);
    assert!(growth < 250 << 10, "{growth} KiB");
}
