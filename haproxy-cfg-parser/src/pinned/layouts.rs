//! The encoded fields and variants of a proxy section and its parts.
//!
//! Never rename or reorder a field here. Add one after a semicolon, as `pin_structs!` describes.

use super::{Encoder, Pinned};
use crate::model::*;

/// A location is not encoded, so that moving a line does not change its hash.
impl Pinned for Place {
    fn encode(&self, _: &mut Encoder) {}
}

/// `Unset` has the encoding of `Up`, which stored hashes use for a line without `init-state`.
impl Pinned for InitState {
    fn encode(&self, out: &mut Encoder) {
        let name = match self {
            Self::FullyUp => "FullyUp",
            Self::Up | Self::Unset => "Up",
            Self::Down => "Down",
            Self::FullyDown => "FullyDown",
        };
        out.record(name, &[]);
    }
}

/// ACL patterns, which are hashed but not collected as words, because they never name another object.
struct Patterns<'a>(&'a dyn Pinned);

impl Pinned for Patterns<'_> {
    fn encode(&self, out: &mut Encoder) {
        let words = out.words.take();
        self.0.encode(out);
        out.words = words;
    }
}

impl Pinned for AclTest {
    fn encode(&self, out: &mut Encoder) {
        let Self { expr, matcher, ignore_case, no_resolve, files, map, id, patterns } = self;
        // Callers that collect words hash the pattern files themselves, so the large contents are left out.
        let names: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let files: &dyn Pinned = if out.words.is_some() { &names } else { files };
        out.record(
            "AclTest",
            &[
                ("expr", Some(expr)),
                ("matcher", Some(matcher)),
                ("ignore_case", Some(ignore_case)),
                ("no_resolve", Some(no_resolve)),
                ("files", Some(files)),
                ("map", Some(map)),
                ("id", Some(id)),
                ("patterns", Some(&Patterns(patterns))),
            ],
        );
    }
}

impl Pinned for VarName {
    fn encode(&self, out: &mut Encoder) {
        let Self { scope, name } = self;
        out.record("VarName", &[("scope", Some(scope)), ("name", Some(name))]);
        match scope {
            Scope::Proc => out.note_word("proc."),
            Scope::Sess => out.note_word("sess."),
            _ => {}
        }
    }
}

pin_structs! {
    Acl { name, test }
    Action { name, args }
    AgentOptions { enabled, addr, port, inter, send }
    Balance { algorithm, args, expr, place }
    Bind { addresses, options, place }
    BindOptions {
        name, id, maxconn, backlog, interface, mode, user, uid, group, gid, v4v6, v6only, tfo, transparent,
        defer_accept, mss, tcp_user_timeout, accept_proxy, accept_netscaler, ssl, thread, shards, nice, level,
        expose_fd, cluster_write, severity_output, nbconn, others
    }
    Call { name, args }
    Capture { name, len }
    CaptureSlot { name, len }
    CheckConnect { default, address, port, port_expr, send_proxy, via_socks4, linger, ssl, sni, alpn, proto }
    CheckExpect {
        inverse, pattern, min_recv, ok_status, error_status, timeout_status, on_success, on_error, status_code
    }
    CheckMatch { method, text }
    CheckOptions {
        enabled, inter, fastinter, downinter, rise, fall, port, addr, track, observe, error_limit, on_error,
        shutdown_sessions, shutdown_backup_sessions, initial, agent
    }
    CheckRequest { method, uri, version, headers, body }
    CheckStep { action, comment, place }
    Checks { kind, http, tcp, disable_on_404, send_state, log, command, path }
    Condition { unless, any_of, text, place }
    Cookie {
        name, mode, indirect, nocache, postonly, preserve, httponly, secure, domains, maxidle, maxlife,
        dynamic, attrs, place
    }
    Discover { place, directory, max, words }
    Docker { socket, label, port, network }
    EmailAlert { mailers, from, to, myhostname, level }
    ErrorFile { status, path, content, place }
    Expr { fetch, converters, text, place }
    FormatFlags { quote, hex, escape, mandatory, json, utf8, cbor, bin }
    ForwardFor { except, header, if_none }
    Forwarded { proto, host, by, by_port, client, client_port, place }
    HashType { consistent, function, avalanche }
    Kubernetes { url, namespace, service, port, token_file, ca_file }
    LogFormat { parts, text }
    LogTarget { address, max_len, format, sample, profile, facility, level, min_level, place }
    Options {
        keep_alive, httplog, tcplog, tcplog_clf, httpslog, dontlognull, dontlog_normal, log_separate_errors,
        logasap, forwarded, forwardfor, originalto, redispatch, abortonclose, http_ignore_probes,
        http_no_delay, http_buffer_request, http_pretend_keepalive, http_use_proxy_header, allbackups,
        persist, prefer_last_server, accept_invalid_request, accept_invalid_response, h1_case_adjust, tcpka,
        nolinger, splice, unusual_names, others
    }
    Otel {
        id, place, setup, logs, disabled, dontlog_normal, hard_errors, rate_limit, acls, scopes, groups,
        others
    }
    OtelGroup { name, scopes }
    OtelScope { name, place, event, condition, acls, idle, contexts, spans, finish }
    OtelSetup { path, content }
    OtelSpan { name, root, parent, links, attributes, events, baggage, status, inject }
    Proxy {
        kind, name, place, id, description, disabled, mode, binds, servers, discover, maxconn, fullconn,
        rate_limit_sessions, backlog, timeouts, options, balance, hash_type, retries, retry_on, cookie,
        http_reuse, acls, http_request, http_response, http_after_response, tcp_request_connection,
        tcp_request_session, tcp_request_content, tcp_response_content, tcp_inspect_delay, tcp_response_delay,
        redirects, use_backend, default_backend, use_server, stick_table, stick, logs, log_tag, log_format,
        error_log_format, log_format_sd, unique_id_format, unique_id_header, request_slots, response_slots,
        capture_cookie, error_pages, monitor_uri, monitor_fail, stats, source, checks, email_alert, dispatch,
        client_probes, server_probes, load_server_state, otel, others; has_default_maxconn
        | ignored_defaults
    }
    ProxyVersions { v1, v2 }
    ResolveOptions { resolvers, prefer_ipv4, networks, allow_duplicates, ignore_weight }
    Rule { action, condition, place }
    ServerLine {
        name, address, address_text, template, id, weight, backup, disabled, cookie, maxconn, minconn,
        maxqueue, shard, max_reuse, pool_max_conn, pool_low_conn, pool_purge_delay, source, redir, slowstart,
        check, send_proxy, ssl, no_ssl, may_use_ssl, sni, pool_name, tfo, tcp_user_timeout, socks4,
        check_via_socks4, hash_key, tlvs, resolve, init_addr, others, place
        | earlier_uses, proxy_versions
    }
    Source { address, usesrc, interface }
    StatsPage {
        uri, realm, auth, refresh, hide_version, show_legends, show_node, show_desc, show_modules, scope,
        admin, http_request
    }
    StickRule { kind, key, table, condition, place }
    StickTable {
        name, key, length, size, expire, nopurge, recv_only, peers, write_to, cluster, by_address,
        brates_factor, store, place; local
    }
    Stored { name, count, period }
    TcpProbes { count, idle, interval }
    Term { negated, test }
    Timeouts {
        client, client_fin, server, server_fin, connect, queue, http_request, http_keep_alive, tunnel, tarpit,
        check, client_hs
    }
    UseBackend { target, condition, place }
    UseServer { target, condition, place }
    Hold { valid, obsolete, nx, refused, timeout, other }
    Nameserver { name, address, place }
    Peer { name, address, listens, server, place }
    Peers { name, place, disabled, bind, default_bind, default_server, peers, tables, stick_tables, logs, shards }
    Resolvers { name, place, nameservers, retries, interval, retry, hold, payload, streams }
    StatsSocket { bind }
}

