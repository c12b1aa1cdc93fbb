//! Replication of certificates and TLS ticket keys, which bypasses the Raft log.

use crate::shared::trio::{ALL, LIMIT, Trio};
use crate::tls::acme::server as acme;
use crate::tls::authority::Authority;
use crate::tls::client::Client;
use lb_harness::{ask, eventually, loopback};
use std::net::SocketAddr;
use std::path::Path;

/// Gives each node a TLS frontend with the certificate in `file`, and a plain frontend that
/// forwards to the first node over TLS. Returns the addresses of both.
fn serve(trio: &mut Trio, file: &Path) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
    let ports = || ALL.iter().map(|_| loopback::free_port().unwrap()).collect::<Vec<_>>();
    let (at, through) = (ports(), ports());
    for index in ALL {
        let lines = format!(
            "listen through\n bind {}\n http-reuse never\n server s {} ssl verify none\nfrontend secure\n bind {} ssl crt {}\n \
             http-request return status 200 content-type text/plain lf-string \"%[ssl_fc_is_resumed]\"\n",
            through[index],
            at[0],
            at[index],
            file.display()
        );
        trio.say(index, &lines);
        trio.reload(index);
    }
    trio.settle();
    (at, through)
}

fn shown(at: SocketAddr) -> String {
    Client::default().shown(at).unwrap_or_default()
}

#[test]
fn what_one_node_is_told_all_show() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new(folder.path(), "ca").unwrap();
    let file = authority.certify("site", &["old.test"], 9).unwrap();
    let mut trio = Trio::start();
    let (at, _) = serve(&mut trio, &file);
    assert_eq!(at.iter().map(|at| shown(*at)).collect::<Vec<_>>(), ["old.test"; 3]);
    let new = std::fs::read_to_string(authority.certify("new", &["new.test"], 9).unwrap()).unwrap();
    trio.ask(1, &format!("set ssl cert {} <<\n{new}\n", file.display()));
    let answer = trio.ask(1, &format!("commit ssl cert {}", file.display()));
    assert!(answer.contains("Success!"), "{answer}");
    let all_show = |name: &str| at.iter().all(|at| shown(*at) == name);
    assert!(eventually(LIMIT, || all_show("new.test")));
    // A restarted node receives the new certificate, and a reload does not revert to the older
    // file.
    trio.kill(2);
    trio.start_node(2);
    trio.reload(0);
    assert!(eventually(LIMIT, || all_show("new.test")));
    let newer = authority.certify("newer", &["newer.test"], 9).unwrap();
    std::fs::copy(newer, &file).unwrap();
    trio.reload(0);
    assert!(eventually(LIMIT, || shown(at[0]) == "newer.test"));
    // The private key must not be in any node's Raft log.
    let key = new.split("PRIVATE KEY-----").nth(1).unwrap().trim().as_bytes()[40..80].to_vec();
    for index in ALL {
        let kept = std::fs::read(trio.data(index).join("log.redb")).unwrap();
        assert!(!kept.windows(key.len()).any(|bytes| bytes == key));
    }
}

#[test]
fn sessions_go_on_at_another_node() {
    let folder = tempfile::tempdir().unwrap();
    let file = Authority::new(folder.path(), "ca").unwrap().certify("site", &["site.test"], 9).unwrap();
    let mut trio = Trio::start();
    let (at, through) = serve(&mut trio, &file);
    let resumes = |to: SocketAddr| {
        trio.ask(0, &format!("set server through/s addr {} port {}", to.ip(), to.port()));
        ask(through[0], "GET /", &["Connection: close"], "").is_ok_and(|answer| answer.text() == "1")
    };
    // The leader only distributes ticket keys after it has been stable for a while.
    assert!(eventually(LIMIT, || {
        resumes(at[0]);
        resumes(at[0]) && resumes(at[1]) && resumes(at[2])
    }));
}

#[test]
fn one_node_asks_an_authority_for_all() {
    let folder = tempfile::tempdir().unwrap();
    let ports = || ALL.iter().map(|_| loopback::free_port().unwrap()).collect::<Vec<_>>();
    let (at, http) = (ports(), ports());
    let server = acme::serve(folder.path(), http.clone()).unwrap();
    let dir = folder.path().display();
    let lines = |index: usize| {
        format!(
            "acme test\n directory http://{}/dir\n account-key {dir}/account{index}.key\n map virt@acme\ncrt-store\n load crt \
             {dir}/site{index}.pem alias site acme test domains site.test\nfrontend secure\n bind {}\n bind {} ssl crt @/site\n http-request \
             return status 200 content-type text/plain lf-string \"%[path,field(-1,/)].%[path,field(-1,/),map(virt@acme)]\\n\"\n",
            server.at, http[index], at[index]
        )
    };
    let trio = Trio::start_with(lines);
    let issuer = |at: SocketAddr| {
        let stream = Client::default().connect(at).ok()?;
        let certificate = stream.ssl().peer_certificate()?;
        let first = certificate.issuer_name().entries().next()?.data().to_string();
        first.ok()
    };
    let all = || at.iter().all(|at| issuer(*at).as_deref() == Some("ca"));
    assert!(eventually(LIMIT, all), "{}", ALL.map(|index| trio.told(index)).concat());
    let is_stored = |index: &usize| folder.path().join(format!("site{index}.pem")).exists();
    assert!(eventually(LIMIT, || ALL.iter().all(is_stored)), "every node writes the certificate");
    // A leader change on a busy machine can create a second account, but not one per node.
    assert!(server.state.lock().unwrap().accounts.len() < ALL.len());
}
