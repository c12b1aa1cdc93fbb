//! Black-box tests of VIPs on real interfaces: three lb nodes and a client in bridged network
//! namespaces, with faults injected into the holder. Skipped without root, `ip` and `nft`.
//!
//! `just bench-vip` prints outage times over many rounds, compared with keepalived. `just farm`,
//! `moves`, `rounds`, `starve`, `under-load`, `soak`, `flap`, `stranger` and `versions` each run one long
//! campaign; `LB_VIP_SECONDS` sets its duration.

mod client;
mod cloud;
mod draining;
mod farm;
mod fault;
mod flap;
mod freezer;
mod load;
mod margin;
mod migration;
mod moves;
mod outages;
mod pair;
mod rounds;
mod site;
mod soak;
mod spread;
mod starve;
mod stranger;
mod sys;
mod takeover;
mod uplink;
mod versions;
mod world;
