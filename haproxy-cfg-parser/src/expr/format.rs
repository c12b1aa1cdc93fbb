//! Log-format strings (manual 8.2.6).

use super::ExprContext;
use super::sample::{check_availability, sample};
use crate::context::Cx;
use crate::language::format;
use crate::model::{Class, FormatFlags, FormatPart, LogFormat};
use crate::raw;

/// Parses a log-format string.
pub(crate) fn log_format(cx: &mut Cx<'_>, text: &str, site: ExprContext) -> Result<LogFormat, String> {
    let mut parts = Vec::new();
    let mut literal = String::new();
    let mut defaults = FormatFlags::default();
    let mut rest = text;
    while let Some((before, item)) = rest.split_once('%') {
        literal.push_str(before);
        if let Some(tail) = item.strip_prefix('%') {
            literal.push('%');
            rest = tail;
            continue;
        }

        let (Modifiers { flags, arg }, after) = split_modifiers(item, defaults, text)?;
        if after.starts_with('[') {
            let (body, tail) = split_bracketed(after)
                .ok_or_else(|| format!("missing ']' after '{}'", after.get(1..).unwrap_or_default()))?;
            flush(&mut literal, &mut parts, site);
            let typed = sample(cx, body).map_err(|error| {
                // As in HAProxy, the error quotes the rest of the format string as well as the invalid
                // expression.
                format!("failed to parse sample expression <{body}]{tail}> : {}", error.into_text())
            })?;
            check_availability(&typed, site)?;
            if arg.is_some() && (flags.json || flags.cbor) {
                parts.push(FormatPart::Alias { name: "o".into(), flags, arg: arg.map(Into::into) });
            }
            parts.push(FormatPart::Expr { expr: typed.expr, flags });
            rest = tail;
            continue;
        }

        let Some(c) = after.chars().next() else {
            return Err("truncated line after '%'".into());
        };
        if !c.is_ascii_alphabetic() {
            if c.is_ascii_digit() || c.is_ascii_whitespace() {
                return Err(format!(
                    "unexpected alias name near '{c}' at position {} line : '{text}'. Maybe you want to write a single '%', use the syntax '%%'",
                    text.len() - after.len()
                ));
            }
            // This character cannot start an alias. Like HAProxy, drop the preceding `%` and keep the
            // character as literal text.
            literal.push(c);
            rest = after.get(c.len_utf8()..).unwrap_or_default();
            continue;
        }

        let length = after.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(after.len());
        let (name, tail) = after.split_at(length);
        if format::alias(name).is_none() {
            return Err(format!(
                "no such format alias '{name}'. If you wanted to emit the '%' character verbatim, you need to use '%%'"
            ));
        }
        if matches!(name, "bi" | "bp") {
            // The local address of a server connection is only collected if this fetch is in use.
            cx.record_use(Class::Fetch, "bc_src");
        }

        if name == "o" {
            // `%o` prints nothing, and sets the flags of the following items.
            defaults = flags;
            if flags.json || flags.cbor || flags.bin {
                flush(&mut literal, &mut parts, site);
                parts.push(FormatPart::Alias { name: name.into(), flags, arg: None });
            }
        } else {
            flush(&mut literal, &mut parts, site);
            parts.push(FormatPart::Alias { name: name.into(), flags, arg: arg.map(Into::into) });
        }
        rest = tail;
    }

    literal.push_str(rest);
    flush(&mut literal, &mut parts, site);
    Ok(LogFormat { parts, text: text.into() })
}

/// The optional `(name)` and `{flags}` between a `%` and its alias or expression.
struct Modifiers {
    flags: FormatFlags,
    /// The custom name or, without one, the entries in braces that are not flags.
    arg: Option<String>,
}

/// Parses the modifiers at the start of `item`, on top of the default `flags`. Also returns the text after
/// them. `text` is the whole format string, for error messages.
fn split_modifiers<'a>(
    item: &'a str,
    mut flags: FormatFlags,
    text: &str,
) -> Result<(Modifiers, &'a str), String> {
    let mut rest = item;
    let mut arg = None;
    if let Some(inside) = rest.strip_prefix('(') {
        let (name, tail) = split_custom_name(inside, text)?;
        if !name.is_empty() {
            arg = Some(name.to_owned());
        }
        rest = tail;
    }

    if let Some(inside) = rest.strip_prefix('{') {
        let (words, tail) =
            inside.split_once('}').ok_or_else(|| format!("truncated line after '{inside}'"))?;
        let other_entries = read_flags(words, &mut flags);
        arg = arg.or(other_entries);
        rest = tail;
        if !rest.starts_with(|c: char| c == '[' || c.is_ascii_alphabetic()) {
            return Err(format!("parse argument modifier without alias name near '%{{{words}}}'"));
        }
    }
    Ok((Modifiers { flags, arg }, rest))
}

