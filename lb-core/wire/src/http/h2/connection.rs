//! A connection and its streams: of a client, or to a server.

use super::decode::Decoder;
use super::frame::{Code, GOAWAY, MOST, PAYLOAD, RST_STREAM, WINDOW, WINDOW_UPDATE, numbers};
use super::receive::Block;
use super::settings::{Allowed, Limits};
use super::stream::State;
use crate::http::h1;
use crate::http::message::Response;
use crate::net::Marking;
use slab::Slab;
use std::collections::VecDeque;
use std::task::Waker;

/// Bytes that may wait to be sent before no more is read or written.
const ROOM: usize = 65_536;

/// The most memory for answers that a connection keeps while it is idle.
const SMALL: usize = 512;

/// Streams that were ended here and that a connection remembers: what was on its way to them breaks no rule.
const ENDED: usize = 128;

/// Where a request has come from, and what its head says of its connection; none: it is to be answered with 400.
pub type Opened = (usize, Option<h1::Connection>);

/// What has become of some bytes.
#[derive(Debug, Default)]
pub struct Received {
    /// How many bytes were taken.
    pub taken: usize,
    /// The stream of a request that has come.
    pub opened: Option<Opened>,
}

/// A connection and its streams.
#[derive(Debug)]
pub struct Connection {
    pub(super) limits: Limits,
    pub(super) allowed: Allowed,
    pub(super) decoder: Decoder,
    /// The preface has come, and the settings behind it.
    pub(super) greeted: (bool, bool),
    pub(super) block: Option<Block>,
    /// The connection leads to a server: lb opens the streams.
    pub(super) asks: bool,
    /// How many streams there have been.
    pub(super) opened: u32,
    /// The last stream that the client, or lb, has opened.
    pub(super) latest: u32,
    pub(super) streams: Slab<State>,
    /// Numbers of streams in ascending order, and where they are.
    pub(super) ids: Vec<(u32, usize)>,
    /// How much data the client takes.
    pub(super) window: i64,
    /// How much data the client may send ...
    pub(super) credit: i64,
    /// ... and how much was read since it was told.
    owed: u32,
    /// Frames to be sent, and how much of them is.
    pub(super) out: Vec<u8>,
    pub(super) sent: usize,
    /// The number of the last frame's stream, if the frame has data, and where its flags stand.
    pub(super) last_data: Option<(u32, usize)>,
    /// The other side knows that there is room for the data of more than one stream.
    pub(super) is_roomy: bool,
    /// Memory of heads that were read.
    pub(super) spare: Vec<Response>,
    /// Some streams wait until there is room to write.
    pub(super) crowded: bool,
    glitches: u32,
    /// How often the connection's task has run.
    pub(super) turn: u32,
    /// How often another thread has taken the connection over.
    moves: u32,
    /// A frame has come in part.
    pub is_torn: bool,
    /// The last streams that were ended here while the other side may have sent more.
    ended: VecDeque<u32>,
    /// Requests that were none, and of which nobody has been told yet.
    pub(super) malformed: u32,
    /// The last stream that is served, once that was said.
    pub(super) left: Option<u32>,
    /// What a rule wants packets to be marked with, for whoever has the connection.
    pub marking: Marking,
    /// A rule wants the connection to end without a word (see [`crate::net::Io::vanish`]).
    pub vanishes: Option<u8>,
    pub(super) failed: bool,
    pub(super) driver: Option<Waker>,
}

impl Connection {
    /// A connection on which nothing has come yet.
    pub fn new(limits: Limits) -> Self {
        let mut out = Vec::new();
        limits.write(&mut out);
        Self {
            limits,
            allowed: Allowed::default(),
            decoder: Decoder::new(limits.table as usize),
            greeted: (false, false),
            block: None,
            asks: false,
            opened: 0,
            latest: 0,
            streams: Slab::new(),
            ids: Vec::new(),
            window: WINDOW.into(),
            credit: WINDOW.into(),
            owed: 0,
            out,
            sent: 0,
            last_data: None,
            is_roomy: false,
            spare: Vec::new(),
            crowded: false,
            glitches: 0,
            turn: 0,
            moves: 0,
            is_torn: false,
            ended: VecDeque::new(),
            malformed: 0,
            left: None,
            marking: Marking::default(),
            vanishes: None,
            failed: false,
            driver: None,
        }
    }

