//! HTTP/1 and HTTP/2, and the path of a message through rules and filters.

mod body_wait;
mod closing_rule;
mod edge_cases;
mod engines;
mod field_values;
mod filters;
mod grpc;
mod hardening;
mod header_case;
pub(crate) mod http2;
mod idle;
mod message_path;
mod oversized;
mod request_line;
mod reverse;
mod silent_drop;
mod trace_method;
mod trailers;
mod truncation;
mod tuning;
mod upgrades;
