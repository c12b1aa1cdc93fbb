//! Exchanges what stays in memory with the nodes of lb 0.8, which have protocols of their own for TLS files, ticket
//! secrets and broadcast commands. This module stores none of it.

use super::secrets::{OLDEST_OFFER, encode};
use crate::messages::broadcasts::{Command, Delta, Origins, Update};
use crate::messages::secrets::{Body, Record, SyncMessage, Version as RecordVersion};
use crate::runtime::{run_blocking, sleep, timeout};
use crate::state::{FeatureLevel, NodeId};
use futures_util::future::join_all;
use lb_consensus::raft::{Line, Node};
use lb_engine::admin::{broadcast, management};
use lb_overrides::{Digest, Key, Owner, Secret, Value, Version, Written};
use lb_proxy::change::ActivePlan;
use lb_proxy::compile::{Plan, pinned};
use lb_proxy::model::module::CommandSpec;
use lb_wire::change;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use xxhash_rust::xxh3::xxh3_64;

/// The name of the record with the ticket secrets.
const SEEDS: &str = "seeds";

/// Size in bytes at which no more records are added to a message.
const BATCH_SIZE: usize = 128 << 10;

const SYNC_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct OlderNodes {
    /// The number of calls of [`Self::wait_until_received_by`].
    requested: AtomicU64,
    wake: Notify,
    /// The members that run 0.8, each with the value of `requested` before its last complete exchange, plus one.
    synced: watch::Sender<BTreeMap<NodeId, u64>>,
    /// The broadcast commands that this process has run, as a version vector.
    origins: Mutex<Origins>,
}

impl OlderNodes {
    /// Returns false if `peer` runs 0.8, and this node has yet to receive its TLS files.
    pub(crate) fn is_synced_with(&self, peer: NodeId) -> bool {
        self.synced.borrow().get(&peer) != Some(&0)
    }

    /// Waits until `peer` has this node's TLS files, if it runs 0.8. Cancel safe.
    pub(crate) async fn wait_until_received_by(&self, peer: NodeId) {
        let request = self.requested.fetch_add(1, SeqCst) + 1;
        self.wake.notify_one();
        // This cannot fail, because `self` owns the sender.
        let _ =
            self.synced.subscribe().wait_for(|synced| synced.get(&peer).is_none_or(|it| *it > request)).await;
    }

    /// Exchanges the TLS files with the members that run 0.8, until none is left.
    pub(crate) async fn run(&self, node: &Node, active_plan: impl Fn() -> Option<Arc<ActivePlan>>) {
        let replica = node.replica();
        while replica.look(|state, _| state.overrides().is_none()) {
            let mut peers = node.status().proxy_peers();
            peers.retain(|peer, _| {
                replica.look(|state, _| {
                    state.fingerprints_of(*peer).is_some_and(|it| it.level < FeatureLevel::V0_9)
                })
            });
            self.synced.send_modify(|synced| {
                *synced = peers.keys().map(|peer| (*peer, synced.get(peer).copied().unwrap_or(0))).collect();
            });
            let Some(active_plan) = active_plan() else {
                sleep(SYNC_INTERVAL / 20).await;
                continue;
            };

            let request = self.requested.load(SeqCst);
            let exchanges = peers.into_iter().map(|(peer, member)| {
                let exchange = exchange(node.line(peer, member), Arc::clone(&active_plan));
                async move {
                    if exchange.await {
                        self.synced.send_modify(|synced| _ = synced.insert(peer, request + 1));
                    }
                }
            });
            join_all(exchanges.collect::<Vec<_>>()).await;
            // The timeout is the usual way to continue.
            let _ = timeout(SYNC_INTERVAL, self.wake.notified()).await;
        }
        self.synced.send_replace(BTreeMap::new());
    }

