//! Fetches that query the kernel about the client's TCP socket, such as `fc_rtt` (HAProxy manual 7.3.3).

use crate::base::sample::Needs::Client;
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, with};
use lb_wire::sys;

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("fc_rtt", Type::Int, Client, |args, _| time(args, |info| info.tcpi_rtt)),
    fetch("fc_rttvar", Type::Int, Client, |args, _| time(args, |info| info.tcpi_rttvar)),
    fetch("fc_unacked", Type::Int, Client, |_, _| count(|info| info.tcpi_unacked)),
    fetch("fc_sacked", Type::Int, Client, |_, _| count(|info| info.tcpi_sacked)),
    fetch("fc_retrans", Type::Int, Client, |_, _| count(|info| info.tcpi_retrans)),
    fetch("fc_fackets", Type::Int, Client, |_, _| count(|info| info.tcpi_fackets)),
    fetch("fc_lost", Type::Int, Client, |_, _| count(|info| info.tcpi_lost)),
    fetch("fc_reordering", Type::Int, Client, |_, _| count(|info| info.tcpi_reordering)),
    fetch("fc_saved_syn", Type::Bin, Client, |_, _| {
        crate::model::sample::fetch::plain(|exchange| {
            Some(Sample::Bin(sys::take_saved_syn(&*exchange.session.socket.upgrade()?)?.into()))
        })
    }),
];

type Field = fn(&libc::tcp_info) -> u32;

fn info(exchange: &Exchange) -> Option<libc::tcp_info> {
    sys::tcp_info(&*exchange.session.socket.upgrade()?).ok()
}

/// Returns the microseconds per unit of a time fetch, whose result is in milliseconds unless the argument is `us`.
pub(super) fn micros_per_unit(args: &Args<'_>) -> Result<u32, String> {
    match args.text(0)? {
        None | Some("" | "ms") => Ok(1000),
        Some("us") => Ok(1),
        Some(unit) => Err(format!("expects 'us' or 'ms', got '{unit}'")),
    }
}

/// Compiles a fetch of a `TCP_INFO` duration such as `fc_rtt`.
fn time(args: &Args<'_>, field: Field) -> Built {
    let divisor = micros_per_unit(args)?;
    with((field, divisor), |(field, divisor), exchange| Some(Sample::int(field(&info(exchange)?) / *divisor)))
}

fn count(field: Field) -> Built {
    with(field, |field, exchange| Some(Sample::int(field(&info(exchange)?))))
}

impl Context<'_> {
    /// Returns true if the configuration uses a fetch that reads the client socket's `TCP_INFO`, such as
    /// `fc_rtt`.
    pub(crate) fn uses_tcp_info(&self) -> bool {
        self.uses(|name| ROWS.iter().any(|row| row.name == name))
    }
}
