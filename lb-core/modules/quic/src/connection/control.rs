//! The unidirectional streams of a connection.

use super::Quic;
use super::stream::stop;
use lb_wire::http::h3::{Code, Error, PeerStreams, UniStream, write_goaway, write_settings};
use quinn_proto::{Dir, ReadError, StreamId};

#[derive(Default)]
pub(crate) struct ControlStreams {
    /// lb's control stream, once it is open.
    own: Option<StreamId>,
    unsent: Vec<u8>,
    peer: PeerStreams,
    parsers: Vec<(StreamId, UniStream)>,
    /// Whether the peer has opened a stream or sent data since the last read.
    pub(crate) is_readable: bool,
}

/// Parses what has arrived on one stream. Returns whether the stream is still open.
fn read_stream(
    quic: &mut Quic,
    id: StreamId,
    parser: &mut UniStream,
    peer: &mut PeerStreams,
) -> Result<bool, Error> {
    let mut stream = quic.recv_stream(id);
    let Ok(mut chunks) = stream.read(true) else { return Ok(false) };
    loop {
        match chunks.next(usize::MAX) {
            Ok(Some(chunk)) => parser.read(&chunk.bytes, peer)?,
            Err(ReadError::Blocked) => return Ok(true),
            Ok(None) | Err(ReadError::Reset(_)) => return parser.close().map(|()| false),
        }
    }
}

impl ControlStreams {
    /// Returns the initial state for a connection on which lb is the client.
    pub(crate) fn of_client() -> Self {
        Self { peer: PeerStreams::of_server(), ..Self::default() }
    }

    pub(crate) fn goaway_id(&self) -> Option<u64> {
        self.peer.goaway_id()
    }

    /// Opens lb's control stream. Returns `false` if the peer allows no stream.
    pub(crate) fn open(&mut self, quic: &mut Quic, max_head_size: usize) -> bool {
        self.own = quic.streams().open(Dir::Uni);
        write_settings(max_head_size, &mut self.unsent);
        let Some(id) = self.own else { return false };
        quic.send_stream(id).set_priority(1).is_ok()
    }

    pub(super) fn send_goaway(&mut self, first_rejected: StreamId) {
        write_goaway(first_rejected.into(), &mut self.unsent);
    }

    pub(crate) fn flush(&mut self, quic: &mut Quic) {
        if let Some(id) = self.own
            && !self.unsent.is_empty()
        {
            let length = quic.send_stream(id).write(&self.unsent).unwrap_or(0);
            self.unsent.drain(..length);
        }
    }

    /// Reads the peer's unidirectional streams, and removes those that have ended.
    ///
    /// # Errors
    /// Returns the code with which the connection must be closed.
    pub(crate) fn read(&mut self, quic: &mut Quic) -> Result<(), Code> {
        if !std::mem::take(&mut self.is_readable) {
            return Ok(());
        }
        while let Some(id) = quic.streams().accept(Dir::Uni) {
            self.parsers.push((id, UniStream::default()));
        }

        let mut result = Ok(());
        self.parsers.retain_mut(|(id, parser)| match read_stream(quic, *id, parser, &mut self.peer) {
            Ok(is_open) => is_open,
            Err(Error::Stream(reason)) => {
                stop(quic, *id, reason);
                false
            }
            Err(Error::Connection(reason)) => {
                if result.is_ok() {
                    result = Err(reason);
                }
                false
            }
        });
        result
    }
}