    /// Runs the broadcast commands of a node of 0.8 that this process has yet to run, and returns the response.
    pub(crate) async fn handle_broadcasts(&self, active_plan: Arc<ActivePlan>, update: Update) -> Update {
        let latest =
            |origins: &Origins, origin: &u64| origins.get(origin).map_or(0, |progress| progress.latest);
        let known = self.origins.lock().clone();
        let of_sender = update.delta.origins;
        let mut failure = None;
        let mut writes = Vec::new();
        // Otherwise the response shows which commands are missing.
        if update.delta.base.iter().all(|(origin, progress)| progress.latest <= latest(&known, origin)) {
            for command in
                update.delta.commands.into_iter().filter(|it| it.id.stamp > latest(&known, &it.id.origin))
            {
                if let Some(write) = setting_write(&command) {
                    writes.push(write);
                    continue;
                }
                let plan = active_plan.plan();
                let is_awaited = update.awaited == Some(command.id);
                let run =
                    management::run(async move { CommandSpec::run_broadcast(&plan, &command.words).await });
                if let Ok(Err(reason)) = run.await
                    && is_awaited
                {
                    failure = Some(reason);
                }
            }
            let mut origins = self.origins.lock();
            for (origin, progress) in &of_sender {
                origins.entry(*origin).or_default().latest = progress.latest.max(latest(&known, origin));
            }
        }

        if let Some(key) = update.reset_key {
            let version =
                Version { stamp: OLDEST_OFFER.saturating_sub(key.created), log_index: 0, origin: 1 };
            let written = Written { version, value: encode(&key.bytes), is_created: false };
            writes.push((Key::Secret(Secret::ResetKey), written, None));
        }
        let merge = move |owner: &mut Owner, plan: &Plan| {
            // The nodes of 0.8 keep an earlier write of a setting for their upgrade.
            let settings = writes.iter().filter(|(key, ..)| !matches!(key, Key::Secret(_)));
            for (key, ..) in settings {
                owner.resend(key.clone());
            }
            owner.merge(plan, writes);
        };
        run_blocking(move || active_plan.with_owner(merge)).await;

        // The sender must not take the commands of other nodes for received, so report only the origins that it has.
        let mut origins = self.origins.lock().clone();
        origins.retain(|origin, _| of_sender.contains_key(origin));
        for (origin, progress) in &mut origins {
            progress.latest = progress.latest.min(latest(&of_sender, origin));
        }
        let delta = Delta { base: Origins::new(), origins, commands: Vec::new() };
        Update { created: 1, delta, reset_key: update.reset_key, awaited: None, failure }
    }
}

/// Returns whether the peer has responded until neither node had anything to add.
async fn exchange(mut line: Line, active_plan: Arc<ActivePlan>) -> bool {
    let mut message = respond(Arc::clone(&active_plan), None).await;
    let mut previous_digests = None;
    loop {
        let Ok(response) = line.sync_secrets(message, REQUEST_TIMEOUT).await else { return false };
        let peer_digest = response.digest;
        message = respond(Arc::clone(&active_plan), Some(response)).await;
        let digests = Some((message.digest, peer_digest));
        if message.digest == peer_digest || std::mem::replace(&mut previous_digests, digests) == digests {
            return true;
        }
    }
}

/// Applies the records in `received`, and returns the digest of this node's. If the sender's differs, the result also has
/// their versions, and those that the sender lacks.
pub(crate) async fn respond(active_plan: Arc<ActivePlan>, received: Option<SyncMessage>) -> SyncMessage {
    let work = move |owner: &mut Owner, plan: &Plan| {
        let SyncMessage { digest: peer_digest, index: peer_index, notes } =
            received.clone().unwrap_or_default();
        import_records(owner, plan, notes);

        let records = export_records(owner);
        let digest =
            records.iter().fold(0, |digest, (name, record)| digest ^ version_hash(name, record.version));
        if received.is_none() || peer_digest == digest {
            return SyncMessage { digest, ..SyncMessage::default() };
        }

        let index = records.iter().map(|(name, record)| (name.clone(), record.version)).collect();
        let mut notes = Vec::new();
        if let Some(known) = peer_index.map(BTreeMap::from_iter) {
            let mut size = 0;
            for note in records.into_iter().filter(|(name, record)| known.get(name) < Some(&record.version)) {
                size += postcard::experimental::serialized_size(&note).unwrap_or(0);
                notes.push(note);
                if size >= BATCH_SIZE {
                    break;
                }
            }
        }
        SyncMessage { digest, index: Some(index), notes }
    };
    run_blocking(move || active_plan.with_owner(work)).await
}

