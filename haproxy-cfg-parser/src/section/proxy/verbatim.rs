//! Parsers for proxy keywords that have no field of their own and are stored unparsed in
//! `Proxy::others`.

use crate::context::{Args, Cx};
use crate::expr;
use crate::language::reach::Stage;
use crate::section::draft::Draft;
use crate::setting;

/// Stores the line's keyword and unparsed arguments in `Proxy::others`.
pub(crate) fn store_verbatim(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if let Some(name) = super::name_of(args) {
        let words = name.split(' ').count();
        draft.proxy.others.push((name, args.bytes(words), cx.place.clone()));
    }
}

/// Stores the line unparsed, after checking that it has an argument.
pub(crate) fn store_with_argument(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let Some(name) = super::name_of(args) else { return };
    if args.get(name.split(' ').count()).is_empty() {
        cx.error(args, 0, format!("'{name}' expects an argument."));
        return;
    }
    store_verbatim(cx, draft, args);
}

/// Parses `engine native` and `engine pingora [APPLICATION]`.
pub(crate) fn engine(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let max_arguments = match args.get(1) {
        "native" => 1,
        "pingora" => 2,
        _ => {
            cx.error(args, 1, "'engine' expects 'native', or 'pingora' and an optional application name.");
            return;
        }
    };
    if !cx.reject_extra_args(args, max_arguments) {
        store_verbatim(cx, draft, args);
    }
}

/// Parses `hash-balance-factor PERCENT`.
pub(crate) fn balance_factor(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'hash-balance-factor' expects an integer argument.");
    } else if matches!(crate::value::lenient_integer(args.get(1)), i64::MIN..=-1 | 1..=100) {
        cx.error(args, 1, "'hash-balance-factor' must be 0 or greater than 100.");
    } else {
        store_verbatim(cx, draft, args);
    }
}

/// Parses `max-keep-alive-queue COUNT`.
pub(crate) fn keep_alive_queue(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'max-keep-alive-queue' expects expects an integer value (or -1 to disable)");
    } else if args.get(1).parse::<i32>().is_err() {
        cx.error(args, 1, "'max-keep-alive-queue' expects an integer value (or -1 to disable).");
    } else {
        store_verbatim(cx, draft, args);
    }
}

/// Parses `max-session-srv-conns COUNT`.
pub(crate) fn session_connections(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).parse::<u32>().is_err() {
        cx.error(args, 0, "'max-session-srv-conns' expects a number. Got no argument");
    } else if !cx.reject_extra_args(args, 1) {
        store_verbatim(cx, draft, args);
    }
}

/// Parses `log-steps STEP[,STEP...]`.
pub(crate) fn log_steps(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let steps =
        || crate::section::log_profile::STEPS.into_iter().filter(|step| !matches!(*step, "error" | "any"));
    match args.get(1).split(',').find(|name| *name != "all" && steps().all(|step| step != *name)) {
        Some(name) => {
            let expected = steps().collect::<Vec<_>>().join(", ");
            cx.error(args, 1, format!("invalid log step name ({name}). Expected values are: {expected}"));
        }
        None => {
            if !cx.reject_extra_args(args, 1) {
                store_verbatim(cx, draft, args);
            }
        }
    }
}

/// Parses `server-state-file-name [FILE]`.
pub(crate) fn state_file(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if !cx.reject_extra_args(args, 1) {
        store_verbatim(cx, draft, args);
    }
}

/// Rejects `monitor-net NETWORK`, which HAProxy has removed. It is not translated, because only the
/// user can decide where the replacement rule belongs among the other rules.
pub(crate) fn monitor_net(cx: &mut Cx<'_>, _: &mut Draft, args: &Args<'_>) {
    let network = args.get(1);
    let source = if network.is_empty() { "src".to_owned() } else { format!("src {network}") };
    cx.error(
        args,
        0,
        format!("'monitor-net' doesn't exist anymore. Please use 'http-request return status 200 if {{ {source} }}' instead."),
    );
    cx.help(format!("write `http-request return status 200 if {{ {source} }}` above the other rules"));
}

