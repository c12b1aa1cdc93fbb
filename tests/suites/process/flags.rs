//! Command-line flags that print a result and exit, and their exit codes.

use crate::process::program::{self, Exit, Sandbox, is_lb, needs_lb, startup_message};
use std::fs::File;
use std::io::Seek;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

/// Runs the binary with the arguments in `line`, replacing `CFG` with the path of a valid
/// configuration.
fn run(sandbox: &Sandbox, line: &str) -> crate::process::program::Finished {
    let config = sandbox.config("");
    sandbox.run(line.split_whitespace().map(|word| match word {
        "CFG" => config.display().to_string(),
        word => word.to_owned(),
    }))
}

#[test]
fn version_output_has_haproxys_format() {
    let sandbox = Sandbox::new();
    let plain = run(&sandbox, "-v");
    assert_eq!(plain.exit, Exit::Code(0));
    let mut words = plain.stdout.lines().next().unwrap().split(' ');
    assert_eq!((words.next(), words.next()), (Some("HAProxy"), Some("version")));
    assert!(words.next().unwrap().split('.').count() >= 3);

    let build = run(&sandbox, "-vv").stdout;
    assert!(build.contains("TARGET  = linux-"));
    assert!(build.lines().any(|line| line.starts_with("Feature list : ") && line.contains(" +THREAD")));
    assert!(build.lines().any(|line| line.starts_with("Available services : ")));
    if is_lb() {
        assert!(run(&sandbox, "-vq").stdout.starts_with("3.5.0-lb-"));
        assert_eq!(run(&sandbox, "-vqs").stdout, "3.5.0\n");
        assert_eq!(run(&sandbox, "-vqb").stdout, "3.5\n");
    }
}

#[test]
fn missing_or_invalid_arguments_print_the_usage() {
    let sandbox = Sandbox::new();
    std::fs::create_dir(sandbox.path("empty")).unwrap();
    for line in ["", "-c", "-zz", "-f CFG stray", "-f empty -c"] {
        let ended = run(&sandbox, line);
        assert_eq!(ended.exit, Exit::Code(1), "{line}");
        assert!(
            ended.stdout.starts_with("HAProxy version ") && ended.stderr.contains("Usage"),
            "{line}: {ended:?}"
        );
    }
}

#[test]
fn valid_config_is_reported_as_valid() {
    let sandbox = Sandbox::new();
    for line in ["-c -f CFG", "-c -- CFG", "-c -V -f CFG", "-c -dM -dI -dW -f CFG", "-c -sf 1 -f CFG"] {
        let ended = run(&sandbox, line);
        assert_eq!((ended.exit, ended.stderr.as_str()), (Exit::Code(0), ""), "{line}");
        assert_eq!(ended.stdout, "Configuration file is valid\n", "{line}");
    }
    assert_eq!(run(&sandbox, "-c -q -f CFG").stdout, "");
}

#[test]
fn a_bad_configuration_names_file_and_line() {
    let sandbox = Sandbox::new();
    sandbox.write("bad.cfg", "global\n maxcon 10\n");
    let ended = run(&sandbox, "-c -f bad.cfg");
    assert_eq!(ended.exit, Exit::Code(1));
    let lines: Vec<&str> = ended.stderr.lines().map(|line| line.split_once(") : ").unwrap().1).collect();
    assert!(lines[0].starts_with("haproxy version is "));
    assert!(lines[1].starts_with("path to executable is "));
    assert!(
        lines[2].starts_with("config : parsing [bad.cfg:2] : unknown keyword 'maxcon' in 'global' section")
    );
    assert_eq!(lines[3], "config : Error(s) found in configuration file : bad.cfg");
    assert_eq!(lines[4], "config : Fatal errors found in configuration.");
    assert!(ended.stderr.lines().nth(2).unwrap().starts_with("[ALERT]    ("));

    let quiet = run(&sandbox, "-c -q -f bad.cfg");
    assert_eq!((quiet.exit, quiet.stderr.as_str()), (Exit::Code(1), ""));
}

