//! The subcommands that run the runtime command of the same name, such as `lb cluster maintenance`.

use crate::cli::Fallible;
use crate::cli::message::{note, show};
use crate::commands::client::Target;
use crate::commands::ctl::escape;
use crate::commands::errors::wrong_usage;
use crate::commands::path_value;
use lb_cluster::status::OperatorCommand;
use lexopt::prelude::*;
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub(super) const MAINTENANCE_USAGE: &str = "\
Usage: lb cluster maintenance [-f FILE] [--socket ADDRESS] on|off [NODE]

Drains a node, by default this one, and keeps the VIPs off it; or puts it back into service.

'on' waits up to 30 s until other nodes hold the VIPs. Otherwise it exits with 1, and the node stays in maintenance.
";

pub(super) const STEP_DOWN_USAGE: &str = "\
Usage: lb cluster step-down [-f FILE] [--socket ADDRESS] [NODE] [VIP]

Moves the VIPs, or with 'spread on' the given one, to NODE. Works on any node, and exits with 0 once NODE holds them.
'prefer' is then suspended until it is changed, or NODE loses the VIPs.

Without NODE, starts to move this node's VIPs to another node.
";

/// Long enough for `add-node`, which transfers the replicated state.
const TIMEOUT: Duration = Duration::from_secs(120);
const MOVE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A command that the node has accepted.
struct AcceptedCommand {
    target: Target,
    operands: Vec<String>,
}

pub(super) fn maintenance(words: &[String]) -> Fallible<u8> {
    let AcceptedCommand { target, operands } =
        run("maintenance", words, "'on' or 'off', and at most one node", 1..=2)?;
    let node = operands.get(1).map(String::as_str);
    let name = node.unwrap_or("This node");
    if operands.first().is_some_and(|mode| mode == "on") {
        wait_for_move(&target, node)?;
        note(&format!("{name} is in maintenance, and holds no VIP."));
    } else {
        note(&format!("{name} is out of maintenance."));
    }
    Ok(0)
}

/// Waits until the VIPs have left `node`, which defaults to the node at `target`.
fn wait_for_move(target: &Target, node: Option<&str>) -> Result<(), String> {
    let deadline = Instant::now() + MOVE_TIMEOUT;
    loop {
        let cause = match super::status::read(target) {
            Ok(status) if status.is_served_without(node.unwrap_or(&status.node)) => return Ok(()),
            Ok(_) => "no other node has taken over its VIPs; see 'lb cluster status'.".to_owned(),
            Err(error) => format!("the holder of its VIPs is unknown: {error}"),
        };
        if Instant::now() >= deadline {
            return Err(format!("The node is in maintenance, but {cause}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(super) fn step_down(words: &[String]) -> Fallible<u8> {
    let command = run("step-down", words, "at most one node and one VIP", 0..=2)?;
    // With a node, the response has reported the completed move.
    if command.operands.iter().any(|word| word.parse::<IpAddr>().is_err()) {
        return Ok(0);
    }
    let vips = command.operands.first().map_or("its VIPs", String::as_str);
    note(&format!("This node is handing over {vips}; 'lb cluster status' shows the new holder."));
    Ok(0)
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
    run(command.name(), words, command.synopsis(), 0..=usize::MAX)?;
    Ok(0)
}

/// Runs `cluster NAME`. `expected` describes the operands, for an error message.
fn run(
    name: &str,
    words: &[String],
    expected: &str,
    operand_count: std::ops::RangeInclusive<usize>,
) -> Fallible<AcceptedCommand> {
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

    let command = format!("cluster {name} {}", operands.join(" "));
    let response = target.query(&command, TIMEOUT).map_err(super::status::explain)?;
    show(&response);
    Ok(AcceptedCommand { target, operands })
}
