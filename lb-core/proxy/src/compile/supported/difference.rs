//! Cases in which lb accepts a configuration but behaves differently from HAProxy 3.5, or from the earlier version
//! that the text names.

use crate::base::access::{Analysis, is_literal};
use crate::compile::frontend::has_name_policy;
use crate::compile::header_names::header_names;
use haproxy_cfg_parser::model::{
    ActionArg, Address, Class, Config, InitState, KeyType, Level, Mode, Place, Proxy, Rule, StickTable, Word,
};
use haproxy_cfg_parser::setting;

/// A behaviour in which lb differs from HAProxy.
pub(super) struct Difference {
    /// The heading in the `lb -c` report.
    pub(super) subject: &'static str,
    /// Describes the difference, and how to configure lb to behave like HAProxy.
    pub(super) text: &'static str,
    /// Finds the affected configuration lines.
    pub(super) places: fn(&Config) -> Vec<Place>,
}

/// The known differences from HAProxy. The manual has a row for each.
pub(super) const DIFFERENCES: &[Difference] = &[
    Difference {
        subject: "Balancing",
        text: "without a 'balance' line, lb picks the less loaded of two random servers; for HAProxy 3.2's \
               default, set 'balance roundrobin'",
        places: |config| {
            backends(config, |proxy| {
                let many =
                    proxy.servers.len() > 1 || proxy.servers.iter().any(|server| server.template.is_some());
                proxy.balance.is_none() && many
            })
        },
    },
    Difference {
        subject: "Health checks",
        text: "a new server gets traffic before its first check only if no checked server is up; to \
               use it unchecked as HAProxy does, set 'init-state up'",
        places: |config| {
            backends(config, |proxy| {
                proxy
                    .servers
                    .iter()
                    .any(|server| server.check.enabled && server.check.initial == InitState::Unset)
            })
        },
    },
    Difference {
        subject: "Health checks",
        text: "a backup server that returns also ends the sessions of the later backups, so that only one has sessions",
        places: |config| {
            backends(config, |proxy| {
                let backups = proxy.servers.iter().filter(|server| server.backup);
                backups.count() > 1
                    && proxy.servers.iter().any(|server| server.check.shutdown_backup_sessions)
            })
        },
    },
    Difference {
        subject: "Rules",
        text: "this rule also judges the normal form of a path, query or host, such as /admin for //Admin, and a \
               test of the path refuses '..' segments; to judge only the sent form, set 'option literal-rules'",
        places: |config| Analysis::new(config.proxies.iter()).into_guards(),
    },
    Difference {
        subject: "Rules",
        text: "a refusing test sees a whole form or JSON body, and one above tune.bufsize.large gets 413; to test \
               one buffer, set 'option literal-rules'",
        places: |config| {
            uses(config, |word| word.name.starts_with("req.body_param") || word.name == "json_query")
        },
    },
    Difference {
        subject: "Rules",
        text: "JSON queries read exponents and the last of repeated keys, and write large numbers in full; for \
               HAProxy's keys and notation, set 'option literal-rules'",
        places: |config| uses(config, |word| word.class == Class::Converter && word.name.ends_with("_query")),
    },
    Difference {
        subject: "Rules",
        text: "a standard method in lower case gets 400; to forward it, set 'option literal-rules'",
        places: |config| uses(config, |word| word.class == Class::Fetch && word.name == "method"),
    },
    Difference {
        subject: "Rules",
        text: "samples are inserted verbatim; HAProxy decodes their backslashes",
        places: |config| uses(config, |word| word.class == Class::Action && word.name.contains("replace-")),
    },
    Difference {
        subject: "Rules",
        text: "a path such as //a redirects to /.//a; HAProxy redirects to the host 'a'",
        places: |config| uses(config, |word| word.name.ends_with("redirect") || word.name == "redir"),
    },
    Difference {
        subject: "Rules",
        text: "a regular expression whose search takes a second fails the request; in HAProxy it does not match",
        places: |config| {
            uses(config, |word| match word.class {
                Class::Matcher => word.name == "reg",
                Class::Converter => word.name == "regsub" || word.name.starts_with("map_reg"),
                Class::Action => word.name.contains("replace-"),
                _ => false,
            })
        },
    },
    Difference {
        subject: "Rules",
        text: "a variable that exceeds this limit fails the request; HAProxy leaves it unset",
        places: |config| uses(config, |word| word.name.starts_with("tune.vars.")),
    },
    Difference {
        subject: "Rules",
        text: "a ClientHello or MQTT packet that exceeds tune.bufsize closes the connection; in HAProxy it matches \
               no rule",
        places: |config| {
            uses(config, |word| {
                ["req.ssl_", "req_ssl_", "mqtt_field"].iter().any(|start| word.name.starts_with(start))
            })
        },
    },
    Difference {
        subject: "Rules",
        text: "spaces, control characters, a sample's '#' and a path's decoded '?' are percent-encoded in the new \
               target, and a path cannot become a host; HAProxy sends them as they are",
        places: |config| {
            let is_part = |part: &str| matches!(part, "path" | "pathq" | "query" | "uri");
            uses(config, |word| {
                word.class == Class::Action
                    && word.name.rsplit_once('-').is_some_and(|(_, part)| is_part(part))
            })
        },
    },
    Difference {
        subject: "Rules",
        text: "a client's other spellings of the headers that this section uses, such as X_User for X-User, are \
               dropped; to forward them, set 'option http-restrict-req-hdr-names preserve'",
        places: |config| {
            let guards_names = |proxy: &&Proxy| {
                proxy.mode == Mode::Http
                    && !has_name_policy(proxy, config)
                    && !is_literal(proxy)
                    && header_names(proxy).is_some_and(|names| names.lengths() != 0)
            };
            config.proxies.iter().filter(guards_names).map(|proxy| proxy.place.clone()).collect()
        },
    },
    Difference {
        subject: "Lua",
        text: "an error in a request's action, a fetch or a converter fails the request; to continue as in HAProxy, \
               use 'pcall' or 'option literal-rules'",
        places: |config| {
            uses(config, |word| {
                word.name == "lua" || word.name.contains("request") && word.name.ends_with(" lua")
            })
        },
    },
    Difference {
        subject: "Stick tables",
        text: "'type ip' also stores IPv6 clients, which HAProxy exempts from the table's limits; to exempt them, \
               add 'if { src 0.0.0.0/0 }' to the rule",
        places: |config| tables(config, |table| table.key == KeyType::Ip),
    },
    Difference {
        subject: "Stick tables",
        text: "while this table is full, a rule that reads a new client's counters fails the request; to admit such \
               clients as HAProxy does, test 'sc_tracked' first",
        places: |config| tables(config, |table| table.nopurge),
    },
    Difference {
        subject: "TLS",
        text: "every CRL of a CA applies, and so does the strictest 'verify' of a name's crt-list lines; HAProxy \
               consults one CRL, and the line that the client's key types select",
        places: |config| uses(config, |word| matches!(word.name, "crl-file" | "crt-list")),
    },
    Difference {
        subject: "DNS",
        text: "after a truncated response, lb repeats the query over TCP, and so may find more servers",
        places: |config| {
            backends(config, |proxy| proxy.servers.iter().any(|server| server.resolve.resolvers.is_some()))
        },
    },
    Difference {
        subject: "HTTP",
        text: "a response that breaks off resets its HTTP/2 or HTTP/3 stream with INTERNAL_ERROR, which gRPC clients \
               retry; HAProxy sends CANCEL",
        places: |config| {
            let frontends = config.proxies.iter().filter(|proxy| !proxy.disabled && proxy.mode == Mode::Http);
            let binds = frontends.flat_map(|proxy| &proxy.binds);
            let multiplexed = binds.filter(|bind| bind.options.ssl || bind.options.has(setting::PROTO));
            multiplexed.map(|bind| bind.place.clone()).collect()
        },
    },
    Difference {
        subject: "HTTP",
        text: "'Host' still comes from an absolute target; HAProxy keeps another one",
        places: |config| {
            uses(config, |word| word.name.starts_with("option accept-") && word.name.ends_with("request"))
        },
    },
    Difference {
        subject: "TLS",
        text: "a server's common name counts only if its certificate has no alternative names",
        places: |config| {
            uses(config, |word| word.class == Class::Server && matches!(word.name, "sni" | "verifyhost"))
        },
    },
    Difference {
        subject: "TLS",
        text: "a session whose certificate error was ignored is not resumed",
        places: |config| uses(config, |word| word.name.ends_with("-ignore-err")),
    },
    Difference {
        subject: "Logging",
        text: "a relayed message's line breaks become spaces",
        places: |config| uses(config, |word| word.name == "log-forward"),
    },
    Difference {
        subject: "Logging",
        text: "only datagrams are cut at 1,024 bytes; to cut every line as HAProxy does, add 'len 1024'",
        places: |config| {
            let of_proxies = config.proxies.iter().flat_map(|proxy| &proxy.logs);
            let of_forwards = config.log_forwards.iter().flat_map(|forward| &forward.logs);
            let logs = config.global.logs.iter().chain(of_proxies).chain(of_forwards);

            let mut places = Vec::new();
            for log in logs.filter(|log| log.max_len.is_none()) {
                let may_be_stream = matches!(
                    log.address,
                    Some(Address::Standard(_) | Address::Fd(_) | Address::Ring(_) | Address::Other(..))
                );
                // Proxies inherit the lines of their `defaults` section.
                if may_be_stream && !places.contains(&log.place) {
                    places.push(log.place.clone());
                }
            }
            places
        },
    },
    Difference {
        subject: "FastCGI",
        text: "REMOTE_USER is set only after 'http_auth' has verified the password; to send any claimed name as \
               HAProxy does, add 'set-param REMOTE_USER %[http_auth_user]'",
        places: |config| uses(config, |word| word.name == "use-fcgi-app"),
    },
    Difference {
        subject: "Logging",
        text: "control characters in logged samples become #XX; HAProxy logs them as they are",
        places: |config| uses(config, |word| word.class == Class::Keyword && word.name == "log-format"),
    },
    Difference {
        subject: "Cache",
        text: "a response that sets a cookie is not stored; to store it without the cookie, delete 'Set-Cookie' \
               before 'cache-store'",
        places: |config| uses(config, |word| word.name.ends_with("cache-store")),
    },
    Difference {
        subject: "Cache",
        text: "the response to a request with a cookie or an API key is stored only with a lifetime or 'public' in \
               Cache-Control; to store static files without either, delete 'Cookie' from their requests",
        places: |config| uses(config, |word| word.name.ends_with("cache-store")),
    },
    Difference {
        subject: "Cache",
        text: "a hit also passes the redirects, switching rules and backend rules that a miss would pass, and each \
               backend has its own responses for HTTP and for HTTPS; HAProxy responds at once",
        places: |config| uses(config, |word| word.name.ends_with("cache-use")),
    },
    Difference {
        subject: "Cache",
        text: "authenticated requests share only responses with 'public' or 's-maxage' in Cache-Control; to share \
               others as HAProxy does, add 'public' before 'cache-store'",
        places: |config| {
            let is_credential = |name: &str| {
                ["http_auth", "jwt", "forward-auth", "ssl_c_"].iter().any(|prefix| name.starts_with(prefix))
            };
            let edits_header = |rule: &Rule| match rule.action.args.first() {
                Some(ActionArg::Str(name)) => name.eq_ignore_ascii_case(b"authorization"),
                _ => false,
            };
            let authenticates = config.uses.first(|word| is_credential(word.name)).is_some()
                || config.proxies.iter().flat_map(|proxy| &proxy.http_request).any(edits_header);
            let rules = config.proxies.iter().flat_map(|proxy| &proxy.http_response);
            rules
                .filter(|rule| authenticates && rule.action.name == "cache-store")
                .map(|rule| rule.place.clone())
                .collect()
        },
    },
    Difference {
        subject: "Cache",
        text: "X-API-Key, Api-Key and X-Auth-Token count like Authorization; to share responses, delete the header \
               before 'cache-use'",
        places: |config| uses(config, |word| word.name.ends_with("cache-use")),
    },
    Difference {
        subject: "Runtime API",
        text: "commands that change maps and ACLs require 'level admin'; HAProxy 3.2 accepts them at any level, with a \
               warning",
        places: |config| {
            let sockets = config.global.stats_sockets.iter().map(|socket| &socket.bind);
            let low = sockets.filter(|bind| bind.options.level.unwrap_or_default() < Level::Admin);
            low.map(|bind| bind.place.clone()).collect()
        },
    },
];

/// Returns the locations of the enabled proxies that have servers and satisfy `concerned`.
fn backends(config: &Config, concerned: impl Fn(&Proxy) -> bool) -> Vec<Place> {
    let proxies = config.proxies.iter().filter(|proxy| !proxy.disabled && !proxy.servers.is_empty());
    proxies.filter(|proxy| concerned(proxy)).map(|proxy| proxy.place.clone()).collect()
}

/// Returns the locations of the stick tables that satisfy `concerned`.
fn tables(config: &Config, concerned: impl Fn(&StickTable) -> bool) -> Vec<Place> {
    let of_proxies = config.proxies.iter().filter_map(|proxy| proxy.stick_table.as_deref());
    let of_peers = config.peers.iter().flat_map(|peers| &peers.stick_tables);
    of_proxies.chain(of_peers).filter(|table| concerned(table)).map(|table| table.place.clone()).collect()
}

/// Returns the locations of the keywords that satisfy `concerned`.
fn uses(config: &Config, concerned: impl Fn(&Word) -> bool) -> Vec<Place> {
    config.uses.of(concerned).map(|used| used.place).collect()
}
