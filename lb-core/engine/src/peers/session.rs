//! Session between two peers, which exchange table updates. Each message has a class, a type and
//! usually a length.
//!
//! Besides ordinary updates, a session can carry a *resync*, which is a full copy of the tables, and *late updates*.
//! Those are the changes that the remaining connections of a replaced worker make after it has sent its tables.

use super::{Resync, SectionState};
use lb_proxy::base::table::wire::{DICTIONARY_SIZE, Definition, Part, put_varint, take_u32, take_varint};
use lb_proxy::base::table::{Entry, Table};
use lb_wire::net::{Buffer, Io};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Idle time after which a heartbeat is sent.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Time without input after which a peer is considered dead.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of bytes to buffer before sending a batch of messages.
const BATCH_SIZE: usize = 16_384;
/// Maximum size of a received message, in bytes.
const MAX_MESSAGE_LEN: usize = 65_536;

/// Message classes.
const CLASS_CONTROL: u8 = 0;
const CLASS_ERROR: u8 = 1;
const CLASS_STICK_TABLE: u8 = 10;

/// Control message types.
const RESYNC_REQUEST: u8 = 0;
const RESYNC_FINISHED: u8 = 1;
const RESYNC_PARTIAL: u8 = 2;
const RESYNC_CONFIRM: u8 = 3;
const MSG_HEARTBEAT: u8 = 4;
/// Announces the late updates of a replaced worker. Only lb's own workers exchange it.
const LATE_UPDATES: u8 = 0x7f;

/// Stick table message types. Incremental updates omit the update ID, which is the previous one
/// plus 1. Timed updates carry the entry's remaining lifetime.
const UPDATE: u8 = 0x80;
const INCREMENTAL_UPDATE: u8 = 0x81;
const DEFINE: u8 = 0x82;
const SWITCH: u8 = 0x83;
const UPDATE_ACK: u8 = 0x84;
const TIMED_UPDATE: u8 = 0x85;
const TIMED_INCREMENTAL_UPDATE: u8 = 0x86;

/// Cause of a session's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionEnd {
    /// The connection was closed or failed.
    Lost,
    /// The peer sent nothing within the timeout.
    Timeout,
    /// A newer session with the same peer superseded this one.
    Replaced,
    /// The peer sent a malformed message.
    ProtocolError,
    /// The session was opened only to send a full resync, and the peer has confirmed receiving it.
    ResyncConfirmed,
}

/// The state of a session that carries the late updates of a replaced worker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LateUpdates {
    /// This process is the replaced worker, and is writing its update log.
    Sending,
    /// This process has written all its updates, and waits for the confirmation.
    Sent,
    /// This process is the new worker, and adopts the updates that it receives.
    Receiving,
}

/// A table as defined by the remote peer.
struct RemoteTable {
    definition: Definition,
    /// Local table with the same name.
    table: Arc<Table>,
    /// ID of the last update received.
    last_update_id: u32,
    /// Whether the last update still needs to be acknowledged.
    needs_ack: bool,
}

/// Progress of a full resync being sent to the peer.
#[derive(Default)]
struct ResyncCursor {
    /// Index of the table that is being sent.
    table: usize,
    /// Index of the table's next partition. Entries are fetched one partition at a time.
    partition: usize,
    /// The unsent entries of the current partition.
    entries: std::vec::IntoIter<Arc<Entry>>,
}

