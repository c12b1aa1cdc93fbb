//! Email alerts about server state changes, sent to a mock SMTP server.

use super::protocols::{FORMER_REFUSAL, REFUSAL};
use super::{TestResult, binaries};
use lb_harness::{Launch, eventually, loopback};
use parking_lot::Mutex;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// Timeout for an email to arrive.
const TIMEOUT: Duration = Duration::from_secs(20);

#[test]
fn email_alerts_match_haproxy() -> TestResult {
    let (haproxy, lb) = binaries();
    let ours = run(&lb)?;
    assert!(
        ours.iter().any(|line| line.starts_with("Subject: [HAProxy Alert] Server b/s is DOWN")),
        "{ours:#?}"
    );
    if let Some(haproxy) = haproxy {
        let in_current_words = |line: &String| line.replace(FORMER_REFUSAL, REFUSAL);
        assert_eq!(ours, Vec::from_iter(run(&haproxy)?.iter().map(in_current_words)));
    }
    Ok(())
}

/// Runs the proxy `program` until it sends an email alert, and returns the lines that it sent over SMTP.
fn run(program: &Path) -> Result<Vec<String>, Box<dyn Error>> {
    let sink = SmtpServer::start()?;
    let front = loopback::free_port()?;
    // Nothing listens on the server's port, so its check fails.
    let config = format!(
        "mailers m
             timeout mail 5s
             mailer one {}
         defaults
             mode tcp
             balance roundrobin
             timeout connect 1s
             timeout client 1s
             timeout server 1s
         frontend f
             bind {front}
         backend b
             email-alert mailers m
             email-alert level alert
             email-alert from lb@example.org
             email-alert to ops@example.org
             email-alert myhostname lb.example.org
             server s {} check inter 1h fall 1\n",
        sink.addr,
        SocketAddr::new(loopback::own_address(), 1)
    );

    let proxy = Launch::new(program).config(&config).listening_on(front).start()?;
    let has_arrived = eventually(TIMEOUT, || sink.lines().last().is_some_and(|line| line == "QUIT"));
    drop(proxy);
    let lines = sink.lines();
    if !has_arrived {
        return Err(format!("{}: no email received: {lines:#?}", program.display()).into());
    }
    Ok(lines.iter().map(|line| normalise(line)).collect())
}

/// Masks dates and durations in a line.
fn normalise(line: &str) -> String {
    if line.starts_with("Date: ") {
        return "Date: NOW".into();
    }
    match line.split_once("check duration: ") {
        Some((before, after)) => {
            format!("{before}check duration: N{}", after.trim_start_matches(|c: char| c.is_ascii_digit()))
        }
        None => line.into(),
    }
}

/// A mock SMTP server that records every line it receives.
struct SmtpServer {
    addr: SocketAddr,
    lines: Arc<Mutex<Vec<String>>>,
}

impl SmtpServer {
    fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((loopback::own_address(), 0))?;
        let addr = listener.local_addr()?;
        let lines = Arc::default();
        let kept = Arc::clone(&lines);
        // The thread accepts connections until the process exits.
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                _ = serve(stream, &kept);
            }
        });
        Ok(Self { addr, lines })
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }
}

fn serve(mut stream: TcpStream, kept: &Mutex<Vec<String>>) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"220 mx.example.org ESMTP\r\n")?;
    let reader = BufReader::new(stream.try_clone()?);
    let mut in_mail = false;
    for line in reader.lines() {
        let line = line?;
        kept.lock().push(line.clone());
        let answer: &[u8] = match line.as_str() {
            "." => {
                in_mail = false;
                b"250 taken\r\n"
            }
            _ if in_mail => continue,
            "DATA" => {
                in_mail = true;
                b"354 go on\r\n"
            }
            "QUIT" => b"221 bye\r\n",
            _ => b"250 ok\r\n",
        };
        stream.write_all(answer)?;
    }
    Ok(())
}