/// lb detects that stderr goes to the systemd journal from `JOURNAL_STREAM`. The test sets that variable as
/// systemd does, to the device and inode of stderr.
#[test]
fn journal_messages_have_a_priority_prefix() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    sandbox.write("bad.cfg", "global\n maxcon 10\n");
    let journal = File::create(sandbox.path("journal")).unwrap();
    let metadata = journal.metadata().unwrap();
    let messages = |stream: String| {
        let mut lb = Command::new(program::path());
        lb.args(["-c", "-f", "bad.cfg"]).current_dir(sandbox.dir.path()).env("JOURNAL_STREAM", stream);
        assert!(!lb.stderr(journal.try_clone().unwrap()).status().unwrap().success());
        let messages = std::fs::read_to_string(sandbox.path("journal")).unwrap();
        journal.set_len(0).unwrap();
        (&journal).rewind().unwrap();
        messages
    };

    let to_journal = messages(format!("{}:{}", metadata.dev(), metadata.ino()));
    assert!(to_journal.starts_with("<5>[NOTICE]   ("), "{to_journal}");
    assert!(to_journal.contains("\n<3>[ALERT]    ("), "{to_journal}");
    assert!(messages("1:1".to_owned()).starts_with("[NOTICE]   ("));
}

#[test]
fn no_listener_exits_2_on_check_and_1_on_start() {
    let sandbox = Sandbox::new();
    sandbox.write("none.cfg", "global\n maxconn 10\n");
    let checked = run(&sandbox, "-c -f none.cfg");
    assert_eq!(checked.exit, Exit::Code(2));
    assert_eq!(
        checked.stdout,
        "Configuration file has no error but will not start (no listener) => exit(2).\n"
    );
    let ran = run(&sandbox, "-f none.cfg");
    assert_eq!(ran.exit, Exit::Code(1));
    assert!(ran.stderr.contains("No enabled listener found (check for 'bind' directives) ! Exiting."));
}

#[test]
fn unreadable_files_and_directories_are_reported() {
    let sandbox = Sandbox::new();
    let ended = run(&sandbox, "-c -f missing.cfg");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(ended.stderr.contains(
        "config : Cannot open configuration file/directory missing.cfg : No such file or directory\n"
    ));

    let ended = run(&sandbox, "-C /nonexistent -c -f CFG");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(
        ended.stderr.contains("Could not change to directory /nonexistent : No such file or directory\n")
    );

    std::fs::create_dir(sandbox.path("sub")).unwrap();
    sandbox.write("sub/none.cfg", "global\n");
    assert_eq!(run(&sandbox, "-C sub -c -f none.cfg").exit, Exit::Code(2));
    std::fs::rename(sandbox.config(""), sandbox.path("sub/a.cfg")).unwrap();
    sandbox.write("sub/ignored.txt", "nonsense\n");
    assert_eq!(sandbox.run(["-c", "-f", "sub"]).exit, Exit::Code(0));
}

#[test]
fn dw_flag_makes_warnings_fatal() {
    let sandbox = Sandbox::new();
    sandbox.write("warn.cfg", &format!("frontend f\n mode http\n bind {}\n", sandbox.front));
    let ended = run(&sandbox, "-c -f warn.cfg");
    assert_eq!(ended.exit, Exit::Code(0), "{ended:?}");
    assert!(ended.stdout.contains("Warnings were found."));
    let ended = run(&sandbox, "-c -dW -f warn.cfg");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(
        ended.stderr.ends_with("config : Some warnings were found and 'zero-warning' is set. Aborting.\n")
    );
}

#[test]
fn advisory_warnings_are_never_fatal() {
    let site = crate::support::site::Site::new();
    site.write("list", "/admin \n");
    let messages =
        site.check("global\n zero-warning\nlisten l\n bind <0>\n http-request deny if { path -f list }");
    assert!(
        messages.unwrap().lines().any(|line| line.starts_with("[WARNING]") && line.ends_with("(advisory)"))
    );
}

#[test]
fn acls_that_may_not_mean_what_they_say_load_with_a_warning() {
    let site = crate::support::site::Site::new();
    site.write("list", "/admin\n");
    for (acl, warns) in
        [("path -f list -i", true), ("req.hdr(a) hex abc", true), ("req.hdr(a) length width", false)]
    {
        let messages =
            site.check(&format!("listen l\n bind <0>\n http-request deny if {{ {acl} }}")).unwrap();
        assert_eq!(messages.contains("(advisory)"), warns, "{acl}");
    }
}

#[test]
fn content_rules_that_miss_a_buffered_body_load_with_a_warning() {
    let sandbox = Sandbox::new();
    for (delay, test, warns) in [
        ("tcp-request inspect-delay 5s", "req.body_param(role) -m str admin", true),
        ("tcp-request inspect-delay 5s", "req.body -m sub admin", false),
        ("", "req.body -m sub admin", true),
    ] {
        let text = format!(
            "frontend web
                mode http
                bind {}
                timeout client 5s
                option http-buffer-request
                {delay}
                tcp-request content reject if {{ {test} }}\n",
            sandbox.front
        );
        let config = sandbox.write("body.cfg", &text);
        let ended = run(&sandbox, &format!("-c -f {}", config.display()));
        assert_eq!(ended.exit, Exit::Code(0), "{}", ended.stderr);
        assert_eq!(ended.stderr.contains("reads the body before"), warns, "{text}: {}", ended.stderr);
    }
}

