//! Finds lines that are overridden, misplaced or cut short, sections that nothing uses, and open administration.

use super::Inspector;
use crate::lint::checks;
use crate::lint::layout::{option, starts_with};
use crate::stand_in::is_guard;
use haproxy_cfg_parser::model::{Address, Host, Level, Proxy, Statement};
use std::collections::HashMap;

/// Keywords of which only a section's last line counts.
#[rustfmt::skip]
const SINGLE_VALUED: &[&str] = &[
    "balance", "cookie", "default_backend", "maxconn", "mode", "monitor-uri", "option httpchk", "retries", "retry-on",
    "ssl-default-bind-ciphers", "stats uri", "timeout client", "timeout connect", "timeout http-request", "timeout server",
    "timeout tunnel",
];
/// Sections that do nothing until another line names them.
const PASSIVE_SECTIONS: &[&str] =
    &["cache", "fcgi-app", "http-errors", "mailers", "peers", "resolvers", "userlist"];
/// The syslog level of traffic logs.
const INFO: u8 = 6;

impl Inspector<'_> {
    pub(super) fn check_sections(&self) {
        let sections = Vec::from_iter(self.subject.statements.chunk_by(|_, next| !next.is_header));
        for section in &sections {
            self.check_order(section);
        }
        if let [.., [header, _, ..]] = sections.as_slice()
            && header.words == ["defaults"]
            && !self.proxies.is_empty()
        {
            self.report(
                checks::NO_EFFECT,
                &header.place,
                "'defaults' applies only to the sections after it.",
            );
        }
        if !self.has_scripts() && !self.proxies.is_empty() {
            self.check_references(&sections);
        }

        for proxy in &self.proxies {
            self.check_statistics(proxy);
            self.check_logging(proxy);
        }
        self.check_global();
        self.check_comments();
    }

    fn check_order(&self, section: &[Statement]) {
        let mut latest: HashMap<&str, &Statement> = HashMap::new();
        for line in section {
            if let Some(&keyword) = SINGLE_VALUED.iter().find(|keyword| starts_with(line, keyword))
                && let Some(earlier) = latest.insert(keyword, line)
                && !line.words.starts_with(&earlier.words)
            {
                self.report(
                    checks::NO_EFFECT,
                    &earlier.place,
                    format!("{} overrides this line.", line.place),
                );
            }
        }

        let is_server = |line: &Statement| {
            ["server", "server-template", "discover"].iter().any(|keyword| starts_with(line, keyword))
        };
        let Some(last) = section.iter().rposition(is_server) else { return };
        if let Some(line) = section[last..].iter().find(|line| starts_with(line, "default-server")) {
            self.report(
                checks::NO_EFFECT,
                &line.place,
                "'default-server' applies only to the servers after it.",
            );
        }
    }

    fn check_references(&self, sections: &[&[Statement]]) {
        let is_separator = |c: char| !c.is_alphanumeric() && !"-_.:".contains(c);
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for (_, text, _) in &self.subject.texts {
            // These lines have the name of a proxy or server, and refer to nothing else by it.
            let skipped = match text.split(' ').next() {
                Some(
                    "backend" | "frontend" | "listen" | "use_backend" | "default_backend" | "server"
                    | "nameserver",
                ) => 2,
                _ => 1,
            };
            for word in text.split(is_separator).skip(skipped) {
                *counts.entry(word).or_default() += 1;
            }
        }

        let mut servers = self.proxies.iter().flat_map(|proxy| &proxy.servers);
        let has_host_names =
            servers.any(|server| matches!(server.address, Address::Inet { host: Host::Name(_), .. }));
        for section in sections {
            let [kind, name] = section[0].words.as_slice() else { continue };
            let is_exempt = kind == "resolvers" && (name == "default" || !has_host_names)
                || section.iter().any(|line| starts_with(line, "table"));
            if PASSIVE_SECTIONS.contains(&kind.as_str())
                && !is_exempt
                && counts.get(name.as_str()) == Some(&1)
            {
                self.report(
                    checks::NO_EFFECT,
                    &section[0].place,
                    format!("No line refers to this '{kind}' section."),
                );
            }
        }

        let has_table_rules = ["track-sc", "stick ", "src_", "table_", "in_table", "bwlim", "peers"]
            .iter()
            .any(|text| self.mentions(text));
        if !has_table_rules {
            for table in self.proxies.iter().filter_map(|proxy| proxy.stick_table.as_ref()) {
                self.report(
                    checks::NO_EFFECT,
                    &table.place,
                    "No 'stick on' or 'track-sc' rule uses this table.",
                );
            }
        }
    }

    fn check_statistics(&self, proxy: &Proxy) {
        let Some(page) = &proxy.stats else { return };
        let has_routes = !proxy.servers.is_empty()
            || !proxy.use_backend.is_empty()
            || self.layout.line(proxy, "default_backend").is_some();
        if has_routes
            && page.uri.as_deref() == Some("/")
            && let Some(line) = self.layout.line(proxy, "stats uri")
        {
            self.report(
                checks::NO_SERVER,
                &line.place,
                "'stats uri' is a prefix, so the page takes every request.",
            );
        }

        let Some(grant) =
            page.admin.iter().find(|condition| !condition.unless && condition.text.trim() == "TRUE")
        else {
            return;
        };
        if page.auth.is_empty()
            && page.http_request.is_empty()
            && admits_everyone(proxy)
            && self.layout.all_frontends(proxy, admits_everyone)
        {
            self.report(
                checks::OPEN_ADMIN,
                &grant.place,
                "The statistics page has no login and no access rule.",
            );
        }
    }

    fn check_logging(&self, proxy: &Proxy) {
        let has_format =
            proxy.options.httplog.is_some() || proxy.options.tcplog || proxy.log_format.is_some();
        let wants_only_errors = proxy.options.log_separate_errors || proxy.options.dontlog_normal;
        if proxy.binds.is_empty() || !has_format || wants_only_errors {
            return;
        }
        if let Some(target) = proxy.logs.first()
            && proxy.logs.iter().all(|log| log.address.is_some() && log.level < INFO)
            && !self.mentions("set-log-level")
        {
            let own = ["option httplog", "option tcplog", "log-format"]
                .iter()
                .find_map(|keyword| self.layout.line(proxy, keyword));
            let reason =
                format!("Traffic is logged at the level 'info', which {} filters out.", target.place);
            if let Some(line) = own {
                self.report(checks::NO_EFFECT, &line.place, reason);
            }
        }
    }

    fn check_global(&self) {
        let global = &self.subject.config.global;
        let line = |keyword: &str| self.subject.statements.iter().find(|line| starts_with(line, keyword));
        if !self.proxies.is_empty()
            && !self.mentions("load-server-state-from-file")
            && let Some(line) = line("server-state-file")
        {
            self.report(
                checks::NO_EFFECT,
                &line.place,
                "'server-state-file' needs 'load-server-state-from-file global'.",
            );
        }
        if global.logs.is_empty()
            && global.place.as_ref().is_some_and(|place| !self.layout.is_uncertain(place))
            && let Some(line) = line("log global")
        {
            self.report(checks::NO_EFFECT, &line.place, "The 'global' section has no 'log' line.");
        }

        let is_public = |address: &Address| match address {
            Address::Inet { host: Host::Ip(ip), .. } => ip.is_unspecified(),
            Address::Inet { host, .. } => !matches!(host, Host::Name(_)),
            _ => false,
        };
        for bind in global.stats_sockets.iter().map(|socket| &socket.bind) {
            let is_admin = bind.options.level == Some(Level::Admin);
            let is_restricted = bind.options.ssl || bind.options.interface.is_some();
            if is_admin && !is_restricted && bind.addresses.iter().any(|(address, _)| is_public(address)) {
                self.report(
                    checks::OPEN_ADMIN,
                    &bind.place,
                    "The runtime API has no login, and listens on every address.",
                );
            }
        }
    }

    /// Reports a `#` in the middle of a pattern, URL or password.
    fn check_comments(&self) {
        const KEYWORDS: &[&str] =
            &["acl", "http-", "redirect", "stats auth", "user", "option httpchk", "tcp-check", "log-format"];
        for (place, line) in &self.subject.written {
            let follows_word = line.text.ends_with(|c: char| !c.is_whitespace());
            let precedes_word = line.comment.chars().nth(1).is_some_and(|c| c.is_ascii_graphic() && c != '#');
            if follows_word
                && precedes_word
                && KEYWORDS.iter().any(|start| line.text.trim_start().starts_with(start))
            {
                self.report(
                    checks::MALFORMED_VALUE,
                    place,
                    r"'#' starts a comment even inside a word. Write '\#', or use quotes.",
                );
            }
        }
    }
}

fn admits_everyone(proxy: &Proxy) -> bool {
    let rulesets = [
        &proxy.tcp_request_connection,
        &proxy.tcp_request_session,
        &proxy.tcp_request_content,
        &proxy.http_request,
    ];
    let has_guard = rulesets
        .into_iter()
        .flatten()
        .any(|rule| rule.action.name == "lua" || is_guard(rule.action.name, &rule.action.args));
    let is_open = proxy.binds.iter().all(|bind| {
        option(&bind.options.others, "verify") != Some("required")
            && bind.addresses.iter().any(|(address, _)| matches!(address, Address::Inet { .. }))
    });
    !has_guard && is_open && proxy.use_backend.is_empty()
}
