//! `lb cluster status`: all nodes' own reports, and the problems that follow from them.
//!
//! The *reporting node*, which has received the command, queries every member for its `Description` and `Findings`.
//! It combines them with its own view of the cluster into outages, which are critical, and warnings.

use super::config::ConfigComparison;
use super::{NodeRole, Observer, Report};
use crate::control::LastMove;
use crate::state::Difference;
use lb_consensus::raft::Defects;
use lb_consensus::runtime::wall_millis;
use lb_engine::status;
use lb_proxy::base::problems::{Problem, codes};
use lb_proxy::base::table::MOST_NODES;
use lb_wire::timeline::summary;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;

pub use lb_proxy::base::problems::State;

const MAX_EVENTS: usize = 8;
/// Limit on the names in one sentence.
const MAX_NAMES: usize = 5;
const SCRIPTED_ADDRESS: &str = "the script's address";
const EXPIRY_WARNING_DAYS: i32 = 30;

/// A node's report of its own state. Sent between nodes with postcard.
#[derive(Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) version: String,
    pub(crate) config_version: u64,
    pub(crate) is_healthy: bool,
    pub(crate) has_quorum: bool,
    pub(crate) certificate_days: Option<i32>,
    /// The VIPs that the node holds.
    pub(crate) holds: Vec<IpAddr>,
}

/// The reason for which a node's [`Description`] is missing.
pub(crate) enum NoAnswer {
    /// The query has failed with this error.
    Unreachable(String),
    /// The node's port accepts connections, but the response was late.
    Slow,
    /// The node is refused for its version of lb.
    TooOld,
}

/// The problems that a node has detected in itself or its peers. Sent between nodes with postcard.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Findings {
    pub(crate) problems: Vec<Problem>,
    /// The reasons for which the node counts as unhealthy.
    pub(crate) defects: Defects,
    /// Whether the node serves before the cluster has formed.
    pub(crate) is_provisional: bool,
    /// The TLS files whose contents differ from those on the reporting node.
    #[serde(skip)]
    pub(crate) other_files: Vec<String>,
    /// Whether the node's configuration has the same text as the reporting node's. Any differences between their
    /// proxies then come from environment variables, and are not reported.
    #[serde(skip)]
    pub(crate) has_same_text: bool,
    /// The problems of the proxy, if the node has reported them.
    #[serde(skip)]
    pub(crate) traffic: Option<Vec<Problem>>,
    /// The reason for which the node does not serve, if it has reported one.
    #[serde(skip)]
    pub(crate) withheld: Option<String>,
    /// The latest planned move of each group of VIPs, if the node has reported them.
    #[serde(skip)]
    pub(crate) last_moves: Option<Vec<LastMove>>,
}

/// The output of `lb cluster status`. The field names are its JSON keys.
#[derive(Serialize, Deserialize)]
pub struct Overview {
    pub cluster: String,
    pub node: String,
    state: State,
    /// Whether this node votes, and has caught up with a leader.
    pub is_member: bool,
    problems: Vec<Problem>,
    /// The problems that the configuration hides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    silenced: Vec<Problem>,
    /// The parts of the configuration that the status covers.
    #[serde(default)]
    checked: Vec<String>,
    nodes: Vec<Node>,
    pub vips: Vec<Vip>,
    /// The holder of an address that only a script moves, in a cluster without VIPs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scripted: Option<Scripted>,
    events: Vec<Event>,
}

