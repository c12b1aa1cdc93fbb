//! Email alerts for server state changes (manual 3.6 "mailers", 4.2 "email-alert"), sent by the
//! control thread.

use crate::model::plan::{Context, server_address};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::{Severity, model};
use lb_wire::net::ServerAddress;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Maximum number of mails queued per mail server. Further mails are dropped with an alert.
const MAX_QUEUED_MAILS: usize = 64;
/// Default `timeout mail`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Default `email-alert level`: `alert`.
const DEFAULT_LEVEL: u8 = 1;

/// Email alert settings and outgoing queues of one proxy.
#[derive(Debug)]
pub struct Mailbox {
    proxy: String,
    level: u8,
    from: ByteString,
    to: ByteString,
    hostname: ByteString,
    queues: Vec<Sender<Mail>>,
    pub mailers: Mutex<Vec<Mailer>>,
}

/// A mail server and its queue of pending mails.
#[derive(Debug)]
pub struct Mailer {
    pub address: ServerAddress,
    pub timeout: Duration,
    pub mails: Receiver<Mail>,
}

/// An email alert: HELO name, envelope addresses and text.
#[derive(Clone, Debug)]
pub struct Mail {
    pub hello: ByteString,
    pub from: ByteString,
    pub to: ByteString,
    pub text: String,
}

impl Mailbox {
    /// Compiles a proxy's `email-alert` settings, if it has any. Configuration errors are recorded in
    /// `context`.
    pub(crate) fn compile(proxy: &model::Proxy, context: &mut Context<'_>) -> Option<Self> {
        let alert = &proxy.email_alert;
        // The parser has warned about incomplete settings.
        let (name, place) = alert.mailers.as_ref()?;
        let from = alert.from.as_ref()?;
        let to = alert.to.as_ref()?;
        let Some(section) = context.config.mailers.iter().find(|section| section.name == *name) else {
            context.error(place, format!("'email-alert' : unable to find mailers '{name}'."));
            return None;
        };
        if context.scripts.as_ref().is_some_and(|scripts| scripts.sends_alerts) {
            return None;
        }

        let mut queues = Vec::new();
        let mut mailers = Vec::new();
        for (server, address, place) in &section.servers {
            match server_address(address, context) {
                Ok(ServerAddress::Inet(address)) if address.port() == 0 => {
                    context.error(place, format!("'mailer {server}' : missing port in its address."));
                }
                Ok(address) => {
                    let (sender, mails) = channel(MAX_QUEUED_MAILS);
                    queues.push(sender);
                    mailers.push(Mailer {
                        address,
                        timeout: section.timeout.unwrap_or(DEFAULT_TIMEOUT),
                        mails,
                    });
                }
                Err(reason) => context.error(place, format!("'mailer {server}' : {reason}.")),
            }
        }

        Some(Self {
            proxy: proxy.name.clone(),
            level: alert.level.unwrap_or(DEFAULT_LEVEL),
            from: from.clone(),
            to: to.clone(),
            hostname: alert.myhostname.clone().unwrap_or_else(|| lb_wire::process::hostname().into()),
            queues,
            mailers: Mutex::new(mailers),
        })
    }

    /// Queues `text` for all mail servers if `level` (0 emerg to 7 debug) is severe enough. Never
    /// blocks.
    pub(crate) fn post(&self, level: u8, text: &str) {
        if level > self.level {
            return;
        }
        let mail = Mail {
            hello: self.hostname.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            text: text.to_owned(),
        };
        for queue in &self.queues {
            if queue.try_send(mail.clone()).is_err() {
                let text = format!("Email alert [{}] could not be enqueued: the queue is full", self.proxy);
                lb_wire::process::report(Severity::Alert, &text);
            }
        }
    }
}
