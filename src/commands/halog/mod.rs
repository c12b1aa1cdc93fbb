//! `lb halog`: filters and summarises request logs, with the options and the output of HAProxy's `halog`.

mod budget;
mod filter;
mod line;
mod options;
mod report;
mod requests;
mod timers;
mod words;

use crate::cli::message::note;
use budget::Budget;
use lb_wire::line::read_line;
use line::{Line, Unusable};
use options::{Format, Options};
use report::Report;
use std::io::{self, BufReader, BufWriter, Read, Write};

pub(super) const COMMAND: &str = "halog";

/// Longer lines are cut to this many bytes. lb itself logs at most 65,535.
const MAX_LINE: usize = 1 << 20;
const BUFFER_SIZE: usize = 64 << 10;
/// Limit on the size of a report's tables, in bytes.
const MAX_TABLES_SIZE: usize = 1 << 30;

pub(super) fn run(arguments: &[String]) -> u8 {
    if arguments.iter().any(|word| word == "-h" || word == "--help") {
        crate::cli::message::show(options::HELP);
        return 0;
    }
    let options = match Options::parse(arguments) {
        Ok(options) => options,
        Err(error) => {
            note(&format!("halog: {error}. 'halog -h' lists the options."));
            return 1;
        }
    };

    let mut input = BufReader::with_capacity(BUFFER_SIZE, io::stdin().lock());
    let mut output = BufWriter::with_capacity(BUFFER_SIZE, io::stdout().lock());
    let mut sink = io::sink();
    let mut stderr = io::stderr();
    let messages: &mut dyn Write = if options.is_quiet { &mut sink } else { &mut stderr };
    match analyse(&options, Budget::new(MAX_TABLES_SIZE), &mut input, &mut output, messages) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            note(&format!("halog: {error}"));
            1
        }
        _ => 0,
    }
}

fn analyse(
    options: &Options,
    budget: Budget,
    input: &mut BufReader<impl Read>,
    output: &mut impl Write,
    messages: &mut dyn Write,
) -> io::Result<()> {
    for warning in &options.warnings {
        writeln!(messages, "halog: {warning}.")?;
    }

    let mut report = Report::new(options, budget);
    let counts_every_line = options.format == Format::Count && options.filters.is_empty();
    let mut lines_in = 0_u64;
    let mut lines_out = 0;
    let mut errors = 0_u64;
    let mut text = Vec::new();
    let mut printed = Vec::new();

    while lines_out < options.max_lines {
        if !read_line(input, MAX_LINE, &mut text)? {
            break;
        }
        lines_in += 1;

        let counts_as_output = if counts_every_line {
            Ok(!options.is_inverted)
        } else {
            process_line(&text, options, &mut report, &mut printed)
        };
        match counts_as_output {
            Ok(true) => lines_out += 1,
            Ok(false) => {}

            Err(Unusable::Malformed) => errors += 1,
            Err(Unusable::Truncated) => {
                messages
                    .write_all(&[format!("Truncated line {lines_in}: ").as_bytes(), &text, b"\n"].concat())?;
            }
        }

        output.write_all(&printed)?;
        printed.clear();
        // The next read may block, as with `tail -f`.
        if input.buffer().is_empty() {
            output.flush()?;
        }
    }

    let skipped = report.budget.skipped;
    lines_out += report.finish(lines_out, options.max_lines, output)?;
    output.flush()?;
    if options.format != Format::Count {
        writeln!(messages, "{lines_in} lines in, {lines_out} lines out, {errors} parsing errors")?;
    }
    if skipped > 0 {
        return Err(io::Error::other(format!(
            "the report is full and omits {skipped} lines; filter or split the log."
        )));
    }
    Ok(())
}

/// Adds a line to the report if the filters select it. Returns whether it counts as a line of output.
fn process_line(
    text: &[u8],
    options: &Options,
    report: &mut Report<'_>,
    printed: &mut Vec<u8>,
) -> Result<bool, Unusable> {
    let line = match options.date_field {
        Some(date_field) => Line::parse(text, date_field)?,
        None => Line::detect(text)?,
    };
    let is_selected = filter::matches_all(&options.filters, &line)? != options.is_inverted;
    if is_selected { report.add(&line, printed) } else { Ok(false) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_full_report_counts_only_the_rows_that_it_has() {
        let line = |n: u32| {
            format!(
                "Mar  7 10:00:00 lb1 haproxy[1]: 192.0.2.{n}:5000 [07/Mar/2026:10:00:00.00{n}] web app/{n} \
                 {n}/0/{n}/{n}/90 20{n} 5 - - ---- 1/1/0/0/0 0/0 \"GET /{n} HTTP/1.1\"\n"
            )
        };
        for (arguments, size) in
            [("-u", 150), ("-ic", 150), ("-srv", 150), ("-pct", 150), ("-st", 40), ("-ac 1", 40)]
        {
            let options = Options::parse(&Vec::from_iter(arguments.split(' ').map(String::from))).unwrap();
            let report = |log: String| {
                let mut output = Vec::new();
                let mut input = BufReader::new(log.as_bytes());
                let result = analyse(&options, Budget::new(size), &mut input, &mut output, &mut io::sink());
                (output, result.err().map(|error| error.to_string()))
            };
            let (output, error) = report([1, 2, 3, 1].map(line).concat());
            assert!(error.unwrap().contains("omits 2 lines"), "{arguments}");
            assert_eq!(report(line(1).repeat(2)), (output, None), "{arguments}");
        }
    }
}
