//! Forwards API queries to other nodes, split into short request-response *steps*.
//!
//! The sender first uploads the query in parts. It then sends empty steps, which poll for the answer and download its
//! parts.
//!
//! Only the first empty step starts the query. A step that was held up by a pause or a cut thus starts nothing much
//! later: either the sender has given up and sends no further step, or the query has expired after `IDLE_TIME`.
//!
//! A node responds to each step quickly, even while it is still working. That tells a slow command from a dead node,
//! and keeps large answers from occupying the cluster thread.

use super::{ANSWER_TIMEOUT, Management, ManagementError, Message, call};
use crate::runtime::{now, since, timeout};
use async_trait::async_trait;
use lb_proxy::change::peers::{Answer, MAX_ANSWER, Node, Peers, QueryError, Responder};
use lb_proxy::change::{ActivePlan, CommitError};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::time::{Duration, Instant};

const PART_SIZE: usize = 64 << 10;
const MAX_QUERY: usize = 5 << 20;
const MAX_OPEN: usize = 256;
const POLL_TIME: Duration = Duration::from_millis(200);
/// Time without a step after which a query is dropped.
const IDLE_TIME: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub(super) struct Step {
    id: u64,
    /// Position in the query's steps. The transport may repeat a request, which must not take effect twice.
    number: u32,
    /// The next part of the query, which is empty once all parts have been sent.
    part: Vec<u8>,
    /// Whether the whole query has been sent.
    is_complete: bool,
}

/// The response to a [`Step`]. Encoded with postcard, so the order of the fields is fixed.
#[derive(Serialize, Deserialize)]
pub(super) struct Progress {
    /// The next part of the answer, which is empty while the node is still working.
    part: Vec<u8>,
    is_last: bool,
}

enum State {
    Receiving(Vec<u8>),
    Working(Answer),
    Sending { answer: Vec<u8>, sent: usize },
}

struct OpenQuery {
    state: State,
    /// The number that the next step must have.
    next_step: u32,
    last_activity: Instant,
}

type Table = HashMap<(String, u64), OpenQuery>;

/// The unfinished queries, by sender and ID.
#[derive(Default)]
pub(super) struct OpenQueries(Mutex<Table>);

impl OpenQueries {
    /// Drops the queries whose sender has left.
    pub(super) fn expire(&self) {
        self.0.lock().retain(|_, query| since(query.last_activity) < IDLE_TIME);
    }

    /// Locks the table, after dropping the expired queries.
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.expire();
        self.0.lock()
    }
}

impl Management {
    fn respond(&self, query: Vec<u8>) -> Result<Answer, ManagementError> {
        let responder = self.responder.get().ok_or(ManagementError::ProxyStarting)?;
        Ok(responder(query))
    }

    pub(super) async fn continue_query(&self, sender: &str, step: Step) -> Result<Progress, ManagementError> {
        let key = (sender.to_owned(), step.id);
        let known = self.queries.lock().remove(&key);
        let mut state = match known {
            Some(query) if query.next_step == step.number => query.state,
            None if step.number == 0 && self.queries.lock().len() < MAX_OPEN => State::Receiving(Vec::new()),
            _ => return Err(ManagementError::QueryInterrupted),
        };

        if let State::Receiving(query) = &mut state {
            query.extend(step.part);
            if query.len() > MAX_QUERY {
                return Err(ManagementError::QueryTooLarge);
            }
            if step.is_complete {
                state = State::Working(self.respond(std::mem::take(query))?);
            }
        }

        if let State::Working(work) = &mut state
            && let Ok(answer) = timeout(POLL_TIME, work).await
        {
            state = State::Sending { answer: answer.map_err(ManagementError::QueryFailed)?, sent: 0 };
        }

        let mut part = Vec::new();
        if let State::Sending { answer, sent } = &mut state {
            part = answer[*sent..answer.len().min(*sent + PART_SIZE)].to_vec();
            *sent += part.len();
            if *sent == answer.len() {
                return Ok(Progress { part, is_last: true });
            }
        }

        let query = OpenQuery { state, next_step: step.number.wrapping_add(1), last_activity: now() };
        self.queries.lock().insert(key, query);
        Ok(Progress { part, is_last: false })
    }
}

