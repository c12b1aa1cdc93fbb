//! State that lb derives from a configuration ends with its cause: edits of lists, admitted connections, cached
//! responses, and the verdicts of agents. Overrides that belong together end together.

use crate::support::client::get;
use crate::support::site::Site;
use lb_harness::{command, wait};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const ORIGIN: &str =
    "frontend origin\n bind <3>\n http-request return content-type text/plain lf-string %[uuid] hdr etag 1\n";

/// A keep-alive connection, whose client address comes from a PROXY header.
pub(super) struct Visitor(BufReader<TcpStream>);

impl Visitor {
    pub(super) fn connect(to: SocketAddr, source: &str) -> Self {
        let mut stream = TcpStream::connect(to).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(format!("PROXY TCP4 {source} 127.0.0.1 1024 80\r\n").as_bytes()).unwrap();
        Self(BufReader::new(stream))
    }

    /// Returns whether a HEAD request gets status 200.
    pub(super) fn is_served(&mut self, headers: &str) -> bool {
        _ = self.0.get_mut().write_all(format!("HEAD / HTTP/1.1\r\nhost: a\r\n{headers}\r\n").as_bytes());
        let head =
            Vec::from_iter((&mut self.0).lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        head.first().is_some_and(|line| line.contains(" 200 "))
    }
}

#[test]
fn deleting_an_appended_line_ends_its_command_in_both_kinds_of_reload() {
    let config = "\
        frontend f
            bind <0>
            http-request deny unless { path -f allowed } || { path -f virt@more }
            http-request return";
    let mut site = Site::new();
    site.write("allowed", "/a\n");
    site.start(config);

    for threads in [1, 2] {
        site.write("allowed", "/a\n/b\n");
        site.cli("add acl allowed /b");
        // lb reads the file within three seconds of a command, and no command shows that it has.
        std::thread::sleep(std::time::Duration::from_secs(4));
        site.write("allowed", "/a\n");
        site.threads = threads;
        site.reload(config);
        assert_eq!(get(site.at[0], "/b", &[]).status, 403);
    }

    site.cli("add acl allowed /c; add acl virt@more /d");
    let reply = command(&site.path("master.sock"), "reload", TIMEOUT).unwrap();
    assert!(
        reply.contains("Runtime changes still override the file for the entries of 'allowed'."),
        "{reply}"
    );
    assert_eq!(get(site.at[0], "/c", &[]).status, 200);
}

#[test]
fn cache_is_emptied_when_its_rules_or_routes_change() {
    let config = format!(
        "cache c
             total-max-size 1
         frontend f
             bind <0>
             acl never path -f never
             #FRONT
             default_backend b
         backend b
             http-request cache-use c
             http-response cache-store c
             #BACK
             server s <3>
         frontend other
             bind <1>
             #OTHER
         {ORIGIN}"
    );

    let mut site = Site::new();
    site.write("never", "/never\n");
    site.start(&config);

    let page = || get(site.at[0], "/", &[]).text();
    for (place, line, is_kept) in [
        ("#BACK", "", true),
        ("#BACK", "timeout server 50s", true),
        ("#OTHER", "http-request deny", true),
        ("#BACK", "http-response del-header x-secret", false),
        ("#FRONT", "http-request deny if never", false),
        ("hdr etag 1", "hdr etag 2", false),
    ] {
        site.reload(&config);
        let before = page();
        assert_eq!(page(), before);
        site.reload(&config.replace(place, line));
        assert_eq!(page() == before, is_kept, "{line}");
    }
}

#[test]
fn connections_end_with_every_kind_of_admission() {
    let nested = "\
        frontend f
            bind <0> accept-proxy
            acl partner src 192.0.2.1
            acl trusted acl(partner)
            tcp-request session reject unless trusted
            http-request return";
    let chained = "\
        listen outer
            mode tcp
            bind <0> accept-proxy
            tcp-request content reject unless { src 192.0.2.1 }
            server s <1>
        frontend inner
            bind <1>
            http-request return";
    let login = "\
        frontend f
            bind <0> accept-proxy
            default_backend b
        backend b
            http-request set-var(sess.known) bool(1) if { hdr(x-key) 192.0.2.1 }
            http-request deny unless { var(sess.known) -m found }
            http-request return";

    for config in [nested, chained, login] {
        let config = format!("{config}\nfrontend other\n bind <2> accept-proxy\n http-request return");
        let site = Site::running(&config);
        let [mut visitor, mut other] = [0, 2].map(|index| Visitor::connect(site.at[index], "192.0.2.1"));
        assert!(visitor.is_served("x-key: 192.0.2.1\r\n") && other.is_served(""));

        site.reload(&config);
        assert!(visitor.is_served("") && visitor.is_served(""), "{config}");
        site.reload(&config.replace("192.0.2.1", "192.0.2.2"));
        wait::until(&format!("the end of the connection with\n{config}"), || !visitor.is_served(""));
        assert!(other.is_served("") && other.is_served(""), "{config}");
    }
}

#[test]
fn an_agents_verdict_ends_with_the_agent_but_an_operators_does_not() {
    let mut site = Site::new();
    let agent = TcpListener::bind(site.at[1]).unwrap();
    std::thread::spawn(move || {
        for mut stream in agent.incoming().flatten() {
            _ = stream.write_all(b"drain 50%\n");
        }
    });

    let options = format!(
        "agent-check agent-addr {} agent-port {} agent-inter 50ms",
        site.at[1].ip(),
        site.at[1].port()
    );
    let config = |options: &str| {
        format!("listen b\n bind <0>\n balance roundrobin\n server s <3> weight 10 {options}\n{ORIGIN}")
    };
    site.start(&config(&options));
    wait::until("the agent's verdict", || get(site.at[0], "/", &[]).status == 503);

    site.cli("set maxconn server b/s 7");
    site.reload(&config(""));
    assert_eq!(get(site.at[0], "/", &[]).status, 200);
    assert_eq!([site.stat("b", "s", "weight"), site.stat("b", "s", "slim")], ["10", "7"]);
}

#[test]
fn tls_that_a_command_has_switched_on_outlasts_a_reload() {
    let config = |options: &str| {
        format!(
            "listen b\n bind <0>\n default-server ssl verify none\n server s <3> no-ssl {options}\n{ORIGIN}"
        )
    };
    let site = Site::running(&config(""));
    assert_eq!(get(site.at[0], "/", &[]).status, 200);

    site.cli("set server b/s ssl off");
    let state = site.cli("show servers state b");
    // The column `srv_use_ssl`.
    assert_eq!(state.lines().nth(2).and_then(|row| row.split(' ').nth(20)), Some("0"), "{state}");

    // The origin speaks no TLS, so it responds only to a request that is sent in clear text.
    site.cli("set server b/s ssl on");
    site.reload(&config("weight 2"));
    assert_eq!(get(site.at[0], "/", &[]).status, 503);
}

#[test]
fn an_added_server_is_checked_once_the_file_has_it() {
    let config = "listen b\n bind <0>\n balance roundrobin";
    let site = Site::running(config);
    site.cli(&format!("add server b/s {} check inter 50ms; enable server b/s", site.at[1]));
    site.reload(&format!("{config}\n server s <1> check inter 50ms"));
    wait::for_value("DOWN", || site.stat("b", "s", "status"));
}

#[test]
fn added_drained_and_deleted_servers_stay_so() {
    let config = format!(
        "listen b
             bind <0>
             balance roundrobin
             server old <3>
             server gone <1>
             server replaced <1>
         backend c
             server tracked <3> check
         {ORIGIN}"
    );
    let mut site = Site::running(&config);
    let origin = site.at[3];
    site.cli(&format!("add server b/new {origin} track c/tracked; enable server b/new; set weight b/new 7"));
    site.cli("disable server b/old; disable server b/gone; del server b/gone");
    site.cli(&format!("disable server b/replaced; del server b/replaced; add server b/replaced {origin}"));
    let has_server = |site: &Site, name: &str| site.cli("show stat").contains(&format!("\nb,{name},"));

    // A change of the threads starts a new worker.
    for threads in [1, 2, 2] {
        site.threads = threads;
        site.reload(&config);
        assert_eq!(["old", "replaced"].map(|name| site.stat("b", name, "status")), ["MAINT"; 2]);
        assert_eq!(site.stat("b", "replaced", "addr"), origin.to_string());
        assert_eq!(site.stat("b", "new", "weight"), "7");
        assert!(!has_server(&site, "gone"));
        assert_eq!(get(site.at[0], "/", &[]).status, 200);
    }

    site.reload(&config.replace("gone <1>", "gone <3>"));
    assert!(has_server(&site, "gone"));

    // A static algorithm allows no added servers.
    site.configure(&config.replace("roundrobin", "static-rr"));
    let reply = command(&site.path("master.sock"), "reload", TIMEOUT).unwrap();
    assert!(reply.contains("does not allow: b/new (Backend must use a dynamic"), "{reply}");
    assert_eq!(site.stat("b", "old", "status"), "MAINT");
}
