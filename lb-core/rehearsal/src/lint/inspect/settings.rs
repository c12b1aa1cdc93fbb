//! Finds the settings of a proxy, server or listener that do nothing without another setting.
//!
//! For example, `inter 2s` has no effect on a server without `check`. Such simple cases are rows of the tables below.
//! The cases that compare several servers are methods at the end of the file.

use super::Inspector;
use crate::lint::checks;
use haproxy_cfg_parser::model::{Address, Bind, CheckAction, CheckKind, Host, Mode, Proxy, ServerLine};
use haproxy_cfg_parser::setting;
use std::collections::HashMap;

/// Keywords that have no effect while `is_missing` holds. `needs` names the missing setting in the report.
struct Prerequisite<T> {
    keywords: &'static [&'static str],
    is_missing: fn(&T) -> bool,
    needs: &'static str,
}

const PROXY_PREREQUISITES: &[Prerequisite<Proxy>] = &[
    Prerequisite {
        keywords: &[
            "option httpchk",
            "option tcp-check",
            "option ssl-hello-chk",
            "option mysql-check",
            "option pgsql-check",
            "option redis-check",
            "option smtpchk",
            "option ldap-check",
            "option external-check",
        ],
        is_missing: |proxy| all_servers(proxy, |server| !is_monitored(server)),
        needs: "'check' on a server",
    },
    Prerequisite {
        keywords: &["tcp-check"],
        is_missing: |proxy| matches!(proxy.checks.kind, CheckKind::Connect | CheckKind::Http(_)),
        needs: "'option tcp-check' as the last kind of check",
    },
    Prerequisite {
        keywords: &["http-check"],
        is_missing: |proxy| !matches!(proxy.checks.kind, CheckKind::Http(_)),
        needs: "'option httpchk' as the last kind of check",
    },
    Prerequisite {
        keywords: &["external-check command"],
        is_missing: |proxy| !matches!(proxy.checks.kind, CheckKind::External),
        needs: "'option external-check'",
    },
    Prerequisite {
        keywords: &["cookie"],
        is_missing: |proxy| {
            !has_dynamic_cookie(proxy) && all_servers(proxy, |server| server.cookie.is_none())
        },
        needs: "a 'cookie' value on each server, or both 'dynamic' and 'dynamic-cookie-key'",
    },
    Prerequisite {
        keywords: &["hash-type"],
        is_missing: |proxy| {
            proxy.balance.as_ref().is_none_or(|balance| {
                matches!(balance.algorithm, "roundrobin" | "static-rr" | "leastconn" | "first")
            })
        },
        needs: "a 'balance' algorithm that hashes",
    },
    Prerequisite {
        keywords: &["hash-balance-factor"],
        is_missing: |proxy| {
            proxy.effective_balance().algorithm != "random"
                && proxy.hash_type.as_ref().is_none_or(|kind| !kind.consistent)
        },
        needs: "'hash-type consistent'",
    },
    Prerequisite {
        keywords: &["retry-on", "option redispatch"],
        is_missing: |proxy| proxy.retries == Some(0) && !proxy.retry_on.contains(&"none"),
        needs: "'retries' above 0",
    },
    Prerequisite {
        keywords: &["compression", "http-send-name-header", "use-fcgi-app"],
        is_missing: |proxy| proxy.kind.is_backend() && proxy.mode == Mode::Tcp,
        needs: "'mode http'",
    },
    Prerequisite {
        keywords: &["dynamic-cookie-key"],
        is_missing: |proxy| !has_dynamic_cookie(proxy),
        needs: "'dynamic' on the 'cookie' line",
    },
    Prerequisite {
        keywords: &["balance first"],
        is_missing: |proxy| {
            proxy.servers.len() > 1
                && all_servers(proxy, |server| server.maxconn.is_none() && !is_monitored(server))
        },
        needs: "'maxconn' on the servers",
    },
    Prerequisite {
        keywords: &["unique-id-header"],
        is_missing: |proxy| proxy.unique_id_format.is_none(),
        needs: "'unique-id-format'",
    },
    Prerequisite {
        keywords: &["monitor fail"],
        is_missing: |proxy| proxy.monitor_uri.is_none(),
        needs: "'monitor-uri'",
    },
    Prerequisite {
        keywords: &["tcp-request inspect-delay"],
        is_missing: |proxy| {
            proxy.tcp_request_content.is_empty() && !proxy.settings().any(|(key, _)| key.concerns_filters())
        },
        needs: "a 'tcp-request content' rule in the same section",
    },
];

