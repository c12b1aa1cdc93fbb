//! The `when` converter, which passes its input on only if a condition holds.

use haproxy_cfg_parser::model::{self, Arg, Call};
use lb_proxy::base::sample::Sample;
use lb_proxy::compile::Context;
use lb_proxy::model::exchange::{Exchange, Phase};
use lb_proxy::model::log::has_failed;
use lb_proxy::model::sample::Expr;
use lb_proxy::model::sample::converter::{Built, with};
use lb_proxy::model::sample::fetch::Args;
use std::sync::atomic::Ordering::Relaxed;

/// Compiles `when([!]CONDITION[,ACL])`.
pub(crate) fn build(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let text = args.required(0)?;
    let expected = !text.starts_with('!');
    let name = text.strip_prefix('!').unwrap_or(text);

    let holds: fn(&Exchange) -> bool = match name {
        "error" => has_failed,
        "normal" => |exchange| !has_failed(exchange),
        "forwarded" => |exchange| exchange.service.is_none() && has_tried_server(exchange),
        "toapplet" => |exchange| exchange.service.is_some(),
        "processed" => |exchange| exchange.service.is_some() || has_tried_server(exchange),
        "stopping" => |_| lb_wire::process::live().stopping.load(Relaxed),
        "acl" => return on_acl(args, expected, context),
        _ => {
            return Err(format!(
                "expects 'error', 'forwarded', 'normal', 'processed', 'stopping', 'toapplet' or 'acl', optionally \
                 preceded by '!', but got '{text}'"
            ));
        }
    };

    if args.bytes(1).is_some() {
        return Err(format!("'{name}' takes no argument"));
    }
    with((), move |(), input, exchange| (holds(exchange) == expected).then_some(input))
}

/// Returns whether a connection to a server was attempted, with or without success.
fn has_tried_server(exchange: &Exchange) -> bool {
    let has_left_queue =
        exchange.times.dequeued.is_some() && !matches!(exchange.termination.phase, Phase::Queue);
    exchange.times.connected.is_some() || (exchange.server.is_some() && has_left_queue)
}

fn on_acl(args: &Args<'_>, expected: bool, context: &mut Context<'_>) -> Built {
    let name = args.text(1)?.ok_or("'acl' requires the name of an ACL")?;
    let call = model::Expr {
        fetch: Call { name: "acl", args: vec![Arg::Str(name.into())] },
        converters: Vec::new(),
        text: format!("acl({name})"),
        place: context.here.clone(),
    };
    let acl =
        Expr::compile(&call, context, args.place).ok_or_else(|| format!("cannot use the ACL '{name}'"))?;
    with(acl, move |acl, input, exchange| {
        (matches!(acl.eval(exchange), Some(Sample::Bool(true))) == expected).then_some(input)
    })
}
