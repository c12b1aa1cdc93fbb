//! Resets statistics counters (`clear counters`).

use crate::model::plan::Plan;
use crate::model::proxy::{ProxyCounters, ProxyStats};
use crate::model::server::Server;
use lb_wire::thread::PerThread;
use std::sync::Weak;
use std::sync::atomic::{AtomicU32, Ordering};

/// Resets the maxima to the current values. With `all`, also resets every counter to zero.
pub(super) fn clear(plan: &Plan, all: bool) {
    let clear_proxy = |stats: &ProxyStats| {
        clear_max(&stats.current, &stats.current_max);
        clear_max(&stats.queued, &stats.queued_max);
        clear_counters(&stats.counters, all);
    };

    plan.connection_rate.clear_highest();
    plan.session_rate.clear_highest();
    plan.tls_rate.clear_highest();
    for rate in &plan.tls_keys {
        rate.clear_highest();
    }

    for frontend in &plan.frontends {
        clear_proxy(&frontend.stats);
        for listener in frontend.listeners.iter().filter_map(Weak::upgrade) {
            if let Some(stats) = &listener.stats {
                stats.current_max.store(listener.connections.current(), Ordering::Relaxed);
                clear_counters(&stats.counters, all);
            }
        }
    }
    for backend in plan.backends.load().iter() {
        clear_proxy(&backend.stats);
        for server in backend.servers.load().iter() {
            clear_server_counters(server, all);
        }
    }
}

/// Resets all counters of a server to zero.
pub(super) fn clear_server(server: &Server) {
    clear_server_counters(server, true);
}

fn clear_server_counters(server: &Server, all: bool) {
    clear_max(&server.served, &server.served_max);
    clear_max(&server.queued, &server.queued_max);
    clear_counters(&server.counters, all);
    if all {
        clear_checks(server);
    }
}

/// Resets a server's failed-check, down-transition, downtime and `observe` counters.
fn clear_checks(server: &Server) {
    for counter in [&server.downs, &server.downtime, &server.observed.reactions] {
        counter.store(0, Ordering::Relaxed);
    }
    for probe in [&server.check, &server.agent].into_iter().flatten() {
        probe.failures.store(0, Ordering::Relaxed);
    }
    if server.dynamic {
        // Whether an added server has ever been down decides whether it is spare capacity.
        server.pool.server_changed(server);
    }
}

/// Resets a maximum to the current value.
fn clear_max(current: &AtomicU32, max: &AtomicU32) {
    max.store(current.load(Ordering::Relaxed), Ordering::Relaxed);
}

fn clear_counters(per_thread: &PerThread<ProxyCounters>, all: bool) {
    for counters in per_thread.iter() {
        for time in &counters.times_max {
            time.set(0);
        }
        for rate in [&counters.conn_rate, &counters.sess_rate, &counters.req_rate] {
            rate.clear_max();
        }
        if !all {
            continue;
        }

        if let Some(protocols) = counters.protocols.get() {
            protocols.clear();
        }
        counters.times.clear();
        let totals = [
            &counters.conn_tot,
            &counters.sess_tot,
            &counters.req_tot,
            &counters.h2sess,
            &counters.h2req,
            &counters.bin,
            &counters.bout,
            &counters.dreq,
            &counters.dresp,
            &counters.ereq,
            &counters.econ,
            &counters.eresp,
            &counters.wretr,
            &counters.wredis,
            &counters.wrew,
            &counters.eint,
            &counters.cli_abrt,
            &counters.srv_abrt,
            &counters.dcon,
            &counters.dses,
            &counters.lbtot,
            &counters.intercepted,
            &counters.connect,
            &counters.reuse,
            &counters.cache_lookups,
            &counters.cache_hits,
            &counters.cache_hint_hits,
            &counters.comp_in,
            &counters.comp_out,
            &counters.comp_byp,
            &counters.comp_rsp,
        ];
        for counter in totals.into_iter().chain(&counters.hrsp) {
            counter.set(0);
        }
    }
    per_thread.mark_changed();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::http_frontend;

    #[test]
    fn only_clearing_all_resets_the_counters_of_filters() {
        let frontend = http_frontend("");
        let counters = frontend.stats.counters.mine();
        counters.cache_hits.inc();
        counters.comp_rsp.inc();

        for (all, expected) in [(false, 1), (true, 0)] {
            clear_counters(&frontend.stats.counters, all);
            assert_eq!(counters.cache_hits.get(), expected);
            assert_eq!(counters.comp_rsp.get(), expected);
        }
    }
}
