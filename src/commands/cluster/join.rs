//! `lb cluster invite` prints a token on a member, and `lb cluster join` redeems it on the new node.
//!
//! The new node creates a key and presents it to the inviting node with the token. It receives its [`Enrollment`],
//! which is its identity in the cluster, and the configuration files. A token works for only one key, so the key is
//! saved first as an [`Attempt`], from which an interrupted run can continue.

use super::address::{self, Requested};
use super::push;
use super::start::{self, Parsed};
use crate::cli::Fallible;
use crate::cli::message::show;
use crate::commands::client::{Target, default_file};
use crate::commands::ctl::escape;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use crate::load::cluster::{enrollment, host, kept};
use haproxy_cfg_parser::model::Holding;
use haproxy_cfg_parser::raw;
use lb_consensus::state::Member;
use lb_consensus::transport::Error;
use lb_consensus::transport::join::{self, Enrollment, Token};
use lb_proxy::change::deploy::{Bundle, Stored, is_file_name};
use lb_push::disk::tree::{Tree, write_private};
use lexopt::prelude::*;
use serde::{Deserialize, Serialize};
use std::io::{IsTerminal, stdin, stdout};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

pub(super) const INVITE_USAGE: &str = "\
Usage: lb cluster invite [OPTIONS] NAME

Prints a token with which one machine can join as NAME. The name of a failed node replaces that node.
    -f FILE, --socket ADDRESS  as for 'lb ctl'
    --witness     the node only votes
    --from IP     accept the token only from this address
    --valid TIME  how long the token works (default: 1h; at most 7d)
    --cancel      make the token of NAME invalid
    --list        list this node's open invitations, and need no NAME
";

pub(super) const USAGE: &str = "\
Usage: lb cluster join [OPTIONS] TOKEN

Fetches the cluster's configuration and files, and starts or reloads lb as a new node. With '-' as TOKEN,
reads it from the standard input. Files that it replaces are kept as .NAME.before-join.
A node that joins again, as after a change of its address, restarts with a new key and an empty data-dir.
A running lb loses its runtime changes and stick tables, and receives the cluster's.
A second run with the same token continues an interrupted one, and otherwise changes nothing.
    -f FILE              where to write the configuration (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)
    --address IP[:PORT]  this node's address (default: the one that reaches the inviting node, and its port)
    --no-start           only write the files; start lb within an hour
";

const INVITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The key with which this machine redeems a token. It is stored first, because the inviting node accepts a used token
/// again only with the same key.
#[derive(Serialize, Deserialize)]
struct Attempt {
    /// The encoded token.
    token: String,
    /// The node's new key, name and address, which the cluster has not confirmed yet.
    draft: Enrollment,
}

/// Parses a time whose default unit is the second.
fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let time = haproxy_cfg_parser::parse_time(text).ok_or("expected a time, such as 10m")?;
    Ok(time.as_secs())
}

pub(super) fn invite(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut name = None;
    let mut options = String::new();
    let mut is_list = false;
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("list") => is_list = true,
            Long("cancel") => options += " cancel",
            Long("witness") => options += " witness",
            Long("from") => options += &format!(" from {}", parser.value()?.parse::<IpAddr>()?),
            Long("valid") => options += &format!(" valid {}", parser.value()?.parse_with(parse_seconds)?),
            Value(word) if name.is_none() => name = Some(word.string()?),
            other => return Err(other.unexpected().into()),
        }
    }

    if is_list && name.is_none() && options.is_empty() {
        let invitations =
            target.query("show cluster invitations", INVITE_TIMEOUT).map_err(super::status::explain)?;
        show(&invitations);
        return Ok(0);
    }

    let name = name
        .filter(|name| !is_list && !name.is_empty() && !name.contains('\n'))
        .ok_or_else(|| wrong_usage("Expected either the name of a node or '--list'."))?;
    let token = target
        .query(&format!("cluster invite {}{options}", escape(&name)), INVITE_TIMEOUT)
        .map_err(super::status::explain)?;
    if stdout().is_terminal() && options != " cancel" {
        show(&format!("Run this on {name}:\n\n    lb cluster join {token}"));
    } else {
        show(&token);
    }
    Ok(0)
}

