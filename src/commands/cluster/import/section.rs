//! Writes the `cluster` section.

use super::machine::Machine;
use super::merge::{self, SharedGroup};
use super::nodes::{self, Node};
use super::notes::Notes;
use super::script::Script;

const DATA_DIR: &str = "/var/lib/lb";

/// Returns the lines of the section, without its header and the notes.
pub(super) fn lines(machines: &[Machine], notes: &mut Notes) -> Result<Vec<String>, String> {
    let nodes = nodes::list(machines, notes);
    let mut groups = merge::groups(machines, &nodes, notes);
    if groups.len() > 1 {
        groups.retain(|group| !group.vips.is_empty());
    }
    let scripts: Vec<&Script> =
        machines.iter().flat_map(|machine| &machine.groups).flat_map(|group| &group.scripts).collect();
    let has_vips = groups.iter().any(|group| !group.vips.is_empty());
    if !has_vips && scripts.iter().all(|script| script.keyword != "notify-master") {
        return Err("nothing to fail over: no instance has a valid VIP or a script for the master".to_owned());
    }

    let mut lines = vec!["membership invited".to_owned(), "shared-config restricted".to_owned()];
    if nodes.len() == 2 {
        lines.push("pair on".to_owned());
        notes.remark(
            "'pair on': the gateway must be reachable, or set 'tie-breaker'; a witness rules out split brain",
        );
    } else if nodes.len().is_multiple_of(2) {
        notes.remark("with an even number of nodes, a witness lets the cluster survive one more failure");
    }
    if !has_vips {
        notes
            .remark("'notify-master' runs once; if it moves an address, consider 'notify', which is retried");
    }

    write_vips(&groups, &mut lines, notes);
    match script_user(machines, notes) {
        Some(user) => lines.push(format!("script-user {user}")),
        None if scripts.is_empty() => {}
        None => notes
            .remark("scripts run as root; if the user keepalived_script exists, name it in 'script-user'"),
    }
    write_settings(&groups, &mut lines);
    if nodes.len() > 2
        && let Some(line) = election_timeout(machines)
    {
        lines.push(line);
    }
    lines.push(format!("data-dir {DATA_DIR}"));
    lines.extend(setup_comments(&nodes));
    Ok(lines)
}

fn write_vips(groups: &[SharedGroup], lines: &mut Vec<String>, notes: &mut Notes) {
    let prefer = |group: &SharedGroup| {
        (!group.preferred.is_empty()).then(|| format!("prefer {}", group.preferred.join(" ")))
    };
    if let [group] = groups {
        if let Some(line) = prefer(group) {
            lines.push(line);
        }
        lines.extend(group.vips.iter().map(|vip| vip.line()));
        return;
    }

    lines.push("spread on".to_owned());
    for group in groups {
        let Some((first, others)) = group.vips.split_first() else { continue };
        match prefer(group) {
            Some(clause) => lines.push(format!("{} {clause}", first.line())),
            None => {
                lines.push(first.line());
                notes.remark("'spread on': without 'prefer', the nth group of VIPs returns to the nth node");
            }
        }
        lines.extend(others.iter().map(|vip| format!("{} with {}", vip.line(), first.ip)));
    }
}

/// Writes each group's lines. If there are several groups, a line names its group's first VIP, unless it is a check
/// that all groups have.
fn write_settings(groups: &[SharedGroup], lines: &mut Vec<String>) {
    for (index, group) in groups.iter().enumerate() {
        let scope = match group.vips.first() {
            Some(vip) if groups.len() > 1 => format!(" for {}", vip.ip),
            _ => String::new(),
        };
        for check in &group.checks {
            if !groups.iter().all(|other| other.checks.contains(check)) {
                lines.push(format!("{check}{scope}"));
            } else if index == 0 {
                lines.push(check.clone());
            }
        }
        lines.extend(group.settings.iter().map(|line| format!("{line}{scope}")));
    }
}

fn script_user<'a>(machines: &'a [Machine], notes: &mut Notes) -> Option<&'a String> {
    let user = machines.iter().find_map(|machine| machine.script_user.as_ref());
    if machines.iter().any(|machine| machine.script_user.as_ref() != user) {
        notes.add_todo("'script_user' differs between machines; check 'script-user'");
    }
    user
}

/// Returns an `election-timeout` if `advert_int` makes keepalived faster than lb's default. A VRRP backup waits for
/// three advertisements.
fn election_timeout(machines: &[Machine]) -> Option<String> {
    let seconds = machines.iter().filter_map(|machine| machine.advert_interval).reduce(f64::min)?;
    let max_millis = (seconds * 3000.0).max(60.0);
    (seconds < 0.1).then(|| format!("election-timeout {:.0}ms {max_millis:.0}ms", max_millis / 2.0))
}

/// Returns the comments that name the nodes, because `prefer` and scripts depend on their names.
fn setup_comments(nodes: &[Node<'_>]) -> [String; 2] {
    let descriptions: Vec<String> = nodes.iter().map(Node::description).collect();
    [
        format!("# Nodes: {}", descriptions.join(", ")),
        "# Use these names in `lb cluster init --name NAME --address IP` and `lb cluster invite NAME`."
            .to_owned(),
    ]
}
