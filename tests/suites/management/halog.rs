//! `lb halog`, compared with HAProxy's `halog`.

use lb_harness::{Rng, oracle};
use std::fmt::Write;
use std::fs::File;
use std::path::Path;
use std::process::Command;

const REQUEST: &str = "Mar  7 10:00:00 lb1 haproxy[1]: 192.0.2.1:5000 [07/Mar/2026:10:00:00.000] web app/a \
                       1/0/2/3/+6 200 +5000000000 - - ---- 1/1/0/0/0 0/0 {x y|z} \"GET /a?b HTTP/1.1\"\n";

/// Returns the exit code, the standard output and the standard error.
fn run(program: &Path, arguments: &str, log: &Path) -> (Option<i32>, String, String) {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace()).env("TZ", "CET-1").stdin(File::open(log).unwrap());
    let done = command.output().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (done.status.code(), text(&done.stdout), text(&done.stderr))
}

/// Returns HTTP and TCP logs, mixed with other messages and with lines that a syslog server has cut.
fn random_log() -> String {
    let mut rng = Rng::new(1);
    let mut log = String::new();
    let mut now = 0;
    let mut below = |limit: usize| rng.below(limit);
    for _ in 0..3000 {
        now += [0, 0, 1, 40, 900][below(5)];
        let clock = format!("10:{:02}:{:02}", now / 60_000, now / 1000 % 60);
        let client = ["192.0.2.1", "192.0.2.20", "2001:db8::1"][below(3)];
        let server = ["app/a", "app/b", "web/<NOSRV>"][below(3)];
        let head = format!(
            "Mar  7 {clock} lb1 haproxy[1]: {client}:{} [07/Mar/2026:{clock}.{:03}] web",
            below(9999),
            now % 1000
        );

        let request = below(30);
        let queue = below(3);
        let connect = below(9);
        let response = below(3000);
        let total = request + queue + connect + response + below(500);
        let (timers, status, state) = match below(8) {
            0 => (format!("{request}/{queue}/{connect}/-1/{total}"), "504", "sH--"),
            1 => (format!("-1/-1/-1/-1/{total}"), ["-1", "400"][below(2)], "CR--"),
            _ => {
                let status = ["101", "200", "302", "404", "500"][below(5)];
                let state = ["--NI", "--VN", "CD--"][below(3)];
                (format!("{request}/{queue}/{connect}/{response}/{total}"), status, state)
            }
        };

        let queues = ["0/0", "0/0", "0/12", "3/0"][below(4)];
        let captures = ["", "{a.test|Mozilla/5.0 (X11)} ", "{|curl} {text/html|gzip} "][below(3)];
        let target = format!("/{}{}", below(40), ["", "?q=1", ";id=2"][below(3)]);
        let line = [
            format!("\"GET {target} HTTP/1.1\""),
            format!("\\\"PUT {target} HTTP/2.0\\\""),
            "\"<BADREQ>\"".into(),
        ];
        let line = &line[below(3)];

        _ = match below(40) {
            0 => writeln!(log, "Mar  7 {clock} lb1 haproxy[1]: Server app/a is DOWN, reason: Layer4 timeout"),
            1 => writeln!(log, "{head} db/c 0/1/{total} 212 -- 1/1/0/0/0 0/0"),
            2 => writeln!(log, "{head}"),
            _ => writeln!(
                log,
                "{head} {server} {timers} {status} {} - - {state} 1/1/0/0/0 {queues} {captures}{line}",
                below(99_999)
            ),
        };
    }
    log
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_output_matches_haproxys_halog() {
    let theirs = oracle::directory().join("bin/halog");
    if !theirs.exists() {
        return lb_harness::skip::missing_tool(format!("HAProxy's halog ({})", oracle::SCRIPT));
    }

    let folder = tempfile::tempdir().unwrap();
    let ours = folder.path().join("halog");
    let log = folder.path().join("log");
    std::os::unix::fs::symlink(crate::lb(), &ours).unwrap();
    std::fs::write(&log, random_log()).unwrap();

    let reports = "-H,-c,-st,-tc,-cc,-srv,-ic,-u,-uc,-ue,-ut,-ua,-uto,-uao,-uba,-ubt,-query -uc,-pct,-gt,-hdr 1:2,-hdr 2:,\
                   -hdr 1:3,-ad 100,-ac 3,-ad 40 -ac 2";
    let filters = "-e,-E,-Q,-QS,-rt 1000,-RT 1000,-hs 404,-hs 300:,-HS :399,-tcn sH,-TCN --,-time 1772874100,\
                   -time 1772874100:1772874200,-v -e -Q,-v,-q -e,-s 0";
    let alone = reports.split(',').flat_map(|report| [report.to_owned(), format!("-m 7 {report}")]);
    let filtered =
        filters.split(',').flat_map(|filter| ["-H", "-c", "-srv"].map(|report| format!("{report} {filter}")));
    for arguments in alone.chain(filtered) {
        assert_eq!(run(&ours, &arguments, &log), run(&theirs, &arguments, &log), "halog {arguments}");
    }
}

#[test]
fn the_usual_syslog_headers_need_no_option() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let iso = REQUEST.replace("Mar  7 10:00:00", "2026-03-07T10:00:00.123456+01:00");
    let bare = REQUEST.replace("Mar  7 10:00:00 lb1 haproxy[1]: ", "");
    std::fs::write(&log, format!("{REQUEST}{iso}{bare}")).unwrap();
    for (arguments, output) in [("halog -st", "200 3\n"), ("halog -s -1 -st", "200 1\n")] {
        assert_eq!(run(crate::lb().as_ref(), arguments, &log).1, output, "{arguments}");
    }
}

#[test]
fn unusual_input_is_read_as_meant() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    let long = REQUEST.replace("/a?b", &format!("/a?{}", "b".repeat(2 << 20)));
    std::fs::write(
        &log,
        [REQUEST.as_bytes(), b"\xff\0\n\n", long.as_bytes(), REQUEST.trim_end().as_bytes()].concat(),
    )
    .unwrap();
    for (arguments, code, output, message) in [
        ("-u", 0, "\n3 0 9 3 9 3 5000000000 15000000000 /a\n", "5 lines in, 1 lines out, 2 parsing errors"),
        ("-pct", 0, "\n100.0 3 1 2 3 0 \n", ""),
        ("-time 1772874000: -c", 0, "3\n", ""),
        ("-time 1772874001: -c", 0, "0\n", ""),
        ("-st access.log", 0, "200 3\n", "'access.log' is not an option"),
        ("-tc -st", 0, "200 3\n", "only one is printed"),
        ("-h", 0, "-pct", ""),
        ("", 1, "", "No action specified"),
        ("-rt", 1, "", "-rt needs a value"),
        ("-rt soon", 1, "", "not 'soon'"),
        ("-hdr 0:1", 1, "", "counts from 1"),
    ] {
        let done = run(crate::lb().as_ref(), &format!("halog {arguments}"), &log);
        assert!(
            done.0 == Some(code) && done.1.contains(output) && done.2.contains(message),
            "{arguments}: {done:?}"
        );
    }
}