const SERVER_PREREQUISITES: &[Prerequisite<ServerLine>] = &[
    Prerequisite {
        keywords: &[
            "inter",
            "fastinter",
            "downinter",
            "rise",
            "fall",
            "port",
            "check-ssl",
            "check-sni",
            "check-send-proxy",
            "observe",
        ],
        is_missing: |server| !is_monitored(server),
        needs: "'check'",
    },
    Prerequisite {
        keywords: &["agent-port", "agent-inter", "agent-send"],
        is_missing: |server| !server.check.agent.enabled,
        needs: "'agent-check'",
    },
    Prerequisite {
        keywords: &["on-error", "error-limit"],
        is_missing: |server| server.check.observe.is_none(),
        needs: "'observe'",
    },
    Prerequisite {
        keywords: &["maxqueue"],
        is_missing: |server| server.maxconn.is_none() && server.minconn.is_none(),
        needs: "'maxconn'",
    },
    Prerequisite {
        keywords: &["resolve-prefer", "resolve-net", "resolve-opts"],
        is_missing: |server| server.resolve.resolvers.is_none(),
        needs: "'resolvers'",
    },
    Prerequisite {
        keywords: &["verifyhost", "ca-file"],
        is_missing: |server| server.get(setting::VERIFY) == Some("none"),
        needs: "'verify required'",
    },
    Prerequisite { keywords: &["sni"], is_missing: |server| !may_use_tls(server), needs: "'ssl'" },
];

/// The options that also serve an encrypted health check.
const TLS_CLIENT_PREREQUISITES: &[Prerequisite<ServerLine>] = &[Prerequisite {
    keywords: &["verify", "ca-file", "crt", "alpn", "check-sni"],
    is_missing: |server| {
        !may_use_tls(server) && !server.has(setting::CHECK_SSL) && !server.has(setting::HEALTHCHECK)
    },
    needs: "'ssl' or 'check-ssl'",
}];

const BIND_PREREQUISITES: &[Prerequisite<Bind>] = &[
    Prerequisite {
        keywords: &["crt", "crt-list", "alpn", "verify", "strict-sni"],
        is_missing: |bind| !bind.options.ssl,
        needs: "'ssl'",
    },
    Prerequisite {
        keywords: &["ca-file", "crl-file"],
        is_missing: |bind| !bind.options.has(setting::VERIFY) && !bind.options.has(setting::CRT_LIST),
        needs: "'verify required' or 'verify optional'",
    },
];

/// Returns whether `proxy` has a fixed, non-empty set of servers, all of which pass `test`.
pub(super) fn all_servers(proxy: &Proxy, test: impl Fn(&ServerLine) -> bool) -> bool {
    proxy.discover.is_empty() && !proxy.servers.is_empty() && proxy.servers.iter().all(|server| test(server))
}

/// Returns whether a health check, an agent or a tracked server can mark `server` as down.
pub(super) fn is_monitored(server: &ServerLine) -> bool {
    server.check.enabled || server.check.agent.enabled || server.check.track.is_some()
}

fn may_use_tls(server: &ServerLine) -> bool {
    server.ssl || server.may_use_ssl || matches!(server.address, Address::Other(..))
}

fn has_dynamic_cookie(proxy: &Proxy) -> bool {
    proxy.cookie.as_ref().is_some_and(|cookie| cookie.dynamic) && proxy.has(setting::DYNAMIC_COOKIE_KEY)
}

/// Returns whether the health check has a `connect` step, which can enable TLS regardless of the `server` line.
pub(super) fn has_check_connect(proxy: &Proxy) -> bool {
    proxy
        .checks
        .http
        .iter()
        .chain(&proxy.checks.tcp)
        .any(|step| matches!(step.action, CheckAction::Connect(_)))
}

/// Describes the first option among a line's `words` that lacks its prerequisite. Inherited options are not examined.
fn ineffective_option<T>(table: &[Prerequisite<T>], owner: &T, words: &[String]) -> Option<String> {
    for row in table.iter().filter(|row| (row.is_missing)(owner)) {
        // Skip the keyword and the server's name or the listener's address.
        if let Some(word) = words.iter().skip(2).find(|word| row.keywords.contains(&word.as_str())) {
            return Some(format!("'{word}' needs {}.", row.needs));
        }
    }
    None
}

