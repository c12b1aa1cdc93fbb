//! `spread on`: a VIP is held and moved independently of the others.

use crate::vip::site::{A_WHILE, LIMIT, Mover, Site};
use crate::vip::takeover::{answers, session, sessions, site_before_servers};
use crate::vip::world::VIP6;
use lb_harness::eventually;
use nix::sys::signal::Signal;
use std::time::Instant;

/// Setup in which lb2 is preferred for the third VIP and lb1 for the others.
const SPREAD: Mover = Mover::Lb {
    patient: true,
    arguments: &["-W"],
    more: " spread on\n prefer lb1\n virtual-ip 10.77.0.101 interface eth0 prefer lb2\n",
    front: " bind 10.77.0.101:80\nfrontend sessions\n mode tcp\n bind 10.77.0.100:82\n bind fd77::100:82\n \
            bind 10.77.0.101:82\n default_backend inner\nbackend inner\n mode tcp\n server inner 127.0.0.1:83\n",
};

const THIRD: &str = "10.77.0.101";

fn until(site: &Site, holder: usize) {
    let found = || site.ask(THIRD);
    assert!(eventually(LIMIT, || found() == Some(holder)), "{:?}\n{}", found(), site.all_said());
}

#[test]
fn one_address_moves_and_no_connection_to_any_ends() {
    let Some(mut site) = site_before_servers("s", SPREAD) else { return };
    until(&site, 1);
    assert_eq!(site.holder(), 0);
    let mut kept = sessions(&site, 4);
    kept.push(session(&site, &format!("{THIRD}:82")));
    assert_eq!(site.command(1, &format!("cluster step-down {THIRD}")), "\n");
    let begun = Instant::now();
    assert!(eventually(LIMIT, || site.ask(THIRD).is_some_and(|host| host != 1)), "{}", site.all_said());
    while begun.elapsed() < 4 * A_WHILE {
        assert!(kept.iter_mut().all(answers), "{}", site.all_said());
    }
    assert_eq!(site.holder(), 0);
    // The VIP returns to its preferred node, which still has the original connection.
    let is_back = || {
        assert!(kept.iter_mut().all(answers), "{}", site.all_said());
        site.ask(THIRD) == Some(1)
    };
    assert!(eventually(LIMIT, is_back), "{}", site.all_said());
    assert!(kept.iter_mut().all(answers), "{}", site.all_said());

    // When the leader crashes, only connections to its own VIPs are lost.
    let mut third = kept.pop().unwrap();
    site.signal(0, Signal::SIGKILL);
    // Each VIP has its own election.
    let is_elsewhere = |address| site.ask(address).is_some_and(|host| host != 0);
    assert!(eventually(LIMIT, || is_elsewhere("10.77.0.100") && is_elsewhere(VIP6)), "{}", site.all_said());
    assert!(answers(&mut third) && site.ask(THIRD) == Some(1), "{}", site.all_said());
    site.reap(0);
}
