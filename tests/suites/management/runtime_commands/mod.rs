//! Runtime API commands for dynamic cookies, rate limits and troubleshooting, and those of the master socket.

mod certificates;
mod levels;
mod proxies;

use crate::support::client::get;
use crate::support::compare::{on_both, on_newer};
use crate::support::{message::response, origin::Origin};
use lb_harness::wait;

#[test]
fn an_added_backend_shares_the_lists_of_its_defaults() {
    on_newer(|mut site| {
        site.write("words.map", "/a file\n");
        site.start(
            "frontend f
                 bind <0>
                 use_backend %[req.hdr(backend)]
             defaults profile
                 mode http
                 timeout connect 5s
                 timeout server 5s
                 http-request deny if { path -u 7 /denied }
                 http-request return status 200 hdr word %[path,map(words.map)]
             backend written from profile",
        );
        let ask = |path: &str| get(site.at[0], path, &[("backend", "added")]);

        site.cli("add map words.map /b before; add acl #7 /before");
        assert_eq!(site.cli("add backend added from profile").trim(), "New backend registered.");
        site.cli("publish backend added; add map words.map /c after; add acl #7 /after");
        for (path, word) in [("/a", "file"), ("/b", "before"), ("/c", "after")] {
            assert_eq!(ask(path).header("word"), Some(word));
        }
        for path in ["/denied", "/before", "/after"] {
            assert_eq!(ask(path).status, 403, "{path}");
        }
    });
}

#[test]
fn dynamic_cookies_can_be_changed_at_run_time() {
    on_both(|mut site| {
        let origin = Origin::start(|_| response(200, "", ""));
        let config = |key: &str| {
            format!(
                "listen l
                     bind <0>
                     cookie S insert dynamic
                     dynamic-cookie-key {key}
                     server s {}",
                origin.address
            )
        };
        site.start(&config("one"));
        let cookie = || get(site.at[0], "/", &[]).header("set-cookie").unwrap_or_default().to_owned();
        let first = cookie();

        assert_eq!(site.cli("set dynamic-cookie-key backend l two").trim(), "");
        let second = cookie();
        assert!(second != first && second.len() == first.len());
        assert_eq!(site.cli("enable dynamic-cookie backend x").trim(), "No such backend.");

        if site.is_lb() {
            site.cli("disable dynamic-cookie backend l");
            assert!(cookie().starts_with("S=;"), "{}", cookie());
            site.cli("enable dynamic-cookie backend l");
            site.reload(&config("one"));
            assert_eq!(cookie(), second, "a reload keeps the change");
            site.reload(&config("three"));
            assert!(![first.clone(), second].contains(&cookie()), "unless it changes the key");
            site.cli("set dynamic-cookie-key backend l one; disable server l/s");
            site.cli(&format!("add server l/t {}; enable server l/t", origin.address));
            assert_eq!(cookie(), first, "an added server has a cookie too");
        }
    });
}

#[test]
fn tls_and_compression_rates_can_be_limited() {
    on_both(|mut site| {
        let origin = Origin::start(|_| response(200, "content-type: text/plain\n", &"a".repeat(100_000)));
        site.start(&format!("listen l\n bind <0>\n compression algo gzip\n server s {}", origin.address));
        let is_compressed =
            || get(site.at[0], "/", &[("accept-encoding", "gzip")]).header("content-encoding").is_some();
        assert!(is_compressed());
        site.cli("set rate-limit ssl-sessions global 7; set rate-limit http-compression global 1");
        let info = site.cli("show info");
        assert!(info.contains("SslRateLimit: 7\n") && info.contains("CompressBpsRateLim: 1024\n"), "{info}");
        if site.is_lb() {
            wait::until("an uncompressed response", || !is_compressed());
        }
    });
}

#[test]
fn httpclient_prints_the_response_in_expert_mode() {
    on_both(|mut site| {
        let origin = Origin::start(|_| response(418, "x-name: value\n", "body"));
        site.start("frontend f\n bind <0>");
        let command = format!("httpclient GET http://{}/path", origin.address);
        assert!(site.cli(&command).contains("expert mode"));
        let output = site.cli(&format!("expert-mode on; {command}"));
        assert!(
            ["HTTP/1.1 418 Status\n", "x-name: value\r\n", "\r\n\r\nbody"]
                .iter()
                .all(|part| output.contains(part)),
            "{output}"
        );
        assert_eq!(origin.requests("/path").len(), 1);
    });
}

#[test]
fn help_lists_server_keywords_and_the_master_answers_common_commands() {
    on_both(|mut site| {
        site.start_with("frontend f\n bind <0>", |launch| launch.env("MARK", "1"));
        let keywords = site.cli("add server help");
        assert!(keywords.contains("\nweight\n") && !keywords.contains("\nredir\n"), "{keywords}");
        assert_eq!(site.master("echo a b").trim(), "a b");
        assert_eq!(site.master("show env MARK").trim(), "MARK=1");
        assert!(site.master("show cli sockets").contains("master.sock admin") || !site.is_lb());
        let help = site.master("help show");
        assert!(help.contains("show proc") && !help.contains("hard-reload"), "{help}");
    });
}
