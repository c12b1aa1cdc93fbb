//! Tests of IPv6 clients in a table of `type ip`, which HAProxy does not store.

use crate::support::client::get;
use crate::support::compare::on_both;
use crate::support::site::Site;
use lb_harness::{Launch, Proxy, command, debian, loopback, wait};
use std::net::SocketAddr;
use std::path::Path;

fn status(site: &Site, client: &str) -> u16 {
    get(site.at[0], "/", &[("x-client", client)]).status
}

/// Returns the sorted keys in the output of `show table`.
fn keys(shown: &str) -> Vec<String> {
    let words = shown.split(' ');
    let mut keys: Vec<_> = words.filter_map(|word| word.strip_prefix("key=")).map(str::to_owned).collect();
    keys.sort();
    keys
}

#[test]
fn a_limit_applies_to_both_families() {
    for (key, count) in [
        ("src", "sc_http_req_cnt(0)"),
        ("src", "src_http_req_cnt"),
        ("req.hdr(x-client)", "req.hdr(x-client),table_http_req_cnt(f)"),
    ] {
        let site = Site::running(&format!(
            "frontend f
                 bind <0>
                 stick-table type ip size 9 store http_req_cnt
                 http-request set-src req.hdr_ip(x-client)
                 http-request track-sc0 {key}
                 http-request deny if {{ {count} -m int gt 1 }}
                 http-request return"
        ));
        let clients = ["2001:db8::1", "2001:db8::1", "2001:db8::2", "192.0.2.1", "::ffff:192.0.2.1"];
        assert_eq!(clients.map(|client| status(&site, client)), [200, 403, 200, 200, 403], "{count}");
        assert_eq!(keys(&site.cli("show table f")), ["192.0.2.1", "2001:db8::1", "2001:db8::2"]);
    }
}

#[test]
fn commands_accept_ipv6_keys() {
    let site = Site::running(
        "frontend f
             bind <0>
             stick-table type ip size 9 store gpt0
             http-request set-src req.hdr_ip(x-client)
             http-request deny if { src_get_gpt0 eq 1 }
             http-request return",
    );
    assert_eq!(site.cli("set table f key 2001:db8::1 data.gpt0 1").trim(), "");
    assert_eq!(keys(&site.cli("show table f key 2001:DB8:0::1")), ["2001:db8::1"]);
    assert_eq!([status(&site, "2001:db8::1"), status(&site, "2001:db8::2")], [403, 200]);

    assert_eq!(site.cli("clear table f key 2001:db8::1").trim(), "");
    assert_eq!(status(&site, "2001:db8::1"), 200);
}

#[test]
fn an_ipv4_mask_does_not_make_ipv6_clients_share_an_entry() {
    let site = Site::running(
        "frontend f
             bind <0>
             stick-table type ip size 9 store http_req_cnt
             http-request set-src req.hdr_ip(x-client)
             http-request track-sc0 src,ipmask(24)
             http-request deny if { sc_http_req_cnt(0) gt 1 }
             http-request return",
    );
    let clients = ["2001:db8::1", "2001:db8::2", "192.0.2.1", "192.0.2.2"];
    assert_eq!(clients.map(|client| status(&site, client)), [200, 200, 200, 403]);
}

#[test]
fn a_later_rule_for_an_ipv6_table_gets_the_ipv6_clients() {
    for (first, second) in [
        ("tcp-request connection", "tcp-request connection"),
        ("tcp-request connection", "http-request"),
        ("http-request", "http-request"),
    ] {
        on_both(|mut site| {
            site.start(&format!(
                "frontend f
                     bind <0>
                     tcp-request connection set-src ipv6(2001:db8::1)
                     {first} track-sc0 src table four
                     {second} track-sc0 src table six
                     http-request deny if {{ sc0_http_req_cnt(six) gt 1 }}
                     http-request return
                 frontend ipv4
                     bind <1>
                     tcp-request connection set-src ipv4(192.0.2.1)
                     {first} track-sc0 src table four
                     {second} track-sc0 src table six
                     http-request return
                 backend four
                     stick-table type ip size 9 store http_req_cnt
                 backend six
                     stick-table type ipv6 size 9 store http_req_cnt"
            ));
            let statuses = [0, 0, 1].map(|frontend| get(site.at[frontend], "/", &[]).status);
            assert_eq!(statuses, [200, 403, 200], "{first}, {second}");
            assert_eq!(keys(&site.cli("show table six")), ["2001:db8::1"]);
        });
    }
}

fn start_peer(program: &Path, name: &str, [a, b]: [SocketAddr; 2]) -> Proxy {
    let front = loopback::free_port().unwrap();
    let config = format!(
        "global
             nbthread 1
             localpeer {name}
             stats socket unix@cli level admin
         defaults
             mode http
             timeout connect 5s
             timeout client 5s
             timeout server 5s
         peers p
             peer a {a}
             peer b {b}
         frontend f
             bind {front}
             http-request return status 200
         backend t
             stick-table type ip size 100 store gpc0 peers p\n"
    );
    Launch::new(program).config(&config).listening_on(front).start().unwrap()
}

#[test]
fn peers_receive_only_the_ipv4_keys() {
    let lb = Path::new(crate::lb());
    let haproxy = debian::reference();
    let cli = |proxy: &Proxy, line: &str| command(&proxy.dir().join("cli"), line, wait::TIMEOUT).unwrap();
    for program in [Some(lb), haproxy.as_deref()].into_iter().flatten() {
        let addresses = [(); 2].map(|()| loopback::free_port().unwrap());
        let sender = start_peer(lb, "a", addresses);
        let set = |key: &str| {
            assert_eq!(cli(&sender, &format!("set table t key {key} data.gpc0 1")).trim(), "");
        };

        // The first two keys precede the session, and so are part of its resync.
        set("2001:db8::1");
        set("192.0.2.1");
        let receiver = start_peer(program, "b", addresses);
        let received = || keys(&cli(&receiver, "show table t")).join(" ");
        wait::for_value("192.0.2.1", received);

        set("2001:db8::2");
        set("192.0.2.2");
        wait::for_value("192.0.2.1 192.0.2.2", received);
    }
}
