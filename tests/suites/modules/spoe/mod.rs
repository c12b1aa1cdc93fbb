//! SPOE against an agent built with haproxyspoa, and against agents that misbehave.

mod protocol;

use super::lua::post;
use crate::support::client::{Connection, get};
use crate::support::compare::{Collector, GET, connect, on_both, read_until};
use crate::support::{message::response, origin::Origin, program::Program, site::Site};
use lb_harness::{debian, wait};
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};

const AGENT: &str = r#"
import sys
from haproxyspoa.spoa_server import SpoaServer
from haproxyspoa.payloads.ack import AckPayload
agent = SpoaServer()
@agent.handler("request")
async def request(path, port):
    return AckPayload().set_txn_var("verdict", "deny" if "attack" in path else "ok").set_txn_var("seen", path)
@agent.handler("body")
async def body(data):
    return AckPayload().set_txn_var("size", len(data))
@agent.handler("response")
async def response(status):
    return AckPayload().set_txn_var("next", status + 1)
async def step(trail):
    return AckPayload().set_txn_var("trail", trail)
for number in range(8):
    agent.handler(f"step{number}")(step)
agent.run(host=sys.argv[1], port=int(sys.argv[2]))
"#;

fn configure(site: &Site, timeout: &str, origin: &Origin) -> String {
    site.write(
        "spoe.conf",
        format!(
            "[waf]
         spoe-agent a
             messages request response
             groups bodies
             option var-prefix waf
             option set-on-error error
             timeout processing {timeout}
             use-backend agents
         spoe-message request
             args path=path port=src_port
             event on-frontend-http-request unless {{ path /skip }}
         spoe-message response
             args status=status
             event on-http-response
         spoe-message body
             args data=req.body
         spoe-group bodies
             messages body\n"
        ),
    );

    format!(
        "listen l
             bind <0>
             option http-buffer-request
             filter spoe engine waf config spoe.conf
             http-request send-spoe-group waf bodies if METH_POST
             http-request deny deny_status 503 if {{ var(txn.waf.error) -m found }}
             http-request deny if {{ var(txn.waf.verdict) -m str deny }}
             http-response set-header x %[var(txn.waf.seen)],%[var(txn.waf.size)],%[var(txn.waf.next)]
             server s {}
         backend agents
             mode spop
             server a <3>",
        origin.address
    )
}

