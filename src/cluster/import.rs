//! `lb cluster import FILE`: converts a `keepalived.conf` to a `cluster` section, with trailing
//! comments for the directives that have no equivalent.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::Path;

/// A keepalived directive and its nested block.
#[derive(Debug, Default, PartialEq)]
struct Entry {
    words: Vec<String>,
    block: Vec<Entry>,
}

impl Entry {
    fn name(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    fn value(&self) -> &str {
        self.words.get(1).map_or("", String::as_str)
    }

    /// Returns the nested directives called `name`.
    fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.block.iter().filter(move |entry| entry.name() == name)
    }
}

/// Reads a keepalived configuration file and returns the equivalent `cluster` section.
pub(super) fn command(file: &str) -> Result<String, String> {
    let bytes = std::fs::read(Path::new(file)).map_err(|error| format!("{file}: {error}."))?;
    section(&String::from_utf8_lossy(&bytes)).map_err(|why| format!("{file}: {why}."))
}

/// Converts the VRRP instances in `text` to a `cluster` section.
fn section(text: &str) -> Result<String, String> {
    let file = parse(text)?;
    let instances: Vec<&Entry> = file.iter().filter(|entry| entry.name() == "vrrp_instance").collect();
    let Some(first) = instances.first() else { return Err("no 'vrrp_instance' found".to_owned()) };
    let mut out = String::from("cluster edge\n");
    let mut notes = Vec::new();
    let known = nodes(first, &mut out, &mut notes);
    let groups = groups(&file, &instances);
    if groups.len() > 1 {
        out.push_str("    spread on\n");
    } else if is_master(first) {
        out.push_str("    prefer lb1\n");
        notes.push(
            "'state MASTER', 'priority': lb1 is this file's node; add other nodes to 'prefer' in order of \
             priority"
                .to_owned(),
        );
    }
    for group in &groups {
        let preferred = match (known, is_master(group[0]), preempts(group[0])) {
            _ if groups.len() == 1 => None,
            (_, true, _) => Some("lb1"),
            // With two nodes, a preempting backup implies that the peer is the master.
            (2, false, true) => Some("lb2"),
            _ => None,
        };
        let mut head = GroupHead { spread: groups.len() > 1, first: None, preferred };
        group.iter().for_each(|instance| addresses(instance, &mut head, &mut out, &mut notes));
    }
    tracked(&file, &instances, &mut out, &mut notes);
    out.push_str("    data-dir /var/lib/lb\n    crt /etc/lb/node.pem ca-file /etc/lb/ca.pem\n");
    notes.push("certificates: generate them with `lb cluster keygen`".to_owned());
    instances.iter().for_each(|instance| note_unconverted(instance, &mut notes));
    let is_done =
        |entry: &&Entry| matches!(entry.name(), "vrrp_instance" | "vrrp_script" | "vrrp_sync_group");
    file.iter().filter(|entry| !is_done(entry)).for_each(|entry| notes.push(top_level_note(entry)));
    notes.dedup();
    for note in notes {
        let _ = writeln!(out, "    # {note}");
    }
    Ok(out)
}

/// Groups the instances by `vrrp_sync_group`. An instance without one forms its own group.
fn groups<'a>(file: &[Entry], instances: &[&'a Entry]) -> Vec<Vec<&'a Entry>> {
    let sync = |instance: &Entry| {
        let groups = file.iter().filter(|entry| entry.name() == "vrrp_sync_group");
        let mut members =
            groups.map(|group| group.all("group").flat_map(|list| &list.block).map(Entry::name));
        members.position(|mut names| names.any(|name| name == instance.value()))
    };
    let mut groups: Vec<Vec<&Entry>> = Vec::new();
    for instance in instances {
        let of = sync(instance);
        match groups.iter_mut().find(|group| of.is_some() && sync(group[0]) == of) {
            Some(group) => group.push(instance),
            None => groups.push(vec![instance]),
        }
    }
    groups
}

fn preempts(instance: &Entry) -> bool {
    instance.all("nopreempt").next().is_none()
}

fn is_master(instance: &Entry) -> bool {
    preempts(instance) && instance.all("state").any(|entry| entry.value() == "MASTER")
}

