//! Connections whose node stops serving: their clients are reset, or with `option session-failover` continue.

mod bench;
#[path = "../../../campaigns/session_failover/mod.rs"]
mod campaigns;
mod pauses;
pub(super) mod streams;
mod unsent_data;

use crate::vip::fault::Fault;
use bench::{Bench, PLAIN, PROTECTED, REPLICATION_TIME};
use nix::sys::signal::{Signal, kill};
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::thread::sleep;
use streams::{BUSY, Fate, Kind, QUIET};

const RESUMED: &str = "sessions_total{event=\"resumed\"}";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_power_cut_resets_waiting_clients_and_a_second_one_spares_the_protected() {
    let Some(mut bench) = Bench::start(3, true, &[], "") else { return };
    let first = bench.site.holder();
    bench.open(&PLAIN, &[Kind::Waiting]);
    bench.open(&PROTECTED, &QUIET);
    let client = bench.site.world.client();
    bench.site.world.sh(&format!(
        "ip netns exec {client} sh -c 'cd /proc/sys/net/ipv4; echo 0 | tee tcp_timestamps tcp_sack >tcp_window_scaling'"
    ));
    bench.streams.open(&client, PROTECTED[0], "", &QUIET);
    bench.open(&PROTECTED[..1], &BUSY);
    sleep(REPLICATION_TIME);

    let second = bench.cut_power(first);
    bench.site.wait_for_log(second, "had lost bytes or a peer");
    assert!(
        bench.metric(second, "reset_connections_total") >= Some(2)
            && bench.metric(second, RESUMED) >= Some(9)
    );

    bench.restore_power(first);
    bench.cut_power(second);
    let mut fates: Vec<_> = bench.fates().into_iter().map(|(_, fate)| fate).collect();
    assert!(fates.remove(11) <= Fate::Reset, "a chatty session may lose a message with its node");
    let expected = [&[Fate::Reset; 2][..], &[Fate::Survived; 9], &[Fate::Reset; 2]].concat();
    assert_eq!(fates, expected, "{}", bench.site.all_logs());
    bench
        .site
        .wait_until("the end of all but the unprotected server connections", || bench.streams.served() <= 2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_client_in_the_accept_queue_and_one_of_an_unprotected_server_are_reset() {
    let full = "\
        listen full
            bind :84
            maxconn 1
            option session-failover
            server s 10.78.0.4:83\n";
    let Some(mut bench) = Bench::start(3, true, &[], full) else { return };
    let holder = bench.site.holder();
    bench.site.world.sh(&format!(
        "ip netns exec {} nft insert rule inet firewall input iifname eth1 ip saddr 10.77.0.100 drop",
        bench.site.world.host(3)
    ));

    bench.open(&["10.77.0.100:84"], &[Kind::Waiting]);
    bench.site.wait_for_log(holder, "sessions to full/s would not survive this node");
    let mut queued =
        bench.site.world.on_client(|| TcpStream::connect("10.77.0.100:84")).join().unwrap().unwrap();
    sleep(4 * REPLICATION_TIME);

    bench.cut_power(holder);
    queued.set_read_timeout(Some(crate::vip::fixture::TIMEOUT)).unwrap();
    assert_eq!(queued.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    assert_eq!(bench.fates(), [(Kind::Waiting, Fate::Reset)]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn sessions_of_a_pair_survive_a_dead_worker_and_a_holder_that_wakes_up() {
    let Some(mut bench) = Bench::start(2, true, &["-W"], "") else { return };
    let first = bench.site.holder();
    bench.open(&PROTECTED, &QUIET);
    sleep(REPLICATION_TIME);
    kill(bench.site.worker(first), Signal::SIGKILL).unwrap();
    bench.site.reap(first);
    bench.wait_for_metric(1 - first, RESUMED, 6);
    bench.rejoin(first);
    let second = bench.site.holder();
    bench.wait_for_metric(1 - second, "protected_sessions", 0);
    sleep(REPLICATION_TIME);
    Fault::Stop.inject(&mut bench.site, second, 0);
    bench.wait_for_metric(1 - second, "protected_sessions", 6);
    Fault::Stop.heal(&mut bench.site, second);
    bench.site.wait_until_following(second);
    sleep(REPLICATION_TIME);
    bench.assert_all_survive();

    // Without a peer that could resume them, the monitor must not keep them open beyond the worker.
    let last = bench.site.holder();
    bench.open(&PROTECTED, &[Kind::Waiting]);
    bench.site.kill_all(1 - last);
    bench.site.wait_for_status(last, "pair: serving alone");
    sleep(REPLICATION_TIME);
    let sockets = format!("ip netns exec {} ss -Htnp 'sport = 82'", bench.site.world.host(last));
    let monitor = bench.site.node(last).pid();
    bench.site.world.sh(&format!("{sockets} | grep -q pid= && ! {sockets} | grep pid={monitor},"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn sessions_return_to_a_node_that_learns_late_that_they_had_left() {
    let Some(mut bench) = Bench::start(3, true, &[], "") else { return };
    let first = bench.site.holder();
    bench.site.kill_all((first + 1) % 3);
    bench.open(&PROTECTED, &[Kind::Idle; 10]);
    sleep(REPLICATION_TIME);

    // Delays the reply to the only large message, which is the batch of sessions.
    bench.site.world.sh(&format!(
        "ip netns exec {} nft 'table inet late {{ \
         set ports {{ type inet_service; flags dynamic,timeout; timeout 2s; }}; \
         chain out {{ type filter hook output priority 0; oifname eth1 meta length > 2500 add @ports {{ tcp sport }}; }}; \
         chain in {{ type filter hook input priority 0; tcp dport @ports meta length > 60 drop; }}; }}'",
        bench.site.world.host(first)
    ));

    let second = (first + 2) % 3;
    bench.step_down_until(first, "the move", || bench.site.stderr(second).contains("cluster: resumed"));
    bench.step_down_until(second, "the return", || bench.metric(second, "protected_sessions") == Some(0));
    bench.site.wait_for_log(first, "cluster: resumed");
    bench.assert_all_survive();
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn planned_moves_hand_over_transfers_and_the_sessions_of_the_nodes_own_programs() {
    let local = "\
        listen local
            bind 10.77.0.100:84
            option session-failover
            balance roundrobin
            server a 10.77.0.1:83
            server b 10.77.0.2:83
            server c 10.77.0.3:83\n";
    let Some(mut bench) = Bench::start(3, true, &["-W"], local) else { return };
    let mut holder = bench.site.holder();
    for host in 0..3 {
        let world = &bench.site.world;
        // Recent kernels would buffer tens of megabytes per session, which a busy machine moves too slowly.
        world.sh(&format!(
            "ip netns exec {} sh -c 'cd /proc/sys/net/ipv4; echo 4096 131072 262144 | tee tcp_rmem >tcp_wmem'",
            world.host(host)
        ));
        bench.streams.serve_in(&world.host(host));
        if host == holder {
            continue;
        }
        for namespace in &[world.host(host), world.container(host)] {
            bench.streams.open(namespace, PROTECTED[0], "", &[Kind::Chatty]);
        }
    }

    bench.open(&["10.77.0.100:84"], &[Kind::Chatty; 3]);
    bench.open(&PROTECTED[..1], &BUSY);
    bench.open(&PROTECTED[1..], &QUIET);

    for _ in 0..2 {
        let next = bench.site.step_down(holder);
        // The reply to a SYN from the VIP must not be relayed to the previous holder.
        bench.open(&PROTECTED[..1], &[Kind::Idle]);
        bench.wait_for_metric(holder, "protected_sessions", 0);
        holder = next;
    }

    bench.site.signal(holder, Signal::SIGTERM);
    bench.site.reap(holder);
    bench.assert_all_survive();

    // The last holder has no successor that could reset its connections.
    bench.open(&[PLAIN[0], PROTECTED[0]], &[Kind::Waiting]);
    let last = bench.site.holder();
    bench.site.signal_all(3 - holder - last, Signal::SIGKILL);
    bench.site.signal(last, Signal::SIGTERM);
    bench.site.reap(last);
    assert_eq!(bench.fates(), [(Kind::Waiting, Fate::Reset); 2], "{}", bench.site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_holder_gives_up_on_a_draining_node_that_has_restarted() {
    // The grace keeps the relay from timing out before the restart.
    let Some(mut bench) = Bench::start_with(3, true, &[], "", " pause-grace 10s\n") else { return };
    let first = bench.site.holder();
    bench.open(&PLAIN, &[Kind::Waiting]);
    let second = bench.site.step_down(first);
    bench.site.wait_for_log(second, "which is draining them");
    sleep(REPLICATION_TIME);

    bench.cut_power(first);
    bench.restore_power(first);
    assert_eq!(bench.fates(), [(Kind::Waiting, Fate::Reset); 2], "{}", bench.site.all_logs());
    bench.site.wait_for_log(second, "which has restarted");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn strict_connection_tracking_prevents_neither_resets_nor_resumption() {
    let Some(mut bench) = Bench::start(3, true, &[], "") else { return };
    let world = &bench.site.world;
    for host in 0..3 {
        let script = "echo 0 >/proc/sys/net/netfilter/nf_conntrack_tcp_loose";
        world.sh(&format!("ip netns exec {} sh -c '{script}'", world.host(host)));
    }
    let first = bench.site.holder();
    bench.open(&PLAIN, &[Kind::Waiting]);
    bench.open(&PROTECTED, &[Kind::Waiting]);
    sleep(REPLICATION_TIME);

    let second = bench.cut_power(first);
    bench.wait_for_metric(second, RESUMED, 2);
    let expected = [[(Kind::Waiting, Fate::Reset); 2], [(Kind::Waiting, Fate::Survived); 2]].concat();
    assert_eq!(bench.fates(), expected, "{}", bench.site.all_logs());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn the_connections_of_a_dead_holder_stop_counting_at_the_takeover() {
    let limited = "\
        listen limited
            bind 10.77.0.100:84
            stick-table type ip size 9 expire 10m store conn_cur cluster
            tcp-request connection track-sc0 src
            tcp-request connection reject if { sc0_conn_cur gt 2 }
            server s 10.77.0.4:83\n";
    let Some(mut bench) = Bench::start(3, true, &[], limited) else { return };
    let first = bench.site.holder();
    bench.open(&["10.77.0.100:84"], &[Kind::Idle; 2]);
    for host in 0..3 {
        bench.site.wait_for_output(host, "show table limited", "conn_cur=2");
    }

    // `open` fails if the next holder rejects a connection.
    bench.cut_power(first);
    bench.open(&["10.77.0.100:84"], &[Kind::Idle; 2]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_session_counts_while_the_next_holder_recovers_it() {
    let limited = "\
        listen limited
            bind 10.77.0.100:84
            option session-failover
            stick-table type ip size 9 expire 10m store conn_cur cluster
            tcp-request connection track-sc0 src
            server s 10.77.0.4:83\n";
    let Some(mut bench) = Bench::start(3, true, &[], limited) else { return };
    let first = bench.site.holder();
    bench.open(&["10.77.0.100:84"], &[Kind::Idle]);
    for host in 0..3 {
        bench.site.wait_for_output(host, "show table limited", "conn_cur=1");
    }
    sleep(REPLICATION_TIME);

    // The server misses the first four probes, which prolongs the recovery.
    bench.site.world.sh(&format!(
        "ip netns exec {} nft 'table inet late {{ \
         chain in {{ type filter hook input priority -10; tcp dport 83 numgen inc mod 1000000 < 4 drop; }}; }}'",
        bench.site.world.host(3)
    ));
    let second = bench.site.step_down(first);
    bench.site.wait_until("the resumed session", || {
        let shown = bench.site.command(second, "show table limited");
        assert!(!shown.contains("conn_cur=0"), "{shown}");
        bench.metric(second, RESUMED) == Some(1)
    });
    bench.site.wait_for_output(second, "show table limited", "conn_cur=1");
    bench.assert_all_survive();
}

#[test]
fn a_resumed_session_obeys_the_new_holder() {
    let sections = "\
        frontend ruled
            bind 10.77.0.100:84 accept-proxy
            log stderr format raw local0
            log-format 'ended %ci %b/%s %U %ts'
            stick-table type ip size 9 store conn_cnt,conn_cur cluster
            tcp-request connection track-sc0 src
            tcp-request connection reject if { sc0_conn_cnt -u 3 99 } || { sc0_conn_cur -u 4 99 }
            tcp-request connection reject if { src -u 1 192.0.2.99 }
            tcp-request session reject if { src -u 2 192.0.2.99 }
            tcp-request inspect-delay 20s
            tcp-request content accept if { req.len ge 4 }
            use_backend %[req.payload(0,4)]
        backend kept
            option session-failover
            server s 10.77.0.4:83 send-proxy
        backend down
            option session-failover
            server s 10.77.0.4:83 check inter 1h on-marked-down shutdown-sessions
        backend late
            option session-failover
            timeout tunnel 12s
            server s 10.77.0.4:83\n";
    let Some(mut bench) = Bench::start(3, true, &[], sections) else { return };
    let first = bench.site.holder();

    let client = bench.site.world.client();
    let banned = bench.site.world.host(3);
    let sessions =
        [(&client, "kept"), (&client, "kept"), (&banned, "kept"), (&client, "down"), (&client, "late")];
    for (number, (namespace, backend)) in sessions.into_iter().enumerate() {
        let prelude = format!("PROXY TCP4 192.0.2.{number} 192.0.2.50 1 2\r\n{backend}\n");
        bench.streams.open(namespace, "10.77.0.100:84", &prelude, &[Kind::Idle]);
    }

    // The client's four sessions are within the last two limits, unless they count twice.
    for ban in ["add acl #1 10.77.0.4", "add acl #2 192.0.2.1", "add acl #3 5:", "add acl #4 5:"] {
        assert_eq!(bench.site.command(first, ban).trim(), "");
    }
    sleep(REPLICATION_TIME);

    let second = bench.cut_power(first);
    bench.site.wait_for_log(second, "configuration does not admit");
    bench.wait_for_metric(second, "sessions_total{event=\"reset\"}", 2);
    for row in ["\nruled,FRONTEND,,,3,", "\nkept,s,0,0,1,"] {
        bench.site.wait_for_output(second, "show stat", row);
    }

    bench.site.command(second, "set server down/s health down");
    bench.site.wait_for_log(second, "ended 192.0.2.3 down/s 10 D");
    bench
        .site
        .wait_until("the timeout", || bench.site.command(second, "show stat").contains("\nlate,s,0,0,0,"));

    let fates: Vec<_> = bench.fates().into_iter().map(|(_, fate)| fate).collect();
    assert_eq!(fates[..3], [Fate::Survived, Fate::Reset, Fate::Reset]);
    bench.site.wait_for_log(second, "ended 192.0.2.0 kept/s 221 --");
    bench.site.wait_for_log(second, "ended 192.0.2.4 late/s 10 cD");
}
