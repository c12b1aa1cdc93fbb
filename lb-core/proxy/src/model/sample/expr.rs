//! Compiled sample expressions: a fetch followed by converters.

use super::claim::{ParseTrue, is_claim};
use super::converter::{self, Converter};
use super::fetch;
use super::fetch::{Fetch, FetchSpec};
use crate::base::sample::{Needs, Place, Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::recorder::StandIns;
use haproxy_cfg_parser::model;
use std::fmt;

/// A compiled sample expression.
pub struct Expr {
    fetch: Box<dyn Fetch>,
    converters: Box<[Step]>,
    output: Type,
    needs: Needs,
    text: Box<str>,
}

/// A converter, with the type to which its input is cast.
struct Step {
    input: Type,
    converter: Box<dyn Converter>,
}

impl Step {
    /// Returns the implicit converter that `expr` needs before a cast to a boolean or an integer, if any. Only a JWT
    /// claim needs one: it yields the text `true`, which an ordinary cast would turn into 0.
    fn before_numeric_cast(expr: &model::Expr, context: &Context<'_>) -> Option<Self> {
        is_claim(expr, context).then(|| Self { input: Type::Any, converter: Box::new(ParseTrue) })
    }
}

impl fmt::Debug for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Expr").field(&self.text).finish()
    }
}

impl Expr {
    /// Compiles an expression that will be evaluated at the processing stage `place`. On failure, records the
    /// errors in `context` and returns `None`.
    ///
    /// It is an error if the fetch cannot work at that stage, such as `res.hdr` in an `http-request` rule.
    /// HAProxy's rules have the same restriction.
    pub fn compile(expr: &model::Expr, context: &mut Context<'_>, place: Place) -> Option<Self> {
        Self::build(expr, context, place, true)
    }

    /// Like [`Self::compile`], but a fetch whose data is unavailable at `place` only causes a
    /// warning and yields no value, as in HAProxy's ACLs and log formats.
    pub fn compile_lenient(expr: &model::Expr, context: &mut Context<'_>, place: Place) -> Option<Self> {
        Self::build(expr, context, place, false)
    }

    /// Compiles an expression of a `server` line, which is evaluated after the server's selection.
    pub(crate) fn compile_for_server(expr: &model::Expr, context: &mut Context<'_>) -> Option<Self> {
        context.on_server_line(|context| Self::compile(expr, context, Place::HttpRequestBackend))
    }

    fn build(expr: &model::Expr, context: &mut Context<'_>, place: Place, strict: bool) -> Option<Self> {
        context.here.clone_from(&expr.place);
        let name = expr.fetch.name;
        let Some(spec) = fetch::row(name) else {
            context.error(&expr.place, format!("sample fetch '{name}' has no implementation"));
            return None;
        };
        let fetch = compile_fetch(expr, spec, context, place, strict)?;

        // `lb explain` and similar commands replace some converters with stubs. Normally, the hook just calls `build`.
        let stand_ins = StandIns::for_config(context.config);
        let needs = spec.needs;
        let mut output = spec.output;
        let mut converters = Vec::with_capacity(expr.converters.len());
        let earlier_maps = context.text_maps.len();
        for call in &expr.converters {
            let name = call.name;
            let Some(spec) = converter::row(name) else {
                context.error(&expr.place, format!("converter '{name}' has no implementation"));
                return None;
            };
            if !output.casts_to(spec.input) {
                context.error(&expr.place, format!("converter '{name}' cannot be applied."));
                return None;
            }
            // An earlier converter, such as `lower`, can pass on a claim's text. The step changes no other value, so it
            // precedes every numeric cast.
            if matches!(spec.input, Type::Bool | Type::Int)
                && let Some(step) = Step::before_numeric_cast(expr, context)
            {
                converters.push(step);
            }

            let args = fetch::Args { list: &call.args, place };
            match (stand_ins.converter)(call, &expr.place, &mut || (spec.build)(&args, context)) {
                Ok(converter) => converters.push(Step { input: spec.input, converter }),
                Err(reason) => {
                    context.error(&expr.place, format!("invalid args in converter '{name}' : {reason}."));
                    return None;
                }
            }
            output = match spec.output {
                converter::Output::Is(kind) => kind,
                converter::Output::Same => output,
            };
        }
        // Only the first map can receive the fetched text.
        let receives_text = context.text_maps.len() > earlier_maps && context.fetches_text(expr);
        context.text_maps.truncate(earlier_maps + usize::from(receives_text));
        Some(Self { fetch, converters: converters.into(), output, needs, text: expr.text.as_str().into() })
    }

    /// Returns whether the expression, in a response rule, reads the response.
    pub(crate) fn reads_response(&self) -> bool {
        matches!(
            self.needs,
            Needs::Response
                | Needs::ResponseHistory
                | Needs::Kept
                | Needs::Message
                | Needs::ResponseBytes
                | Needs::Bytes
        )
    }

