//! Management requests between nodes, which let an operator run the whole cluster from any one of them.
//!
//! They forward API queries (`queries`), collect the overview for `show cluster status`, add nodes (`invitation`) and
//! distribute their public keys (`pinning`).

mod error;
mod invitation;
mod pinning;
mod port_test;
mod queries;
mod renewal;
mod step_down;

pub(crate) use port_test::{PortTest, request_port_test};

use crate::replication::commands::Handle;
use crate::state::{Difference, How, Member};
use crate::status::overview::{Description, Findings, NoAnswer, Overview};
use crate::status::{Observer, config};
use crate::transport::join::Application;
use async_trait::async_trait;
use error::ManagementError;
use futures_util::future::join_all;
use haproxy_cfg_parser::model::Level;
use lb_consensus::events::OpenProblem;
use lb_consensus::raft::{self, Defects, ManagerLink, Node, Rank};
use lb_engine::admin::management;
use lb_engine::admin::remote::{Query, decode, encode};
use lb_engine::extension::{Command, CommandResult};
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::change::peers::{Peers, QueryError, Responder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, UNIX_EPOCH};

/// Time after which a node counts as not answering.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);

/// A management request to another node. Encoded with postcard, so later versions may only append variants.
#[derive(Serialize, Deserialize)]
enum Message {
    /// One step of a forwarded API query.
    Query(queries::Step),
    /// Requests the node's version, health and VIPs, as a `Description`.
    Describe,
    /// Requests the members and their public keys.
    Directory,
    /// Requests admission as a voter. The sender has redeemed a token at the receiver, and is now running.
    Admit,
    /// Requests the node's problems and failing checks, as `Findings`.
    Findings,
    /// Requests the hashes of the node's TLS files.
    TlsFiles,
    /// Requests whether the node can connect to the sender.
    CallBack,
    /// Requests the hash of the configuration as it is written.
    TextHash,
    /// Requests a test of a port that leaves its clients unanswered on the sender.
    TestPort(PortTest),
    /// Requests the reason for which the node does not serve.
    Withheld,
    /// Requests the node's `prefer` order for the group of this VIP, or for the first group.
    Preferred(Option<IpAddr>),
    /// One step of `cluster step-down NODE`, for the group of this VIP or for the first group.
    StepDown(Option<IpAddr>, step_down::Step),
    /// Requests the latest planned move of each group of VIPs.
    LastMoves,
}

pub(crate) struct Management {
    observer: Observer,
    node: Arc<OnceLock<Weak<Node>>>,
    replicator: Handle,
    responder: OnceLock<Responder>,
    queries: queries::OpenQueries,
    /// Keeps an older state of the invitations from being written after a newer one.
    saving: tokio::sync::Mutex<()>,
}

impl Management {
    pub(crate) fn new(observer: Observer, node: Arc<OnceLock<Weak<Node>>>, replicator: Handle) -> Self {
        Self {
            observer,
            node,
            replicator,
            responder: OnceLock::new(),
            queries: Default::default(),
            saving: Default::default(),
        }
    }

    fn node(&self) -> Result<Arc<Node>, ManagementError> {
        self.node.get().and_then(Weak::upgrade).ok_or(ManagementError::NotRunning)
    }

    fn link(&self, name: &str) -> Result<ManagerLink, QueryError> {
        let node = self.node()?;
        let seats = node.status().seats;
        let member = if seats.is_empty() {
            // The cluster has not formed yet.
            self.observer.about.listed.iter().rfind(|member| member.name == name)
        } else {
            seats.iter().map(|seat| &seat.member).rfind(|member| member.name == name)
        };
        let Some(member) = member else { return Err(QueryError::Failed("it is not a member".into())) };
        Ok(node.manager_link(member.clone()))
    }

    pub(crate) fn commands(self: &Arc<Self>) -> [Command; 4] {
        [
            self.command(
                &["cluster", "invite"],
                "cluster invite <name> [witness] [from <ip>] [valid <seconds>] [cancel]",
                "create the token with which a node joins, or cancel it",
                Level::Admin,
                |this, args| async move { this.invite(&args).await.map_err(String::from) },
            ),
            self.command(
                &["show", "cluster", "config"],
                "show cluster config [json]",
                "show the sections and files that differ between nodes",
                Level::User,
                |this, args| async move {
                    let tls_files = this.tls_differences().await;
                    config::show(&this.observer, &args, tls_files).await.map_err(String::from)
                },
            ),
            self.command(
                &["show", "cluster", "invitations"],
                "show cluster invitations",
                "list this node's open invitations",
                Level::Operator,
                |this, _| async move { this.invitations().map_err(String::from) },
            ),
            self.command(
                &["show", "cluster", "status"],
                "show cluster status [json]",
                "query all nodes, and list the cluster's problems",
                Level::User,
                |this, args| async move {
                    match &args[..] {
                        [] => Ok(this.overview().await.to_string()),
                        [word] if word == "json" => {
                            Ok(format!("{}\n", serde_json::json!(this.overview().await)))
                        }
                        _ => Err("Only the argument 'json' is accepted.".into()),
                    }
                },
            ),
        ]
    }

