//! Copies the statistics of a proxy, listener or server to its replacement.
//!
//! After a reload, the new object normally shares the counters of the old one. Where it cannot, as in a new worker
//! process, [`Totals`] carries the values by name, such as `counters.req_tot`. One visitor per type lists the
//! statistics for both reading and writing.

use super::average_times::{MergedWindows, weight_after};
use super::{ProxyCounters, ProxyStats};
use crate::model::server::Server;
use lb_wire::clock;
use lb_wire::thread::{Counter, PerThread, Rate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

/// The name of [`MergedWindows::weight`], in thousandths of a sample.
const WINDOW_WEIGHT: &str = "times.weight";

/// The statistics of a proxy, listener or server by name, without the gauges. Zeros are omitted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Totals(BTreeMap<String, u64>);

/// The storage of one statistic.
#[derive(Clone, Copy)]
enum Statistic<'a> {
    /// One thread's part of a sum.
    Sum(&'a Counter),
    /// One thread's maximum.
    Highest(&'a Counter),
    Rate(&'a Rate),
    Count(&'a AtomicU64),
    Peak(&'a AtomicU32),
    /// A timestamp, or 0 for never. It is copied as an age, because each process has its own clock.
    Time(&'a AtomicU64),
}

type Visitor<'a> = &'a mut dyn FnMut(&str, Statistic<'_>);

impl Totals {
    /// Copies a server's statistics.
    pub fn of_server(server: &Server) -> Self {
        let mut totals = Self::of_server_fields(server);
        totals.accumulate_threads(&server.counters);
        totals
    }

    /// Copies the statistics of a server that are not kept per thread.
    pub(crate) fn of_server_fields(server: &Server) -> Self {
        let mut totals = Self::default();
        visit_server(server, &mut |name, statistic| totals.accumulate(name, statistic));
        totals
    }

    pub(crate) fn of_proxy(stats: &ProxyStats) -> Self {
        let mut totals = Self::default();
        visit_proxy(stats, &mut |name, statistic| totals.accumulate(name, statistic));
        totals.accumulate_threads(&stats.counters);
        totals
    }

    /// Writes the copied values to a server that has carried no traffic yet.
    pub fn restore_server(&self, server: &Server) {
        visit_server(server, &mut |name, statistic| self.restore(name, statistic));
        self.restore_threads(&server.counters);
        if server.dynamic {
            // Whether an added server has ever been down decides whether it is spare capacity.
            server.pool.server_changed(server);
        }
    }

    /// Writes the copied values to a proxy or listener that has carried no traffic yet.
    pub(crate) fn restore_proxy(&self, stats: &ProxyStats) {
        visit_proxy(stats, &mut |name, statistic| self.restore(name, statistic));
        self.restore_threads(&stats.counters);
    }

    fn accumulate_threads(&mut self, threads: &PerThread<ProxyCounters>) {
        if threads.is_unused() {
            return;
        }

        for counters in threads.iter() {
            visit_thread(counters, &mut |name, statistic| self.accumulate(name, statistic));
        }
        let windows = MergedWindows::of(threads);
        let sums = windows.sums.iter().enumerate().map(|(index, sum)| (format!("times.{index}"), *sum));
        for (name, value) in sums.chain([(WINDOW_WEIGHT.to_owned(), windows.weight * 1000.0)]) {
            if value >= 0.5 {
                self.0.insert(name, value.round() as u64);
            }
        }
    }

    fn time_windows(&self) -> MergedWindows {
        let value = |name: &str| self.0.get(name).copied().unwrap_or(0);
        let weight = match value(WINDOW_WEIGHT) {
            // The totals of 0.7 have no weight.
            0 => weight_after(value("counters.sess_tot")),
            thousandths => thousandths as f64 / 1000.0,
        };
        MergedWindows { sums: std::array::from_fn(|index| value(&format!("times.{index}")) as f64), weight }
    }

    /// Writes the totals of all threads to the counters of the first one.
    fn restore_threads(&self, threads: &PerThread<ProxyCounters>) {
        // Only the names of per-thread statistics contain a dot.
        if !self.0.keys().any(|name| name.contains('.')) {
            return;
        }

        let counters = threads.of_thread(0);
        let has = |prefix: &str| self.0.keys().any(|name| name.starts_with(prefix));
        // These counters are allocated on first use, and the visitor skips them until then.
        if has("latency.") {
            counters.latency.get_or_init(Box::default);
        }
        if has("protocols.") {
            counters.protocols.get_or_init(Box::default);
        }
        visit_thread(counters, &mut |name, statistic| self.restore(name, statistic));
        self.time_windows().restore(&counters.times);
    }

    /// Merges the current value of `statistic` into the total called `name`.
    fn accumulate(&mut self, name: &str, statistic: Statistic<'_>) {
        let accumulated = self.0.get(name).copied().unwrap_or(0);
        let value = match statistic {
            Statistic::Sum(counter) => accumulated.wrapping_add(counter.get()),
            Statistic::Highest(counter) => accumulated.max(counter.get()),
            Statistic::Rate(rate) => accumulated.saturating_add(rate.read(clock::millis())),
            Statistic::Count(count) => count.load(Relaxed),
            Statistic::Peak(peak) => peak.load(Relaxed).into(),
            Statistic::Time(time) if time.load(Relaxed) == 0 => 0,
            Statistic::Time(time) => clock::since(time).max(1),
        };
        if value != 0 {
            self.0.insert(name.to_owned(), value);
        }
    }

    fn restore(&self, name: &str, statistic: Statistic<'_>) {
        let Some(&value) = self.0.get(name) else { return };
        match statistic {
            Statistic::Sum(counter) | Statistic::Highest(counter) => counter.set(value),
            Statistic::Rate(rate) => rate.preload(value, clock::millis()),
            Statistic::Count(count) => count.store(value, Relaxed),
            Statistic::Peak(peak) => peak.store(u32::try_from(value).unwrap_or(u32::MAX), Relaxed),
            Statistic::Time(time) => time.store(clock::ago(value), Relaxed),
        }
    }
}

fn visit_proxy(stats: &ProxyStats, visit: Visitor<'_>) {
    visit("smax", Statistic::Peak(&stats.current_max));
    visit("qmax", Statistic::Peak(&stats.queued_max));
    visit("lastsess", Statistic::Time(&stats.last_session));
    visit("lastchg", Statistic::Time(&stats.changed));
    visit("chkdown", Statistic::Count(&stats.downs));
    visit("downtime", Statistic::Count(&stats.downtime));
}

fn visit_server(server: &Server, visit: Visitor<'_>) {
    visit("smax", Statistic::Peak(&server.served_max));
    visit("qmax", Statistic::Peak(&server.queued_max));
    visit("lastsess", Statistic::Time(&server.last_session));
    visit("chkdown", Statistic::Count(&server.downs));
    visit("downtime", Statistic::Count(&server.downtime));
    visit("hanafail", Statistic::Count(&server.observed.reactions));
    for (name, probe) in [("chkfail", &server.check), ("agent_fail", &server.agent)] {
        if let Some(probe) = probe {
            visit(name, Statistic::Count(&probe.failures));
        }
    }
}

fn visit_thread(counters: &ProxyCounters, visit: Visitor<'_>) {
    // Visits each field under the name `owner.field`.
    macro_rules! fields {
        ($kind:ident, $owner:ident: $($field:ident)*) => {
            $(visit(concat!(stringify!($owner), ".", stringify!($field)), Statistic::$kind(&$owner.$field));)*
        };
    }

    fields!(Sum, counters: conn_tot sess_tot req_tot bin bout dreq dresp ereq econ eresp wretr wredis wrew);
    fields!(Sum, counters: eint cli_abrt srv_abrt dcon dses lbtot intercepted h2sess h2req connect reuse);
    fields!(Sum, counters: cache_lookups cache_hits cache_hint_hits comp_in comp_out comp_byp comp_rsp);
    fields!(Rate, counters: conn_rate sess_rate req_rate);
    visit_array("hrsp", &counters.hrsp, Statistic::Sum, visit);
    visit_array("times_max", &counters.times_max, Statistic::Highest, visit);

    if let Some(protocols) = counters.protocols.get() {
        fields!(Sum, protocols: ssl_sess ssl_reused_sess ssl_failed_handshake ssl_ocsp_staple);
        fields!(Sum, protocols: ssl_failed_ocsp_staple h3sess h3req http_upgrades);
        visit_array("protocols.multiplexed_bytes", &protocols.multiplexed_bytes, Statistic::Sum, visit);
        visit_array("protocols.h2_events", &protocols.h2_events, Statistic::Sum, visit);
    }
    if let Some(latency) = counters.latency.get() {
        latency.each_counter(&mut |name, counter| visit(name, Statistic::Sum(counter)));
    }
}

fn visit_array<'a>(
    name: &str,
    counters: &'a [Counter],
    kind: fn(&'a Counter) -> Statistic<'a>,
    visit: Visitor<'_>,
) {
    for (index, counter) in counters.iter().enumerate() {
        visit(&format!("{name}.{index}"), kind(counter));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_proxy_with_traffic_gets_counters_in_the_next_process() {
        let old = ProxyStats::new(4);
        let new = ProxyStats::new(4);
        old.downs.store(2, Relaxed);
        Totals::of_proxy(&old).restore_proxy(&new);
        assert_eq!(new.downs.load(Relaxed), 2);
        assert!(new.counters.is_unused());

        old.counters.of_thread(3).req_tot.add(5);
        Totals::of_proxy(&old).restore_proxy(&new);
        assert_eq!(new.counters.sum(|counters| counters.req_tot.get()), 5);
    }
}
