//! Session between two peers, which exchange table updates. Each message has a class, a type and
//! usually a length.

use super::{Hub, Lesson};
use crate::net::{Buffer, Io};
use crate::table::shared::{Definition, STRINGS, put, take, take_word};
use crate::table::{Entry, Table};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// Idle time after which a heartbeat is sent.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// Time without input after which a peer is considered dead.
const SILENCE: Duration = Duration::from_secs(5);
/// Number of bytes to buffer before sending a batch of messages.
const BATCH: usize = 16_384;
/// Maximum size of a received message, in bytes.
const LONGEST: usize = 65_536;

/// Message classes.
const CONTROL: u8 = 0;
const ERROR: u8 = 1;
const TABLES: u8 = 10;

/// Control message types.
const ASK: u8 = 0;
const FINISHED: u8 = 1;
const PARTIAL: u8 = 2;
const CONFIRMED: u8 = 3;
const ALIVE: u8 = 4;

/// Stick table message types. Incremental updates omit the update ID, which is the previous one
/// plus 1. Timed updates carry the entry's remaining lifetime.
const UPDATE: u8 = 0x80;
const NEXT_UPDATE: u8 = 0x81;
const DEFINE: u8 = 0x82;
const SWITCH: u8 = 0x83;
const CONFIRM: u8 = 0x84;
const TIMED: u8 = 0x85;
const NEXT_TIMED: u8 = 0x86;

/// Cause of a session's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The connection was closed or failed.
    Lost,
    /// The peer sent nothing within the timeout.
    Silent,
    /// A newer session with the same peer superseded this one.
    Replaced,
    /// The peer sent a malformed message.
    Nonsense,
    /// The peer confirmed the resync that was the session's only purpose.
    Taught,
}

/// A table as defined by the remote peer.
struct Theirs {
    definition: Definition,
    /// Local table with the same name.
    table: Arc<Table>,
    /// ID of the last update received.
    last: u32,
    /// Whether the last update still needs to be acknowledged.
    owed: bool,
}

/// Progress of a full resync being sent to the peer.
#[derive(Default)]
struct Teaching {
    table: usize,
    part: usize,
    entries: std::vec::IntoIter<Arc<Entry>>,
}

pub(super) struct Session<'h> {
    hub: &'h Hub,
    peer: usize,
    number: u64,
    io: Io,
    input: Buffer,
    out: Vec<u8>,
    sent: usize,
    /// Control messages waiting to be sent.
    control: Vec<u8>,
    /// Index of the table whose definition was sent last.
    defined: Option<usize>,
    /// ID of the last update sent, per table.
    told: Vec<u64>,
    teaching: Option<Teaching>,
    /// Whether the session exists only to send a full resync.
    only_teaches: bool,
    /// Whether this side has requested a resync in this session.
    has_asked: bool,
    theirs: HashMap<u64, Theirs>,
    current: Option<u64>,
    strings: Box<[Option<Arc<str>>; STRINGS]>,
    heard: Instant,
    spoke: Instant,
}

impl<'h> Session<'h> {
    pub(super) fn new(hub: &'h Hub, peer: usize, number: u64, io: Io) -> Self {
        let now = Instant::now();
        Self {
            hub,
            peer,
            number,
            io,
            input: Buffer::new(LONGEST),
            out: Vec::with_capacity(BATCH),
            sent: 0,
            control: Vec::new(),
            defined: None,
            told: hub.confirmed.borrow().get(peer).cloned().unwrap_or_default(),
            teaching: None,
            only_teaches: false,
            has_asked: false,
            theirs: HashMap::new(),
            current: None,
            strings: Box::new([const { None }; STRINGS]),
            heard: now,
            spoke: now,
        }
    }

    /// Makes the session end once the peer has confirmed a full resync.
    pub(super) fn teaching(mut self) -> Self {
        self.only_teaches = true;
        self
    }

    /// Runs the session until the connection ends. `rest` holds bytes already read during the
    /// handshake.
    pub(super) async fn run(mut self, rest: &[u8]) -> End {
        self.input.fill(rest);
        let mut news = self.hub.news.subscribe();
        loop {
            if let Err(end) = self.listen() {
                return end;
            }
            if self.hub.session_of(self.peer) != self.number {
                return End::Replaced;
            }
            self.ask();
            if self.sent == self.out.len() {
                self.speak();
            }
            let idle = self.sent == self.out.len();
            let due = (self.heard + SILENCE).min(self.spoke + HEARTBEAT);
            tokio::select! {
                moved = poll_fn(|cx| self.poll(cx)) => if !moved {
                    return End::Lost;
                },
                _ = news.changed(), if idle => {}
                () = tokio::time::sleep_until(due.into()) => {
                    if self.heard.elapsed() >= SILENCE {
                        return End::Silent;
                    }
                    if idle {
                        self.control.extend([CONTROL, ALIVE]);
                    }
                    self.spoke = Instant::now();
                }
            }
        }
    }

