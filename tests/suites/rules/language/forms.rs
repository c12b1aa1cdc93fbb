//! Less common argument forms of keywords.

use crate::support::client::{Tls, get};
use crate::support::compare::{Collector, on_both, on_newer};
use crate::support::message::{Message, response};
use crate::support::{TIMEOUT, origin::Origin, pki::Ca, site::Site};
use std::collections::HashSet;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// Checks each (ACL, value of header `x`, whether the ACL matches).
fn assert_matches(mut site: Site, cases: &[(&str, &str, bool)]) {
    let rules: String = cases
        .iter()
        .enumerate()
        .map(|(n, (acl, ..))| format!(" http-request deny if {{ path /{n} }} {{ {acl} }}\n"))
        .collect();
    site.start(&format!("frontend f\n bind <0>\n{rules} http-request return"));
    for (n, (acl, value, matches)) in cases.iter().enumerate() {
        let status = get(site.at[0], &format!("/{n}"), &[("x", value)]).status;
        assert_eq!(status, if *matches { 403 } else { 200 }, "{acl} on {value}");
    }
}

#[test]
fn converters_of_an_acl_may_be_separate_words() {
    on_both(|site| {
        assert_matches(
            site,
            &[
                ("ssl_fc, not", "a", true),
                ("ssl_fc not", "a", true),
                ("ssl_fc, not, not", "a", false),
                ("req.hdr(x), lower admin", "ADMIN", true),
                ("req.hdr(x) lower admin", "ADMIN", true),
                ("req.hdr(x) json xml", "json", true),
                ("req.hdr(x) -- lower admin", "ADMIN", false),
                ("hdr_beg(x), upper ad", "admin", true),
            ],
        )
    });
    let messages = Site::new().check("frontend f\n bind <0>\n acl a path_beg, lower /a").unwrap();
    assert!(messages.contains("is read as a pattern"), "{messages}");
}

#[test]
fn ignore_case_applies_only_to_later_patterns() {
    on_both(|site| {
        site.write("exact", "key\n");
        site.write("loose", "bot\n");
        let acl = "hdr(x) -f exact -i -f loose word";
        assert_matches(
            site,
            &[(acl, "key", true), (acl, "KEY", false), (acl, "BOT", true), (acl, "WORD", true)],
        );
    });
}

#[test]
fn network_mask_may_have_holes() {
    on_both(|site| {
        site.write("networks", "10.0.5.0/255.0.255.0\n");
        let file = "hdr_ip(x) -f networks";
        let inline = "hdr_ip(x) 10.0.5.0/255.0.255.0 localhost/8";
        assert_matches(
            site,
            &[
                (file, "10.9.5.1", true),
                (file, "10.9.6.1", false),
                (inline, "10.9.5.1", true),
                (inline, "10.9.6.1", false),
                (inline, "127.1.2.3", true),
            ],
        );
    });
}

#[test]
fn regular_expressions_have_the_escapes_of_pcre() {
    on_both(|site| {
        assert_matches(
            site,
            &[
                (r"hdr_reg(x) 'a\hb'", "a b", true),
                (r"hdr_reg(x) 'a\hb'", "a1b", false),
                (r"hdr_reg(x) 'a[\h_]\H'", "a b", true),
                (r"hdr_reg(x) '^\Qa.(\E\N\Z'", "a.(b", true),
                (r"hdr_reg(x) '\Qa.\E'", "ab", false),
                (r"hdr_reg(x) 'a\cI\040b\R?'", "a\t b", true),
                ("hdr_reg(x) [[:<:]]b[[:>:]]", "a b c", true),
                ("hdr_reg(x) [[:<:]]b", "ab", false),
                (r"hdr_reg(x) '\101\x9[\61]'", "A\t1", true),
            ],
        )
    });
}

#[test]
fn sample_arguments_take_effect() {
    on_both(|mut site| {
        site.start(
            "global
                 set-var proc.a int(1), add(2)
             frontend f
                 bind <0>
                 http-request set-var(txn.b) str(b), upper
                 http-request return hdr x %[var(proc.a)]%[var(txn.b)]%[query(with_qm)] \
                     hdr y %[str(abc),digest(sha3-256),bytes(0,4),hex] \
                     hdr z %[str(abc),hmac(sha3-256,YQ==),bytes(0,4),hex]",
        );
        let response = get(site.at[0], "/?q", &[]);
        assert_eq!(
            ["x", "y", "z"].map(|name| response.header(name).unwrap()),
            ["3B?q", "3A985DA7", "EE2D23D6"]
        );
    });
}

