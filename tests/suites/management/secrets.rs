//! Secrets stay out of readable files, logs and reports.

use crate::support::TIMEOUT;
use crate::support::client::Connection;
use crate::support::machine::Machine;
use crate::support::pki::Ca;
use crate::support::site::Site;
use lb_harness::loopback::Network;
use lb_harness::wait;
use std::process::Command;

/// The form in which logs identify the text `SECRET`.
const SECRET_HASH: &str = "sha256:0917b13a";
const PUSHES: &str = "global
    shared-config restricted
    stats socket unix@admin.sock level admin cluster-write
";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_its_owner_can_read_a_written_key() {
    let node = Machine::new("lb1", Network::reserve().unwrap().host(1), None);
    let ca = Ca::new(&node.path(""), "ca.pem");
    ca.issue("a.test", 2);
    node.run("mv a.test.pem site.pem; chmod 644 site.pem; echo 192.0.2.1 > banned.lst; chmod 644 banned.lst");
    node.configure(&format!(
        "{PUSHES}
        frontend site
            bind unix@site.sock ssl crt site.pem
            http-request deny if {{ src -f banned.lst }}\n"
    ));
    node.start();

    ca.issue("a.test", 3);
    node.run("lb cluster store site.pem a.test.pem");
    node.expect("stat -c %a site.pem", 0, "600");

    ca.issue("a.test", 4);
    node.run("chmod 644 site.pem; mkdir checkout; cp haproxy.cfg checkout; cp a.test.pem checkout/site.pem");
    node.run("echo 192.0.2.2 > checkout/banned.lst");
    node.run("lb cluster push --force --watch 1 --rollback-on none checkout/haproxy.cfg");
    node.expect("stat -c %a site.pem banned.lst", 0, "600\n644");

    node.run("chmod 644 site.pem; lb cluster rollback --force --watch 1 --rollback-on none");
    node.run("rm -r checkout a.test.pem");
    assert_eq!(node.run("find . -type f -perm /077 -exec grep -l 'PRIVATE KEY' {} + || true").trim(), "");
}

