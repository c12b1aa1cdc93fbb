//! Tests of planned moves on networks that lose or filter packets.

use crate::vip::fixture::{Lan, OBSERVATION_TIME};
use crate::vip::takeover::{responds, sessions, site_with_sessions};
use std::io::{ErrorKind, Read};
use std::thread::sleep;

/// Adds a rule for the frames that the switches forward.
fn filter(site: &Lan, rule: &str) {
    site.world.sh(&format!(
        "ip netns exec {} nft 'add table bridge moves
         add chain bridge moves forward {{ type filter hook forward priority 0; }}
         add rule bridge moves forward {rule}'",
        site.world.net()
    ));
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn packet_loss_between_the_nodes_resets_no_connection() {
    let Some(site) = site_with_sessions("mp") else { return };
    for host in 0..site.world.hosts {
        site.wait_until_following(host);
    }
    filter(&site, "iifname \"q*\" numgen random mod 100 < 20 drop");
    let mut kept = Vec::new();
    for _ in 0..5 {
        let holder = site.holder();
        kept.extend(sessions(&site, 40));
        site.step_down(holder);
        sleep(3 * OBSERVATION_TIME);
        assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
    }
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn connections_are_reset_if_a_source_filter_drops_relayed_packets() {
    let Some(site) = site_with_sessions("mf") else { return };
    filter(&site, "iifname \"p*\" ip saddr 10.77.0.99 drop");
    filter(&site, "iifname \"p*\" ip6 saddr fd77::99 drop");
    let first = site.holder();
    let waiting = sessions(&site, 2);
    site.step_down(first);
    // These clients send nothing, so only the previous holder can end their wait.
    for mut stream in waiting {
        let result = stream.read(&mut [0]).map_err(|error| error.kind());
        assert_eq!(result, Err(ErrorKind::ConnectionReset), "{}", site.all_logs());
    }
    site.wait_for_log(first, "relayed packets do not reach this node");
    sessions(&site, 2);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn only_the_connections_that_the_relay_misses_are_reset() {
    let Some(site) = site_with_sessions("mo") else { return };
    filter(&site, "iifname \"p*\" ip6 saddr fd77::99 drop");
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    site.step_down(first);
    site.wait_for_log(first, "reset 1 draining connections");
    assert_eq!(kept.iter_mut().map(responds).collect::<Vec<_>>(), [true, false]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn commands_report_a_single_connection_that_a_source_filter_breaks() {
    let Some(site) = site_with_sessions("mr") else { return };
    for host in 0..site.world.hosts {
        site.wait_until_following(host);
    }
    filter(&site, "iifname \"p*\" ip saddr 10.77.0.99 drop");
    let first = site.holder();
    let _open = sessions(&site, 1);
    let (code, text) = site.operate(first, "step-down");
    assert!(code == Some(3) && text.contains("has reset 1 draining connections"), "{code:?}: {text}");

    // The result also reaches a command on another node. Maintenance succeeds, because the client may have left.
    let second = site.holder_among(|host| host != first);
    let _open = sessions(&site, 1);
    let (code, text) = site.operate(first, &format!("maintenance on {}", Lan::name(second)));
    assert!(code == Some(0) && text.contains("has reset 1 draining connections"), "{code:?}: {text}");

    // An earlier move is not reported again.
    let (code, text) = site.operate(first, "maintenance on");
    assert!(code == Some(0) && !text.contains("connections"), "{code:?}: {text}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn step_down_reports_the_clients_that_answer_through_the_relay() {
    let Some(site) = site_with_sessions("ma") else { return };
    for host in 0..site.world.hosts {
        site.wait_until_following(host);
    }
    let first = site.holder();
    let mut kept = sessions(&site, 2);
    let (code, text) = site.operate(first, "step-down");
    assert!(code == Some(0) && text.contains("2 clients still answer"), "{code:?}: {text}");
    assert!(kept.iter_mut().all(responds), "{}", site.all_logs());
}
