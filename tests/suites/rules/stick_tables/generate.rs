//! Stick table definitions of every type, and a generator of random operations on them.

use lb_harness::Rng;
use std::fmt;

/// Name and definition of each stick table. Results must not depend on timing, so rate periods and expiry
/// times are longer than the test, and no entry is ever evicted. Only the `nopurge` table is small enough
/// to fill up.
pub(crate) const TABLES: [(&str, &str); 8] = [
    (
        "ip",
        "type ip size 1k expire 1h store gpc0,gpc0_rate(1h),gpc1,gpc1_rate(1h),gpt0,conn_cnt,conn_cur,conn_rate(1h),sess_cnt,\
         sess_rate(1h),http_req_cnt,http_req_rate(1h),http_err_cnt,http_err_rate(1h),http_fail_cnt,http_fail_rate(1h)",
    ),
    (
        "ipv6",
        "type ipv6 size 1k expire 1h store gpt(3),gpc(4),gpc_rate(4,1h),bytes_in_cnt,bytes_in_rate(1h),bytes_out_cnt,bytes_out_rate(1h)",
    ),
    ("integer", "type integer size 1k store gpt(1),gpc(1),gpc_rate(1,1h),http_req_cnt"),
    (
        "string",
        "type string size 1k expire 1h store gpc0,gpt0,server_id,http_req_rate(1h),http_err_cnt,http_fail_cnt",
    ),
    ("short", "type string len 4 size 1k store gpc0,gpc1,conn_cur"),
    ("binary", "type binary len 3 size 1k expire 1h store gpc0,http_req_cnt"),
    ("full", "type string len 8 size 5 nopurge expire 1h store gpc0,conn_cnt"),
    ("sticky", "type string len 16 size 1k expire 1h store gpc0,gpt0,conn_cnt"),
];

/// One operation on the tables.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A runtime API command.
    Command(String),
    /// A request with these headers.
    Request(Vec<(String, String)>),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(line) => f.write_str(line),
            Self::Request(headers) => {
                headers.iter().try_for_each(|(name, value)| write!(f, "{name}: {value}  "))
            }
        }
    }
}

/// Names of stick table data types to use in generated runtime API commands. Some are invalid on purpose.
const DATA: [&str; 33] = [
    "server_key",
    "server_name",
    "gpc[9]",
    "gpt[0]",
    "gpc0",
    "gpc0",
    "gpc0",
    "gpt0",
    "gpt0",
    "gpc1",
    "gpc",
    "gpt",
    "gpc_rate",
    "gpc0_rate",
    "gpc1_rate",
    "conn_cnt",
    "conn_cur",
    "conn_rate",
    "sess_cnt",
    "sess_rate",
    "http_req_cnt",
    "http_req_rate",
    "http_err_cnt",
    "http_err_rate",
    "http_fail_cnt",
    "http_fail_rate",
    "bytes_in_cnt",
    "bytes_in_rate",
    "bytes_out_cnt",
    "bytes_out_rate",
    "server_id",
    "nothing",
    "gpc[1]",
];

const VALUES: [&str; 17] = [
    "0",
    "1",
    "1",
    "2",
    "3",
    "7",
    "100",
    "-1",
    "4294967295",
    "4294967296",
    "18446744073709551615",
    "9223372036854775807",
    "x",
    "1x",
    "",
    "+5",
    "-",
];

const OPERATORS: [&str; 8] = ["eq", "ne", "lt", "le", "gt", "ge", "gt", "is"];

/// Actions on stick counters. A generated request picks one through a header. `A` is a placeholder for the
/// stick counter's index.
pub(crate) const ACTIONS: [&str; 19] = [
    "sc-inc-gpc0(A)",
    "sc-inc-gpc1(A)",
    "sc-inc-gpc(0,A)",
    "sc-inc-gpc(2,A)",
    "sc-add-gpc(1,A) 5",
    "sc-add-gpc(0,A) req.hdr(n),add(0)",
    "sc-set-gpt0(A) 9",
    "sc-set-gpt0(A) req.hdr(n)",
    "sc-set-gpt(0,A) 3",
    "sc-set-gpt(2,A) req.hdr(n)",
    "sc-set-gpt(7,A) 1",
    "set-var(txn.a) sc_clr_gpc0(A)",
    "set-var(txn.a) sc_clr_gpc(1,A)",
    "set-var(txn.a) sc1_clr_gpc(1)",
    "set-var(txn.a) sc_inc_gpc0(A)",
    "set-var(txn.a) sc_inc_gpc(1,A)",
    "set-var(txn.a) req.hdr(c),table_inc_gpc0(string)",
    "set-var(txn.a) req.hdr(c),table_inc_gpc(2,ipv6)",
    "set-var(txn.a) req.hdr(c4),table_clr_gpc0(ip)",
];

