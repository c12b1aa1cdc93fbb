//! Generic parsers for global keywords, most of which only validate the syntax of the arguments.

use crate::context::{Args, Cx};
use crate::model::Refusal;

/// Validates a keyword that takes no arguments.
pub(crate) fn flag(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    cx.reject_extra_args(args, 0);
}

/// Validates a keyword that takes exactly one argument.
pub(crate) fn word(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{}' expects an argument.", args.get(0)));
        return;
    }
    cx.reject_extra_args(args, 1);
}

/// Validates `anonkey KEY`, where 0 means no key.
pub(crate) fn anonkey(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if !args.has(1) {
        let text = format!("{}: a key is expected after 'anonkey'.", cx.location_prefix());
        cx.alert_word(args, 0, text);
    }
}

/// Validates `ssl-engine NAME`. The engine `rdrand` is only a source of random numbers, and holds no keys.
pub(crate) fn ssl_engine(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1) != "rdrand" {
        cx.refuse(Refusal::TlsEngine);
    }
}

/// Validates and stores a TLS keyword with one argument.
pub(crate) fn tls_word(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    word(cx, section, args);
    store_tls_setting(cx, args);
}

/// Validates and stores a TLS keyword without arguments.
pub(crate) fn tls_flag(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    flag(cx, section, args);
    store_tls_setting(cx, args);
}

/// Validates and stores a TLS keyword with an integer argument.
pub(crate) fn tls_integer(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    integer(cx, section, args);
    store_tls_setting(cx, args);
}

/// Validates and stores an integer `tune.h2.*` setting.
pub(crate) fn http2_integer(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    integer(cx, section, args);
    if let Ok(value) = args.get(1).parse() {
        cx.config.global.http2.push((args.get(0).to_owned(), value));
    }
}

/// Validates and stores a TLS keyword that takes `on` or `off`.
pub(crate) fn tls_on_off(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    on_off(cx, section, args);
    store_tls_setting(cx, args);
}

/// Parses a TLS keyword that takes a time, and stores the time in seconds.
pub(crate) fn tls_seconds(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let name = args.get(0);
    let text = args.get(1);
    match crate::value::time(text, "s") {
        Ok(time) if !text.is_empty() => {
            cx.config.global.tls.push((name.to_owned(), vec![time.as_secs().to_string()]));
        }
        _ => cx.error(args, 0, format!("'{name}' expects ssl sessions <lifetime> in seconds as argument.")),
    }
}

/// Stores a TLS keyword with any number of arguments.
pub(crate) fn tls_words(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    store_tls_setting(cx, args);
}

/// Stores the line unparsed in the global TLS settings.
pub(super) fn store_tls_setting(cx: &mut Cx<'_>, args: &Args<'_>) {
    cx.config.global.tls.push((args.get(0).to_owned(), args.owned(1)));
}

/// Accepts any arguments without validation.
pub(crate) fn words(_: &mut Cx<'_>, _: &mut (), _: &Args<'_>) {}

/// Validates a keyword that takes one integer argument.
pub(crate) fn integer(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    let text = args.get(1);
    if text.is_empty() {
        cx.error(args, 0, format!("'{word}' expects an integer argument."));
    } else if !cx.reject_extra_args(args, 1) && !text.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
        cx.error(args, 1, format!("'{word}' expects a numeric value (got '{text}')."));
    }
}

/// Validates a keyword that takes `on` or `off`.
pub(crate) fn on_off(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let word = args.get(0);
    if cx.reject_extra_args(args, 1) {
        return;
    }
    if !matches!(args.get(1), "on" | "off") {
        cx.error(args, 1, format!("'{word}' expects either 'on' or 'off' but got '{}'.", args.get(1)));
    }
}

/// Validates a `stats` keyword that takes `on` or `off`.
pub(crate) fn stats_on_off(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    on_off(cx, section, &args.skip(1));
}

/// Parses `tune.h2.fe.max-concurrent-streams COUNT [rq-load LOAD] [min COUNT]`.
pub(crate) fn http2_streams(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    let words = args.words(0);
    http2_integer(cx, section, &Args::new(words.get(..2).unwrap_or(words)));
    for index in (2..args.len()).step_by(2) {
        let option = args.get(index);
        let value = args.get(index + 1);
        let is_number = value.parse::<u32>().is_ok();
        match option {
            "min" if is_number => {}
            "rq-load" if value == "ignore" => {}
            "rq-load" if is_number || value == "auto" => cx.refuse(Refusal::RunQueueLoad),
            _ => {
                let text = format!("'{}' only supports 'rq-load' and 'min', each with a value.", args.get(0));
                cx.error(args, index, text);
                return;
            }
        }
    }
}

/// Validates a keyword that takes at most one argument.
pub(crate) fn optional_word(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    cx.reject_extra_args(args, 1);
}

/// Validates a keyword that takes `on`, `off` or `full`.
pub(crate) fn on_off_full(cx: &mut Cx<'_>, section: &mut (), args: &Args<'_>) {
    if args.get(1) == "full" { word(cx, section, args) } else { on_off(cx, section, args) }
}
