//! A BPF socket filter that silently drops SYN packets on a node that is giving up a VIP. The client
//! retransmits after a second and then reaches the new VIP holder.

use super::filter_agent;
use crate::process::{self, Severity};
use socket2::{SockFilter, Socket};
use std::io;
use std::net::IpAddr;
use std::sync::Once;

/// Classic BPF opcodes.
const LOAD_BYTE: u16 = 0x30;
const LOAD_WORD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP: u16 = 0x05;
const JUMP_IF_EQUAL: u16 = 0x15;
const JUMP_IF_SET: u16 = 0x45;
const RETURN: u16 = 0x06;

/// Offset of the flags byte in the TCP header.
const TCP_FLAGS: u32 = 13;
const SYN: u32 = 2;
/// Offset at which a filter finds the IP header (`SKF_NET_OFF`).
const IP_HEADER: u32 = 0xfff0_0000;
const IPV4_DESTINATION: u32 = IP_HEADER + 16;
const IPV6_DESTINATION: u32 = IP_HEADER + 24;
/// Filter return values: accept the whole packet, or drop it.
const ACCEPT: u32 = u32::MAX;
const DROP: u32 = 0;

/// Makes a listening TCP socket drop SYNs addressed to `destinations`, or all SYNs if `destinations` is empty. If this
/// process lacks the privilege, the privileged monitor process attaches the filter.
///
/// # Errors
/// Fails if the filter cannot be attached.
pub(super) fn drop_syns(socket: &Socket, destinations: &[IpAddr]) -> io::Result<()> {
    match attach(socket, destinations) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            filter_agent::attach(socket, destinations).unwrap_or(Err(error))
        }
        result => result,
    }
}

/// Like [`drop_syns`], with this process's own privileges.
pub(super) fn attach(socket: &Socket, destinations: &[IpAddr]) -> io::Result<()> {
    socket.attach_filter(&program(destinations))
}

/// Removes the filter, if there is one. This needs no privileges.
pub(super) fn detach(socket: &Socket) {
    // This fails only if there is none.
    let _ = socket.detach_filter();
}

/// Logs a failure of [`drop_syns`].
///
/// Without a filter, the socket keeps accepting until the lease ends. Closing the socket instead would reset clients,
/// and would leave the VIP without a listener if the handover were cancelled.
pub(super) fn report_failure(error: &io::Error) {
    // Log only once, because the cause is a missing privilege that affects all sockets of the process.
    static REPORT: Once = Once::new();
    REPORT.call_once(|| {
        let text = format!(
            "cluster: cannot filter new connections while a VIP leaves, so the last ones may be reset: {error}"
        );
        process::report(Severity::Notice, &text);
    });
}

fn program(destinations: &[IpAddr]) -> Vec<SockFilter> {
    // The arguments are the opcode, the numbers of instructions to skip if true and if false, and the operand.
    let instruction = SockFilter::new;
    let mut program = vec![
        instruction(LOAD_BYTE, 0, 0, TCP_FLAGS),
        instruction(JUMP_IF_SET, 1, 0, SYN),
        instruction(RETURN, 0, 0, ACCEPT),
    ];
    if destinations.is_empty() {
        program.push(instruction(RETURN, 0, 0, DROP));
        return program;
    }

    let mut ipv4 = vec![instruction(LOAD_WORD, 0, 0, IPV4_DESTINATION)];
    let mut ipv6 = Vec::new();
    for address in destinations {
        match address {
            IpAddr::V4(ip) => {
                ipv4.extend([
                    instruction(JUMP_IF_EQUAL, 0, 1, ip.to_bits()),
                    instruction(RETURN, 0, 0, DROP),
                ]);
            }
            IpAddr::V6(ip) => {
                for (offset, part) in (0..4_u8).zip(ip.octets().chunks_exact(4)) {
                    let part = part.iter().fold(0, |word, byte| word << 8 | u32::from(*byte));
                    // Number of BPF instructions to skip if this word of the IPv6 address differs: the
                    // comparisons of the remaining words, and the instruction that drops the packet.
                    let skip = 7 - 2 * offset;
                    ipv6.push(instruction(LOAD_WORD, 0, 0, IPV6_DESTINATION + 4 * u32::from(offset)));
                    ipv6.push(instruction(JUMP_IF_EQUAL, 0, skip, part));
                }
                ipv6.push(instruction(RETURN, 0, 0, DROP));
            }
        }
    }
    ipv4.push(instruction(RETURN, 0, 0, ACCEPT));
    ipv6.push(instruction(RETURN, 0, 0, ACCEPT));

    // An IPv6 packet jumps over the comparisons for IPv4.
    program.extend([
        instruction(LOAD_BYTE, 0, 0, IP_HEADER),
        instruction(AND, 0, 0, 0xf0),
        instruction(JUMP_IF_EQUAL, 0, 1, 0x60),
    ]);
    program.push(instruction(JUMP, 0, 0, u32::try_from(ipv4.len()).unwrap_or(0)));
    program.append(&mut ipv4);
    program.append(&mut ipv6);
    program
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use lb_harness::host::Need;
    use lb_harness::{skip, wait};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::time::Duration;

    /// Asserts that TCP connections to `port` succeed on the `accepted` addresses and time out on the `dropped`
    /// ones. Any other error fails the test, because the filter must drop SYNs silently.
    #[track_caller]
    pub(crate) fn assert_filtered(port: u16, accepted: &[&str], dropped: &[&str]) {
        let connect_error = |ip: &str, timeout: Duration| {
            let address = SocketAddr::new(ip.parse().unwrap(), port);
            TcpStream::connect_timeout(&address, timeout).err().map(|error| error.kind())
        };
        for &ip in accepted {
            assert_eq!(connect_error(ip, wait::TIMEOUT), None, "{ip}");
        }
        for &ip in dropped {
            assert_eq!(connect_error(ip, Duration::from_millis(100)), Some(io::ErrorKind::TimedOut), "{ip}");
        }
    }

    #[test]
    fn clients_of_some_addresses_or_of_all_get_no_answer() {
        if !skip::unless(&[Need::NetAdmin]) {
            return;
        }
        let wildcard = if Need::Ipv6.is_met() { "[::]:0" } else { "0.0.0.0:0" };
        let listener = TcpListener::bind(wildcard).unwrap();
        let port = listener.local_addr().unwrap().port();
        let socket = Socket::from(listener);

        let some: Vec<IpAddr> =
            ["127.0.0.9", "2001:db8::1", "::1", "127.0.0.7"].iter().map(|ip| ip.parse().unwrap()).collect();
        drop_syns(&socket, &some).unwrap();
        assert_filtered(port, &["127.0.0.1", "127.0.0.8"], &["127.0.0.7", "127.0.0.9"]);
        if skip::unless(&[Need::Ipv6]) {
            assert_filtered(port, &[], &["::1"]);
        }

        drop_syns(&socket, &[]).unwrap();
        assert_filtered(port, &[], &["127.0.0.1"]);
    }
}
