//! Runs operations against a proxy configured with the test tables.

use crate::rules::stick_tables::generate::{ACTIONS, Step, TABLES};
use lb_harness::{Launch, Proxy, command, eventually, loopback};
use std::fmt::Write as _;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

/// Timeout for each response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of commands sent on one line.
const COMMANDS_PER_LINE: usize = 50;

const CONFIG_PREFIX: &str = "global
    nbthread 1
    tune.stick-counters 4
    stats socket unix@cli level admin
defaults
    mode http
    timeout connect 5s
    timeout server 5s
    timeout client 60s
";

/// Log-format string for the response body, which shows the counters of the tracked stick table entry. `A`
/// is a placeholder for the stick counter's index.
const FETCHES: &str = "%[sc_get_gpc0(A)] %[sc_get_gpc1(A)] %[sc_get_gpc(1,A)] %[sc_get_gpt0(A)] %[sc_get_gpt(2,A)] %[sc_gpc0_rate(A)] \
    %[sc_gpc_rate(1,A)] %[sc_conn_cnt(A)] %[sc_conn_cur(A)] %[sc_conn_rate(A)] %[sc_sess_cnt(A)] %[sc_sess_rate(A)] %[sc_http_req_cnt(A)] \
    %[sc_http_req_rate(A)] %[sc_http_err_cnt(A)] %[sc_http_err_rate(A)] %[sc_http_fail_cnt(A)] %[sc_kbytes_in(A)] %[sc_kbytes_out(A)] \
    %[sc_bytes_in_rate(A)] %[sc_bytes_out_rate(A)] %[sc_tracked(A)] %[sc_trackers(A)] %[sc_key(A)] %[sc_get_gpc0(A,string)] %[sc_tracked(A,ipv6)]";

/// Converters that look up the key in request header `c`. `T` is replaced by a table name.
const LOOKUPS: &str = "%[req.hdr(c),in_table(T)] %[req.hdr(c),table_gpc0(T)] %[req.hdr(c),table_gpc(1,T)] %[req.hdr(c),table_gpt0(T)] \
    %[req.hdr(c),table_http_req_cnt(T)] %[req.hdr(c),table_http_req_rate(T)] %[req.hdr(c),table_conn_cnt(T)] %[req.hdr(c),table_kbytes_in(T)] \
    %[req.hdr(c),table_server_id(T)] %[req.hdr(c),table_trackers(T)] %[req.hdr(c),table_gpc1_rate(T)] %[table_cnt(T)] %[table_avl(T)]";

pub(crate) struct Stage {
    proxy: Proxy,
    web: SocketAddr,
}

fn config(web: SocketAddr, origin: SocketAddr) -> String {
    let mut config = format!("{CONFIG_PREFIX}frontend web\n    bind {web}\n");
    let mut line = |text: String| {
        let _ = writeln!(config, "    {text}");
    };

    line("tcp-request session track-sc3 src table ip".into());
    for counter in 0..3 {
        for (table, _) in TABLES {
            line(format!(
                "http-request track-sc{counter} req.hdr(k{counter}) table {table} if {{ req.hdr(t{counter}) {table} }}"
            ));
        }
    }

    // lb fails a request that reads the counters of a key for which the table had no room.
    for counter in 0..3 {
        line(format!("http-request deny if {{ req.hdr(t{counter}) full }} !{{ sc_tracked({counter}) }}"));
    }

    for counter in 0..3 {
        for (number, action) in ACTIONS.iter().enumerate() {
            let action = action.replace('A', &counter.to_string());
            line(format!("http-request {action} if {{ req.hdr(a) {counter}-{number} }}"));
        }
    }

    for status in ["403", "404", "500", "503"] {
        line(format!(
            "http-request return status {status} if {{ req.hdr(s) {status} }} !{{ req.hdr(stick) -m found }}"
        ));
    }
    let mut formats: Vec<String> = (0..3).map(|counter| FETCHES.replace('A', &counter.to_string())).collect();
    formats.push(LOOKUPS.replace('T', "ip").replace("hdr(c)", "hdr(c4)"));
    formats.extend(["ipv6", "integer", "string", "sticky"].map(|table| LOOKUPS.replace('T', table)));
    line(format!(
        "http-request return status 200 content-type text/plain lf-string \"{}\" if !{{ req.hdr(stick) -m found }}",
        formats.join(" | ")
    ));
    line("use_backend sticky if { req.hdr(stick) -m found }".into());

    for (table, spec) in TABLES {
        let _ = writeln!(config, "backend {table}\n    stick-table {spec}");
    }
    config.push_str("    stick on req.hdr(k0)\n    http-response set-header server %s\n");
    for server in ["s1", "s2", "s3"] {
        let _ = writeln!(
            config,
            "    use-server {server} if {{ req.hdr(stick) {server} }}\n    server {server} {origin}"
        );
    }
    let _ = writeln!(
        config,
        "frontend origin\n    bind {origin}\n    http-request return status 200 content-type text/plain string ok"
    );
    config
}

