//! Installs and repairs the tables of a planned move: the relay on the new holder, and the diversion on the old one.
//!
//! The *relay* forwards the packets of the old holder's open connections to it. The *diversion* sends new connections
//! from programs on the old holder to the new one, although the old holder still has the addresses while it drains.

use super::interface::Interface;
use super::{GuardKind, Kernel, Linux};
use crate::kernel::address::{self, Link};
use crate::kernel::connections::connections;
use crate::kernel::relay::{MAX_RELAYED_CONNECTIONS, RelayInterface};
use crate::kernel::sysctl;
use lb_wire::process::{self, Severity};
use std::io;
use std::net::IpAddr;

impl Linux {
    /// Installs the relay unless it exists. The first attempt includes the rules for clients on this machine. Those
    /// need more kernel modules, so a second attempt omits them.
    pub(super) fn install_relay(&mut self) -> io::Result<()> {
        if self.relay.is_installed() {
            return Ok(());
        }
        let interfaces = self.relay_interfaces();
        let Err(error) = self.filter.execute(&self.relay.install(&interfaces, true)) else {
            // The relay passes the previous holder's packets through the loopback interface. Their source is a VIP,
            // which is a local address here, so the kernel would drop them by default.
            if let Err(error) = sysctl::set("lo", sysctl::ACCEPT_LOCAL, 1) {
                tracing::warn!("cluster: cannot set accept_local on lo: {error}");
            }
            return Ok(());
        };

        if let Err(error) = self.filter.execute(&self.relay.install(&interfaces, false)) {
            // Forget the tables, so that the next call tries again. The kernel has none to delete.
            self.relay.uninstall();
            return Err(error);
        }
        let text = format!(
            "cluster: cannot relay the connections of programs on this node, which needs the kernel modules \
             nft_fib_netdev, nft_dup_ipv4 and nft_dup_ipv6: {error}"
        );
        process::report(Severity::Warning, &text);
        Ok(())
    }

    /// Starts the diversion unless it is active.
    pub(super) fn start_diversion(&mut self) {
        if self.kind == GuardKind::Kernel && !self.placement.is_diverted() && self.install_diversion() {
            self.placement.set_diverted(true);
        }
    }

    pub(super) fn end_diversion_now(&mut self) {
        self.placement.set_diverted(false);
        if self.diversion.is_installed() {
            self.uninstall_diversion();
        }
    }

    fn uninstall_diversion(&mut self) {
        // A table that remains has no effect without the diversion's routes.
        let _ = self.filter.execute(&self.diversion.uninstall());
    }

    /// Ends the diversion over two calls, after this node has reacquired the VIPs. The first call requests the normal
    /// local routes. The second deletes the table, whose packet marks are needed until those routes exist.
    pub(super) fn end_diversion_in_steps(&mut self) {
        if self.placement.is_diverted() {
            self.placement.set_diverted(false);
        } else {
            self.end_diversion_now();
        }
    }

    /// Reinstalls the tables that are in use, after another program has changed them. Deletes the unused ones, which
    /// `nft -f` may have restored from a saved ruleset.
    pub(crate) fn repair_handover_tables(&mut self) {
        if self.kind == GuardKind::Weak {
            return;
        }
        // Setting the current value again installs or deletes the table that suppresses resets.
        self.set_sparing(self.is_sparing);

        if self.relay.is_installed() {
            self.reinstall_relay();
        } else {
            // The next repair tries again.
            let _ = self.filter.execute(&self.relay.uninstall());
        }
        if self.diversion.is_installed() {
            self.install_diversion();
        } else {
            self.uninstall_diversion();
        }
    }

    /// Installs or replaces the diversion's table. Ends the diversion and returns false if that fails.
    pub(super) fn install_diversion(&mut self) -> bool {
        let interfaces = self.relay_interfaces();
        let result = self.filter.execute(&self.diversion.install(&interfaces)).and_then(|()| {
            let vips: Vec<_> = self.vips.iter().copied().collect();
            let open = connections(&vips, MAX_RELAYED_CONNECTIONS)?;
            self.filter.execute(&self.diversion.keep(open, &self.vips))
        });
        let Err(error) = result else { return true };

        self.end_diversion_now();
        if !self.diversion.has_warned {
            self.diversion.has_warned = true;
            let text = format!(
                "cluster: programs on this node cannot connect to the VIPs while they drain, because an nftables \
                 table cannot be installed: {error}"
            );
            process::report(Severity::Warning, &text);
        }
        false
    }

    pub(super) fn relay_interfaces(&self) -> Vec<RelayInterface> {
        let describe = |Interface { name, link, vips, .. }: &Interface| {
            let Link { index, mac, .. } = (*link)?;
            Some(RelayInterface { interface: name.clone(), index, mac: mac?, vips: vips.clone() })
        };
        self.vip_interfaces().filter_map(describe).collect()
    }

    pub(super) fn reinstall_relay(&mut self) {
        let batches = self.relay.reinstall(&self.relay_interfaces());
        let mut result = self.send_batches(&batches);
        // Until the previous holder has listed its connections, they depend on the entries that relay all but this
        // node's own. Only the kernel had the current set of those, so the handover must start again.
        if result.is_ok()
            && let Some(locations) = self.relay.unlisted_locations()
        {
            result = self.relay(&locations);
        }
        if let Err(error) = result {
            tracing::warn!("cluster: cannot restore the connection relay: {error}");
        }
    }

    /// Makes this node resolve its neighbours from its own addresses. A query from a VIP would attract the VIP's
    /// traffic.
    pub(super) fn prepare_drain(&mut self) {
        let mut sources = Vec::new();
        for Interface { name, vips, .. } in self.vip_interfaces() {
            let ipv4 = self.addresses.iter().find(|vip| vip.interface == *name && vip.ip.is_ipv4());
            if let Some(vip) = ipv4 {
                address::set_arp_announce(vip);
            }

            if !vips.iter().any(IpAddr::is_ipv6) {
                continue;
            }
            let Some(own) = address::own_ipv6(name, vips) else { continue };
            for vip in vips {
                if let IpAddr::V6(vip) = vip {
                    sources.push((*vip, own));
                }
            }
        }

        if let Err(error) = self.filter.execute(&self.guard.prepare_drain(&sources)) {
            tracing::warn!("cluster: IPv6 connections may stall while they drain: {error}");
        }
    }
}
