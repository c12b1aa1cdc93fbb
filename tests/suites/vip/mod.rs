//! Black-box tests of VIPs on real interfaces: three lb nodes and a client in bridged network
//! namespaces, with faults injected into the holder. Skipped without root, `ip` and `nft`.
//!
//! `just vip` lists the recipes of the long-running tests and measurements. `LB_VIP_SECONDS` or
//! `LB_VIP_ROUNDS` sets their length.

mod acknowledged_changes;
mod address_conflicts;
mod client;
mod cloud;
#[path = "../../campaigns/cpu_starvation/mod.rs"]
mod cpu_starvation;
mod disturbances;
mod draining;
mod failed_scripts;
mod fault;
#[path = "../../campaigns/faults_by_layout/mod.rs"]
mod faults_by_layout;
mod firewall;
mod fixture;
mod generated_histories;
mod group_settings;
mod guard;
mod invited;
#[path = "../../campaigns/compare_keepalived/mod.rs"]
mod keepalived_comparison;
mod lease_metrics;
mod links;
mod load;
mod local_servers;
mod migration;
mod mixed_groups;
mod moves;
mod outages;
mod pair;
mod planned_changes;
mod power_cut;
mod replaced_machines;
mod rolling_upgrades;
mod routes;
mod sessions;
mod shared_file;
#[path = "../../campaigns/vip_soak/mod.rs"]
mod soak;
mod spread;
mod storage;
mod sys;
mod tables;
mod takeover;
mod test_network;
mod unanswered;
mod uplink;
mod world;
