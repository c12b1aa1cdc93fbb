//! Reports the reason for which this node does not serve a VIP.

use super::{Observer, Report};
use crate::control::DriverFlags;
use lb_vip::right::Obstacle;
use std::fmt::Write;

/// Adds the reasons to `report`.
pub(super) fn add_reasons(report: &mut Report, observer: &Observer) {
    // A driver that is late has not published the expiry of its lease yet.
    let fallback = if observer.view.borrow().is_some() { Obstacle::NoQuorum } else { Obstacle::Starting };
    let reason = |holds: bool, flags: &DriverFlags| {
        (!holds).then(|| flags.standing().obstacle.unwrap_or(fallback).describe())
    };

    report.withheld = reason(report.holds, &observer.flags);
    for address in &mut report.addresses {
        let group = observer.groups.iter().find(|group| group.addresses.contains(&address.ip));
        address.withheld = reason(address.holds, group.map_or(&*observer.flags, |group| &*group.flags));
    }
}

/// Returns the lines of `show cluster`.
pub(super) fn status_lines(report: &Report) -> String {
    if !report.is_spread {
        return report.withheld.map(|reason| format!("withheld: {reason}\n")).unwrap_or_default();
    }
    let mut out = String::new();
    for address in &report.addresses {
        if let Some(reason) = address.withheld {
            // Writing to a string cannot fail.
            let _ = writeln!(out, "withheld {}: {reason}", address.ip);
        }
    }
    out
}

impl Report {
    /// Returns the reason for a VIP without a holder, or else that for the first group.
    pub(crate) fn main_reason(&self) -> Option<&'static str> {
        let unheld = self.addresses.iter().find(|address| address.holder.is_none());
        unheld.and_then(|address| address.withheld).or(self.withheld)
    }
}
