//! The kinds of finding. Users' files refer to their names, which must not change. docs/lint-checks.md lists them.

pub(super) struct Check {
    pub(super) name: &'static str,
    pub(super) problem: &'static str,
    pub(super) fix: &'static str,
}

/// The checks for mistakes that are no longer possible. A comment may still name them.
pub(super) const RETIRED: &[&str] = &["cache-bypass", "cached-cookie", "host-bypass", "path-bypass"];

macro_rules! checks {
    ($($constant:ident = $name:literal: $problem:literal, $fix:literal;)+) => {
        $(pub(super) const $constant: &Check = &Check { name: $name, problem: $problem, fix: $fix };)+
        pub(super) const ALL: &[&Check] = &[$($constant),+];
    };
}

checks! {
    QUERY_BYPASS = "query-bypass":
        "A query gets around this rule.",
        "Test 'path' instead of 'url' or 'pathq', which end with the query.";
    SNI_BYPASS = "sni-bypass":
        "A client gets around this rule by naming the site only in the Host header.",
        "Test 'req.hdr(host)' instead of the TLS server name.";
    PROTOCOL_BYPASS = "protocol-bypass":
        "The same request gets around this rule over another version of HTTP.",
        "Give QUIC listeners the same rules, and route by 'path' instead of 'url', which starts with the scheme in HTTP/2 and 3.";
    LATE_BODY = "late-body":
        "This rule reads the body, but nothing waits for it.",
        "Use an 'http-request' rule, and add 'option http-buffer-request' or 'http-request wait-for-body time 10s' before it.";
    LATE_PAYLOAD = "late-payload":
        "This rule reads the client's first bytes, such as the TLS server name, but nothing waits for them.",
        "Add 'tcp-request inspect-delay 5s', and a content rule that needs the data, such as 'tcp-request content accept if { req.ssl_hello_type 1 }'.";
    PROXY_SOURCE = "proxy-source":
        "This rule runs before the PROXY header is read, so it sees the sender's address instead of the client's.",
        "Use 'tcp-request session'. If the sender is meant, write 'fc_src'.";
    TRUSTED_HEADER = "trusted-header":
        "Any client gets around this rule by sending a header.",
        "Delete the header before any rule reads it, unless 'src' is a proxy that you trust.";
    FORGED_IDENTITY = "forged-identity":
        "The server also receives a client's own value of this header.",
        "Delete the header with an unconditional 'http-request del-header' before this rule.";
    CACHED_LOGIN = "cached-login":
        "The cache serves one user's response to another, unless the server marks it private.",
        "Use the cache only for public paths, or only for requests without credentials.";
    SHADOWED_RULE = "shadowed-rule":
        "An earlier rule takes every request that this one could match.",
        "Move this rule before that one, exempt its requests from that one, or remove it. 'http-request' and 'redirect' rules always run before 'use_backend'.";
    IMPOSSIBLE_CONDITION = "impossible-condition":
        "No request can satisfy this condition.",
        "A path starts with '/' and has no query, 'lower' needs lower-case patterns, a listener with 'ssl' needs 'ssl_fc_sni', a size above 'tune.bufsize' needs 'req.body_size', and alternatives need '||' between them.";
    UNUSED_BACKEND = "unused-backend":
        "No rule can select this backend.",
        "Add a 'use_backend' rule, or remove the backend.";
    REDIRECT_LOOP = "redirect-loop":
        "A client that follows this redirect is redirected forever.",
        "Add a condition that the target does not meet, such as 'unless { ssl_fc }'.";
    CONSTANT_CONDITION = "constant-condition":
        "This rule applies to every request, despite its condition.",
        "To exempt both A and B, write 'if !A !B' or 'unless A || B'.";
    REWRITTEN_SAMPLE = "rewritten-sample":
        "An earlier rule has rewritten what this line reads. ACLs are evaluated again at each use.",
        "Save the value with 'http-request set-var(txn.NAME)' first, or rewrite it later, as in the backend.";
    UNAVAILABLE_SAMPLE = "unavailable-sample":
        "This line reads a sample that has no value here.",
        "Provide what the sample needs, or read it where it has a value.";
    MISREAD_PATTERN = "misread-pattern":
        "This ACL does not match what it appears to.",
        "Write one sample, then its flags, then patterns in the form of the sample. '--' before the patterns declares them intended.";
    MALFORMED_VALUE = "malformed-value":
        "This line does not produce the value that it appears to.",
        "Correct the line, and check the result with 'lb explain'.";
    DEAD_COUNTER = "dead-counter":
        "This line uses a counter that never counts.",
        "Track each key with its own 'track-sc' number before it is read, in a table that lists the counter after 'store'.";
    UNSUITABLE_TABLE = "unsuitable-table":
        "This stick table cannot hold what the rules put in it.",
        "Adjust the table's 'type', 'len' or 'expire'.";
    NO_EFFECT = "no-effect":
        "This line, or a part of it, has no effect.",
        "Add what it needs, move it, or remove it.";
    NO_SERVER = "no-server":
        "Requests that arrive here reach no server.",
        "Route them to a backend with an enabled server.";
    MISSING_TIMEOUT = "missing-timeout":
        "Nothing sets how long this backend's requests wait for a server.",
        "Add 'timeout queue' with a time that exceeds a restart or failover of the servers.";
    FAILING_CHECK = "failing-check":
        "A healthy server fails this health check.",
        "Make the check send what the server expects, and expect what it sends.";
    PROTOCOL_MISMATCH = "protocol-mismatch":
        "The two ends of this connection do not fit together.",
        "Check the address, and use the same mode, TLS and PROXY protocol settings at both ends.";
    DUPLICATE_BIND = "duplicate-bind":
        "Different listeners share this address, so each connection goes to one of them at random.",
        "Keep one 'bind' line, with all the certificates, and select backends with 'use_backend'.";
    SNI_ROUTING = "sni-routing":
        "This frontend routes requests by the connection's TLS server name, which can be that of another site.",
        "Test 'req.hdr(host),host_only' instead.";
    OPEN_ADMIN = "open-admin":
        "Anyone who can connect here can disable servers.",
        "Add 'stats auth' or a condition on 'src'. Put the runtime API on a UNIX socket.";
}
