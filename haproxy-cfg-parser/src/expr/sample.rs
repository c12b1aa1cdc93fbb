//! Parses sample expressions: `fetch(args),converter(args),...` (manual 7.3).

use super::ExprContext;
use super::args::{self, ArgError};
use crate::context::{Cx, references};
use crate::language::{Signature, Type, converter, fetch};
use crate::model::{Arg, Call, Class, Expr, VarName};
use crate::raw;

/// Conditions that may follow the variable name in `set-var`.
pub(crate) const SET_VAR_CONDITIONS: [&str; 8] =
    ["ifexists", "ifnotexists", "ifempty", "ifnotempty", "ifset", "ifnotset", "ifgt", "iflt"];

/// Error from parsing a sample expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExprError {
    /// The expression has no fetch name.
    Missing,
    /// The fetch name is unknown.
    UnknownFetch(String),
    /// The fetch's arguments do not match its signature. Holds the fetch name and the reason.
    Fetch(String, String),
    /// The fetch rejects the value of an argument. Holds the fetch name and the reason.
    InvalidValue(String, String),
    /// A converter is unknown or invalid.
    Converter(String),
}

impl ExprError {
    /// Returns the error message. The ACL parser uses its own wording for some of these errors.
    pub(crate) fn into_text(self) -> String {
        match self {
            Self::Missing => "missing fetch method".into(),
            Self::UnknownFetch(name) => format!("unknown fetch method '{name}'"),
            Self::InvalidValue(name, reason) => format!("invalid args in fetch method '{name}' : {reason}"),
            Self::Fetch(name, reason) => format!("fetch method '{name}' : {reason}"),
            Self::Converter(reason) => reason,
        }
    }
}

/// A parsed sample expression, with its output type and the processing stages in which it can be evaluated.
#[derive(Clone, Debug)]
pub(crate) struct TypedExpr {
    pub(crate) expr: Expr,
    pub(crate) output: Type,
    /// Bit mask of the processing stages in which the fetch is available.
    pub(crate) reach: u32,
}

/// Returns the fetch or converter name at the start of `text`.
pub(super) fn name(text: &str) -> &str {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '+');
    let end = text.find(|c| !is_name_char(c)).unwrap_or(text.len());
    text.get(..end).unwrap_or(text)
}

/// Joins the words of the sample expression at the start of `words`, and returns it with the number of words.
/// Converters may follow as separate words: `path, lower` and `path lower` both mean `path,lower`.
pub(crate) fn join_words(cx: &Cx<'_>, words: &[&str]) -> (String, usize) {
    let count = 1 + words.iter().skip(1).take_while(|word| starts_with_converter(cx, word)).count();
    let parts: Vec<&str> = words.iter().take(count).map(|word| word.trim_end_matches(',')).collect();
    (parts.join(","), count)
}

/// Returns whether `word` starts a list of converters.
fn starts_with_converter(cx: &Cx<'_>, word: &str) -> bool {
    let name = word.split(['(', ',']).next().unwrap_or_default();
    // Without its arguments, `tr` is an ACL's pattern, such as a language's code.
    (name != "tr" || word.starts_with("tr(")) && converter::find(lookup_key(cx, name)).is_some()
}

/// Parses a sample expression. Use [`check_availability`] to check that its fetch is available where it is
/// used.
pub(crate) fn sample(cx: &mut Cx<'_>, text: &str) -> Result<TypedExpr, ExprError> {
    let expression_context = cx.expression_context;
    sample_with_alias(cx, text, None, expression_context)
}

/// Parses a sample expression that is confined to one word. Trailing commas are ignored.
pub(crate) fn sample_word(cx: &mut Cx<'_>, word: &str) -> Result<TypedExpr, ExprError> {
    sample(cx, word.trim_end_matches(','))
}

/// Parses a sample expression. If `alias` is set, it replaces the fetch name in `text`: for example, the ACL
/// keyword `path_beg` uses the fetch `path`.
///
/// `expression_context` tells error messages where the expression appears; see [`references::expression_context`].
pub(super) fn sample_with_alias(
    cx: &mut Cx<'_>,
    text: &str,
    alias: Option<&'static str>,
    expression_context: &'static str,
) -> Result<TypedExpr, ExprError> {
    let name = name(text);
    let Some(row) = fetch::find(alias.unwrap_or_else(|| lookup_key(cx, name))) else {
        return Err(if name.is_empty() { ExprError::Missing } else { ExprError::UnknownFetch(name.into()) });
    };
    cx.record_use(Class::Fetch, row.name);

    let after = text.get(name.len()..).unwrap_or_default();
    let (call, rest) = call(row.name, name, row.args, after).map_err(|error| match error {
        ArgError::Argument(_, reason) => ExprError::Fetch(name.into(), reason),
        ArgError::Variable(_, reason) => ExprError::InvalidValue(name.into(), reason),
        ArgError::NumberOrVariable => ExprError::InvalidValue(name.into(), EXPECTS_INT_OR_VAR.into()),
    })?;
    if call.name == "bool"
        && let Some(Arg::Str(text)) = call.args.first()
        && !matches!(text.display(), "true" | "false" | "0" | "1")
    {
        return Err(ExprError::InvalidValue(name.into(), "Expects 'true', 'false', '0' or '1'".into()));
    }
    if call.name == "env"
        && let Some(Arg::Str(variable)) = call.args.first()
    {
        cx.env.record_read(&cx.place.file, cx.place.line, variable.display());
    }
    cx.named_acls.check(&call).map_err(|reason| ExprError::InvalidValue(name.into(), reason))?;

    references::record(cx, expression_context, None, row.name, &Signature::parse(row.args), &call.args);
    let mut expr = Expr { fetch: call, converters: Vec::new(), text: text.into(), place: cx.place.clone() };
    let output = converters(cx, rest, row.output, &mut expr, expression_context)?;
    Ok(TypedExpr { expr, output, reach: row.reach })
}

