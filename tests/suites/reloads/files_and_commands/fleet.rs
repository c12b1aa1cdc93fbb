//! A site on one node or on three, with lists, certificates, a cache and a checkout on each node.

use crate::reloads::derived_state::Visitor;
use crate::support::machine::Machine;
use crate::support::pki::self_signed;
use lb_harness::loopback::Network;
use lb_harness::{command, wait};
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

const START: &str = "OWN=$(cat own) lb -W -D -L $(cat name) -f haproxy.cfg -S $PWD/master.sock";
pub(super) const QUICK: &str = "--watch 1 --rollback-on none";

/// Addresses in 10.2.0.0/16 are served only as guests, and all others unless they are banned.
const CONFIG: &str = r#"global
 stats socket unix@admin.sock level admin cluster-write
 #GLOBAL
cache pages
 total-max-size 1
frontend gate
 bind "$OWN:8080" accept-proxy
 acl banned src -f lists/banned
 acl guest src -f lists/guests
 acl welcome acl(guest)
 tcp-request session reject if banned
 tcp-request session reject if { src 10.2.0.0/16 } !welcome
 http-request set-var(txn.role) src,map_ip(lists/roles)
 http-request return hdr x-revision 0
listen site
 bind "$OWN:8081"
 bind "$OWN:8443" ssl crt certs/site.pem crt more
 http-request cache-use pages
 http-response cache-store pages #CONDITION
 server origin "$OWN:8082"
frontend origin
 bind "$OWN:8082"
 http-request set-var(txn.cookie) hdr(cookie)
 http-request return content-type text/plain string personal hdr cache-control max-age=60
 http-after-response set-status 403 unless { var(txn.cookie) -m found }
"#;

pub(super) struct Fleet {
    pub(super) nodes: Vec<Machine>,
}

impl Fleet {
    pub(super) fn start(size: u8) -> Self {
        Self::start_with(size, Path::new(crate::lb()))
    }

    pub(super) fn start_with(size: u8, program: &Path) -> Self {
        let network = Network::reserve().unwrap();
        let members: String = (1..=size).map(|n| format!(" node lb{n} {}:7000\n", network.host(n))).collect();
        let config = match size {
            1 => CONFIG.replace("#GLOBAL", "shared-config restricted"),
            _ => format!(
                "{CONFIG}cluster c\n{members} data-dir data\n secret-file secret\n shared-config restricted\n \
                 election-timeout 1s 2s\n"
            ),
        };
        let certificate = self_signed("site.test", 1);
        let other = self_signed("other.test", 1);

        let mut fleet = Self { nodes: Vec::new() };
        for number in 1..=size {
            let node = Machine::new(&format!("lb{number}"), network.host(number), None);
            install(&node, program);
            node.configure(&config);
            node.run(&format!(
                "echo {} > own; echo lb{number} > name; echo 0123456789abcdef > secret
                 mkdir lists certs more checkout
                 echo 192.0.2.1 > lists/banned; echo 192.0.2.2 > lists/guests; echo 192.0.2.3 admin > lists/roles",
                node.address
            ));
            fs::write(node.path("certs/site.pem"), &certificate).unwrap();
            fs::write(node.path("more/0.pem"), &other).unwrap();
            // The checkout's files never follow those on the nodes.
            node.run("cp -r haproxy.cfg lists certs more checkout");
            node.run(START);
            fleet.nodes.push(node);
        }
        fleet.await_quorum();
        fleet
    }

    pub(super) fn await_quorum(&self) {
        if self.nodes.len() == 1 {
            return;
        }
        for node in &self.nodes {
            node.wait_for("lb ctl show cluster", 0, "quorum: yes");
        }
    }

    /// Waits until all nodes have these guests and roles, each named by the last byte of its address.
    #[track_caller]
    pub(super) fn await_entries(&self, entries: &str) {
        let show = "echo is $( (lb ctl show acl lists/guests; lb ctl show map lists/roles) | cut -d' ' -f2- | \
            sed 's/^192.0.2.//' | sort) end";
        for node in &self.nodes {
            node.wait_for(show, 0, &format!("is {entries} end"));
        }
    }

    #[track_caller]
    pub(super) fn await_served(&self, clients: &[&str]) {
        self.await_admission(clients, true);
    }

    #[track_caller]
    pub(super) fn await_refused(&self, clients: &[&str]) {
        self.await_admission(clients, false);
    }

    #[track_caller]
    fn await_admission(&self, clients: &[&str], is_served: bool) {
        let verb = if is_served { "serve" } else { "refuse" };
        for node in &self.nodes {
            for client in clients {
                let what = format!("{} to {verb} {client}", node.name);
                wait::until(&what, || visit(node, client).is_served("") == is_served);
            }
        }
    }

    #[track_caller]
    pub(super) fn await_serial(&self, serial: u8) {
        for node in &self.nodes {
            wait::for_value(serial, || served_serial(node));
        }
    }

    #[track_caller]
    pub(super) fn everywhere(&self, line: &str) {
        for node in &self.nodes {
            node.run(line);
        }
    }

    pub(super) fn reload(&self) {
        for node in &self.nodes {
            let reply = command(&node.path("master.sock"), "reload", wait::TIMEOUT).unwrap();
            assert!(reply.contains("Success=1"), "{reply}");
            self.await_quorum();
        }
    }

    pub(super) fn restart(&self, node: &Machine) {
        node.crash();
        node.wait_for(START, 0, "");
        self.await_quorum();
    }
}

/// Replaces the binary of `node`, and restarts nothing.
pub(super) fn install(node: &Machine, program: &Path) {
    fs::remove_file(node.path("lb")).unwrap();
    std::os::unix::fs::symlink(program, node.path("lb")).unwrap();
}

/// Runs `lb cluster` until it succeeds, because a node that has just started may not have caught up.
#[track_caller]
pub(super) fn deploy(node: &Machine, words: &str) -> String {
    node.wait_for(&format!("lb cluster {words}"), 0, "Version")
}

/// Pushes the checkout of `node`.
#[track_caller]
pub(super) fn push(node: &Machine, options: &str) -> String {
    deploy(node, &format!("push {QUICK} {options} checkout/haproxy.cfg"))
}

#[track_caller]
pub(super) fn roll_back(node: &Machine, version: &str) {
    deploy(node, &format!("rollback {QUICK} {version}"));
}

/// Runs a runtime command, and repeats it if an election interrupts it.
#[track_caller]
pub(super) fn ctl(node: &Machine, words: &str) -> String {
    node.wait_for(&format!("lb ctl {words}"), 0, "")
}

/// Bans `client` with the manual's line for fail2ban.
#[track_caller]
pub(super) fn store_ban(node: &Machine, client: &str) {
    node.run(&format!("echo {client} >> lists/banned"));
    deploy(node, "store lists/banned");
}

#[track_caller]
pub(super) fn store_renewal(node: &Machine, serial: u8) {
    fs::write(node.path("upload"), self_signed("site.test", serial)).unwrap();
    deploy(node, "store site.pem upload");
}

pub(super) fn visit(node: &Machine, client: &str) -> Visitor {
    Visitor::connect(SocketAddr::new(node.address, 8080), client)
}

pub(super) fn served_serial(node: &Machine) -> u8 {
    let mut connector = SslConnector::builder(SslMethod::tls()).unwrap();
    connector.set_verify(SslVerifyMode::NONE);
    let stream = TcpStream::connect((node.address, 8443)).unwrap();
    let stream = connector.build().connect("site.test", stream).unwrap();
    stream.ssl().peer_certificate().unwrap().serial_number().to_bn().unwrap().to_vec()[0]
}