    fn command<F: Future<Output = CommandResult> + Send + 'static>(
        self: &Arc<Self>,
        words: &'static [&'static str],
        usage: &'static str,
        doc: &'static str,
        level: Level,
        run: fn(Arc<Self>, Vec<String>) -> F,
    ) -> Command {
        let this = Arc::clone(self);
        Command {
            words,
            usage,
            doc,
            level,
            writes: !words.contains(&"show"),
            run: Box::new(move |args| {
                let result = management::run(run(Arc::clone(&this), args));
                Box::pin(async { result.await? })
            }),
        }
    }

    fn describe(&self) -> Description {
        let report = self.observer.report();
        Description {
            version: env!("CARGO_PKG_VERSION").into(),
            config_version: self.observer.files.version(),
            is_healthy: self.node().is_ok_and(|node| node.eligibility().own_rank() == Rank::Healthy),
            has_quorum: report.quorum,
            certificate_days: report.certificate_days,
            holds: report
                .addresses
                .iter()
                .filter(|address| address.holds)
                .map(|address| address.ip)
                .collect(),
        }
    }

    fn findings(&self) -> Findings {
        let name = &self.observer.about.me.name;
        let open_problems = self.observer.events.open_problems();
        let problems = open_problems.iter().map(|problem| status_problem(problem, name)).collect();
        let defects = self.node().map(|node| node.eligibility().own_report().defects);
        Findings {
            problems,
            defects: defects.unwrap_or_default(),
            is_provisional: self.observer.flags.standing().is_provisional,
            other_files: Vec::new(),
            has_same_text: false,
            traffic: None,
            withheld: None,
            last_moves: Some(self.observer.last_moves()),
        }
    }

    fn withheld(&self) -> Option<String> {
        self.observer.report().main_reason().map(str::to_owned)
    }

    /// Returns the problems of a node's proxy, or `None` if it is starting.
    async fn traffic_problems(&self, node: &str, query: &Query) -> Option<Vec<Problem>> {
        let answer = self.query(node, encode(query).ok()?).await.ok()?;
        serde_json::from_str(&decode::<String>(&answer).ok()?).ok()
    }

    /// Returns the TLS files that have other contents on the nodes that respond.
    async fn tls_differences(&self) -> Vec<Difference> {
        let own_files = self.observer.files.tls_files();
        let report = self.observer.report();
        let mut queries = Vec::new();
        for node in &report.nodes {
            if node.name != report.node && node.reachable != Some(false) {
                queries.push(self.tls_differences_of(&node.name, &own_files));
            }
        }
        join_all(queries).await.concat()
    }

    async fn tls_differences_of(&self, name: &str, own_files: &BTreeMap<String, u64>) -> Vec<Difference> {
        let Ok(mut link) = self.link(name) else { return Vec::new() };
        let files = query_other_tls_files(&mut link, own_files).await;
        files
            .into_iter()
            .map(|section| Difference { node: name.to_owned(), section, how: How::Differs })
            .collect()
    }

    async fn overview(&self) -> Overview {
        self.overview_with(&Query::Problems).await
    }

    /// Collects the status of all nodes. `problems_query` requests the problems of a node's proxy.
    async fn overview_with(&self, problems_query: &Query) -> Overview {
        let report = self.observer.report();
        let own_files = self.observer.files.tls_files();
        let queries =
            report.nodes.iter().map(|node| self.inspect_node(&node.name, &own_files, problems_query));
        let responses = join_all(queries).await;
        Overview::new(&self.observer, &report, responses)
    }

    /// Collects the status of the node `name`. `own_files` has the hashes of this node's TLS files.
    async fn inspect_node(
        &self,
        name: &str,
        own_files: &BTreeMap<String, u64>,
        problems_query: &Query,
    ) -> Result<(Description, Findings), NoAnswer> {
        let own_name = self.observer.about.me.name.as_str();
        if name == own_name {
            let description = self.describe();
            let traffic = self.traffic_problems(name, problems_query).await;
            return Ok((description, Findings { traffic, withheld: self.withheld(), ..self.findings() }));
        }

        let mut link = self.link(name).map_err(|error| NoAnswer::Unreachable(error.to_string()))?;
        let description = query_description(&mut link).await?;

        // The node is up, so a failure of the remaining requests only omits details.
        let mut findings: Findings =
            call(&mut link, &Message::Findings, ANSWER_TIMEOUT).await.unwrap_or_default();
        if let Ok(false) = call(&mut link, &Message::CallBack, 2 * ANSWER_TIMEOUT).await {
            let text = format!(
                "{name}: it cannot connect to {own_name}, although the reverse works; check the firewall of \
                 {own_name} and the address on its 'node' line."
            );
            findings.problems.push(Problem::warning(codes::ONE_WAY, name, text));
        }

        findings.other_files = query_other_tls_files(&mut link, own_files).await;
        if let Ok(Some(hash)) = call::<Option<u64>>(&mut link, &Message::TextHash, ANSWER_TIMEOUT).await {
            findings.has_same_text = self.observer.files.text_hash() == Some(hash);
        }

        findings.withheld = call(&mut link, &Message::Withheld, ANSWER_TIMEOUT).await.unwrap_or_default();
        findings.last_moves = call(&mut link, &Message::LastMoves, ANSWER_TIMEOUT).await.ok();
        findings.traffic = self.traffic_problems(name, problems_query).await;
        Ok((description, findings))
    }
}