/// Parses the `,converter(args)...` chain to the end of `text` and returns the final output type.
fn converters(
    cx: &mut Cx<'_>,
    text: &str,
    fetch_type: Type,
    expr: &mut Expr,
    expression_context: &'static str,
) -> Result<Type, ExprError> {
    let mut current_type = fetch_type;
    let mut rest = text;
    while !rest.is_empty() {
        let Some(after) = rest.strip_prefix(',') else {
            return Err(ExprError::Converter(format!(
                "missing comma after fetch keyword '{}'",
                expr.fetch.name
            )));
        };
        let after = after.trim_start();
        // Skip repeated commas in the converter list. A trailing comma is not skipped.
        if after.starts_with(',') {
            rest = after;
            continue;
        }

        let name = name(after);
        let Some(row) = converter::find(lookup_key(cx, name)) else {
            return Err(ExprError::Converter(format!("unknown converter '{name}'")));
        };
        cx.record_use(Class::Converter, row.name);
        if row.name == "jwt_verify"
            && cx.config.uses.first(|word| word.name == "expose-deprecated-directives").is_none()
        {
            cx.advise_line(
                "'jwt_verify' converter is deprecated, use 'jwt_verify_secret' or 'jwt_verify_cert' instead.",
            );
        }
        if !current_type.casts_to(row.input) {
            return Err(ExprError::Converter(format!("converter '{name}' cannot be applied")));
        }

        let (call, tail) = call(row.name, name, row.args, after.get(name.len()..).unwrap_or_default())
            .map_err(|error| ExprError::Converter(converter_arg_error(name, error)))?;
        references::record(
            cx,
            expression_context,
            Some(expr.fetch.name),
            row.name,
            &Signature::parse(row.args),
            &call.args,
        );

        check_regsub_flags(&call).map_err(ExprError::Converter)?;
        check_concat_variable(&call).map_err(ExprError::Converter)?;
        check_set_var_conditions(&call).map_err(ExprError::Converter)?;
        check_map_file(cx, &call).map_err(ExprError::Converter)?;
        expr.converters.push(call);

        // The converter's output type is the next converter's input type. `debug` keeps the previous type.
        if row.name != "debug" {
            current_type = row.output;
        }
        rest = tail;
    }
    Ok(current_type)
}

/// Error message for an argument that is neither an integer nor a variable name.
const EXPECTS_INT_OR_VAR: &str = "expects an integer or a variable name";

/// Formats the error message for an invalid converter argument.
fn converter_arg_error(converter: &str, error: ArgError) -> String {
    let reason = match error {
        ArgError::Argument(index, reason) => {
            return format!("invalid arg {index} in converter '{converter}' : {reason}");
        }
        ArgError::NumberOrVariable => EXPECTS_INT_OR_VAR.into(),
        ArgError::Variable(_, reason) if matches!(converter, "set-var" | "unset-var") => reason,
        ArgError::Variable(text, _) if text.is_empty() => "missing variable name".into(),
        ArgError::Variable(text, _) => format!("failed to register variable name '{text}'"),
    };
    format!("invalid args in converter '{converter}' : {reason}")
}

/// Checks that the second argument of `concat` is a variable name or empty.
fn check_concat_variable(call: &Call) -> Result<(), String> {
    if call.name != "concat" {
        return Ok(());
    }
    let Some(Arg::Str(text)) = call.args.get(1) else { return Ok(()) };
    let text = text.display();
    match VarName::parse(text) {
        Err(reason) if !text.is_empty() => {
            Err(converter_arg_error("concat", ArgError::Variable(text.to_owned(), reason)))
        }
        _ => Ok(()),
    }
}

/// Checks the conditions that follow the variable name in the `set-var` converter.
fn check_set_var_conditions(call: &Call) -> Result<(), String> {
    if call.name != "set-var" {
        return Ok(());
    }
    for condition in call.args.iter().skip(1) {
        if let Arg::Str(text) = condition
            && !SET_VAR_CONDITIONS.contains(&text.display())
        {
            return Err(format!(
                "invalid args in converter 'set-var' : unknown condition \"{}\"",
                text.display()
            ));
        }
    }
    Ok(())
}

