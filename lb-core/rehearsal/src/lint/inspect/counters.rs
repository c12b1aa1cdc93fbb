//! Checks that the rules that track, update and read a stick table agree with each other and with the table.

use super::{ExprUse, Inspector};
use crate::derive::edit::Field;
use crate::lint::checks;
use crate::lint::layout::{Phase, is_tcp};
use haproxy_cfg_parser::model::{ActionArg, Arg, Call, Expr, KeyType, Place, Proxy, StickKind, StickTable};
use lb_proxy::serve::trace::RuleLine;
use std::collections::HashMap;

/// The default `len` of a table. A shorter key holds too little of a URL to identify it.
const MIN_URL_KEY_LEN: usize = 32;

/// A `track-sc` rule.
struct Tracker<'a> {
    /// The rule's index in `Inspector::lines`.
    rule: usize,
    /// The number of the sticky counter, as in `track-sc1`.
    counter: i64,
    key: &'a Expr,
    table: &'a StickTable,
}

struct Tables<'a> {
    by_name: HashMap<&'a str, &'a StickTable>,
    trackers: Vec<Tracker<'a>>,
    /// Whether any line increases a general purpose counter.
    has_increments: bool,
}

impl<'a> Tables<'a> {
    fn find(&self, name: Option<&str>, proxy: &Proxy) -> Option<&'a StickTable> {
        self.by_name.get(name.unwrap_or(&proxy.name)).copied()
    }
}

/// What a fetch or converter reads from a table.
struct TableAccess<'a> {
    /// The number of the sticky counter, as in `sc1_conn_rate`, or `None` for a lookup by key.
    counter: Option<i64>,
    /// The table that the arguments name, if any.
    table: Option<&'a str>,
    /// The data type, as named after `store`.
    data: &'static str,
}

impl<'a> TableAccess<'a> {
    /// Derives the access from a name such as `sc0_get_gpc0`. Returns `None` if `call` reads no stored counter.
    fn from_call(call: &'a Call) -> Option<Self> {
        let (prefix, operation) = call.name.split_once('_')?;
        let counter = match prefix {
            "sc" => Some(
                call.args
                    .iter()
                    .rev()
                    .find_map(|arg| if let Arg::Int(number) = arg { Some(*number) } else { None })?,
            ),
            "sc0" | "sc1" | "sc2" => prefix[2..].parse().ok(),
            "src" | "table" => None,
            _ => return None,
        };

        let data = match operation.split_once('_') {
            Some(("get" | "inc" | "clr", data)) => data,
            Some(("kbytes", "in")) => "bytes_in_cnt",
            Some(("kbytes", "out")) => "bytes_out_cnt",
            Some(("is" | "updt" | "server", _)) => return None,
            None if !operation.starts_with("gp") => return None,
            _ => operation,
        };
        let table = call.args.iter().find_map(|arg| match arg {
            Arg::Str(name) if !name.is_empty() => Some(name.display()),
            _ => None,
        });
        Some(Self { counter, table, data })
    }
}

/// Returns whether `table` has `data`. An array also provides the numbered types, such as `gpc0`.
fn stores(table: &StickTable, data: &str) -> bool {
    let array = data.replace(['0', '1'], "");
    table.store.iter().any(|stored| stored.name == data || stored.name == array)
}

fn can_update(table: &StickTable, data: &str) -> bool {
    stores(table, data) || stores(table, &format!("{data}_rate"))
}

fn is_replicated(table: &StickTable) -> bool {
    table.peers.is_some() || table.name.contains('/')
}

impl<'a> Inspector<'a> {
    pub(super) fn check_counters(&self) {
        let tables = self.tables();
        for usage in &self.usages {
            for call in usage.expr.converters.iter().chain([&usage.expr.fetch]) {
                if let Some(reason) = self.dead_counter_reason(call, usage, &tables) {
                    self.report(checks::DEAD_COUNTER, usage.place, reason);
                }
            }
        }
        for line in self.lines {
            self.check_update(line, &tables);
        }
        for tracker in &tables.trackers {
            self.check_key(tracker.key, tracker.table);
            self.check_counter_already_tracked(tracker, &tables);
        }
        self.check_stick_rules(&tables);
    }

    fn tables(&self) -> Tables<'a> {
        let config = &self.subject.config;
        let own = config.proxies.iter().filter_map(|proxy| proxy.stick_table.as_deref());
        let shared = config.peers.iter().flat_map(|peers| &peers.stick_tables);
        let mut tables = Tables {
            by_name: own.chain(shared).map(|table| (table.name.as_str(), table)).collect(),
            trackers: Vec::new(),
            has_increments: ["inc-gpc", "inc_gpc", "add-gpc"].iter().any(|name| self.may_call(name)),
        };

