//! A cluster-wide stick table whose counters sum over all nodes.

use crate::cluster::replication::trio::{TIMEOUT, Trio, socket_command};
use crate::support::cluster::layout::{self, members};
use lb_harness::{http_request, wait};
use nix::sys::signal::Signal;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// Backend lines that allow 30 requests per path across all nodes.
const COUNT_LIMIT_RULES: &str = "
    stick-table type string len 32 size 1000 store http_req_cnt,conn_cur,gpt0,gpc0 cluster
    http-request track-sc0 path
    http-request return status 429 if { sc_get_gpc0(0) ge 30 }
    http-request sc-inc-gpc0(0)
    http-request return status 200
";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn count_limit_applies_across_all_nodes() {
    let mut trio = Trio::start();
    for index in members() {
        trio.set_backend_lines(index, COUNT_LIMIT_RULES);
        trio.reload(index);
    }
    let request = |index: usize, path: &str| {
        http_request(trio.front(index), &format!("GET /b/{path}"), &[], "").unwrap().status
    };

    // The client moves from node to node, each time after that node has received the earlier counts.
    for (count, index) in (0..30).zip(members().cycle()) {
        if count > 0 {
            trio.wait_for_output(index, "show table b key /b/x", &format!(" gpc0={count} "));
        }
        assert_eq!(request(index, "x"), 200);
    }
    for index in members() {
        trio.wait_for_output(index, "show table b key /b/x", " gpc0=30 ");
        assert_eq!(request(index, "x"), 429);
    }

    let counted = |trio: &Trio, index: usize| {
        let shown = trio.command(index, "show table b key /b/y");
        let count = shown.split_once("http_req_cnt=").and_then(|(_, rest)| rest.split_whitespace().next());
        count.and_then(|count| count.parse::<usize>().ok())
    };
    for _ in 0..11 {
        for index in members() {
            request(index, "y");
        }
    }
    for index in members() {
        wait::for_value(Some(11 * members().len()), || counted(&trio, index));
    }

    // The counts of a node outlive its process.
    trio.kill(1);
    trio.start_node(1);
    trio.settle();
    for index in members() {
        wait::for_value(Some(11 * members().len()), || counted(&trio, index));
    }

    assert_eq!(trio.command(layout::last(), "set table b key /b/y data.http_req_cnt 3 data.gpt0 7"), "\n");
    for index in members() {
        let shown = || trio.command(index, "show table b key /b/y");
        wait::until("the changed entry", || {
            shown().contains("gpt0=7") && shown().contains("http_req_cnt=3\n")
        });
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_connection_that_outlasts_expire_still_counts_on_all_nodes() {
    let rules = "
        stick-table type string len 32 size 1000 expire 1s store conn_cur cluster
        http-request track-sc0 path
        timeout tarpit 1h
        http-request tarpit\n";
    let trio = Trio::start_with(|_| rules.to_owned());
    let mut client = TcpStream::connect(trio.front(0)).unwrap();
    client.write_all(b"GET /b/x HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let is_counted = |index| trio.command(index, "show table b key /b/x").contains("conn_cur=1");

    // The second round starts long after the first copies would have expired.
    for pause in [Duration::ZERO, Duration::from_secs(4)] {
        thread::sleep(pause);
        wait::until("the connection counts on all nodes", || members().all(is_counted));
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_connection_of_a_replaced_worker_counts_until_it_ends() {
    // A change of `node` needs a new worker.
    let lines = |node: &str| {
        format!(
            "
            stick-table type string len 32 size 1000 store conn_cur cluster
            http-request track-sc0 path
            http-request wait-for-body time 1h
            http-request return status 200
        global
            master-worker
            node {node}\n"
        )
    };
    let mut trio = Trio::start_with(|_| lines("a"));
    let open = |trio: &Trio| {
        let mut client = TcpStream::connect(trio.front(0)).unwrap();
        client.write_all(b"POST /b/x HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n").unwrap();
        client
    };
    let wait_for_count = |trio: &Trio, count: u32| {
        for index in members() {
            trio.wait_for_output(index, "show table b key /b/x", &format!(" conn_cur={count}\n"));
        }
    };
    let mut first = open(&trio);
    wait_for_count(&trio, 1);

    trio.set_backend_lines(0, &lines("b"));
    trio.reload(0);
    trio.wait_for_output(0, "show info", "node: b\n");
    let _second = open(&trio);
    wait_for_count(&trio, 2);

    first.write_all(b"x").unwrap();
    wait_for_count(&trio, 1);
}

/// Backend lines that allow 30 requests per path and day. The long period keeps the rate from decaying during a test.
const DAILY_LIMIT_RULES: &str = "
    stick-table type string len 32 size 1000 store http_req_rate(1d) cluster
    http-request track-sc0 path
    http-request return status 429 if { sc_http_req_rate(0) gt 30 }
    http-request return status 200
";

/// Sends `count` requests for `path` to a node in one write, and returns how many it admits.
fn burst(trio: &Trio, index: usize, path: &str, count: usize) -> usize {
    let head = format!("GET {path} HTTP/1.1\r\nHost: a\r\n");
    let requests = format!("{}{head}Connection: close\r\n\r\n", format!("{head}\r\n").repeat(count - 1));
    let mut client = TcpStream::connect(trio.front(index)).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    client.write_all(requests.as_bytes()).unwrap();

    let mut responses = String::new();
    client.read_to_string(&mut responses).unwrap();
    assert_eq!(responses.matches("HTTP/1.1 ").count(), count, "{responses}");
    responses.matches("HTTP/1.1 200").count()
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_burst_on_one_node_gets_exactly_the_limit() {
    let trio = Trio::start_with(|_| DAILY_LIMIT_RULES.to_owned());
    for index in members() {
        assert_eq!(burst(&trio, index, &format!("/b/{index}"), 60), 30);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_rate_survives_a_crash_and_a_new_worker() {
    // A change of `node` needs a new worker.
    let lines = |node: &str| format!("{DAILY_LIMIT_RULES}global\n master-worker\n node {node}\n");
    let mut trio = Trio::start_with(|_| lines("a"));
    let wait_for_rate = |trio: &Trio, rate: u32| {
        for index in members() {
            trio.wait_for_output(
                index,
                "show table b key /b/x",
                &format!(" http_req_rate(86400000)={rate}\n"),
            );
        }
    };
    burst(&trio, 0, "/b/x", 10);
    wait_for_rate(&trio, 10);

    // Each step counts further requests, so that a value from before it cannot satisfy the wait.
    trio.kill_all(0);
    trio.start_node(0);
    trio.settle();
    burst(&trio, 0, "/b/x", 5);
    wait_for_rate(&trio, 15);

    trio.set_backend_lines(0, &lines("b"));
    trio.reload(0);
    trio.wait_for_output(0, "show info", "node: b\n");
    burst(&trio, layout::last(), "/b/x", 5);
    wait_for_rate(&trio, 20);
    assert_eq!(burst(&trio, 0, "/b/x", 20), 10);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn clear_table_deletes_on_all_nodes_unless_the_entry_is_in_use() {
    let rules = "
        stick-table type string len 32 size 1000 store conn_cur cluster
        http-request track-sc0 path if { path /b/busy }
        timeout tarpit 1h
        http-request tarpit if { path /b/busy }
        http-request return status 200 if { path,in_table(b) }
        http-request deny\n";
    let trio = Trio::start_with(|_| rules.to_owned());
    let status = |index| http_request(trio.front(index), "GET /b/guest", &[], "").unwrap().status;

    assert_eq!(trio.command(0, "set table b key /b/guest"), "\n");
    wait::until("the entry on all nodes", || members().all(|index| status(index) == 200));
    assert_eq!(trio.command(layout::last(), "clear table b key /b/guest"), "\n");
    for index in members() {
        wait::for_value(403, || status(index));
        let shown = trio.command(index, "show table b");
        assert!(shown.contains("# table: b,") && !shown.contains("/b/guest"), "{shown}");
    }

    let mut client = TcpStream::connect(trio.front(0)).unwrap();
    client.write_all(b"GET /b/busy HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    trio.wait_for_output(0, "show table b key /b/busy", "conn_cur=1");
    let response = trio.command(0, "clear table b key /b/busy");
    assert!(response.contains("Entry currently in use, cannot remove"), "{response}");
    assert!(trio.command(0, "show table b key /b/busy").contains("conn_cur=1"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn table_commands_name_the_nodes_that_miss_them_and_may_be_serving() {
    let mut trio = Trio::start_with(|_| COUNT_LIMIT_RULES.to_owned());
    let last = layout::last();
    for line in ["clear table b", "operator; clear table b data.gpc0 gt 0"] {
        assert_eq!(trio.command(last, "set table b key /b/banned data.gpc0 30"), "\n");
        assert_eq!(trio.command(0, line).trim(), "", "{line}");
        let is_cleared = |index| !trio.command(index, "show table b").contains("key=");
        wait::until("an empty table on all nodes", || members().all(is_cleared));
    }

    // Without a quorum, a node cannot tell a dead peer from one that serves behind a partition.
    let clear = |trio: &Trio| socket_command(&trio.socket(0), "clear table b").unwrap();
    trio.kill(2);
    wait::for_value("\n", || clear(&trio));
    trio.kill(1);
    wait::until("an error that names the node", || clear(&trio).contains(&format!("{} (", Trio::name(1))));
    let write = || socket_command(&trio.socket(0), "set table b key /b/late data.gpc0 30").unwrap();
    wait::until("an unconfirmed write", || write().contains("not confirmed by"));
}

#[test]
fn ban_outlives_a_rolling_restart() {
    let mut trio = Trio::start_with(|_| COUNT_LIMIT_RULES.to_owned());
    assert_eq!(trio.command(0, "set table b key /b/banned data.gpc0 30"), "\n");
    let wait_for_ban = |trio: &Trio| {
        for index in members() {
            trio.wait_for_output(index, "show table b key /b/banned", " gpc0=30 ");
        }
    };
    wait_for_ban(&trio);
    for index in members() {
        trio.kill(index);
        trio.start_node(index);
        trio.wait_until_ready(index);
    }
    wait_for_ban(&trio);
    assert_eq!(http_request(trio.front(0), "GET /b/banned", &[], "").unwrap().status, 429);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn bans_just_before_a_stop_reach_the_other_nodes() {
    const BANS: usize = 20;
    let mut trio = Trio::start_with(|_| COUNT_LIMIT_RULES.to_owned());
    for signal in [Signal::SIGTERM, Signal::SIGUSR1] {
        // The rules track a path in lower case.
        let name = signal.as_str().to_lowercase();
        // A node that stops waits only for the peers from which it has received a message.
        for index in members() {
            let key = format!("/b/{name}-from-{index}");
            assert_eq!(trio.command(index, &format!("set table b key {key}")), "\n");
            for receiver in members() {
                trio.wait_for_output(receiver, "show table b", &format!("key={key} "));
            }
        }

        // A leader takes long enough to step down for the next regular batch to be sent.
        let stopped =
            members().find(|index| !trio.command(*index, "show cluster").contains(", leader, ")).unwrap();
        for ban in 0..BANS {
            assert_eq!(burst(&trio, stopped, &format!("/b/{name}/{ban}"), 1), 1);
        }
        trio.signal(stopped, signal);
        trio.reap(stopped);

        for index in members().filter(|index| *index != stopped) {
            let bans = || {
                trio.command(index, "show table b data.gpc0 eq 1").matches(&format!("key=/b/{name}/")).count()
            };
            wait::for_value(BANS, bans);
        }
        trio.start_node(stopped);
        trio.settle();
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restarted_node_keeps_clients_waiting_for_the_bans() {
    /// A node on a very busy machine may stop waiting for its peers after this time.
    const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
    let mut trio = Trio::start_with(|_| COUNT_LIMIT_RULES.to_owned());
    assert_eq!(trio.command(0, "set table b key /b/banned data.gpc0 30"), "\n");
    trio.wait_for_output(1, "show table b key /b/banned", " gpc0=30 ");
    let status = |trio: &Trio| http_request(trio.front(0), "GET /b/banned", &[], "").unwrap().status;

    trio.kill(0);
    let began = Instant::now();
    trio.start_node(0);
    assert!(status(&trio) == 429 || began.elapsed() >= CATCH_UP_TIMEOUT, "the node served a banned client");

    // The wait also ends if no peer is left.
    for index in members() {
        trio.kill(index);
    }
    trio.start_node(0);
    assert_eq!(status(&trio), 200);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn restarted_node_confirms_a_write_only_once_it_replicates() {
    /// A node on a very busy machine may stop waiting for its peers after this time.
    const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
    let mut trio = Trio::start_with(|_| COUNT_LIMIT_RULES.to_owned());
    assert_eq!(trio.command(1, "set table b key /b/before data.gpt0 1"), "\n");

    trio.kill(0);
    let began = Instant::now();
    trio.start_node(0);
    let shown = trio.command(0, "set table b key /b/after data.gpt0 1; show table b");
    assert!(shown.contains("key=/b/before ") || began.elapsed() >= CATCH_UP_TIMEOUT, "{shown}");
    trio.wait_for_output(1, "show table b key /b/after", " gpt0=1 ");
}