/// Checks that `regsub` has no flags other than `i` and `g`.
fn check_regsub_flags(call: &Call) -> Result<(), String> {
    if call.name != "regsub" {
        return Ok(());
    }
    let Some(Arg::Str(flags)) = call.args.get(2) else { return Ok(()) };
    match flags.display().chars().find(|flag| !matches!(flag, 'i' | 'g')) {
        Some(flag) => Err(format!(
            "invalid args in converter 'regsub' : invalid regex flag '{flag}', only 'i' and 'g' are supported"
        )),
        None => Ok(()),
    }
}

/// Checks that the file of a `map` converter is readable, unless it has a `virt@` or `opt@` prefix.
fn check_map_file(cx: &mut Cx<'_>, call: &Call) -> Result<(), String> {
    let is_map = call.name == "map" || call.name.starts_with("map_");
    if !is_map {
        return Ok(());
    }

    let Some(Arg::Str(file)) = call.args.first() else { return Ok(()) };
    let file = &*raw::text(file);
    let path = match file.split_once('@') {
        Some(("virt", _)) => return Ok(()),
        Some(("opt", path)) => {
            // The file may be missing, and the compiler reports other errors. The `World` must still see every list.
            let _ = cx.check_readable(path);
            return Ok(());
        }
        Some(("file", path)) => path,
        _ => file,
    };
    cx.check_readable(path).map_err(|error| {
        let reason = crate::file::reason_suffix(&error);
        format!("invalid args in converter '{}' : failed to open pattern file <{file}>{reason}", call.name)
    })
}

/// Returns the key of a fetch or converter in its keyword table. All `lua.*` names share the entry `lua`. The bare name
/// `lua` is invalid, so it maps to an empty key, which matches no entry.
fn lookup_key<'n>(cx: &Cx<'_>, name: &'n str) -> &'n str {
    match name {
        "lua" => "",
        _ if cx.is_lua_loaded && name.starts_with("lua.") => "lua",
        _ => name,
    }
}

/// Builds the call of a fetch or converter from arguments that are already split, as a script supplies them.
pub(crate) fn call_with(class: Class, name: &str, texts: &[String]) -> Result<Call, String> {
    let found = match class {
        Class::Fetch => fetch::find(name).map(|row| (row.name, row.args)),
        _ => converter::find(name).map(|row| (row.name, row.args)),
    };
    let (name, signature) = found.ok_or_else(|| format!("unknown keyword '{name}'"))?;
    let args = args::typed(&Signature::parse(signature), texts).map_err(|error| match error {
        ArgError::Argument(_, reason) | ArgError::Variable(_, reason) => reason,
        ArgError::NumberOrVariable => EXPECTS_INT_OR_VAR.to_owned(),
    })?;
    Ok(Call { name, args })
}

/// Parses the argument list at the start of `text`, and returns the call and the remaining text. For a Lua function,
/// `name` is just `lua`, so `written_name`, such as `lua.hello`, becomes the first argument.
fn call<'t>(
    name: &'static str,
    written_name: &str,
    signature: &str,
    text: &'t str,
) -> Result<(Call, &'t str), ArgError> {
    let signature = Signature::parse(signature);
    let (texts, rest) = match args::split(text) {
        Ok(found) => found,
        Err(texts) => {
            // The closing parenthesis is missing. An invalid argument comes earlier in the text, so report it first.
            args::typed(&signature, &texts)?;
            return Err(ArgError::Argument(texts.len() + 1, "expected ')'".to_owned()));
        }
    };

    let mut texts = texts.unwrap_or_default();
    if name == "lua" {
        texts.insert(0, written_name.to_owned());
    }
    let args = args::typed(&signature, &texts)?;
    Ok((Call { name, args }, rest))
}

/// Checks that the expression's fetch is available in at least one of the processing stages in `site`. For
/// example, a response header is not available in an `http-request` rule.
pub(crate) fn check_availability(typed: &TypedExpr, site: ExprContext) -> Result<(), String> {
    if typed.reach & site.stages != 0 {
        return Ok(());
    }
    Err(format!(
        "sample fetch <{}> may not be reliably used here because it needs '{}' which is not available here",
        typed.expr.fetch.name,
        source_name(typed.reach)
    ))
}

/// Returns what a fetch needs, e.g. "HTTP request headers", for error messages. `reach` is the bit mask of
/// the processing stages in which the fetch is available.
pub(crate) fn source_name(reach: u32) -> &'static str {
    use crate::language::reach::*;
    match reach {
        REQUEST => "HTTP request headers",
        RESPONSE => "HTTP response headers",
        SERVER_SIDE => "server address",
        BACKEND => "backend",
        SERVER => "server",
        BUFFER => "request or response buffer",
        TRANSACTION => "transaction",
        _ => "a later stage",
    }
}
