//! The subcommands that run the runtime command of the same name, such as `lb cluster maintenance`.

use super::moves::MoveWatch;
use crate::cli::Fallible;
use crate::cli::message::{note, show};
use crate::commands::client::Target;
use crate::commands::ctl::escape;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use lb_cluster::status::OperatorCommand;
use lexopt::prelude::*;
use std::net::IpAddr;
use std::time::Duration;

pub(super) const MAINTENANCE_USAGE: &str = "\
Usage: lb cluster maintenance [-f FILE] [--socket ADDRESS] on|off [NODE]

Drains a node, by default this one, and keeps the VIPs off it; or puts it back into service.

'on' waits up to 30 s until other nodes hold the VIPs. Otherwise it exits with 1, and the node stays in maintenance.
It then waits up to 15 s for a check of the open connections, and prints the result.
";

pub(super) const STEP_DOWN_USAGE: &str = "\
Usage: lb cluster step-down [-f FILE] [--socket ADDRESS] [NODE] [VIP]

Moves the VIPs, or with 'spread on' the given one, to NODE. That works on any node, and suspends 'prefer' until it is
changed, or NODE loses the VIPs. Without NODE, moves this node's VIPs to another node.

Exits with 1 if they stay. Waits up to 15 s for a check of the open connections, and exits with 3 if the move has
broken them.
";

/// Long enough for `add-node`, which transfers the replicated state.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A command for the node at `target`.
struct Order {
    name: &'static str,
    target: Target,
    operands: Vec<String>,
}

impl Order {
    /// Runs `cluster NAME`, and prints the response.
    fn send(&self) -> Result<(), String> {
        let command = format!("cluster {} {}", self.name, self.operands.join(" "));
        let response = self.target.query(&command, TIMEOUT).map_err(super::status::explain)?;
        show(&response);
        Ok(())
    }
}

pub(super) fn maintenance(words: &[String]) -> Fallible<u8> {
    let order = parse("maintenance", words, "'on' or 'off', and at most one node", 1..=2)?;
    let node = order.operands.get(1).map(String::as_str);
    let name = node.unwrap_or("This node");
    let is_on = order.operands.first().is_some_and(|mode| mode == "on");
    if !is_on {
        order.send()?;
        note(&format!("{name} is out of maintenance."));
        return Ok(0);
    }

    let watch = MoveWatch::of_node(&order.target, node);
    order.send()?;
    watch.wait_until_vacated(node).map_err(|cause| format!("The node is in maintenance, but {cause}"))?;
    note(&format!("{name} is in maintenance, and holds no VIP."));
    // Scripts reboot the node after a success. Lost connections must not stop them: their clients may just have left.
    watch.report_connections();
    Ok(0)
}

pub(super) fn step_down(words: &[String]) -> Fallible<u8> {
    let order = parse("step-down", words, "at most one node and one VIP", 0..=2)?;
    let watch = MoveWatch::of_holders(&order.target);
    order.send()?;
    // With a node, the response has reported the completed move.
    if order.operands.iter().any(|word| word.parse::<IpAddr>().is_err()) {
        return Ok(watch.report_connections());
    }
    let vips = order.operands.first().map_or("its VIPs", String::as_str);
    note(&format!("This node is handing over {vips}; 'lb cluster status' shows the new holder."));
    watch.wait_until_released().map_err(|cause| format!("The node has tried to step down, but {cause}"))?;
    Ok(watch.report_connections())
}

/// Returns the help of a command that [`forward`] runs.
pub(super) fn usage(command: &OperatorCommand) -> String {
    let name = command.name();
    let synopsis = command.synopsis();
    format!(
        "Usage: lb cluster {name} [-f FILE] [--socket ADDRESS] {synopsis}\n\n{name}: {}.\n",
        command.summary()
    )
}

/// Runs a command whose operands the node checks.
pub(super) fn forward(command: &OperatorCommand, words: &[String]) -> Fallible<u8> {
    let order = parse(command.name(), words, command.synopsis(), 0..=usize::MAX)?;
    order.send()?;
    // The runtime command's response is empty, which scripts test for.
    if let ("remove-node", [node]) = (order.name, order.operands.as_slice()) {
        note(&format!("{node} was removed from the cluster."));
    }
    Ok(0)
}

/// Parses the arguments of `lb cluster NAME`. `expected` describes the operands, for an error message.
fn parse(
    name: &'static str,
    words: &[String],
    expected: &str,
    operand_count: std::ops::RangeInclusive<usize>,
) -> Fallible<Order> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut operands = Vec::new();
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Value(word) => operands.push(escape(&word.string()?)),
            other => return Err(other.unexpected().into()),
        }
    }
    if !operand_count.contains(&operands.len()) || operands.iter().any(|word| word.contains(char::is_control))
    {
        return Err(wrong_usage(format!("Expected {expected}.")));
    }
    Ok(Order { name, target, operands })
}
