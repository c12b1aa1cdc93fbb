//! `cluster config push`: distributes one configuration file to all nodes.

use super::Observer;
use super::command::ResponseFuture;
use crate::files::{INTERRUPTED, MIN_UP, PushRequest, Register, WATCH};
use lb_core::admin::deploy::{Bundle, Deployment};
use std::ops::RangeInclusive;
use tokio::sync::oneshot;

/// Valid range of the `watch SECONDS` argument of `cluster config push`.
const WATCH_RANGE: RangeInclusive<u64> = 1..=3600;

/// Handles `cluster config push [min-up PERCENT] [watch SECONDS] [force] <<`.
pub(super) fn push(observer: &Observer, args: &[String]) -> Result<ResponseFuture, String> {
    // The last argument must be the `<<` payload, which holds the configuration file. Only a payload can be
    // empty or contain a newline.
    let Some((text, mut words)) =
        args.split_last().filter(|(text, _)| text.is_empty() || text.contains('\n'))
    else {
        return Err(
            "Expects the file as a payload: end the command with '<<EOF' and the file with an 'EOF' line."
                .to_owned(),
        );
    };
    let (answer, result_rx) = oneshot::channel();
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("The file is not valid UTF-8.".to_owned());
    }
    let Bundle { config, files } = Bundle::decode(text.as_bytes())?;
    let mut change =
        Deployment { config: Some(config), files, min_up: MIN_UP, watch: WATCH, ..Deployment::default() };
    while let [word, rest @ ..] = words {
        words = match (word.as_str(), rest) {
            ("force", rest) => {
                change.force = true;
                rest
            }
            ("min-up", [percent, rest @ ..]) => {
                let percent = percent.strip_suffix('%').unwrap_or(percent).parse().ok();
                change.min_up =
                    percent.filter(|percent| *percent <= 100).ok_or("'min-up' expects 0 to 100.")?;
                rest
            }
            ("watch", [seconds, rest @ ..]) => {
                let seconds = seconds.strip_suffix('s').unwrap_or(seconds).parse().ok();
                let seconds = seconds.filter(|seconds| WATCH_RANGE.contains(seconds));
                change.watch = seconds.ok_or("'watch' expects 1 to 3600 seconds.")?;
                rest
            }
            _ => return Err(format!("Unknown option '{word}', or its value is missing.")),
        }
    }
    let (files, me) = (observer.files.clone(), observer.about.me.name.clone());
    let first = files.register().next_number();
    files.submit_push(PushRequest { change, answer })?;
    Ok(Box::pin(async move {
        result_rx.await.map(|result| result.map_err(|error| error.to_string())).unwrap_or_else(|_| {
            let Register { trial, undone, .. } = files.register();
            let tried = trial.filter(|trial| trial.version.asked == me).map(|trial| trial.version.number);
            let number = tried.or(undone.map(|undone| undone.number).filter(|number| *number >= first));
            let version = number.map(|number| format!(" as version {number}")).unwrap_or_default();
            Err(format!("{INTERRUPTED}{version}. Check 'show cluster config' on another node."))
        })
    }))
}
