//! Reports the certificate chains, CA files and CRLs in use that are incomplete, have expired or are about to.

use lb_proxy::base::problems::{Problem, State, codes};
use lb_proxy::compile::Plan;
use lb_proxy::model::module::{Metric, Reading};
use lb_tls::FormerChains;
use lb_tls::audit::{Defect, Flaw};
use lb_wire::clock::unix_seconds;

/// Limit on the series of [`expiry_metric`], because a site can have many thousands of certificates.
const MAX_EXPIRY_SERIES: usize = 100;

/// Returns the expiry times of the certificates in use that expire first.
pub(super) fn expiry_metric(plan: &Plan) -> Metric {
    let sample = |(file, end): (String, i64)| (vec![("file", file)], Reading::Number(end as f64));
    Metric {
        name: "lb_certificate_expiry_timestamp_seconds",
        doc: "The Unix time at which a certificate in use expires",
        counter: false,
        samples: plan.store.expiries(MAX_EXPIRY_SERIES).into_iter().map(sample).collect(),
    }
}

pub(super) fn find(plan: &Plan, former: &mut FormerChains) -> Vec<Problem> {
    let defects = plan.store.defects(former, unix_seconds());
    let mut all: Vec<Problem> = defects.iter().map(|(file, defect)| describe(file, defect)).collect();
    all.sort_by_key(|problem| problem.since);

    for name in plan.store.updates.failing() {
        let text = format!("The OCSP response of {name} cannot be updated; the log has the error.");
        all.push(Problem::warning(codes::SOURCE_FAILING, name, text));
    }
    all
}

fn describe(file: &str, defect: &Defect) -> Problem {
    let (code, since) = match defect.flaw {
        Flaw::Expired { end } => (codes::CERTIFICATE_EXPIRY, Some(end)),
        Flaw::Expiring { since, .. } => (codes::CERTIFICATE_EXPIRY, Some(since)),
        Flaw::NotYetValid => (codes::CERTIFICATE_EXPIRY, None),
        Flaw::ExpiredCrl { end } => (codes::CRL_EXPIRY, Some(end)),
        Flaw::ExpiringCrl { since, .. } => (codes::CRL_EXPIRY, Some(since)),
        Flaw::NotYetValidCrl => (codes::CRL_EXPIRY, None),
        Flaw::MissingIssuer | Flaw::MissingCrl => (codes::CHAIN_INCOMPLETE, None),
    };
    Problem {
        severity: if defect.is_fatal { State::Critical } else { State::Warning },
        since: since.and_then(|time| u64::try_from(time).ok()),
        ..Problem::warning(code, file, defect.describe(file))
    }
}