#[test]
fn documented_forms_are_accepted() {
    on_both(|site| {
        for lines in [
            "http-request set-fc-tos 0x10",
            "stick-table type ipv4 size 1 store server_name",
            "server-template s 0-1 <1> tcp-ut 0 idle-ping 0",
            "option forwardfor except localhost",
            "http-request set-var(txn.a) fc_pp_tlv(SSL_CN)",
            "global\n cpu-map auto:1/even 0-31",
            "global\n ssl-mode-async",
            "stick-table type ip size 1\n stick on src, ipmask(8) if TRUE",
            "source localhost\n server s <1> source localhost",
            "ring r\n server s <1> maxconn 3 weight 2",
            "peers p\n bind <1>\n default-server init-addr none\n server me\n server other <2> disabled",
        ] {
            site.check(&format!("global\n localpeer me\nlisten l\n bind <0>\n {lines}")).unwrap();
        }
    });

    on_newer(|site| {
        Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
        for lines in
            ["stats show-version", "option use-small-buffers queue", "bind quic4@<1> crt site.test.pem"]
        {
            if lines.contains("quic4@") && !crate::support::require_http3() {
                continue;
            }
            site.check(&format!(
                "global\n limited-quic\n stats calculate-max-counters off\nlisten l\n bind <0>\n {lines}"
            ))
            .unwrap();
        }
    });
}

#[test]
fn both_key_log_formats_yield_the_secrets_of_a_connection() {
    on_newer(|mut site| {
        Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
        let logs = [site.at[2], site.at[3]].map(Collector::on);
        site.start(
            "global
                 tune.ssl.keylog on
             listen l
                 bind <0>
                 log <2> len 4096 format raw local0
                 log-format \"${HAPROXY_KEYLOG_BC_LOG_FMT}\"
                 server s <1> ssl verify none
             frontend f
                 bind <1> ssl crt site.test.pem
                 log <3> len 4096 format raw local0
                 log-format \"${HAPROXY_KEYLOG_FC_LOG_FMT}\"
                 http-request return",
        );

        get(site.at[0], "/", &[]);
        let [client, server] = logs.map(|log| log.next().lines().nth(4).unwrap().to_owned());
        assert!(client.starts_with("CLIENT_TRAFFIC_SECRET_0 ") && !client.contains('-'), "{client}");
        assert_eq!(client, server);
    });
}

#[test]
fn npn_and_internal_fetches_are_notices() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    let config = "frontend f\n bind <0>\n bind <1> ssl crt site.test.pem npn h2\n http-request return hdr x <%[lat_ns_avg]%[fs.debug_str]>";
    let messages = site.check(config).unwrap();
    assert!(
        ["'npn'", "'lat_ns_avg'", "'fs.debug_str'"].iter().all(|word| messages.contains(word)),
        "{messages}"
    );
    site.start(config);
    assert_eq!(get(site.at[0], "/", &[]).header("x"), Some("<>"));
}

#[test]
fn access_rules_accept_no_warn() {
    let site = Site::running(
        "global
             on-unreliable-rules warn
         frontend web
             bind <0>
             http-request deny deny_status 404 no-warn if { path /deny }
             http-request auth realm staff no-warn if { path /auth }
             http-request tarpit no-warn if { path /tarpit }
             http-request reject no-warn if { path /reject }
             http-request silent-drop no-warn if { path /drop }
             http-request return status 200",
    );
    for (path, status) in [("/deny", 404), ("/auth", 401), ("/", 200)] {
        assert_eq!(get(site.at[0], path, &[]).status, status, "{path}");
    }
    assert!(Site::new().check("global\n on-unreliable-rules maybe").is_err());
}

#[test]
fn refused_forms_appear_in_the_report() {
    let messages = Site::new()
        .check("listen l\n bind <0>\n http-request do-log to audit\n server s sockpair@9")
        .unwrap_err();
    assert!(messages.contains("(configuration rejected): 2 lines"), "{messages}");
}

