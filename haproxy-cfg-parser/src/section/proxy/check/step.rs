//! Parses the `connect`, `send`, `comment` and variable rules of health checks.

use super::{CHECK_STAGES, format};
use crate::context::{Args, Cx};
use crate::expr;
use crate::model::{Action, Address, CheckAction, CheckConnect, CheckStep};
use crate::rule::{self, Reader};
use crate::value;

/// Returns the argument of the option at word `at`, or an error if it is missing.
pub(super) fn value<'a>(args: &Args<'a>, at: usize, expected: &str) -> Result<&'a str, String> {
    match args.get(at + 1) {
        "" => Err(format!("'{}' expects {expected} as argument", args.get(at))),
        word => Ok(word),
    }
}

pub(super) fn comment(cx: &Cx<'_>, args: &Args<'_>) -> Result<CheckStep, String> {
    match args.get(2) {
        "" => Err("expects a string as argument".into()),
        text => Ok(CheckStep {
            action: CheckAction::Comment(text.into()),
            comment: None,
            place: cx.place.clone(),
        }),
    }
}

pub(super) fn connect(cx: &mut Cx<'_>, args: &Args<'_>, before: &[CheckStep]) -> Result<CheckStep, String> {
    let first =
        before.iter().find(|step| !matches!(step.action, CheckAction::Comment(_) | CheckAction::Variable(_)));
    if first.is_some_and(|step| !matches!(step.action, CheckAction::Connect(_))) {
        return Err("first step MUST also be a 'connect', optionally preceded by a 'set-var', an 'unset-var' or a 'comment', when there is a 'connect' step in the tcp-check ruleset".into());
    }

    let mut connect = CheckConnect::default();
    let mut comment = None;
    let mut at = 2;
    while args.has(at) && !args.get(at).is_empty() {
        let word = args.get(at);
        match word {
            "default" => connect.default = true,
            "send-proxy" => connect.send_proxy = true,
            "via-socks4" => connect.via_socks4 = true,
            "linger" => connect.linger = true,
            "ssl" => connect.ssl = true,
            "addr" => {
                connect.address = Some(
                    address(cx, value(args, at, "<ipv4|ipv6>")?)
                        .map_err(|error| format!("'{word}' : {error}"))?,
                )
            }
            "port" => port(cx, value(args, at, "a port number or a sample expression")?, &mut connect)?,
            "proto" => connect.proto = Some(value(args, at, "a MUX protocol")?.into()),
            "sni" => connect.sni = Some(value(args, at, "a string")?.into()),
            "alpn" => connect.alpn = Some(value(args, at, "a string")?.into()),
            "comment" => comment = Some(value(args, at, "a string")?.to_owned()),
            _ => {
                return Err(format!(
                    "expects 'comment', 'port', 'addr', 'send-proxy', 'ssl', 'sni', 'alpn' or 'via-socks4', 'linger', 'default' but got '{word}' as argument."
                ));
            }
        }
        let is_flag = matches!(word, "default" | "send-proxy" | "via-socks4" | "linger" | "ssl");
        at += if is_flag { 1 } else { 2 };
    }
    Ok(CheckStep { action: CheckAction::Connect(Box::new(connect)), comment, place: cx.place.clone() })
}

/// Parses the destination address of a health check.
pub(crate) fn address(cx: &Cx<'_>, text: &str) -> Result<Address, String> {
    let address = value::address(text, &cx.env).map_err(|error| error.to_string())?;
    Ok(cx.select_destination_family(address, text))
}

fn port(cx: &mut Cx<'_>, text: &str, connect: &mut CheckConnect) -> Result<(), String> {
    if let Ok(number) = text.parse::<u64>() {
        connect.port = u16::try_from(number).ok().filter(|port| *port > 0);
        connect.port_expr = None;
        return match connect.port {
            Some(_) => Ok(()),
            None => Err(format!(
                "expects a valid TCP port (from range 1 to 65535) or a sample expression, got {text}."
            )),
        };
    }
    connect.port = None;
    connect.port_expr = Some(super::sample(cx, text, "port expression")?);
    Ok(())
}

pub(super) fn send(cx: &mut Cx<'_>, args: &Args<'_>) -> Result<CheckStep, String> {
    let word = args.get(1);
    let binary = word.starts_with("send-binary");
    let data = value(args, 1, if word == "send-binary" { "a binary string" } else { "a string" })?;
    let mut comment = None;
    let mut at = 3;
    while args.has(at) && !args.get(at).is_empty() {
        if args.get(at) != "comment" {
            return Err(format!("expects 'comment' but got '{}' as argument.", args.get(at)));
        }
        comment = Some(value(args, at, "a string")?.to_owned());
        at += 2;
    }

    let action = if word.ends_with("-lf") {
        CheckAction::SendFormat(format(cx, data)?, binary)
    } else if binary {
        let bytes =
            binary_string(data).map_err(|error| format!("'{data}' invalid binary string ({error}).\n"))?;
        CheckAction::Send(bytes)
    } else {
        CheckAction::Send(crate::raw::bytes(data).into_owned())
    };
    Ok(CheckStep { action, comment, place: cx.place.clone() })
}

/// Decodes a hexadecimal string. The errors have HAProxy's wording.
pub(super) fn binary_string(text: &str) -> Result<Vec<u8>, &'static str> {
    hex::decode(text).map_err(|error| match error {
        hex::FromHexError::OddLength => "an even number of hex digit is expected",
        _ => "an hex digit is expected",
    })
}

/// Parses `set-var(NAME) EXPR`, `set-var-fmt(NAME) FORMAT` or `unset-var(NAME)`.
pub(super) fn variable(cx: &mut Cx<'_>, args: &Args<'_>, name: &'static str) -> Result<CheckStep, String> {
    let word = args.get(1);
    let paren = word.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    let mut reader = Reader::new(cx, *args, 2, expr::ExprContext::new(CHECK_STAGES), paren, word);
    let parsed = match name {
        "set-var" => rule::set_var(&mut reader),
        "set-var-fmt" => rule::set_var_fmt(&mut reader),
        _ => rule::unset_var(&mut reader),
    }?;

    let next = reader.position();
    if args.has(next) {
        return Err(format!("unexpected argument '{}'", args.get(next)));
    }
    let action = CheckAction::Variable(Action { name, args: parsed });
    Ok(CheckStep { action, comment: None, place: cx.place.clone() })
}