pub(super) struct Session<'h> {
    state: &'h SectionState,
    peer: usize,
    /// ID of this session.
    session_id: u64,
    io: Io,
    input: Buffer,
    out: Vec<u8>,
    /// Number of bytes of `out` that have been written.
    sent: usize,
    /// Control messages waiting to be sent.
    pending_control: Vec<u8>,
    /// Index and part of the last table announced to the peer. The peer applies the updates that follow to this table.
    announced_table: Option<(usize, Part)>,
    /// ID of the last update sent, per table.
    last_sent: Vec<u64>,
    /// The full resync that is being sent, which the peers protocol calls teaching.
    resync_cursor: Option<ResyncCursor>,
    /// Whether the session exists only to send a full resync.
    resync_only: bool,
    late_updates: Option<LateUpdates>,
    /// Whether this side has requested a resync in this session.
    resync_requested: bool,
    remote_tables: HashMap<u64, RemoteTable>,
    /// The peer's ID of the table to which its updates apply. While this is `None`, updates are ignored.
    current_remote_table: Option<u64>,
    /// Strings that the peer has sent once, and then refers to by number.
    dictionary: Box<[Option<Arc<str>>; DICTIONARY_SIZE]>,
    last_received_at: Instant,
    last_sent_at: Instant,
}

impl<'h> Session<'h> {
    pub(super) fn new(state: &'h SectionState, peer: usize, session_id: u64, io: Io) -> Self {
        let now = Instant::now();
        Self {
            state,
            peer,
            session_id,
            io,
            input: Buffer::new(MAX_MESSAGE_LEN),
            out: Vec::with_capacity(BATCH_SIZE),
            sent: 0,
            pending_control: Vec::new(),
            announced_table: None,
            last_sent: state.acked.borrow().get(peer).cloned().unwrap_or_default(),
            resync_cursor: None,
            resync_only: false,
            late_updates: None,
            resync_requested: false,
            remote_tables: HashMap::new(),
            current_remote_table: None,
            dictionary: Box::new([const { None }; DICTIONARY_SIZE]),
            last_received_at: now,
            last_sent_at: now,
        }
    }

    /// Makes this a session that only sends a full copy of the stick tables. It ends when the peer confirms
    /// receipt.
    pub(super) fn for_resync(mut self) -> Self {
        self.resync_only = true;
        self
    }

    /// Like [`Self::for_resync`], but sends the update log instead of the tables.
    pub(super) fn for_late_updates(mut self) -> Self {
        self.pending_control.extend([CLASS_CONTROL, LATE_UPDATES]);
        self.late_updates = Some(LateUpdates::Sending);
        self.for_resync()
    }

    /// Runs the session until the connection ends. `rest` holds bytes already read during the
    /// handshake.
    pub(super) async fn run(mut self, rest: &[u8]) -> SessionEnd {
        self.input.fill(rest);
        let mut wakeup = self.state.wakeup.subscribe();
        loop {
            if let Err(end) = self.process_input() {
                return end;
            }
            if self.state.session_of(self.peer) != self.session_id {
                return SessionEnd::Replaced;
            }

            self.request_resync();
            if self.sent == self.out.len() {
                self.fill_output();
            }

            let idle = self.sent == self.out.len();
            let due = (self.last_received_at + PEER_TIMEOUT).min(self.last_sent_at + HEARTBEAT_INTERVAL);
            tokio::select! {
                has_transferred = poll_fn(|cx| self.poll(cx)) => if !has_transferred {
                    return SessionEnd::Lost;
                },
                _ = wakeup.changed(), if idle => {}
                () = tokio::time::sleep_until(due.into()) => {
                    if self.last_received_at.elapsed() >= PEER_TIMEOUT {
                        return SessionEnd::Timeout;
                    }
                    if idle {
                        self.pending_control.extend([CLASS_CONTROL, MSG_HEARTBEAT]);
                    }
                    self.last_sent_at = Instant::now();
                }
            }
        }
    }

    /// Polls the connection for I/O. Yields true if any bytes were transferred and false if it has
    /// closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut has_transferred = false;
        if let Some(rest) = self.out.get(self.sent..).filter(|rest| !rest.is_empty())
            && let Poll::Ready(written) = self.io.poll_write(cx, rest)
        {
            let Ok(length @ 1..) = written else { return Poll::Ready(false) };
            self.sent += length;
            self.last_sent_at = Instant::now();
            has_transferred = true;
        }

