//! The command line of `halog`.

use super::filter::{Condition, Filter};
use super::requests::Order;
use super::timers::BurstThreshold;
use jiff::tz::TimeZone;
use std::ops::RangeInclusive;
use std::str::FromStr;

pub(super) const HELP: &str = "\
Usage: lb halog [<filters>] [<settings>] [<report>] < <log>

Reads logs in the format of 'option httplog'. Without a report, prints the lines that pass all filters.

Filters (upper case selects the other lines):
  -e, -E                   errors: status 5xx, or none
  -hs, -HS [<min>][:<max>] a status, or a range of them
  -rt, -RT <ms>            responses that took at least this long
  -tcn, -TCN <code>        a termination code, such as sH
  -H                       HTTP requests, not TCP connections
  -Q, -QS                  requests that waited in any queue, or in a server's
  -time [<min>][:<max>]    requests in this period, in seconds since 1970

Settings:
  -v                       select the lines that the filters reject
  -q                       print no warnings and no summary
  -m <lines>               print at most this many lines
  -s <number>              number of fields before the client's address, minus 4 (default: 1, -1 or -4, as fits)
  -query                   keep the query string in reports by URL

Reports:
  -c                       the number of lines
  -st, -tc, -cc            requests by status, termination code or cookie code
  -srv                     statuses and times by server
  -ic                      requests by client address
  -u                       requests by URL, sorted by URL, or by
                             -uc requests, -ue errors, -ut total time, -ua average time, -uto and -uao the
                             same for requests with a response, -ubt total bytes, -uba average bytes
  -pct                     percentiles of the request, connect, response and data times
  -gt                      a histogram of those times, for plotting
  -hdr <block>:<field>     a captured header; 1:2 is the second one in the first braces
  -ad <ms>, -ac <count>    bursts: at least <count> requests in one millisecond, after <ms> without any
";

/// The number of fields before the date with `-s 0`.
const DATE_FIELD: isize = 5;

/// The output format. If several formats are given, the first one in this order applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    Count,
    Clients,
    /// Both positions count from 0.
    Capture {
        block: usize,
        index: usize,
    },
    Bursts,
    Histogram,
    Percentiles,
    Statuses,
    CookieCodes,
    TerminationCodes,
    Servers,
    Urls(Order),
    Lines,
}

const FORMATS: &[(&str, Format)] = &[
    ("-c", Format::Count),
    ("-ic", Format::Clients),
    ("-gt", Format::Histogram),
    ("-pct", Format::Percentiles),
    ("-st", Format::Statuses),
    ("-cc", Format::CookieCodes),
    ("-tc", Format::TerminationCodes),
    ("-srv", Format::Servers),
    ("-u", Format::Urls(Order::Name)),
    ("-uc", Format::Urls(Order::Requests)),
    ("-ue", Format::Urls(Order::Errors)),
    ("-ut", Format::Urls(Order::Time)),
    ("-ua", Format::Urls(Order::AverageTime)),
    ("-uto", Format::Urls(Order::ResponseTime)),
    ("-uao", Format::Urls(Order::AverageResponseTime)),
    ("-uba", Format::Urls(Order::AverageBytes)),
    ("-ubt", Format::Urls(Order::Bytes)),
];

pub(super) struct Options {
    pub(super) filters: Vec<Filter>,
    pub(super) format: Format,
    pub(super) is_inverted: bool,
    pub(super) is_quiet: bool,
    pub(super) keeps_query: bool,
    pub(super) max_lines: usize,
    /// The number of fields before the date, if `-s` sets it.
    pub(super) date_field: Option<usize>,
    pub(super) burst: BurstThreshold,
    /// Arguments without an effect. They are no errors, because some versions of HAProxy's `halog` accept them.
    pub(super) warnings: Vec<String>,
}