/// Converts a problem of the node `node` for a status report.
fn status_problem(problem: &OpenProblem, node: &str) -> Problem {
    let since = problem.raised_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let code = codes::find(problem.code).unwrap_or(codes::NODE_UNHEALTHY);
    Problem::warning(code, node, format!("{node}: {}", problem.text)).since(since)
}

/// Returns the defects of another node, or `None` if it does not respond.
pub(crate) async fn query_defects(mut link: ManagerLink) -> Option<Defects> {
    let findings: Findings = call(&mut link, &Message::Findings, ANSWER_TIMEOUT).await.ok()?;
    Some(findings.defects)
}

/// Returns those of `own_files` that have other contents on another node, or none if it does not respond.
async fn query_other_tls_files(link: &mut ManagerLink, own_files: &BTreeMap<String, u64>) -> Vec<String> {
    if own_files.is_empty() {
        return Vec::new();
    }
    let mut files: BTreeMap<String, u64> =
        call(link, &Message::TlsFiles, ANSWER_TIMEOUT).await.unwrap_or_default();
    files.retain(|file, hash| own_files.get(file).is_some_and(|own| *own != *hash));
    files.into_keys().collect()
}

/// Returns another node's `prefer` order for the group of `vip`, or `None` if the node is too slow. The order is empty
/// if the node rejects the request, as lb 0.8 does.
pub(crate) async fn query_preferred(mut link: ManagerLink, vip: Option<IpAddr>) -> Option<Vec<String>> {
    match call::<Vec<String>>(&mut link, &Message::Preferred(vip), ANSWER_TIMEOUT).await {
        Ok(order) => Some(order),
        Err(_) if link.is_slow() => None,
        Err(_) => Some(Vec::new()),
    }
}

async fn query_description(link: &mut ManagerLink) -> Result<Description, NoAnswer> {
    let answer = call::<Description>(link, &Message::Describe, ANSWER_TIMEOUT).await;
    answer.map_err(|error| match error {
        QueryError::TooOld => NoAnswer::TooOld,
        QueryError::Failed(_) if link.is_slow() => NoAnswer::Slow,
        QueryError::Failed(cause) => NoAnswer::Unreachable(cause),
    })
}

async fn call<T: DeserializeOwned>(
    link: &mut ManagerLink,
    message: &Message,
    limit: Duration,
) -> Result<T, QueryError> {
    let request = encode(message).map_err(QueryError::Failed)?;
    let response = link.call(request, limit).await;
    match response {
        Ok(response) => decode(&response).map_err(QueryError::Failed),
        Err(_) if link.is_peer_too_old() => Err(QueryError::TooOld),
        Err(cause) => Err(QueryError::Failed(cause)),
    }
}

#[async_trait]
impl raft::Manager for Management {
    async fn handle(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, String> {
        match decode(request)? {
            Message::Query(step) => encode(&self.continue_query(&peer.name, step).await?),
            Message::Describe => encode(&self.describe()),
            Message::Findings => encode(&self.findings()),
            Message::CallBack => {
                let mut link = self.link(&peer.name).map_err(|_| "the sender is not a member".to_owned())?;
                let answer = query_description(&mut link).await;
                encode(&!matches!(answer, Err(NoAnswer::Unreachable(_))))
            }
            Message::Withheld => encode(&self.withheld()),
            Message::TextHash => encode(&self.observer.files.text_hash()),
            Message::TestPort(test) => encode(&self.test_port(test).await),
            Message::Preferred(vip) => encode(&self.observer.group_of(vip).preferred()),
            Message::StepDown(vip, step) => encode(&self.execute_step(vip, step)),
            Message::LastMoves => encode(&self.observer.last_moves()),
            Message::TlsFiles => encode(&self.observer.files.tls_files()),
            Message::Directory => encode(&self.pins()?.trust().directory),
            Message::Admit => encode(&self.admit(&peer.name).await?),
        }
    }

    async fn welcome(&self, application: Application) -> Result<Vec<u8>, String> {
        let welcome = self.redeem(application).await?;
        management::run(async move { encode(&welcome) }).await?
    }
}
