//! The prefixes `@all`, `@sum` and `@NODE`, which reach the other nodes of a cluster.
//!
//! `@NODE` runs a command on one node, and `@all` on every node. `@sum show stat` runs on this node, with the other
//! nodes' statistics added to its own. A *witness* is a node that only votes, and has no proxies.

use super::execute::LOCAL_PREFIX;
use super::{MessageLevel, Session};
use crate::admin::remote::{self, Query};
use crate::admin::{Invocation, matches_command};
use lb_proxy::change::peers::Peers;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

impl Session<'_> {
    /// Runs one command on the nodes that its prefix selects. Returns whether the session must end.
    pub(super) async fn execute(
        &mut self,
        mut words: &[String],
        payload: Option<&str>,
        out: &mut String,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        let prefix =
            words.first().filter(|word| *word != LOCAL_PREFIX).and_then(|word| word.strip_prefix('@'));
        let rest = words.get(1..).unwrap_or_default();
        match (prefix, self.context.authority.peers()) {
            (Some("sum"), _)
                if !matches_command(&["show", "stat"], rest)
                    || rest.iter().any(|word| word == "resolvers") =>
            {
                self.message(MessageLevel::Error, "'@sum' applies only to 'show stat' for proxies.", out);
                return Ok(false);
            }
            (Some("sum"), Some(peers))
                if peers.nodes().iter().any(|node| node.is_local && node.is_witness) =>
            {
                self.message(
                    MessageLevel::Error,
                    "A witness has no proxies; run '@sum' on another node.",
                    out,
                );
                return Ok(false);
            }
            (Some("sum"), _) => {
                words = rest;
                self.totals = Some(Arc::new(remote::totals(self.context).await));
            }
            // Outside a cluster, this node is the only one.
            (Some("all"), None) => words = rest,
            (Some(target), Some(peers)) => {
                if let Err(text) = self.forward(&peers, target, rest, payload, out).await {
                    self.message(MessageLevel::Error, text.trim_end(), out);
                }
                return Ok(false);
            }
            _ => {}
        }

        let is_over = self.execute_on_this_node(words, payload, out, stream).await?;
        if let Some(totals) = self.totals.take() {
            for text in &totals.missing {
                self.message(MessageLevel::Error, &format!("# {text}"), out);
            }
        }
        Ok(is_over)
    }

    /// Runs a command on the node `target`, or on `all`, and appends the output to `out`.
    async fn forward(
        &self,
        peers: &Arc<dyn Peers>,
        target: &str,
        words: &[String],
        payload: Option<&str>,
        out: &mut String,
    ) -> Result<(), String> {
        let verb = words
            .first()
            .filter(|word| !word.starts_with('@'))
            .ok_or_else(|| format!("'@{target}' expects a command."))?;
        let is_read = matches!(verb.as_str(), "show" | "get");
        let is_cluster_command = self.context.extension.command(words).is_some_and(|command| command.writes);
        let mut command = Invocation {
            words: words.to_vec(),
            payload: payload.map(str::to_owned),
            level: self.level,
            may_write_cluster: self.cluster_write,
            is_expert: self.expert,
            is_experimental: self.experimental,
            by: self.by.clone(),
        };

        let query: fn(Invocation) -> Query = if is_read { Query::Read } else { Query::Command };
        if target != "all" {
            if !peers.nodes().iter().any(|node| node.name == target) {
                return Err(format!("The cluster has no node '{target}'."));
            }
            if !is_cluster_command && !is_read {
                command.words.insert(0, LOCAL_PREFIX.to_owned());
            }
            let answer = remote::query::<Result<String, String>>(peers, target, &query(command)).await;
            *out += &answer.map_err(|error| remote::no_answer(target, &error))??;
            return Ok(());
        }

        if is_cluster_command {
            return Err("Run 'cluster' commands on one node only.".into());
        }
        let mut failures = String::new();
        for (name, answer) in
            remote::query_all::<Result<String, String>>(peers, |node| !node.is_witness, &query(command)).await
        {
            match answer {
                Ok(Ok(text)) => *out += &format!("# node {name}\n{text}"),
                Ok(Err(text)) => failures += &format!("# node {name}\n{text}"),
                Err(error) => failures += &format!("# {}\n", remote::no_answer(&name, &error)),
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }
}
