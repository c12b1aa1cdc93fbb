//! Parses the `cluster` section, an lb extension that configures nodes, VIPs and leader election.

mod address;
mod check;
mod group;
mod script;

use crate::context::{Args, Cx};
use crate::model::{Class, Cluster, Guard, Node, Notify, Trust};
use crate::section::keywords::cluster as table;
use crate::{raw, suggest};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

pub(crate) use address::virtual_ip;
pub(crate) use group::{preempt_delay, track_interface, virtual_mac, virtual_route};
pub(crate) use script::{script_user, state_script, track_script};

/// Default `MIN` and `MAX` of `election-timeout`. With these values, electing a new leader after a failure
/// was measured to take about half a second.
const DEFAULT_ELECTION_TIMEOUT: (Duration, Duration) =
    (Duration::from_millis(75), Duration::from_millis(300));
/// Default timeout of the `notify` command.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// Default interval between runs of the `notify-verify` command.
const VERIFY_INTERVAL: Duration = Duration::from_secs(30);

/// A `cluster` section that is still being parsed.
pub(crate) struct Draft {
    cluster: Cluster,
    /// Explicit `heartbeat` interval, if any.
    heartbeat: Option<Duration>,
}

/// Opens a `cluster` section. Reports an error and returns `None` if its name is missing or
/// invalid, or if a cluster is already defined.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<Draft> {
    let name = args.get(1);
    if name.is_empty() {
        cx.error(args, 0, "missing name for cluster section.");
        return None;
    }
    if let Some(c) = invalid_cluster_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in 'cluster' name '{name}'."));
        return None;
    }
    cx.reject_extra_args(args, 1);
    if let Some(other) = &cx.config.cluster {
        let first_place = other.place.clone();
        cx.error(args, 0, format!("only one 'cluster' section is allowed; the first is at {first_place}."));
        return None;
    }

    let cluster = Cluster {
        name: name.to_owned(),
        place: cx.place.clone(),
        election: DEFAULT_ELECTION_TIMEOUT,
        shared_health: true,
        ..Cluster::default()
    };
    Some(Draft { cluster, heartbeat: None })
}

/// Parses a line of the `cluster` section.
pub(super) fn line(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let word = args.get(0);
    match table::KEYWORDS.iter().find(|row| row.name == word) {
        Some(row) => {
            cx.record_use(Class::Keyword, row.name);
            (row.parse)(cx, draft, args);
        }
        None => {
            let best = suggest::closest(word, table::KEYWORDS.iter().map(|row| row.name));
            super::other::unknown(cx, args, "cluster", best);
        }
    }
}

/// Finishes the section: derives the default `heartbeat` and runs the whole-section checks.
pub(super) fn close(cx: &mut Cx<'_>, mut draft: Draft) {
    let (shortest, longest) = draft.cluster.election;
    draft.cluster.heartbeat = draft.heartbeat.unwrap_or((longest / 6).min(shortest * 2 / 3));
    for diagnostic in check::check(&draft.cluster) {
        cx.push(diagnostic);
    }
    cx.config.cluster = Some(draft.cluster);
}

fn invalid_cluster_name_char(name: &str) -> Option<char> {
    name.chars().find(|c| !c.is_ascii_alphanumeric() && !"._-".contains(*c))
}

/// Splits `HOST:PORT` if the host is a DNS name.
fn node_host(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let last_label = host.trim_end_matches('.').rsplit('.').next()?;
    let is_name =
        invalid_cluster_name_char(host).is_none() && last_label.contains(|c: char| c.is_ascii_alphabetic());
    (is_name && port != 0).then_some((host, port))
}

/// Parses a node's `IP:PORT`.
fn node_address(text: &str) -> Result<SocketAddr, String> {
    let address: SocketAddr = text.parse().map_err(|_| {
        format!("'{text}' is not an IP address or host name with a port, such as 192.0.2.1:7000 or [2001:db8::1]:7000.")
    })?;
    let ip = address.ip();
    if address.port() == 0 {
        return Err(format!("'{text}' needs a port other than 0."));
    }
    if ip.is_unspecified() || ip.is_multicast() {
        return Err(format!(
            "'{text}' is a wildcard or multicast address, which other nodes cannot connect to."
        ));
    }
    Ok(address)
}

/// Parses `node NAME HOST:PORT [witness]`.
pub(crate) fn node(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let name = args.get(1);
    let text = args.get(2);
    if text.is_empty() {
        cx.error(args, 0, "'node' expects <name> and <ip>:<port> as arguments.");
        return;
    }
    if let Some(c) = invalid_cluster_name_char(name) {
        cx.error(args, 1, format!("character '{c}' is not permitted in node name '{name}'."));
        return;
    }

    let host = node_host(text);
    let parsed = match host {
        // The unspecified address stands for a host name that has yet to be resolved.
        Some((_, port)) => Ok(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))),
        None => node_address(text),
    };
    let address = match parsed {
        Ok(address) => address,
        Err(reason) => {
            cx.error(args, 2, format!("'node {name}' : {reason}"));
            return;
        }
    };

    let witness = match args.get(3) {
        "" => false,
        "witness" => true,
        other => {
            cx.error(
                args,
                3,
                format!("'node {name}' : unknown keyword '{other}'; only 'witness' is allowed here."),
            );
            return;
        }
    };
    if cx.reject_extra_args(args, 3) {
        return;
    }

    let host = host.map(|(host, _)| host.to_ascii_lowercase());
    let is_duplicate = |node: &&Node| node.name == name || node.address == address && node.host == host;
    let known = draft.cluster.nodes.iter().find(is_duplicate);
    if let Some(other) = known {
        let attribute = if other.name == name { "name" } else { "address" };
        let first_place = other.place.clone();
        cx.error(args, 1, format!("'node {name}' has the same {attribute} as the node at {first_place}."));
        return;
    }

    draft.cluster.nodes.push(Node { name: name.to_owned(), address, host, witness, place: cx.place.clone() });
}

