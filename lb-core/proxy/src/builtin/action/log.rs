//! The `set-log-level` and `do-log` actions.

use crate::model::log::{LEVELS, Profile, Step, emit_for_rule};
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, act, action};
use crate::model::rule::{Kind, Verdict};
use haproxy_cfg_parser::model::ActionArg;
use haproxy_cfg_parser::raw;

const KINDS: &[Kind] =
    &[Kind::TcpContent, Kind::TcpResponse, Kind::HttpRequest, Kind::HttpResponse, Kind::HttpAfterResponse];

pub(super) const ROWS: &[ActionSpec] =
    &[action("set-log-level", KINDS, set_level), action("do-log", &Kind::ALL, do_log)];

fn do_log(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let step = Step(match build.kind {
        Kind::TcpConnection => "tcp-req-conn",
        Kind::TcpSession => "tcp-req-sess",
        Kind::TcpContent => "tcp-req-cont",
        Kind::TcpResponse => "tcp-res-cont",
        Kind::HttpRequest => "http-req",
        Kind::HttpResponse => "http-res",
        Kind::HttpAfterResponse => "http-after-res",
    });
    let profile = match build.keyed("profile") {
        Some(ActionArg::Str(name)) => Some(
            Profile::compile(&raw::text(name), build.context)
                .ok_or_else(|| format!("profile '{}' is invalid", name.display()))?,
        ),
        _ => None,
    };
    act((step, profile), |(step, profile), exchange| {
        exchange.ignoring_failure(|exchange| emit_for_rule(*step, profile.as_ref(), exchange));
        Verdict::Continue
    })
}

fn set_level(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let text = build.text(0)?;
    let level = match text {
        "silent" => None,
        name => match (0u8..).zip(LEVELS).find(|(_, known)| *known == name) {
            Some((level, _)) => Some(level),
            None => return Err("expects exactly 1 argument (log level name or 'silent')".into()),
        },
    };
    act(level, |level, exchange| {
        exchange.log_level = Some(*level);
        Verdict::Continue
    })
}