#[derive(Serialize, Deserialize)]
struct Node {
    name: String,
    address: String,
    role: NodeRole,
    is_up: bool,
    /// Whether the node's cluster messages still arrive, although it has not responded to the status query.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_heard: bool,
    /// Whether its port accepts connections, but its response was late.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_slow: bool,
    /// Whether the node is refused for its version of lb.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_too_old: bool,
    maintenance: bool,
    /// The sections in which its configuration differs from the reporting node's.
    differences: Vec<String>,
    /// `None` if the node has not responded.
    report: Option<Description>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_moves: Option<Vec<LastMove>>,
    #[serde(skip)]
    findings: Findings,
    /// The error of the status query, if the node is unreachable.
    #[serde(skip)]
    error: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Vip {
    address: IpAddr,
    pub holder: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Scripted {
    holder: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Event {
    at: String,
    severity: String,
    text: String,
}

impl Overview {
    /// Builds the overview. `answers` has one entry for each of the nodes in `report`, in the same order.
    pub(crate) fn new(
        observer: &Observer,
        report: &Report,
        answers: Vec<Result<(Description, Findings), NoAnswer>>,
    ) -> Self {
        let differences = ConfigComparison::new(observer).differences;
        let is_forming = answers.iter().flatten().any(|(_, findings)| findings.is_provisional);
        let mut nodes = Vec::new();
        for (member, answer) in report.nodes.iter().zip(answers) {
            let mut node = Node::new(observer, report, member, answer, &differences);
            // Nodes compare their files only once the cluster has formed. Until then, being flagged as outdated
            // does not make a node unhealthy.
            if is_forming
                && node.is_only_outdated()
                && let Some(description) = &mut node.report
            {
                description.is_healthy = true;
            }
            nodes.push(node);
        }

        let vips = report.addresses.iter().map(|vip| {
            let holds = |node: &&Node| match &node.report {
                Some(description) => description.holds.contains(&vip.ip),
                None => node.is_heard && vip.holder.as_ref() == Some(&node.name),
            };
            Vip { address: vip.ip, holder: nodes.iter().find(holds).map(|node| node.name.clone()) }
        });

        let history = observer.history();
        let events = history[history.len().saturating_sub(MAX_EVENTS)..].iter().map(|event| Event {
            at: format!("{:.0}", jiff::Timestamp::try_from(event.at).unwrap_or_default()),
            severity: super::command::severity(event).into(),
            text: summary(&event.text),
        });

        let votes = report.nodes.iter().any(|node| node.name == report.node && node.votes);
        let is_scripted = report.addresses.is_empty() && observer.flags.has_notify_script.load(Relaxed);
        let is_up =
            |name: &String| nodes.iter().any(|node| node.name == *name && (node.is_up || node.is_heard));
        let scripted = is_scripted.then(|| Scripted { holder: report.holder.clone().filter(is_up) });

        let mut overview = Self {
            cluster: report.cluster.clone(),
            node: report.node.clone(),
            state: State::Ok,
            is_member: votes && report.quorum && matches!(report.role, NodeRole::Leader | NodeRole::Follower),
            problems: Vec::new(),
            silenced: Vec::new(),
            checked: observer.files.status_coverage(),
            vips: vips.collect(),
            scripted,
            nodes,
            events: events.collect(),
        };

        let outages = overview.outages(report);
        let traffic = overview.nodes.iter().filter(|node| node.role != NodeRole::Witness);
        let mut traffic = status::merge(
            traffic.filter_map(|node| Some((node.name.clone(), node.findings.traffic.clone()?))),
        );
        let has_anycast =
            observer.routes().iter().any(|(ip, _)| overview.vips.iter().all(|vip| vip.address != *ip));
        overview.demote_standby_outages(&mut traffic, has_anycast);
        let mut all = [outages, overview.warnings(observer, report), traffic].concat();
        date_outages(&mut all);
        lead_with_refusals(&mut all, &report.node);
        // The members refuse a removed node's queries, so they would all be reported as down.
        if report.removed || is_leaving(observer, &overview.nodes) {
            let text = format!(
                "{} was removed from the cluster. To rejoin, it needs an empty data-dir.",
                report.node
            );
            all = vec![Problem::critical(codes::NODE_REMOVED, &report.node, text)];
            overview.nodes.retain(|node| node.name == report.node);
        }

        let status::Report { state, problems, silenced, .. } =
            status::Report::new(all, observer.files.status_settings().as_deref());
        Self { state, problems, silenced, ..overview }
    }

    /// Returns the exit code of `lb cluster status`: 0 if all is well, 1 for warnings and 2 for an outage. Monitoring
    /// scripts rely on 2 meaning the loss of a VIP or of the quorum.
    pub fn exit_code(&self) -> u8 {
        // Only the problems of the proxies' traffic list `nodes`. They count at most as warnings here.
        let is_outage = |problem: &Problem| problem.severity == State::Critical && problem.nodes.is_empty();
        let limit = if self.problems.iter().any(is_outage) { State::Critical } else { State::Warning };
        self.state.min(limit) as u8
    }

    /// Returns whether nodes other than `name` hold all addresses.
    pub fn is_served_without(&self, name: &str) -> bool {
        let is_other = |holder: &Option<String>| holder.as_deref().is_some_and(|holder| holder != name);
        self.vips.iter().all(|vip| is_other(&vip.holder))
            && self.scripted.as_ref().is_none_or(|scripted| is_other(&scripted.holder))
    }

    /// Returns the latest planned move of each group of VIPs away from the node `name`. Returns `None` if that node
    /// has not responded, or its version does not record moves.
    pub fn last_moves(&self, name: &str) -> Option<&[LastMove]> {
        self.nodes.iter().find(|node| node.name == name)?.last_moves.as_deref()
    }

    pub(crate) fn into_problems(self) -> Vec<Problem> {
        [self.problems, self.silenced].concat()
    }

    /// Names the addresses that `holder` holds, or those without a holder for `None`.
    fn held_by(&self, holder: Option<&str>) -> Option<String> {
        let vips =
            join_names(self.vips.iter().filter(|vip| vip.holder.as_deref() == holder).map(|vip| vip.address));
        if vips.is_none()
            && self.scripted.as_ref().is_some_and(|scripted| scripted.holder.as_deref() == holder)
        {
            return Some(SCRIPTED_ADDRESS.to_owned());
        }
        vips
    }

    /// Turns a backend's outage into a warning if no node that receives clients has it. With `has_anycast`, every
    /// healthy node receives clients.
    fn demote_standby_outages(&self, problems: &mut [Problem], has_anycast: bool) {
        let is_serving = |node: &&Node| {
            let announces = has_anycast && node.role != NodeRole::Witness && node.is_fit();
            announces || self.held_by(Some(&node.name)).is_some()
        };
        let serving: Vec<&Node> = self.nodes.iter().filter(is_serving).collect();
        if serving.is_empty() || serving.iter().any(|node| node.findings.traffic.is_none()) {
            return;
        }

        for problem in problems {
            // An entry without an object only counts the problems that a node has omitted.
            let is_backend_down = problem.code == codes::BACKEND_DOWN.name && !problem.object.is_empty();
            if is_backend_down && serving.iter().all(|node| !problem.nodes.contains(&node.name)) {
                problem.severity = State::Warning;
                problem.text = format!(
                    "Clients are served, but a failover to {} would lose backend {}. {}",
                    problem.nodes.join(" or "),
                    problem.object,
                    problem.text
                );
            }
        }
    }

    fn outages(&self, report: &Report) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some(vips) = self.held_by(None) {
            let reasons: String = self.nodes.iter().filter_map(Node::explanation).take(MAX_NAMES).collect();
            let text = format!("No reachable node holds {vips}.{reasons}");
            problems.push(Problem::critical(codes::VIP_UNHELD, "", text));
        }

        let is_forming = self.nodes.iter().any(|node| node.findings.is_provisional);
        let serves_alone = report.pair.is_some_and(|pair| pair.alone);
        if !report.quorum && !is_forming && !serves_alone {
            let mut problem =
                Problem::critical(codes::NO_QUORUM, &self.node, format!("{} has no quorum.", self.node));
            let voters = report.nodes.iter().filter(|member| member.votes && member.id.is_some());
            let voters: Vec<&str> = voters.map(|member| member.name.as_str()).collect();
            if let Some(survivor) = self.survivor(&voters) {
                problem.remedy += &self.advice_for_survivor(survivor);
            }
            problems.push(problem);
        }
        problems
    }

    /// Returns a node that could serve without the others, if too few of the `voters` appear to run for a quorum.
    fn survivor(&self, voters: &[&str]) -> Option<&str> {
        let voters: Vec<&Node> =
            self.nodes.iter().filter(|node| voters.contains(&node.name.as_str())).collect();
        let running = voters.iter().filter(|node| node.is_up || node.is_heard || node.is_too_old).count();
        let has_quorum =
            |node: &&Node| node.report.as_ref().is_some_and(|description| description.has_quorum);
        if 2 * running > voters.len() || voters.iter().any(has_quorum) {
            return None;
        }
        let candidates = voters.into_iter().filter(|node| node.is_up && node.role != NodeRole::Witness);
        candidates.max_by_key(|node| node.name == self.node).map(|node| node.name.as_str())
    }

    fn advice_for_survivor(&self, survivor: &str) -> String {
        let mut advice = String::new();
        if self.held_by(None).is_some() {
            advice += &format!(
                " If they are really down, and not only cut off, 'lb cluster serve-alone on' lets {survivor} serve \
                 until they return."
            );
        }
        advice + " If they are lost for good, run 'lb cluster recover' on one remaining node."
    }

    fn warnings(&self, observer: &Observer, report: &Report) -> Vec<Problem> {
        let mut problems = Vec::new();
        for node in &self.nodes {
            let member = report.nodes.iter().find(|member| member.name == node.name);
            problems.extend(node.warnings(&self.node, member.and_then(|member| member.last_contact_ms)));
        }
        for problem in problems.iter_mut().filter(|problem| is_unanswered_port(problem)) {
            if self.vips.iter().all(|vip| vip.holder.as_ref() == Some(&problem.object)) {
                problem.severity = State::Critical;
            }
        }

        let proxy_count = self.nodes.iter().filter(|node| node.role != NodeRole::Witness).count();
        if self.nodes.iter().all(|node| node.is_up) && (report.tolerated_failures == 0 || proxy_count < 2) {
            let text = "The cluster would not survive the failure of a node.";
            let mut problem = Problem::warning(codes::NO_REDUNDANCY, "", text);
            if proxy_count >= 2 && report.pair.is_some() {
                problem.text += " The pair's tie-breaker does not answer ping.";
                problem.remedy = codes::TIE_BREAKER.remedy.to_owned();
            } else if proxy_count >= 2 {
                problem.text += " Add a third node or a witness.";
            }
            problems.push(problem);
        }

        // `lb -c` cannot count the members that have no `node` line.
        let limit = MOST_NODES + 1;
        if proxy_count > limit && observer.files.has_cluster_table() {
            let text = format!(
                "Shared stick tables support at most {limit} nodes that carry traffic, but there are \
                 {proxy_count}, so counts can be lost."
            );
            problems.push(Problem::warning(codes::TOO_MANY_NODES, "", text));
        }

        let versions: BTreeSet<&str> =
            self.nodes.iter().filter(|node| node.is_up).map(Node::version).collect();
        if versions.len() > 1 {
            let text = "The nodes run different versions of lb.";
            problems.push(Problem::warning(codes::VERSIONS_DIFFER, "", text));
        }
        problems
    }
}

/// Returns whether this node was removed so recently that its contact with the leader has not yet expired. The log of
/// a joining node omits that node too, but the members respond to it.
fn is_leaving(observer: &Observer, nodes: &[Node]) -> bool {
    let Some(view) = observer.view() else { return false };
    let status = &view.status;
    let is_outgoing_voter = status.seats.iter().any(|seat| seat.node == status.node);
    let is_refused = nodes.iter().all(|node| !node.is_up || node.name == observer.about.me.name);
    status.removed && (is_outgoing_voter || is_refused)
}

impl Node {
    /// Combines the reporting node's view of `member` with that member's own `answer`.
    fn new(
        observer: &Observer,
        report: &Report,
        member: &super::report::Node,
        answer: Result<(Description, Findings), NoAnswer>,
        differences: &[Difference],
    ) -> Self {
        let is_up = answer.is_ok();
        let is_slow = matches!(answer, Err(NoAnswer::Slow));
        let is_too_old = matches!(answer, Err(NoAnswer::TooOld));
        let error = match &answer {
            Err(NoAnswer::Unreachable(error)) => Some(error.trim_end_matches('.').to_owned()),
            _ => None,
        };
        let (description, findings) = match answer {
            Ok((description, findings)) => (Some(description), findings),
            Err(_) => (None, Findings::default()),
        };

        let mut sections = Vec::new();
        for difference in differences.iter().filter(|difference| difference.node == member.name) {
            let is_from_variables = findings.has_same_text && is_proxy(&difference.section);
            if !is_from_variables {
                sections.push(difference.section.clone());
            }
        }
        sections.extend_from_slice(&findings.other_files);

        let is_recent = member.last_contact_ms.is_some_and(|millis| millis < 2 * report.heartbeat);
        let role = if member.name == report.node && observer.about.me.witness {
            NodeRole::Witness
        } else {
            member.role
        };
        Self {
            name: member.name.clone(),
            address: member.address.clone(),
            role,
            is_up,
            is_heard: !is_up && (is_recent || super::reachability::is_one_way(observer, &member.name)),
            is_slow,
            is_too_old,
            maintenance: member.maintenance,
            differences: sections,
            report: description,
            last_moves: findings.last_moves.clone(),
            findings,
            error,
        }
    }

    /// Returns the text of the `STATE` column.
    fn state(&self) -> &'static str {
        if self.is_too_old {
            "too old"
        } else if self.is_slow && self.is_heard {
            "slow"
        } else if !self.is_up && self.is_heard {
            "one-way"
        } else if !self.is_up {
            "DOWN"
        } else if self.maintenance {
            "maintenance"
        } else if self.is_unhealthy() {
            "unhealthy"
        } else {
            "up"
        }
    }

    /// Returns whether the node's only defect is that its files or state are older than those of the other nodes.
    fn is_only_outdated(&self) -> bool {
        matches!(self.findings.defects, Defects { services: 0, is_outdated: true, checks: 0 })
    }

    /// Returns a sentence, with a leading space, that names the reason for which the node does not serve.
    fn explanation(&self) -> Option<String> {
        let reason = self.findings.withheld.as_ref()?;
        Some(format!(" {} does not serve, because {reason}.", self.name))
    }

    fn version(&self) -> &str {
        self.report.as_ref().map_or("-", |description| &description.version)
    }

    /// Returns whether the node is up, healthy and not in maintenance.
    fn is_fit(&self) -> bool {
        self.is_up && !self.maintenance && !self.is_unhealthy()
    }

    fn is_unhealthy(&self) -> bool {
        self.role != NodeRole::Witness
            && !self.maintenance
            && self.report.as_ref().is_some_and(|description| !description.is_healthy)
    }

    /// Returns the warnings about this node. `silence` is the time in milliseconds since its last contact with
    /// `reporter`.
    fn warnings(&self, reporter: &str, silence: Option<u64>) -> Vec<Problem> {
        // The reporting node has raised a problem of its own, with the remedy.
        if self.is_too_old {
            return Vec::new();
        }
        let name = &self.name;
        let warning = |code, text: String| Problem::warning(code, name, text);
        if self.is_slow && self.is_heard {
            let text = format!("{name} ({}) runs, but responds too slowly to {reporter}.", self.address);
            return vec![warning(codes::NODE_SLOW, text)];
        }
        let error = self.error.as_ref().map(|error| format!(" Last error: {error}.")).unwrap_or_default();
        if !self.is_up && self.is_heard {
            let causes = "check its firewall, its 'node' line, and both nodes' secrets or certificates";
            let text = format!(
                "{name} ({}) runs, but accepts no connection from {reporter}; {causes}.{error}",
                self.address
            );
            return vec![warning(codes::ONE_WAY, text)];
        }
        if !self.is_up {
            let since = silence.map(|millis| wall_millis().saturating_sub(millis) / 1000);
            return vec![Problem {
                since,
                ..warning(codes::NODE_DOWN, format!("{name} ({}) does not answer.{error}", self.address))
            }];
        }
        self.warnings_while_up(reporter)
    }

    fn warnings_while_up(&self, reporter: &str) -> Vec<Problem> {
        let name = &self.name;
        let mut problems = Vec::new();
        let mut warn = |code, text: String| problems.push(Problem::warning(code, name, text));

        if self.maintenance {
            warn(codes::NODE_MAINTENANCE, format!("{name} is in maintenance."));
        }
        if self.is_unhealthy() && !self.findings.problems.iter().any(is_unanswered_port) {
            let cause = if self.is_only_outdated() {
                "starting, or has older files or state than the other nodes"
            } else if self.findings.defects.services > 0 {
                "cut off from a backend that other nodes reach, or a listener fails on it"
            } else {
                "starting or stopping, or an interface, listener or script fails on it"
            };
            let explanation = self.explanation().unwrap_or_default();
            warn(codes::NODE_UNHEALTHY, format!("{name} is {cause}.{explanation}"));
        } else if self.findings.traffic.is_none() && self.role != NodeRole::Witness {
            warn(codes::NODE_UNCHECKED, format!("{name} does not report the state of its traffic."));
        }

        if let Some(description) = &self.report {
            if !description.has_quorum && name != reporter {
                warn(codes::NO_QUORUM, format!("{name} has no contact with a leader."));
            }
            if let Some(days) = description.certificate_days
                && days < EXPIRY_WARNING_DAYS
            {
                warn(
                    codes::NODE_CERTIFICATE,
                    format!("The node certificate of {name} has {days} days left."),
                );
            }
        }
        if let Some(sections) = join_names(self.differences.iter()) {
            warn(codes::FILES_DIFFER, format!("{name} differs from {reporter} in {sections}."));
        }

        problems.extend_from_slice(&self.findings.problems);
        problems
    }
}

/// Gives a lost quorum, and the VIPs that it leaves unheld, the time at which the last node was lost.
fn date_outages(problems: &mut [Problem]) {
    let is_quorum = |problem: &Problem| problem.code == codes::NO_QUORUM.name;
    if !problems.iter().any(is_quorum) {
        return;
    }
    let lost_nodes = problems.iter().filter(|problem| problem.code == codes::NODE_DOWN.name);
    let since = lost_nodes.filter_map(|problem| problem.since).max();
    for problem in
        problems.iter_mut().filter(|problem| is_quorum(problem) || problem.code == codes::VIP_UNHELD.name)
    {
        problem.since = problem.since.or(since);
    }
}

/// Puts the peers that `node` refuses for their version first, if it has no quorum. The other problems follow from
/// that, and their remedies do not help.
fn lead_with_refusals(problems: &mut [Problem], node: &str) {
    let is_own = |problem: &Problem, code: &str| problem.code == code && problem.object == node;
    if !problems.iter().any(|problem| is_own(problem, codes::NO_QUORUM.name)) {
        return;
    }
    for problem in problems.iter_mut().filter(|problem| is_own(problem, codes::TOO_OLD.name)) {
        problem.severity = State::Critical;
    }
    problems.sort_by_key(|problem| !is_own(problem, codes::TOO_OLD.name));
}

fn is_unanswered_port(problem: &Problem) -> bool {
    problem.code == codes::PORT_UNANSWERED.name
}

/// Returns whether a compared `section` is a proxy, as opposed to a list, a VIP or an `@local` change.
fn is_proxy(section: &str) -> bool {
    matches!(section.split_once(' '), Some(("frontend" | "backend" | "listen", _)))
}

/// Joins the first few names, or returns `None` if there are none.
fn join_names(mut all: impl Iterator<Item = impl ToString>) -> Option<String> {
    let first: Vec<String> = all.by_ref().take(MAX_NAMES).map(|name| name.to_string()).collect();
    if first.is_empty() {
        return None;
    }
    let list = first.join(", ");
    match all.count() {
        0 => Some(list),
        more => Some(format!("{list} and {more} more")),
    }
}

impl fmt::Display for Overview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Cluster {}: {}", self.cluster, self.state.word())?;
        for Problem { text, nodes, remedy, .. } in &self.problems {
            let place = if nodes.is_empty() { String::new() } else { format!(" (on {})", nodes.join(", ")) };
            writeln!(f, "  - {text}{place}")?;
            if !remedy.is_empty() {
                writeln!(f, "    {remedy}")?;
            }
        }

