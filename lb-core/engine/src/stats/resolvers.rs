//! Nameserver counters for `show stat domain resolvers` and the Prometheus exporter.

use super::print::{ExtraMembers, Style, json, typed};
use super::value::{Tags, Value};
use lb_proxy::model::plan::Plan;
use lb_proxy::model::resolve::{Nameserver, Resolvers};
use std::fmt::Write;
use std::sync::atomic::Ordering;

/// The definition of one nameserver counter.
#[derive(Debug)]
pub(super) struct NameserverCounter {
    /// The name in `show stat` and Prometheus output.
    pub(super) name: &'static str,
    /// The description of the counter.
    pub(super) doc: &'static str,
    /// The name in `show resolvers` output.
    counter: &'static str,
}

const fn number(name: &'static str, doc: &'static str) -> NameserverCounter {
    NameserverCounter { name, doc, counter: name }
}

/// All nameserver counters in HAProxy's order.
pub(super) static COUNTERS: &[NameserverCounter] = &[
    number("sent", "Queries sent"),
    NameserverCounter { name: "send_error", doc: "Queries that could not be sent", counter: "snd_error" },
    number("valid", "Valid responses"),
    number("update", "Responses that changed a server's address"),
    number("cname", "Responses with only CNAME records"),
    number("cname_error", "Responses with an invalid CNAME chain"),
    number("any_err", "Responses without records"),
    number("nx", "NXDOMAIN responses"),
    number("timeout", "Queries that timed out"),
    number("refused", "Refused queries"),
    number("other", "Responses with any other error"),
    number("invalid", "Invalid responses"),
    number("too_big", "Oversized responses"),
    number("truncated", "Truncated responses"),
    number("tcp_fallback", "Queries repeated over TCP"),
    number("outdated", "Late responses"),
];

impl NameserverCounter {
    /// Returns this counter's value for `server`.
    pub(super) fn read(&self, server: &Nameserver) -> u64 {
        let all = server.counters.all();
        let found = all.iter().find(|(name, _)| *name == self.counter);
        found.map_or(0, |(_, counter)| counter.load(Ordering::Relaxed))
    }
}

/// Iterates over all nameservers, each with its `resolvers` section.
pub(super) fn nameservers(plan: &Plan) -> impl Iterator<Item = (&Resolvers, &Nameserver)> {
    plan.resolvers.iter().flat_map(|section| section.nameservers.iter().map(|server| (&**section, server)))
}

/// Returns the output of `show stat domain resolvers`.
pub(crate) fn print_resolvers(plan: &Plan, style: Style) -> String {
    const NAME_TAGS: Tags = Tags(*b"CGP");
    const COUNTER_TAGS: Tags = Tags(*b"MGP");
    let fields = |section: &Resolvers, server: &Nameserver| {
        let text = |text: &str| Value::Str(text.to_owned().into());
        let names = [
            ("id", NAME_TAGS, text(&server.name), "Nameserver name"),
            ("pid", NAME_TAGS, text(&section.config.name), "Name of the resolvers section"),
        ];
        let numbers = COUNTERS
            .iter()
            .map(|counter| (counter.name, COUNTER_TAGS, Value::U64(counter.read(server)), counter.doc));
        names.into_iter().chain(numbers).enumerate().collect::<Vec<_>>()
    };

    let mut out = String::new();
    if style.json {
        let rows: Vec<String> = nameservers(plan)
            .map(|(section, server)| {
                let fields =
                    fields(section, server).into_iter().map(|(position, (name, tags, value, doc))| {
                        json(ExtraMembers::default(), position, name, tags, &value, doc, style)
                    });
                format!("[{}]", fields.collect::<Vec<_>>().join(","))
            })
            .collect();
        // Writing to a string cannot fail.
        let _ = writeln!(out, "[{}]", rows.join(","));
        return out;
    }

    if !style.typed {
        out.push_str("# id,pid,");
        for counter in COUNTERS {
            out.extend([counter.name, ","]);
        }
        out.push('\n');
    }

    for (section, server) in nameservers(plan) {
        for (position, (name, tags, value, doc)) in fields(section, server) {
            if style.typed {
                let _ = write!(out, "N.{position}.{name}:");
                typed(tags, &value, doc, style, &mut out);
            } else {
                super::print::csv(&value.text(false), &mut out);
                out.push(',');
            }
        }
        if !style.typed {
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TEXT: &str = "resolvers dns\n nameserver d 127.0.0.1:53\n nameserver e 127.0.0.1:54\n";

    /// The expected output matches HAProxy 3.5.
    #[test]
    fn name_servers_are_printed() {
        let plan = lb_proxy::testing::plan(TEXT, None).unwrap();
        plan.resolvers[0].nameservers[1].counters.snd_error.store(7, Ordering::Relaxed);
        let print = |typed, json| print_resolvers(&plan, Style { typed, json, ..Style::default() });
        // Only the start of the output is compared, because the rows of the implicit `default` resolvers
        // section follow.
        let lines = print(false, false);
        let expected = "# id,pid,sent,send_error,valid,update,cname,cname_error,any_err,nx,timeout,refused,other,\
                        invalid,too_big,truncated,tcp_fallback,outdated,\n\
                        d,dns,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,\n\
                        e,dns,0,7,0,0,0,0,0,0,0,0,0,0,0,0,0,0,\n";
        assert!(lines.starts_with(expected), "{lines}");
        let typed = print(true, false);
        assert!(typed.starts_with("N.0.id:CGP:str:d\nN.1.pid:CGP:str:dns\nN.2.sent:MGP:u64:0\n"), "{typed}");
        let first = "[[{\"field\":{\"pos\":0,\"name\":\"id\"},\"tags\":{\"origin\":\"Config\",\"nature\":\"Gauge\",\
                     \"scope\":\"Process\"},\"value\":{\"type\":\"str\",\"value\":\"d\"}},";
        assert!(print(false, true).starts_with(first), "{}", print(false, true));
        assert!(COUNTERS.iter().all(|one| {
            plan.resolvers[0].nameservers[0].counters.all().iter().any(|(name, _)| *name == one.counter)
        }));
    }
}
