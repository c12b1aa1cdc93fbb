//! Fetches for dates and timers (HAProxy manual 7.3.2, 8.4).

use crate::base::sample::Needs::{Client, Nothing, RequestHistory, ResponseHistory};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::log::Timers;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, plain, with};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("date", Type::Int, Nothing, |args, _| {
        let offset = args.int(0)?.unwrap_or(0);
        with((offset, unit(args, 1)?), |(offset, unit), _| {
            Some(Sample::Int((micros(SystemTime::now()) / unit).saturating_add(*offset)))
        })
    }),
    fetch("date_us", Type::Int, Nothing, |_, _| {
        plain(|_| Some(Sample::Int(micros(SystemTime::now()) % 1_000_000)))
    }),
    fetch("accept_date", Type::Int, Client, |args, _| {
        timestamp(args, |exchange| exchange.session.accepted_at)
    }),
    fetch("request_date", Type::Int, RequestHistory, |args, _| {
        timestamp(args, |exchange| exchange.times.first_byte_at())
    }),
    fetch("fc.timer.handshake", Type::Int, Client, |_, _| {
        plain(|exchange| Some(Sample::Int(exchange.handshake_millis())))
    }),
    fetch("fc.timer.total", Type::Int, Client, |_, _| {
        plain(|exchange| Some(Sample::int(exchange.session.accepted.elapsed().as_millis())))
    }),
    fetch("req.timer.idle", Type::Int, RequestHistory, |_, _| timer(|timers| timers.idle)),
    fetch("req.timer.hdr", Type::Int, RequestHistory, |_, _| timer(|timers| timers.request)),
    fetch("req.timer.tq", Type::Int, RequestHistory, |_, _| {
        timer_with_handshake(|timers| if timers.request < 0 { -1 } else { timers.idle + timers.request })
    }),
    fetch("req.timer.queue", Type::Int, ResponseHistory, |_, _| timer(|timers| timers.queue)),
    fetch("bc.timer.connect", Type::Int, ResponseHistory, |_, _| timer(|timers| timers.connect)),
    fetch("res.timer.hdr", Type::Int, ResponseHistory, |_, _| timer(|timers| timers.response)),
    fetch("res.timer.data", Type::Int, ResponseHistory, |_, _| timer(|timers| timers.data)),
    fetch("txn.timer.total", Type::Int, RequestHistory, |_, _| timer(|timers| timers.active)),
    fetch("txn.timer.user", Type::Int, RequestHistory, |_, _| timer_with_handshake(|timers| timers.active)),
];

/// Parses a time unit argument and returns its length in microseconds.
fn unit(args: &Args<'_>, index: usize) -> Result<i64, String> {
    match args.text(index)? {
        None | Some("" | "s") => Ok(1_000_000),
        Some("ms") => Ok(1_000),
        Some("us") => Ok(1),
        Some(other) => Err(format!("unknown unit '{other}'; use 's', 'ms' or 'us'")),
    }
}

/// Compiles a fetch for the wall-clock time of an event in the exchange.
fn timestamp(args: &Args<'_>, read: fn(&Exchange) -> SystemTime) -> Built {
    with((unit(args, 0)?, read), |(unit, read), exchange| Some(Sample::Int(micros(read(exchange)) / unit)))
}

/// Compiles a fetch for one of the timers shown in logs, such as `req.timer.hdr`. The value is computed when
/// the fetch is evaluated.
fn timer(read: fn(&Timers) -> i64) -> Built {
    with(read, |read, exchange| Some(Sample::Int(read(&Timers::new(&exchange.times, Instant::now())))))
}

/// Like [`timer`], but adds the handshake time unless the timer is -1.
fn timer_with_handshake(read: fn(&Timers) -> i64) -> Built {
    with(read, |read, exchange| {
        let millis = read(&Timers::new(&exchange.times, Instant::now()));
        Some(Sample::Int(if millis < 0 { millis } else { millis + exchange.times.prior_handshake_millis() }))
    })
}

fn micros(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}