#[test]
fn url_param_hashes_a_posted_form_like_a_query() {
    on_both(|mut site| {
        let [a, b] = ["a", "b"].map(|name| Origin::start(move |_| response(200, "", name)));
        site.start(&format!(
            "listen l
                 bind <0>
                 option http-buffer-request
                 balance url_param id check_post
                 server a {}
                 server b {}",
            a.address, b.address
        ));

        let servers = [1, 1, 2, 2].map(|id| {
            let mut client = TcpStream::connect(site.at[0]).unwrap();
            write!(client, "POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 10\r\n\r\nxid=0&id={id}").unwrap();
            let server = Message::read(&mut BufReader::new(client), false).unwrap().text();
            assert_eq!(server, get(site.at[0], &format!("/?id={id}"), &[]).text());
            server
        });
        assert_eq!(HashSet::from(servers).len(), 2);
    });
}

#[test]
fn each_section_has_its_own_default_path() {
    on_both(|site| {
        let mut config = "global\n localpeer me\n".to_owned();
        for (name, section) in [
            ("a", "crt-store a\n load crt a.pem"),
            ("b", "crt-store b\n load crt b.pem"),
            ("c", "ring c\n server s <1> ssl ca-file c.pem"),
            (
                "d",
                "peers d\n bind <2> ssl crt d.pem\n default-server ssl ca-file d.pem\n server me\n server s <3>",
            ),
        ] {
            std::fs::create_dir(site.path(name)).unwrap();
            Ca::new(&site.path(name), "ca.crt").issue(name, 2);
            config += &format!("global\n default-path origin {}\n{section}\n", site.path(name).display());
        }
        site.check(&format!("{config}frontend f\n bind <0> ssl crt @a/a.pem crt @b/b.pem")).unwrap();
    });
}

#[test]
fn system_cipher_profile_can_be_narrowed() {
    let mut site = Site::new();
    Ca::new(site.directory(), "ca.crt").issue("site.test", 2);
    let config = "frontend f\n bind <0> ssl crt site.test.pem force-tlsv12 ciphers PROFILE=SYSTEM";
    assert!(site.check(&format!("{config}:!ALL")).is_err());
    site.start(config);
    assert!(Tls::new(None).handshake(site.at[0], |_| ()).is_some());
}

#[test]
fn dummy_certificate_needs_no_file() {
    on_newer(|mut site| {
        site.start(
            "crt-store\n load crt a.pem generate-dummy on keytype ECDSA\nfrontend f\n bind <0> ssl crt a.pem",
        );
        assert!(Tls::new(None).handshake(site.at[0], |_| ()).is_some());
    });
}

#[test]
fn mysql_8_check_names_its_plugin() {
    on_newer(|mut site| {
        let server = TcpListener::bind(site.at[1]).unwrap();
        site.start("listen l\n bind <0>\n option mysql-check user u post-80\n server s <1> check");
        let (mut check, _) = server.accept().unwrap();
        let mut login = [0; 61];
        check.set_read_timeout(Some(TIMEOUT)).unwrap();
        check.read_exact(&mut login).unwrap();
        assert!(
            login.starts_with(b"\x39\0\0\x01\0\x82\x08\0")
                && login.ends_with(b"u\0\0mysql_native_password\0")
        );
    });
}

#[test]
fn hash_keys_place_servers_as_haproxy_does() {
    on_newer(|mut site| {
        let origin = Origin::start(|_| response(200, "", ""));
        for (key, recorded) in [("guid", "cbbcacababbcccab"), ("id32", "bcaccbcaccaabbbb")] {
            let servers = ["a", "b", "c"]
                .map(|name| format!(" server {name} {} guid {name} hash-key {key}\n", origin.address));
            site.start(&format!(
                "listen l
                     bind <0>
                     balance uri
                     hash-type consistent
                     http-response set-header x %s
                     {}",
                servers.concat()
            ));
            let chosen: String = (0..16)
                .map(|n| get(site.at[0], &format!("/{n}"), &[]).header("x").unwrap().to_owned())
                .collect();
            assert_eq!(chosen, recorded, "{key}");
        }
    });
}