impl Inspector<'_> {
    /// Runs the checks of this file and of `http_check` on every proxy.
    pub(super) fn check_settings(&self) {
        for &proxy in &self.proxies {
            for row in PROXY_PREREQUISITES.iter().filter(|row| (row.is_missing)(proxy)) {
                for keyword in row.keywords {
                    if let Some(line) = self.layout.line(proxy, keyword) {
                        self.report(
                            checks::NO_EFFECT,
                            &line.place,
                            format!("'{keyword}' needs {}.", row.needs),
                        );
                    }
                }
            }
            for bind in &proxy.binds {
                if let Some(reason) =
                    ineffective_option(BIND_PREREQUISITES, bind, self.layout.words(&bind.place))
                {
                    self.report(checks::NO_EFFECT, &bind.place, reason);
                }
            }
            for server in &proxy.servers {
                self.check_server(proxy, server);
            }

            self.check_backups(proxy);
            self.check_wait_timeout(proxy);
            self.check_cookie_values(proxy);
            self.check_http_check(proxy);
        }
    }

    /// Reports the options of a `server` line that lack their prerequisite.
    fn check_server(&self, proxy: &Proxy, server: &ServerLine) {
        let words = self.layout.words(&server.place);
        let mut reason = ineffective_option(SERVER_PREREQUISITES, server, words);
        if reason.is_none() && !has_check_connect(proxy) {
            reason = ineffective_option(TLS_CLIENT_PREREQUISITES, server, words);
        }
        if let Some(reason) = reason {
            self.report(checks::NO_EFFECT, &server.place, reason);
        }

        // `init-addr none` and `server-template` suggest that the author expects addresses to arrive at runtime.
        if let Address::Inet { host: Host::Name(name), .. } = &server.address
            && server.resolve.resolvers.is_none()
            && !server.disabled
        {
            let is_deferred = server.init_addr.as_ref().is_some_and(|methods| methods.contains("none"));
            if is_deferred || server.template.is_some() && name != "localhost" {
                self.report(
                    checks::NO_EFFECT,
                    &server.place,
                    "Without 'resolvers', this line does not follow the name's DNS records.",
                );
            }
        }
    }

    /// Reports backup servers that can never receive traffic.
    fn check_backups(&self, proxy: &Proxy) {
        let Some(backup) = proxy.servers.iter().find(|server| server.backup) else { return };
        let never_fails = |server: &ServerLine| {
            !server.backup
                && !server.disabled
                && server.weight > 0
                && !is_monitored(server)
                && server.resolve.resolvers.is_none()
        };
        let has_other_selection = !proxy.use_server.is_empty()
            || proxy.has(setting::OUTLIER_EJECTION)
            || proxy.has(setting::SPILL_THRESHOLD)
            || proxy.has(setting::SPILL_WHEN_FULL);

        if !has_other_selection && let Some(active) = proxy.servers.iter().find(|server| never_fails(server))
        {
            let reason = format!("The backup never takes over, because '{}' has no 'check'.", active.name);
            self.report(checks::NO_EFFECT, &backup.place, reason);
        } else if !proxy.options.allbackups && backup.template.is_some_and(|(first, last)| first < last) {
            // Separate lines can state an order of preference, but the servers of a template are a pool.
            self.report(
                checks::NO_EFFECT,
                &backup.place,
                "Only one of these backups gets traffic without 'option allbackups'.",
            );
        }
    }

    /// Reports a backend that has `option wait-for-server` but no `timeout queue`.
    fn check_wait_timeout(&self, proxy: &Proxy) {
        if !proxy.kind.is_backend()
            || !proxy.options.has(setting::OPTION_WAIT_FOR_SERVER)
            || proxy.timeouts.queue.is_some()
            || self.may_override_queue_timeout(proxy)
        {
            return;
        }

        let has_servers = !proxy.servers.is_empty() || !proxy.discover.is_empty();
        let place = match self.layout.line(proxy, "option wait-for-server") {
            Some(line) => &line.place,
            None if has_servers => &proxy.place,
            // A section such as a statistics page has only inherited the option.
            None => return,
        };
        let reason = if proxy.timeouts.connect.is_some() {
            "Without 'timeout queue', 'option wait-for-server' waits only for 'timeout connect'."
        } else {
            "Without 'timeout queue' and 'timeout connect', 'option wait-for-server' waits forever."
        };
        self.report(checks::MISSING_TIMEOUT, place, reason);
    }

    /// Returns whether a `set-timeout queue` rule can apply to the requests of `backend`.
    fn may_override_queue_timeout(&self, backend: &Proxy) -> bool {
        self.lines.iter().any(|line| {
            line.subject == "set-timeout"
                && self.layout.words(line.place).get(2).is_some_and(|name| name == "queue")
                && self.layout.share_traffic(line.proxy, backend)
        })
    }

    /// Reports `cookie` values that cannot select their server.
    fn check_cookie_values(&self, proxy: &Proxy) {
        if proxy.mode != Mode::Http {
            return;
        }
        let mut owners = HashMap::new();
        for server in proxy.servers.iter().filter(|server| !server.backup && !server.disabled) {
            let Some(value) = &server.cookie else { continue };
            if proxy.cookie.is_none() {
                self.report(
                    checks::NO_EFFECT,
                    &server.place,
                    "A server's 'cookie' needs a 'cookie' line in the backend.",
                );
                return;
            }
            // All servers of a `server-template` share the line's value.
            let is_pool = server.template.is_some_and(|(first, last)| first < last);
            let owner = if is_pool { None } else { owners.insert(value, &server.address) };
            if is_pool || owner.is_some_and(|other| *other != server.address) {
                self.report(
                    checks::NO_EFFECT,
                    &server.place,
                    "Several servers have this cookie value, which selects only the first.",
                );
            }
        }
    }
}
