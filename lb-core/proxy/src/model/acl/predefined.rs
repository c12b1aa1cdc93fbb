//! Predefined ACLs (HAProxy manual 7.4).

use haproxy_cfg_parser::model::{AclTest, Arg, Call, Expr, Place};

struct PredefinedAcl {
    fetch: &'static str,
    argument: Option<&'static str>,
    /// The match method, unless the type of the sample implies it.
    matcher: Option<&'static str>,
    patterns: &'static [&'static str],
}

impl PredefinedAcl {
    fn new(fetch: &'static str, patterns: &'static [&'static str]) -> Self {
        Self { fetch, argument: None, matcher: None, patterns }
    }

    fn with_argument(self, argument: &'static str) -> Self {
        Self { argument: Some(argument), ..self }
    }

    fn with_matcher(self, matcher: &'static str) -> Self {
        Self { matcher: Some(matcher), ..self }
    }

    fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "FALSE" => Self::new("always_false", &[]),
            "HTTP" => Self::new("req.proto_http", &[]),
            "HTTP_1.0" => Self::new("req.ver", &["1.0"]).with_matcher("str"),
            "HTTP_1.1" => Self::new("req.ver", &["1.1"]).with_matcher("str"),
            "HTTP_2.0" => Self::new("req.ver", &["2.0"]).with_matcher("str"),
            "HTTP_3.0" => Self::new("req.ver", &["3.0"]).with_matcher("str"),
            "HTTP_CONTENT" => Self::new("req.hdr_val", &["gt", "0"]).with_argument("content-length"),
            "HTTP_URL_ABS" => Self::new("url", &["^[^/:]*://"]).with_matcher("reg"),
            "HTTP_URL_SLASH" => Self::new("url", &["/"]).with_matcher("beg"),
            "HTTP_URL_STAR" => Self::new("url", &["*"]).with_matcher("str"),
            "LOCALHOST" => Self::new("src", &["127.0.0.1/8", "::1"]),
            "METH_CONNECT" => Self::new("method", &["CONNECT"]),
            "METH_DELETE" => Self::new("method", &["DELETE"]),
            "METH_GET" => Self::new("method", &["GET", "HEAD"]),
            "METH_HEAD" => Self::new("method", &["HEAD"]),
            "METH_OPTIONS" => Self::new("method", &["OPTIONS"]),
            "METH_POST" => Self::new("method", &["POST"]),
            "METH_PUT" => Self::new("method", &["PUT"]),
            "METH_TRACE" => Self::new("method", &["TRACE"]),
            "RDP_COOKIE" => Self::new("req.rdp_cookie_cnt", &["gt", "0"]),
            "REQ_CONTENT" => Self::new("req.len", &["gt", "0"]),
            "TRUE" => Self::new("always_true", &[]),
            "WAIT_END" => Self::new("wait_end", &[]),
            _ => return None,
        })
    }
}

/// Returns the definition of the predefined ACL with this name.
pub fn acl(name: &str, place: &Place) -> Option<AclTest> {
    let PredefinedAcl { fetch, argument, matcher, patterns } = PredefinedAcl::from_name(name)?;
    let args = match argument {
        Some(text) => vec![Arg::Str(text.into())],
        None => Vec::new(),
    };

    Some(AclTest {
        expr: Expr {
            fetch: Call { name: fetch, args },
            converters: Vec::new(),
            text: fetch.to_owned(),
            place: place.clone(),
        },
        matcher,
        ignore_case: false,
        no_resolve: true,
        files: Vec::new(),
        map: false,
        id: None,
        patterns: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
    })
}