#[test]
fn the_audit_log_has_addresses_and_the_hashes_of_other_keys() {
    let site = Site::running(
        "userlist api
            group admin
            group viewer
            user a insecure-password b groups admin
            user v insecure-password b groups viewer
        frontend api
            bind <1>
            http-request use-service api
        frontend web
            bind <0>
            http-request deny if { src -f virt@banned }
            http-request deny unless { req.hdr(x-key) -f virt@tokens } || { req.hdr(x-key),map(virt@keys) -m found }",
    );
    for (command, logged) in [
        ("add acl virt@banned 192.0.2.0/24", "add acl virt@banned 192.0.2.0/24"),
        ("add acl virt@tokens SECRET", "add acl virt@tokens HASH"),
        ("del acl virt@tokens SECRET", "del acl virt@tokens HASH"),
        ("add map virt@keys SECRET SECRET", "add map virt@keys HASH"),
        ("set map virt@keys SECRET SECRET", "set map virt@keys HASH"),
        ("del map virt@keys SECRET", "del map virt@keys HASH"),
        ("prepare map virt@keys; add map @1 virt@keys SECRET SECRET", "add map @1 virt@keys HASH"),
    ] {
        site.cli(command);
        let line = format!("{}\n", logged.replace("HASH", SECRET_HASH));
        wait::until(&line, || site.messages().contains(&line));
    }

    let entries = "/v3/services/haproxy/runtime/maps/virt@keys/entries";
    let entry = format!("{entries}/SECRET");
    for (login, method, path, body, status) in [
        ("Basic YTpi", "POST", entries, r#"{"key":"SECRET","value":"SECRET"}"#, 201),
        ("Basic YTpi", "PUT", entry.as_str(), r#"{"value":"SECRET"}"#, 200),
        ("Basic djpi", "DELETE", entry.as_str(), "", 403),
        ("Basic YTpi", "DELETE", entry.as_str(), "", 204),
    ] {
        let headers = [("authorization", login), ("content-type", "application/json")];
        let mut connection = Connection::open(site.at[1], false, None).unwrap();
        assert_eq!(connection.send(method, path, &headers, body).unwrap().status, status);
        let end = format!("{SECRET_HASH}: {status}\n");
        wait::until(&end, || site.messages().contains(&end));
    }
    assert!(!site.messages().contains("SECRET"), "{}", site.messages());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_push_prints_no_stored_key() {
    let node = Machine::new("lb1", Network::reserve().unwrap().host(1), None);
    node.configure(&format!(
        "{PUSHES}
        frontend site
            bind unix@site.sock
            http-request deny unless {{ req.hdr(x-key),map(keys.map) -m found }}
            http-request return status 200 hdr x-owner %[req.hdr(x-key),map(keys.map)]\n"
    ));
    node.run("echo SECRET-OLD SECRET-VALUE > keys.map");
    node.run("mkdir checkout; cp haproxy.cfg checkout; touch checkout/keys.map");
    node.start();
    node.run("echo SECRET-KEY SECRET-VALUE >> keys.map; lb cluster store keys.map");
    node.run("sed -i 's/status 200/status 202/' checkout/haproxy.cfg");
    let refusal = node.expect("lb cluster push checkout/haproxy.cfg", 1, "  keys.map");
    assert!(!refusal.to_uppercase().contains("SECRET"), "{refusal}");

    for (options, part) in [
        ("--dry-run --base 0", "x-key: <stored entry>"),
        ("--dry-run --no-files", "x-key: <stored entry>"),
        ("--dry-run --force", "- 1 stored entry"),
        ("--watch 1 --rollback-on none --base 0", "keys.map: 0 entries added, 1 removed, 0 changed."),
        ("--watch 1 --rollback-on none --force", "Note: keys.map differs from your copy"),
    ] {
        let report = node.expect(&format!("lb cluster push {options} checkout/haproxy.cfg"), 0, part);
        assert!(!report.to_uppercase().contains("SECRET"), "{report}");
    }
}

#[test]
fn a_rejected_push_prints_no_variable() {
    let mut site = Site::new();
    let config = "global
            shared-config on
            stats socket unix@push.sock level admin cluster-write
        frontend web
            bind <0>";
    site.start_with(config, |launch| launch.env("PARTNER", "SECRET"));
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    for options in ["dry-run", "watch 1"] {
        let line = r#" http-request set-header x-key Bearer "${PARTNER}""#;
        let command = format!("cluster config push {options} <<END\n{config}{line}\nEND");
        let report = lb_harness::command(&site.path("push.sock"), &command, TIMEOUT).unwrap();
        assert!(report.contains("${PARTNER}") && !report.contains("SECRET"), "{report}");
    }
}

#[test]
fn a_restricted_push_cannot_publish_a_key() {
    let mut site = Site::new();
    let ca = Ca::new(site.directory(), "ca.pem");
    ca.issue("site", 2);
    ca.issue("sample", 3);
    site.write("tickets.txt", format!("{}\n", "QUJD".repeat(16)).repeat(3));
    site.start(
        "global
            shared-config restricted
            stats socket unix@push.sock level admin cluster-write
        frontend web
            bind <0> ssl crt site.pem tls-ticket-keys tickets.txt
            http-request return content-type text/plain file sample.pem if { path /sample }",
    );
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();

    for (line, is_refused) in [
        ("http-request return content-type text/plain file site.pem", true),
        ("http-request return content-type text/plain lf-file ./site.pem", true),
        ("http-request return content-type text/plain file tickets.txt", true),
        ("errorfile 503 site.pem", true),
        ("http-request deny if { path -f site.pem }", true),
        ("http-request return hdr x %[path,map_beg_key(site.pem)]", true),
        ("http-request return hdr x %[path,map_beg_key(opt@site.pem)]", true),
        ("http-request return content-type text/plain file ca.pem", false),
        // The installed configuration serves this key on purpose.
        ("http-request return content-type text/plain file sample.pem", false),
    ] {
        let command = format!("cluster config push dry-run <<END\n{config} {line}\nEND");
        let report = lb_harness::command(&site.path("push.sock"), &command, TIMEOUT).unwrap();
        assert_eq!(report.contains("it has a secret key"), is_refused, "{line}: {report}");
    }
}

#[test]
fn a_restricted_push_cannot_publish_a_variable() {
    let mut site = Site::new();
    site.write("page.txt", "%[env(PARTNER)]");
    site.write("agents.txt", "spoe-message m\n args \"key=str(${PARTNER})\"\n");
    let config = r#"global
            shared-config restricted
            stats socket unix@push.sock level admin cluster-write
            setenv COPY "${PARTNER}"
            setenv PUBLIC text
        listen web
            bind <0>
            server kept "${ORIGIN}"
            http-request deny unless { req.hdr(x-key) -m str "${PARTNER}" }
            http-request set-var(txn.key) env(PARTNER)"#;
    let origin = site.at[1].to_string();
    site.start_with(config, |launch| launch.env("PARTNER", "SECRET").env("ORIGIN", &origin));
    let config = std::fs::read_to_string(site.path("haproxy.cfg")).unwrap();
    let push = |line: &str| {
        let command = format!("cluster config push dry-run <<END\n{config} {line}\nEND");
        lb_harness::command(&site.path("push.sock"), &command, TIMEOUT).unwrap()
    };

    for line in [
        "http-request return hdr x %[env(PARTNER)]",
        r#"http-request return hdr x '%[env("PARTNER")]'"#,
        r#"http-request return hdr x "${PARTNER}""#,
        r#"http-request return hdr x "${COPY}""#,
        "http-request return content-type text/plain lf-file page.txt",
        "http-request deny if { env(PARTNER) -m beg S }",
        "filter spoe config agents.txt",
        "source unix@$PARTNER",
        r#"server other "${ORIGIN}" cookie "${PARTNER}""#,
        r#".notice "${PARTNER}""#,
    ] {
        let report = push(line);
        assert!(report.contains("a line that reads ${") && !report.contains("SECRET"), "{line}: {report}");
    }

    for line in [
        "# ${PARTNER}",
        r#"server other "${ORIGIN}" backup"#,
        r#"http-request return hdr x "${PUBLIC}%[env(UNSET)]""#,
        r#"log-format "${HAPROXY_HTTP_LOG_FMT}""#,
    ] {
        let report = push(line);
        let is_compared = report.contains("requests differ") || report.contains("No difference");
        assert!(is_compared, "{line}: {report}");
    }
}

#[test]
fn masking_does_not_index_the_words_of_a_large_file() {
    let comments = String::from_iter((0..100_000).map(|number| format!("# a{number} b{number} c{number}\n")));
    let peak_after_reload = |description: &str| {
        let config = format!(
            r#"{comments}frontend web
                bind <0>
                description "{description}""#
        );
        let mut site = Site::new();
        site.start_with(&config, |launch| launch.env("PARTNER", "SECRET"));
        site.reload(&config);
        site.peak_memory()
    };

    let plain = peak_after_reload("text");
    let masked = peak_after_reload("${PARTNER}");
    assert!(masked < plain + 10_000, "{plain} KiB without a variable, and {masked} KiB with one");
}

#[test]
fn the_status_after_a_failed_reload_shows_no_variable() {
    let mut site = Site::new();
    let config = "frontend web
            bind <0>";
    site.start_with(config, |launch| launch.env("PARTNER", "SECRET"));
    site.configure(&format!(
        r#"{config}
        program "${{PARTNER}}"
            command /bin/true
            user no-such-user"#
    ));
    lb_harness::command(&site.path("master.sock"), "reload", TIMEOUT).unwrap();

    let report = wait::for_text("Its last message was", || site.cli("show problems"));
    assert!(report.contains("${PARTNER}") && !report.contains("SECRET"), "{report}");
}

#[test]
fn a_check_prints_no_variable() {
    let site = Site::new();
    site.configure(
        r#"frontend web
            bind <0>
            description "${ACCOUNT}"
            http-request set-header x-key Bearer "${PARTNER}"
            http-request set-header x-key "%[str(${PARTNER}),missing]""#,
    );
    for options in ["-c", "--report", "--report --json"] {
        let mut command = Command::new(&site.program);
        command.args(options.split(' ')).args(["-f", "haproxy.cfg"]).current_dir(site.directory());
        let output = command.env("PARTNER", "SECRET").env("ACCOUNT", "haproxy").output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("${PARTNER}") && !text.contains("SECRET"), "{text}");
        assert!(text.contains("[haproxy.cfg:"), "{text}");
    }
}

#[test]
fn a_start_and_a_reload_print_no_variable() {
    let config = |node: &str, line: &str| {
        format!(
            r#"global
                node {node}
                .warning "the key is ${{PARTNER}}"
            frontend web
                bind <0>
                {line}"#
        )
    };
    let assert_masked =
        |text: &str| assert!(text.contains("${PARTNER}") && !text.contains("SECRET"), "{text}");

    let mut site = Site::new();
    site.start_with(&config("a", ""), |launch| launch.env("PARTNER", "SECRET"));
    assert_masked(&site.messages());
    assert_masked(&site.cli("show startup-logs"));

    let master = |line: &str| lb_harness::command(&site.path("master.sock"), line, TIMEOUT).unwrap();
    // Another name needs a new worker, whose own monitor performs the later reloads.
    for node in ["a", "b", "b"] {
        for (line, outcome) in
            [(r#"http-request set-header x-key Bearer "${PARTNER}""#, "Success=0"), ("", "Success=1")]
        {
            site.configure(&config(node, line));
            let response = master("reload");
            assert!(response.contains(outcome), "{response}");
            assert_masked(&response);
            assert_masked(&master("show startup-logs"));
        }
    }
    assert_masked(&site.messages());
}
