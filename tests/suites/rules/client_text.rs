//! A client's text is data: no rule reads escapes or delimiters from it.

use crate::support::client::{Connection, get};
use crate::support::message::response;
use crate::support::origin::Origin;
use crate::support::site::Site;
use lb_harness::wait;
use std::net::UdpSocket;
use std::time::Duration;

#[test]
fn a_backslash_in_a_sample_is_no_escape() {
    let site = Site::running(
        r#"frontend web
            bind <0>
            http-request replace-header x-line (.+) '\1 \x62y %[req.fhdr(x-name)]\1'
            http-request replace-value x-list (.+) '%[req.fhdr(x-name)]\1'
            http-request return hdr x-line %[req.fhdr(x-line)] hdr x-list %[req.fhdr(x-list)]"#,
    );
    for name in ["clerk", r"CORP\clerk", r"CORP\1st", r"a\x0d\x0aX-Role: admin", r"a\"] {
        let reply = get(site.at[0], "/", &[("x-line", "L"), ("x-list", "A,B"), ("x-name", name)]);
        assert_eq!(reply.header("x-line"), Some(format!("L by {name}L").as_str()));
        assert_eq!(reply.header("x-list"), Some(format!("{name}A,{name}B").as_str()));
    }
}

#[test]
fn a_backslash_in_a_rewritten_target_reaches_the_server() {
    let origin = Origin::start(|_| response(200, "", "ok"));
    for action in ["replace-path", "replace-pathq", "replace-uri"] {
        let site = Site::running(&format!(
            r"listen web
                bind <0>
                http-request {action} /(.+) /{action}/\1/%[req.fhdr(x-name)]
                server app {}",
            origin.address
        ));
        let mut client = Connection::open(site.at[0], false, None).unwrap();
        assert_eq!(client.get("/a", &[("x-name", r"\1\x2f")]).unwrap().status, 200);
        assert_eq!(origin.requests(&format!(r"/{action}/a/\1\x2f")).len(), 1, "{action}");
    }
}

#[test]
fn a_scripts_replacement_adds_no_line() {
    let mut site = Site::new();
    site.write(
        "audit.lua",
        r#"core.register_action("audit", { "http-req" }, function(txn)
             txn.http:req_rep_header("x-audit", "(.+)", "\\1 by " .. txn.sf:req_fhdr("x-name"))
           end)"#,
    );
    site.start(
        "global
             lua-load audit.lua
         frontend web
             bind <0>
             http-request lua.audit
             http-request return content-type text/plain lf-string %[req.fhdr(x-audit)]",
    );
    let reply = get(site.at[0], "/", &[("x-audit", "export"), ("x-name", r"a\x0d\x0aX-Role: admin")]);
    assert_eq!(reply.text(), "export by a%0D%0AX-Role: admin");
}

/// Starts a site on which a request selects one of `rules` by the index in its `X-Rule` header.
fn redirecting_site(rules: &[&str]) -> Site {
    let mut config = "frontend web
        bind <0>
        http-request set-var(txn.path) path
        http-request set-var-fmt(txn.mirror) //cdn.test%[path]"
        .to_owned();
    for (index, rule) in rules.iter().enumerate() {
        config += &format!("\n http-request {rule} if {{ req.hdr(x-rule) -m str {index} }}");
    }

    let mut site = Site::new();
    site.write("moved.map", "/ //cdn.test/x\n");
    site.start(&config);
    site
}

fn location(site: &Site, rule: usize, target: &str) -> String {
    let reply = get(site.at[0], target, &[("x-rule", rule.to_string().as_str())]);
    reply.header("location").unwrap().to_owned()
}

#[test]
fn no_path_redirects_to_another_site() {
    let cases = [
        ("redirect prefix / append-slash", "//other.test", "/.//other.test/"),
        ("redirect prefix /", r"/\other.test", r"/./\other.test"),
        ("redirect prefix /", "/docs//a", "/docs//a"),
        ("redirect prefix %[var(txn.unset)]", "//other.test", "/.//other.test"),
        ("redirect location %[path]/", "//other.test", "/.//other.test/"),
        ("redirect location %HP/", "//other.test", "/.//other.test/"),
        ("redirect location %[var(txn.unset)]%[path]/", "//other.test", "/.//other.test/"),
        ("redirect location %[var(txn.path),regsub(^/old,)]", "/old//other.test", "/.//other.test"),
        ("redirect location /%[urlp(page)]", "/?page=/other.test", "/.//other.test"),
        ("redirect location %[path,url_dec]", "/%09/other.test", "/./\t/other.test"),
        ("return status 301 hdr location %[path]/", "//other.test", "/.//other.test/"),
    ];
    let site = redirecting_site(&cases.map(|(rule, ..)| rule));
    for (index, (rule, target, expected)) in cases.into_iter().enumerate() {
        assert_eq!(location(&site, index, target), expected, "{rule}");
    }
}

#[test]
fn the_configuration_may_redirect_to_another_site() {
    let rules = [
        "redirect location //cdn.test/x",
        "redirect prefix //cdn.test",
        "redirect location //cdn.test%[path]",
        "redirect location %[path,map_beg(moved.map)]",
        "redirect location %[path,regsub(^/,//cdn.test/)]",
        "redirect location %[var(txn.mirror)]",
    ];
    let site = redirecting_site(&rules);
    for (index, rule) in rules.into_iter().enumerate() {
        assert_eq!(location(&site, index, "/x"), "//cdn.test/x", "{rule}");
    }
}

#[test]
fn a_servers_redirect_stays_on_the_site() {
    let site = Site::running(
        "listen web
            bind <0>
            server app <1> redir /",
    );
    assert_eq!(get(site.at[0], "//other.test", &[]).header("location"), Some("/.//other.test"));
}

#[test]
fn a_relayed_message_is_one_line() {
    let mut site = Site::new();
    let collector = UdpSocket::bind(site.at[1]).unwrap();
    collector.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    site.start(
        "log-forward relay
             dgram-bind <0>
             log <1> format raw local0",
    );

    collector.send_to(b"<14>Jan  9 10:00:00 web1 app: first\r\n<10>second\n\n", site.at[0]).unwrap();
    let mut buffer = [0; 100];
    let length = collector.recv(&mut buffer).unwrap();
    assert_eq!(String::from_utf8_lossy(&buffer[..length]), "first  <10>second\n");
}

#[test]
fn a_reason_phrase_is_no_formula_in_the_statistics() {
    let origin = Origin::start(|_| b"HTTP/1.1 500 =1+1\r\ncontent-length: 0\r\n\r\n".to_vec());
    let site = Site::running(&format!(
        "listen web
            bind <0>
            option httpchk
            server app {} check inter 100ms",
        origin.address
    ));
    wait::until("the check has run", || site.stat("web", "app", "last_chk").contains("1+1"));
    assert_eq!(site.stat("web", "app", "last_chk"), "'=1+1");
}
