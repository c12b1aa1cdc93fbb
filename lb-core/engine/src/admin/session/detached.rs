//! Runs one command without a socket, for other nodes.

use super::{ClientInfo, MessageLevel, Session};
use crate::admin::Context;
use haproxy_cfg_parser::model::Level;
use lb_proxy::change::peers::MAX_ANSWER;
use lb_wire::change::Requester;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;

/// A command with its client's rights. The words are never joined into a line, so they need no escaping.
#[derive(Clone, Serialize, Deserialize)]
pub struct Invocation {
    pub(crate) words: Vec<String>,
    pub(crate) payload: Option<String>,
    #[serde(with = "LevelEncoding")]
    pub(crate) level: Level,
    pub(crate) may_write_cluster: bool,
    pub(crate) is_expert: bool,
    pub(crate) is_experimental: bool,
    pub(crate) by: Requester,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Level")]
enum LevelEncoding {
    User,
    Operator,
    Admin,
}

impl Invocation {
    pub(crate) fn new(words: Vec<String>, level: Level) -> Self {
        Self {
            words,
            payload: None,
            level,
            may_write_cluster: false,
            is_expert: false,
            is_experimental: false,
            by: Requester::default(),
        }
    }

    /// Returns the command's output.
    ///
    /// # Errors
    /// Returns the output of a command that has failed.
    pub(crate) async fn run(self, context: &Context) -> Result<String, String> {
        context.active_plan.plan().tuning.install();
        let mut session = Session::new(
            ClientInfo { level: self.level, may_write_cluster: self.may_write_cluster, by: self.by },
            context,
        );
        session.expert = self.is_expert;
        session.experimental = self.is_experimental;

        let (mut writer, reader) = tokio::io::duplex(64 << 10);
        let execute = async move {
            let mut rest = String::new();
            session.execute(&self.words, self.payload.as_deref(), &mut rest, &mut writer).await?;
            if session.watch.is_some() {
                session.message(
                    MessageLevel::Error,
                    "Waiting for events needs the node's own socket.",
                    &mut rest,
                );
            }
            session.send(&mut rest, &mut writer).await.map(|()| session.has_failed)
        };

        let mut output = Vec::new();
        let (status, _) = tokio::join!(Box::pin(execute), async {
            reader.take(MAX_ANSWER as u64 / 2).read_to_end(&mut output).await
        });

        let has_failed = match status {
            Ok(has_failed) if output.len() < MAX_ANSWER / 2 => has_failed,
            _ => return Err("The output is too large; use the node's own socket.\n".to_owned()),
        };
        let output = String::from_utf8_lossy(&output).into_owned();
        if has_failed { Err(output) } else { Ok(output) }
    }
}
