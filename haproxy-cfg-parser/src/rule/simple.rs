//! Parses the actions that take only a few simple arguments.

use super::Reader;
use super::reader::Parsed;
use crate::extension::{self, Word};
use crate::model::{ActionArg, Refusal, VarName};
use crate::value;

fn keyed(name: &'static str, text: &str) -> ActionArg {
    ActionArg::Keyed(name, Some(Box::new(ActionArg::Str(text.into()))))
}

/// Parser for actions that take no arguments.
pub(crate) fn none(_: &mut Reader<'_, '_, '_>) -> Parsed {
    Ok(Vec::new())
}

/// Parses a single sample expression.
pub(crate) fn expression(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    Ok(vec![ActionArg::Expr(reader.expr()?)])
}

/// Parses a single integer or sample expression.
pub(crate) fn number_or_expression(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let Some(number) = value::prefixed_integer(reader.peek()) else { return expression(reader) };
    reader.advance();
    Ok(vec![ActionArg::Int(number)])
}

/// Parses the decimal or hexadecimal argument of `set-mark` and `set-tos`.
pub(crate) fn mark(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [text] = reader.exactly("expects exactly 1 argument (integer/hex value)")?;
    value::prefixed_integer(text)
        .map(|number| vec![ActionArg::Int(number)])
        .ok_or_else(|| format!("invalid character starting at '{text}' (integer/hex value expected)"))
}

/// Parses `auth [realm TEXT]`.
pub(crate) fn auth(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    if !reader.eat("realm") {
        return Ok(Vec::new());
    }
    let realm = reader.word().ok_or("missing realm value.\n")?;
    Ok(vec![keyed("realm", realm)])
}

/// Parses the argument of `set-log-level`: a log level or `silent`.
pub(crate) fn log_level(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let error = "expects exactly 1 argument (log level name or 'silent')";
    let [level] = reader.exactly(error)?;
    if level != "silent" && value::log_level(level).is_none() {
        return Err(error.into());
    }
    Ok(vec![ActionArg::Str(level.into())])
}

/// Parses the argument of `set-nice`, clamping it to between -1024 and 1024.
pub(crate) fn nice(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [text] = reader.exactly("expects exactly 1 argument (integer value)")?;
    Ok(vec![ActionArg::Int(value::lenient_integer(text).clamp(-1024, 1024))])
}

/// Parses `use-service NAME`.
pub(crate) fn service(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    if reader.eat("api") {
        let usage = "'use-service api' expects 'userlist NAME' or no argument.";
        let [list] = if reader.eat("userlist") { reader.exactly(usage)? } else { ["api"] };
        return Ok(vec![ActionArg::Str("api".into()), ActionArg::Str(list.into())]);
    }

    let [name] = reader.exactly("'use-service' expects a service name.")?;
    let is_module_service =
        || extension::words().any(|word| matches!(word, Word::Service(service) if service == name));
    if name != "prometheus-exporter"
        && !(reader.cx.is_lua_loaded && name.starts_with("lua."))
        && !is_module_service()
    {
        return Err(format!("'{name}' unknown service name."));
    }
    Ok(vec![ActionArg::Str(name.into())])
}

/// Collects the name and unparsed arguments of an action registered by Lua.
pub(crate) fn lua(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let mut args = vec![ActionArg::Str(reader.word.into())];
    args.extend(words(reader)?);
    Ok(args)
}

/// Parses `cache-use NAME [no-early-hints]`.
pub(crate) fn cache_use(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let mut args = cache(reader)?;
    if reader.eat("no-early-hints") {
        args.push(ActionArg::Keyed("no-early-hints", None));
    }
    Ok(args)
}

/// Collects all words up to `if` or `unless`, unparsed. Used for actions that extension modules define.
pub(crate) fn words(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let mut args = Vec::new();
    while !reader.at_end() {
        args.push(ActionArg::Str(reader.peek().into()));
        reader.advance();
    }
    Ok(args)
}

/// Parses `cache-store NAME`.
pub(crate) fn cache(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [name] = reader.exactly("expects a cache name")?;
    Ok(vec![ActionArg::Str(name.into())])
}

