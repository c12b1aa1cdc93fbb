//! Adding, removing and replacing nodes in a running cluster.

use crate::cluster::fixture::Nodes;
use crate::cluster::watch::Watch;
use lb_harness::wait;
use nix::sys::signal::Signal;

#[test]
fn nodes_can_be_added_and_removed() {
    let mut site = Nodes::start();
    let holder = site.holder();
    let watch = Watch::start(site.front);
    let new = site.allocate_node();
    site.start_node(new);
    // The members ignore a node that has not been added, so it remains a learner.
    site.wait_for_status(new, "\nnode: lb4, learner, ");
    let add_node = format!("cluster add-node {} {}", Nodes::name(new), site.link(new));
    assert_eq!(site.command(holder, &add_node), "\n");
    site.wait_until_follower(new);
    site.wait_for_status(holder, &format!("\n{} ", Nodes::name(new)));

    let removed = (0..3).find(|index| *index != holder).unwrap();
    assert_eq!(site.command(holder, &format!("cluster remove-node {}", Nodes::name(removed))), "\n");
    for index in (0..=new).filter(|index| *index != removed) {
        wait::until("the removal", || {
            !site.command(index, "show cluster").contains(&format!("\n{} ", Nodes::name(removed)))
        });
    }
    // The members ignore messages from the removed node.
    site.wait_for_status(removed, "\nquorum: no\n");
    site.wait_for_log(removed, "this node was removed from the cluster");
    assert_eq!(watch.stop().holders(), [Nodes::name(holder)]);
    let response = site.command(holder, "cluster remove-node lb9");
    assert!(response.contains("The cluster has no node 'lb9'."), "{response}");

    // Two of the three remaining nodes form a quorum, and the new node can hold the VIP.
    let third = (0..3).find(|index| *index != holder && *index != removed).unwrap();
    site.stop_node(third, Signal::SIGKILL);
    assert_eq!(site.holder(), holder);
    assert_eq!(site.step_down(holder), new);
}

#[test]
fn holder_hands_over_before_it_is_removed() {
    let mut site = Nodes::start();
    let first = site.holder();
    let remove = |index: usize| format!("cluster remove-node {}", Nodes::name(index));
    let others = [(first + 1) % 3, (first + 2) % 3];
    let set_maintenance = |mode: &str| {
        for other in others {
            let command = format!("cluster maintenance {mode} {}", Nodes::name(other));
            assert_eq!(site.command(first, &command), "\n");
        }
    };
    set_maintenance("on");
    let response = site.command(first, &remove(first));
    assert!(response.contains("No other node can take over"), "{response}");
    set_maintenance("off");

    // The holder removes itself.
    assert_eq!(site.command(first, &remove(first)), "\n");
    site.wait_for_log(first, "this node was removed from the cluster");
    site.stop_node(first, Signal::SIGKILL);

    // The follower removes the next holder.
    let second = site.holder_among(|index| index != first);
    let third = 3 - first - second;
    site.wait_for_status(third, &format!("\nholder: {}\n", Nodes::name(second)));
    assert_eq!(site.command(third, &remove(second)), "\n");
    site.wait_for_log(second, "this node was removed from the cluster");
    site.holder_among(|index| index == third);

    // A new node with the name of a removed one is in service.
    std::fs::remove_dir_all(site.data_dir(first)).unwrap();
    site.stop_node(second, Signal::SIGKILL);
    site.start_node(first);
    let add_node = format!("cluster add-node {} {}", Nodes::name(first), site.link(first));
    wait::until("the addition", || site.command(third, &add_node) == "\n");
    let status = site.command(third, "show cluster");
    assert!(!status.contains("\nmaintenance: "), "{status}");
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn wiped_node_can_be_added_again() {
    let mut site = Nodes::start();
    let holder = site.holder();
    let lost = (0..3).find(|index| *index != holder).unwrap();
    site.stop_node(lost, Signal::SIGKILL);
    std::fs::remove_dir_all(site.data_dir(lost)).unwrap();
    site.start_node(lost);
    site.wait_for_log(lost, "already belongs to a cluster; waiting for 'cluster add-node' to add this node.");
    let add_node = format!("cluster add-node {} {}", Nodes::name(lost), site.link(lost));
    assert_eq!(site.command(site.holder(), &add_node), "\n");
    site.wait_until_follower(lost);

    // Check that the re-added node can vote. Stop the third node, so that the VIP holder needs the re-added
    // node for a quorum.
    let holder = site.holder();
    let third = (0..3).find(|index| *index != holder && *index != lost).unwrap();
    site.stop_node(third, Signal::SIGKILL);
    assert_eq!(site.step_down(holder), lost);
}

#[test]
fn node_lines_change_without_a_new_worker() {
    let mut site = Nodes::new();
    site.append_config(" bootstrap auto\n");
    site.args = vec!["-W"];
    site.start_all();
    let workers = [0, 1, 2].map(|index| site.worker(index));

    // The members admit the new node only if they have adopted its `node` line.
    let new = site.allocate_node();
    for index in 0..new {
        std::fs::write(site.node(index).dir().join("haproxy.cfg"), site.config(index)).unwrap();
        site.reload(index);
    }
    site.start_node(new);
    site.wait_until_follower(new);
    assert_eq!([0, 1, 2].map(|index| site.worker(index)), workers);
}
