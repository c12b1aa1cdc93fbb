//! The nodes, the log and the stream of rules' writes, as lb-cluster's `replication` uses them.

use super::files::{Files, LOOPBACK};
use super::node::{Node, through_postcard};
use super::site::Plan;
use crate::{
    Command, Digest, Event, Key, Member, Queued, Site, Stamp, Stored, Table, Ticket, Update, Written,
};
use fastrand::Rng;
use lb_wire::change::Change;
use std::ops::Bound;

/// Maximum difference between two clocks, in microseconds.
const MAX_SKEW: Stamp = 200_000;

/// Every update removes expired records. If none comes within this many milliseconds, the leader commits an empty one.
const GARBAGE_DELAY: u64 = 5000;

/// Maximum time in microseconds after which a node starts with an older table than it had.
const MAX_REPEAT_DELAY: Stamp = 200_000_000;

/// Number of deliveries after which the nodes are taken to report to each other for ever.
const MAX_DELIVERIES: usize = 1000;

pub struct Network {
    pub random: Rng,
    pub nodes: Vec<Node>,
    /// The table after each entry of the log.
    log: Vec<Table>,
    pub time: Stamp,
    skews: Vec<Stamp>,
    next_member: Member,
    /// The node that a partition separates from the others.
    pub cut_off: Option<usize>,
    /// The node that is slow to follow the log.
    pub lagging: Option<usize>,
    /// Whether a rule's write has not crossed the partition.
    pub has_withheld_writes: bool,
    pub is_on_trial: bool,
}

#[derive(Clone, Copy)]
enum Delivery {
    Follow,
    Commit,
    SendWrites,
}

impl Network {
    pub fn new(mut random: Rng, files: &Files, size: usize) -> Self {
        let mut network = Self {
            skews: (0..size).map(|_| random.u64(..MAX_SKEW)).collect(),
            random,
            nodes: Vec::new(),
            log: vec![Table::default()],
            time: 1_800_000_000_000_000,
            next_member: size as Member + 1,
            cut_off: None,
            lagging: None,
            has_withheld_writes: false,
            is_on_trial: false,
        };
        if size == 1 {
            network.nodes.push(Node::start_alone(files, network.time));
        } else {
            network.nodes =
                (0..size).map(|node| network.boot(node, node as Member + 1, 0, None, files)).collect();
            network.set_members((1..=size as Member).collect());
        }
        network
    }

    pub fn is_alone(&self) -> bool {
        self.nodes.len() == 1
    }

    pub fn table(&self) -> &Table {
        if self.is_alone() { self.nodes[0].owner.table() } else { &self.log[self.last_index()] }
    }

