//! Converts the health checker of a keepalived `real_server`.

use super::entry::Entry;
use std::fmt::Write as _;
use std::net::IpAddr;

/// The settings of a checker that are converted or reported elsewhere.
const KNOWN_SETTINGS: [&str; 14] = [
    "connect_ip",
    "connect_port",
    "connect_timeout",
    "delay_before_retry",
    "delay_loop",
    "enable_sni",
    "name",
    "nb_get_retry",
    "payload",
    "require_reply",
    "retry",
    "type",
    "url",
    "virtualhost",
];

/// A health check in lb's terms.
pub(super) struct Check {
    /// Lines for the section.
    pub(super) rules: Vec<String>,
    /// Options for the `server` line, each after a space.
    pub(super) options: String,
}

pub(super) fn is_checker(entry: &Entry) -> bool {
    entry.name().ends_with("_CHECK") || entry.name().ends_with("_GET")
}

/// Converts the first checker of `server`, which belongs to the virtual server `virtual_server`. `port` is the port to
/// check if neither the server nor the checker names one.
pub(super) fn convert(
    server: &Entry,
    virtual_server: &Entry,
    port: Option<u16>,
    is_udp: bool,
    notes: &mut Vec<String>,
) -> Option<Check> {
    let mut checkers = server.block.iter().filter(|entry| is_checker(entry));
    let checker = checkers.next()?;
    for other in checkers {
        notes.push(format!("'{}': only a server's first checker is converted", other.name()));
    }

    let rules = match checker.name() {
        "TCP_CHECK" => Some(Vec::new()),
        "HTTP_GET" => Some(http_rules(checker, server, virtual_server, notes)),
        "SSL_GET" if !is_udp => Some(http_rules(checker, server, virtual_server, notes)),
        "SMTP_CHECK" if !is_udp => Some(vec!["option smtpchk".to_owned()]),
        "UDP_CHECK" if is_udp => Some(udp_rules(checker, notes)),
        "DNS_CHECK" if is_udp => dns_rules(checker),
        _ => None,
    };
    let Some(mut rules) = rules else {
        notes.push(format!("'{}': not converted, so the server is not checked", checker.name()));
        return None;
    };
    let unknown = checker.block.iter().filter(|entry| !KNOWN_SETTINGS.contains(&entry.name()));
    notes.extend(unknown.map(|entry| format!("'{}': no equivalent in lb", entry.text())));

    // A checker inherits settings from its real server, and then from the virtual server.
    let inherited =
        |name: &str| [checker, server, virtual_server].into_iter().find_map(|entry| entry.setting(name));
    let millis = |name: &str, default: f64| {
        let seconds =
            inherited(name).and_then(|text| text.parse::<f64>().ok()).filter(|time| time.is_finite());
        (seconds.unwrap_or(default) * 1000.0).clamp(1.0, f64::from(i32::MAX)) as u32
    };

    // The defaults are keepalived's.
    let retry_delay = if checker.name().ends_with("_GET") { 3.0 } else { 1.0 };
    let retries =
        checker.setting("nb_get_retry").or(inherited("retry")).and_then(|text| text.parse::<u16>().ok());
    let retries = retries.unwrap_or(if checker.name() == "DNS_CHECK" { 3 } else { 1 });
    rules.push(format!("timeout check {}ms", millis("connect_timeout", 5.0)));
    let mut options = format!(
        " check inter {}ms fastinter {}ms rise 1 fall {}",
        millis("delay_loop", 60.0),
        millis("delay_before_retry", retry_delay),
        u32::from(retries) + 1
    );

    if let Some(ip) = checker.setting("connect_ip").and_then(|text| text.parse::<IpAddr>().ok()) {
        // The last colon of an address separates the port, so an IPv6 address needs a trailing one.
        // Writing to a string cannot fail.
        let _ = write!(options, " addr {ip}{}", if ip.is_ipv6() { ":" } else { "" });
    }
    if let Some(port) = checker.setting("connect_port").and_then(|text| text.parse().ok()).or(port) {
        let _ = write!(options, " port {port}");
    }
    if checker.name() == "SSL_GET" {
        options.push_str(" check-ssl verify none");
        if checker.has("enable_sni")
            && let Some(host) = inherited("virtualhost")
        {
            let _ = write!(options, " check-sni {}", quoted(host));
        }
    }
    Some(Check { rules, options })
}

