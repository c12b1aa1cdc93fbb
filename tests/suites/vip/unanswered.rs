//! Tests that the VIP leaves a holder whose firewall drops every client, but not one that has banned its only client.

use crate::vip::fixture::{LB, Lan};
use crate::vip::takeover::{sessions, site_with_sessions};

const UNANSWERED: &str = "connections have arrived for 10.77.0.100:80 since";

#[test]
#[ignore = "runs with ./tests/run --all"]
fn holder_hands_over_only_if_its_firewall_drops_the_other_nodes_too() {
    let Some(site) = Lan::start("un", LB) else { return };
    let first = site.holder();
    let nft = format!("ip netns exec {} nft", site.world.host(first));
    let add_rule = |rule: &str| {
        site.world.sh(&format!("{nft} 'insert rule inet firewall input iifname eth0 tcp dport 80 {rule}'"));
    };

    let peer = site.proxies().into_iter().find(|host| *host != first).unwrap();
    add_rule(&format!("ip saddr 10.77.0.{} ct state new counter", peer + 1));
    add_rule("ip saddr 10.77.0.99 drop");
    // The holder judges the result of one test before it requests the next.
    for count in 1..=2 {
        let has_count = format!("{nft} list chain inet firewall input | grep -q 'packets [{count}-9]'");
        site.wait_until(&format!("test {count} of the port by another node"), || {
            assert_eq!(site.responder("10.77.0.100"), None, "{}", site.all_logs());
            site.world.try_sh(&has_count)
        });
    }
    assert!(!site.log(first).contains(UNANSWERED), "{}", site.all_logs());

    // A reload of the firewall also deletes the guard, with its record of the handshakes.
    site.world.sh(&format!("{nft} flush ruleset"));
    site.world.load_firewall(first);
    add_rule("drop");
    let second = site.holder_among(|host| host != first);
    site.wait_for_output(second, "show cluster status", UNANSWERED);
    site.wait_for_output(second, "show cluster status", "cannot connect either");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn network_is_not_blamed_for_the_connections_that_the_firewall_drops() {
    let Some(site) = site_with_sessions("ur") else { return };
    let first = site.holder();
    let _open = sessions(&site, 2);
    site.world.sh(&format!(
        "ip netns exec {} nft 'insert rule inet firewall input iifname eth0 tcp dport {{ 80, 82 }} drop'",
        site.world.host(first)
    ));
    site.holder_among(|host| host != first);
    site.wait_for_log(first, "their clients do not answer this node, which is unhealthy");
    let status = site.command(first, "show cluster status json");
    assert!(status.contains("port-unanswered") && !status.contains("relay-blocked"), "{status}");
}