        let mut rows =
            vec![["NODE", "ADDRESS", "ROLE", "STATE", "VERSION", "CONFIG", "HOLDS"].map(String::from)];
        for node in &self.nodes {
            let config =
                node.report.as_ref().map_or("-".into(), |description| description.config_version.to_string());
            let vips = self.held_by(Some(&node.name)).unwrap_or_else(|| "-".to_owned());
            let cells: [&str; 7] =
                [&node.name, &node.address, node.role.name(), node.state(), node.version(), &config, &vips];
            rows.push(cells.map(String::from));
        }

        for row in &rows {
            let width = |column: usize| rows.iter().map(|row| row[column].len() + 2).max().unwrap_or(0);
            let line: String =
                row.iter().enumerate().map(|(column, cell)| format!("{cell:0$}", width(column))).collect();
            writeln!(f, "{}", line.trim_end())?;
        }

        if self.problems.is_empty() && !self.checked.is_empty() {
            writeln!(f, "Checked: {}.", self.checked.join(", "))?;
        }
        writeln!(f, "Recent events on {}:", self.node)?;
        for event in &self.events {
            writeln!(f, "  {} {}", event.at, event.text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vip(holder: Option<&str>) -> Vip {
        Vip { address: [10, 0, 0, 100].into(), holder: holder.map(str::to_owned) }
    }

    fn empty_overview() -> Overview {
        Overview {
            cluster: "edge".into(),
            node: "lb1".into(),
            state: State::Ok,
            is_member: true,
            problems: Vec::new(),
            silenced: Vec::new(),
            checked: Vec::new(),
            nodes: Vec::new(),
            vips: Vec::new(),
            scripted: None,
            events: Vec::new(),
        }
    }

    #[test]
    fn node_is_dispensable_only_once_others_hold_every_address() {
        let mut overview = empty_overview();
        assert!(overview.is_served_without("lb1"));
        for (holder, expected) in [(Some("lb1"), false), (None, false), (Some("lb3"), true)] {
            overview.vips = vec![vip(Some("lb2")), vip(holder)];
            assert_eq!(overview.is_served_without("lb1"), expected);
        }
        overview.scripted = Some(Scripted { holder: Some("lb1".into()) });
        assert!(!overview.is_served_without("lb1"));
    }

    fn silent_node() -> Node {
        Node {
            name: "lb2".into(),
            address: "10.0.0.2:7000".into(),
            role: NodeRole::Follower,
            is_up: false,
            is_heard: false,
            is_slow: false,
            is_too_old: false,
            maintenance: false,
            differences: Vec::new(),
            report: None,
            last_moves: None,
            findings: Findings::default(),
            error: None,
        }
    }

    #[test]
    fn serving_alone_is_advised_only_if_the_majority_is_down_and_a_vip_is_unheld() {
        let node = |name: &str, is_up| Node { name: name.into(), is_up, ..silent_node() };
        let voters = ["lb1", "lb2", "lb3"];
        let mut overview = empty_overview();
        overview.nodes = vec![node("lb1", true), node("lb2", false), node("lb3", false)];
        assert_eq!(overview.survivor(&voters), Some("lb1"));
        assert_eq!(overview.survivor(&[]), None, "the cluster has not formed");

        overview.nodes[1].is_heard = true;
        assert_eq!(overview.survivor(&voters), None, "a majority runs");
        overview.nodes[1].is_heard = false;
        overview.nodes[0].role = NodeRole::Witness;
        assert_eq!(overview.survivor(&voters), None);

        for (holder, expected) in [(None, true), (Some("lb1"), false)] {
            overview.vips = vec![vip(holder)];
            let advice = overview.advice_for_survivor("lb1");
            assert_eq!(advice.contains("'lb cluster serve-alone on'"), expected, "{advice}");
            assert!(advice.contains("'lb cluster recover'"), "{advice}");
        }
    }

    #[test]
    fn node_explains_why_it_does_not_serve() {
        let findings = Findings { withheld: Some("it has no quorum".into()), ..Findings::default() };
        let explanation = Node { findings, ..silent_node() }.explanation();
        assert_eq!(explanation.as_deref(), Some(" lb2 does not serve, because it has no quorum."));
        assert_eq!(silent_node().explanation(), None);
    }

    #[test]
    fn silent_node_is_reported_with_the_last_error() {
        let problems =
            Node { error: Some("Connection refused".into()), ..silent_node() }.warnings("lb1", None);
        assert!(problems[0].text.ends_with("does not answer. Last error: Connection refused."));
    }

    #[test]
    fn a_refusal_that_costs_the_quorum_comes_first() {
        let refusal = Problem::warning(codes::TOO_OLD, "lb1", String::new());
        let mut problems = [Problem::critical(codes::NO_QUORUM, "lb1", String::new()), refusal.clone()];
        lead_with_refusals(&mut problems, "lb1");
        assert!(problems[0].code == refusal.code && problems[0].severity == State::Critical);

        let mut problems = [refusal];
        lead_with_refusals(&mut problems, "lb1");
        assert!(problems[0].severity == State::Warning);
    }

    #[test]
    fn refused_node_is_not_reported_as_down() {
        let node = Node { is_too_old: true, ..silent_node() };
        assert_eq!(node.state(), "too old");
        assert!(node.warnings("lb1", None).is_empty());
    }

    #[test]
    fn firewall_is_blamed_only_if_the_port_accepts_no_connection() {
        let cases = [(true, true, "too slowly"), (true, false, "firewall"), (false, true, "does not answer")];
        for (is_heard, is_slow, expected) in cases {
            let problems = Node { is_heard, is_slow, ..silent_node() }.warnings("lb1", None);
            assert!(matches!(&problems[..], [problem] if problem.text.contains(expected)), "{expected}");
        }
    }
}
