//! Runs one runtime API command: looks it up, checks the client's privileges and applies its change.
//!
//! A command is built in, or comes from a module, a script or the *extension* (the program's `cluster`
//! commands). Before a command uses *shared* state, which Raft replicates, this node catches up with the leader's log.

use super::{DENIED, MessageLevel, NEEDS_CLUSTER_WRITE, Session};
use crate::admin::audit::Origin;
use crate::admin::command::{self, Call, Command, Outcome};
use crate::admin::execute::{Actor, AdminError, Role, Timing, execute_until};
use crate::admin::{broadcast, suggest, timers};
use crate::extension;
use lb_proxy::change::{COMMIT_TIMEOUT, CommitError};
use lb_proxy::model::module::{CommandOutput, CommandSpec};
use lb_proxy::model::written::Cause;
use lb_wire::change::Timer;
use lb_wire::thread::Label;
use std::io;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};

/// Execution parameters of one command.
#[derive(Clone, Copy)]
struct ExecOptions<'a> {
    /// Whether the command applies to all cluster nodes.
    shared: bool,
    /// Set if this node may be missing recent changes made in the cluster. The text explains why.
    catch_up_error: Option<&'a str>,
    /// Deadline for committing the change.
    deadline: Instant,
    /// Time after which the change is undone (`--for`).
    lifetime: Option<Duration>,
}

/// Prefix that restricts a command to this node.
pub(super) const LOCAL_PREFIX: &str = "@local";
/// Maximum number of words in a command.
const MAX_ARGS: usize = 64;
/// Maximum attempts of `prepare map` or `prepare acl` to allocate a new version number. An attempt can fail
/// when another runtime API session prepares a version at the same time.
const MAX_PREPARE_ATTEMPTS: usize = 8;