    /// Has the task that reads and writes the connection, and runs now, woken when there is something to be sent, or a stream has ended.
    pub fn drive(&mut self, waker: &Waker) {
        self.turn = self.turn.wrapping_add(1);
        if self.driver.as_ref().is_none_or(|driver| !driver.will_wake(waker)) {
            self.driver = Some(waker.clone());
        }
    }

    /// Wakes who reads and writes the connection.
    pub fn stir(&self) {
        if let Some(driver) = &self.driver {
            driver.wake_by_ref();
        }
    }

    /// Bytes to be sent.
    pub fn pending(&self) -> &[u8] {
        self.out.get(self.sent..).unwrap_or_default()
    }

    /// So many of them are sent.
    pub fn sent(&mut self, bytes: usize) {
        self.sent += bytes;
        if self.sent >= self.out.len() {
            self.out.clear();
            self.out.shrink_to(PAYLOAD);
            (self.sent, self.last_data) = (0, None);
        } else if self.sent >= 4 * ROOM {
            // A peer that always leaves something unread must not make the buffer grow.
            self.out.drain(..self.sent);
            (self.sent, self.last_data) = (0, None);
        }
        if self.crowded && !self.is_full() {
            self.crowded = false;
            self.wake_writers();
        }
    }

    /// Nothing is sent or asked for now: keeps no more memory than the next small answer takes.
    pub fn rest(&mut self) {
        if self.out.is_empty() && self.out.capacity() > SMALL {
            self.out = Vec::new();
        }
        if self.streams.is_empty() && self.streams.capacity() > 1 {
            (self.streams, self.ids) = (Slab::new(), Vec::new());
        }
    }

    /// All that is to be sent has been offered to who sends it, and may not change any more: TLS may have encrypted it.
    pub fn offered(&mut self) {
        self.last_data = None;
    }

    /// The client does not take what it has asked for, so nothing more is read.
    pub fn is_full(&self) -> bool {
        self.out.len() - self.sent >= ROOM
    }

    /// More waits to be sent than streams may have written: the other side asks for answers that it does not take.
    pub fn is_flooded(&self) -> bool {
        self.out.len() - self.sent >= 4 * ROOM
    }

    /// No request runs.
    pub fn is_idle(&self) -> bool {
        self.streams.is_empty()
    }

    /// What the client says is of no interest any more: it broke the protocol, or all that it may expect is done.
    pub fn is_over(&self) -> bool {
        self.failed || (self.is_left() && self.is_idle())
    }

    /// How many odd things the client has done.
    pub fn glitches(&self) -> u32 {
        self.glitches
    }

    /// Streams on which something may still come or go.
    pub fn streams(&self) -> u32 {
        self.streams.iter().filter(|(_, state)| !state.is_over()).count() as u32
    }

    /// How many streams there may be at once.
    pub fn most_streams(&self) -> u32 {
        if self.asks { self.limits.streams.min(self.allowed.streams) } else { self.limits.streams }
    }

    /// How many requests were none since this was asked last.
    pub fn take_malformed(&mut self) -> u32 {
        std::mem::take(&mut self.malformed)
    }

    /// How often another thread has taken the connection over: whoever drives it then is to stop.
    pub fn moves(&self) -> u32 {
        self.moves
    }

    /// The connection is of use, and nobody uses it: another thread may have it.
    pub(super) fn is_free(&self) -> bool {
        self.is_idle() && self.room() > 0 && self.greeted.1 && !self.is_torn
    }

    /// Another thread drives it from now on.
    pub(super) fn hand_over(&mut self) {
        self.moves += 1;
        self.stir();
    }

    /// No more requests are taken.
    pub fn is_left(&self) -> bool {
        self.left.is_some_and(|last| self.asks || last <= self.latest)
    }

    /// Takes no more requests; those that run go on.
    pub fn leave(&mut self) {
        if !self.is_left() {
            self.left = Some(self.latest);
            self.say_leave(self.latest, Code::NoError);
        }
    }