#[test]
fn response_rules_without_a_delay_load_with_a_warning() {
    let site = crate::support::site::Site::new();
    for (delay, rule, warns) in [
        ("0", "reject unless { status 200 }", true),
        ("0", "reject if { res.hdr(x-secret) -m found }", true),
        ("0", "set-var(txn.status) status", true),
        ("0", "close", true),
        ("0", "reject if { src 192.0.2.1 }", false),
        ("30s", "reject unless { status 200 }", false),
    ] {
        let config = format!(
            "listen l
                 mode http
                 bind <0>
                 tcp-response inspect-delay {delay}
                 tcp-response content {rule}"
        );
        let messages = site.check(&config).unwrap();
        assert_eq!(messages.contains("no 'tcp-response inspect-delay'"), warns, "{delay} {rule}");
    }
}

#[test]
fn cc_flag_exits_with_0_1_or_2() {
    let sandbox = Sandbox::new();
    let code = |condition: &str| sandbox.run(["-cc", condition]).exit;
    assert_eq!(code("version_atleast(2.4-dev0)"), Exit::Code(0));
    assert_eq!(code("version_atleast(99)"), Exit::Code(1));
    assert_eq!(code("feature(THREAD) && !streq(a,b)"), Exit::Code(0));
    assert_eq!(code(""), Exit::Code(1));

    let wrong = sandbox.run(["-cc", "foo"]);
    assert_eq!(wrong.exit, Exit::Code(2));
    assert!(
        wrong
            .stderr
            .ends_with("config : Failed to evaluate condition: unparsable conditional expression 'foo'\n")
    );
    if is_lb() {
        assert_eq!(code("version_atleast(3.5)"), Exit::Code(0));
        assert_eq!(code("feature(LUA)"), Exit::Code(0));
        assert_eq!(code("feature(WURFL)"), Exit::Code(1));
    }
}

#[test]
fn invalid_flag_values_are_reported() {
    let sandbox = Sandbox::new();
    let ended = run(&sandbox, "-sf abc -f CFG");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(ended.stderr.contains("-sf option: some bytes unconsumed in PID list {abc}"));
    let ended = run(&sandbox, "-x /nonexistent -f CFG");
    assert_eq!(ended.exit, Exit::Code(1));
    assert!(ended.stderr.contains("Failed to connect to the old process socket '/nonexistent'"));
    assert!(ended.stderr.contains("Failed to get the sockets from the old process!"));
}

#[test]
fn address_in_use_is_reported() {
    let sandbox = Sandbox::new();
    let _taken = std::net::TcpListener::bind(sandbox.front).unwrap();
    for mode in ["-db", "-W", "-D"] {
        let ended = run(&sandbox, &format!("{mode} -f CFG"));
        assert_eq!(ended.exit, Exit::Code(1), "{mode}");
        let address = format!(" for [{}].", sandbox.front);
        let is_bind_error = |line: &str| {
            line.contains("cannot bind socket (Address already in use)") && line.ends_with(&address)
        };
        assert!(ended.stderr.lines().any(is_bind_error), "{mode}: {}", ended.stderr);
        assert!(
            ended
                .stderr
                .contains(&startup_message("Some protocols failed to start their listeners! Exiting."))
        );
    }
}

#[test]
fn a_datagram_port_in_use_is_reported_with_its_protocol() {
    let sandbox = Sandbox::new();
    let _taken = std::net::UdpSocket::bind(sandbox.front).unwrap();
    let text = format!("log-forward relay\n dgram-bind {}\n log stdout local0\n", sandbox.front);
    let config = sandbox.write("relay.cfg", &text);
    let ended = run(&sandbox, &format!("-db -f {}", config.display()));
    assert!(ended.stderr.contains("protocol udp4: cannot bind socket"), "{}", ended.stderr);
}

#[test]
fn keywords_are_listed_by_class() {
    let sandbox = Sandbox::new();
    let ended = run(&sandbox, "-dKacl,smp -c -f CFG");
    assert_eq!(ended.exit, Exit::Code(0));
    let smp = "# List of registered sample fetch functions:\n";
    let acl = "# List of registered ACL keywords:\n";
    assert!(ended.stdout.contains(smp) && ended.stdout.contains(acl));
    assert!(ended.stdout.contains("\npath_beg = path -m beg\n"));
    assert!(run(&sandbox, "-dKhelp -c -f CFG").stdout.contains("cnv: sample converter keywords\n"));
}