/// Returns the keyword's single argument, or reports an error if there is not exactly one.
fn single_argument<'a>(cx: &mut Cx<'_>, args: &Args<'a>, expected: &str) -> Option<&'a str> {
    let text = args.get(1);
    if text.is_empty() {
        cx.error(args, 0, format!("'{}' expects {expected} as argument.", args.get(0)));
        return None;
    }
    if cx.reject_extra_args(args, 1) {
        return None;
    }
    Some(text)
}

/// Parses `data-dir DIR`.
pub(crate) fn data_dir(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(directory) = single_argument(cx, args, "a directory") {
        let former = raw::former_path(&raw::path(directory)).filter(|former| cx.world.is_dir(former));
        draft.cluster.data_dir = former.map_or_else(|| directory.to_owned(), raw::os_text);
    }
}

/// Parses `bind IP:PORT`.
pub(crate) fn bind(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some(text) = single_argument(cx, args, "<ip>:<port>") else { return };
    match text.parse::<SocketAddr>().ok().filter(|address| address.port() != 0) {
        Some(address) => draft.cluster.bind = Some(address),
        None => cx.error(args, 1, format!("'bind {text}' : expects one IP address with a port.")),
    }
}

/// Parses `crt FILE ca-file FILE`, in either order.
pub(crate) fn certificate(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let (keyword, other) = if args.get(0) == "crt" { ("crt", "ca-file") } else { ("ca-file", "crt") };
    let first = args.get(1);
    let second = args.get(3);
    if first.is_empty() || args.get(2) != other || second.is_empty() {
        cx.error(
            args,
            0,
            format!("'{keyword}' expects a file, then '{other}' and its file, on the same line."),
        );
        return;
    }
    if cx.reject_extra_args(args, 3) {
        return;
    }
    let (crt, ca_file) = if keyword == "crt" { (first, second) } else { (second, first) };
    trust(cx, draft, args, Trust::Certificate { crt: crt.to_owned(), ca_file: ca_file.to_owned() });
}

/// Parses `secret-file FILE`.
pub(crate) fn secret(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(file) = single_argument(cx, args, "a file") {
        trust(cx, draft, args, Trust::Secret(file.to_owned()));
    }
}

fn trust(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>, trust: Trust) {
    if draft.cluster.trust.is_some() {
        cx.error(
            args,
            0,
            "node authentication is already configured; use either one 'crt' and 'ca-file' line or \
             one 'secret-file' line.",
        );
        return;
    }
    draft.cluster.trust = Some(trust);
}

/// Parses `election-timeout MIN MAX`.
pub(crate) fn election(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(2).is_empty() {
        cx.error(args, 0, "'election-timeout' expects a minimum and a maximum time as arguments.");
        return;
    }
    if cx.reject_extra_args(args, 2) {
        return;
    }

    let shortest = cx.time(args, 1, "ms", "'election-timeout'");
    let longest = cx.time(args, 2, "ms", "'election-timeout'");
    if let Some(shortest) = shortest
        && let Some(longest) = longest
    {
        draft.cluster.election = (shortest, longest);
    }
}

/// Parses `heartbeat TIME`.
pub(crate) fn heartbeat(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if single_argument(cx, args, "a time").is_some() {
        draft.heartbeat = cx.time(args, 1, "ms", "'heartbeat'").or(draft.heartbeat);
    }
}

/// Parses `guard kernel|weak`, which selects how a node is stopped from serving a VIP that it has lost.
pub(crate) fn guard(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match single_argument(cx, args, "'kernel' or 'weak'") {
        Some("kernel") => draft.cluster.guard = Guard::Kernel,
        Some("weak") => draft.cluster.guard = Guard::Weak,
        Some(other) => cx.error(args, 1, format!("'guard' expects 'kernel' or 'weak', not '{other}'.")),
        None => {}
    }
}

/// Parses `shared-health on|off`.
pub(crate) fn shared_health(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    draft.cluster.shared_health = on_off(cx, args).unwrap_or(draft.cluster.shared_health);
}

/// Parses `shared-config on|off|restricted`.
pub(crate) fn shared_config(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    // This call only validates the argument.
    super::global::choice::shared_config(cx, &mut (), args);
    draft.cluster.refuses_pushes = args.get(1) == "off";
    draft.cluster.shared_config = !draft.cluster.refuses_pushes;
    draft.cluster.is_restricted = args.get(1) == "restricted";
}

