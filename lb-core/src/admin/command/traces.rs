//! The `flt-otel status` command for OpenTelemetry filters.

use super::{Call, Command, Outcome};
use std::fmt::Write;

pub(super) const STATUS: Command = Command::user(
    &["flt-otel", "status"],
    "flt-otel status",
    "show the OTel filter status",
    |call: &Call<'_>| {
        let mut out = String::new();
        let mut tell = |proxy: &str, filters: &[std::sync::Arc<crate::otel::Filter>]| {
            for filter in filters {
                let _ = writeln!(out, "{proxy}/{}: {}", filter.id, filter.status());
            }
        };
        for frontend in &call.plan.frontends {
            tell(&frontend.name, &frontend.filters);
        }
        for backend in call.plan.backends.load().iter() {
            // The filters of a `listen` section were already printed with its frontend.
            if !call.plan.frontends.iter().any(|frontend| frontend.id == backend.id) {
                tell(&backend.name, &backend.filters);
            }
        }
        Outcome::Dump(out)
    },
);