/// Tracks the first VIP of a group, which the group's other VIPs reference through `with`.
struct GroupHead {
    /// Whether there are several groups that move independently.
    spread: bool,
    first: Option<String>,
    preferred: Option<&'static str>,
}

/// Writes `node` lines derived from `unicast_src_ip` and `unicast_peer`. Returns the number of
/// nodes, excluding any witness.
fn nodes(instance: &Entry, out: &mut String, notes: &mut Vec<String>) -> usize {
    let own = instance.all("unicast_src_ip").map(Entry::value);
    let peers = instance.all("unicast_peer").flat_map(|entry| &entry.block).map(Entry::name);
    let known: Vec<IpAddr> = own.chain(peers).filter_map(|word| word.parse().ok()).collect();
    if known.is_empty() {
        out.push_str("    node lb1 ADDRESS-OF-LB1:7000\n    node lb2 ADDRESS-OF-LB2:7000\n");
        notes.push("lb does not use multicast: fill in the addresses on the 'node' lines".to_owned());
    }
    for (number, address) in (1..).zip(&known) {
        let _ = match address {
            IpAddr::V4(address) => writeln!(out, "    node lb{number} {address}:7000"),
            IpAddr::V6(address) => writeln!(out, "    node lb{number} [{address}]:7000"),
        };
    }
    if known.len().is_multiple_of(2) {
        out.push_str("    node w1 ADDRESS-OF-A-THIRD-MACHINE:7000 witness\n");
        notes.push(
            "two nodes cannot distinguish a crash from a partition: the witness provides quorum and carries \
             no traffic"
                .to_owned(),
        );
    }
    known.len().max(2)
}

fn addresses(instance: &Entry, head: &mut GroupHead, out: &mut String, notes: &mut Vec<String>) {
    let interface = instance.all("interface").map(Entry::value).next().unwrap_or("eth0");
    let lists = instance.all("virtual_ipaddress").chain(instance.all("virtual_ipaddress_excluded"));
    for line in lists.flat_map(|list| &list.block) {
        let address = line.name();
        let Some(ip) = address.split('/').next().filter(|ip| ip.parse::<IpAddr>().is_ok()) else {
            notes.push(format!("'{}': not an IP address", line.words.join(" ")));
            continue;
        };
        let after = |word: &str| {
            let at = line.words.iter().position(|known| known == word)?;
            line.words.get(at + 1).map(String::as_str)
        };
        let suffix = match (&head.first, head.preferred) {
            _ if !head.spread => String::new(),
            (Some(first), _) => format!(" with {first}"),
            (None, Some(name)) => format!(" prefer {name}"),
            (None, None) => String::new(),
        };
        head.first.get_or_insert_with(|| ip.to_owned());
        let interface = after("dev").unwrap_or(interface);
        let _ = writeln!(out, "    virtual-ip {address} interface {interface}{suffix}");
        if let Some(label) = after("label") {
            notes.push(format!("'label {label}': address labels are not supported"));
        }
    }
}

/// Writes the `track-interface` and `track-script` lines that decide whether a node may hold VIPs.
fn tracked(file: &[Entry], instances: &[&Entry], out: &mut String, notes: &mut Vec<String>) {
    let within = |name| instances.iter().flat_map(move |one| one.all(name)).flat_map(|list| &list.block);
    let mut written: Vec<String> = Vec::new();
    let mut write = |line: String| {
        if !written.contains(&line) {
            let _ = writeln!(out, "    {line}");
            written.push(line);
        }
    };
    within("track_interface").for_each(|line| write(format!("track-interface {}", line.name())));
    for name in within("track_script").map(Entry::name) {
        let scripts = file.iter().filter(|entry| entry.name() == "vrrp_script" && entry.value() == name);
        for script in scripts {
            let value = |word| script.all(word).next()?.words.get(1..).map(|words| words.join(" "));
            let command = value("script").unwrap_or_default();
            if command.contains("haproxy") {
                notes
                    .push(format!("'vrrp_script {name}': not needed, lb checks that it accepts connections"));
                continue;
            }
            let mut line = format!("track-script \"{}\"", command.replace('\\', "\\\\").replace('"', "\\\""));
            for (word, unit) in [("interval", "s"), ("timeout", "s"), ("rise", ""), ("fall", "")] {
                if let Some(number) =
                    value(word).filter(|text| text.parse::<u32>().is_ok_and(|number| number > 0))
                {
                    let _ = write!(line, " {word} {number}{unit}");
                }
            }
            write(line);
        }
    }
}

