//! Tables of section keywords and of `bind` and `server` options.
//!
//! Each entry states its [`CoreSupport`] after its name. There is no default level, so that lb cannot accept a new
//! keyword by accident.

pub(crate) mod bind;
pub(crate) mod cluster;
pub(crate) mod global;
pub(crate) mod option;
pub(crate) mod other;
pub(crate) mod proxy;
pub(crate) mod resolvers;
pub(crate) mod server;
pub(crate) mod timeout;
pub(crate) mod tune;
pub(crate) mod udp;
pub(crate) mod userlist;

use crate::context::{Args, Cx};
use crate::language::Row;
use crate::model::Class;
use CoreSupport::{Full, Missing};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The level at which lb's core supports a keyword. A module that declares the keyword overrides this level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoreSupport {
    /// The core implements the keyword, or the keyword has no effect unless an unsupported feature is also used.
    Full,
    /// The keyword tunes HAProxy internals, or is a hint with no effect visible to clients or servers. lb ignores
    /// it with a notice.
    Ignored,
    /// The core does not implement the keyword. lb rejects it unless a module does.
    Missing,
}

/// Whether a keyword applies to frontends, backends or both: a bit mask of [`FE`] and [`BE`].
pub(crate) type Sides = u8;
/// The keyword applies to frontends.
pub(crate) const FE: Sides = 1;
/// The keyword applies to backends.
pub(crate) const BE: Sides = 2;
/// The keyword applies to both frontends and backends.
pub(crate) const BOTH: Sides = FE | BE;

/// Table entry for a keyword that starts a line.
pub(crate) struct Keyword<T: 'static> {
    /// Canonical name: one word, or two as in `timeout client`.
    pub(crate) name: &'static str,
    pub(crate) support: CoreSupport,
    /// Whether the keyword applies to frontends, backends or both.
    pub(crate) sides: Sides,
    /// Whether the keyword is allowed in `defaults` sections.
    pub(crate) defaults: bool,
    /// Whether using the keyword in the wrong kind of proxy is an error rather than a warning.
    pub(crate) strict: bool,
    /// Hint shown if the keyword is used in the wrong kind of proxy.
    pub(crate) hint: &'static str,
    pub(crate) parse: fn(&mut Cx<'_>, &mut T, &Args<'_>),
    /// One-line description.
    pub(crate) doc: &'static str,
    /// A valid example line.
    pub(crate) example: &'static str,
    pub(crate) demands: Demands,
}

/// The requirements for changing a keyword of the `global` or `cluster` section on a running node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demands {
    /// A restricted push may not change the keyword, because it runs code, selects privileges or opens paths.
    pub is_privileged: bool,
    /// Changing this `global` keyword requires a new worker process.
    pub needs_new_worker: bool,
}

/// Returns each keyword of the `global` section with the requirements for changing it.
pub fn global_demands() -> impl Iterator<Item = (&'static str, Demands)> {
    global::KEYWORDS.iter().chain(tune::KEYWORDS).map(|row| (row.name, row.demands))
}

/// Returns whether a restricted push may change the `cluster` keyword `name`, and passes it on to witnesses.
pub fn is_shared_in_cluster(name: &str) -> bool {
    cluster::KEYWORDS.iter().any(|row| row.name == name && !row.demands.is_privileged)
}

impl<T> Keyword<T> {
    pub(crate) const fn new(
        name: &'static str,
        support: CoreSupport,
        sides: Sides,
        parse: fn(&mut Cx<'_>, &mut T, &Args<'_>),
        doc: &'static str,
        example: &'static str,
    ) -> Self {
        let demands = Demands { is_privileged: false, needs_new_worker: false };
        Self { name, support, sides, defaults: true, strict: false, hint: "", parse, doc, example, demands }
    }

    pub(crate) const fn privileged(mut self, is_privileged: bool) -> Self {
        self.demands.is_privileged = is_privileged;
        self
    }

    pub(crate) const fn needs_new_worker(mut self) -> Self {
        self.demands.needs_new_worker = true;
        self
    }

    /// Forbids the keyword in `defaults` sections.
    pub(crate) const fn not_in_defaults(mut self) -> Self {
        self.defaults = false;
        self
    }

    /// Reports an error instead of a warning if the keyword appears in the wrong kind of proxy.
    pub(crate) const fn strict(mut self) -> Self {
        self.strict = true;
        self
    }

    /// Sets the hint shown if the keyword is used in the wrong kind of proxy.
    pub(crate) const fn hint(mut self, hint: &'static str) -> Self {
        self.hint = hint;
        self
    }
}