/// Parses `rollback-on none|failures|lockout|denials`.
pub(crate) fn rollback_on(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    // This call only validates the argument.
    super::global::choice::rollback_on(cx, &mut (), args);
    draft.cluster.rollback_on = Some(args.get(1).to_owned());
}

/// Parses `membership listed|invited`.
pub(crate) fn membership(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) && !matches!(args.get(1), "listed" | "invited") {
        cx.error(args, 1, "'membership' expects 'listed' or 'invited'.");
    }
    draft.cluster.is_invited = args.get(1) == "invited";
}

/// Parses `bootstrap auto|manual`.
pub(crate) fn bootstrap(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match single_argument(cx, args, "'auto' or 'manual'") {
        Some(word @ ("auto" | "manual")) => draft.cluster.bootstraps_automatically = word == "auto",
        Some(other) => cx.error(args, 1, format!("'bootstrap' expects 'auto' or 'manual', not '{other}'.")),
        None => {}
    }
}

/// Parses `pair on|off`, which enables failover between two nodes without a quorum.
pub(crate) fn pair(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    draft.cluster.pair = on_off(cx, args).unwrap_or(draft.cluster.pair);
}

/// Parses `tie-breaker IP`.
pub(crate) fn tie_breaker(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some(text) = single_argument(cx, args, "an IP address") else { return };
    match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() && !ip.is_loopback() => {
            draft.cluster.tie_breaker = Some(ip)
        }
        _ => {
            cx.error(args, 1, format!("'tie-breaker' expects the IP address of another host, not '{text}'."))
        }
    }
}

/// Parses `notify-verify COMMAND [interval TIME]`.
pub(crate) fn notify_verify(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() || args.has(2) && (args.get(2) != "interval" || args.get(3).is_empty()) {
        cx.error(args, 0, "'notify-verify' expects a command, optionally followed by 'interval <time>'.");
        return;
    }
    let interval =
        if args.has(2) { cx.time(args, 3, "ms", "'notify-verify'") } else { Some(VERIFY_INTERVAL) };
    let Some(interval) = interval else { return };
    if cx.reject_extra_args(args, 3) {
        return;
    }

    if interval.is_zero() {
        cx.error(args, 3, "'notify-verify' : the interval must be greater than 0.");
    } else {
        draft.cluster.verify = Some((args.get(1).to_owned(), interval));
    }
}

/// Parses `spread on|off`.
pub(crate) fn spread(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    draft.cluster.spread = on_off(cx, args).unwrap_or(draft.cluster.spread);
}

/// Parses a single `on` or `off` argument. Returns `None` after reporting an error.
fn on_off(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<bool> {
    match single_argument(cx, args, "'on' or 'off'")? {
        "on" => Some(true),
        "off" => Some(false),
        other => {
            let text = format!("'{}' expects 'on' or 'off', not '{other}'.", args.get(0));
            cx.error(args, 1, text);
            None
        }
    }
}

/// Parses `prefer NODE...`.
pub(crate) fn prefer(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'prefer' expects node names, highest priority first.");
        return;
    }
    draft.cluster.preferred = args.owned(1);
}

/// Parses `notify COMMAND [timeout TIME]`.
pub(crate) fn notify(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let command = args.get(1).to_owned();
    if command.is_empty() || (args.has(2) && (args.get(2) != "timeout" || args.get(3).is_empty())) {
        cx.error(args, 0, "'notify' expects a command, optionally followed by 'timeout <time>'.");
        return;
    }

    let timeout = if args.has(2) { cx.time(args, 3, "ms", "'notify'") } else { Some(NOTIFY_TIMEOUT) };
    if cx.reject_extra_args(args, 3) {
        return;
    }
    match timeout {
        Some(timeout) if timeout.is_zero() => {
            cx.error(args, 3, "'notify' : 'timeout' must be greater than 0.")
        }
        Some(timeout) => draft.cluster.notify = Some(Notify { command, timeout }),
        None => {}
    }
}

/// Parses `pause-grace TIME`.
pub(crate) fn pause_grace(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    /// Time after which a node without a lease closes its connections in any case.
    const MAX_GRACE: Duration = Duration::from_secs(10);
    if single_argument(cx, args, "a time").is_none() {
        return;
    }
    match cx.time(args, 1, "ms", "'pause-grace'") {
        Some(time) if time > MAX_GRACE => cx.error(args, 1, "'pause-grace' must be at most 10s."),
        time => draft.cluster.pause_grace = time,
    }
}

/// Parses `track-bgp auto|on|off`.
pub(crate) fn track_bgp(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match single_argument(cx, args, "'auto', 'on' or 'off'") {
        Some("auto") => draft.cluster.track_bgp = None,
        Some(word @ ("on" | "off")) => draft.cluster.track_bgp = Some(word == "on"),
        Some(other) => {
            cx.error(args, 1, format!("'track-bgp' expects 'auto', 'on' or 'off', not '{other}'."))
        }
        None => {}
    }
}

#[cfg(test)]
mod tests;
