//! `log-profile` sections (manual 3.11).

use super::modifier::Modifier;
use super::other::require_argument;
use crate::context::{Args, Cx};
use crate::expr::{self, ExprContext};
use crate::model::{LogProfile, LogStep};
use crate::suggest;

/// Logging steps accepted by `on`; `any` is the fallback for all other steps.
pub(crate) const STEPS: [&str; 15] = [
    "accept",
    "request",
    "connect",
    "response",
    "close",
    "quic-init",
    "http-req",
    "http-res",
    "http-after-res",
    "tcp-req-conn",
    "tcp-req-sess",
    "tcp-req-cont",
    "tcp-res-cont",
    "error",
    "any",
];

pub(crate) fn open(cx: &mut Cx<'_>, name: &str) {
    let place = cx.place.clone();
    cx.config.log_profiles.push(LogProfile { name: name.to_owned(), place, ..LogProfile::default() });
}

/// Parses `log-tag TEXT`.
pub(crate) fn tag(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    if require_argument(cx, args, "'log-tag' expects a tag for use in syslog.")
        && !cx.reject_extra_args(args, 1)
    {
        let tag = args.get(1).into();
        if let Some(profile) = cx.config.log_profiles.last_mut() {
            profile.log_tag = Some(tag);
        }
    }
}

/// Parses `on STEP [drop] [format FORMAT] [sd FORMAT]`.
pub(crate) fn on(cx: &mut Cx<'_>, _: &mut Modifier, args: &Args<'_>) {
    let word = args.get(1);
    let Some(step) = STEPS.into_iter().find(|step| *step == word) else {
        let text = format!("'on' expects a step ({}), not '{word}'.", STEPS.join(", "));
        cx.error(args, 1, text);
        if let Some(best) = suggest::closest(word, STEPS) {
            cx.help(format!("did you mean `{best}`?"));
        }
        return;
    };

    let mut line = LogStep { step, drop: false, format: None, sd: None, place: cx.place.clone() };
    let mut index = 2;
    while args.has(index) {
        let word = args.get(index);
        let text = args.get(index + 1);
        let slot = match word {
            "drop" => {
                line.drop = true;
                index += 1;
                continue;
            }
            "format" => &mut line.format,
            "sd" => &mut line.sd,
            _ => {
                cx.error(
                    args,
                    index,
                    format!("'on {step}' : unknown keyword '{word}'; expected 'drop', 'format' or 'sd'."),
                );
                return;
            }
        };

        if !args.has(index + 1) {
            cx.error(args, index, format!("'on {step}' : '{word}' expects a log format as argument."));
            return;
        }
        match expr::log_format(cx, text, ExprContext::new(u32::MAX)) {
            Ok(format) => *slot = Some(format),
            Err(reason) => {
                cx.error(args, index + 1, format!("'on {step}' : {reason}."));
                return;
            }
        }
        index += 2;
    }

    if let Some(profile) = cx.config.log_profiles.last_mut() {
        profile.steps.push(line);
    }
}