    /// Polls the connection for I/O. Yields true if any bytes were transferred and false if it has
    /// closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut moved = false;
        if let Some(rest) = self.out.get(self.sent..).filter(|rest| !rest.is_empty())
            && let Poll::Ready(written) = self.io.poll_write(cx, rest)
        {
            let Ok(length @ 1..) = written else { return Poll::Ready(false) };
            self.sent += length;
            self.spoke = Instant::now();
            moved = true;
        }
        if !self.input.is_full()
            && let Poll::Ready(read) = self.io.poll_read(cx, self.input.space())
        {
            let Ok(length @ 1..) = read else { return Poll::Ready(false) };
            self.input.advance(length);
            self.heard = Instant::now();
            moved = true;
        }
        if moved { Poll::Ready(true) } else { Poll::Pending }
    }

    /// Requests a resync from this peer, unless one from another peer is in progress.
    fn ask(&mut self) {
        if self.only_teaches {
            return;
        }
        if let Lesson::Wanted(_) = self.hub.lesson.get()
            && self.hub.may_teach(self.peer)
        {
            self.hub.lesson.set(Lesson::From(self.peer));
        } else if self.has_asked || !self.hub.is_local(self.peer) {
            // Always resync from the previous local process: it has entries that no other peer
            // received.
            return;
        }
        self.has_asked = true;
        self.control.extend([CONTROL, ASK]);
    }

    /// Processes all complete messages in the input buffer.
    fn listen(&mut self) -> Result<(), End> {
        loop {
            let [class, kind, rest @ ..] = self.input.filled() else { return Ok(()) };
            let (class, kind) = (*class, *kind);
            if kind < UPDATE {
                self.input.consume(2);
                self.heed(class, kind)?;
                continue;
            }
            let mut body = rest;
            let Some(length) = take(&mut body) else {
                // A valid encoded length is shorter than 11 bytes.
                return if rest.len() < 11 { Ok(()) } else { Err(End::Nonsense) };
            };
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let head = self.input.len() - body.len();
            if length > LONGEST - head {
                return Err(End::Nonsense);
            }
            let Some(body) = body.get(..length).map(<[u8]>::to_vec) else { return Ok(()) };
            self.input.consume(head + length);
            if class == TABLES {
                self.take_message(kind, &body).ok_or(End::Nonsense)?;
            }
        }
    }

    /// Handles a control or error message.
    fn heed(&mut self, class: u8, kind: u8) -> Result<(), End> {
        match (class, kind) {
            (CONTROL, ASK) => self.teaching = Some(Teaching::default()),
            (CONTROL, FINISHED | PARTIAL) => {
                self.control.extend([CONTROL, CONFIRMED]);
                if self.hub.lesson.get() == Lesson::From(self.peer) {
                    if kind == FINISHED {
                        self.hub.learned(self.peer);
                    } else {
                        self.hub.learned_partly(self.peer);
                    }
                }
            }
            (CONTROL, CONFIRMED) if self.only_teaches => return Err(End::Taught),
            (ERROR, _) => return Err(End::Lost),
            _ => {}
        }
        Ok(())
    }

    /// Handles a stick table message. Returns `None` if it is malformed.
    fn take_message(&mut self, kind: u8, mut body: &[u8]) -> Option<()> {
        let body = &mut body;
        match kind {
            DEFINE => {
                // Skip updates for unsupported definitions and unknown tables.
                let Some(definition) = Definition::parse(body) else {
                    self.current = None;
                    return Some(());
                };
                let tables = &self.hub.section.tables;
                let Some(table) = tables.iter().find(|table| table.wire_name() == definition.name) else {
                    self.current = None;
                    return Some(());
                };
                // A table has only one remote ID at a time, which bounds the definitions by the
                // number of tables.
                self.theirs.retain(|id, one| *id == definition.id || !Arc::ptr_eq(&one.table, table));
                let table = Arc::clone(table);
                let (id, last) = (definition.id, self.theirs.get(&definition.id).map_or(0, |one| one.last));
                self.theirs.insert(id, Theirs { definition, table, last, owed: false });
                self.current = Some(id);
            }
            SWITCH => self.current = Some(take(body)?),
            CONFIRM => {
                let (id, number) = (usize::try_from(take(body)?).ok()?, take_word(body)?);
                self.confirm(id.checked_sub(1)?, number);
            }
            UPDATE | NEXT_UPDATE | TIMED | NEXT_TIMED => {
                let Some(theirs) = self.current.and_then(|id| self.theirs.get_mut(&id)) else {
                    return Some(());
                };
                theirs.last = match kind {
                    UPDATE | TIMED => take_word(body)?,
                    _ => theirs.last.wrapping_add(1),
                };
                theirs.owed = true;
                let left = if matches!(kind, TIMED | NEXT_TIMED) { Some(take_word(body)?) } else { None };
                theirs.table.learn(&theirs.definition, left, body, &mut self.strings)?;
            }
            _ => {}
        }
        Some(())
    }

    /// Records that the peer has acknowledged all updates up to `number`, the low 32 bits of an
    /// update ID.
    fn confirm(&self, table: usize, number: u32) {
        let Some(told) = self.told.get(table) else { return };
        let behind = (*told as u32).wrapping_sub(number);
        let mut confirmed = self.hub.confirmed.borrow_mut();
        if let Some(place) = confirmed.get_mut(self.peer).and_then(|tables| tables.get_mut(table)) {
            *place = (*place).max(told.saturating_sub(behind.into()));
        }
    }

    /// Fills the output buffer with the next batch of messages.
    fn speak(&mut self) {
        self.out.clear();
        self.sent = 0;
        self.out.append(&mut self.control);
        for (id, theirs) in self.theirs.iter_mut().filter(|(_, theirs)| theirs.owed) {
            theirs.owed = false;
            let mut body = Vec::with_capacity(8);
            put(&mut body, *id);
            body.extend(theirs.last.to_be_bytes());
            message(CONFIRM, &body, &mut self.out);
        }
        if let Some(teaching) = self.teaching.take() {
            self.teach(teaching);
        } else if !self.only_teaches {
            self.tell();
        }
    }

    /// Writes the next batch of a full resync.
    fn teach(&mut self, mut teaching: Teaching) {
        while self.out.len() < BATCH {
            let Some(table) = self.hub.section.tables.get(teaching.table).cloned() else {
                let end = if self.hub.is_up_to_date() { FINISHED } else { PARTIAL };
                self.out.extend([CONTROL, end]);
                return;
            };
            let Some(entry) = teaching.entries.next() else {
                match table.entries_of(teaching.part) {
                    Some(entries) => {
                        if teaching.part == 0 {
                            // Changes made from now on are sent as regular updates after the
                            // resync.
                            let last = self.hub.logs.borrow().get(teaching.table).map_or(0, |log| log.last);
                            self.told.iter_mut().skip(teaching.table).take(1).for_each(|told| *told = last);
                        }
                        teaching.entries = entries.into_iter();
                        teaching.part += 1;
                    }
                    None => teaching = Teaching { table: teaching.table + 1, ..Teaching::default() },
                }
                continue;
            };
            if !self.is_told(&table, &entry) {
                continue;
            }
            let number = self.told.get(teaching.table).copied().unwrap_or(0);
            let left = table.left(&entry).map_or(0, |left| u32::try_from(left).unwrap_or(u32::MAX));
            self.write(teaching.table, &table, &entry, number, Some(left));
        }
        self.teaching = Some(teaching);
    }

    /// Writes the updates that have not been sent to the peer yet.
    fn tell(&mut self) {
        let hub = self.hub;
        for (index, log) in hub.logs.borrow().iter().enumerate() {
            let told = self.told.get(index).copied().unwrap_or(0);
            if log.table.spec.recv_only {
                continue;
            }
            for (number, entry) in log.entries.range(told + 1..) {
                if self.out.len() >= BATCH {
                    return;
                }
                if !entry.is_gone() && self.is_told(&log.table, entry) {
                    self.write(index, &log.table, entry, *number, None);
                }
                if let Some(told) = self.told.get_mut(index) {
                    *told = *number;
                }
            }
        }
    }

    /// Returns whether the entry belongs to the peer's shard and must be sent to it.
    fn is_told(&self, table: &Table, entry: &Entry) -> bool {
        let shard = self.hub.peer(self.peer).map_or(0, |peer| peer.shard);
        shard == 0 || table.shard(entry) == shard
    }

    fn write(&mut self, index: usize, table: &Table, entry: &Entry, number: u64, left: Option<u32>) {
        if self.defined != Some(index) {
            self.defined = Some(index);
            let mut body = Vec::new();
            table.define(index as u64 + 1, &mut body);
            message(DEFINE, &body, &mut self.out);
        }
        let mut body = Vec::with_capacity(64);
        body.extend((number as u32).to_be_bytes());
        body.extend(left.into_iter().flat_map(u32::to_be_bytes));
        table.tell(entry, &mut body);
        message(if left.is_some() { TIMED } else { UPDATE }, &body, &mut self.out);
    }
}

fn message(kind: u8, body: &[u8], out: &mut Vec<u8>) {
    out.extend([TABLES, kind]);
    put(out, body.len() as u64);
    out.extend_from_slice(body);
}