/// Adds a note for each directive of `instance` that is not converted.
fn note_unconverted(instance: &Entry, notes: &mut Vec<String>) {
    for entry in &instance.block {
        let why = match entry.name() {
            "authentication" => "nodes authenticate with certificates",
            "virtual_router_id" => "a cluster is identified by its nodes",
            "advert_int" => "'election-timeout' sets the failover time, about half a second by default",
            "preempt_delay" => "a preferred node takes the VIPs back after it has been healthy for 10 s",
            "track_process" => "check the process with a 'track-script'",
            "notify" | "notify_master" | "notify_backup" | "notify_fault" | "notify_stop" => {
                "use 'notify COMMAND'; its arguments are 'acquired' or 'released', the term and the VIPs"
            }
            "virtual_routes" | "virtual_rules" => "lb moves only VIPs: set routes in a 'notify' command",
            "garp_master_delay" | "garp_master_refresh" | "garp_master_repeat" => {
                "VIPs are announced continuously"
            }
            "interface"
            | "state"
            | "priority"
            | "nopreempt"
            | "track_interface"
            | "track_script"
            | "virtual_ipaddress"
            | "virtual_ipaddress_excluded"
            | "unicast_src_ip"
            | "unicast_peer" => continue,
            _ => "no equivalent in lb",
        };
        notes.push(format!("'{}': {why}", entry.words.join(" ")));
    }
}

/// Returns the note for a top-level directive that is not converted.
fn top_level_note(entry: &Entry) -> String {
    let why = match entry.name() {
        "vrrp_track_process" => "check the process with a 'track-script'",
        "virtual_server" | "virtual_server_group" => "convert it to a frontend and a backend",
        "include" => "import that file as well",
        _ => "no equivalent in lb",
    };
    format!("'{}': {why}", entry.words.join(" "))
}

/// Parses a keepalived configuration into nested directives. Comments start with `#` or `!`.
fn parse(text: &str) -> Result<Vec<Entry>, String> {
    let mut open: Vec<Vec<Entry>> = vec![Vec::new()];
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let mut words: Vec<String> = Vec::new();
        for word in split(line) {
            let Some(level) = open.last_mut() else { break };
            match word.as_str() {
                "{" => {
                    // The opening brace may be on its own line, in which case it belongs to the
                    // previous directive.
                    if !words.is_empty() {
                        level.push(Entry { words: std::mem::take(&mut words), block: Vec::new() });
                    } else if level.is_empty() {
                        return Err(format!("line {number}: '{{' without a preceding keyword"));
                    }
                    open.push(Vec::new());
                }
                "}" => {
                    if !words.is_empty() {
                        level.push(Entry { words: std::mem::take(&mut words), block: Vec::new() });
                    }
                    let block = open.pop().unwrap_or_default();
                    let owner = open.last_mut().and_then(|level| level.last_mut());
                    owner.ok_or_else(|| format!("line {number}: '}}' without '{{'"))?.block.extend(block);
                }
                _ => words.push(word),
            }
        }
        if let Some(level) = open.last_mut().filter(|_| !words.is_empty()) {
            level.push(Entry { words, block: Vec::new() });
        }
    }
    match (open.pop(), open.is_empty()) {
        (Some(file), true) => Ok(file),
        _ => Err("missing '}' at end of file".to_owned()),
    }
}