/// Parses `send-spoe-group ENGINE GROUP`.
pub(crate) fn spoe_group(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [engine, group] = reader.exactly("expects a SPOE engine name and a SPOE group name")?;
    Ok(vec![ActionArg::Str(engine.into()), ActionArg::Str(group.into())])
}

/// Parses `otel-group FILTER GROUP`.
pub(crate) fn otel_group(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [filter, group] = reader.exactly("expects a filter ID and a group name")?;
    Ok(vec![ActionArg::Str(filter.into()), ActionArg::Str(group.into())])
}

/// Parses `wait-for-body time T [at-least SIZE] [use-large-buffer] [no-fail]`.
pub(crate) fn wait_for_body(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let error = "expects time <time> [ at-least <bytes> ]";
    let mut args = Vec::new();
    while !reader.at_end() {
        if reader.eat("time") {
            let text = reader.word().ok_or("missing argument for 'time'")?;
            args.push(ActionArg::Keyed("time", Some(Box::new(time(text)?))));
        } else if reader.eat("use-large-buffer") {
            args.push(ActionArg::Keyed("use-large-buffer", None));
        } else if reader.eat("no-fail") {
            args.push(ActionArg::Keyed("no-fail", None));
        } else if reader.eat("at-least") {
            let text = reader.word().ok_or("missing argument for 'at-least'")?;
            let bytes = value::size(text).map_err(|c| format!("unexpected character '{c}'"))?;
            args.push(ActionArg::Keyed("at-least", Some(Box::new(ActionArg::Int(bytes as i64)))));
        } else {
            break;
        }
    }

    if args.iter().any(|arg| matches!(arg, ActionArg::Keyed("time", _))) {
        Ok(args)
    } else {
        Err(error.into())
    }
}

fn time(text: &str) -> Result<ActionArg, String> {
    match value::time(text, "ms") {
        Ok(time) => Ok(ActionArg::Time(time.as_millis() as u64)),
        Err(value::TimeError::Unexpected(c)) => Err(format!("unexpected character '{c}'")),
        Err(value::TimeError::Overflow) => Err("timer overflow".into()),
    }
}

/// Parses `set-timeout server|tunnel|client|... TIME|EXPR`.
pub(crate) fn set_timeout(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [name] = reader.exactly("expects exactly 2 arguments")?;
    let known = ["server", "tunnel", "client", "connect", "queue", "tarpit"];
    let name = known.into_iter().find(|known| *known == name).ok_or_else(|| {
        "'set-timeout' rule supports 'server'/'tunnel'/'client'/'connect'/'queue'/'tarpit'".to_owned()
    })?;
    if reader.at_end() {
        return Err("expects exactly 2 arguments".into());
    }

    let value = match time(reader.peek()) {
        Ok(ActionArg::Time(0)) => {
            return Err(format!("null value is not valid for a 'set-timeout {name}' rule"));
        }
        Ok(value) => {
            reader.advance();
            value
        }
        Err(reason) if reader.peek().starts_with(|c: char| c.is_ascii_digit()) => {
            return Err(format!("{reason} in rule 'set-timeout {name}'"));
        }
        Err(_) => ActionArg::Expr(reader.expr()?),
    };
    Ok(vec![ActionArg::Keyed(name, Some(Box::new(value)))])
}

/// Parses `pause TIME|EXPR`.
pub(crate) fn pause(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    match time(reader.peek()) {
        Ok(value) if !reader.at_end() => {
            reader.advance();
            Ok(vec![value])
        }
        _ => expression(reader),
    }
}

/// Parses `normalize-uri NAME [full] [strict]`.
pub(crate) fn normalize_uri(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [name] = reader.exactly("missing argument <normalizer>")?;
    let known = [
        "fragment-encode",
        "fragment-strip",
        "path-merge-slashes",
        "path-strip-dot",
        "path-strip-dotdot",
        "percent-decode-unreserved",
        "percent-to-uppercase",
        "query-sort-by-name",
    ];
    let name = known
        .into_iter()
        .find(|known| *known == name)
        .ok_or_else(|| format!("unknown normalizer '{name}'"))?;

    let mut args = vec![ActionArg::Str(name.into())];
    for option in ["full", "strict"] {
        if reader.eat(option) {
            args.push(ActionArg::Keyed(option, None));
        }
    }
    Ok(args)
}

