//! A session between two peers: both tell what has changed, in messages of a class, a type and mostly a length.

use super::{Hub, Lesson};
use crate::net::{Buffer, Io};
use crate::table::shared::{Definition, STRINGS, put, take, take_word};
use crate::table::{Entry, Table};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// A message is sent after so much silence, to be heard.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// A peer that has said nothing for so long is gone.
const SILENCE: Duration = Duration::from_secs(5);
/// Messages are written until they make so many bytes, then sent.
const BATCH: usize = 16_384;
/// The longest message that is taken.
const LONGEST: usize = 65_536;

/// Classes of messages.
const CONTROL: u8 = 0;
const ERROR: u8 = 1;
const TABLES: u8 = 10;

/// Messages of control.
const ASK: u8 = 0;
const FINISHED: u8 = 1;
const PARTIAL: u8 = 2;
const CONFIRMED: u8 = 3;
const ALIVE: u8 = 4;

/// Messages about tables. Those with the next number leave it out; those with a time say how long an entry stays.
const UPDATE: u8 = 0x80;
const NEXT_UPDATE: u8 = 0x81;
const DEFINE: u8 = 0x82;
const SWITCH: u8 = 0x83;
const CONFIRM: u8 = 0x84;
const TIMED: u8 = 0x85;
const NEXT_TIMED: u8 = 0x86;

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The connection has ended.
    Lost,
    /// The peer was silent for too long.
    Silent,
    /// The peer has connected anew.
    Replaced,
    /// The peer sent what makes no sense.
    Nonsense,
    /// The peer has been taught all, and nothing more was wanted.
    Taught,
}

/// A table as the peer has defined it.
struct Theirs {
    definition: Definition,
    /// The table of that name in this process.
    table: Arc<Table>,
    /// The number of the last change that came.
    last: u32,
    /// The peer is yet to hear that it came.
    owed: bool,
}

/// Where a lesson for the peer has come to.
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
    /// Messages of control that are to be sent.
    control: Vec<u8>,
    /// The table that was defined last, by its place.
    defined: Option<usize>,
    /// The last change that was sent, by table.
    told: Vec<u64>,
    teaching: Option<Teaching>,
    /// The session is for nothing but that.
    only_teaches: bool,
    /// A resync was requested in this session.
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

    /// The session ends once the peer knows all.
    pub(super) fn teaching(mut self) -> Self {
        self.only_teaches = true;
        self
    }

    /// Talks until the connection ends; `rest` has come already.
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

    /// Ready when bytes have moved; false: the connection has ended.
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

    /// Asks the peer for what this process has missed, if nobody else is asked.
    fn ask(&mut self) {
        if self.only_teaches {
            return;
        }
        if let Lesson::Wanted(_) = self.hub.lesson.get()
            && self.hub.may_teach(self.peer)
        {
            self.hub.lesson.set(Lesson::From(self.peer));
        } else if self.has_asked || !self.hub.is_local(self.peer) {
            // The previous process is asked in any case: it has entries that no other peer received.
            return;
        }
        self.has_asked = true;
        self.control.extend([CONTROL, ASK]);
    }

    /// Takes the messages that have come whole.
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
                // No length takes more.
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

    /// Takes a message of control.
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

    /// Takes a message about a table; none: it makes no sense.
    fn take_message(&mut self, kind: u8, mut body: &[u8]) -> Option<()> {
        let body = &mut body;
        match kind {
            DEFINE => {
                // What is not known here is passed over.
                let Some(definition) = Definition::parse(body) else {
                    self.current = None;
                    return Some(());
                };
                let tables = &self.hub.section.tables;
                let Some(table) = tables.iter().find(|table| table.wire_name() == definition.name) else {
                    self.current = None;
                    return Some(());
                };
                // A table has one number at a time, so there are never more definitions than tables.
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

    /// The peer has all changes up to that number, of which the lower half was sent.
    fn confirm(&self, table: usize, number: u32) {
        let Some(told) = self.told.get(table) else { return };
        let behind = (*told as u32).wrapping_sub(number);
        let mut confirmed = self.hub.confirmed.borrow_mut();
        if let Some(place) = confirmed.get_mut(self.peer).and_then(|tables| tables.get_mut(table)) {
            *place = (*place).max(told.saturating_sub(behind.into()));
        }
    }

    /// Writes what there is to say, as much as is sent at once.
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

    /// Tells all that tables hold.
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
                            // What changes from now on is told afterwards.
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

    /// Tells what has changed since.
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

    /// The peer is to hear of an entry.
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
