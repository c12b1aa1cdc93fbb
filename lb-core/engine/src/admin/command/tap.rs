//! The `tap` command.

use super::{Call, Command, Outcome};
use crate::admin::tap::{self, Options};

const USAGE: &str = "tap [count <n>] [for <time>] [json] [if <condition>]";

pub(super) const TAP: Command =
    Command::admin(&["tap"], USAGE, "trace the rules for the next matching requests", |call| {
        match options(call) {
            Some(options) => Outcome::Stream(tap::start(call.context, options)),
            None => Outcome::Error(format!("Usage: {USAGE}")),
        }
    });

fn options(call: &Call<'_>) -> Option<Options> {
    let mut options = Options { is_local: !call.shared, ..Options::default() };

    let mut words = call.args.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "count" => options.count = words.next()?.parse().ok()?,
            "for" => options.time = haproxy_cfg_parser::parse_time(words.next()?)?,
            "json" => options.is_json = true,
            // A shell passes a quoted condition as one word.
            "if" if words.len() == 1 => options.condition = crate::admin::words(words.next()?),
            "if" if words.len() > 1 => options.condition = words.by_ref().cloned().collect(),
            _ => return None,
        }
    }
    Some(options)
}