impl Options {
    pub(super) fn parse(arguments: &[String]) -> Result<Self, String> {
        let mut options = Self {
            filters: Vec::new(),
            format: Format::Lines,
            is_inverted: false,
            is_quiet: false,
            keeps_query: false,
            max_lines: usize::MAX,
            date_field: None,
            burst: BurstThreshold::default(),
            warnings: Vec::new(),
        };

        let mut words = arguments.iter().map(String::as_str);
        while let Some(flag) = words.next() {
            options.apply(flag, &mut words).map_err(|error| format!("{flag} {error}"))?;
        }
        if options.format == Format::Lines && options.filters.is_empty() && !options.is_quiet {
            return Err("No action specified".into());
        }
        Ok(options)
    }

    fn apply<'a>(&mut self, flag: &str, rest: &mut impl Iterator<Item = &'a str>) -> Result<(), String> {
        let mut value = || rest.next().ok_or("needs a value");
        let is_negated = matches!(flag, "-E" | "-HS" | "-RT" | "-TCN");
        let mut add_filter = |condition| self.filters.push(Filter { condition, is_negated });
        // `Lines` stands for "this flag selects no report". It sorts last, so the `min` below prefers any report.
        let mut format = Format::Lines;

        match flag {
            "-e" | "-E" => add_filter(Condition::Error),
            "-hs" | "-HS" => {
                let (low, high) = bounds(value()?)?;
                add_filter(Condition::Status(low..=high.unwrap_or(low)));
            }
            "-rt" | "-RT" => add_filter(Condition::SlowResponse(integer(value()?)?)),
            "-tcn" | "-TCN" => {
                let code = value()?.as_bytes().first_chunk().ok_or("needs a code of two characters")?;
                add_filter(Condition::TerminationCode(*code));
            }
            "-H" => add_filter(Condition::Http),
            "-Q" => add_filter(Condition::Queued),
            "-QS" => add_filter(Condition::QueuedOnServer),
            "-time" => add_filter(Condition::Time(period(value()?)?, TimeZone::system())),
            "-v" => self.is_inverted = !self.is_inverted,
            "-q" => self.is_quiet = true,
            "-query" => self.keeps_query = true,
            "-m" => self.max_lines = usize::try_from(integer::<i64>(value()?)?).unwrap_or(usize::MAX),
            "-s" => {
                let field = DATE_FIELD.saturating_add(integer(value()?)?);
                self.date_field =
                    Some(usize::try_from(field).map_err(|_| format!("must be at least -{DATE_FIELD}"))?);
            }
            "-ad" => {
                self.burst.min_pause = integer::<i64>(value()?)?.max(1);
                format = Format::Bursts;
            }
            "-ac" => {
                self.burst.min_count = integer(value()?)?;
                format = Format::Bursts;
            }
            "-hdr" => {
                let (block, index) = value()?.split_once(':').ok_or("needs <block>:<field>")?;
                format = Format::Capture { block: position(block)?, index: position(index)? };
            }
            _ => match FORMATS.iter().find(|(name, _)| *name == flag) {
                Some((_, known)) => format = *known,
                None => self
                    .warnings
                    .push(format!("'{flag}' is not an option, and logs are read from standard input")),
            },
        }

        let has_two_reports = format != Format::Lines && self.format != Format::Lines;
        if has_two_reports && format != self.format {
            self.warnings.push(format!("{flag} conflicts with an earlier report, and only one is printed"));
        }
        self.format = self.format.min(format);
        Ok(())
    }
}

fn integer<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("needs a whole number, not '{text}'"))
}

/// Parses `[min][:[max]]`. The second result is `None` if there is no colon.
fn bounds(text: &str) -> Result<(i64, Option<i64>), String> {
    let bound = |text: &str, default| if text.is_empty() { Ok(default) } else { integer(text) };
    match text.split_once(':') {
        Some((low, high)) => Ok((bound(low, 0)?, Some(bound(high, i64::MAX)?))),
        None => Ok((bound(text, 0)?, None)),
    }
}

fn period(text: &str) -> Result<RangeInclusive<i64>, String> {
    bounds(text).map(|(start, end)| start..=end.unwrap_or(i64::MAX))
}

/// Converts a position that counts from 1, and is 1 if omitted, to an index.
fn position(text: &str) -> Result<usize, String> {
    let position: usize = if text.is_empty() { 1 } else { integer(text)? };
    position.checked_sub(1).ok_or_else(|| "counts from 1".into())
}
