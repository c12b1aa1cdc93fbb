//! Settings that are repeated, or inherited from `defaults` or `default-server`.

use crate::support::compare::{Collector, GET, connect, on_both};
use crate::support::{client::get, message::response, origin::Origin};
use std::io::{Read, Write};
use std::net::TcpListener;

#[test]
fn own_statistics_accounts_and_scopes_replace_inherited_ones() {
    on_both(|mut site| {
        site.start(
            "    stats auth a:a
                 stats scope plain
             frontend own
                 bind <0>
                 stats auth b:b
                 stats auth c:c
                 stats scope .
             frontend plain
                 bind <1>
             frontend refreshed
                 bind <2>
                 stats refresh 5s",
        );

        let accounts = ["Basic YTph", "Basic Yjpi", "Basic Yzpj"];
        let page =
            |at: usize, account: &str| get(site.at[at], "/haproxy?stats;csv", &[("authorization", account)]);
        let statuses = |at| accounts.map(|account| page(at, account).status);
        assert_eq!(statuses(0), [401, 200, 200]);
        assert_eq!(statuses(1), [200, 401, 401]);
        // HAProxy drops the inherited accounts at any `stats` line, which would remove a password.
        assert_eq!(statuses(2), if site.is_lb() { [200, 401, 401] } else { [200; 3] });
        let rows = page(0, accounts[1]).text();
        assert!(rows.contains("\nown,") && !rows.contains("\nplain,"), "{rows}");
    });
}

#[test]
fn a_repeated_cookie_line_keeps_only_the_attributes() {
    let origin = Origin::start(|_| response(200, "", ""));
    on_both(|mut site| {
        site.start(&format!(
            "cookie a insert httponly domain .a.test attr SameSite=Strict
             listen l\n bind <0>\n cookie b insert attr Partitioned\n server s {} cookie s",
            origin.address
        ));
        let reply = get(site.at[0], "/", &[]);
        assert_eq!(reply.header("set-cookie"), Some("b=s; path=/; SameSite=Strict; Partitioned"));
    });
}

#[test]
fn repeated_proxy_v2_options_add_up() {
    let config = |inherited: &str| {
        format!(
            "frontend outer
                 bind <0>
                 unique-id-format request-7
                 use_backend %[path,field(2,/)]
             backend inherited
                 default-server send-proxy-v2 proxy-v2-options {inherited}
                 server inner <1> proxy-v2-options crc32c
             backend twice
                 server inner <1> send-proxy-v2 proxy-v2-options unique-id proxy-v2-options crc32c
             frontend inner
                 bind <1> accept-proxy
                 http-request return content-type text/plain lf-string id=%[fc_pp_unique_id]"
        )
    };
    on_both(|mut site| {
        site.start(&config("unique-id"));
        assert_eq!(get(site.at[0], "/inherited", &[]).text(), "id=request-7");
        assert_eq!(get(site.at[0], "/twice", &[]).text(), "id=request-7");
        if site.is_lb() {
            site.reload(&config("authority"));
            assert_eq!(get(site.at[0], "/inherited", &[]).text(), "id=");
        }
    });
}

#[test]
fn each_option_of_the_proxy_protocol_affects_only_its_version() {
    let cases = [
        ("send-proxy-v2", "send-proxy", b"\r\n\r\n"),
        ("send-proxy-v2", "no-send-proxy", b"\r\n\r\n"),
        ("send-proxy-v2", "no-send-proxy-v2", b"GET "),
        ("send-proxy", "no-send-proxy-v2", b"PROX"),
        ("send-proxy", "no-send-proxy", b"GET "),
        ("proxy-v2-options crc32c", "", b"GET "),
    ];
    on_both(|mut site| {
        let listener = TcpListener::bind(site.at[1]).unwrap();
        let mut config = "frontend web\n bind <0>\n use_backend %[path,field(2,/)]\n".to_owned();
        for (index, (inherited, own, _)) in cases.iter().enumerate() {
            config += &format!(
                "backend b{index}
                     default-server {inherited}
                     server s <1> {own}\n"
            );
        }
        site.start(&config);
        for (index, (inherited, own, expected)) in cases.into_iter().enumerate() {
            let mut client = connect(site.at[0]);
            client.write_all(GET.replacen('/', &format!("/b{index}"), 1).as_bytes()).unwrap();
            let mut received = [0; 4];
            listener.accept().unwrap().0.read_exact(&mut received).unwrap();
            assert_eq!(&received, expected, "{inherited}, then {own}");
        }
    });
}

#[test]
fn repeated_log_steps_add_up() {
    on_both(|mut site| {
        let collector = Collector::on(site.at[1]);
        site.start(
            "    log <1> format raw local0
                 log-format %OG
                 log-steps accept
             frontend web
                 bind <0>
                 log-steps request
                 log-steps close
                 http-request deny",
        );
        assert_eq!(get(site.at[0], "/", &[]).status, 403);
        assert_eq!([(); 3].map(|()| collector.next()), ["txn_accept", "txn_request", "txn_close"]);
    });
}

#[test]
fn the_last_state_file_name_counts_and_is_not_inherited() {
    on_both(|mut site| {
        let row = |backend| format!("1\n1 {backend} 1 s 127.0.0.1 0 1 1 1 0 1 0 0 0 0 0 0 - 1 - 0 0 - - 0\n");
        site.write("own", row("own"));
        site.write("second", row("repeated"));
        site.start(
            "    load-server-state-from-file local
                 server-state-file-name inherited
             listen own
                 bind <0>
                 server s 127.0.0.1:1
             backend repeated
                 server-state-file-name first
                 server-state-file-name second
                 server s 127.0.0.1:1",
        );
        assert_eq!(site.stat("own", "s", "status"), "MAINT");
        assert_eq!(site.stat("repeated", "s", "status"), "MAINT");
    });
}

/// HAProxy warns that it ignores the line in `defaults`, but applies it.
#[test]
fn compression_offload_is_inherited() {
    let origin =
        Origin::start(|request| response(200, "", request.header("accept-encoding").unwrap_or("none")));
    on_both(|mut site| {
        site.start(&format!(
            "    compression algo gzip
                 compression type text/html
                 compression offload
             listen inherited
                 bind <0>
                 server s {}",
            origin.address
        ));
        assert_eq!(get(site.at[0], "/", &[("accept-encoding", "gzip")]).text(), "none");
    });
}

#[test]
fn a_backend_has_one_fastcgi_application() {
    on_both(|site| {
        let config = |second: &str| {
            format!(
                "fcgi-app a
                     docroot /
                 fcgi-app b
                     docroot /
                 listen web
                     bind <0>
                     use-fcgi-app a
                     use-fcgi-app {second}
                     server s <1> proto fcgi"
            )
        };
        site.check(&config("a")).unwrap();
        assert!(site.check(&config("b")).unwrap_err().contains("only one fcgi-app supported per backend"));
    });
}
