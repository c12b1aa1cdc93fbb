//! nftables tables that drop the kernel's resets of unknown connections to the VIPs, at a cost that does not depend on
//! their number. A reset that a socket sends has the ACK flag, and passes.
//!
//! There are two tables with the same rule. `mute` covers a takeover: the VIP agent installs it before another node's
//! sessions can arrive, and the session agent deletes it once it intercepts their packets. `grace` covers the time in
//! which a silent previous holder may only be paused, and could still return to serve its connections.

use super::segment::{ACK, RST};
use crate::kernel::nftables::{
    DROP, ElementChange, Hook, IpFamily, REGISTER, Set, lookup, match_time_within, octets, verdict,
};
use crate::kernel::relay::FAMILIES;
use crate::kernel::relay::encoding::{
    EARLY, delete_inet_table, load_source, match_family, match_flags, match_tcp, replace_inet_table,
};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// Time after which the table has no effect, even if nothing deletes it or a saved ruleset restores it.
const LIFETIME: Duration = Duration::from_secs(10);
/// Lifetime of the table `grace`. It covers the longest `pause-grace`, and the return of the node.
const GRACE_LIFETIME: Duration = Duration::from_secs(20);

fn name(group: &str) -> String {
    format!("lb_{group}_mute")
}

pub(in crate::kernel) fn install(group: &str, vips: &BTreeSet<IpAddr>) -> Vec<u8> {
    build(&name(group), vips, LIFETIME)
}

/// Returns a batch that installs or deletes the table `grace`.
pub(in crate::kernel) fn set_sparing(group: &str, vips: &BTreeSet<IpAddr>, is_on: bool) -> Vec<u8> {
    let name = format!("lb_{group}_grace");
    if is_on { build(&name, vips, GRACE_LIFETIME) } else { delete_inet_table(&name) }
}

fn build(name: &str, vips: &BTreeSet<IpAddr>, lifetime: Duration) -> Vec<u8> {
    replace_inet_table(name, |table, batch| {
        table.output_chain(batch, "resets", Hook::IpOutput, EARLY);
        for family in FAMILIES {
            let name = &format!("vips{}", family.version());
            let key = family.address_type();
            table.set(
                batch,
                Set {
                    name,
                    id: family.version().into(),
                    flags: 0,
                    key,
                    value: None,
                    size: 0,
                    lifetime: None,
                },
            );
            let keys = vips.iter().copied().filter(|ip| IpFamily::of(*ip) == family).map(octets);
            table.elements(batch, ElementChange::Add, name, keys, None);
            table.rule(batch, "resets", |list| {
                match_family(list, family);
                load_source(list, family);
                lookup(list, REGISTER, name, true);
                match_tcp(list);
                match_flags(list, RST, RST | ACK);
                match_time_within(list, lifetime);
                verdict(list, DROP);
            });
        }
    })
}

pub(super) fn uninstall(group: &str) -> Vec<u8> {
    delete_inet_table(&name(group))
}