/// Parses `use-fcgi-app NAME`, which may be repeated only with the same name.
pub(crate) fn use_fcgi_app(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if draft.proxy.get(setting::USE_FCGI_APP).is_some_and(|earlier| earlier != args.get(1)) {
        cx.error(args, 1, "'use-fcgi-app' : only one fcgi-app supported per backend");
        return;
    }
    store_with_argument(cx, draft, args);
}

/// Parses `http-send-name-header NAME`.
pub(crate) fn send_name_header(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'http-send-name-header' requires a header string.");
        return;
    }
    store_verbatim(cx, draft, args);
}

/// Parses `hash-preserve-affinity always|maxconn|maxqueue`.
pub(crate) fn hash_affinity(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match args.get(1) {
        "always" | "maxconn" | "maxqueue" => store_verbatim(cx, draft, args),
        "" => cx.error(args, 0, "'hash-preserve-affinity' needs a keyword: always, maxconn, maxqueue"),
        other => {
            let text = format!(
                "'hash-preserve-affinity': unknown keyword '{other}'; use always, maxconn or maxqueue"
            );
            cx.error(args, 1, text);
        }
    }
}

/// Parses `force-persist`, `ignore-persist` and `force-be-switch`, which require a condition.
pub(crate) fn conditional(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let word = args.get(0);
    if !matches!(args.get(1), "if" | "unless") {
        cx.error(args, 0, format!("'{word}' requires either 'if' or 'unless' followed by a condition."));
        return;
    }
    match expr::condition(cx, &draft.acls, &args.rest(1), &[Stage::BackendRequest, Stage::FrontendRequest]) {
        Ok(condition) => {
            cx.config.line_conditions.insert(cx.place.clone(), condition);
            store_verbatim(cx, draft, args);
        }
        Err(reason) => cx.error(args, 1, format!("error detected while parsing a '{word}' rule : {reason}.")),
    }
}

/// Parses `quic-initial ACTION [if|unless CONDITION]`.
pub(crate) fn quic_initial(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let action = args.get(1);
    if action == "do-log" {
        cx.refuse(crate::model::Refusal::QuicInitialLog);
        return;
    }
    if !matches!(action, "accept" | "dgram-drop" | "reject" | "send-retry") {
        let text = format!(
            "'quic-initial' expects 'accept', 'dgram-drop', 'reject' or 'send-retry', but got '{action}'."
        );
        cx.error(args, 1, text);
        return;
    }

    match args.get(2) {
        "" => {}
        "if" | "unless" => {
            match expr::condition(cx, &draft.acls, &args.rest(2), &[Stage::FrontendConnection]) {
                Ok(condition) => {
                    cx.config.line_conditions.insert(cx.place.clone(), condition);
                }
                Err(reason) => {
                    let text = format!(
                        "error detected while parsing a 'quic-initial {action}' condition : {reason}."
                    );
                    cx.error(args, 2, text);
                    return;
                }
            }
        }
        other => {
            let text = format!("'quic-initial {action}' expects 'if' or 'unless', but found '{other}'.");
            cx.error(args, 2, text);
            return;
        }
    }
    store_verbatim(cx, draft, args);
}

/// Parses `load-server-state-from-file global|local|none`.
pub(crate) fn server_state(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    match args.get(1) {
        text @ ("global" | "local" | "none") => draft.proxy.load_server_state = Some(text.into()),
        other => {
            cx.error(
                args,
                1,
                format!("'load-server-state-from-file' expects 'global', 'local' or 'none'. Got '{other}'"),
            );
        }
    }
}

/// Accepts any arguments of a keyword that lb rejects by its name.
pub(crate) fn unparsed(_: &mut Cx<'_>, _: &mut Draft, _: &Args<'_>) {}
