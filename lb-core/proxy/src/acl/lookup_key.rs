//! Computes the keys by which ACL tests are grouped. Tests that differ only in their patterns get the same
//! key, so that the whole group can be evaluated with a single lookup.

use haproxy_cfg_parser::model::{AclTest, Expr};

/// Sample fetches whose value can only be changed by a rule's action.
const STABLE_FETCHES: &[&str] = &[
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
const PURE_CONVERTERS: &[&str] =
    &["field", "host_only", "lower", "ltrim", "port_only", "rtrim", "upper", "url_dec", "word"];
/// Substrings that identify fetches and converters with side effects, direct or indirect.
const SIDE_EFFECT_NAMES: &[&str] = &["inc_gpc", "clr_gpc", "updt", "set-var", "acl"];
/// Match methods for which one lookup can test many patterns.
const INDEXABLE_MATCHERS: &[&str] = &["str", "beg", "end", "sub", "dir", "dom", "ip"];

/// The sample expression and match method of an ACL, without its patterns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct LookupKey {
    sample: Box<str>,
    pub(super) matcher: &'static str,
    pub(super) ignore_case: bool,
}

impl LookupKey {
    /// Returns the key that groups this ACL with others for a single lookup, or `None` if its sample may
    /// change between evaluations or its match method cannot be indexed.
    pub(super) fn of(test: &AclTest, matcher: &'static str) -> Option<Self> {
        let Expr { fetch, converters, text, .. } = &test.expr;
        let indexable = STABLE_FETCHES.contains(&fetch.name)
            && converters.iter().all(|converter| PURE_CONVERTERS.contains(&converter.name))
            && INDEXABLE_MATCHERS.contains(&matcher);
        indexable.then(|| Self { sample: text.as_str().into(), matcher, ignore_case: test.ignore_case })
    }

    /// Returns whether the ACL's match method is `dir` or `dom`. These strip delimiters from the ends of
    /// each pattern, which can leave a pattern empty.
    pub(super) fn trims_delimiters(&self) -> bool {
        matches!(self.matcher, "dir" | "dom")
    }
}

/// Returns whether evaluating the expression may have side effects.
pub(super) fn has_side_effects(expr: &Expr) -> bool {
    let calls = std::iter::once(&expr.fetch).chain(&expr.converters);
    calls.into_iter().any(|call| SIDE_EFFECT_NAMES.iter().any(|part| call.name.contains(part)))
}
