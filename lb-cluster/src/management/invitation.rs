//! Adds a node to the cluster by invitation. The inviting node takes three steps:
//!
//! 1. `cluster invite` issues a one-time token.
//! 2. The new machine *redeems* the token, and receives the configuration and the *directory* of members and their
//!    keys.
//! 3. Once the new node runs, it requests admission. Its public key is *pinned* (trusted from then on) through the Raft
//!    log, and it becomes a voter.
//!
//! `pins` is this node's trust store. It has the node's own key (`me`), and under a lock (`trust`) the directory and
//! the open invitations.

use super::{Management, ManagementError};
use crate::runtime::{now, since, sleep, wall_millis};
use crate::state::{Member, Pinned, Record};
use crate::status::membership::{self, replaces_lost_peer};
use crate::transport::join::{Application, Token, Welcome, is_node_name};
use crate::transport::trust::{Invitation, Secret};
use lb_proxy::change::deploy::{ConfigStore, Selection, Stored};
use lb_wire::process::Severity;
use std::fmt::Write;
use std::net::IpAddr;
use std::time::Duration;

const DEFAULT_SECONDS: u64 = 3600;
const MAX_SECONDS: u64 = 7 * 86_400;
pub(super) const MAX_NODES: usize = 15;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for an election to end, or for the replaced node to send a message.
const ADDABLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for a silent node to be reported as unreachable. On a follower, that takes several request timeouts.
const SILENT_NODE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The options of `cluster invite`.
struct InviteOptions {
    witness: bool,
    /// The only address from which the token may be used.
    source: Option<IpAddr>,
    /// Lifetime of the token.
    seconds: u64,
}

impl InviteOptions {
    fn parse(args: &[String]) -> Result<Self, ManagementError> {
        let mut options = Self { witness: false, source: None, seconds: DEFAULT_SECONDS };
        let mut words = args.iter().map(String::as_str);
        while let Some(word) = words.next() {
            match word {
                "witness" => options.witness = true,
                "from" => {
                    let value = words.next().unwrap_or_default();
                    options.source = Some(value.parse().map_err(|_| ManagementError::InvalidSource)?);
                }
                "valid" => {
                    let value = words.next().unwrap_or_default();
                    options.seconds = value.parse().map_err(|_| ManagementError::InvalidLifetime)?;
                    if !(1..=MAX_SECONDS).contains(&options.seconds) {
                        return Err(ManagementError::InvalidLifetime);
                    }
                }
                _ => return Err(ManagementError::UnknownOption(word.to_owned())),
            }
        }
        Ok(options)
    }
}

impl Management {
    /// Runs `cluster invite`.
    pub(super) async fn invite(&self, args: &[String]) -> Result<String, ManagementError> {
        let pins = self.pins()?;
        if pins.me.member.witness {
            return Err(ManagementError::WitnessCannotInvite);
        }
        let name = match args.first() {
            Some(name) if is_node_name(name) => name.as_str(),
            _ => return Err(ManagementError::InvalidName),
        };
        if args[1..] == ["cancel"] {
            return self.cancel(name).await;
        }

        let InviteOptions { witness, source, seconds } = InviteOptions::parse(&args[1..])?;
        self.wait_until_addable(&Member { name: name.into(), witness, ..pins.me.member.clone() }).await?;

        let mut secret = Secret::default();
        getrandom::fill(&mut secret)?;
        let invitation = Invitation {
            name: name.into(),
            witness,
            source,
            secret_hash: openssl::sha::sha256(&secret),
            expires: wall_millis() + seconds * 1000,
            used_by: None,
        };
        pins.trust().invite(invitation, wall_millis())?;
        self.save().await?;

        self.observer.events.record(Severity::Notice, format!("invited {name} for {seconds} s."));
        Ok(Token { name: name.into(), inviter: pins.me.clone(), secret }.encode() + "\n")
    }

    async fn cancel(&self, name: &str) -> Result<String, ManagementError> {
        let is_open =
            |invitation: &mut Invitation| invitation.name == name && wall_millis() < invitation.expires;
        let cancelled = self.pins()?.trust().invitations.extract_if(.., is_open).count();
        if cancelled == 0 {
            return Err(ManagementError::NothingToCancel(name.to_owned()));
        }

        self.save().await?;
        self.observer.events.record(Severity::Notice, format!("cancelled the invitation of {name}."));
        Ok(format!("The token of {name} no longer works.\n"))
    }

    /// Runs `show cluster invitations`.
    pub(super) fn invitations(&self) -> Result<String, ManagementError> {
        let invitations = self.pins()?.trust().invitations.clone();
        let now = wall_millis();

        let mut text = String::new();
        for Invitation { name, witness, source, expires, used_by, .. } in invitations {
            if now >= expires {
                continue;
            }
            let state = match (used_by, source) {
                (Some(node), _) => format!("used from {}", node.member.address.ip()),
                (None, Some(source)) => format!("open to {source}"),
                (None, None) => "open".to_owned(),
            };
            let kind = if witness { " (witness)" } else { "" };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{name}{kind}: {state}, for {} s", (expires - now) / 1000);
        }
        Ok(if text.is_empty() { "This node has no open invitation.\n".into() } else { text })
    }

