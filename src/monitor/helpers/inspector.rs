//! The privileged thread that checks a node's scripts and interfaces, and records its removal from the cluster.

use super::keepalived;
use crate::channel::inspection::{Findings, Inspection, MembershipStatus};
use crate::cli::Options;
use crate::load::HostWorld;
use crate::load::cluster::{Discovered, Membership, Program, enrollment};
use lb_vip::kernel::{InterfaceAddress, static_addresses};
use lb_wire::channel::Channel;
use lb_wire::process::{Severity, report};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

const INSPECTION_INTERVAL: Duration = Duration::from_secs(2);
const MAX_REPORTED_SCRIPTS: usize = 16;

/// The VIPs on interfaces, by group. A reload replaces those of the first group.
pub(super) type InspectedVips = Arc<Mutex<Vec<Vec<InterfaceAddress>>>>;

pub(super) struct Inspector {
    channel: Channel<Findings, MembershipStatus>,
    programs: Vec<Program>,
    data_dir: String,
    pub(super) vips: InspectedVips,
}

impl Inspector {
    /// Creates the worker's end of the channel, and the inspector.
    pub(super) fn new(membership: &Membership) -> io::Result<(Inspection, Self)> {
        let (worker_end, channel) = Inspection::nonblocking_pair()?;
        let vips = Arc::new(Mutex::new(membership.interface_vips()));
        Ok((
            worker_end,
            Self { channel, programs: membership.programs(), data_dir: membership.data_dir(), vips },
        ))
    }

    /// Spawns the thread, which exits when the worker closes the channel.
    pub(super) fn start(self) -> io::Result<()> {
        std::thread::Builder::new().name("lb-inspect".into()).spawn(move || self.run())?;
        Ok(())
    }

    fn run(&self) {
        let world = HostWorld::new(&Options::default());
        let mut reported = Findings::default();
        loop {
            let vips: Vec<IpAddr> = self.vips.lock().iter().flatten().map(|vip| vip.ip).collect();
            let missing = self.programs.iter().filter_map(Program::problem);
            let findings = Findings {
                missing_scripts: missing.take(MAX_REPORTED_SCRIPTS).collect(),
                misplaced_vip: Discovered::read(&self.data_dir, &world).misplaced_vip(),
                static_vip: static_vip(&vips),
                keepalived_vip: keepalived::contested_vip(&vips),
            };
            if findings != reported {
                // After a failure, the next round sends the findings again.
                let sent = self.channel.send(&findings);
                if sent.is_ok() {
                    reported = findings;
                }
            }

            self.channel.wait(Some(INSPECTION_INTERVAL));
            let Ok(status) = self.channel.try_receive() else { return };
            if let Some(status) = status
                && let Err(error) =
                    enrollment::set_removed(&self.data_dir, status == MembershipStatus::Removed)
            {
                report(
                    Severity::Warning,
                    &format!("cluster: cannot record this node's membership: {error}."),
                );
            }
        }
    }
}

/// Returns one of `vips` that the machine also has as a permanent address.
fn static_vip(vips: &[IpAddr]) -> Option<IpAddr> {
    if vips.is_empty() {
        return None;
    }
    let configured = static_addresses().ok()?;
    vips.iter().copied().find(|vip| configured.contains(vip))
}