    /// Prepares the expression, compiled from `source`, for a caller that casts its values to booleans or integers.
    pub(crate) fn into_numeric(self, source: &model::Expr, context: &Context<'_>) -> Self {
        let mut converters = self.converters.into_vec();
        if let Some(step) = Step::before_numeric_cast(source, context) {
            converters.push(step);
        }
        Self { converters: converters.into(), ..self }
    }

    /// Returns the output type, as far as it is known at load time.
    pub fn output(&self) -> Type {
        self.output
    }

    /// Returns the expression as written in the configuration.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Evaluates the expression. For a repeated header or cookie, the fetch decides which
    /// occurrence is used.
    #[inline]
    pub fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        let sample = self.fetch.eval(exchange)?;
        self.convert(sample, exchange)
    }

    /// Calls `test` on each value of the expression, such as each occurrence of a repeated header, until
    /// `test` returns true. Returns whether it did, or `None` if the expression has no value.
    #[inline]
    pub fn any(&self, exchange: &Exchange, test: &mut dyn FnMut(Sample<'_>) -> bool) -> Option<bool> {
        if self.converters.is_empty() {
            return self.fetch.any(exchange, test);
        }

        let mut has_value = false;
        let matched = self.fetch.any(exchange, &mut |sample| {
            let Some(sample) = self.convert(sample, exchange) else { return false };
            has_value = true;
            test(sample)
        });
        if has_value { matched } else { None }
    }

    /// Returns the authenticated user's groups for `http_auth_group`, and an empty slice for other
    /// fetches.
    pub(crate) fn groups<'a>(&'a self, exchange: &Exchange) -> &'a [String] {
        self.fetch.groups(exchange)
    }

    #[inline]
    pub(crate) fn convert<'a>(
        &'a self,
        mut sample: Sample<'a>,
        exchange: &'a Exchange,
    ) -> Option<Sample<'a>> {
        for step in &self.converters {
            sample = step.converter.apply(sample.cast(step.input)?, exchange)?;
        }
        Some(sample)
    }
}

/// Compiles the fetch of `expr`. If its data is unavailable at `place`, that is an error with `strict`, and otherwise
/// gives a fetch without values.
fn compile_fetch(
    expr: &model::Expr,
    spec: &FetchSpec,
    context: &mut Context<'_>,
    place: Place,
    strict: bool,
) -> Option<Box<dyn Fetch>> {
    let is_available = is_available(spec, place, context);
    if !is_available {
        let text = &expr.text;
        let needs = spec.needs.describe();
        if strict {
            let message = format!(
                "sample fetch <{text}> may not be reliably used here because it needs '{needs}' which is not available here."
            );
            context.error(&expr.place, message);
            return None;
        }
        let message = format!(
            "sample fetch <{text}> will never match because it needs '{needs}' which is not available in a {}",
            place.describe()
        );
        context.warning(&expr.place, message);
    }

    let args = fetch::Args { list: &expr.fetch.args, place };
    let stand_ins = StandIns::for_config(context.config);
    let built =
        (stand_ins.fetch)(&expr.fetch, &expr.place, spec.output, &mut || (spec.build)(&args, context));
    let fetch = match built {
        Ok(fetch) => fetch,
        Err(reason) => {
            let name = spec.name;
            context.error(&expr.place, format!("invalid args in fetch method '{name}' : {reason}."));
            return None;
        }
    };

    if !is_available {
        return Some(fetch::never());
    }
    if context.proxy.is_some_and(|proxy| proxy.mode == model::Mode::Tcp) {
        return Some(guard_in_tcp(fetch, spec.needs, place, context));
    }
    Some(fetch)
}

/// Returns whether the data that a fetch needs exists at `place`.
fn is_available(spec: &FetchSpec, place: Place, context: &Context<'_>) -> bool {
    // An expression on a `server` line runs in a request `Place`, but after the server has been selected. It can
    // therefore read the server's name and ID, though nothing that needs a connection.
    let names_selected_server = context.has_selected_server && matches!(spec.name, "srv_name" | "srv_id");
    let reads_final_head =
        context.reads_final_heads && matches!(spec.needs, Needs::Request | Needs::Response | Needs::Message);
    spec.needs.met_at(place) || names_selected_server || reads_final_head
}

/// Restricts an HTTP fetch in `mode tcp` to the sessions in which its message has been parsed. Only request rules make
/// a session parse the request, as `path` does in a `tcp-request content` rule.
fn guard_in_tcp(
    inner: Box<dyn Fetch>,
    needs: Needs,
    place: Place,
    context: &mut Context<'_>,
) -> Box<dyn Fetch> {
    let reads_request =
        matches!(needs, Needs::Request | Needs::RequestLine | Needs::RequestBody | Needs::Message);
    if reads_request && Needs::Request.met_at(place) {
        context.reads_http = true;
        return fetch::require_http(inner, context.here.clone());
    }
    match needs {
        Needs::RequestLine => fetch::require_parsed_request(inner),
        Needs::Response => fetch::require_upgrade(inner),
        _ => inner,
    }
}
