//! `lb servers`: lists the servers of a running lb, from the CSV output of `show stat`.

use super::client::Target;
use super::errors;
use super::path_value;
use crate::cli::Fallible;
use crate::cli::message::{fail, show};
use lb_proxy::model::recorder::printable;
use lexopt::prelude::*;
use serde::Serialize;
use std::iter::Peekable;
use std::str::Chars;
use std::time::Duration;

const USAGE: &str = "\
Usage: lb servers [-f FILE] [--socket ADDRESS] [--json] [BACKEND]

Lists the servers of this lb, or of one of its backends, with their state and last health check.
    -f  the configuration that names the socket (default: $LB_CONFIG, or /etc/haproxy/haproxy.cfg)

Exit code: 0 success; 1 no such backend; 2 wrong usage, or no answer from lb.
";

/// The mask 6 selects the rows of backends and servers. The command names no backend, because `show stat` would take
/// a numeric name for an ID.
const QUERY: &str = "show stat -1 6 -1";
/// The value of the column `type` in a server's row.
const SERVER_TYPE: &str = "2";
const TIMEOUT: Duration = Duration::from_secs(10);

const MAX_LINE_WIDTH: usize = 80;
const MAX_STATE_WIDTH: usize = "MAINT (resolution)".len();
/// The width that long names must leave for the last check.
const MIN_CHECK_WIDTH: usize = 16;

/// A server's row. Its text is printable ASCII, because a check's output comes from the network.
#[derive(Debug, Serialize)]
struct Server {
    backend: String,
    name: String,
    state: String,
    backup: bool,
    /// The time since the last change of state.
    since_seconds: u64,
    weight: u64,
    sessions: u64,
    last_check: Option<Check>,
    /// The server whose checks this one follows, as `backend/name`.
    tracks: Option<String>,
}

#[derive(Debug, Serialize)]
struct Check {
    /// HAProxy's short name for the result, such as `L7OK`.
    status: String,
    /// The protocol's status code.
    code: Option<u64>,
    /// The check's output or, if it has none, the meaning of `status`.
    message: String,
}

pub(super) fn run(words: &[String]) -> u8 {
    list(words).unwrap_or_else(|error| errors::report(error, "servers", USAGE, 2))
}

fn list(words: &[String]) -> Fallible<u8> {
    let mut parser = lexopt::Parser::from_args(words);
    let mut target = Target::default();
    let mut is_json = false;
    let mut backend: Option<String> = None;
    while let Some(argument) = parser.next()? {
        match argument {
            Short('f') => target.files.push(path_value(&mut parser)?),
            Short('s') | Long("socket") => target.socket = Some(parser.value()?.string()?),
            Long("json") => is_json = true,
            Short('h') | Long("help") => {
                show(USAGE);
                return Ok(0);
            }
            Value(name) if backend.is_none() => backend = Some(printable(name.as_encoded_bytes())),
            other => return Err(other.unexpected().into()),
        }
    }

    let statistics = target.query(QUERY, TIMEOUT)?;
    let Some(servers) = read_servers(&statistics, backend.as_deref()) else {
        let name = backend.unwrap_or_default();
        return Ok(fail(format!("There is no backend '{name}'. 'lb servers' lists all servers."), 1));
    };
    if is_json {
        show(&format!("{}\n", serde_json::json!({ "servers": servers })));
    } else {
        show(&table(&servers));
    }
    Ok(0)
}

/// Returns the servers of `backend`, or of all backends. Returns `None` if that backend does not exist.
fn read_servers(statistics: &str, backend: Option<&str>) -> Option<Vec<Server>> {
    let mut input = statistics.trim_start_matches("# ").chars().peekable();
    let columns = next_record(&mut input).unwrap_or_default();
    let mut is_found = backend.is_none();
    let mut servers = Vec::new();
    while let Some(values) = next_record(&mut input) {
        let row = Row { columns: &columns, values: &values };
        if backend.is_some_and(|name| row.text("pxname").as_deref() != Some(name)) {
            continue;
        }
        is_found = true;
        if row.text("type").as_deref() == Some(SERVER_TYPE) {
            servers.push(row.server());
        }
    }
    is_found.then_some(servers)
}

