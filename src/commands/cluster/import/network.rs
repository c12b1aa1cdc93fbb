//! Converts an instance's addresses, virtual MAC address and routes.

use super::command::literal;
use super::entry::Entry;
use super::notes::Notes;
use std::net::IpAddr;

/// A line of `virtual_ipaddress`.
#[derive(Clone)]
pub(super) struct Vip {
    pub(super) ip: IpAddr,
    prefix: Option<u8>,
    pub(super) interface: Option<String>,
    pub(super) label: Option<String>,
}

impl Vip {
    /// Parses `IP[/LEN] [dev NAME] [label LABEL]`, and reports any other option.
    pub(super) fn parse(instance: &Entry, line: &Entry, notes: &mut Notes) -> Option<Self> {
        let (ip, prefix) = match line.name().split_once('/') {
            Some((ip, bits)) => (ip, Some(bits)),
            None => (line.name(), None),
        };
        let is_usable = |ip: &IpAddr| !ip.is_loopback() && !ip.is_multicast() && !ip.is_unspecified();
        let Some(ip) = ip.parse::<IpAddr>().ok().filter(is_usable) else {
            notes.add_todo(format!("'{}': not an IP address that can be a VIP", line.text()));
            return None;
        };

        let bits = if ip.is_ipv4() { 32 } else { 128 };
        let length =
            prefix.and_then(|text| text.parse::<u8>().ok()).filter(|length| (1..=bits).contains(length));
        if prefix.is_some() && length.is_none() {
            notes.add_todo(format!("'{}': invalid prefix length; /{bits} is used", line.name()));
        }

        let mut interface = instance.setting("interface");
        let mut label = None;
        let mut unconverted = Vec::new();
        let mut words = line.words.iter().skip(1).map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "dev" => interface = words.next().map(|name| device(instance, name)).or(interface),
                "label" if ip.is_ipv4() => label = words.next().map(str::to_owned),
                _ if unconverted.is_empty() && word.split('/').any(|ip| ip.parse::<IpAddr>().is_ok()) => {
                    notes.add_todo(format!(
                        "'{word}': keepalived ignores a second address on a line, so it is omitted"
                    ));
                }
                _ => unconverted.push(word),
            }
        }

        if !unconverted.is_empty() {
            notes.remark(format!("'{}': not supported for {ip}", unconverted.join(" ")));
        }
        let interface = interface.filter(|name| !name.is_empty()).map(str::to_owned);
        Some(Self { ip, prefix: length, interface, label })
    }

    /// Returns the `virtual-ip` line, without `with` or `prefer`.
    pub(super) fn line(&self) -> String {
        let prefix = self.prefix.map(|length| format!("/{length}")).unwrap_or_default();
        let option = |keyword: &str, value: Option<&str>| {
            value.map(|value| format!(" {keyword} {}", literal(value))).unwrap_or_default()
        };
        let interface = option("interface", self.interface.as_deref());
        format!("virtual-ip {}{prefix}{interface}{}", self.ip, option("label", self.label.as_deref()))
    }
}

/// Converts `use_vmac`. The default is the virtual router's address (RFC 5798, section 7.3), so that the
/// neighbours' caches stay valid.
pub(super) fn virtual_mac(instances: &[&Entry], notes: &mut Notes) -> Option<String> {
    let mut chosen = None;
    for instance in instances {
        let Some(entry) = instance.all("use_vmac").next() else { continue };
        let id = instance.setting("virtual_router_id").and_then(|id| id.parse::<u8>().ok());
        let is_ipv6 = instance.items("virtual_ipaddress").next().is_some_and(|vip| vip.name().contains(':'));
        let family = if is_ipv6 { 2 } else { 1 };
        let mac = match entry.words.iter().find(|word| word.contains(':')) {
            Some(mac) if !mac.ends_with(':') => Some(mac.clone()),
            Some(prefix) => id.map(|id| format!("{prefix}{id:02x}")),
            None => id.map(|id| format!("00:00:5e:00:0{family}:{id:02x}")),
        };

        let Some(mac) = mac else {
            notes.add_todo(format!("'use_vmac' of '{}': it needs a 'virtual_router_id'", instance.value()));
            continue;
        };
        if chosen.is_none() {
            chosen = Some(mac);
        } else if chosen != Some(mac) {
            let problem = "VIPs that move together share one MAC address";
            notes.add_todo(format!("'use_vmac' of '{}': {problem}", instance.value()));
        }
    }
    chosen.map(|mac| format!("virtual-mac {}", literal(&mac)))
}

/// Returns the interface to use for `dev NAME`. lb has no separate device for a virtual MAC address.
fn device<'a>(instance: &'a Entry, name: &'a str) -> &'a str {
    let is_virtual = instance.setting("use_vmac").is_some_and(|own| name == own || name.starts_with("vrrp"));
    if is_virtual { instance.setting("interface").unwrap_or(name) } else { name }
}

/// Converts a line of `virtual_routes`. Returns `None` if it has an option that lb lacks.
pub(super) fn route(instance: &Entry, words: &[String]) -> Option<String> {
    let mut destination = None;
    let mut is_blackhole = false;
    let mut options = String::new();
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "to" | "unicast" | "no_track" => {}
            "blackhole" => is_blackhole = true,
            "via" | "gw" => {
                let gateway: IpAddr = words.next()?.parse().ok()?;
                options += &format!(" via {gateway}");
            }
            "src" => {
                let source: IpAddr = words.next()?.parse().ok()?;
                options += &format!(" src {source}");
            }
            "dev" | "oif" => {
                let interface = device(instance, words.next()?);
                options += &format!(" dev {}", literal(interface));
            }
            "metric" | "table" => {
                let number: u32 = words.next()?.parse().ok()?;
                options += &format!(" {word} {number}");
            }
            "scope" => {
                // These two scopes follow from the presence of a gateway.
                let scope = words.next()?;
                if !matches!(scope, "link" | "global") {
                    return None;
                }
            }
            _ if destination.is_some() => return None,
            "default" => destination = Some(word),
            "default6" => destination = Some("::/0"),
            _ if word.split('/').next()?.parse::<IpAddr>().is_ok() => destination = Some(word),
            _ => return None,
        }
    }

    // A route needs either a target or `blackhole`, but not both.
    let has_target = options.contains(" via ") || options.contains(" dev ");
    if has_target == is_blackhole {
        return None;
    }
    let kind = if is_blackhole { " blackhole" } else { "" };
    Some(format!("virtual-route {}{kind}{options}", destination?))
}
