//! Lists the privileged inspector's findings in the status, and reports to it whether this node is a member.

use crate::channel::inspection::{Findings, Inspection, MembershipStatus};
use lb_cluster::Events;
use lb_cluster::status::Observer;
use std::io;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MISSING_SCRIPT: &str = "missing-script";
const ADDRESS_CONFLICT: &str = "address-conflict";
const MISPLACED_VIP: &str = "misplaced-vip";

/// Spawns the thread, which runs until the process exits.
pub(super) fn start(channel: Inspection, observer: Observer, events: Events) -> io::Result<()> {
    let builder = std::thread::Builder::new().name("lb-standing".into());
    builder.spawn(move || run(&channel, &observer, &events))?;
    Ok(())
}

fn run(channel: &Inspection, observer: &Observer, events: &Events) {
    let mut listed = Findings::default();
    let mut sent = None;
    loop {
        channel.wait(Some(POLL_INTERVAL));
        let Ok(findings) = channel.try_receive() else { return };
        if let Some(findings) = findings {
            update(events, &listed, &findings);
            listed = findings;
        }

        let report = observer.report();
        let status = if report.removed {
            MembershipStatus::Removed
        } else if report.quorum {
            MembershipStatus::Member
        } else {
            // Without a quorum, the node may have been removed without being notified.
            continue;
        };
        if sent == Some(status) {
            continue;
        }
        // After a failure, the next round sends the status again.
        if channel.send(&status).is_ok() {
            sent = Some(status);
        }
    }
}

/// Raises the problems in `now`, and resolves those that have disappeared.
fn update(events: &Events, before: &Findings, now: &Findings) {
    for text in before.missing_scripts.iter().filter(|text| !now.missing_scripts.contains(text)) {
        events.resolve(MISSING_SCRIPT, text);
    }
    for text in &now.missing_scripts {
        events.raise(MISSING_SCRIPT, text, text.clone());
    }

    if let Some(ip) = now.keepalived_vip {
        let text = format!(
            "keepalived runs on this machine with VIP {ip}, and will answer for it once lb stops; run \
             'systemctl mask --now keepalived'."
        );
        events.raise(ADDRESS_CONFLICT, "keepalived", text);
    } else {
        events.resolve(ADDRESS_CONFLICT, "keepalived");
    }

    // The address that keepalived adds is static too.
    if let Some(ip) = now.static_vip
        && now.keepalived_vip.is_none()
    {
        let text = format!(
            "VIP {ip} is also a static address of this machine, which will answer for it once lb stops; remove \
             it from the network configuration."
        );
        events.raise(ADDRESS_CONFLICT, "static", text);
    } else {
        events.resolve(ADDRESS_CONFLICT, "static");
    }

    match &now.misplaced_vip {
        Some(text) => events.raise(MISPLACED_VIP, "", text.clone()),
        None => {
            events.resolve(MISPLACED_VIP, "");
        }
    }
}