/// Returns the steps that upload `query`, followed by the empty ones.
fn steps(id: u64, query: &[u8]) -> impl Iterator<Item = Step> {
    let mut parts = query.chunks(PART_SIZE);
    (0..u32::MAX).map(move |number| {
        let part = parts.next().unwrap_or_default().to_vec();
        Step { id, number, is_complete: part.is_empty(), part }
    })
}

#[async_trait]
impl Peers for Management {
    fn nodes(&self) -> Vec<Node> {
        let report = self.observer.report();
        // If this node is cut off, an unreachable peer may be serving the VIPs on the other side of the partition.
        let is_isolated = !report.quorum && !report.addresses.iter().any(|address| address.holds);
        let me = &self.observer.about.me;
        let seats = self.observer.view().map(|view| view.status.seats).unwrap_or_default();
        let members = || seats.iter().map(|seat| &seat.member).chain(&self.observer.about.listed);
        let is_witness =
            |name: &str| members().find(|member| member.name == name).is_some_and(|member| member.witness);
        let is_vip = |ip| report.addresses.iter().any(|address| address.ip == ip);
        let has_anycast = self.observer.routes().iter().any(|(ip, _)| !is_vip(*ip));
        let holders =
            || report.addresses.iter().map(|address| &address.holder).chain([&report.holder]).flatten();
        let has_clients = |name: &str| {
            has_anycast || holders().any(|holder| holder == name) || self.observer.is_draining(name)
        };

        report
            .nodes
            .iter()
            .map(|node| Node {
                is_local: node.name == me.name,
                is_witness: is_witness(&node.name),
                may_serve: is_isolated || node.reachable != Some(false),
                may_be_paused: self.observer.may_be_paused(&node.name),
                is_serving: !is_witness(&node.name)
                    && (is_isolated || (node.reachable != Some(false) && has_clients(&node.name))),
                name: node.name.clone(),
            })
            .collect()
    }

    async fn query(&self, node: &str, query: Vec<u8>) -> Result<Vec<u8>, QueryError> {
        if node == self.observer.about.me.name {
            let answer = self.respond(query)?;
            return answer.await.map_err(QueryError::Failed);
        }

        let id = getrandom::u64().map_err(|error| QueryError::Failed(error.to_string()))?;
        let mut link = self.link(node)?;
        let mut answer = Vec::new();
        for step in steps(id, &query) {
            let Progress { part, is_last } = call(&mut link, &Message::Query(step), ANSWER_TIMEOUT).await?;
            answer.extend(part);
            if answer.len() > MAX_ANSWER {
                break;
            }
            if is_last {
                return Ok(answer);
            }
        }
        Err(QueryError::Failed("its answer is too large".into()))
    }

    async fn problems(&self) -> Vec<lb_proxy::base::problems::Problem> {
        self.overview().await.into_problems()
    }

    async fn recent_problems(&self) -> Vec<lb_proxy::base::problems::Problem> {
        self.overview_with(&lb_engine::admin::remote::Query::RecentProblems).await.into_problems()
    }

    async fn status(&self) -> serde_json::Value {
        let overview = self.overview().await;
        serde_json::json!(overview)
    }

    async fn set_maintenance(&self, node: &str, is_on: bool) -> Result<(), String> {
        let response = self.observer.set_maintenance(node, is_on)?;
        response.await?;
        Ok(())
    }

    async fn wait_until_received_by(&self, node: &str) {
        self.replicator.replication.wait_until_received_by(node).await;
    }

    async fn record_missed_purge(
        &self,
        active_plan: &ActivePlan,
        nodes: &[String],
    ) -> Result<(), CommitError> {
        self.replicator.record_missed_purge(active_plan, nodes).await
    }

    fn set_responder(&self, responder: Responder) {
        self.responder.get_or_init(|| responder);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn query_starts_only_with_a_step_that_follows_its_upload() {
        let query = vec![1; PART_SIZE + 1];
        let sent: Vec<_> = steps(7, &query).take(3).map(|step| (step.part.len(), step.is_complete)).collect();
        assert_eq!(sent, [(PART_SIZE, false), (1, false), (0, true)]);
    }

    #[test]
    fn uploaded_query_expires_before_a_late_step_can_start_it() {
        let queries = OpenQueries::default();
        let last_activity = now().checked_sub(IDLE_TIME).unwrap();
        let query = OpenQuery { state: State::Receiving(vec![1]), next_step: 1, last_activity };
        queries.lock().insert(("lb1".to_owned(), 7), query);
        assert!(queries.lock().is_empty());
    }
}
