//! Parses `email-alert` lines.

use crate::context::{Args, Cx};
use crate::section::draft::Draft;
use crate::value;

/// Parses `email-alert from|to|myhostname|level|mailers VALUE`.
pub(crate) fn email_alert(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let word = args.get(1);
    let value = args.get(2);
    if value.is_empty() {
        cx.error(args, 1, format!("missing argument after '{word}'."));
        return;
    }
    if cx.reject_extra_args(&args.skip(1), 1) {
        return;
    }

    let alert = &mut draft.proxy.email_alert;
    let text = Some(value.into());
    match word {
        "from" => alert.from = text,
        "to" => alert.to = text,
        "myhostname" => alert.myhostname = text,
        "mailers" => alert.mailers = Some((value.into(), cx.place.clone())),
        _ => match value::log_level(value) {
            Some(level) => alert.level = Some(level),
            None => cx.error(args, 2, format!("unknown log level '{value}' after '{word}'")),
        },
    }
}