        if !self.input.is_full()
            && let Poll::Ready(read) = self.io.poll_read(cx, self.input.space())
        {
            let Ok(length @ 1..) = read else { return Poll::Ready(false) };
            self.input.advance(length);
            self.last_received_at = Instant::now();
            has_transferred = true;
        }
        if has_transferred { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Requests a resync from this peer, unless one from another peer is in progress.
    fn request_resync(&mut self) {
        if self.resync_only {
            return;
        }
        if let Resync::Needed(_) = self.state.resync.get()
            && self.state.can_resync_from(self.peer)
        {
            self.state.resync.set(Resync::From(self.peer));
        } else if self.resync_requested || !self.state.is_local(self.peer) {
            // No resync is needed from this peer. The exception is the old process during a reload (the local
            // peer). It always gets one request, because it has entries that no other peer received.
            return;
        }
        self.resync_requested = true;
        self.pending_control.extend([CLASS_CONTROL, RESYNC_REQUEST]);
    }

    /// Processes all complete messages in the input buffer.
    fn process_input(&mut self) -> Result<(), SessionEnd> {
        loop {
            let &[class, kind, ref rest @ ..] = self.input.filled() else { return Ok(()) };
            // Message types below 0x80 have neither a length nor a body.
            if kind < UPDATE {
                self.input.consume(2);
                self.handle_control(class, kind)?;
                continue;
            }

            let mut body = rest;
            let Some(length) = take_varint(&mut body) else {
                // A valid encoded length is shorter than 11 bytes.
                return if rest.len() < 11 { Ok(()) } else { Err(SessionEnd::ProtocolError) };
            };
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let header_len = self.input.len() - body.len();
            if length > MAX_MESSAGE_LEN - header_len {
                return Err(SessionEnd::ProtocolError);
            }

            let Some(body) = body.get(..length).map(<[u8]>::to_vec) else { return Ok(()) };
            self.input.consume(header_len + length);
            if class == CLASS_STICK_TABLE {
                self.handle_table_message(kind, &body).ok_or(SessionEnd::ProtocolError)?;
            }
        }
    }

    /// Handles a control or error message.
    fn handle_control(&mut self, class: u8, kind: u8) -> Result<(), SessionEnd> {
        match (class, kind) {
            (CLASS_CONTROL, LATE_UPDATES) if self.state.is_local(self.peer) => {
                self.late_updates = Some(LateUpdates::Receiving)
            }
            (CLASS_CONTROL, RESYNC_REQUEST) if self.late_updates.is_none() => {
                self.resync_cursor = Some(ResyncCursor::default())
            }
            (CLASS_CONTROL, RESYNC_FINISHED | RESYNC_PARTIAL) => {
                self.pending_control.extend([CLASS_CONTROL, RESYNC_CONFIRM]);
                if self.state.resync.get() == Resync::From(self.peer) {
                    if kind == RESYNC_FINISHED {
                        self.state.on_full_resync(self.peer);
                    } else {
                        self.state.on_partial_resync(self.peer);
                    }
                }
            }
            (CLASS_CONTROL, RESYNC_CONFIRM) if self.resync_only => return Err(SessionEnd::ResyncConfirmed),
            (CLASS_ERROR, _) => return Err(SessionEnd::Lost),
            _ => {}
        }
        Ok(())
    }

    /// Handles a stick table message. Returns `None` if it is malformed.
    fn handle_table_message(&mut self, kind: u8, mut body: &[u8]) -> Option<()> {
        let body = &mut body;
        match kind {
            DEFINE => {
                // If the table definition is unsupported or names an unknown table, ignore the updates that
                // follow it.
                let Some(definition) = Definition::parse(body) else {
                    self.current_remote_table = None;
                    return Some(());
                };
                let tables = &self.state.section.tables;
                let Some(table) = tables.iter().find(|table| table.wire_name() == definition.name) else {
                    self.current_remote_table = None;
                    return Some(());
                };

                // Forget any earlier ID that the peer gave this table, so that `remote_tables` never has
                // more entries than there are local tables.
                self.remote_tables
                    .retain(|id, remote| *id == definition.id || !Arc::ptr_eq(&remote.table, table));
                let table = Arc::clone(table);
                let id = definition.id;
                let last_update_id = self.remote_tables.get(&id).map_or(0, |remote| remote.last_update_id);
                self.remote_tables
                    .insert(id, RemoteTable { definition, table, last_update_id, needs_ack: false });
                self.current_remote_table = Some(id);
            }
            SWITCH => self.current_remote_table = Some(take_varint(body)?),
            UPDATE_ACK => {
                let id = usize::try_from(take_varint(body)?).ok()?;
                let update_id = take_u32(body)?;
                // lb announces each table with its index plus 1 as the ID.
                self.record_ack(id.checked_sub(1)?, update_id);
            }
            UPDATE | INCREMENTAL_UPDATE | TIMED_UPDATE | TIMED_INCREMENTAL_UPDATE => {
                let Some(remote) = self.current_remote_table.and_then(|id| self.remote_tables.get_mut(&id))
                else {
                    return Some(());
                };
                remote.last_update_id = match kind {
                    UPDATE | TIMED_UPDATE => take_u32(body)?,
                    _ => remote.last_update_id.wrapping_add(1),
                };
                remote.needs_ack = true;
                let lifetime = if matches!(kind, TIMED_UPDATE | TIMED_INCREMENTAL_UPDATE) {
                    Some(take_u32(body)?)
                } else {
                    None
                };
                if self.late_updates == Some(LateUpdates::Receiving) {
                    return remote.table.adopt_peer_update(&remote.definition, body, &mut self.dictionary);
                }
                remote.table.apply_peer_update(&remote.definition, lifetime, body, &mut self.dictionary)?;
            }
            _ => {}
        }
        Some(())
    }

    /// Records that the peer has acknowledged all updates up to `update_id`, the low 32 bits of an
    /// update ID.
    fn record_ack(&self, table: usize, update_id: u32) {
        let Some(last_sent) = self.last_sent.get(table) else { return };
        let unacked_count = (*last_sent as u32).wrapping_sub(update_id);
        let mut confirmed = self.state.acked.borrow_mut();
        if let Some(acked) = confirmed.get_mut(self.peer).and_then(|tables| tables.get_mut(table)) {
            *acked = (*acked).max(last_sent.saturating_sub(unacked_count.into()));
        }
    }

    /// Fills the output buffer with the next batch of messages.
    fn fill_output(&mut self) {
        self.out.clear();
        self.sent = 0;
        self.out.append(&mut self.pending_control);
        for (id, remote) in self.remote_tables.iter_mut().filter(|(_, remote)| remote.needs_ack) {
            remote.needs_ack = false;
            let mut body = Vec::with_capacity(8);
            put_varint(&mut body, *id);
            body.extend(remote.last_update_id.to_be_bytes());
            write_table_message(UPDATE_ACK, &body, &mut self.out);
        }

        if let Some(resync_cursor) = self.resync_cursor.take() {
            self.write_resync(resync_cursor);
        } else if self.late_updates == Some(LateUpdates::Sending) {
            self.write_updates();
            if self.out.len() < BATCH_SIZE {
                // The batch is not full, so all updates are written. `RESYNC_PARTIAL` serves as an end marker, which
                // the receiver confirms after it has applied them.
                self.out.extend([CLASS_CONTROL, RESYNC_PARTIAL]);
                self.late_updates = Some(LateUpdates::Sent);
            }
        } else if !self.resync_only {
            self.write_updates();
        }
    }

    /// Writes the next batch of a full resync.
    fn write_resync(&mut self, mut resync_cursor: ResyncCursor) {
        while self.out.len() < BATCH_SIZE {
            let Some(table) = self.state.section.tables.get(resync_cursor.table).cloned() else {
                let end = if self.state.is_up_to_date() { RESYNC_FINISHED } else { RESYNC_PARTIAL };
                self.out.extend([CLASS_CONTROL, end]);
                return;
            };
            let Some(entry) = resync_cursor.entries.next() else {
                match table.partition_entries(resync_cursor.partition) {
                    Some(entries) => {
                        if resync_cursor.partition == 0 {
                            // Changes made from now on are sent as regular updates after the
                            // resync.
                            let last =
                                self.state.logs.borrow().get(resync_cursor.table).map_or(0, |log| log.last);
                            if let Some(last_sent) = self.last_sent.get_mut(resync_cursor.table) {
                                *last_sent = last;
                            }
                        }
                        resync_cursor.entries = entries.into_iter();
                        resync_cursor.partition += 1;
                    }
                    None => {
                        resync_cursor =
                            ResyncCursor { table: resync_cursor.table + 1, ..ResyncCursor::default() }
                    }
                }
                continue;
            };

            if !self.is_for_peer(&table, &entry) {
                continue;
            }
            let update_id = self.last_sent.get(resync_cursor.table).copied().unwrap_or(0);
            let left = table.left(&entry).map_or(0, |left| u32::try_from(left).unwrap_or(u32::MAX));
            self.write_entry(resync_cursor.table, &table, &entry, update_id, Some(left));
        }
        self.resync_cursor = Some(resync_cursor);
    }

    /// Writes the updates that have not been sent to the peer yet.
    fn write_updates(&mut self) {
        let state = self.state;
        for (index, log) in state.logs.borrow().iter().enumerate() {
            let last_sent = self.last_sent.get(index).copied().unwrap_or(0);
            if log.table.spec.recv_only {
                continue;
            }
            for (update_id, entry) in log.entries.range(last_sent + 1..) {
                if self.out.len() >= BATCH_SIZE {
                    return;
                }
                if !entry.is_removed() && self.is_for_peer(&log.table, entry) {
                    self.write_entry(index, &log.table, entry, *update_id, None);
                }
                if let Some(last_sent) = self.last_sent.get_mut(index) {
                    *last_sent = *update_id;
                }
            }
        }
    }

    /// Returns whether the peer receives the entry, which must belong to its shard. The IPv6 entries of a `type ip`
    /// table go only to the process that replaces this one, because the protocol has no such keys.
    fn is_for_peer(&self, table: &Table, entry: &Entry) -> bool {
        if table.part_of(entry) == Part::Ipv6 && !self.state.is_local(self.peer) {
            return false;
        }
        let shard = self.state.peer(self.peer).map_or(0, |peer| peer.shard);
        shard == 0 || table.shard(entry) == shard
    }

    /// Writes an update for `entry`, preceded by the table's definition if the previous update needed another one.
    fn write_entry(
        &mut self,
        index: usize,
        table: &Table,
        entry: &Entry,
        update_id: u64,
        lifetime: Option<u32>,
    ) {
        let part = table.part_of(entry);
        if self.announced_table != Some((index, part)) {
            self.announced_table = Some((index, part));
            let mut body = Vec::new();
            table.encode_definition(index as u64 + 1, part, &mut body);
            write_table_message(DEFINE, &body, &mut self.out);
        }

        let mut body = Vec::with_capacity(64);
        body.extend((update_id as u32).to_be_bytes());
        if let Some(lifetime) = lifetime {
            body.extend(lifetime.to_be_bytes());
        }
        table.encode_entry(entry, &mut body);
        write_table_message(if lifetime.is_some() { TIMED_UPDATE } else { UPDATE }, &body, &mut self.out);
    }
}

fn write_table_message(kind: u8, body: &[u8], out: &mut Vec<u8>) {
    out.extend([CLASS_STICK_TABLE, kind]);
    put_varint(out, body.len() as u64);
    out.extend_from_slice(body);
}
