//! Operation of the cluster as one machine: queries to other nodes, the overview, and joining by invitation.

mod invitation;
mod pinning;
mod queries;
mod renewal;

use crate::state::Member;
use crate::status::Observer;
use crate::status::overview::{Description, Findings, NoAnswer, Overview};
use crate::transport::join::Application;
use async_trait::async_trait;
use futures_util::future::join_all;
use lb_consensus::raft::{self, ManagerLink, Node, Rank};
use lb_core::admin::peers::{Peers, QueryError, Responder};
use lb_core::admin::remote::{Query, decode, encode};
use lb_core::admin::{Level, management};
use lb_core::extension::{Command, CommandResult};
use lb_core::problems::{Problem, codes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

/// Time after which a node counts as not answering.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(800);

/// Encoded with postcard, so later versions may only append variants.
#[derive(Serialize, Deserialize)]
enum Message {
    Query(queries::Step),
    Describe,
    Directory,
    /// The sender has redeemed a token at the receiver, and is running.
    Admit,
    /// Requests the node's `Findings`. Versions up to 0.4 refuse it.
    Findings,
    /// Requests the hashes of the node's TLS files. Versions up to 0.4 refuse it.
    TlsFiles,
    /// Requests whether the node can connect to the sender. Versions up to 0.4 refuse it.
    CallBack,
    /// Requests the hash of the configuration as it is written. Versions up to 0.5 refuse it.
    TextHash,
}

pub(crate) struct Management {
    observer: Observer,
    node: Arc<OnceLock<Weak<Node>>>,
    responder: OnceLock<Responder>,
    queries: queries::Open,
    /// Keeps an older state of the invitations from being written after a newer one.
    saving: tokio::sync::Mutex<()>,
}

impl Management {
    pub(crate) fn new(observer: Observer, node: Arc<OnceLock<Weak<Node>>>) -> Self {
        Self {
            observer,
            node,
            responder: OnceLock::new(),
            queries: Default::default(),
            saving: Default::default(),
        }
    }

    fn node(&self) -> Result<Arc<Node>, String> {
        self.node.get().and_then(Weak::upgrade).ok_or_else(|| "this node is starting or stopping".to_owned())
    }

    fn link(&self, name: &str) -> Result<ManagerLink, QueryError> {
        let node = self.node().map_err(QueryError::Failed)?;
        let seats = node.status().seats;
        let listed = self.observer.about.listed.iter().filter(|_| seats.is_empty());
        let member = seats.iter().map(|seat| &seat.member).chain(listed).rfind(|member| member.name == name);
        Ok(node.manager_link(member.ok_or(QueryError::Failed("it is not a member".into()))?.clone()))
    }

    pub(crate) fn commands(self: &Arc<Self>) -> [Command; 3] {
        [
            self.command(
                &["cluster", "invite"],
                "cluster invite <name> [witness] [from <ip>] [valid <seconds>] [cancel]",
                "create the token with which a node joins, or cancel it",
                Level::Admin,
                |this, args| async move { this.invite(&args).await },
            ),
            self.command(
                &["show", "cluster", "invitations"],
                "show cluster invitations",
                "list this node's open invitations",
                Level::Operator,
                |this, _| async move { this.invitations() },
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
        let problems = self.observer.events.problems_of(&self.observer.about.me.name);
        let defects = self.node().map(|node| node.eligibility().own_report().defects);
        Findings {
            problems,
            defects: defects.unwrap_or_default(),
            is_provisional: self.observer.flags.is_provisional.load(Ordering::Relaxed),
            other_files: Vec::new(),
            has_same_text: false,
            traffic: None,
        }
    }

    /// Returns the problems of a node's proxy, or `None` if it is starting or runs an older version.
    async fn traffic_problems(&self, node: &str) -> Option<Vec<Problem>> {
        let answer = self.query(node, encode(&Query::Problems).ok()?).await.ok()?;
        serde_json::from_str(&decode::<String>(&answer).ok()?).ok()
    }

    async fn overview(&self) -> Overview {
        let report = self.observer.report();
        let own_files = self.observer.files.tls_files();
        let descriptions = join_all(report.nodes.iter().map(async |node| {
            if node.name == report.node {
                return Ok((self.describe(), Findings { traffic: self.traffic_problems(&node.name).await, ..self.findings() }));
            }
            let mut link = self.link(&node.name).map_err(|_| NoAnswer::Unreachable)?;
            let description = query_description(&mut link).await?;
            let mut findings: Findings =
                call(&mut link, &Message::Findings, ANSWER_TIMEOUT).await.unwrap_or_default();
            if let Ok(false) = call(&mut link, &Message::CallBack, 2 * ANSWER_TIMEOUT).await {
                let text = format!(
                    "it cannot connect to {}, although the reverse works; check the firewall of {0} and the address \
                     on its 'node' line.",
                    report.node
                );
                findings.problems.push(Problem::warning(codes::ONE_WAY, &node.name, format!("{}: {text}", node.name)));
            }
            if !own_files.is_empty() {
                let theirs: BTreeMap<String, u64> =
                    call(&mut link, &Message::TlsFiles, ANSWER_TIMEOUT).await.unwrap_or_default();
                let differs =
                    |(name, hash): &(String, u64)| own_files.get(name).is_some_and(|own| own != hash);
                findings.other_files = theirs.into_iter().filter(differs).map(|(name, _)| name).collect();
            }
            if let Ok(Some(theirs)) = call::<Option<u64>>(&mut link, &Message::TextHash, ANSWER_TIMEOUT).await {
                findings.has_same_text = self.observer.files.text_hash() == Some(theirs);
            }
            findings.traffic = self.traffic_problems(&node.name).await;
            Ok((description, findings))
        }));
        Overview::new(&self.observer, &report, descriptions.await)
    }
}

async fn query_description(link: &mut ManagerLink) -> Result<Description, NoAnswer> {
    let answer = call::<Description>(link, &Message::Describe, ANSWER_TIMEOUT).await;
    answer.map_err(|error| match error {
        QueryError::Unsupported => NoAnswer::Unsupported,
        QueryError::Failed(_) if link.is_slow() => NoAnswer::Slow,
        QueryError::Failed(_) => NoAnswer::Unreachable,
    })
}

async fn call<T: DeserializeOwned>(
    link: &mut ManagerLink,
    message: &Message,
    limit: Duration,
) -> Result<T, QueryError> {
    decode(&link.call(encode(message).map_err(QueryError::Failed)?, limit).await?).map_err(QueryError::Failed)
}

#[async_trait]
impl raft::Manager for Management {
    async fn handle(&self, peer: &Member, request: &[u8]) -> Result<Vec<u8>, String> {
        match decode(request)? {
            Message::Query(step) => encode(&self.continue_query(&peer.name, step).await?),
            Message::Describe => encode(&self.describe()),
            Message::Findings => encode(&self.findings()),
            Message::CallBack => {
                let link = self.link(&peer.name).map_err(|_| "the sender is not a member".to_owned());
                let answer = query_description(&mut link?).await;
                encode(&!matches!(answer, Err(NoAnswer::Unreachable)))
            }
            Message::TextHash => encode(&self.observer.files.text_hash()),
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
