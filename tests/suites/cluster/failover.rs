//! The VIP moves when its holder is killed or stopped.

use crate::cluster::fixture::{Nodes, TIMEOUT};
use crate::cluster::watch::{CONNECT_TIMEOUT, Watch};
use crate::servers::sockets::{SS, sockets};
use nix::sys::signal::Signal;

/// Stops the node that holds the VIP with `signal`. Checks that another node takes over, and that requests
/// fail only during the failover. Returns the indices of the old and new VIP holders.
fn assert_failover(site: &mut Nodes, signal: Signal) -> (usize, usize) {
    let first = site.holder();
    // A node drops SYNs at the end of a soft stop, so allow for their retransmission.
    let connect = CONNECT_TIMEOUT * if signal == Signal::SIGUSR1 { 3 } else { 1 };
    let watch = Watch::with_timeouts(site.front, connect, TIMEOUT);
    watch.wait_for_responses(&Nodes::name(first));
    let stderr = site.stop_node(first, signal);
    let second = site.holder_among(|index| index != first);
    watch.wait_for_responses(&Nodes::name(second));
    watch.stop().assert_one_move(&Nodes::name(first), &Nodes::name(second));
    let handed_over = stderr.contains("released the VIPs") && stderr.contains("planned handover.");
    assert_eq!(handed_over, signal != Signal::SIGKILL, "{stderr}");
    (first, second)
}

#[test]
fn vip_fails_over_on_sigkill_and_is_handed_over_on_sigterm() {
    let mut site = Nodes::start();
    let (killed, _) = assert_failover(&mut site, Signal::SIGKILL);
    // Restarting the killed node does not move the VIP.
    let watch = Watch::start(site.front);
    site.start_node(killed);
    site.wait_for_log(killed, " is the leader. ");
    let holder = site.holder();
    watch.wait_for_responses(&Nodes::name(holder));
    watch.stop().assert_all_by(&Nodes::name(holder));
    assert_ne!(holder, killed);
    assert_failover(&mut site, Signal::SIGTERM);
}

#[test]
fn lines_of_an_election_and_a_handover_have_their_terms() {
    let site = Nodes::start();
    let term_of = |holder: usize| {
        site.wait_for_log(holder, "cluster: this node holds ");
        let log = site.log(holder);
        let line = log.lines().rfind(|line| line.contains("cluster: this node holds ")).unwrap();
        let (_, term) = line.split_once(". [election term=").unwrap();
        term.strip_suffix(']').unwrap().parse::<u64>().unwrap()
    };

    let first = site.holder();
    let old_term = term_of(first);
    let second = site.step_down(first);
    let new_term = term_of(second);
    assert!(new_term > old_term, "{}", site.all_logs());

    let released = format!("this node released the VIPs: planned handover. [handover term={old_term}]\n");
    let elected = format!("{} is the leader. [election term={new_term}]\n", Nodes::name(second));
    for line in [released, elected] {
        site.wait_for_log(first, &format!(" : cluster: {line}"));
        site.wait_for_output(first, "show cluster events", &line);
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn handover_works_in_master_worker_mode() {
    let mut site = Nodes::start_with(&["-W"]);
    assert_failover(&mut site, Signal::SIGTERM);
}

#[test]
fn witness_votes_but_never_serves() {
    let mut site = Nodes::start_with_witness(1);
    assert_eq!(site.responder(site.own(1)), None);
    let (_, second) = assert_failover(&mut site, Signal::SIGKILL);
    assert_ne!(second, 1);
    assert!(!site.stop_node(1, Signal::SIGTERM).contains("this node holds"));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_soft_stop_hands_over_first() {
    let mut site = Nodes::start();
    assert_failover(&mut site, Signal::SIGUSR1);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_vip_listens_with_its_configured_backlog() {
    let Some(_) = SS.require() else { return };
    let mut site = Nodes::new();
    site.frontend_lines = " backlog 77\n".into();
    site.start_all();
    site.holder();
    let listed = sockets("-lt", &format!("src {}", site.front));
    assert_eq!(listed.split_whitespace().nth(2), Some("77"), "{listed}");
}
