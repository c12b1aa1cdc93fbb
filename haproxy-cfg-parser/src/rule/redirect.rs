//! Parses `redirect`, both as a rule action and as a standalone directive.

use super::Reader;
use super::reader::Parsed;
use crate::model::{ActionArg, FormatPart, LogFormat};

/// Parses `location|prefix|scheme FORMAT [code N] [drop-query] [append-slash] [ignore-empty] [set-cookie N]
/// [clear-cookie N]`.
///
/// The `location`, `prefix` or `scheme` argument comes first in the result. The options follow in their
/// original order.
pub(crate) fn redirect(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    parse(reader, |reader, text| reader.log_format(text))
}

/// Parses a standalone `redirect` directive, whose target is a literal string rather than a log
/// format.
pub(crate) fn redirect_line(reader: &mut Reader<'_, '_, '_>) -> Parsed {
    parse(reader, |_, text| {
        let parts = if text.is_empty() { Vec::new() } else { vec![FormatPart::Text(text.into())] };
        Ok(LogFormat { parts, text: text.into() })
    })
}

/// Parser for the text of a redirect target.
type TargetParser = fn(&mut Reader<'_, '_, '_>, &str) -> Result<LogFormat, String>;

fn parse(reader: &mut Reader<'_, '_, '_>, parse_target: TargetParser) -> Parsed {
    let mut target = None;
    let mut options = Vec::new();
    while !reader.at_end() {
        let word = reader.word().unwrap_or_default();
        let next_value = |reader: &mut Reader<'_, '_, '_>, name: &str| {
            reader.word().map(str::to_owned).ok_or_else(|| format!("missing argument for '{name}'"))
        };
        let keyed = |name, arg| ActionArg::Keyed(name, Some(Box::new(arg)));
        let kind = ["location", "prefix", "scheme"].into_iter().find(|kind| *kind == word);
        if let Some(kind) = kind {
            let text = next_value(reader, kind)?;
            target = Some(keyed(kind, ActionArg::Format(parse_target(reader, &text)?)));
            continue;
        }

        match word {
            "code" => {
                let text = next_value(reader, "code")?;
                let code = text.parse().ok().filter(|code| matches!(code, 301 | 302 | 303 | 307 | 308));
                let code = code.ok_or_else(|| {
                    format!(
                        "'code': unsupported HTTP code '{text}' (must be one of 301, 302, 303, 307 or 308)"
                    )
                })?;
                options.push(keyed("code", ActionArg::Int(code)));
            }
            "set-cookie" => {
                options.push(keyed("set-cookie", ActionArg::Str(next_value(reader, "set-cookie")?.into())))
            }
            "set-cookie-fmt" => {
                let text = next_value(reader, "set-cookie-fmt")?;
                options.push(keyed("set-cookie-fmt", ActionArg::Format(reader.log_format(&text)?)));
            }
            "clear-cookie" => options
                .push(keyed("clear-cookie", ActionArg::Str(next_value(reader, "clear-cookie")?.into()))),
            "drop-query" => options.push(ActionArg::Keyed("drop-query", None)),
            "append-slash" => options.push(ActionArg::Keyed("append-slash", None)),
            "keep-query" => options.push(ActionArg::Keyed("keep-query", None)),
            "ignore-empty" => options.push(ActionArg::Keyed("ignore-empty", None)),
            _ => {
                return Err(format!(
                    "expects 'code', 'prefix', 'location', 'scheme', 'set-cookie', 'set-cookie-fmt', 'clear-cookie', 'drop-query', 'keep-query', 'ignore-empty' or 'append-slash' (was '{word}')"
                ));
            }
        }
    }

    let target = target.ok_or("redirection type expected ('prefix', 'location', or 'scheme')")?;
    Ok(std::iter::once(target).chain(options).collect())
}
