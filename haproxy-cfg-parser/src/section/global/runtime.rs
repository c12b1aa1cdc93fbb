//! Validates the global keywords that control the running process. Their arguments stay in `Global::lines`.

use crate::context::{Args, Cx};
use crate::value;

/// Capabilities that `setcap` accepts.
const CAPABILITIES: [&str; 4] = ["cap_net_raw", "cap_net_admin", "cap_net_bind_service", "cap_sys_admin"];

/// Reports an error unless the line has exactly one argument for which `is_valid` holds.
fn check_argument(cx: &mut Cx<'_>, args: &Args<'_>, expected: &str, is_valid: impl FnOnce(&str) -> bool) {
    if !cx.reject_extra_args(args, 1) && !is_valid(args.get(1)) {
        let index = if args.has(1) { 1 } else { 0 };
        cx.error(args, index, format!("'{}' expects {expected}.", args.get(0)));
    }
}

pub(crate) fn close_spread_time(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let is_valid = |text: &str| text == "infinite" || (!text.is_empty() && value::parse_time(text).is_some());
    check_argument(cx, args, "<time> or 'infinite' as argument", is_valid);
}

pub(crate) fn ocsp_timeout(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_argument(cx, args, "<time> as argument", |text| {
        !text.is_empty() && value::parse_time(text).is_some()
    });
}

pub(crate) fn dumpable(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_argument(cx, args, "'on', 'off' or 'libs'", |text| matches!(text, "" | "on" | "off" | "libs"));
}

pub(crate) fn acme_scheduler(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_argument(cx, args, "either 'auto' or 'off'", |text| matches!(text, "auto" | "off"));
}

pub(crate) fn nice(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_argument(cx, args, "a number between -20 and 19", |text| {
        matches!(text.parse::<i32>(), Ok(-20..=19))
    });
}

pub(crate) fn thread_limit(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    check_argument(cx, args, "a number of at least 1", |text| matches!(text.parse::<u32>(), Ok(1..)));
}

pub(crate) fn capabilities(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let expected = format!("a comma-separated list of the capabilities {}", CAPABILITIES.join(", "));
    check_argument(cx, args, &expected, |list| list.split(',').all(|name| CAPABILITIES.contains(&name)));
}

/// Validates a keyword whose arguments are a command line.
pub(crate) fn command(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, format!("'{}' expects a command line.", args.get(0)));
    }
}

/// Validates `cpu-set [reset] [{drop|only}-{cpu|node|cluster|core|thread} SET]...`.
pub(crate) fn cpu_set(cx: &mut Cx<'_>, _: &mut (), args: &Args<'_>) {
    let is_filter = |word: &str| {
        matches!(
            word.split_once('-'),
            Some(("drop" | "only", "cpu" | "node" | "cluster" | "core" | "thread"))
        )
    };
    let is_set = |text: &str| {
        let is_range = |range: &str| range.splitn(2, '-').all(|bound| bound.parse::<u32>().is_ok());
        text.split(',').all(|range| is_range(range.strip_suffix('-').unwrap_or(range)))
    };

    // The first round always runs, so that a line without arguments is an error.
    let mut index = 1;
    while index == 1 || args.has(index) {
        match args.get(index) {
            "reset" => index += 1,
            word if is_filter(word) && is_set(args.get(index + 1)) => index += 2,
            word if is_filter(word) => {
                cx.error(args, index, format!("'cpu-set {word}' expects a list of numbers or ranges."));
                return;
            }
            word => {
                let text = format!(
                    "'cpu-set' passed an unknown directive '{word}'; expected 'reset', or 'drop-' or 'only-' followed \
                     by 'cpu', 'node', 'cluster', 'core' or 'thread'."
                );
                cx.error(args, index.min(args.len() - 1), text);
                return;
            }
        }
    }
}