impl Stage {
    pub(crate) fn start(program: &Path) -> io::Result<Self> {
        let web = loopback::free_port()?;
        let origin = loopback::free_port()?;
        let proxy = Launch::new(program)
            .config(&config(web, origin))
            .listening_on(web)
            .listening_on(origin)
            .start()?;
        Ok(Self { proxy, web })
    }

    /// Clears the tables and runs `steps`. Returns each response, followed by the final table
    /// contents.
    pub(crate) fn play(&mut self, steps: &[Step]) -> io::Result<Vec<String>> {
        let clear: Vec<String> = TABLES.iter().map(|(table, _)| format!("clear table {table}")).collect();
        self.run_commands(&clear.iter().collect::<Vec<_>>())?;

        let mut client = BufReader::new(TcpStream::connect(self.web)?);
        client.get_ref().set_read_timeout(Some(TIMEOUT))?;
        client.get_ref().set_nodelay(true)?;

        let mut answers = Vec::new();
        let mut commands = Vec::new();
        for step in steps {
            match step {
                Step::Command(line) => commands.push(line),
                Step::Request(headers) => {
                    answers.extend(self.run_commands(&std::mem::take(&mut commands))?);
                    answers.push(send_request(&mut client, headers)?);
                }
            }
        }
        answers.extend(self.run_commands(&commands)?);
        drop(client);

        // Wait until the closed connection has released its tracked entry.
        let _ = eventually(TIMEOUT, || {
            self.run_commands(&[&"show table ip".to_owned()])
                .is_ok_and(|shown| !shown.concat().contains(" use=1"))
        });
        let show: Vec<String> = TABLES.iter().map(|(table, _)| format!("show table {table}")).collect();
        answers.extend(self.run_commands(&show.iter().collect::<Vec<_>>())?);
        Ok(answers)
    }

    /// Runs runtime API commands and returns one response for each.
    fn run_commands(&self, commands: &[&String]) -> io::Result<Vec<String>> {
        let mut answers = Vec::new();
        for batch in commands.chunks(COMMANDS_PER_LINE) {
            let line = batch.iter().map(|line| line.as_str()).collect::<Vec<_>>().join(";");
            let text = command(&self.proxy.dir().join("cli"), &line, TIMEOUT)?;

            let mut answer: Vec<String> = Vec::new();
            let before = answers.len();
            for line in text.lines() {
                if !line.is_empty() {
                    answer.push(masked(line));
                    continue;
                }
                // Sort the entries, because HAProxy lists them in bucket order.
                answer.sort();
                answers.push(answer.join("\n"));
                answer.clear();
            }
            if answers.len() != before + batch.len() {
                return Err(io::Error::other(format!("{line}\n{text}")));
            }
        }
        Ok(answers)
    }
}

/// Masks the parts of an entry that differ between processes: its address and remaining lifetime.
fn masked(line: &str) -> String {
    if !line.starts_with("0x") {
        return line.to_owned();
    }
    let Some((_, rest)) = line.split_once(": key=") else {
        return line.to_owned();
    };
    let words =
        rest.split(' ').map(|word| if word.starts_with("exp=") && word != "exp=0" { "exp=*" } else { word });
    format!("key={}", words.collect::<Vec<_>>().join(" "))
}

/// Sends one request and returns the status line, server name and body.
fn send_request(client: &mut BufReader<TcpStream>, headers: &[(String, String)]) -> io::Result<String> {
    let mut request = "GET / HTTP/1.1\r\nhost: a\r\n".to_owned();
    for (name, value) in headers {
        let _ = write!(request, "{name}: {value}\r\n");
    }
    request += "\r\n";
    client.get_mut().write_all(request.as_bytes())?;

    let mut summary = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        client.read_line(&mut line)?;
        match line.trim_end().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().map_err(io::Error::other)?,
            Some(("server", value)) => summary += value,
            Some(_) => {}
            None if line.starts_with("HTTP/") => summary += line.trim_end(),
            None if line == "\r\n" => break,
            None => return Err(io::Error::other(format!("{request}\n{line:?}"))),
        }
    }

    let mut body = vec![0; length];
    client.read_exact(&mut body)?;
    Ok(format!("{summary} {}", String::from_utf8_lossy(&body)))
}
