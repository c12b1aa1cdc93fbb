//! SMTP client (RFC 5321) for email alerts. As in HAProxy, a rejected mail is not retried.

use lb_proxy::base::problems::{Problem, Raised, codes};
use lb_proxy::model::mail::{Mail, Mailbox, Mailer};
use lb_proxy::upstream::opening::ConnectParams;
use lb_wire::net::{Buffer, Deadline};
use std::time::{Duration, Instant};

/// Maximum length of an SMTP reply, in bytes.
const MAX_REPLY_LEN: usize = 4096;

/// Time for which a lost alert stays listed, unless a later one is delivered.
const PROBLEM_TIME: Duration = Duration::from_secs(3600);

/// Spawns one delivery task per mail server on the calling thread's `LocalSet`.
pub(crate) fn drive(mailbox: &Mailbox) {
    let mailers = std::mem::take(&mut *mailbox.mailers.lock());
    for mut mailer in mailers {
        lb_wire::task::spawn_local(async move {
            let mut failure = None;
            while let Some(mail) = mailer.mails.recv().await {
                if let Err(reason) = deliver(&mailer, &mail).await {
                    tracing::warn!(address = %mailer.address, reason, "cannot deliver email alert");
                    failure.get_or_insert_with(|| raise_failure(&mailer, reason)).expire_after(PROBLEM_TIME);
                } else {
                    failure = None;
                }
            }
        });
    }
}

fn raise_failure(mailer: &Mailer, reason: &str) -> Raised {
    let text = format!("An email alert through {} was lost: {reason}.", mailer.address);
    Problem::warning(codes::SERVICE_FAILING, mailer.address.to_string(), text).raise()
}

/// Returns the SMTP dialogue as pairs of the expected reply code and the command to send next.
fn dialogue(mail: &Mail, date: &str) -> [(&'static str, Vec<u8>); 7] {
    let Mail { hello, from, to, text } = mail;
    let rest = format!("\r\nDate: {date}\r\nSubject: [HAProxy Alert] {text}\r\n\r\n{text}\r\n\r\n.\r\n");
    [
        ("220 ", [b"HELO ", hello.as_bytes(), b"\r\n"].concat()),
        ("250 ", [b"MAIL FROM:<", from.as_bytes(), b">\r\n"].concat()),
        ("250 ", [b"RCPT TO:<", to.as_bytes(), b">\r\n"].concat()),
        ("250 ", "DATA\r\n".into()),
        ("354 ", [b"From: ", from.as_bytes(), b"\r\nTo: ", to.as_bytes(), rest.as_bytes()].concat()),
        ("250 ", "QUIT\r\n".into()),
        ("221 ", Vec::new()),
    ]
}

async fn deliver(mailer: &Mailer, mail: &Mail) -> Result<(), &'static str> {
    let mut deadline = Deadline::default();
    deadline.after(Instant::now(), Some(mailer.timeout));
    let route = lb_wire::connect::Route::direct(mailer.address.clone());
    let (mut io, _) =
        ConnectParams::plain(route).connect(b"", &mut deadline).await.map_err(|_| "cannot connect")?;

    let date = jiff::Zoned::now().strftime("%a, %d %b %Y %T %z (%Z)").to_string();
    let mut reply = Buffer::new(MAX_REPLY_LEN);
    for (code, line) in dialogue(mail, &date) {
        reply.clear();
        while !is_complete_reply(reply.filled(), code)? {
            if reply.is_full() {
                return Err("no reply from the mail server");
            }
            let read = io.read(&mut reply, &mut deadline).await;
            if matches!(read, Ok(0) | Err(_)) {
                return Err("no reply from the mail server");
            }
        }
        io.write_all(&line, &mut deadline).await.map_err(|_| "the connection was lost")?;
    }
    Ok(())
}

/// Returns whether `reply` is a complete reply with `code`, skipping continuation lines
/// (`250-...`). Fails on any other code.
fn is_complete_reply(reply: &[u8], code: &str) -> Result<bool, &'static str> {
    let mut lines = reply.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let last = lines.find(|line| line.get(3) != Some(&b'-'));
    match last {
        None => Ok(false),
        Some(line) if line.starts_with(code.as_bytes()) => Ok(true),
        Some(_) => Err("unexpected reply from the mail server"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smtp_replies_are_parsed() {
        assert_eq!(is_complete_reply(b"220 hi\r\n", "220 "), Ok(true));
        assert_eq!(is_complete_reply(b"220 h", "220 "), Ok(false));
        assert_eq!(is_complete_reply(b"250-a\r\n250 b\r\n", "250 "), Ok(true));
        assert_eq!(is_complete_reply(b"250-a\r\n", "250 "), Ok(false));
        assert!(is_complete_reply(b"550 no\r\n", "250 ").is_err());
        assert_eq!(is_complete_reply(b"", "250 "), Ok(false));
    }
}
