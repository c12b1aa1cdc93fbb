//! The requests about traffic that nodes send each other during a push.
//!
//! A new version runs on trial, and is rolled back if more requests fail than in the *baseline*: the requests that each
//! node has sampled between the version's validation and its installation.

use super::POLL_INTERVAL;
use super::endpoint::{send_request, voter_endpoints};
use crate::Files;
use crate::messages::config::{ConfigRequest, ConfigResponse};
use crate::raft::Node;
use crate::register::{Findings, Trial};
use crate::runtime::{since, sleep, timeout};
use crate::trial::traffic::{Baseline, Observations, is_baseline_complete};
use futures_util::future::{join, join_all};
use std::time::{Duration, Instant};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends `request` to the nodes of `trial`, and returns the responses that arrive in time.
async fn poll(
    node: &Node,
    files: &Files,
    me: &str,
    trial: &Trial,
    request: ConfigRequest,
) -> Vec<(String, ConfigResponse)> {
    let mut requests = Vec::new();
    for (name, mut endpoint) in voter_endpoints(node, me) {
        if trial.nodes.contains(&name) {
            let request = request.clone();
            requests.push(async move {
                let response =
                    timeout(RESPONSE_TIMEOUT, send_request(files, me, &mut endpoint, request)).await;
                Some((name, response.ok()?.ok()?))
            });
        }
    }
    join_all(requests).await.into_iter().flatten().collect()
}

/// Waits until the nodes have sampled enough traffic for the baseline of `trial`.
pub(super) async fn await_baseline(
    node: &Node,
    files: &Files,
    me: &str,
    trial: &Trial,
    sampling_start: Instant,
) {
    let mut max_samples = 0;
    loop {
        // First wait for the minimum time, which applies even without samples.
        while !is_baseline_complete(0, since(sampling_start), trial.watch) {
            sleep(POLL_INTERVAL / 4).await;
        }
        for (_, response) in poll(node, files, me, trial, ConfigRequest::Traffic(trial.version.number)).await
        {
            if let ConfigResponse::Traffic(report) = response {
                max_samples = report.samples.max(max_samples);
            }
        }
        if is_baseline_complete(max_samples, since(sampling_start), trial.watch) {
            return;
        }
        sleep(5 * POLL_INTERVAL).await;
    }
}

/// Returns this node's samples for `trial`, supplemented with those of the other nodes, and those nodes' observations.
pub(crate) async fn gather_baseline(
    node: &Node,
    files: &Files,
    me: &str,
    mut trial: Trial,
) -> (Baseline, Vec<Observations>) {
    let number = trial.version.number;
    let mut baseline = files.baseline(number);
    trial.nodes.retain(|name| name != me);
    let download = async |request| {
        let responses = poll(node, files, me, &trial, request).await;
        responses.into_iter().filter_map(|(_, response)| match response {
            ConfigResponse::Piece(bytes) => bytes,
            _ => None,
        })
    };
    let (samples, observations) =
        join(download(ConfigRequest::Baseline(number)), download(ConfigRequest::Observations(number))).await;

    for bytes in samples {
        baseline.supplement(postcard::from_bytes(&bytes).unwrap_or_default());
    }
    (baseline, observations.filter_map(|bytes| serde_json::from_slice(&bytes).ok()).collect())
}

/// Returns the nodes' reports of what has changed in their traffic during `trial`.
pub(super) async fn findings(node: &Node, files: &Files, me: &str, trial: &Trial) -> Findings {
    let mut reports = Vec::new();
    for (name, response) in poll(node, files, me, trial, ConfigRequest::Traffic(trial.version.number)).await {
        if let ConfigResponse::Traffic(report) = response {
            reports.push((Some(name), report));
        }
    }
    crate::trial::traffic::findings(trial, reports)
}
