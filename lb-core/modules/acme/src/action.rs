//! The changes that orders apply to the running configuration.

use lb_proxy::change::ApplyChange;
use lb_proxy::model::module::scripted::ModuleEvent;
use lb_proxy::model::module::{Host, LocalFuture};
use lb_wire::change::{Change, PatternEdit};
use std::rc::Rc;
use std::time::Duration;

/// Time for which a node that does not confirm the `http-01` responses delays their validation.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A change that an ACME task applies to the running configuration.
pub(crate) enum AcmeAction {
    /// Adds an `http-01` response: map name, token and account key thumbprint.
    AddChallenge(String, String, String),
    /// Waits until every node of the cluster serves the `http-01` responses.
    AwaitChallenges,
    /// Removes an `http-01` response: map name and token.
    RemoveChallenge(String, String),
    /// Installs a certificate: its name and PEM text.
    Certificate(String, String),
    /// Publishes an event to external programs, as text, and to scripts.
    Event(String, ModuleEvent),
}

impl AcmeAction {
    pub(crate) fn apply(self, host: &dyn Host) -> LocalFuture<Result<(), String>> {
        let result = match self {
            // Replicate the challenge response, since the CA may query any node.
            Self::AddChallenge(map, token, thumbprint) => {
                return edit_challenge(host, map, token, Some(thumbprint));
            }
            Self::AwaitChallenges => {
                let wait = host.wait_for_peers(REPLICATION_TIMEOUT);
                return Box::pin(async {
                    wait.await;
                    Ok(())
                });
            }
            Self::RemoveChallenge(map, token) => return edit_challenge(host, map, token, None),
            Self::Certificate(name, pem) => host.replace_certificate(name, pem),
            Self::Event(text, event) => {
                event.publish(&host.plan());
                lb_proxy::base::log::ring::publish_event(&host.plan().rings, &text);
                Ok(())
            }
        };
        Box::pin(std::future::ready(result))
    }
}

/// Callback that applies an ACME task's change, such as a new certificate, to the running configuration.
pub(crate) type ApplyAction = Rc<dyn Fn(AcmeAction) -> LocalFuture<Result<(), String>>>;

/// Adds or removes a challenge response. Without a quorum, the node that serves the VIPs edits its own map.
fn edit_challenge(
    host: &dyn Host,
    map: String,
    key: String,
    value: Option<String>,
) -> LocalFuture<Result<(), String>> {
    let may_edit_locally = host.may_order_certificates() || value.is_none();
    let plan = may_edit_locally.then(|| host.plan());
    let replicated = host.edit_map("acme", map.clone(), key.clone(), value.clone());
    let edit = match value {
        Some(_) => PatternEdit::Add { version: None, entries: vec![(key, value)] },
        None => PatternEdit::Delete { key },
    };
    Box::pin(async move {
        match (replicated.await, plan) {
            (Err(_), Some(plan)) => Change::Patterns { list: map, edit }.apply(&plan),
            (result, _) => result,
        }
    })
}
