//! The keywords that are new in HAProxy 3.5. `lb -c` accepts, ignores or refuses each by its name.

use crate::support::compare::{connect, exchange};
use crate::support::{client::get, site::Site};
use lb_harness::wait;

const PROXY: &str = "listen l\n bind <0>\n http-request return status 200";

#[test]
fn conditions_find_the_features_that_lb_has() {
    let site = Site::new();
    for name in ["FCGI", "H2", "HAVE_TCP_MD5SIG", "LINUX_CAP", "SPOE", "SSL"] {
        site.check(&format!("{PROXY}\n.if !feature({name})\n.alert {name}\n.endif")).unwrap();
    }
}

#[test]
fn hints_are_ignored_with_a_notice() {
    let site = Site::new();
    for line in [
        "ssl-engine rdrand",
        "ssl-workaround-bogus-keylogfile off",
        "tune.comp.res.ring on",
        "tune.debug-file-directory /usr/lib/debug",
        "tune.disable-elf-symbols",
        "tune.quic.interop off",
        "tune.quic.sec.stateless-reset-rate 100",
        "tune.sched.remote-work-budget 100",
        "tune.ssl.ktls-unsafe",
        "tune.vars.from-map.max 100",
    ] {
        let messages = site.check(&format!("global\n {line}\n{PROXY}")).unwrap();
        let name = line.split(' ').next().unwrap();
        assert!(messages.contains(&format!("'{name}' in section 'global' has no effect")), "{messages}");
    }
    let messages = site.check(&format!("global\n ssl-engine pkcs11\n{PROXY}")).unwrap_err();
    assert!(messages.contains("other than 'rdrand' is not supported by lb"), "{messages}");
}

#[test]
fn missing_features_are_refused_by_name() {
    let site = Site::new();
    site.write("spoe.conf", "spoe-agent a\n use-backend agents\nspoe-message m\n event on-switching-rules\n");
    for (lines, name) in [
        ("decompression algo-res gzip", "'decompression'"),
        ("filter decomp-req", "'filter decomp-req'"),
        ("filter-config trace id a", "'filter-config'"),
        ("filter-disable trace/a", "'filter-disable'"),
        ("filter-enable trace/a", "'filter-enable'"),
        ("filter-sequence global trace/a:before(cache)", "'before()'"),
        ("filter spoe config spoe.conf\nbackend agents\n mode spop", "'on-switching-rules'"),
        ("http-check set-vars-from-map(check,a.map)", "'http-check set-vars-from-map'"),
        ("http-request do-log to audit", "'do-log' with 'to'"),
        ("http-request do-ocsp-request status-var txn.a", "'http-request do-ocsp-request'"),
        ("http-request set-header a %[int(1),ocsp_check_err_str]", "'ocsp_check_err_str'"),
        ("http-request set-vars-from-map(txn,a.map)", "'http-request set-vars-from-map'"),
        ("global\n unresolvable-server-fqdn warn", "'unresolvable-server-fqdn'"),
        ("global\n acceptable-http-response-violations short-status-code", "'short-status-code'"),
        ("log to audit", "'log to'"),
        ("server s <1> pha", "'pha'"),
        ("global\n filter-api default", "'filter-api'"),
        ("loggers audit\n log stdout local0", "'loggers'"),
    ] {
        let messages = site.check(&format!("{PROXY}\n {lines}")).unwrap_err();
        let is_named =
            messages.lines().any(|line| line.contains(name) && line.contains("not supported by lb"));
        assert!(is_named, "{lines}: {messages}");
    }
}

#[test]
fn status_411_has_an_error_page() {
    let site = Site::running(
        "frontend built-in
             bind <0>
             http-request deny deny_status 411
         frontend custom
             bind <1>
             http-error status 411 content-type text/plain string length
             http-request deny deny_status 411",
    );
    assert!(get(site.at[0], "/", &[]).text().contains("<h1>411 Length Required</h1>"));
    assert_eq!(get(site.at[1], "/", &[]).text(), "length");
}

#[test]
fn cleartext_http2_can_be_disabled() {
    let config = "global
             tune.h2.fe.enabled off
         frontend f
             bind <0>
             http-request return status 200 hdr enabled %[h2_enabled]";
    let site = Site::running(config);
    assert_eq!(get(site.at[0], "/", &[]).header("enabled"), Some("0"));
    let head = exchange(&mut connect(site.at[0]), "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    assert!(head.starts_with("HTTP/1.1 405"), "{head}");
    assert!(site.check(&format!("{config}\n bind <1> proto h2")).unwrap_err().contains("'proto h2'"));
}

#[test]
fn processes_have_identifiers() {
    let frontend = "frontend f
             bind <0>
             stats uri /stats
             stats show-node
             http-request return status 200 hdr master %[master_id] hdr worker %[worker_id] if { path / }";
    let site = Site::running(frontend);
    let identifier = |name: &str| get(site.at[0], "/", &[]).header(name).unwrap().to_owned();
    let master = identifier("master");
    let worker = identifier("worker");
    assert_ne!(master, worker);
    assert!(site.cli("show info").contains(&format!("\nMaster_id: {master}\nWorker_id: {worker}\n")));
    let line = format!("<b>master-id = </b> {master}; <b>worker-id = </b> {worker}<br>");
    assert!(get(site.at[0], "/stats", &[]).text().contains(&line));

    // `node` needs a new worker.
    site.reload(&format!("global\n node other\n worker-id edge-1\n{frontend}"));
    wait::until("the new worker", || identifier("worker") == "edge-1");
    assert_eq!(identifier("master"), master);
    assert_eq!(site.cli("show env HAPROXY_WORKER_ID").trim(), "HAPROXY_WORKER_ID=edge-1");
}

#[test]
fn a_server_inherits_from_a_named_defaults_section() {
    let site = Site::running(
        "defaults heavy
             default-server weight 7
         defaults
             mode http
             timeout client 5s
             timeout connect 5s
             timeout server 5s
         listen l
             bind <0>
             server a <1> from be:heavy",
    );
    assert_eq!(site.cli("add server l/b 127.0.0.1:1 from be:heavy").trim(), "New server registered.");
    assert_eq!(site.cli("get weight l/a;get weight l/b"), "7 (initial 7)\n\n".repeat(2));
}

#[test]
fn patterns_are_counted() {
    let site = Site::running("frontend f\n bind <0>\n http-request return hdr x %[path,map(virt@m)]");
    site.cli("add map virt@m a 1;add map virt@m b 2;del map virt@m a");
    let info = site.cli("show info");
    assert!(info.contains("\nPatternsAdded: 2\nPatternsFreed: 1\n"), "{info}");
}

#[test]
fn a_pattern_may_be_tr() {
    Site::new().check("frontend f\n bind <0>\n http-request deny if { req.hdr(x-language) tr }").unwrap();
}

#[test]
fn the_commands_for_filter_instances_are_refused_by_name() {
    let site = Site::running(PROXY);
    for command in ["show filter classes", "show filter instances"] {
        let reply = site.cli(command);
        assert!(reply.contains("lb has no filter instances"), "{reply}");
    }
}