/// Moves the pending literal text into `parts`.
fn flush(literal: &mut String, parts: &mut Vec<FormatPart>, site: ExprContext) {
    if literal.is_empty() {
        return;
    }
    let mut text = std::mem::take(literal);
    if site.merge_blanks {
        let mut follows_blank = parts.is_empty();
        text.retain(|c| {
            let is_repeated = c == ' ' && follows_blank;
            follows_blank = c == ' ';
            !is_repeated
        });
        if text.is_empty() {
            return;
        }
    }

    match parts.last_mut() {
        Some(FormatPart::Text(last)) => *last = [last.as_bytes(), &raw::bytes(&text)].concat().into(),
        _ => parts.push(FormatPart::Text(text.into())),
    }
}

/// Parses the custom name in `%(name)` or `%(name:type)`. `inside` starts after the opening parenthesis.
/// Returns the name and the text after the closing one. `text` is the whole format string, for error
/// messages.
fn split_custom_name<'a>(inside: &'a str, text: &str) -> Result<(&'a str, &'a str), String> {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let end = inside.find(|c| !is_name_char(c)).unwrap_or(inside.len());
    let (_, rest) = inside.split_at(end);
    let kind = rest.strip_prefix(':');
    let length = kind.map_or(0, |kind| 1 + kind.find(|c| !is_name_char(c)).unwrap_or(kind.len()));
    let (name, tail) = inside.split_at(end + length);

    let position = |tail: &str| text.len() - tail.len();
    let Some(after) = tail.strip_prefix(')') else {
        let c = tail.chars().next().map(String::from).unwrap_or_default();
        return Err(format!(
            "invalid character in custom name near '{c}' at position {} line : '{text}'",
            position(tail)
        ));
    };
    match kind.and_then(|kind| kind.get(..length - 1)) {
        None | Some("" | "str" | "sint" | "bool" | "raw") => Ok((name, after)),
        Some(other) => Err(format!(
            "unexpected output type '{other}' at position {} line : '{text}'. Supported types are: str, sint, bool, raw",
            position(rest) + 1
        )),
    }
}

/// Parses a list such as `+Q,-E` into `flags`. Returns the entries that start with neither `+` nor `-`.
fn read_flags(words: &str, flags: &mut FormatFlags) -> Option<String> {
    let mut others = Vec::new();
    for word in words.split(',') {
        let (on, name) = match word.split_at_checked(1) {
            Some(("+", name)) => (true, name),
            Some(("-", name)) => (false, name),
            _ => {
                others.push(word);
                continue;
            }
        };
        match name {
            "Q" => flags.quote = on,
            "X" => flags.hex = on,
            "E" => flags.escape = on,
            "M" => flags.mandatory = on,
            "json" => flags.json = on,
            "utf8" => flags.utf8 = on,
            "cbor" => flags.cbor = on,
            "bin" => flags.bin = on,
            _ => others.push(word),
        }
    }
    (!others.is_empty()).then(|| others.join(","))
}

/// Splits a leading `[expression]` off `text`. A `]` inside parentheses or quotes does not end the
/// expression.
fn split_bracketed(text: &str) -> Option<(&str, &str)> {
    let mut quote = None;
    let mut depth = 0_u32;
    let mut escaped = false;
    let inside = text.strip_prefix('[')?;
    for (index, c) in inside.char_indices() {
        if escaped {
            escaped = false;
            continue;
        }
        match (c, quote) {
            ('\\', None | Some('"')) => escaped = true,
            ('\'' | '"', None) if depth > 0 => quote = Some(c),
            (c, Some(open)) if c == open => quote = None,
            ('(', None) => depth += 1,
            (')', None) => depth = depth.saturating_sub(1),
            (']', None) if depth == 0 => return Some((inside.get(..index)?, inside.get(index + 1..)?)),
            _ => {}
        }
    }
    // Unclosed parenthesis: cut at the first `]` and let the expression parser report the error.
    inside.split_once(']')
}