fn key(rng: &mut Rng, table: &str) -> String {
    let any = [
        "10.0.0.1",
        "10.0.0.1",
        "10.0.0.2",
        "10.0.0.3",
        "::1",
        "2001:db8::1",
        "::ffff:10.0.0.2",
        "10.0.0.300",
        "0",
        "1",
        "2",
        "-1",
        "17",
        "4294967297",
        "12abc",
        "a",
        "b",
        "abcd",
        "abcde",
        "abcdefghijklmnopqrstuvwxyz0123456789",
        "A",
        "a b",
        "a=b",
        "a\\b",
        "é",
        "",
    ];
    let usual: &[&str] = match table {
        "ip" => &["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "192.168.0.1", "0.0.0.0"],
        "ipv6" => &["::1", "2001:db8::1", "2001:db8::2", "::ffff:10.0.0.2", "10.0.0.2"],
        "integer" => &["0", "1", "2", "3", "4000000000"],
        _ => &["a", "b", "c", "abcd", "abcde", "abcdefgh", "x.y-z/1?2"],
    };
    let key = if rng.one_in(6) { rng.choose(&any) } else { rng.choose(usual) };
    // Only lb stores an IPv6 address in a `type ip` table.
    if table == "ip" && key == "2001:db8::1" { "10.0.0.1" } else { key }.to_owned()
}

/// Escapes a key for use as a command argument.
fn escape_key(key: &str) -> String {
    let mut word = String::new();
    for letter in key.chars() {
        if matches!(letter, ' ' | '\\' | ';') {
            word.push('\\');
        }
        word.push(letter);
    }
    word
}

fn table(rng: &mut Rng) -> &'static str {
    rng.choose(&TABLES).0
}

fn filters(rng: &mut Rng) -> String {
    let one = |rng: &mut Rng| {
        format!(" data.{} {} {}", rng.choose(&DATA), rng.choose(&OPERATORS), rng.choose(&VALUES))
    };
    let count: usize = rng.choose(&[1, 1, 1, 1, 2, 3, 4, 5]);
    (0..count).map(|_| one(rng)).collect()
}

fn command(rng: &mut Rng) -> String {
    let table = table(rng);
    let key = |rng: &mut Rng| escape_key(&key(rng, table));
    match rng.below(40) {
        // Skip `set table` on the binary table, for which HAProxy reports an error but adds the key anyway.
        0..20 if table != "binary" => {
            let mut line = format!("set table {table} key {}", key(rng));
            for _ in 0..rng.below(4) {
                line += &format!(" data.{} {}", rng.choose(&DATA), rng.choose(&VALUES));
            }
            line
        }
        0..26 => format!("clear table {table} key {}", key(rng)),
        26..28 => format!("clear table {table}{}", filters(rng)),
        28..32 => format!("show table {table} key {}", key(rng)),
        32..36 => format!("show table {table}{}", filters(rng)),
        36 => "show table".to_owned(),
        // Avoid `set table` without arguments, which clears the table in HAProxy.
        37 => format!("{} table {table}", rng.choose(&["clear", "show", "show"])),
        38 => {
            let what = rng.choose(&[
                "key",
                "ptr",
                "ptr 12",
                "ptr 0xzz",
                "ptr 0x10",
                "data.gpc0",
                "data.",
                "other",
                "none key a",
            ]);
            format!("{} table {table} {what}", rng.choose(&["clear", "show", "set"]))
        }
        _ => format!(
            "{} table {}",
            rng.choose(&["clear", "show", "set"]),
            rng.choose(&["", "none", "none key a"])
        ),
    }
}

/// Generates the headers that drive the proxy's rules: `tN` and `kN` are the table and key that counter N
/// tracks, `a` selects an action, `n` is its operand, `c` is the converters' key, and `s` the response's status.
/// The `type ip` table gets no text of an IPv6 address, which only lb converts, so its converters' key is `c4`.
fn request(rng: &mut Rng) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    let mut add = |name: &str, value: String| headers.push((name.to_owned(), value));
    for counter in 0..3 {
        if counter == 0 || rng.one_in(3) {
            let table = table(rng);
            add(&format!("t{counter}"), table.to_owned());
            let tracked = key(rng, table);
            if table != "ip" || !tracked.contains(':') {
                add(&format!("k{counter}"), tracked);
            }
            for _ in 0..rng.below(3) {
                add("a", format!("{counter}-{}", rng.below(ACTIONS.len())));
            }
        }
    }

    if rng.one_in(3) {
        let table = table(rng);
        let converted = key(rng, table);
        if !converted.contains(':') {
            add("c4", converted.clone());
        }
        add("c", converted);
    }
    add("n", rng.choose(&["0", "1", "5", "4294967295", "4294967296", "-1", "x"]).to_owned());
    match rng.below(12) {
        0..2 => add("s", rng.choose(&["404", "500", "503", "403"]).to_owned()),
        2..4 => add("stick", rng.choose(&["s1", "s2", "s3"]).to_owned()),
        _ => {}
    }
    headers
}

/// Generates a random operation.
pub(crate) fn step(rng: &mut Rng) -> Step {
    if rng.below(3) < 2 { Step::Command(command(rng)) } else { Step::Request(request(rng)) }
}