pub(super) fn run(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut file = default_file();
    let mut token = None;
    let mut requested = Requested::default();
    let mut should_start = true;
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => file = path_value(&mut parser)?,
            Long("address") => requested = Requested::parse(&parser.value()?.string()?)?,
            Long("no-start") => should_start = false,
            Value(word) if word == "-" => token = stdin().lines().next().transpose()?,
            Value(word) if token.is_none() => token = Some(word.string()?),
            other => return Err(other.unexpected().into()),
        }
    }

    let token = token.ok_or_else(|| wrong_usage("Expected a token from 'lb cluster invite'."))?;
    let token = Token::decode(&token).ok_or("This is not a complete token from 'lb cluster invite'.")?;
    join(&token, &file, requested, should_start)
}

/// Returns the key of an interrupted attempt with the same token.
fn earlier_draft(attempt_path: &Path, token: &str) -> Option<Enrollment> {
    let text = host::read_private(attempt_path, None).ok()?;
    let attempt: Attempt = serde_json::from_slice(&text).ok()?;
    (attempt.token == token).then_some(attempt.draft)
}

fn join(token: &Token, file: &Path, requested: Requested, should_start: bool) -> Fallible<u8> {
    let inviter = &token.inviter.member;
    // Everything that can be checked here comes before the token is used up.
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    let tree = start::enter_config_directory(file)?;
    tree.check_writable()?;

    // Recognise an earlier run, whether it has finished or not.
    let encoded_token = token.encode();
    let attempt_path = tree.hidden("join");
    let draft = earlier_draft(&attempt_path, &encoded_token);
    let earlier_data_dir = Parsed::installed(&tree).section.map(|(data_dir, _)| data_dir);
    if let Some(data_dir) = &earlier_data_dir {
        let known = start::current_enrollment(data_dir);
        let has_same_name = known.as_ref().is_some_and(|node| node.me.name == token.name);
        let is_same_node = known.is_some_and(|node| {
            node.me.name == token.name
                && node.inviter.as_ref() == Some(inviter)
                && requested.allows(node.me.address)
        });
        let has_finished = match start::recorded_input(data_dir) {
            Some(used) => used == encoded_token,
            None => draft.is_none(),
        };
        if is_same_node && has_finished {
            start::finish_repeated_run(&tree, data_dir, &token.name, should_start)?;
            return Ok(0);
        }
        if draft.is_none() && !has_same_name {
            enrollment::require_vacant(data_dir)?;
        }
    }

    let port = requested.port.unwrap_or(inviter.address.port());
    let ip = requested.ip_towards(inviter.address.ip(), &[])?;
    let address = address::require_free(SocketAddr::new(ip, port))?;
    let (node, mut cluster_files) = redeem(token, address, draft, &attempt_path)?;

    let Parsed { config, section } = Parsed::new(&cluster_files.bundle.config);
    let (data_dir, section_copy) =
        section.ok_or("The inviting node's first file has no 'cluster' section.")?;
    if let Some(earlier_data_dir) = &earlier_data_dir
        && let Some(known) = start::current_enrollment(earlier_data_dir)
        && !known.has_key_of(&node)
    {
        if node.replaces(&known) {
            retire_predecessor(&tree, earlier_data_dir)?;
        }
        enrollment::require_vacant(earlier_data_dir)?;
    }
    if !node.me.witness
        && let Some(cluster) = &config.cluster
    {
        for vip in cluster.addresses.iter().filter(|vip| vip.holding != Holding::BindOnly) {
            address::require_absent(vip.ip).map_err(|error| format!("{error} Then repeat this command."))?;
        }
    }

    if !start::current_enrollment(&data_dir).is_some_and(|known| known.has_key_of(&node)) {
        enrollment::write(&data_dir, &node)?;
    }
    // If the inviting node's file has no `cluster` section, that node has appended its saved copy. Remove the copy
    // again, so that all nodes have the same file, and save it separately.
    kept::detach(&mut cluster_files.bundle.config, &section_copy);
    install(&tree, cluster_files.bundle)?;
    kept::save(&tree.path, &section_copy)?;
    start::record_input(&data_dir, &encoded_token)?;
    std::fs::remove_file(&attempt_path)?;

    start::check(&tree).map_err(|error| {
        format!(
            "{error}The token was accepted. Provide what is missing on this machine, and within an hour start lb or \
             repeat this command."
        )
    })?;
    show(&format!("Wrote {}.\n", tree.path.display()));
    if start::is_running(&tree) {
        show("The cluster's runtime changes and stick tables replace those of the lb that runs here.\n");
    }
    if should_start {
        start::start(&tree, &data_dir)?;
    }
    Ok(0)
}