/// Returns the level at which lb's core supports a section, a keyword, or a `bind` or `server` option.
///
/// `section` is named as in [`Row::section`], and only matters for [`Class::Keyword`]. Returns
/// [`CoreSupport::Missing`] for an unknown name and for any other class.
pub fn core_support(class: Class, section: &str, name: &str) -> CoreSupport {
    static LEVELS: LazyLock<HashMap<(Class, &str, &str), CoreSupport>> = LazyLock::new(|| {
        entries().into_iter().map(|(row, support)| ((row.class, row.section, row.name), support)).collect()
    });
    let section = if class == Class::Keyword { section } else { "" };
    LEVELS.get(&(class, section, name)).copied().unwrap_or(Missing)
}

/// Returns descriptions of all sections, section keywords, and `bind` and `server` options.
pub(crate) fn rows() -> Vec<Row> {
    entries().into_iter().map(|(row, _)| row).collect()
}

/// Returns each of [`rows`] with its level of support.
fn entries() -> Vec<(Row, CoreSupport)> {
    let mut rows = Vec::new();
    add(&mut rows, "global", global::KEYWORDS);
    add(&mut rows, "global", tune::KEYWORDS);
    add(&mut rows, "proxy", proxy::KEYWORDS);
    add(&mut rows, "proxy", timeout::KEYWORDS);
    add(&mut rows, "proxy", super::proxy::filter::added());
    add(&mut rows, "cluster", cluster::KEYWORDS);
    add(&mut rows, "resolvers", resolvers::KEYWORDS);
    add(&mut rows, "udp-lb", udp::KEYWORDS);
    add(&mut rows, "userlist", userlist::KEYWORDS);

    for row in option::OPTIONS {
        rows.push((Row::keyword("proxy", row.name, row.doc, row.example), row.support));
    }
    for &(section, name, support, doc, example) in KEYWORDS {
        rows.push((Row::keyword(section, name, doc, example), support));
    }
    for (name, doc) in super::hardening::keywords() {
        rows.push((Row::keyword("http-hardening", name, doc, format!("{name} on")), Full));
    }

    let example_line = |name: &str, example: &str| format!("{name} {example}").trim_end().to_owned();
    for row in bind::OPTIONS {
        let example = example_line(row.name, row.example);
        rows.push((Row::new(Class::Bind, row.name, row.doc, example), row.support));
    }
    for row in server::OPTIONS {
        let example = example_line(row.name, row.example);
        rows.push((Row::new(Class::Server, row.name, row.doc, example), row.support));
    }
    rows.push((Row::new(Class::Server, server::SOURCE.0, server::SOURCE.1, "source 127.0.0.1"), Full));

    for section in other::SECTIONS {
        rows.push((Row::new(Class::Section, section.name, section.doc, ""), section.support));
        add(&mut rows, section.name, section.keywords);
    }
    for &(name, support, doc) in SECTIONS {
        rows.push((Row::new(Class::Section, name, doc, ""), support));
    }
    rows
}

fn add<T>(rows: &mut Vec<(Row, CoreSupport)>, section: &'static str, table: &[Keyword<T>]) {
    rows.extend(table.iter().map(|row| (Row::keyword(section, row.name, row.doc, row.example), row.support)));
}

/// The keywords that their sections parse without a table: section, name, level of support, description and example.
#[rustfmt::skip]
const KEYWORDS: &[(&str, &str, CoreSupport, &str, &str)] = &[
    ("global", "log", Full, "Adds a log target.", "log 127.0.0.1:514 local0"),
    ("proxy", "log", Full, "Adds a log target.", "log 127.0.0.1:514 local0"),
    ("http-errors", "errorfile", Full, "Loads the error page for a status code from a file.", "errorfile 400 400.http"),
    ("mailers", "mailer", Full, "Declares an SMTP server.", "mailer a 127.0.0.1:25"),
    ("mailers", "timeout", Full, "Timeout for sending an email alert.", "timeout mail 10s"),
];

/// Names, levels of support and descriptions of the sections that are not listed in `other::SECTIONS`.
const SECTIONS: &[(&str, CoreSupport, &str)] = &[
    ("cluster", Full, "Nodes that elect a leader, fail over VIPs and share health check results."),
    (
        "healthcheck",
        Full,
        "A health check that servers select by name: `type`, with `http-check` or `tcp-check` lines.",
    ),
    ("http-errors", Full, "A named set of error pages."),
    ("http-hardening", Full, "A named set of checks for the HTTP messages of clients or servers."),
    ("mailers", Full, "SMTP servers for email alerts."),
    ("resolvers", Full, "DNS name servers and resolution settings."),
    ("udp-lb", Missing, "A load balancer for UDP: listeners, servers and health checks."),
    ("userlist", Full, "Users and groups for HTTP authentication."),
];