pin_enums! {
    ActionArg {
        Str(a), Int(a), Time(a), Format(a), Expr(a), Regex(a), Var(a), Keyed(a, b), File(a, b), Header(a, b)
    }
    Address {
        Inet { host, ports, offset }, Unix(a), Abstract(a, b), Fd(a), Sockpair(a), Standard(a), Ring(a),
        Other(a, b)
    }
    Arg { Str(a), Int(a), Time(a), Size(a), Ip(a), Mask(a), Var(a), Regex(a, b), Absent }
    CheckAction { Comment(a), Connect(a), Send(a), SendFormat(a, b), Request(a), Expect(a), Variable(a) }
    CheckKind {
        Connect, Tcp, Http(a), SslHello, Smtp(a), Ldap, MySql(a), PgSql(a), Redis, Spop, External, MySql8(a),
        MySql8Sha2(a)
    }
    CheckPattern {
        Text(a), Regex(a), Format(a), Binary(a), BinaryRegex(a), BinaryFormat(a), Status(a), StatusRegex(a),
        Header { full, name, value }
    }
    CheckText { Plain(a), Format(a) }
    CookieMode { Rewrite, Insert, Prefix }
    Directory { File(a), Consul { url, service, token }, Docker(a), Kubernetes(a) }
    ErrorPage {
        File(a), Location { status, code, url }, Reply { status, args, place },
        Section { name, statuses, place }
    }
    FormatPart { Text(a), Alias { name, flags, arg }, Expr { expr, flags } }
    ForwardedValue { Own, Expr(a) }
    HashKey { Id, Addr, AddrPort }
    Host { Any, AnyV4, AnyV6, Ip(a), Name(a) }
    HttpReuse { Never, Safe, Aggressive, Always }
    KeepAlive { KeepAlive, ServerClose, Close }
    KeyType { Ip, Ipv6, Integer, String, Binary }
    Level { User, Operator, Admin }
    LogFraming { Local, Rfc3164, Rfc5424, Priority, Short, Timed, Iso, Raw }
    Mode { Tcp, Http, Other(a) }
    Observe { Layer4, Layer7 }
    OnError { FastInter, FailCheck, SuddenDeath, MarkDown }
    OtelEvent {
        StreamStart, StreamStop, IdleTimeout, BackendSet, ClientSessionStart, FrontendTcpRequest,
        HttpWaitRequest, HttpBodyRequest, FrontendHttpRequest, SwitchingRulesRequest, BackendTcpRequest,
        BackendHttpRequest, ProcessServerRulesRequest, HttpProcessRequest, TcpRdpCookieRequest,
        ProcessStickingRulesRequest, HttpHeadersRequest, HttpEndRequest, ClientSessionEnd, ServerUnavailable,
        ServerSessionStart, TcpResponse, HttpWaitResponse, ProcessStoreRulesResponse, HttpResponse,
        HttpHeadersResponse, HttpEndResponse, HttpReply, ServerSessionEnd
    }
    OtelOther { DebugLevel, Instrument, LogRecord, UseVars }
    OtelStatus { Ignore, Unset, Ok, Error }
    OtelValue { Samples(a), Format(a) }
    ProxyKind { Frontend, Backend, Listen }
    Scope { Proc, Sess, Txn, Req, Res, Check, Parent }
    StandardStream { Stdout, Stderr }
    StickKind { Match, On, StoreRequest, StoreResponse }
    Test { Named(a), Anonymous(a) }
    UnusualNames { Preserve, Delete, Reject }
}