#[test]
fn loaded_object_files_are_listed() {
    let sandbox = Sandbox::new();
    let ended = run(&sandbox, "-dL -c -f CFG");
    let program = std::fs::canonicalize(crate::process::program::path()).unwrap();
    assert!(ended.stdout.starts_with("List of loaded object files:\n"));
    assert!(ended.stdout.lines().any(|line| line == program.to_str().unwrap()), "{}", ended.stdout);
}

#[test]
fn check_ends_with_a_report_of_unsupported_features() {
    let sandbox = Sandbox::new();
    // An error on one line does not hide those on other lines.
    let front =
        format!("listen f\n mode http\n bind {}\n filter opentracing config a\n nonsense\n", sandbox.front);
    sandbox.write("mixed.cfg", &format!("{front} bind :2 ech a\n bind :3 ech b\n"));
    if !needs_lb() {
        return;
    }
    let ended = run(&sandbox, "-c -f mixed.cfg");
    assert_eq!((ended.exit, ended.stdout.as_str()), (Exit::Code(1), ""));
    let (messages, report) = ended.stderr.split_once("\n\n").unwrap();
    assert!(messages.ends_with("config : Fatal errors found in configuration."), "{messages}");
    assert!(report.contains("(configuration rejected): 3 lines\n"), "{report}");
    assert!(report.contains("  TLS: 2 lines\n") && report.contains("filter opentracing"), "{report}");

    let json = run(&sandbox, "-c -q --json -f mixed.cfg");
    assert_eq!((json.exit, json.stderr.as_str()), (Exit::Code(1), ""));
    let report: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert_eq!(report["exit_code"], 1);
    assert_eq!(report["not_built"]["lines"], 3);
    assert_eq!(report["not_built"]["items"][0]["places"][0]["file"], "mixed.cfg");
}

#[test]
fn report_flags_work_on_a_valid_config() {
    let sandbox = Sandbox::new();
    let sections = format!(
        "frontend f\n mode http\n bind {}\n default_backend b\nbackend b\n mode http\n",
        sandbox.front
    );
    sandbox.write("good.cfg", &format!("{sections} server a 127.0.0.1:1\n server b 127.0.0.1:2\n"));
    if !needs_lb() {
        return;
    }
    let report_run = run(&sandbox, "--report -f good.cfg");
    assert_eq!(report_run.exit, Exit::Code(0));
    assert!(report_run.stderr.contains("  Balancing: 1 line\n"), "{}", report_run.stderr);
    let json = run(&sandbox, "--json -f good.cfg");
    assert!(json.stdout.starts_with('{') && json.stdout.contains(r#""exit_code":0"#), "{}", json.stdout);
    assert!(!run(&sandbox, "-c -f good.cfg").stderr.contains("Balancing"));
}

#[test]
fn the_report_states_the_cost_of_differences() {
    if !needs_lb() {
        return;
    }
    let sandbox = Sandbox::new();
    let config = "global
             tune.vars.txn-max-size 1000
         cache c
             total-max-size 1
         resolvers r
             nameserver n 127.0.0.1:53
         listen l
             mode http
             bind 127.0.0.1:80 proto h2
             log stdout local0
             log-format %[path]
             stick-table type ip size 10 nopurge
             tcp-request content reject if { req.ssl_sni a }
             http-request deny if { path_reg a }
             http-request set-path /b
             http-request cache-use c
             http-response cache-store c
             server s 127.0.0.1:1 check on-marked-up shutdown-backup-sessions
             server t t.test:2 backup resolvers r init-addr none
             server u 127.0.0.1:3 backup
        ";
    sandbox.write("many.cfg", config);
    sandbox.write("plain.cfg", "listen l\n mode http\n bind :::80\n server s 127.0.0.1:1\n");
    let many = run(&sandbox, "--json -f many.cfg").stdout;
    let plain = run(&sandbox, "--json -f plain.cfg").stdout;
    for part in [
        "init-state up",
        "later backups",
        "takes a second",
        "normal form",
        "IPv6 clients",
        "X-API-Key",
        "leaves it unset",
        "ClientHello",
        "percent-encoded",
        "sc_tracked",
        "over TCP",
        "INTERNAL_ERROR",
        "#XX",
        "len 1024",
        "sets a cookie",
        "a hit also passes",
    ] {
        assert!(many.contains(part), "{part}: {many}");
        assert!(!plain.contains(part), "{part}: {plain}");
    }
}
