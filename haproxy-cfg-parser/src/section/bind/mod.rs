//! `bind` lines, and the addresses of stats sockets (manual 5.1).

mod process;
mod quic;
pub(crate) mod set;

use crate::context::{Args, Cx};
use crate::model::{Address, Bind, BindOptions, Class, Host};
use crate::section::draft::Draft;
use crate::section::keywords::bind as table;
use crate::suggest::Words;
use crate::value;
use std::collections::HashMap;
use std::sync::LazyLock;

/// Parses `bind ADDRESS[,ADDRESS...] OPTIONS`.
pub(crate) fn line(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let text = args.get(1);
    if text.is_empty() {
        cx.invalid_bind_proxies.insert(draft.proxy.name.clone());
        cx.error(
            args,
            0,
            "'bind' expects {<path>|[addr1]:port1[-end1]}{,[addr]:port[-end]}... as arguments.",
        );
        return;
    }
    let Some(addresses) = addresses(cx, args, "'bind'", text) else {
        cx.invalid_bind_proxies.insert(draft.proxy.name.clone());
        return;
    };
    cx.invalid_bind_proxies.remove(&draft.proxy.name);

    let mut options = BindOptions::default();
    let label = format!("'bind {text}' in section '{}'", draft.kind());
    self::options(cx, args, 2, &label, &mut options);
    if !check_reverse_http(cx, args, &label, &addresses, &options) {
        return;
    }

    if let Some(id) = options.id {
        let (other, place) = draft.bind_ids.entry(id).or_insert_with(|| (text.to_owned(), cx.place.clone()));
        if *place != cx.place {
            let message = format!("{label} : 'id' : custom id {id} already used at {place} ('bind {other}')");
            cx.error(args, 1, message);
        }
    }

    let mut line = Bind { addresses, options, place: cx.place.clone() };
    if quic::resolve(cx, args, &mut line) {
        draft.proxy.binds.push(line);
    } else {
        cx.invalid_bind_proxies.insert(draft.proxy.name.clone());
    }
}

/// Validates the reverse HTTP (`rhttp@`) settings of a `bind` line, if any. Returns false after
/// reporting an error.
fn check_reverse_http(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    label: &str,
    addresses: &[(Address, String)],
    options: &BindOptions,
) -> bool {
    let reversed =
        addresses.iter().find(|(address, _)| matches!(address, Address::Other(kind, _) if kind == "rhttp"));
    let Some((_, text)) = reversed else {
        if options.nbconn.is_some() {
            cx.error(args, 1, format!("{label} : 'nbconn' : only valid for reverse HTTP listeners."));
            return false;
        }
        return true;
    };
    if !cx.experimental() {
        cx.error(args, 1, format!("'bind' : Address '{text}' is experimental, must be allowed via a global 'expose-experimental-directives'"));
        return false;
    }

    let refused = [
        ("ssl", options.ssl),
        ("maxconn", options.maxconn.is_some()),
        ("accept-proxy", options.accept_proxy),
    ];
    if let Some((name, _)) = refused.into_iter().find(|(_, is_set)| *is_set) {
        cx.error(args, 1, format!("{label} : '{name}' option is not accepted for reverse HTTP"));
        return false;
    }
    true
}

/// Parses a comma-separated list of listen addresses. Each must have a port, or be a socket path or
/// file descriptor.
pub(crate) fn addresses(
    cx: &mut Cx<'_>,
    args: &Args<'_>,
    label: &str,
    text: &str,
) -> Option<Vec<(Address, String)>> {
    let index = (0..args.len()).find(|index| args.get(*index) == text).unwrap_or(1);
    let mut list = Vec::new();
    // HAProxy ignores a trailing comma.
    let parts = text.strip_suffix(',').filter(|parts| !parts.is_empty()).unwrap_or(text);
    for part in parts.split(',') {
        match listen_address(cx, part) {
            Ok(address) => list.push((address, part.to_owned())),
            Err(error) => {
                cx.error(args, index, format!("{label} : {error}"));
                return None;
            }
        }
    }
    Some(list)
}

fn listen_address(cx: &Cx<'_>, text: &str) -> Result<Address, String> {
    if value::is_datagram(text) {
        return Err(format!("dgram-type address not acceptable in '{text}'"));
    }
    match value::address(text, &cx.env).map_err(|error| error.to_string())? {
        Address::Inet { ports: (0, 0), offset: None, .. } if text.ends_with(":0") => {
            Err("invalid port '0'".to_owned())
        }
        Address::Inet { ports: (0, 0), offset: None, .. } => {
            Err(format!("missing port specification in '{text}'"))
        }
        Address::Inet { offset: Some(_), .. } => Err(format!("port offset not permitted here in '{text}'")),
        Address::Inet { host: Host::Name(host), .. } if !cx.resolves(&host) => {
            Err(format!("invalid address: '{host}' in '{text}'"))
        }
        address => Ok(cx.select_family(address, text)),
    }
}

/// Parses `bind` options from word `at` to the end of the line.
pub(crate) fn options(cx: &mut Cx<'_>, args: &Args<'_>, at: usize, label: &str, options: &mut BindOptions) {
    static INDEX: LazyLock<HashMap<&str, &table::BindOption>> =
        LazyLock::new(|| table::OPTIONS.iter().map(|row| (row.name, row)).collect());
    // HAProxy words the errors of `stats socket` differently from those of `bind`.
    let is_bind = !label.starts_with("'stats");
    let mut index = at;
    while args.has(index) {
        let word = args.get(index);
        let Some(row) = INDEX.get(word) else {
            static NAMES: LazyLock<Words> = LazyLock::new(|| Words::sorted(INDEX.keys().copied()));
            let best = NAMES.closest(word);
            let start = if is_bind { "; did" } else { ". Did" };
            let hint =
                best.map_or_else(|| ".".to_owned(), |best| format!("{start} you mean '{best}' maybe ?"));
            let colon = if is_bind { ":" } else { " :" };
            cx.error(args, index, format!("{label}{colon} unknown keyword '{word}'{hint}"));
            return;
        };

        cx.record_use(Class::Bind, row.name);
        let result = match row.name {
            "process" => process::process(cx, args, index, label, options),
            name => (row.parse)(cx, options, name, args.get(index + 1))
                .and_then(|()| value::check_socket_option(name, args.get(index + 1))),
        };
        if let Err(reason) = result {
            let text = if is_bind { format!("{label} : {reason}") } else { format!("{label} : '{reason}'") };
            cx.error(args, index, text);
            return;
        }
        index += 1 + row.args;
    }
}