pub(crate) fn agent(address: SocketAddr) -> Option<Program> {
    let mut command = Command::new(debian::SPOA_PYTHON.require()?);
    command.args(["-c", AGENT, &address.ip().to_string(), &address.port().to_string()]).stderr(Stdio::null());
    Some(Program::start(&mut command, address))
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn an_agent_decides_on_requests_groups_and_responses() {
    let origin = Origin::start(|_| response(200, "", ""));
    on_both(|mut site| {
        let Some(running) = agent(site.at[3]) else { return };
        let check = " check inter 20s downinter 50ms rise 1\n option spop-check";
        let config = configure(&site, "20s", &origin) + check;
        site.start(&config);
        wait::until("a passed check", || site.stat("agents", "a", "check_status").ends_with("L7OK"));
        assert_eq!(get(site.at[0], "/a", &[]).header("x"), Some("/a,,201"));
        assert_eq!(get(site.at[0], "/skip", &[]).header("x"), Some(",,201"));
        assert_eq!(post(&site, "/b", &[b'x'; 3000]).unwrap().header("x"), Some("/b,3000,201"));

        // Concurrent requests must each get their own verdict.
        let mut client = Connection::open(site.at[0], true, None).unwrap();
        let pending: Vec<_> = (0..40)
            .map(|n| client.start("GET", &format!("/{}{n}", ["fine", "attack"][n % 2]), &[]))
            .collect();
        for (n, reply) in pending.into_iter().map(|pending| pending.wait().unwrap()).enumerate() {
            let expected = if n % 2 == 0 { (200, Some(format!("/fine{n},,201"))) } else { (403, None) };
            assert_eq!((reply.status, reply.header("x").map(str::to_owned)), expected);
        }

        site.reload(&config);
        assert_eq!(get(site.at[0], "/attack", &[]).status, 403);

        drop(running);
        assert_eq!(get(site.at[0], "/a", &[]).status, 503);
        let _restarted = agent(site.at[3]);
        wait::until("the recovery", || get(site.at[0], "/a", &[]).status == 200);
    });
}

#[test]
fn a_silent_or_malformed_agent_leaves_the_decision_to_the_configuration() {
    let origin = Origin::start(|_| response(200, "", ""));
    for greeting in
        [&b""[..], b"HTTP/1.1 400 Bad Request\r\n\r\n", b"\0\0\0\x07\x67\0\0\0\x01\x01\x01", b"\0\0\0\0"]
    {
        let mut site = Site::new();
        let listener = TcpListener::bind(site.at[3]).unwrap();
        // Only the silent agent may be rejected by the timeout.
        site.start(&configure(&site, if greeting.is_empty() { "1s" } else { "10m" }, &origin));
        let pending = Connection::open(site.at[0], true, None).unwrap().start("GET", "/", &[]);
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(greeting).unwrap();
        assert_eq!(pending.wait().unwrap().status, 503);
    }
    assert_eq!(origin.requests("/"), []);
}

#[test]
fn all_events_fire_in_the_same_order_as_in_haproxy() {
    const EVENTS: [&str; 8] = [
        "client-session",
        "frontend-tcp-request",
        "frontend-http-request",
        "backend-tcp-request",
        "backend-http-request",
        "server-session",
        "tcp-response",
        "http-response",
    ];
    let origin = Origin::start(|_| response(200, "", "end"));
    on_both(|mut site| {
        let Some(_agent) = agent(site.at[3]) else { return };

        // Each message appends its event's number to what the previous one has returned.
        let message = |(n, event)| {
            format!("spoe-message step{n}\n args trail=var(txn.a.trail,-),concat({n})\n event on-{event}\n")
        };
        let names: String = (0..EVENTS.len()).map(|n| format!(" step{n}")).collect();
        let messages: String = EVENTS.into_iter().enumerate().map(message).collect();
        site.write("spoe.conf", format!("[e]\nspoe-agent a\n messages{names}\n timeout processing 20s\n use-backend agents\n{messages}"));

        let log = Collector::on(site.at[2]);
        let frontend = |n, mode| {
            format!(
                "frontend {mode}
                     mode {mode}
                     bind <{n}>
                     log <2> format raw local0
                     log-format %[var(txn.a.trail)],%B
                     filter spoe engine e config spoe.conf
                     default_backend b{n}
                 backend b{n}
                     mode {mode}
                     server s {}\n",
                origin.address
            )
        };
        site.start(
            &(frontend(0, "http") + &frontend(1, "tcp") + "backend agents\n mode spop\n server a <3>"),
        );

        for (address, trail) in [(site.at[0], "-01234567"), (site.at[1], "-01356")] {
            let mut stream = connect(address);
            stream.write_all(GET.as_bytes()).unwrap();
            assert!(read_until(&mut stream, "end").ends_with("end"));
            drop(stream);
            assert_eq!(log.next().split(',').next(), Some(trail));
        }
    });
}

#[test]
fn a_body_that_nothing_waits_for_causes_a_warning() {
    let site = Site::new();
    let config = configure(&site, "1s", &Origin::start(|_| response(200, "", "")));
    let option = "option http-buffer-request";
    assert!(!site.check(&config).unwrap().contains(option));
    assert!(site.check(&config.replace(option, "")).unwrap().contains(option));
}

#[test]
fn a_computed_name_does_not_select_a_backend_of_agents() {
    let agent = Origin::start(|_| response(200, "", "agent"));
    let origin = Origin::start(|_| response(200, "", "site"));
    let site = Site::running(&format!(
        "frontend f
            mode tcp
            bind <0>
            use_backend %[str(agents)]
            default_backend site
        backend agents
            mode spop
            server s {}
        backend site
            mode tcp
            server s {}",
        agent.address, origin.address
    ));
    assert_eq!(get(site.at[0], "/", &[]).text(), "site");
}
