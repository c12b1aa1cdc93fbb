//! Parses the actions that generate a response: `deny`, `tarpit` and `return`.

use super::Reader;
use super::reader::Parsed;
use crate::context::Args;
use crate::model::ActionArg;
use crate::raw;

/// Headers that follow from a reply's payload, so `hdr` cannot set them.
const COMPUTED_HEADERS: [&str; 3] = ["content-length", "content-type", "transfer-encoding"];

/// Parses the arguments of `deny` and `tarpit`, which also accept `deny_status`.
pub(crate) fn deny(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    reply(reader, true)
}

/// Parses the arguments of `return`, whose default status is 200.
pub(crate) fn return_reply(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    reply(reader, false)
}

/// Parses an HTTP reply: `[status N] [content-type T] [default-errorfiles | errorfile F | errorfiles N | file
/// F | lf-file F | string T | lf-string F] [hdr NAME FORMAT]*`.
///
/// If `deny` is true, `deny_status N` is accepted too. Any file that is named is read immediately.
fn reply(reader: &mut Reader<'_, '_, '_>, deny: bool) -> Parsed {
    let mut args = Vec::new();
    let mut content_type = None;
    let mut payload = None;
    let mut is_empty_file = false;
    let mut has_headers = false;
    let keyed = |name, arg| ActionArg::Keyed(name, Some(Box::new(arg)));

    while !reader.at_end() {
        let word = reader.peek();
        match word {
            "status" | "deny_status" if deny || word == "status" => {
                reader.advance();
                let code = status_code(reader, word)?;
                // Record which keyword was used, because they differ when no body is configured:
                // `deny_status` sends the error page, and `status` sends an empty response.
                let key = if word == "status" { "status" } else { "deny_status" };
                args.push(keyed(key, ActionArg::Int(code)));
            }
            "content-type" => {
                reader.advance();
                let text = reader.word().ok_or("'content-type' expects <ctype> as argument")?;
                content_type = Some(text);
                args.push(keyed("content-type", ActionArg::Str(text.into())));
            }
            "default-errorfiles" => {
                reader.advance();
                set_payload(&mut payload, "default-errorfiles")?;
                args.push(ActionArg::Keyed("default-errorfiles", None));
            }
            "errorfiles" => {
                reader.advance();
                set_payload(&mut payload, "errorfiles")?;
                let name = reader.word().ok_or("'errorfiles' expects <http_errors_name> as argument")?;
                args.push(keyed("errorfiles", ActionArg::Str(name.into())));
            }
            "errorfile" | "file" | "lf-file" => {
                reader.advance();
                let key = match word {
                    "errorfile" => "errorfile",
                    "lf-file" => "lf-file",
                    _ => "file",
                };
                set_payload(&mut payload, key)?;
                let arg = file_payload(reader, key)?;
                is_empty_file =
                    matches!(&arg, ActionArg::File(_, bytes) if key == "file" && bytes.is_empty());
                args.push(keyed(key, arg));
            }
            "string" => {
                reader.advance();
                set_payload(&mut payload, "string")?;
                let text = reader.word().ok_or("'string' expects <str> as argument")?;
                args.push(keyed("string", ActionArg::Str(text.into())));
            }
            "lf-string" => {
                reader.advance();
                set_payload(&mut payload, "lf-string")?;
                let text = reader.word().ok_or("'lf-string' expects <fmt> as argument")?;
                args.push(keyed("lf-string", ActionArg::Format(reader.log_format(text)?)));
            }
            "hdr" => {
                reader.advance();
                let [name, format] = reader.exactly("'hdr' expects <name> and <value> as arguments")?;
                if COMPUTED_HEADERS.iter().any(|computed| name.eq_ignore_ascii_case(computed)) {
                    let text = format!("header '{name}' always ignored by the http reply.");
                    reader.cx.advise(&Args::new(&[]), 0, text);
                    continue;
                }
                has_headers = true;
                args.push(ActionArg::Header(name.into(), reader.log_format(format)?));
            }
            _ => break,
        }
    }

    let has_body = matches!(payload, Some("file" | "lf-file" | "string" | "lf-string"));
    if has_body && content_type.is_none() && !is_empty_file {
        return Err("a content type must be defined when non-empty payload is configured".into());
    }
    let unused_type = if has_body { None } else { content_type };
    if let Some(text) = ignored_argument(unused_type, payload, has_headers) {
        reader.cx.warn_line(text);
    }
    Ok(args)
}

/// Records the keyword that supplies the reply's content. A reply may have only one.
fn set_payload(payload: &mut Option<&'static str>, name: &'static str) -> Result<(), String> {
    if let Some(other) = payload {
        return Err(format!("unexpected '{name}' argument, '{other}' already defined"));
    }
    *payload = Some(name);
    Ok(())
}

/// Parses the status code that follows `keyword`.
fn status_code(reader: &mut Reader<'_, '_, '_>, keyword: &str) -> Result<i64, String> {
    let text = reader.word().ok_or_else(|| format!("'{keyword}' expects <status_code> as argument"))?;
    let code = crate::value::lenient_integer(text);
    if !(200..=599).contains(&code) {
        return Err(format!("Unexpected status code '{code}'"));
    }
    Ok(code)
}

/// Reads the file whose path follows `key`, which is `errorfile`, `file` or `lf-file`.
fn file_payload(reader: &mut Reader<'_, '_, '_>, key: &str) -> Result<ActionArg, String> {
    let path = reader.word().ok_or_else(|| format!("'{key}' expects <file> as argument"))?;
    let bytes = reader.cx.read(path).map_err(|error| {
        // HAProxy ends this message with a full stop only for `errorfile`.
        let stop = if key == "errorfile" { "." } else { "" };
        format!("error opening file '{path}'{}{stop}", crate::file::reason_suffix(&error))
    })?;
    Ok(if key == "lf-file" {
        ActionArg::Format(reader.log_format(&raw::text(&bytes))?)
    } else {
        ActionArg::File(path.into(), bytes)
    })
}

/// Returns HAProxy's warning if the reply's `content-type` or `hdr` arguments have no effect.
///
/// `unused_type` is the `content-type` of a reply that defines no body. `payload` is the keyword that
/// supplies the reply's content, e.g. `string` or `errorfile`.
fn ignored_argument(unused_type: Option<&str>, payload: Option<&str>, has_headers: bool) -> Option<String> {
    if let Some(text) = unused_type {
        let reason = match payload {
            Some(_) => "when used with an erorrfile",
            None => "because neither errorfile nor payload defined",
        };
        return Some(format!("content-type '{text}' ignored by the http reply {reason}."));
    }
    if has_headers && matches!(payload, Some("errorfile" | "errorfiles")) {
        return Some("hdr parameters ignored by the http reply when used with an erorrfile.".to_owned());
    }
    None
}
