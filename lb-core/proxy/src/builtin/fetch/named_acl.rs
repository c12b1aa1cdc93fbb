//! The `acl` fetch, which evaluates named ACLs to a boolean (HAProxy manual 7.3.2).

use crate::base::sample::Needs::Nothing;
use crate::base::sample::{Sample, Type};
use crate::model::acl::{Condition, Outcome};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::fetch::{Args, Built, Fetch, FetchSpec, fetch};
use haproxy_cfg_parser::model::{self, Arg};
use haproxy_cfg_parser::{Diagnostic, Severity};
use std::collections::HashSet;

pub(super) const ROWS: &[FetchSpec] = &[fetch("acl", Type::Bool, Nothing, build)];

struct AclFetch(Condition);

impl Fetch for AclFetch {
    fn eval<'a>(&'a self, exchange: &'a Exchange) -> Option<Sample<'a>> {
        match self.0.test(exchange) {
            Outcome::Holds => Some(Sample::Bool(true)),
            Outcome::Fails => Some(Sample::Bool(false)),
            // An ACL that needs more data to decide yields no value, because HAProxy's `acl` fetch does not
            // wait for data.
            Outcome::Open => None,
        }
    }
}

/// Maximum depth of nested `acl` fetches, which bounds stack usage.
const MAX_ACL_DEPTH: usize = 64;

/// Returns whether the named ACLs nest at most [`MAX_ACL_DEPTH`] levels deep.
fn is_shallow(named: &[Arg], context: &Context<'_>) -> bool {
    let mut layer: HashSet<&str> = names(named).map(|(_, name)| name).collect();
    for _ in 0..MAX_ACL_DEPTH {
        let lines = layer.iter().filter_map(|name| context.acls.get(name)).flatten();
        layer = lines.flat_map(|acl| references(&acl.test.expr)).collect();
        if layer.is_empty() {
            return true;
        }
    }
    false
}

/// Iterates over the ACLs that `expr` evaluates, through the `acl` fetch or the `when` converter.
fn references(expr: &model::Expr) -> impl Iterator<Item = &str> {
    let calls = std::iter::once(&expr.fetch).chain(&expr.converters);
    let lists = calls.filter_map(|call| match call.name {
        "acl" => Some(&call.args[..]),
        "when" => call.args.get(1..),
        _ => None,
    });
    lists.flat_map(names).map(|(_, name)| name)
}

/// Iterates over the ACL names in the arguments, each with whether it is negated by `!`.
fn names(args: &[Arg]) -> impl Iterator<Item = (bool, &str)> {
    args.iter().filter_map(|arg| match arg {
        Arg::Str(text) => {
            Some(text.display().strip_prefix('!').map_or((false, text.display()), |name| (true, name)))
        }
        _ => None,
    })
}

/// Compiles the fetch as a condition that requires all named ACLs to match.
fn build(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    if !is_shallow(args.list, context) {
        return Err(format!("ACL references are nested more than {MAX_ACL_DEPTH} levels deep"));
    }

    let here = context.here.clone();
    let terms = names(args.list)
        .map(|(negated, name)| model::Term { negated, test: model::Test::Named(name.to_owned()) });
    let condition = model::Condition {
        unless: false,
        any_of: vec![terms.collect()],
        text: String::new(),
        place: here.clone(),
    };

    let before = context.diagnostics.len();
    let compiled = Condition::compile(&condition, context, args.place);
    context.here = here;
    // Discard the warnings from compiling the ACLs, but keep the errors. HAProxy does not warn when `acl()`
    // refers to an ACL that can never match in this ruleset.
    let diagnostics = context.diagnostics.split_off(before.min(context.diagnostics.len()));
    let is_error = |diagnostic: &Diagnostic| diagnostic.severity == Severity::Alert;
    context.diagnostics.extend(diagnostics.into_iter().filter(is_error));
    Ok(Box::new(AclFetch(compiled.ok_or("the referenced ACLs are invalid")?)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use crate::builtin::fetch::named_acl::MAX_ACL_DEPTH;
    use crate::model::rule::Verdict;
    use crate::testing::{exchange, frontend, http_frontend};
    use std::fmt::Write as _;

    /// The expected results were recorded from HAProxy 3.2.26 running this test's frontend configuration.
    #[test]
    fn all_named_acls_must_match() {
        let frontend = http_frontend(
            " acl C path /c\n acl R status 200\n acl H hdr(a) b\n http-request return status 200 content-type a/b \
             lf-string \"%[acl(C)]%[acl(!C)]%[acl(C,!C)]%[acl(HTTP)]%[acl(R)]%[acl(!R)]%[acl(H)]%[acl(C,!H),not]\"\n \
             acl C path /d",
        );
        for (request, expected) in [
            ("GET /c HTTP/1.1\r\n\r\n", "10010100"),
            ("GET /d HTTP/1.1\r\na: b\r\n\r\n", "10010111"),
            ("GET /e HTTP/1.1\r\n\r\n", "01010101"),
        ] {
            let mut exchange = exchange(frontend.clone(), request.as_bytes());
            let Verdict::Reply(reply) = frontend.rules.http_request.run(&mut exchange) else { panic!() };
            assert_eq!(String::from_utf8_lossy(&reply.message.body), expected, "{request}");
        }
    }

    #[test]
    fn long_chains_are_refused() {
        let chain = |length: usize| {
            let mut text = "
                defaults
                    mode http
                    timeout client 2s
                    timeout server 2s
                    timeout connect 2s
                listen f
                    bind 127.0.0.1:80
                    acl a0 path /
"
            .to_owned();
            for index in 1..length {
                writeln!(text, " acl a{index} acl(a{})", index - 1).unwrap();
            }
            frontend(&format!("{text} http-request deny if {{ acl(a{}) }}\n", length - 1))
        };
        assert!(chain(MAX_ACL_DEPTH).is_ok());
        let diagnostics = chain(5 * MAX_ACL_DEPTH).unwrap_err();
        assert!(diagnostics.iter().any(|diagnostic| diagnostic.message.contains("deep")), "{diagnostics:?}");
    }
}