impl Session<'_> {
    /// Runs one command. Returns true if it ends the session.
    pub(super) async fn execute_on_this_node(
        &mut self,
        words: &[String],
        payload: Option<&str>,
        out: &mut String,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        if words.is_empty() {
            return Ok(false);
        }
        if words.len() > MAX_ARGS {
            let text = format!("Too many arguments. Commands must have at most {MAX_ARGS} arguments.");
            self.message(MessageLevel::Error, &text, out);
            return Ok(false);
        }

        let is_local = words.first().is_some_and(|word| word == LOCAL_PREFIX);
        let words = if is_local { words.get(1..).unwrap_or_default() } else { words };
        let (lifetime, words) =
            match timers::split_prefix(words, is_local && self.context.authority.is_shared()) {
                Ok(parts) => parts,
                Err(reason) => {
                    self.message(MessageLevel::Error, reason, out);
                    return Ok(false);
                }
            };
        let extension = &self.context.extension;

        // A built-in command takes precedence over a module's command of the same name, unless it is only a
        // stub that reports "not supported". A longer name wins over a shorter one.
        let module_command = if extension.command(words).is_none() { CommandSpec::find(words) } else { None };
        let is_overridden = |command: &command::Command| {
            module_command.is_some_and(|(spec, _)| {
                command::is_unsupported(command) || spec.words.len() > command.words.len()
            })
        };
        let Some(command) = command::find(words).filter(|command| !is_overridden(command)) else {
            if let Some((spec, args)) = module_command {
                let outcome = self.run_module_command(spec, args, words, is_local).await;
                return self.print(outcome, out, stream).await;
            }
            let is_one_of_many = is_local && self.context.authority.is_shared();
            let cause = if is_one_of_many { Cause::LocalCommand } else { Cause::Client };
            let mut hooks =
                lb_proxy::model::module::all().iter().filter_map(|module| module.scripted.as_ref());
            if let Some(command) =
                hooks.find_map(|hooks| (hooks.command)(&self.context.active_plan.plan(), words, cause))
            {
                self.run_script(command, out, stream).await?;
                return Ok(false);
            }
            match extension.command(words) {
                Some(command) => match self.execute_extension(command, is_local, words, payload).await {
                    Ok(text) => out.push_str(&text),
                    Err(text) => self.message(MessageLevel::Error, &text, out),
                },
                None => {
                    self.mark_failed(out);
                    self.message(MessageLevel::Info, &suggest::unknown(words, extension), out);
                }
            }
            return Ok(false);
        };

        if let Some(reason) = self.refusal(command, words) {
            self.message(MessageLevel::Error, reason, out);
            return Ok(false);
        }

        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let shared = !is_local && self.context.authority.is_shared();
        // Do not wait for the leader if a node has not answered `@sum`: it may be the leader, and would time out again.
        let has_unresponsive_node = self.totals.as_ref().is_some_and(|totals| !totals.missing.is_empty());
        let catch_up_error = if shared && command::is_shared(words) && !has_unresponsive_node {
            self.context.authority.catch_up(deadline).await.err()
        } else {
            None
        };

        let options = ExecOptions { shared, catch_up_error: catch_up_error.as_deref(), deadline, lifetime };
        let mut result = self.run_command(command, words, payload, options).await;
        for _ in 1..MAX_PREPARE_ATTEMPTS {
            if !matches!(result, Err(AdminError::VersionTaken)) {
                break;
            }
            result = self.run_command(command, words, payload, options).await;
        }

        let outcome = result.unwrap_or_else(|error| Outcome::Error(error.to_string()));
        let is_over = self.print(outcome, out, stream).await?;
        if let Some(error) = catch_up_error
            && command::warns_if_stale(words)
        {
            out.push_str(&format!("# this output may be stale: {error}\n"));
        }
        Ok(is_over)
    }

    /// Returns the reason why this session may not run a built-in command, if there is one.
    fn refusal(&self, command: &Command, words: &[String]) -> Option<&'static str> {
        if command::is_experimental(words) && !self.experimental {
            Some("This command is restricted to experimental mode only.")
        } else if command::is_expert(words) && !self.expert {
            Some("This command is restricted to expert mode only.")
        } else if command.level > self.level {
            Some(DENIED)
        } else {
            None
        }
    }

    /// Runs a command that a module provides. If the command is marked `is_broadcast` and succeeds, also runs
    /// it on the other cluster nodes.
    async fn run_module_command(
        &self,
        spec: &CommandSpec,
        args: &[String],
        words: &[String],
        is_local: bool,
    ) -> Outcome {
        let authority = &self.context.authority;
        let is_broadcast = spec.is_broadcast && !is_local && authority.is_shared();
        if spec.level > self.level {
            return Outcome::Error(DENIED.into());
        }
        // Without a quorum, the next holder may never receive a setting.
        if is_broadcast
            && broadcast::setting_of(words).is_some()
            && let Err(reason) = authority.catch_up(Instant::now() + COMMIT_TIMEOUT).await
        {
            return Outcome::Error(CommitError::NotCommitted(reason).to_string());
        }

        let output = label(spec.words).run(|| (spec.run)(&self.context.active_plan.plan(), args));
        let outcome = match output {
            CommandOutput::Dump(text) => Outcome::Dump(text),
            CommandOutput::Chunks(pieces) => Outcome::Chunks(pieces),
            CommandOutput::Info(text) => Outcome::Info(text),
            CommandOutput::Error(text) => Outcome::Error(text),
            CommandOutput::Deferred(result) => result.await.map(Outcome::Info).into(),
            _ => Outcome::Dump(String::new()),
        };

        if is_broadcast
            && !matches!(outcome, Outcome::Error(_))
            && let Err(text) = broadcast::repeat(self.context, words, self.level).await
        {
            return Outcome::Error(text);
        }
        outcome
    }

    /// Runs one command and applies the state change that it returns, if any, on this node or cluster-wide.
    async fn run_command(
        &self,
        command: &Command,
        words: &[String],
        payload: Option<&str>,
        options: ExecOptions<'_>,
    ) -> Result<Outcome, AdminError> {
        let shared = options.shared;
        let plan = self.context.active_plan.plan();
        let args = words.get(command.words.len()..).unwrap_or_default();
        let call = Call {
            context: self.context,
            plan: &plan,
            level: self.level,
            shared,
            generation_at_connect: self.generation_at_connect,
            args,
            payload,
            totals: self.totals.as_ref(),
        };

        let mut timing = options.lifetime.map(Timer::deadline_after).map_or(Timing::FromNow, Timing::Until);
        let (changes, output) = match label(command.words).run(|| (command.run)(&call)) {
            Outcome::Change(change) => (vec![change], Outcome::Dump(String::new())),
            Outcome::ChangeWithMessage(change, text) => (vec![change], Outcome::Info(text)),
            Outcome::ChangeWithOutput(change, output) => (vec![change], *output),
            Outcome::Changes(changes, text) => (changes, Outcome::Info(text)),
            Outcome::Purge(changes, output) => {
                timing = Timing::WhenIdle;
                (changes, Outcome::DeferredInfo(output))
            }
            outcome => return Ok(outcome),
        };

        let renamed = command::rename::RenamedStatistics::capture(&plan, &changes);
        let actor = Actor {
            by: &self.by,
            origin: Origin::Command { words, name_length: command.words.len() },
            role: Role::Admin,
            is_local: !shared,
        };
        execute_until(
            &self.context.active_plan,
            &*self.context.authority,
            &actor,
            changes,
            timing,
            options.catch_up_error,
            options.deadline,
        )
        .await?;
        if let Some(statistics) = renamed {
            statistics.restore(&self.context.active_plan.plan());
        }
        Ok(output)
    }

    /// Runs a command added by the program.
    async fn execute_extension(
        &self,
        command: &extension::Command,
        has_local_prefix: bool,
        words: &[String],
        payload: Option<&str>,
    ) -> Result<String, String> {
        if command.level > self.level {
            return Err(DENIED.into());
        }
        if command.writes && has_local_prefix {
            let text = format!(
                "'{LOCAL_PREFIX}' cannot be used with '{}', which always changes all nodes.",
                command.words.join(" ")
            );
            return Err(text);
        }
        if command.writes && !self.cluster_write {
            return Err(NEEDS_CLUSTER_WRITE.into());
        }

        let mut args = words.get(command.words.len()..).unwrap_or_default().to_vec();
        if let Some(payload) = payload {
            args.push(payload.to_owned());
        }
        (command.run)(args).await
    }
}

/// Names a command for the watchdog.
fn label(words: &[&str]) -> Label {
    Label::new(&format!("the command '{}'", words.join(" ")))
}