/// Reads one CSV record (RFC 4180). Returns `None` if no complete one remains.
fn next_record(input: &mut Peekable<Chars<'_>>) -> Option<Vec<String>> {
    let mut values = Vec::new();
    let mut value = String::new();
    let mut is_quoted = false;
    loop {
        match input.next()? {
            '"' if is_quoted && input.next_if_eq(&'"').is_some() => value.push('"'),
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => values.push(std::mem::take(&mut value)),
            '\n' if !is_quoted => break,
            other => value.push(other),
        }
    }
    values.push(value);
    Some(values)
}

/// A record of `show stat`, with the names of its columns.
struct Row<'a> {
    columns: &'a [String],
    values: &'a [String],
}

impl Row<'_> {
    /// Returns the escaped value of `column`, or `None` if it is empty.
    fn text(&self, column: &str) -> Option<String> {
        let index = self.columns.iter().position(|name| name == column)?;
        let value = self.values.get(index).filter(|value| !value.is_empty())?;
        Some(printable(value.as_bytes()))
    }

    /// Returns `last_chk` without the apostrophe that the CSV puts before what a spreadsheet would evaluate.
    fn check_output(&self) -> Option<String> {
        let text = self.text("last_chk")?;
        match text.strip_prefix('\'') {
            Some(rest) if rest.starts_with(['=', '+', '-', '@']) => Some(rest.to_owned()),
            _ => Some(text),
        }
    }

    fn number(&self, column: &str) -> Option<u64> {
        self.text(column)?.parse().ok()
    }

    fn server(&self) -> Server {
        let last_check = self.text("check_status").map(|status| Check {
            // The star only means that the next check is in progress.
            status: status.trim_start_matches("* ").to_owned(),
            code: self.number("check_code"),
            message: self.check_output().or_else(|| self.text("check_desc")).unwrap_or_default(),
        });
        Server {
            backend: self.text("pxname").unwrap_or_default(),
            name: self.text("svname").unwrap_or_default(),
            state: self.text("status").unwrap_or_default(),
            backup: self.number("bck") == Some(1),
            since_seconds: self.number("lastchg").unwrap_or_default(),
            weight: self.number("weight").unwrap_or_default(),
            sessions: self.number("scur").unwrap_or_default(),
            last_check,
            tracks: self.text("tracked"),
        }
    }
}

/// The cells of one line of the table.
struct Line {
    name: String,
    state: String,
    since: String,
    weight: String,
    sessions: String,
    check: String,
}

impl Line {
    fn heading() -> Self {
        Self {
            name: "SERVER".into(),
            state: "STATE".into(),
            since: "SINCE".into(),
            weight: "WEIGHT".into(),
            sessions: "SESSIONS".into(),
            check: "LAST CHECK".into(),
        }
    }

    fn of(server: &Server) -> Self {
        let role = if server.backup { " (backup)" } else { "" };
        let check = match (&server.last_check, &server.tracks) {
            (Some(Check { status, code: Some(code), message }), _) => format!("{status}/{code}: {message}"),
            (Some(Check { status, code: None, message }), _) => format!("{status}: {message}"),
            (None, Some(tracked)) => format!("tracks {tracked}"),
            (None, None) => "-".into(),
        };
        Self {
            name: format!("{}/{}", server.backend, server.name),
            state: shorten(&format!("{}{role}", server.state), MAX_STATE_WIDTH),
            since: age(server.since_seconds),
            weight: server.weight.to_string(),
            sessions: server.sessions.to_string(),
            check,
        }
    }
}