        for (rule, line) in self.lines.iter().enumerate() {
            if line.subject != "track-sc" {
                continue;
            }
            let [ActionArg::Int(counter), ActionArg::Expr(key), rest @ ..] = line.args else {
                continue;
            };
            let name = match rest.first().and_then(|arg| arg.keyed("table")) {
                Some(ActionArg::Str(name)) => Some(name.display()),
                _ => None,
            };
            if let Some(table) = tables.find(name, line.proxy) {
                tables.trackers.push(Tracker { rule, counter: *counter, key, table });
            }
        }
        tables
    }

    /// Returns the reason why the counter that `call` reads never increases, if there is one. Also reports a table
    /// whose entries expire within the period of that counter.
    fn dead_counter_reason(&self, call: &Call, usage: &ExprUse<'_>, tables: &Tables<'_>) -> Option<String> {
        let TableAccess { counter, table, data } = TableAccess::from_call(call)?;
        let mut candidates: Vec<&StickTable> = Vec::new();
        if let Some(counter) = counter {
            let trackers = tables
                .trackers
                .iter()
                .filter(|tracker| tracker.counter == counter && self.may_precede(tracker.rule, usage));
            candidates.extend(trackers.map(|tracker| tracker.table));
            // With this predicate, `all_frontends` tests whether the frontends that lead to the proxy are known.
            if candidates.is_empty() && self.layout.all_frontends(usage.proxy, |_| true) {
                return Some(format!("No 'track-sc{counter}' rule runs before '{}'.", call.name));
            }
        }
        if counter.is_none() || table.is_some() {
            candidates = vec![tables.find(table, usage.proxy)?];
        }

        let has_data = |table: &StickTable| {
            if call.name.contains("_inc_") { can_update(table, data) } else { stores(table, data) }
        };
        let Some(table) = candidates.iter().copied().find(|table| has_data(table)) else {
            return Some(format!("The table '{}' does not store '{data}'.", candidates.first()?.name));
        };
        let mut proxies = self.proxies.iter();
        if data.starts_with("http_") && !is_replicated(table) && proxies.all(|proxy| is_tcp(proxy)) {
            return Some(format!("'{data}' counts only in 'mode http'."));
        }

        let period = table.store.iter().find(|stored| stored.name == data).map(|stored| stored.period);
        if table.expire.is_some_and(|expire| !expire.is_zero() && Some(expire) < period) {
            let reason =
                format!("'expire' is shorter than the period of '{data}', so a pause resets the rate.");
            self.report(checks::UNSUITABLE_TABLE, &table.place, reason);
        }
        self.missing_writer_reason(table, data, tables)
    }

    /// Returns an explanation if nothing in the configuration can write `data` to `table`.
    fn missing_writer_reason(&self, table: &StickTable, data: &str, tables: &Tables<'_>) -> Option<String> {
        if is_replicated(table) || self.has_scripts() {
            return None;
        }
        if data.starts_with("gp") {
            // Operators set these through the runtime API.
            let is_constant = data.starts_with("gpc")
                && !tables.has_increments
                && !self.subject.config.has_runtime_socket();
            return is_constant.then(|| format!("No rule increases '{data}'."));
        }
        let is_written = tables.trackers.iter().any(|tracker| tracker.table.name == table.name)
            || tables.by_name.values().any(|other| other.write_to.is_some())
            || self.is_in_conditional_line("write-to")
            || self.may_call("src_updt_conn_cnt");
        (!is_written).then(|| format!("No 'track-sc' rule counts anything in the table '{}'.", table.name))
    }

    /// Reports an action such as `sc-inc-gpc0` whose value no tracked table stores. Returns `None` only to stop early.
    fn check_update(&self, line: &RuleLine<'_>, tables: &Tables<'_>) -> Option<()> {
        let (_, data) = line.subject.strip_prefix("sc-")?.split_once('-')?;
        let (index, counter) = match (data, line.args) {
            ("gpc" | "gpt", [ActionArg::Int(index), ActionArg::Int(counter), ..]) => (*index, *counter),
            (_, [ActionArg::Int(counter), ..]) => (0, *counter),
            _ => return None,
        };
        if self.layout.is_in_defaults_section(line.place) || !self.layout.all_frontends(line.proxy, |_| true)
        {
            return None;
        }

        let is_updated = tables.trackers.iter().any(|tracker| {
            tracker.counter == counter
                && self.layout.share_traffic(self.lines[tracker.rule].proxy, line.proxy)
                && can_update(tracker.table, data)
                && tracker.table.store.iter().any(|stored| i64::from(stored.count) > index)
        });
        if !is_updated {
            let reason = format!("No 'track-sc{counter}' rule here uses a table that stores this '{data}'.");
            self.report(checks::DEAD_COUNTER, line.place, reason);
        }
        Some(())
    }

    /// Reports a `track-sc` rule that is ignored, because an earlier rule always occupies the same sticky counter.
    fn check_counter_already_tracked(&self, tracker: &Tracker<'_>, tables: &Tables<'_>) {
        let line = &self.lines[tracker.rule];
        let takes_counter = |other: &&Tracker<'_>| {
            let first = &self.lines[other.rule];
            // A table for IPv6 takes those clients from one of `type ip`.
            let yields = other.table.key == KeyType::Ip && tracker.table.key == KeyType::Ipv6;
            if other.counter != tracker.counter || first.condition.is_some() || yields {
                return false;
            }
            let is_earlier = if first.proxy.place == line.proxy.place {
                other.rule < tracker.rule
            } else {
                Phase::from_rule(first) < Phase::from_rule(line)
                    && self.layout.all_frontends(line.proxy, |one| one.place == first.proxy.place)
            };

            // The earlier rule occupies the counter only if its key always has a value, and no `accept` or `allow` can
            // skip it while the later rule still runs.
            let has_key =
                matches!(other.key.text.as_str(), "src" | "path" | "url" | "base" | "base32" | "base32+src");
            let mut before =
                self.lines[..other.rule].iter().rev().take_while(|one| one.proxy.place == first.proxy.place);
            is_earlier
                && has_key
                && (first.keyword == line.keyword
                    || before.all(|one| !matches!(one.subject, "accept" | "allow")))
        };

        if let Some(other) = tables.trackers.iter().find(takes_counter) {
            let first: &Place = self.lines[other.rule].place;
            let reason =
                format!("{first} already uses counter {}, so this rule is ignored.", tracker.counter);
            self.report(checks::DEAD_COUNTER, line.place, reason);
        }
    }

    /// Reports a `key` that does not fit the key type or length of `table`.
    fn check_key(&self, key: &Expr, table: &StickTable) {
        if key.converters.iter().any(|call| call.name != "lower") {
            return;
        }
        let field = Field::from_fetch(&key.fetch);
        let is_url = matches!(field, Some(Field::Path | Field::Target | Field::Base));
        let is_name = matches!(field, Some(Field::Host | Field::ServerName));
        let is_token = match &field {
            Some(Field::Cookie(_)) => true,
            Some(Field::Header(name)) => ["authorization", "user-agent", "api-key", "token"]
                .iter()
                .any(|end| name.to_lowercase().ends_with(end)),
            _ => key.fetch.name.ends_with("+src"),
        };
        let is_bearer = key.text.to_lowercase().ends_with("hdr(authorization)");

        let problem = match table.key {
            KeyType::Ip | KeyType::Ipv6 if is_url || is_name || is_token => {
                "is not an address, so nothing is stored"
            }
            KeyType::String if key.fetch.name.ends_with("+src") => {
                "is binary and ends at its first zero byte, so clients share an entry"
            }
            KeyType::Integer if is_url || is_name => "is not a number, so nothing is stored",
            KeyType::String | KeyType::Binary
                if is_url && table.length < MIN_URL_KEY_LEN
                    || is_bearer && table.length <= MIN_URL_KEY_LEN =>
            {
                "is truncated to 'len' bytes, so different keys share an entry"
            }
            _ => return,
        };
        self.report(
            checks::UNSUITABLE_TABLE,
            &table.place,
            format!("The key '{}' at {} {problem}.", key.text, key.place),
        );
    }

    fn check_stick_rules(&self, tables: &Tables<'_>) {
        let mut by_table = HashMap::<&str, Vec<_>>::new();
        for proxy in &self.proxies {
            for rule in &proxy.stick {
                let Some(table) = tables.find(rule.table.as_deref(), proxy) else { continue };
                self.check_key(&rule.key, table);
                if !is_replicated(table) {
                    by_table.entry(table.name.as_str()).or_default().push(rule);
                }
            }
        }

        for rules in by_table.values() {
            let reason = if rules.iter().all(|rule| rule.kind == StickKind::Match) {
                "No rule stores a server in this table. Use 'stick on'."
            } else if rules.iter().all(|rule| !matches!(rule.kind, StickKind::Match | StickKind::On)) {
                "No 'stick match' rule reads this table."
            } else {
                continue;
            };
            self.report(checks::NO_EFFECT, &rules[0].place, reason);
        }
    }
}