    /// Takes no more than those that the client may be sending just now: there have been enough.
    pub(super) fn renew(&mut self) {
        if self.limits.total > 0 && self.opened >= self.limits.total && self.left.is_none() {
            let last = self.latest.saturating_add(self.limits.streams.saturating_mul(2)).min(MOST as u32);
            self.left = Some(last);
            self.say_leave(last, Code::NoError);
        }
    }

    /// The connection is lost: so are its requests.
    pub fn lose(&mut self) {
        self.failed = true;
        for (_, state) in &mut self.streams {
            state.stop(Code::Cancel as u32);
        }
    }

    pub(super) fn wake_writers(&mut self) {
        self.streams.iter_mut().for_each(|(_, state)| state.wake_writer());
    }

    /// The client broke the protocol: it is told, and nothing goes on.
    pub(super) fn fail(&mut self, code: Code) {
        // What is too much was counted before.
        self.glitches = self.glitches.saturating_add(u32::from(code != Code::EnhanceYourCalm));
        self.say_leave(self.latest, code);
        self.lose();
    }

    /// Names the last stream of the other side that is served: a server has none.
    fn say_leave(&mut self, last: u32, code: Code) {
        let last = if self.asks { 0 } else { last };
        numbers(GOAWAY, 0, &[last, code as u32], &mut self.out);
        self.last_data = None;
    }

    /// Ends the connection for the sake of one of its streams.
    pub(super) fn expel(&mut self, slot: usize) {
        if let Some(id) = self.streams.get(slot).map(|state| state.id) {
            self.reset(id, Code::EnhanceYourCalm);
            self.fail(Code::EnhanceYourCalm);
            self.stir();
        }
    }

    /// Something odd has come, which alone ends nothing.
    pub(super) fn glitch(&mut self) -> Result<(), Code> {
        self.glitch_by(1)
    }

    /// As many odd things have come.
    pub(super) fn glitch_by(&mut self, count: u32) -> Result<(), Code> {
        self.glitches = self.glitches.saturating_add(count);
        match self.limits.glitches {
            1.. if self.glitches >= self.limits.glitches => Err(Code::EnhanceYourCalm),
            _ => Ok(()),
        }
    }

    pub(super) fn find(&mut self, id: u32) -> Option<(usize, &mut State)> {
        let at = self.ids.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        let slot = self.ids[at].1;
        self.streams.get_mut(slot).map(|state| (slot, state))
    }

    /// Remembers that a stream was ended here.
    pub(super) fn note_ended(&mut self, id: u32) {
        if self.ended.len() == ENDED {
            self.ended.pop_front();
        }
        self.ended.push_back(id);
    }

    /// A stream was ended here, and not long ago: what comes for it may have been on its way.
    pub(super) fn has_ended(&self, id: u32) -> bool {
        self.ended.contains(&id)
    }

    /// Ends a stream, whether it is known or not.
    pub(super) fn reset(&mut self, id: u32, code: Code) {
        self.note_ended(id);
        self.say_reset(id, code);
        if let Some((_, state)) = self.find(id) {
            state.abort();
            state.finished = true;
        }
    }

    pub(super) fn say_reset(&mut self, id: u32, code: Code) {
        numbers(RST_STREAM, id, &[code as u32], &mut self.out);
        self.last_data = None;
    }

    /// So much of what the client has sent takes no room any more.
    pub(super) fn consumed(&mut self, bytes: usize) {
        self.owed += bytes as u32;
        if self.owed >= WINDOW / 2 {
            numbers(WINDOW_UPDATE, 0, &[self.owed], &mut self.out);
            self.last_data = None;
            self.credit += i64::from(std::mem::take(&mut self.owed));
            self.stir();
        }
    }

    /// Forgets a stream, whose data nobody reads any more.
    pub(super) fn forget(&mut self, slot: usize) -> Option<State> {
        let state = self.streams.try_remove(slot)?;
        if let Ok(at) = self.ids.binary_search_by_key(&state.id, |(id, _)| *id) {
            self.ids.remove(at);
        }
        self.consumed(state.unread());
        Some(state)
    }
}