    fn last_index(&self) -> usize {
        self.log.len() - 1
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running).collect()
    }

    /// Returns whether all nodes run, and reach each other.
    pub fn is_whole(&self) -> bool {
        self.cut_off.is_none() && self.nodes.iter().all(|node| node.is_running)
    }

    /// Returns the other running nodes on the same side of the partition as `node`.
    fn peers(&self, node: usize) -> Vec<usize> {
        let is_peer =
            |other: &usize| *other != node && self.cut_off.is_none_or(|cut| cut != node && cut != *other);
        self.running().into_iter().filter(is_peer).collect()
    }

    pub fn has_quorum(&self, node: usize) -> bool {
        self.nodes[node].is_running && 2 * (self.peers(node).len() + 1) > self.nodes.len()
    }

    /// Returns whether `node` has received all that has happened on the others.
    pub fn is_informed(&self, node: usize) -> bool {
        let is_silent = |other: usize| other == node || self.due_events(other).is_empty();
        self.nodes[node].is_running
            && self.nodes[node].applied == self.last_index()
            && !self.has_withheld_writes
            && (0..self.nodes.len()).all(is_silent)
    }

    pub fn has_empty_queues(&self) -> bool {
        self.nodes.iter().all(|node| node.owner.queue_length() == 0)
    }

    pub fn pass_time(&mut self, microseconds: Stamp) {
        self.time += microseconds;
        for (node, skew) in self.nodes.iter_mut().zip(&self.skews).filter(|(node, _)| node.is_running) {
            node.plan.time.set(self.time + skew);
            node.owner.advance(&node.plan);
        }
    }

    fn boot(&self, node: usize, id: Member, index: usize, stored: Option<Stored>, files: &Files) -> Node {
        let plan = Plan::new(files, self.time + self.skews[node]);
        let node = Node::start_member(id, &self.log[index], stored, plan);
        Node { applied: index, live_after: self.last_index(), ..node }
    }

    pub fn stop(&mut self, node: usize) {
        self.nodes[node].is_running = false;
        self.lagging.take_if(|lagging| *lagging == node);
    }

    /// Starts `node` with what it has stored. Its replica may lack the last few entries that it had applied.
    pub fn start(&mut self, node: usize, files: &Files) {
        let Node { owner, plan, applied, .. } = &self.nodes[node];
        // Without the records, which are idle by then, the table would take repeated reports for edits.
        let has_been_down_long = self.time > plan.now() + MAX_REPEAT_DELAY;
        let lost = if has_been_down_long || self.random.bool() { 0 } else { self.random.usize(..4) };
        self.nodes[node] =
            self.boot(node, owner.member(), applied.saturating_sub(lost), Some(owner.stored()), files);
        self.connect(node);
    }

    /// Adds a member with `files`, and removes `node` before or after that.
    pub fn replace(&mut self, node: usize, files: &Files) {
        let mut members = self.table().members().to_vec();
        members.push(self.next_member);
        let old = self.nodes[node].owner.member();
        let absent = if self.random.bool() { vec![old, self.next_member] } else { Vec::new() };
        self.set_members(members.iter().copied().filter(|member| !absent.contains(member)).collect());
        members.retain(|member| *member != old);
        self.set_members(members);

        self.stop(node);
        let index = if self.random.bool() { 0 } else { self.last_index() };
        self.nodes[node] = self.boot(node, self.next_member, index, None, files);
        self.next_member += 1;
        self.connect(node);
    }

    pub fn heal(&mut self) {
        self.has_withheld_writes = false;
        if let Some(node) = self.cut_off.take() {
            self.connect(node);
        }
    }

    /// Exchanges all writes of rules between `node` and its peers.
    fn connect(&mut self, node: usize) {
        for peer in self.peers(node) {
            for (from, to) in [(peer, node), (node, peer)] {
                let writes = self.nodes[from].owner.writes_from(Bound::Unbounded);
                let writes =
                    writes.map(|(key, written, digest)| (key.clone(), written.clone(), digest)).collect();
                self.receive(to, &writes);

                let ended = self.nodes[from].owner.ended_from(Bound::Unbounded);
                let ended = ended.map(|(key, version)| (key.clone(), version)).collect();
                let Node { owner, plan, .. } = &mut self.nodes[to];
                owner.end_writes(plan, ended);
            }
        }
    }

    fn receive(&mut self, node: usize, writes: &Vec<(Key, Written, Digest)>) {
        let writes = through_postcard(writes)
            .into_iter()
            .map(|(key, written, digest)| (key, written, Some(digest).filter(|digest| *digest != 0)));
        let Node { owner, plan, .. } = &mut self.nodes[node];
        owner.merge(plan, writes.collect());
    }

    /// Commits a command that `node` has received, or queues it if there is no quorum.
    pub fn command(&mut self, node: usize, change: &Change, deadline: Option<u64>) {
        if self.is_alone() {
            return self.nodes[node].command_alone(change, deadline);
        }

        let has_quorum = self.has_quorum(node);
        let Node { owner, plan, .. } = &mut self.nodes[node];
        let local = [change.server().is_some_and(|(_, server)| server == LOOPBACK)];
        let command = Command { deadline, local: &local, ..Command::new(std::slice::from_ref(change)) };
        let events = owner.draft(plan, command);
        if has_quorum {
            let revision = Some(owner.table().revision());
            self.commit(node, revision, events);
            self.follow(node, self.last_index(), &[]);
        } else {
            owner.enqueue(plan, events);
        }
    }

    fn set_members(&mut self, members: Vec<Member>) {
        let mut table = self.log[self.last_index()].clone();
        table.set_members(members);
        self.log.push(table);
    }

    fn commit(&mut self, node: usize, revision: Option<u64>, events: Vec<Event>) {
        let update = Update { now: self.nodes[node].plan.wall_millis(), revision, events };
        let mut table = self.table().clone();
        table.commit(&through_postcard(&update)).unwrap();
        self.log.push(table);
    }

    fn follow(&mut self, node: usize, index: usize, committed: &[Ticket]) {
        // A snapshot shares no memory with the table that the node has.
        let is_snapshot = self.random.u8(..16) == 0;
        let table = if is_snapshot { through_postcard(&self.log[index]) } else { self.log[index].clone() };
        let node = &mut self.nodes[node];
        node.owner.follow(&node.plan, table, committed, node.applied >= node.live_after);
        node.applied = index;
    }

    /// Returns the next batch from the queue of `node`: its commands, or else its edits.
    fn due_events(&self, node: usize) -> Vec<(Ticket, &Queued)> {
        let (commands, edits): (Vec<_>, _) =
            self.nodes[node].owner.queued().partition(|(_, queued)| queued.event.written().is_some());
        if !commands.is_empty() || self.is_on_trial { commands } else { edits }
    }

    fn commit_queued(&mut self, node: usize) {
        self.follow(node, self.last_index(), &[]);
        let batch = self.due_events(node).into_iter().map(|(ticket, queued)| (ticket, queued.event.clone()));
        let (tickets, events): (Vec<Ticket>, Vec<Event>) = batch.unzip();
        self.commit(node, None, events);
        // If the outcome is unknown, the events stay queued and are repeated.
        if self.random.u8(..16) != 0 {
            self.follow(node, self.last_index(), &tickets);
        }
    }

    fn possible_deliveries(&self) -> Vec<(usize, Delivery)> {
        let mut possible = Vec::new();
        for node in self.running() {
            let has_log = self.has_quorum(node) && self.lagging != Some(node);
            if has_log && self.nodes[node].applied < self.last_index() {
                possible.push((node, Delivery::Follow));
            }
            if has_log && !self.due_events(node).is_empty() {
                possible.push((node, Delivery::Commit));
            }
            if self.nodes[node].owner.has_unsent() {
                possible.push((node, Delivery::SendWrites));
            }
        }
        possible
    }

    /// Delivers all messages that can be delivered, in a random order.
    pub fn deliver(&mut self) {
        if self.is_alone() {
            let Node { owner, plan, .. } = &mut self.nodes[0];
            return owner.commit_alone(plan, self.is_on_trial);
        }

        let leader = (0..self.nodes.len()).find(|node| self.has_quorum(*node));
        if let Some(leader) = leader
            && self.table().has_garbage(self.nodes[leader].plan.wall_millis() - GARBAGE_DELAY)
        {
            self.commit(leader, None, Vec::new());
        }

        for _ in 0..MAX_DELIVERIES {
            let possible = self.possible_deliveries();
            let Some((node, delivery)) = self.random.choice(possible) else { return };
            match delivery {
                Delivery::Follow => {
                    let index = self.random.usize(self.nodes[node].applied + 1..self.log.len());
                    self.follow(node, index, &[]);
                }
                Delivery::Commit => self.commit_queued(node),
                Delivery::SendWrites => {
                    let writes = self.nodes[node].owner.take_unsent();
                    self.has_withheld_writes |= self.cut_off.is_some();
                    for peer in self.peers(node) {
                        self.receive(peer, &writes);
                    }
                }
            }
        }
        panic!("the nodes keep committing events");
    }
}