/// Puts the records of 0.8 in force, and queues its CAs and CRLs for the table.
pub(crate) fn import_records(owner: &mut Owner, plan: &Plan, records: Vec<(String, Record)>) {
    let mut writes = Vec::new();
    let mut commands = Vec::new();
    for (name, Record { version, body }) in records {
        let version = Version {
            stamp: version.count.saturating_mul(1000),
            log_index: 0,
            origin: version.node.0.max(1),
        };
        let (key, value, has_ended) = match &body {
            Body::Seeds(seeds, created) => {
                (Key::Secret(Secret::TicketSeeds), encode(&(seeds, created)), false)
            }
            Body::File(copy) => {
                // An earlier command is in force only on the content that it has replaced.
                let has_ended = version.stamp < owner.started_at()
                    && ![0, copy.base].contains(&plan.store.file_hash(&name));
                let key = Key::Tls(name);
                let is_new = owner.written(&key).is_none_or(|known| known.version < version);
                if copy.is_public() && is_new && !has_ended {
                    commands.push(owner.draft_dated(plan, key.clone(), encode(copy), version.stamp));
                }
                (key, encode(copy), has_ended)
            }
        };
        let written = Written { version, value, is_created: false };
        if has_ended && owner.written(&key).is_none() {
            owner.inherit_write(plan, key, written, true);
        } else if !has_ended {
            writes.push((key, written, None));
        }
    }
    owner.merge(plan, writes);
    owner.enqueue(plan, commands);
}

/// Returns the write for a broadcast command that changes a setting. It keeps its date, because 0.8 repeats old ones.
fn setting_write(command: &Command) -> Option<(Key, Written, Option<Digest>)> {
    let key = broadcast::setting_of(&command.words)?;
    let argument = command.words.get(4);
    let value = match key {
        Key::DynamicCookie(_) => Value::Variable(change::Value::Bool(command.words.first()? == "enable")),
        Key::DynamicCookieKey(_) => Value::Entry(argument.cloned()),
        _ => Value::Variable(change::Value::Int(argument?.parse().ok()?)),
    };
    let version = Version { stamp: command.id.stamp.saturating_mul(1000), log_index: 0, origin: 1 };
    Some((key, Written { version, value, is_created: false }, None))
}

fn export_records(owner: &Owner) -> Vec<(String, Record)> {
    let mut keys = owner.keys_from(&Key::Tls(String::new()), |key| matches!(key, Key::Tls(_)));
    keys.insert(Key::Secret(Secret::TicketSeeds));
    let record = |key: Key| {
        let Written { version, value: Value::File(bytes), .. } = owner.written(&key)? else { return None };
        let version = RecordVersion { count: version.stamp / 1000, node: NodeId(version.origin) };
        Some(match key {
            Key::Tls(name) => (name, Record { version, body: Body::File(postcard::from_bytes(bytes).ok()?) }),
            _ => {
                let (seeds, created) = postcard::from_bytes(bytes).ok()?;
                (SEEDS.to_owned(), Record { version, body: Body::Seeds(seeds, created) })
            }
        })
    };
    keys.into_iter().filter_map(record).collect()
}

/// Hashes a record's name and version for the digest. The text is part of the protocol.
fn version_hash(name: &str, RecordVersion { count, node }: RecordVersion) -> u64 {
    xxh3_64(format!("({}, {count}, NodeId({}))", pinned::text(&name), node.0).as_bytes())
}

/// Returns a write that lb 0.8 could not decode as one of a variable that cannot exist. A node of 0.8 keeps that, and
/// passes it on. `configured` is the digest of what this node's files set for the key.
pub(super) fn disguise(key: Key, mut written: Written, configured: Digest) -> (Key, Written) {
    if let Value::Entries { values, .. } = &written.value {
        written.value = Value::Entry(values.first().cloned().flatten());
    }
    if matches!(
        key,
        Key::Entry { .. } | Key::Variable(_) | Key::Server { .. } | Key::Frontend(_) | Key::DnsSlot { .. }
    ) {
        return (key, written);
    }
    let bytes = postcard::to_allocvec(&(&key, &written.value, configured)).unwrap_or_default();
    (
        Key::Variable(format!("\0{key}")),
        Written { value: Value::Variable(change::Value::Bin(bytes)), ..written },
    )
}

/// Reverses [`disguise`].
pub(crate) fn reveal(key: Key, written: Written) -> (Key, Written, Option<Digest>) {
    if let (Key::Variable(name), Value::Variable(change::Value::Bin(bytes))) = (&key, &written.value)
        && name.starts_with('\0')
        && let Ok((key, value, configured)) = postcard::from_bytes(bytes)
    {
        return (key, Written { value, ..written }, Some(configured));
    }
    (key, written, None)
}
