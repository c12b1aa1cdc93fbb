//! Parses the actions that rewrite the HTTP start line or modify maps and ACL files.

use super::Reader;
use super::reader::Parsed;
use crate::model::ActionArg;

/// Parses the `FORMAT` argument of `set-method`, `set-path`, `set-pathq`, `set-query` and
/// `set-uri`.
pub(crate) fn format(r: &mut Reader<'_, '_, '_>) -> Parsed {
    let error = "expects exactly 1 argument <format>";
    let [text] = r.exactly(error)?;
    if !r.at_end() {
        return Err(error.into());
    }
    Ok(vec![ActionArg::Format(r.format_of(text)?)])
}

/// Parses the `REGEX FORMAT` arguments of `replace-path`, `replace-pathq` and `replace-uri`.
pub(crate) fn replace_message(r: &mut Reader<'_, '_, '_>) -> Parsed {
    let error = "expects exactly 2 arguments <match-regex> and <replace-format>";
    let [regex, format] = r.exactly(error)?;
    if !r.at_end() {
        return Err(error.into());
    }
    let regex = Reader::regex(regex).map_err(|reason| format!("failed to parse the regex : {reason}"))?;
    Ok(vec![regex, ActionArg::Format(r.format_of(format)?)])
}

/// Parses `set-status STATUS [reason TEXT]`.
pub(crate) fn set_status(r: &mut Reader<'_, '_, '_>) -> Parsed {
    let [text] = r.exactly("expects 1 argument: <status>; or 3 arguments: <status> reason <fmt>")?;
    let status = text.parse().ok().filter(|status| (100..1000).contains(status));
    let status = status.ok_or("expects an integer status code between 100 and 999")?;
    let mut args = vec![ActionArg::Int(status)];
    if r.eat("reason") {
        let [reason] = r.exactly("expects 1 argument: <status>; or 3 arguments: <status> reason <fmt>")?;
        args.push(ActionArg::Keyed("reason", Some(Box::new(ActionArg::Str(reason.into())))));
    }
    Ok(args)
}

/// Parses the `(FILE) FORMAT` arguments of `add-acl`, `del-acl` and `del-map`.
pub(crate) fn map_key(r: &mut Reader<'_, '_, '_>) -> Parsed {
    let file = file(r)?;
    let [key] = r.exactly("expects exactly 1 arguments")?;
    Ok(vec![file, ActionArg::Format(r.format_of(key)?)])
}

/// Parses `set-map(FILE) KEY VALUE`.
pub(crate) fn map_key_value(r: &mut Reader<'_, '_, '_>) -> Parsed {
    let file = file(r)?;
    let [key, value] = r.exactly("expects exactly 2 arguments")?;
    Ok(vec![file, ActionArg::Format(r.format_of(key)?), ActionArg::Format(r.format_of(value)?)])
}

fn file(r: &Reader<'_, '_, '_>) -> Result<ActionArg, String> {
    match r.paren {
        Some(name) if !name.is_empty() => Ok(ActionArg::Str(name.into())),
        _ => Err("missing file name in parentheses".into()),
    }
}
