//! Grouping keys for ACLs: those that differ only in their patterns can be evaluated with a single
//! lookup.

use haproxy_cfg_parser::model::{AclTest, Expr};

/// Sample fetches whose value can only be changed by a rule's action.
const STEADY: &[&str] = &[
    "base",
    "cook",
    "dst",
    "hdr",
    "path",
    "pathq",
    "query",
    "req.cook",
    "req.fhdr",
    "req.hdr",
    "res.fhdr",
    "res.hdr",
    "shdr",
    "src",
    "ssl_fc_sni",
    "url",
    "url_param",
    "urlp",
];
/// Converters whose output depends only on their input.
const PURE: &[&str] =
    &["field", "host_only", "lower", "ltrim", "port_only", "rtrim", "upper", "url_dec", "word"];
/// Substrings that identify fetches and converters with side effects, direct or indirect.
const ACTIVE: &[&str] = &["inc_gpc", "clr_gpc", "updt", "set-var", "acl"];
/// Match methods for which one lookup can test many patterns.
const MATCHERS: &[&str] = &["str", "beg", "end", "sub", "dir", "dom", "ip"];

/// The sample expression and match method of an ACL, without its patterns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Question {
    sample: Box<str>,
    pub(super) matcher: &'static str,
    pub(super) ignore_case: bool,
}

impl Question {
    /// Returns the ACL's grouping key, or `None` if its sample is volatile or its match method
    /// cannot be indexed.
    pub(super) fn of(test: &AclTest, matcher: &'static str) -> Option<Self> {
        let Expr { fetch, converters, text, .. } = &test.expr;
        let steady = STEADY.contains(&fetch.name)
            && converters.iter().all(|converter| PURE.contains(&converter.name))
            && MATCHERS.contains(&matcher);
        steady.then(|| Self { sample: text.as_str().into(), matcher, ignore_case: test.ignore_case })
    }

    /// Returns whether the match method trims delimiters from patterns, which can leave a pattern
    /// empty.
    pub(super) fn cuts(&self) -> bool {
        matches!(self.matcher, "dir" | "dom")
    }
}

/// Returns whether evaluating the expression may have side effects.
pub(super) fn is_active(expr: &Expr) -> bool {
    let calls = std::iter::once(&expr.fetch).chain(&expr.converters);
    calls.into_iter().any(|call| ACTIVE.iter().any(|part| call.name.contains(part)))
}
