//! `udp-lb` sections, with the syntax of HAProxy Enterprise's UDP module.
//!
//! A section becomes a `listen` proxy with [`Mode::UDP`]. It inherits nothing from `defaults`.

use super::draft::{self, Draft};
use super::keywords::udp::{CHECK_OPTIONS, KEYWORDS, SHARED_KEYWORDS};
use super::modifier::Modifier;
use super::{log_forward, proxy};
use crate::context::{Args, Cx};
use crate::model::{Address, Class, Mode, Proxy};
use crate::{setting, suggest};
use std::time::Duration;

/// Default `timeout client`: the idle time after which a session ends.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Default `maxconn`. Each session needs a file descriptor and a local port.
const DEFAULT_MAXCONN: u64 = 2000;

/// Largest payload of a UDP datagram over IPv4.
const MAX_PAYLOAD_SIZE: u32 = 65_507;

/// `bind` options that `dgram-bind` accepts in this section.
const BIND_OPTIONS: [&str; 10] = [
    "interface",
    "maxconn",
    "name",
    "namespace",
    "nice",
    "shards",
    "thread",
    "transparent",
    "v4v6",
    "v6only",
];

/// Starts the section whose header is `args`.
pub(super) fn open(cx: &mut Cx<'_>, args: &Args<'_>) -> Option<Draft> {
    cx.section = "udp-lb";
    cx.record_use(Class::Section, "udp-lb");
    let mut draft = draft::open_standalone(cx, args)?;
    draft.proxy.mode = Mode::UDP;
    Some(draft)
}

pub(super) fn line(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>, modifier: Modifier) {
    let word = args.get(0);
    let two_words = format!("{word} {}", args.get(1));
    let is_named = |name: &str| name == word || name == two_words;
    if CHECK_OPTIONS.contains(&two_words.as_str()) {
        // The last check option decides which protocol the checks use.
        draft.proxy.options.retain_settings(|key, _| key != setting::OPTION_UDP_CHECK);
    }

    if let Some(row) = KEYWORDS.iter().find(|row| is_named(row.name)) {
        if modifier != Modifier::Set {
            cx.error(args, 0, format!("negation/default is not supported for '{}'.", row.name));
            return;
        }
        cx.section = "udp-lb";
        cx.record_use(Class::Keyword, row.name);
        (row.parse)(cx, draft, args);
    } else if SHARED_KEYWORDS.iter().chain(CHECK_OPTIONS).any(|name| is_named(name)) {
        cx.section = "listen";
        proxy::line(cx, draft, args, modifier);
    } else {
        let names =
            KEYWORDS.iter().map(|row| row.name).chain(SHARED_KEYWORDS.iter().chain(CHECK_OPTIONS).copied());
        let is_known_prefix =
            names.clone().any(|name| name.split_once(' ').is_some_and(|(first, _)| first == word));
        if is_known_prefix {
            cx.error(args, 1, format!("'{}' is not supported in 'udp-lb' sections.", two_words.trim_end()));
        } else {
            super::other::unknown(cx, args, "udp-lb", suggest::closest(word, names));
        }
    }
}

/// Fills in the defaults of a finished section.
pub(super) fn complete(cx: &mut Cx<'_>, proxy: &mut Proxy) {
    let non_zero = |time: Option<Duration>| time.filter(|time| !time.is_zero());
    let timeouts = &mut proxy.timeouts;
    timeouts.client = non_zero(timeouts.client).or(Some(DEFAULT_TIMEOUT));
    timeouts.server = non_zero(timeouts.server).or(timeouts.client);
    timeouts.connect = non_zero(timeouts.connect).or(timeouts.server);
    if proxy.maxconn.is_none_or(|count| count == 0) {
        proxy.maxconn = Some(DEFAULT_MAXCONN);
        proxy.has_default_maxconn = true;
    }

    let has_target =
        proxy.logs.iter().any(|target| target.address.is_some() || !cx.config.global.logs.is_empty());
    if has_target && proxy.log_format.is_none() {
        proxy.options.tcplog = true;
    }

    if proxy.binds.is_empty() && !cx.invalid_sections.contains(&proxy.place) {
        cx.alert(format!("parsing [{}] : udp-lb section '{}' has no 'dgram-bind'.", proxy.place, proxy.name));
        cx.invalid_sections.insert(proxy.place.clone());
    }
}

/// Parses `dgram-bind ADDRESS OPTIONS`.
pub(crate) fn dgram_bind(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(args, 0, "'dgram-bind' expects an address and a port.");
        return;
    }
    let Some(mut line) = log_forward::datagram_listener(cx, args, &BIND_OPTIONS) else { return };
    if line.addresses.iter().any(|(address, _)| !matches!(address, Address::Inet { .. })) {
        cx.error(args, 1, "'dgram-bind' expects an IPv4 or IPv6 address in 'udp-lb' sections.");
        return;
    }
    line.options.others.push((setting::DGRAM.name, vec!["udp".into()]));
    draft.proxy.binds.push(line);
}

/// Parses `accepted-payload-size`, `proxy-requests` and `proxy-responses`.
pub(crate) fn number(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let (name, range) = match args.get(0) {
        "accepted-payload-size" => ("accepted-payload-size", 1..=MAX_PAYLOAD_SIZE),
        "proxy-requests" => ("proxy-requests", 0..=u32::MAX),
        _ => ("proxy-responses", 0..=u32::MAX),
    };
    if !args.get(1).parse().is_ok_and(|number| range.contains(&number)) {
        cx.error(args, 1, format!("'{name}' expects a number from {} to {}.", range.start(), range.end()));
    } else if !cx.reject_extra_args(args, 1) {
        draft.proxy.others.push((name, args.bytes(1), cx.place.clone()));
    }
}

/// Parses `option udp-check`, which runs the `tcp-check` rules over UDP.
pub(crate) fn udp_check(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    proxy::option::tcp_check(cx, draft, args);
    draft.proxy.options.others.push((setting::OPTION_UDP_CHECK.name, Vec::new()));
}
