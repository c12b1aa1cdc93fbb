//! Finds the bridges that connect only containers and virtual machines of this host. Needs no privileges.

use super::netlink::{MessageBuffer, Socket};
use super::stranded::find;
use nix::sys::socket::SockProtocol;
use std::io;

const RTM_GETLINK: u16 = 18;
/// `NLM_F_REQUEST | NLM_F_DUMP`.
const DUMP: u16 = 0x301;
/// Size of `ifinfomsg`.
const LINK_HEADER_SIZE: usize = 16;
const IFLA_IFNAME: u16 = 3;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
/// The kinds of bridge port that end on this host.
const INTERNAL_KINDS: [&str; 4] = ["veth", "netkit", "tun", "dummy"];

struct Link {
    index: u32,
    name: String,
    /// Empty for a physical interface.
    kind: String,
    master: Option<u32>,
}

impl Link {
    fn parse(body: &[u8]) -> Option<Self> {
        let number = |bytes: &[u8]| bytes.first_chunk().copied().map(u32::from_ne_bytes);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned();
        let all = body.get(LINK_HEADER_SIZE..)?;
        let kind = find(all, IFLA_LINKINFO).and_then(|info| find(info, IFLA_INFO_KIND));
        Some(Self {
            index: number(body.get(4..)?)?,
            name: text(find(all, IFLA_IFNAME)?),
            kind: kind.map(text).unwrap_or_default(),
            master: find(all, IFLA_MASTER).and_then(number),
        })
    }
}

/// Returns the names of the bridges without an uplink, such as `docker0`.
///
/// # Errors
/// Fails if the interfaces cannot be listed.
pub fn internal_bridges() -> io::Result<Vec<String>> {
    let mut request = MessageBuffer::default();
    request.message(RTM_GETLINK, DUMP, |body| body.0.extend_from_slice(&[0; LINK_HEADER_SIZE]));
    let mut socket = Socket::open(SockProtocol::NetlinkRoute, 0)?;
    let links = socket.list(&request.0, |message| Link::parse(message.body))?;
    Ok(without_uplink(&links))
}

fn without_uplink(links: &[Link]) -> Vec<String> {
    let is_uplink = |port: &Link| !INTERNAL_KINDS.contains(&port.kind.as_str());
    let has_uplink =
        |bridge: &Link| links.iter().any(|port| port.master == Some(bridge.index) && is_uplink(port));
    let bridges = links.iter().filter(|link| link.kind == "bridge" && !has_uplink(link));
    bridges.map(|bridge| bridge.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridge_with_a_physical_or_tunnel_port_is_not_internal() {
        let link = |index, name: &str, kind: &str, master| Link {
            index,
            name: name.into(),
            kind: kind.into(),
            master,
        };
        let links = [
            link(1, "docker0", "bridge", None),
            link(2, "veth1", "veth", Some(1)),
            link(3, "br0", "bridge", None),
            link(4, "veth2", "veth", Some(3)),
            link(5, "eth0", "", Some(3)),
            link(6, "overlay", "bridge", None),
            link(7, "vxlan0", "vxlan", Some(6)),
        ];
        assert_eq!(without_uplink(&links), ["docker0"]);
    }
}
