//! Actions shared by the TCP and HTTP rule sets.

use super::{
    AFTER, ActionSpec, CONNECTION, CONTENT, HTTP, REQUEST, RESPONSE, SESSION, TCP, TCP_RESPONSE, action,
};
use crate::rule::*;

const ALL: u8 = TCP | TCP_RESPONSE | HTTP;
const STREAM: u8 = CONTENT | TCP_RESPONSE | REQUEST | RESPONSE;

#[rustfmt::skip]
pub(super) const ACTION_SPECS: &[ActionSpec] = &[
    action("attach-srv", SESSION, "SERVER [name EXPR]", attach_server, "Adds the connection to a server's idle pool, for reverse HTTP.", "attach-srv a/b"),
    action("capture", CONTENT, "EXPR len N", tcp_capture, "Captures a sample for the log.", "capture req.payload(0,8) len 8"),
    action("capture", HTTP, "EXPR len N | id N", capture, "Captures a sample for the log.", "capture str(x) len 8"),
    action("do-log", ALL, "[profile NAME]", do_log, "Emits a log message immediately.", "do-log"),
    action("do-ocsp-request", CONTENT | REQUEST, "status-var VAR [ARG...]", words, "Requests the OCSP status of the client certificate.", "do-ocsp-request status-var txn.a"),
    action("do-resolve", CONTENT | REQUEST, "(VAR,RESOLVERS[,ipv4|ipv6]) EXPR", do_resolve, "Resolves a host name and stores the address in a variable.", "do-resolve(txn.ip,dns,ipv4) str(a.test)"),
    action("otel-group", CONTENT | TCP_RESPONSE | HTTP, "FILTER GROUP", otel_group, "Runs the scopes in a group of an OpenTelemetry filter.", "otel-group a b"),
    action("sc-add-gpc", ALL, "(GPC,SC) INT|EXPR", add_or_set_counter, "Adds a value to a general purpose counter of a tracked entry.", "sc-add-gpc(0,0) 2"),
    action("sc-inc-gpc", ALL, "(GPC,SC)", increment_counter, "Increments a general purpose counter of a tracked entry.", "sc-inc-gpc(0,0)"),
    action("sc-inc-gpc0", ALL, "(SC)", increment_counter_0, "Increments general purpose counter 0 of a tracked entry.", "sc-inc-gpc0(0)"),
    action("sc-inc-gpc1", ALL, "(SC)", increment_counter_0, "Increments general purpose counter 1 of a tracked entry.", "sc-inc-gpc1(0)"),
    action("sc-set-gpt", ALL, "(GPT,SC) INT|EXPR", add_or_set_counter, "Sets a general purpose tag of a tracked entry.", "sc-set-gpt(0,0) 1"),
    action("sc-set-gpt0", ALL, "(SC) INT|EXPR", set_tag_0, "Sets general purpose tag 0 of a tracked entry.", "sc-set-gpt0(0) 1"),
    action("send-spoe-group", STREAM, "ENGINE GROUP", spoe_group, "Sends a group of SPOE messages.", "send-spoe-group a b"),
    action("set-bandwidth-limit", STREAM, "NAME [limit SIZE|EXPR] [period TIME|EXPR]", bandwidth, "Enables a bandwidth limit filter for the stream.", "set-bandwidth-limit a limit 10m period 1s"),
    action("set-bc-mark", CONTENT | REQUEST, "INT|EXPR", number_or_expression, "Sets the firewall mark on packets sent to the server.", "set-bc-mark 1"),
    action("set-bc-tos", CONTENT | REQUEST, "INT|EXPR", number_or_expression, "Sets the TOS field of packets sent to the server.", "set-bc-tos 1"),
    action("set-dst", TCP | REQUEST, "EXPR", expression, "Overrides the destination address.", "set-dst str(1.2.3.4)"),
    action("set-dst-port", TCP | REQUEST, "EXPR", expression, "Overrides the destination port.", "set-dst-port int(80)"),
    action("set-fc-mark", TCP | TCP_RESPONSE | REQUEST | RESPONSE, "INT|EXPR", number_or_expression, "Sets the firewall mark on packets sent to the client.", "set-fc-mark 1"),
    action("set-fc-tos", TCP | TCP_RESPONSE | REQUEST | RESPONSE, "INT|EXPR", number_or_expression, "Sets the TOS field of packets sent to the client.", "set-fc-tos 1"),
    action("set-log-level", CONTENT | TCP_RESPONSE | HTTP, "LEVEL|silent", log_level, "Sets the log level of the stream.", "set-log-level silent"),
    action("set-mark", TCP | TCP_RESPONSE | REQUEST | RESPONSE, "INT", mark, "Sets the firewall mark on packets sent to the client.", "set-mark 0x1"),
    action("set-nice", STREAM, "INT", nice, "Sets the scheduling priority of the stream.", "set-nice 10"),
    action("set-priority-class", CONTENT | REQUEST, "EXPR", expression, "Sets the queue priority class of the request.", "set-priority-class int(1)"),
    action("set-priority-offset", CONTENT | REQUEST, "EXPR", expression, "Sets the request's queue priority offset within its class.", "set-priority-offset int(1)"),
    action("set-retries", CONTENT | REQUEST, "INT|EXPR", number_or_expression, "Overrides the retry limit for the stream.", "set-retries 2"),
    action("set-src", TCP | REQUEST, "EXPR", expression, "Overrides the source address.", "set-src str(1.2.3.4)"),
    action("set-src-port", TCP | REQUEST, "EXPR", expression, "Overrides the source port.", "set-src-port int(80)"),
    action("set-tos", TCP | TCP_RESPONSE | REQUEST | RESPONSE, "INT", mark, "Sets the TOS field of packets sent to the client.", "set-tos 0x10"),
    action("set-var", ALL, "(VAR[,CONDITION]) EXPR", set_var, "Sets a variable from a sample expression.", "set-var(proc.a) int(1)"),
    action("set-var-fmt", ALL, "(VAR[,CONDITION]) FORMAT", set_var_fmt, "Sets a variable from a format string.", "set-var-fmt(proc.a) x"),
    action("set-vars-from-map", ALL, "(SCOPE,FILE[,TYPE])", words, "Sets a variable for each entry of a map.", "set-vars-from-map(txn,f)"),
    action("silent-drop", ALL & !AFTER, "[rst-ttl N]", silent_drop, "Drops the connection without notifying the client.", "silent-drop"),
    action("track-sc", TCP | REQUEST | RESPONSE, "EXPR [table NAME]", track, "Tracks a key in a stick table.", "track-sc0 int(1) table t"),
    action("unset-var", ALL, "(VAR)", unset_var, "Deletes a variable.", "unset-var(proc.a)"),
    action("use-service", CONTENT | REQUEST, "NAME", service, "Passes the request to a built-in service.", "use-service prometheus-exporter"),
    action("lua", CONTENT | TCP_RESPONSE | REQUEST | RESPONSE | AFTER, ".NAME WORDS", lua, "Runs an action registered by a Lua script.", "lua.a"),
    action("reject", TCP | TCP_RESPONSE | REQUEST, "", none, "Closes the connection.", "reject"),
    action("switch-mode", CONTENT, "http [proto NAME]", switch_mode, "Upgrades a TCP stream to HTTP.", "switch-mode http"),
    action("accept", CONNECTION | SESSION | CONTENT | TCP_RESPONSE, "", none, "Accepts the traffic and skips the remaining rules.", "accept"),
];
