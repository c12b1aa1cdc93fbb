//! Changes in memory.

use super::{Ca, Client, SERVERS, Site, USERS, certificate, mapped, start};
use crate::support::client::get;
use serde_json::json;

#[test]
fn servers_maps_and_tables_change_with_any_name() {
    let (site, _) = start();
    for is_http2 in [false, true] {
        let admin = Client { is_http2, ..Client::new(&site, "admin") };
        let server = json!({ "name": "two", "address": "127.0.0.1", "port": site.at[3].port() }).to_string();
        admin.expect(201, &format!("POST {SERVERS}"), &server);
        admin.expect(409, &format!("POST {SERVERS}"), &server);
        admin.expect(400, &format!("POST {SERVERS}"), &server.replace("two", "a;help"));
        admin.expect(200, &format!("PUT {SERVERS}/two"), r#"{"admin_state":"ready","weight":7}"#);
        assert_eq!(admin.get("stats/native?name=two")["stats"][0]["stats"]["weight"], 7);
        admin.expect(200, "POST /lb/v1/backends/app_pool/servers/two/drain", "");
        assert_eq!(site.stat("app_pool", "two", "status"), "MAINT");
        admin.expect(204, &format!("DELETE {SERVERS}/two"), "");
        assert_eq!(site.servers("app_pool"), ["one"]);

        for key in ["a;help", "#0x1", "0x1", "@1", "<<", "a\\", "../é%2F"] {
            let encoded = Vec::from_iter(key.bytes().map(|byte| format!("%{byte:02X}"))).concat();
            let path = format!("runtime/maps/app/entries/{encoded}");
            admin.expect(
                201,
                "POST runtime/maps/app/entries",
                &json!({ "key": key, "value": "1" }).to_string(),
            );
            admin.expect(200, &format!("PUT {path}"), r#"{"value":"2; help"}"#);
            admin.expect(400, &format!("PUT {path}"), r#"{"value":"3\nhelp"}"#);
            assert_eq!(admin.get(&path)["value"], "2; help");
            admin.expect(204, &format!("DELETE {path}"), "");

            let path = "runtime/stick_tables/app_pool/entries";
            admin.expect(
                204,
                &format!("POST {path}"),
                &json!({ "key": key, "data_type": { "gpc0": 5 } }).to_string(),
            );
            assert_eq!(admin.get(&format!("{path}?key={encoded}&filter=data.gpc0+eq+5"))[0]["key"], key);
        }
        assert_eq!(mapped(&site, "/"), "SECRET");

        admin.expect(201, "PUT runtime/acls/app/entries", r#"[{"value":"/new"}]"#);
        admin.expect(400, "PUT runtime/acls/app/entries", r#"[{"value":""}]"#);
        assert_eq!(["/new", "/SECRET"].map(|path| get(site.at[1], path, &[]).status), [403, 200]);
    }
}

#[test]
fn a_new_server_cannot_read_the_environment() {
    let mut site = Site::new();
    let proxies = "frontend api
            bind <0>
            http-request use-service api
        backend app_pool";
    site.start_with(&format!("{USERS}{proxies}"), |launch| launch.env("PARTNER", "SECRET"));
    let admin = Client::new(&site, "admin");

    for (member, value) in [
        ("sni", "env(PARTNER)"),
        ("sni", "env(PARTNER),lower"),
        ("source", "127.0.0.1:$PARTNER"),
        ("address", "$PARTNER"),
    ] {
        let mut server = json!({ "name": "two", "address": "127.0.0.1", "ssl": "enabled", "verify": "none" });
        server[member] = value.into();
        let error = admin.expect(400, &format!("POST {SERVERS}"), &server.to_string()).text();
        assert!(error.contains(&format!("'{member}'")) && !error.contains("SECRET"), "{error}");
    }
}

#[test]
fn tls_files_come_from_uploads_and_never_from_the_disk() {
    let (site, ca) = start();
    let admin = Client::new(&site, "admin");
    let pem = certificate(&ca, "new.test");
    let add_line = "POST runtime/ssl_crt_lists/entries?name=app.list";

    admin.upload(400, "POST runtime/ssl_certs", "uploaded.pem", "junk");
    admin.upload(201, "POST runtime/ssl_certs", "uploaded.pem", &pem);
    for (status, file) in [(400, site.path("new.test.pem").to_str().unwrap()), (201, "uploaded.pem")] {
        let server = json!({
            "name": "two", "address": "127.0.0.1", "ssl": "enabled", "verify": "none", "ssl_certificate": file,
        });
        admin.expect(status, &format!("POST {SERVERS}"), &server.to_string());
        admin.expect(status, add_line, &json!({ "file": file }).to_string());
    }

    for (status, sni) in [(400, "str(a),map(new.test.pem)"), (201, "req.hdr(host),field(1,:),lower")] {
        let server = json!({ "name": "three", "address": "127.0.0.1", "ssl": "enabled", "verify": "none", "sni": sni });
        admin.expect(status, &format!("POST {SERVERS}"), &server.to_string());
    }

    admin.expect(400, "DELETE runtime/ssl_certs/uploaded.pem", "");
    admin.upload(200, "PUT runtime/ssl_certs/app.pem", "any", &pem);
    assert!(site.cli("show ssl cert ssl/app.pem").contains("/CN=new.test"));

    admin.upload(201, "POST runtime/ssl_ca_files", "trusted.pem", &pem);
    assert_eq!(admin.get("runtime/ssl_ca_files/trusted.pem/entries/1")["subject"], "/CN=new.test");
    admin.upload(201, "POST runtime/ssl_crl_files", "revoked.pem", &ca.crl(9));
    let lists = admin.get("runtime/ssl_crl_files/revoked.pem");
    assert_eq!(lists[0]["revoked_certificates"][0]["serial_number"], "09");
}

#[test]
fn a_server_cannot_reach_a_file_below_crt_base_through_an_upload_of_its_name() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.pem");
    site.write("ssl/app.pem", certificate(&ca, "app.test"));
    site.write("ssl/secret.pem", certificate(&ca, "secret.test"));
    site.start(&format!(
        "{USERS}
        global
            crt-base ssl
        frontend api
            bind <0>
            bind <1> ssl crt app.pem
            http-request use-service api
        backend app_pool
            server one <2>\n"
    ));
    let admin = Client::new(&site, "admin");

    admin.upload(201, "POST runtime/ssl_certs", "secret.pem", &certificate(&ca, "upload.test"));
    for (status, file) in [(400, "secret.pem"), (201, "app.pem")] {
        let server = json!({
            "name": "two", "address": "127.0.0.1", "ssl": "enabled", "verify": "none", "ssl_certificate": file,
        });
        admin.expect(status, &format!("POST {SERVERS}"), &server.to_string());
    }
}
