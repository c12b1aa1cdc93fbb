//! Virtual addresses on interfaces, from outside: three lb and a client in network namespaces, a bridge between them, and
//! what may befall the holder. Needs root, `ip` and `nft`; says so otherwise.
//!
//! `just bench-vip` prints the outages of many rounds, and keepalived's beside them; `just farm`, `moves`, `starve`, `under-load`, `soak`,
//! `flap`, `stranger` and `versions` run one campaign each, for as many seconds as `LB_VIP_SECONDS` says.

mod client;
mod farm;
mod fault;
mod flap;
mod freezer;
mod load;
mod margin;
mod moves;
mod outages;
mod site;
mod soak;
mod spread;
mod starve;
mod stranger;
mod swap;
mod sys;
mod takeover;
mod versions;
mod world;
