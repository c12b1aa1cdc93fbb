//! Removes the `http-01` responses that interrupted orders have left in a map. A cluster stores them with its other
//! runtime changes, so not even a restart removes them.
//!
//! A daily *sweep* lists the responses. One that two consecutive sweeps find cannot belong to a running order.

use crate::ChallengeType;
use lb_proxy::compile::Plan;
use lb_proxy::model::module::Host;
use std::collections::HashSet;
use std::rc::Rc;
use std::time::Duration;

/// Interval between sweeps. It is far longer than an order, which may be running on another node.
const SWEEP_INTERVAL: Duration = Duration::from_secs(86_400);
/// Length of an account key's thumbprint, a SHA-256 digest in base64url.
const THUMBPRINT_LENGTH: usize = 43;

/// The name of a map, and a token in it.
type Response = (String, String);

pub(crate) async fn sweep(host: Rc<dyn Host>) {
    let mut previous = HashSet::new();
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let leftovers = find_leftovers(&mut previous, &host.plan());
        for (map, token) in leftovers {
            if !host.may_order_certificates() {
                continue;
            }
            // After a failure, the next sweep tries again.
            _ = host.edit_map("acme", map, token, None).await;
        }
    }
}

/// Returns the current responses that are also in `previous`, and stores all current ones there for the next sweep.
fn find_leftovers(previous: &mut HashSet<Response>, plan: &Plan) -> Vec<Response> {
    let earlier = std::mem::replace(previous, responses(plan));
    earlier.intersection(previous).cloned().collect()
}

/// Lists the entries of the `acme` sections' maps whose values look like thumbprints. Only `virt@` maps count, because
/// the entries of a file may be permanent.
fn responses(plan: &Plan) -> HashSet<Response> {
    let mut found = HashSet::new();
    for section in crate::sections(plan).iter() {
        let ChallengeType::Http { map: Some(map) } = &section.challenge_type else { continue };
        let lists =
            plan.references.iter().filter(|list| list.file.as_ref() == Some(map) && map.starts_with("virt@"));
        for list in lists {
            let versions = list.versions();
            let tokens = versions
                .entries()
                .filter(|entry| entry.value.as_deref().is_some_and(|value| value.len() == THUMBPRINT_LENGTH));
            found.extend(tokens.map(|entry| (map.clone(), entry.key.to_string())));
        }
    }
    found
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use lb_proxy::change::ApplyChange;
    use lb_wire::change::{Change, PatternEdit};

    lb_proxy::register!(crate::MODULE);

    #[test]
    fn only_responses_that_outlast_a_sweep_are_leftovers() {
        let config = "\
acme ca
 directory http://127.0.0.1:9/
 map virt@acme
backend b
 mode http
 http-request set-header a %[path,map(virt@acme)]
";
        let plan = lb_proxy::testing::plan(config, None).unwrap();
        let add = |token: &str, value: &str| {
            let edit = PatternEdit::Add { version: None, entries: vec![(token.into(), Some(value.into()))] };
            Change::Patterns { list: "virt@acme".into(), edit }.apply(&plan).unwrap();
        };
        let thumbprint = lb_tls::encode(&[0; 32]);
        let mut previous = HashSet::new();
        add("old", &thumbprint);
        add("foreign", "text");
        assert_eq!(find_leftovers(&mut previous, &plan), []);
        add("new", &thumbprint);
        assert_eq!(find_leftovers(&mut previous, &plan), [("virt@acme".into(), "old".into())]);
    }
}