/// Writes `text` as one literal word of a configuration file.
fn quoted(text: &str) -> String {
    let is_plain = !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/.-_:?=&".contains(&byte));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', "%27")) }
}

fn http_rules(
    checker: &Entry,
    server: &Entry,
    virtual_server: &Entry,
    notes: &mut Vec<String>,
) -> Vec<String> {
    let mut rules = vec!["option httpchk".to_owned()];
    let url = checker.all("url").next().unwrap_or(checker);
    let host =
        [url, checker, server, virtual_server].into_iter().find_map(|entry| entry.setting("virtualhost"));
    let host = host.map(|host| format!(" ver HTTP/1.1 hdr host {}", quoted(host))).unwrap_or_default();
    rules.push(format!("http-check send meth GET uri {}{host}", quoted(url.setting("path").unwrap_or("/"))));

    let statuses: Vec<&str> =
        url.all("status_code").flat_map(|entry| &entry.words[1..]).map(String::as_str).collect();
    let statuses = if statuses.is_empty() { "200-299".to_owned() } else { statuses.join(",") };
    rules.push(format!(
        "http-check expect status {}",
        statuses.split(',').map(quoted).collect::<Vec<_>>().join(",")
    ));
    if checker.all("url").count() > 1 || url.has("digest") || url.has("regex") {
        notes.push(format!("'{}': only the status of the first 'url' is checked", checker.name()));
    }
    rules
}

fn udp_rules(checker: &Entry, notes: &mut Vec<String>) -> Vec<String> {
    // The last digit of a word with an odd number of digits is a byte of its own.
    let pad_to_bytes = |word: &String| match word.split_at_checked(word.len() & !1) {
        Some((pairs, last)) if !last.is_empty() => format!("{pairs}0{last}"),
        _ => word.clone(),
    };
    let hex_setting = |name: &str| {
        let words = checker.all(name).next()?.words.get(1..)?;
        Some(words.iter().map(pad_to_bytes).collect::<String>().to_ascii_uppercase())
    };
    let is_hex = |text: &String| text.bytes().all(|byte| byte.is_ascii_hexdigit());

    let mut rules = vec!["option udp-check".to_owned()];
    let Some(payload) = hex_setting("payload").filter(|text| is_hex(text) && !text.is_empty()) else {
        if hex_setting("payload").or(hex_setting("require_reply")).is_some() {
            notes.push("'UDP_CHECK': without a hexadecimal 'payload', only the port is checked".to_owned());
        }
        return rules;
    };
    rules.push(format!("tcp-check send-binary {payload}"));
    // `XX` stands for any byte.
    match hex_setting("require_reply") {
        Some(reply) if is_hex(&reply.replace('X', "0")) => {
            rules.push(format!("tcp-check expect rbinary ^{}", reply.replace('X', ".")));
        }
        Some(_) => notes.push("'require_reply': not hexadecimal, so no response is expected".to_owned()),
        None => {}
    }
    rules
}

/// Builds a DNS query (RFC 1035, section 4.1) and expects a response with its ID and without an error.
fn dns_rules(checker: &Entry) -> Option<Vec<String>> {
    let kind: u16 = match checker.setting("type").unwrap_or("SOA").to_ascii_uppercase().as_str() {
        "A" => 1,
        "NS" => 2,
        "CNAME" => 5,
        "SOA" => 6,
        "MX" => 15,
        "TXT" => 16,
        "AAAA" => 28,
        _ => return None,
    };

    let mut name = String::new();
    for label in checker.setting("name").unwrap_or(".").split('.').filter(|label| !label.is_empty()) {
        let length = u8::try_from(label.len()).ok().filter(|length| *length < 64)?;
        let _ = write!(name, "{length:02X}");
        for byte in label.bytes() {
            let _ = write!(name, "{byte:02X}");
        }
    }

    // The query's header has the ID 0x6C62 ("lb"), requests recursion and announces one question. The pattern matches
    // that ID, followed by flags with the response bit set and a response code of 0.
    Some(vec![
        "option udp-check".to_owned(),
        format!("tcp-check send-binary 6C6201000001000000000000{name}00{kind:04X}0001"),
        "tcp-check expect rbinary ^6C62[89A-F]..0".to_owned(),
    ])
}
