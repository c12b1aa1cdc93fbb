//! Collects the selected lines, and prints them in the requested format.

use super::budget::Budget;
use super::line::{Field, Line, Unusable, number};
use super::options::{Format, Options};
use super::requests::{Order, ServerTotals, Totals};
use super::timers::{Counts, Distributions, bursts};
use jiff::civil::Time;
use std::collections::HashMap;
use std::io::{self, Write};

/// The statistics collected so far. Each format uses at most one of the tables.
pub(super) struct Report<'a> {
    options: &'a Options,
    /// The memory that the tables may still use. Once it is exhausted, lines that need a new row are skipped.
    pub(super) budget: Budget,
    /// Statuses, or times of arrival in milliseconds since midnight.
    counts_by_number: Counts<i64>,
    codes: Counts<[u8; 2]>,
    times: Distributions,
    servers: HashMap<Vec<u8>, ServerTotals>,
    /// By URL or by client.
    totals: HashMap<Vec<u8>, Totals>,
}

impl<'a> Report<'a> {
    pub(super) fn new(options: &'a Options, budget: Budget) -> Self {
        Self {
            options,
            budget,
            counts_by_number: Counts::new(),
            codes: Counts::new(),
            times: Distributions::default(),
            servers: HashMap::new(),
            totals: HashMap::new(),
        }
    }

    /// Records `line`, or appends its output to `printed`. Returns whether it counts towards the limit of `-m`.
    pub(super) fn add(&mut self, line: &Line<'_>, printed: &mut Vec<u8>) -> Result<bool, Unusable> {
        let mut print = |text: &[u8]| {
            printed.extend_from_slice(text);
            printed.push(b'\n');
        };
        let bytes = || line.field(Field::Bytes).map(number);

        match self.options.format {
            Format::Count => return Ok(true),
            Format::Lines => {
                print(line.text);
                return Ok(true);
            }
            Format::Capture { block, index } => {
                print(line.capture(block, index)?);
                return Ok(true);
            }
            Format::Histogram | Format::Percentiles => {
                return Ok(self.times.add(&line.timers()?, &mut self.budget));
            }
            Format::Bursts => {
                let time = line.date()?.time().duration_since(Time::midnight());
                self.budget.count_if_room(&mut self.counts_by_number, time.as_millis() as i64);
            }
            Format::Statuses => {
                self.budget.count_if_room(&mut self.counts_by_number, number(line.field(Field::Status)?))
            }
            Format::TerminationCodes => *self.codes.entry(line.termination_code()?).or_default() += 1,
            Format::CookieCodes => *self.codes.entry(line.cookie_code()?).or_default() += 1,
            Format::Servers => {
                // A server that has only TCP connections is listed too.
                let add = |server: &mut ServerTotals| -> Result<(), Unusable> {
                    server.add(&line.timers()?, line.field(Field::Status)?);
                    Ok(())
                };
                self.budget.update_row(&mut self.servers, line.field(Field::Server)?, add).transpose()?;
            }
            Format::Clients => {
                let timers = line.timers()?;
                let bytes = bytes()?;
                let is_error = timers.request < 0 || timers.total < 0;
                self.budget.update_row(&mut self.totals, line.client(), |client| {
                    client.add(timers.request, timers.total, is_error, bytes);
                });
            }
            Format::Urls(_) => {
                let timers = line.timers()?;
                let bytes = bytes()?;
                self.budget.update_row(&mut self.totals, line.url(self.options.keeps_query)?, |url| {
                    url.add(timers.response, timers.total, !timers.are_complete(), bytes);
                });
            }
        }
        Ok(false)
    }

    /// Prints the summary. `counted` is the number of lines that have counted towards `limit` so far. Returns the
    /// number of rows that count in addition.
    pub(super) fn finish(self, counted: usize, limit: usize, output: &mut impl Write) -> io::Result<usize> {
        let mut print_unlimited = |rows: Vec<String>| -> io::Result<usize> {
            for row in rows {
                writeln!(output, "{row}")?;
            }
            Ok(0)
        };

        let (heading, rows): (_, Vec<Vec<u8>>) = match self.options.format {
            Format::Lines | Format::Capture { .. } => return Ok(0),
            Format::Count => return print_unlimited(vec![counted.to_string()]),
            Format::Histogram => return print_unlimited(self.times.histogram()),
            Format::Percentiles => return print_unlimited(self.times.percentiles()),
            Format::Bursts => (
                None,
                bursts(&self.counts_by_number, self.options.burst).into_iter().map(Vec::from).collect(),
            ),
            Format::Statuses => (
                None,
                self.counts_by_number
                    .iter()
                    .map(|(status, count)| format!("{status} {count}").into())
                    .collect(),
            ),
            Format::TerminationCodes | Format::CookieCodes => {
                (None, self.codes.iter().map(|(code, count)| join_columns(code, count.to_string())).collect())
            }
            Format::Servers => {
                let mut servers: Vec<_> = self.servers.into_iter().collect();
                servers.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
                let rows = servers.iter().map(|(name, server)| join_columns(name, server.columns()));
                (Some(ServerTotals::HEADING), rows.collect())
            }
            Format::Clients => (Some(Totals::HEADING), ranking(self.totals, Order::Requests, limit)),
            Format::Urls(order) => (Some(Totals::HEADING), ranking(self.totals, order, limit)),
        };

        if let Some(heading) = heading {
            writeln!(output, "{heading}")?;
        }
        for row in rows.iter().take(limit) {
            output.write_all(row)?;
            output.write_all(b"\n")?;
        }
        Ok(rows.len().min(limit))
    }
}

/// Returns the first `limit` rows, in descending order of the column and then of the name.
fn ranking(totals: HashMap<Vec<u8>, Totals>, order: Order, limit: usize) -> Vec<Vec<u8>> {
    let mut rows: Vec<_> = totals.into_iter().collect();
    rows.sort_unstable_by(|(a_name, a), (b_name, b)| (b.value(order), b_name).cmp(&(a.value(order), a_name)));
    rows.iter().take(limit).map(|(name, totals)| join_columns(totals.columns(), name)).collect()
}

fn join_columns(first: impl AsRef<[u8]>, second: impl AsRef<[u8]>) -> Vec<u8> {
    [first.as_ref(), second.as_ref()].join(&b' ')
}
