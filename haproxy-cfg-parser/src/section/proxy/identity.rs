//! Parses a proxy's `mode`, `id`, `description`, `disabled` and `enabled` lines.

use crate::context::{Args, Cx};
use crate::model::Mode;
use crate::section::draft::Draft;
use crate::value;

pub(crate) fn mode(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if cx.reject_extra_args(args, 1) {
        return;
    }
    draft.proxy.mode = match args.get(1) {
        "http" => Mode::Http,
        "tcp" => Mode::Tcp,
        "log" => Mode::Other("log"),
        "spop" => Mode::Other("spop"),
        "haterm" => Mode::Other("haterm"),
        other => {
            let text = match other {
                "health" => "'mode health' doesn't exist anymore. Please use 'http-request return status 200' instead.".to_owned(),
                _ => format!("unknown proxy mode '{other}'."),
            };
            cx.error(args, 1, text);
            match other {
                "udp" | "dns" => cx.help("balance UDP in a `udp-lb` section".into()),
                "https" | "ssl" | "tls" => {
                    cx.help("write `mode http` or `mode tcp`, and `ssl crt FILE` on the `bind` line".into())
                }
                "h2" | "http2" | "grpc" => cx.help("write `mode http`, which includes HTTP/2".into()),
                "h3" | "http3" | "quic" => {
                    cx.help("write `mode http`, and `quic4@` before a `bind` address".into())
                }
                _ => {}
            }
            return;
        }
    };
}

pub(crate) fn id(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let here = cx.location_prefix();
    if args.get(1).is_empty() {
        cx.alert_word(args, 0, format!("{here}: 'id' expects an integer argument."));
        return;
    }
    match u32::try_from(value::lenient_integer(args.get(1))) {
        Ok(id) if id > 0 => {
            if !cx.named.insert(("proxy id", id.to_string())) {
                report_duplicate_id(cx, draft, args, id);
            }
            draft.proxy.id = Some(id);
        }
        _ => cx.alert_word(args, 1, format!("{here}: custom id has to be > 0.")),
    }
    cx.reject_extra_args(args, 1);
}

/// Reports an error if an earlier proxy has the same `id`.
fn report_duplicate_id(cx: &mut Cx<'_>, draft: &Draft, args: &Args<'_>, id: u32) {
    let Some(other) = cx.proxy_ids.get(&id).and_then(|index| cx.config.proxies.get(*index)) else { return };
    let name = &draft.proxy.name;
    let kind = draft.proxy.kind.title();
    let other = format!("{} {} (declared at {})", other.kind.title(), other.name, other.place);
    let text = format!("{}: {kind} {name} reuses same custom id as {other}.", cx.location_prefix());
    cx.alert_word(args, 1, text);
}

pub(crate) fn description(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        let here = cx.location_prefix();
        cx.alert_word(args, 0, format!("{here}: 'description' expects a string argument."));
        return;
    }
    draft.proxy.description = Some(args.rest(1).join(" "));
}

pub(crate) fn disabled(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    cx.reject_extra_args(args, 0);
    draft.proxy.disabled = true;
}

pub(crate) fn enabled(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    cx.reject_extra_args(args, 0);
    draft.proxy.disabled = false;
}