/// Lays the servers out for [`MAX_LINE_WIDTH`] columns. A name is never shortened, because commands need all of it: one
/// that is too long for its column gets a line of its own. The last check may exceed the width, because the cause of a
/// failure is at its end.
fn table(servers: &[Server]) -> String {
    let lines: Vec<Line> = std::iter::once(Line::heading()).chain(servers.iter().map(Line::of)).collect();
    let widest = |cell: fn(&Line) -> usize| lines.iter().map(cell).max().unwrap_or_default();
    let state_width = widest(|line| line.state.len());
    let since_width = widest(|line| line.since.len());
    let weight_width = widest(|line| line.weight.len());
    let sessions_width = widest(|line| line.sessions.len());
    let middle = |line: &Line| {
        let Line { state, since, weight, sessions, .. } = line;
        format!(
            "  {state:state_width$}  {since:since_width$}  {weight:>weight_width$}  {sessions:>sessions_width$}  "
        )
    };

    // The names and the checks share the rest of the line.
    let room = MAX_LINE_WIDTH.saturating_sub(middle(&Line::heading()).len());
    let fits = |width: &usize| width + MIN_CHECK_WIDTH <= room;
    let name_width = lines.iter().map(|line| line.name.len()).filter(fits).max().unwrap_or_default();

    let mut text = String::new();
    for line in &lines {
        let mut name = line.name.as_str();
        if name.len() > name_width {
            text += &format!("{name}\n");
            name = "";
        }
        text += &format!("{name:name_width$}{}{}\n", middle(line), line.check);
    }
    text
}

/// Cuts ASCII `text` to `width` characters, and marks the cut.
fn shorten(text: &str, width: usize) -> String {
    if text.len() <= width {
        return text.to_owned();
    }
    let kept = width.saturating_sub("...".len());
    format!("{text:.kept$}...")
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds}s ago"),
        120..7200 => format!("{}m ago", seconds / 60),
        7200..172_800 => format!("{}h ago", seconds / 3600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const COLUMNS: &str = "# pxname,svname,type,status,bck,lastchg,weight,scur,check_status,check_code,check_desc,last_chk,tracked,\n";

    fn table_of(rows: &[&str]) -> String {
        let statistics = format!("{COLUMNS}{}\n\n", rows.join("\n"));
        table(&read_servers(&statistics, None).unwrap())
    }

    #[test]
    fn the_table_has_a_line_for_each_server() {
        let text = table_of(&[
            "web,web1,2,UP,0,200000,100,12,* L7OK,200,Layer7 check passed,,,",
            "web,web2,2,DOWN,0,45,1,0,L4CON,,Layer4 connection problem,Connection refused,,",
            "web,web3,2,UP,1,720,1,0,,,,,web/web1,",
            "web,BACKEND,1,UP,1,720,1,0,,,,,,",
            "api,api1,2,no check,0,10800,1,3,,,,,,",
        ]);
        let expected = [
            "SERVER    STATE        SINCE    WEIGHT  SESSIONS  LAST CHECK",
            "web/web1  UP           2d ago      100        12  L7OK/200: Layer7 check passed",
            "web/web2  DOWN         45s ago       1         0  L4CON: Connection refused",
            "web/web3  UP (backup)  12m ago       1         0  tracks web/web1",
            "api/api1  no check     3h ago        1         3  -",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_check_is_shown_as_the_server_sent_it() {
        let text = table_of(&["db,db1,2,DOWN,0,45,1,0,L7RSP,,Layer7 invalid response,'-NOAUTH,,"]);
        assert!(text.contains("L7RSP: -NOAUTH"), "{text}");
    }

    #[test]
    fn names_and_checks_stay_whole() {
        let long = "x".repeat(60);
        let text = table_of(&[
            &format!("web,{long},2,MAINT (via web/{long}),0,1,1,0,,,,,web/{long},"),
            &format!("web,short,2,DOWN,0,1,1,0,L7STS,503,,{long},,"),
        ]);
        let check_column = text.find("LAST CHECK").unwrap();
        assert!(check_column + MIN_CHECK_WIDTH <= MAX_LINE_WIDTH, "{text}");
        assert!(text.contains(&format!("\nweb/{long}\n")), "{text}");
        assert!(text.ends_with(&format!("L7STS/503: {long}\n")), "{text}");
    }

    #[test]
    fn the_output_of_a_check_stays_text() {
        let text = table_of(&["web,a,2,DOWN,0,1,1,0,L7STS,503,,\"a,\"\"b\"\"\n\x1b[2J\u{9b}\",,"]);
        assert!(text.ends_with("L7STS/503: a,\"b\"\\n\\x1b[2J\\xc2\\x9b\n"), "{text}");
    }
}
