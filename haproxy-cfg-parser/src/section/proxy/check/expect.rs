//! Parses `http-check expect` and `tcp-check expect` rules.

use super::step::{binary_string, value};
use super::{format, sample};
use crate::context::{Args, Cx};
use crate::model::{
    CheckAction, CheckExpect, CheckMatch, CheckPattern, CheckStep, CheckText, Expr, LogFormat,
};

/// The words of an `expect` rule that do not start a pattern.
const OPTIONS: [&str; 8] = [
    "min-recv",
    "comment",
    "on-success",
    "on-error",
    "ok-status",
    "error-status",
    "status-code",
    "tout-status",
];

/// A partially parsed `expect` rule.
#[derive(Default)]
struct Draft {
    inverse: bool,
    pattern: Option<CheckPattern>,
    min_recv: Option<u32>,
    ok_status: Option<&'static str>,
    error_status: Option<&'static str>,
    timeout_status: Option<&'static str>,
    on_success: Option<LogFormat>,
    on_error: Option<LogFormat>,
    status_code: Option<Expr>,
    comment: Option<String>,
}

/// Parses an `expect` rule. `is_http` is true for `http-check` and false for `tcp-check`.
pub(super) fn expect(cx: &mut Cx<'_>, args: &Args<'_>, is_http: bool) -> Result<CheckStep, String> {
    if args.get(2).is_empty() {
        return Err("expects at least a matching pattern as arguments".into());
    }

    let mut draft = Draft::default();
    let mut at = 2;
    while !args.get(at).is_empty() {
        // A `!` may be a prefix or a word of its own.
        let written = args.get(at);
        let mut word = written.trim_start_matches('!');
        let negations = written.len() - word.len();
        draft.inverse ^= negations % 2 == 1;
        if word.is_empty() {
            at += 1;
            word = args.get(at);
        }

        let cursor = OptionCursor { args, at, word };
        if OPTIONS.contains(&word) {
            if negations > 0 {
                return Err(format!("[!] not supported with '{word}'"));
            }
            at = parse_option(cx, &mut draft, &cursor)?;
        } else {
            let (pattern, next) = cursor.pattern(cx, is_http)?;
            if draft.pattern.is_some() {
                return Err("only on pattern expected".into());
            }
            draft.pattern = Some(pattern);
            at = next;
        }
    }

    let expect = CheckExpect {
        inverse: draft.inverse,
        pattern: draft.pattern.ok_or("pattern not found")?,
        min_recv: draft.min_recv,
        ok_status: draft.ok_status,
        error_status: draft.error_status,
        timeout_status: draft.timeout_status,
        on_success: draft.on_success,
        on_error: draft.on_error,
        status_code: draft.status_code,
    };
    Ok(CheckStep {
        action: CheckAction::Expect(Box::new(expect)),
        comment: draft.comment,
        place: cx.place.clone(),
    })
}

/// Parses one of [`OPTIONS`], and returns the index of the next word.
fn parse_option(cx: &mut Cx<'_>, draft: &mut Draft, cursor: &OptionCursor<'_, '_>) -> Result<usize, String> {
    match cursor.word {
        "min-recv" => {
            let number = crate::value::lenient_integer(cursor.value("a integer")?);
            draft.min_recv = match i32::try_from(number) {
                Ok(-1) => None,
                Ok(bytes @ 0..) => Some(bytes as u32),
                _ => return Err("'min-recv' expects -1 or an integer from 0 to INT_MAX".into()),
            };
        }
        "comment" => draft.comment = Some(cursor.value("a string")?.to_owned()),
        "on-success" => draft.on_success = Some(format(cx, cursor.value("a string")?)?),
        "on-error" => draft.on_error = Some(format(cx, cursor.value("a string")?)?),
        "ok-status" => {
            let known = ["L7OK", "L7OKC", "L6OK", "L4OK"];
            draft.ok_status = Some(cursor.status(&known, "'L4OK', 'L6OK', 'L7OK' or 'L7OKC'")?);
        }
        "error-status" => {
            let known = ["L7RSP", "L7STS", "L7OKC", "L6RSP", "L4CON"];
            draft.error_status = Some(cursor.status(&known, "'L4CON', 'L6RSP', 'L7RSP' or 'L7STS'")?);
        }
        "tout-status" => {
            let known = ["L7TOUT", "L6TOUT", "L4TOUT"];
            draft.timeout_status = Some(cursor.status(&known, "'L4TOUT', 'L6TOUT' or 'L7TOUT'")?);
        }
        // `status-code`, whose expression may span several words.
        _ => {
            cursor.value("an expression")?;
            let (text, count) = crate::expr::join_words(cx, &cursor.args.rest(cursor.at + 1));
            draft.status_code = Some(sample(cx, &text, "status-code expression")?);
            return Ok(cursor.at + 1 + count);
        }
    }
    Ok(cursor.at + 2)
}

/// An option of an `expect` rule, with access to the arguments that follow it.
struct OptionCursor<'a, 'b> {
    args: &'b Args<'a>,
    at: usize,
    word: &'a str,
}