    async fn wait_until_addable(&self, member: &Member) -> Result<(), ManagementError> {
        let began = now();
        loop {
            let Err(error) = self.check_addable(member) else { return Ok(()) };
            let may_be_down = matches!(error, ManagementError::NameInUse(_)) && self.is_silent(&member.name);
            let limit = if may_be_down { SILENT_NODE_TIMEOUT } else { ADDABLE_TIMEOUT };
            if since(began) >= limit {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the member `name` has sent no message for [`ADDABLE_TIMEOUT`].
    fn is_silent(&self, name: &str) -> bool {
        let report = self.observer.report();
        let silence =
            report.nodes.iter().find(|node| node.name == name).and_then(|node| node.last_contact_ms);
        silence.is_some_and(|millis| Duration::from_millis(millis) >= ADDABLE_TIMEOUT)
    }

    /// Checks that `member` can be added, and would replace no running node.
    fn check_addable(&self, member: &Member) -> Result<(), ManagementError> {
        let report = self.observer.report();
        let name = &member.name;
        let existing = report.nodes.iter().find(|node| node.name == *name);
        if existing.is_some_and(|node| node.reachable != Some(false)) {
            return Err(ManagementError::NameInUse(name.clone()));
        }
        if existing.is_none() && report.nodes.len() >= MAX_NODES {
            return Err(ManagementError::ClusterFull);
        }

        if report.quorum || replaces_lost_peer(&report, member) {
            Ok(())
        } else if report.pair.is_some_and(|pair| pair.alone) {
            Err(ManagementError::ServingAlone)
        } else {
            Err(ManagementError::NoQuorum)
        }
    }

    /// Accepts a new node's token, and returns the members' keys and the configuration with which that node starts.
    pub(super) async fn redeem(
        &self,
        Application { secret, address, key }: Application,
    ) -> Result<Welcome<Stored>, ManagementError> {
        let pins = self.pins()?;
        self.follow_log(pins).await;

        // Redeem the token on a copy first, so that a failure of the next steps does not use it up.
        let member = pins.trust().clone().redeem(&secret, address, key, wall_millis())?;
        self.wait_until_addable(&member).await?;
        let is_push_on_trial = self.observer.files.register().trial.is_some();
        if is_push_on_trial {
            return Err(ManagementError::PushOnTrial);
        }

        let selection = if member.witness { Selection::Witness } else { Selection::Needed };
        let stored = self.observer.files.store().read(selection).await?;
        pins.trust().redeem(&secret, address, key, wall_millis())?;
        self.save().await?;
        self.observer
            .events
            .record(Severity::Notice, format!("{} at {address} has used its token.", member.name));

        // If this node has only just joined, its own key may be missing from its directory. Add the key, because the
        // new node must trust this one in order to request admission.
        let mut directory = pins.trust().directory.clone();
        directory.members = pins.listed();
        directory.keys.retain(|known| known.member.name != pins.me.member.name);
        directory.keys.push(pins.me.clone());
        Ok(Welcome { member, directory, stored })
    }

    /// Pins the key of a node that has used its token, and makes it a voter. The node repeats its request until this
    /// succeeds.
    pub(super) async fn admit(&self, name: &str) -> Result<(), ManagementError> {
        let pins = self.pins()?;
        let node = pins.trust().joining(wall_millis()).find(|node| node.member.name == name).cloned();
        let node = node.ok_or(ManagementError::NotInvited)?;
        let add = async || membership::admit(&self.observer, node.member.clone())?.await;

        // A two-node cluster that has lost one node has no quorum. Replace that node first, so that the keys can be
        // committed.
        if replaces_lost_peer(&self.observer.report(), &node.member) {
            add().await?;
        }

        // The founding node may not have committed its own key yet. Do that first, because the new node will trust only
        // the keys in the log.
        if pins.inviter.is_none() {
            self.commit_key(&pins.me).await?;
        }
        self.commit_key(&node).await?;
        add().await?;

        // Load the key from the log before removing the invitation, so that it stays trusted without a gap.
        self.follow_log(pins).await;
        pins.trust().invitations.retain(|invitation| invitation.name != name);
        self.observer.events.record(Severity::Notice, format!("{name} has joined the cluster."));
        self.save().await
    }

    /// Adds a node's key to the Raft log, unless it is there already.
    async fn commit_key(&self, key: &Pinned) -> Result<(), ManagementError> {
        if self.observer.replica.look(|state, _| state.keys().contains(key)) {
            return Ok(());
        }
        let decision = Record::Key(key.clone()).encode();
        let result = self.node()?.commit(decision, now() + COMMIT_TIMEOUT).await;
        result.map_err(|error| ManagementError::KeyNotCommitted(error.reason()))?;
        Ok(())
    }
}