/// Splits a line into words, treating quoted text as one word.
fn split(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quoted) = (Vec::new(), String::new(), false);
    for c in line.chars() {
        match c {
            '"' => quoted = !quoted,
            _ if quoted => word.push(c),
            '#' | '!' => break,
            '{' | '}' => {
                words.extend([std::mem::take(&mut word), c.to_string()]);
            }
            c if c.is_whitespace() => words.push(std::mem::take(&mut word)),
            c => word.push(c),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const FILE: &str = "! a comment\nglobal_defs { router_id x }\nvrrp_script chk {\n  script \"killall -0 haproxy\"\n}\n\
        vrrp_script way {\n script \"/usr/bin/ping -c1 10.0.0.254\"\n interval 2\n weight -20\n fall 3 }\n\
        vrrp_instance VI_1 {\n  state MASTER\n  interface eth0 # here\n  virtual_router_id 51\n  priority 101\n  advert_int 1\n\
        unicast_src_ip 10.0.0.1\n unicast_peer {\n 10.0.0.2\n 10.0.0.3\n }\n  authentication {\n auth_type PASS\n auth_pass s }\n\
        virtual_ipaddress\n {\n 10.0.0.100/24 dev eth1 label eth1:0\n 10.0.0.101\n }\n track_script { chk\n way }\n track_interface {\n eth2\n }\n}\n";

    #[test]
    fn instances_become_a_section() {
        let text = section(FILE).unwrap();
        let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.starts_with('#')).collect();
        assert_eq!(
            lines,
            [
                "cluster edge",
                "node lb1 10.0.0.1:7000",
                "node lb2 10.0.0.2:7000",
                "node lb3 10.0.0.3:7000",
                "prefer lb1",
                "virtual-ip 10.0.0.100/24 interface eth1",
                "virtual-ip 10.0.0.101 interface eth0",
                "track-interface eth2",
                "track-script \"/usr/bin/ping -c1 10.0.0.254\" interval 2s fall 3",
                "data-dir /var/lib/lb",
                "crt /etc/lb/node.pem ca-file /etc/lb/ca.pem",
            ]
        );
        for left in ["'authentication'", "'vrrp_script chk'", "'virtual_router_id 51'", "'label eth1:0'"] {
            assert!(text.contains(left), "{left}\n{text}");
        }
        assert!(!text.contains("auth_pass"), "secrets are not copied to the output");
    }

    #[test]
    fn independent_instances_become_spread_vips() {
        let instance = |name: &str, state: &str, addresses: &str| {
            format!(
                "vrrp_instance {name} {{\n state {state}\n unicast_src_ip 10.0.0.1\n unicast_peer {{\n 10.0.0.2\n }}\n \
                 virtual_ipaddress {{\n{addresses}\n}}\n}}\n"
            )
        };
        let (one, two) =
            (instance("a", "MASTER", "10.0.0.100/24\n10.0.0.101"), instance("b", "BACKUP", "10.0.0.102"));
        let lines = |text: &str| -> Vec<String> {
            let wanted =
                |line: &&str| ["spread", "virtual-ip", "prefer"].iter().any(|word| line.starts_with(word));
            section(text).unwrap().lines().map(str::trim).filter(wanted).map(str::to_owned).collect()
        };
        assert_eq!(
            lines(&format!("{one}{two}")),
            [
                "spread on",
                "virtual-ip 10.0.0.100/24 interface eth0 prefer lb1",
                "virtual-ip 10.0.0.101 interface eth0 with 10.0.0.100",
                "virtual-ip 10.0.0.102 interface eth0 prefer lb2",
            ]
        );
        let together = "vrrp_sync_group g {\n group {\n a\n b\n }\n}\n";
        assert_eq!(
            lines(&format!("{one}{two}{together}")),
            [
                "prefer lb1",
                "virtual-ip 10.0.0.100/24 interface eth0",
                "virtual-ip 10.0.0.101 interface eth0",
                "virtual-ip 10.0.0.102 interface eth0",
            ]
        );
    }

    #[test]
    fn unknown_nodes_get_placeholders_and_a_witness() {
        let text = section("vrrp_instance a {\n virtual_ipaddress {\n 2001:db8::9/64\n}\n}\n").unwrap();
        assert!(text.contains("node lb2 ADDRESS-OF-LB2:7000\n") && text.contains(" witness\n"), "{text}");
        assert!(text.contains("virtual-ip 2001:db8::9/64 interface eth0\n"), "{text}");
    }

    #[test]
    fn broken_files_are_refused() {
        for wrong in ["", "{", "}", "vrrp_instance a {", "vrrp_instance a { } }", "global_defs { }"] {
            assert!(section(wrong).is_err(), "{wrong}");
        }
    }
}