impl<'a> OptionCursor<'a, '_> {
    fn value(&self, expected: &str) -> Result<&'a str, String> {
        value(self.args, self.at, expected)
    }

    fn status(&self, known: &[&'static str], expects: &str) -> Result<&'static str, String> {
        let text = self.value("a string")?;
        known
            .iter()
            .copied()
            .find(|status| status.eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("'{}' only supports {expects} status (got '{text}').", self.word))
    }

    /// Parses a pattern and returns it with the index of the next word.
    fn pattern(&self, cx: &mut Cx<'_>, is_http: bool) -> Result<(CheckPattern, usize), String> {
        let word = self.word;
        let text = || match self.args.get(self.at + 1) {
            "" => Err(format!("'{word}' expects a <pattern> as argument")),
            text => Ok(text),
        };
        let regex = || {
            let text = text()?;
            crate::regex::check(text).map(|()| text)
        };

        let pattern = match (word, is_http) {
            ("string", _) => CheckPattern::Text(text()?.into()),
            ("rstring", _) => CheckPattern::Regex(regex()?.into()),
            ("string-lf", _) => CheckPattern::Format(format(cx, text()?)?),
            ("binary", false) => CheckPattern::Binary(
                binary_string(text()?).map_err(|error| format!("invalid binary string ({error})"))?,
            ),
            ("rbinary", false) => CheckPattern::BinaryRegex(regex()?.into()),
            ("binary-lf", false) => CheckPattern::BinaryFormat(format(cx, text()?)?),
            ("status", true) => CheckPattern::Status(parse_status_ranges(text()?)?),
            ("rstatus", true) => CheckPattern::StatusRegex(regex()?.into()),
            ("hdr" | "fhdr", true) => return self.header(cx),
            (_, true) => {
                return Err(format!(
                    "'only supports min-recv, [!]string', '[!]rstring', '[!]string-lf', '[!]status', '[!]rstatus', [!]hdr, [!]fhdr or comment but got '{word}' as argument."
                ));
            }
            (_, false) => {
                return Err(format!(
                    "'only supports min-recv, '[!]binary', '[!]string', '[!]rstring', '[!]string-lf''[!]rbinary', '[!]binary-lf' or comment but got '{word}' as argument."
                ));
            }
        };
        Ok((pattern, self.at + 2))
    }

    /// Parses `hdr name[-lf] [-m METHOD] PATTERN [value[-lf] [-m METHOD] PATTERN]`.
    fn header(&self, cx: &mut Cx<'_>) -> Result<(CheckPattern, usize), String> {
        let Self { args, word, .. } = *self;
        let keyword = args.get(self.at + 1);
        if !matches!(keyword, "name" | "name-lf") || args.get(self.at + 2).is_empty() {
            return Err(format!(
                "'{word}' expects at the name keyword as first argument followed by a pattern"
            ));
        }

        let (name, mut next) = self.parse_header_match(cx, self.at + 2, keyword == "name-lf")?;
        let mut value = None;
        if matches!(args.get(next), "value" | "value-lf") {
            let format = args.get(next) == "value-lf";
            let (found, after) = self.parse_header_match(cx, next + 1, format)?;
            value = Some(found);
            next = after;
        }
        Ok((CheckPattern::Header { full: word == "fhdr", name, value }, next))
    }

    /// Parses `[-m METHOD] PATTERN`, starting at word `at`.
    fn parse_header_match(
        &self,
        cx: &mut Cx<'_>,
        mut at: usize,
        is_format: bool,
    ) -> Result<(CheckMatch, usize), String> {
        let Self { args, word, .. } = *self;
        let mut method = "str";
        if args.get(at) == "-m" {
            let text = args.get(at + 1);
            if text.is_empty() {
                return Err(format!(
                    "'{word}' : '-m' expects at a matching pattern ('str', 'beg', 'end', 'sub' or 'reg')"
                ));
            }
            method = ["str", "beg", "end", "sub", "reg"]
                .into_iter()
                .find(|known| *known == text)
                .ok_or_else(|| {
                    format!(
                        "'{word}' : '-m' only supports 'str', 'beg', 'end', 'sub' or 'reg' (got '{text}')"
                    )
                })?;
            at += 2;
        }

        if method == "reg" && is_format {
            return Err(format!("'{word}': log-format string is not supported with a regex matching method"));
        }
        let text = args.get(at);
        if text.is_empty() {
            return Err(format!("'{word}' expect a pattern with the value keyword"));
        }
        let text =
            if is_format { CheckText::Format(format(cx, text)?) } else { CheckText::Plain(text.into()) };
        Ok((CheckMatch { method, text }, at + 1))
    }
}

/// Parses a list of status codes and ranges, e.g. `200-399,404`.
fn parse_status_ranges(text: &str) -> Result<Vec<(u16, u16)>, String> {
    let mut ranges = Vec::new();
    for part in text.split(',') {
        let (low, high) = part.split_once('-').unwrap_or((part, part));
        let number = |text: &str| match text.chars().find(|c| !c.is_ascii_digit()) {
            Some(c) => Err(format!("invalid character '{c}' in the list of status codes")),
            None => Ok(text.parse::<u16>().unwrap_or(if text.is_empty() { 0 } else { u16::MAX })),
        };
        let low = number(low)?;
        let high = number(high)?;
        if low > high {
            return Err(format!("invalid range of status codes '{text}'"));
        }
        ranges.push((low, high));
    }
    Ok(ranges)
}
