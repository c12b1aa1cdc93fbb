//! The VIP moves when its holder is killed or stopped.

use crate::cluster::site::Site;
use crate::cluster::watch::Watch;
use nix::sys::signal::Signal;
use std::time::Duration;

/// Stops the holder with `signal` and checks that another node takes over and requests fail only in
/// between. Returns the old and new holder.
fn moves_by(site: &mut Site, signal: Signal) -> (usize, usize) {
    let first = site.holder();
    // A soft stop drops SYNs just before it ends, and the client retransmits them after a second.
    let patience = if signal == Signal::SIGUSR1 { 3 } else { 1 };
    let watch = Watch::waiting(site.front, Duration::from_secs(patience));
    watch.wait_for_responses(&Site::name(first));
    let told = site.end(first, signal);
    let second = site.holder_among(|index| index != first);
    watch.wait_for_responses(&Site::name(second));
    watch.stop().assert_one_move(&Site::name(first), &Site::name(second));
    let handed_over = told.contains("let go of the virtual addresses") && told.contains("it hands over.");
    assert_eq!(handed_over, signal != Signal::SIGKILL, "{told}");
    (first, second)
}

#[test]
fn a_killed_holder_is_replaced_and_a_terminated_one_hands_over() {
    let mut site = Site::start();
    let (killed, _) = moves_by(&mut site, Signal::SIGKILL);
    // Restarting the killed node does not move the VIP.
    let watch = Watch::start(site.front);
    site.start_node(killed);
    site.says(killed, " leads, term ");
    let holder = site.holder();
    watch.wait_for_responses(&Site::name(holder));
    watch.stop().assert_all_by(&Site::name(holder));
    assert_ne!(holder, killed);
    moves_by(&mut site, Signal::SIGTERM);
}

#[test]
fn a_worker_of_a_monitor_hands_over_as_well() {
    let mut site = Site::start_with(&["-W"]);
    moves_by(&mut site, Signal::SIGTERM);
}

#[test]
fn a_witness_votes_and_nothing_else() {
    let mut site = Site::start_two_and(1);
    assert_eq!(site.answers(site.own(1)), None);
    let (_, second) = moves_by(&mut site, Signal::SIGKILL);
    assert_ne!(second, 1);
    assert!(!site.end(1, Signal::SIGTERM).contains("this node holds"));
}

#[test]
fn a_soft_stop_hands_over_first() {
    let mut site = Site::start();
    moves_by(&mut site, Signal::SIGUSR1);
}