/// Stops the node that the new one replaces on this machine, and vacates its data directory.
fn retire_predecessor(tree: &Tree, data_dir: &str) -> Fallible<()> {
    if tree.directory().canonicalize()?.starts_with(raw::path(data_dir).canonicalize()?) {
        return Err(format!(
            "The data-dir {data_dir} contains the configuration; give it its own directory."
        )
        .into());
    }
    start::stop(tree)
        .map_err(|error| format!("Cannot stop lb: {error}. Stop it, and repeat this command."))?;
    enrollment::set_aside(data_dir).map_err(|error| format!("Cannot empty {data_dir}: {error}."))?;
    show(&format!("Moved this node's earlier state to {data_dir}/before-join.\n"));
    Ok(())
}

/// Redeems `token` with the key of an earlier attempt's `draft`, or with a new key that it stores at `attempt_path`.
fn redeem(
    token: &Token,
    address: SocketAddr,
    draft: Option<Enrollment>,
    attempt_path: &Path,
) -> Fallible<(Enrollment, Stored)> {
    let is_first_attempt = draft.is_none();
    let me = Member { name: token.name.clone(), address, witness: false };
    let mut draft = match draft {
        Some(draft) => draft,
        None => Enrollment::new(me.clone())?,
    };
    draft.me = me;
    let attempt = Attempt { token: token.encode(), draft };
    write_private(attempt_path, &serde_json::to_vec(&attempt)?)?;

    let error = match join::redeem::<Stored>(token, attempt.draft) {
        Ok(joined) => return Ok(joined),
        Err(error) => error,
    };
    if is_first_attempt && matches!(error, Error::Refused(_)) {
        let _ = std::fs::remove_file(attempt_path); // a leftover key is harmless
    }
    let inviter = &token.inviter.member;
    Err(format!("Cannot join through {} at {}: {error}.", inviter.name, inviter.address).into())
}

/// Writes the cluster's files, and keeps those that they replace.
fn install(tree: &Tree, mut bundle: Bundle) -> Result<(), String> {
    bundle.files.retain(|name, content| is_file_name(name) && content.is_some());
    let files =
        bundle.files.iter().filter_map(|(name, content)| Some((tree.path_of(name), content.as_ref()?)));
    for (path, content) in files.chain([(tree.path.clone(), &bundle.config)]) {
        if let Some(before) = std::fs::read(&path).ok().filter(|before| before != content) {
            write_private(&lb_push::disk::tree::hidden(&path, "before-join"), &before)?;
        }
    }
    tree.replace(&bundle, &Default::default())?;
    // The bundle also contained state files, which lb changes at run time. Install the configuration a second time
    // without them, so that the manifest (the list of files that pushes manage) does not name them.
    tree.replace(&push::files::bundle_installed(tree, bundle.config), &Default::default())
}
