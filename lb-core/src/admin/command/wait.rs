//! The `wait` command, which waits for a delay or until a server or backend can be deleted.

use super::server::server_arg;
use super::session::parse_duration;
use super::{Call, Command, Level, Outcome};
use crate::admin::change::backend;
use crate::compile::{DeleteBlocker, backend_removable, removable};
use std::time::Duration;

pub(super) const WAIT: Command = Command {
    words: &["wait"],
    usage: "wait {-h|<delay_ms>} cond [args...]",
    doc: "wait the specified delay or condition (-h to see list)",
    level: Level::Operator,
    run: |call| wait(call).into(),
};

const HELP: &str = "Usage: wait {-h|<duration>} [condition [args...]]\n\
                    A number without a unit is milliseconds; units are us, ms, s, m, h and d. Conditions:\n\
                    \x20 (none)                  : wait for the whole duration\n\
                    \x20 be-removable <bk>       : until the backend can be deleted or time runs out\n\
                    \x20 srv-removable <bk>/<srv> : until the server can be deleted or time runs out";

/// Interval between checks of the wait condition.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

fn wait(call: &Call<'_>) -> Result<Outcome, String> {
    if call.arg(0).is_empty() {
        return Err("Expects a duration in milliseconds.".into());
    }
    if [call.arg(0), call.arg(1)].contains(&"-h") {
        return Ok(Outcome::Info(HELP.into()));
    }
    let delay = parse_duration(call.arg(0), 1).ok_or("Invalid duration.")?;
    match call.arg(1) {
        "" => Ok(Outcome::DeferredInfo(Box::pin(async move {
            tokio::time::sleep(delay).await;
            Ok(DONE.into())
        }))),
        "srv-removable" => {
            if call.arg(2).is_empty() {
                return Err("Missing server name (<backend>/<server>).".into());
            }
            // `<backend>/<server>` follows the condition keyword.
            let args = call.args.get(2..).unwrap_or_default();
            let server = match server_arg(&Call { args, ..*call }) {
                Ok((_, _, server)) => server,
                Err(why) if call.arg(2).contains('/') => return Err(failed(&why)),
                Err(why) => return Err(why),
            };
            let plan = call.context.stage.plan();
            Ok(poll_until(delay, move || removable(&plan, &server)))
        }
        "be-removable" => {
            let backend = backend(call.plan, call.arg(2)).map_err(|why| failed(&why))?;
            let plan = call.context.stage.plan();
            Ok(poll_until(delay, move || backend_removable(&plan, &backend)))
        }
        _ => Err(HELP.into()),
    }
}

const DONE: &str = "Done.";

fn failed(why: &str) -> String {
    format!("Failed. {why}")
}

/// Polls a condition until it succeeds, fails permanently or `delay` expires.
fn poll_until(delay: Duration, check: impl Fn() -> Result<(), DeleteBlocker> + Send + 'static) -> Outcome {
    Outcome::DeferredInfo(Box::pin(async move {
        let end = tokio::time::Instant::now() + delay;
        loop {
            match check() {
                Ok(()) => return Ok(DONE.into()),
                Err(DeleteBlocker::Permanent(why)) => return Err(failed(why)),
                Err(DeleteBlocker::Transient(_)) if tokio::time::Instant::now() < end => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(DeleteBlocker::Transient(why)) => return Err(format!("Wait delay expired. {why}")),
            }
        }
    }))
}