/// Parses `strict-mode on|off`.
pub(crate) fn strict_mode(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [text] = reader.exactly("expects exactly 1 argument")?;
    match text {
        "on" | "off" => Ok(vec![ActionArg::Str(text.into())]),
        _ => Err(format!("Unexpected value '{text}'. Only 'on' and 'off' are supported")),
    }
}

/// Parses `do-resolve(VAR,RESOLVERS[,ipv4|ipv6]) EXPR`.
pub(crate) fn do_resolve(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let error = || {
        format!(
            "Can't parse '{}'. Expects 'do-resolve(<varname>,<resolvers>[,<options>]) <expr>'. Available options are 'ipv4' and 'ipv6'",
            reader.word
        )
    };
    let mut parts = reader.paren.unwrap_or_default().split(',');
    let name = parts.next().ok_or_else(error)?;
    let resolvers = parts.next().ok_or_else(error)?;

    let mut args = vec![ActionArg::Var(VarName::parse(name)?), ActionArg::Str(resolvers.into())];
    match parts.next() {
        Some("ipv4") => args.push(ActionArg::Keyed("ipv4", None)),
        Some("ipv6") => args.push(ActionArg::Keyed("ipv6", None)),
        Some(_) => return Err(error()),
        None => {}
    }
    args.push(ActionArg::Expr(reader.expr()?));
    Ok(args)
}

/// Parses `silent-drop [rst-ttl N]`.
pub(crate) fn silent_drop(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    if !reader.eat("rst-ttl") {
        return Ok(Vec::new());
    }
    let ttl = reader.word().and_then(|text| text.parse().ok()).filter(|ttl| (1..=255).contains(ttl));
    let ttl = ttl.ok_or("'rst-ttl' expects an integer between 1 and 255")?;
    Ok(vec![ActionArg::Keyed("rst-ttl", Some(Box::new(ActionArg::Int(ttl))))])
}

/// Parses `set-bandwidth-limit NAME [limit EXPR|SIZE] [period EXPR|TIME]`.
pub(crate) fn bandwidth(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [name] = reader.exactly("missing bandwidth limitation filter name")?;
    let mut args = vec![ActionArg::Str(name.into())];
    while !reader.at_end() {
        let key = if reader.eat("limit") {
            "limit"
        } else if reader.eat("period") {
            "period"
        } else {
            break;
        };

        let value = if key == "limit"
            && let Ok(bytes) = value::size(reader.peek())
        {
            reader.advance();
            ActionArg::Int(bytes as i64)
        } else if key == "period"
            && let Ok(period) = time(reader.peek())
        {
            reader.advance();
            period
        } else {
            ActionArg::Expr(reader.expr()?)
        };
        args.push(ActionArg::Keyed(key, Some(Box::new(value))));
    }
    Ok(args)
}

/// Parses `switch-mode http [proto NAME]`.
pub(crate) fn switch_mode(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [mode] = reader.exactly("missing mode value")?;
    if mode != "http" {
        return Err(format!("invalid mode '{mode}' (expects 'http')"));
    }
    let mut args = vec![ActionArg::Str(mode.into())];
    if reader.eat("proto") {
        let proto = reader.word().ok_or("missing proto value")?;
        args.push(keyed("proto", proto));
    }
    Ok(args)
}

/// Parses `expect-proxy layer4` and `expect-netscaler-cip layer4`.
pub(crate) fn layer4(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    if reader.eat("layer4") { Ok(Vec::new()) } else { Err("only 'layer4' is supported".into()) }
}

/// Parses `do-log [profile NAME]`.
pub(crate) fn do_log(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let mut args = Vec::new();
    if reader.eat("profile") {
        args.push(keyed("profile", reader.word().ok_or("missing profile name")?));
    }
    if reader.eat("to") {
        reader.cx.refuse(Refusal::LoggerGroup);
        words(reader)?;
    }
    Ok(args)
}

/// Parses `attach-srv NAME [name EXPR]`.
pub(crate) fn attach_server(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    let [server] = reader.exactly("expects a server name")?;
    let mut args = vec![ActionArg::Str(server.into())];
    if reader.eat("name") {
        args.push(ActionArg::Keyed("name", Some(Box::new(ActionArg::Expr(reader.expr()?)))));
    }
    Ok(args)
}
