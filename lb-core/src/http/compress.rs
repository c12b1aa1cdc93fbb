//! A response's body on its way, compressed: to the pump it is a sender that ends its side behind the body.

use super::h1::{Body, Progress, write_trailers};
use super::message::Framing;
use super::{End, Link};
use crate::net::Buffer;
use crate::proxy::Algorithm;
use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// Bytes that are compressed at once.
const PIECE: usize = 16_384;

/// A body that is being compressed.
pub(super) struct Compressor {
    body: Body,
    coder: Coder,
    out: Vec<u8>,
    /// What of `out` has been read.
    read: usize,
    /// The body has ended, and so has what is made of it.
    is_over: bool,
    trailers: Vec<u8>,
    /// Nobody asked for compression.
    pub(super) passes: bool,
    /// A copy of the body for a cache, as long as it is not longer than so much.
    copy: Option<(Vec<u8>, usize)>,
    /// Bytes of the body so far.
    pub(super) taken: u64,
    /// Bytes that were made of them.
    pub(super) made: u64,
}

/// What makes compressed bytes; none: they stay as they are.
struct Coder {
    deflate: Option<Compress>,
    /// Of gzip: the check that ends it.
    crc: Option<Crc>,
    /// The coder holds bytes back that the client may wait for.
    holds: bool,
}

impl Coder {
    fn new(algorithm: Algorithm, level: u32, out: &mut Vec<u8>) -> Self {
        let deflate = |header| Some(Compress::new(Compression::new(level), header));
        let (deflate, crc) = match algorithm {
            Algorithm::Identity => (None, None),
            Algorithm::Gzip => {
                // No name, no time, the system is unknown (RFC 1952 2.3).
                out.extend([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]);
                (deflate(false), Some(Crc::new()))
            }
            Algorithm::Deflate => (deflate(true), None),
            Algorithm::RawDeflate => (deflate(false), None),
        };
        Self { deflate, crc, holds: false }
    }

    fn add(&mut self, data: &[u8], flush: FlushCompress, out: &mut Vec<u8>) -> io::Result<()> {
        let Some(deflate) = &mut self.deflate else {
            out.extend_from_slice(data);
            return Ok(());
        };
        if let Some(crc) = &mut self.crc {
            crc.update(data);
        }
        self.holds = flush == FlushCompress::None;
        let mut rest = data;
        loop {
            out.reserve(PIECE);
            let before = deflate.total_in();
            let status = deflate.compress_vec(rest, out, flush).map_err(io::Error::other)?;
            let taken = usize::try_from(deflate.total_in() - before).unwrap_or(rest.len());
            rest = rest.get(taken..).unwrap_or_default();
            // With room left there is nothing more to come.
            if status == Status::StreamEnd || (rest.is_empty() && out.len() < out.capacity()) {
                break;
            }
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        self.add(b"", FlushCompress::Finish, out)?;
        if let Some(crc) = &self.crc {
            out.extend(crc.sum().to_le_bytes());
            out.extend(crc.amount().to_le_bytes());
        }
        Ok(())
    }
}

impl Compressor {
    /// For a body of that framing.
    pub(super) fn new(framing: Framing, algorithm: Algorithm, level: u32) -> Self {
        let mut out = Vec::with_capacity(PIECE);
        let coder = Coder::new(algorithm, level, &mut out);
        let body = Body::new(framing);
        Self {
            body,
            coder,
            out,
            read: 0,
            is_over: false,
            trailers: Vec::new(),
            passes: false,
            copy: None,
            taken: 0,
            made: 0,
        }
    }

    /// For a body that only passes.
    pub(super) fn passing(framing: Framing) -> Self {
        Self { passes: true, ..Self::new(framing, Algorithm::Identity, 0) }
    }

    /// Keeps a copy of the body as well, if it has no more than `most` bytes.
    pub(super) fn copying(mut self, most: usize) -> Self {
        self.copy = Some((Vec::new(), most));
        self
    }

    /// The copy of the whole body, if there is one.
    pub(super) fn take_copy(&mut self) -> Option<Vec<u8>> {
        self.copy.take().filter(|_| self.is_over).map(|(copy, _)| copy)
    }

    /// The body stays as it is.
    pub(super) fn is_plain(&self) -> bool {
        self.coder.deflate.is_none()
    }

    /// Compresses the next part of a body that lb generates itself.
    pub(super) fn compress(&mut self, data: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
        if !data.is_empty() {
            self.coder.add(data, FlushCompress::None, &mut self.out)?;
        }
        if is_last {
            self.end()?;
        }
        self.taken += data.len() as u64;
        self.made += self.out.len() as u64;
        Ok(std::mem::take(&mut self.out))
    }

    /// Compresses what is in the buffer; false: there is nothing.
    fn step(&mut self, buffer: &mut Buffer) -> io::Result<bool> {
        let malformed = || io::Error::from(io::ErrorKind::InvalidData);
        let step = self.body.step(buffer.filled()).map_err(|_| malformed())?;
        match step {
            Progress::Skip(length) => buffer.consume(length),
            Progress::Data(length) => {
                self.taken += length as u64;
                self.copy = self.copy.take().filter(|(copy, most)| copy.len() + length <= *most);
                if let Some((copy, _)) = &mut self.copy {
                    copy.extend_from_slice(buffer.slice(0..length));
                }
                self.coder.add(buffer.slice(0..length), FlushCompress::None, &mut self.out)?;
                buffer.consume(length);
            }
            Progress::End(lines, blank) => {
                write_trailers(buffer.slice(0..lines), &mut self.trailers).map_err(|_| malformed())?;
                buffer.consume(lines + blank);
                self.end()?;
                return Ok(true);
            }
            Progress::More if buffer.is_full() => return Err(malformed()),
            Progress::More => return Ok(false),
        }
        if self.body.is_done() {
            self.end()?;
        }
        Ok(true)
    }

    fn end(&mut self) -> io::Result<()> {
        self.is_over = true;
        self.coder.finish(&mut self.out)
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        (io, buffer): (&mut Link, &mut Buffer),
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let made = self.out.get(self.read..).unwrap_or_default();
            // What is little is sent with what follows, unless that has to be waited for.
            if !made.is_empty() && (self.is_over || made.len() >= space.len().min(PIECE)) {
                return Poll::Ready(Ok(self.give(space)));
            }
            if self.is_over {
                return Poll::Ready(Ok(0));
            }
            if self.step(buffer)? {
                continue;
            }
            match io.poll_read(cx, buffer.space()) {
                Poll::Ready(Ok(0)) if self.body.ends_at_close() => self.end()?,
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Poll::Ready(read) => buffer.advance(read?),
                Poll::Pending => {
                    if self.coder.holds {
                        self.coder.add(b"", FlushCompress::Sync, &mut self.out)?;
                    }
                    let given = self.give(space);
                    return if given > 0 { Poll::Ready(Ok(given)) } else { Poll::Pending };
                }
            }
        }
    }

    fn give(&mut self, space: &mut [u8]) -> usize {
        let made = self.out.get(self.read..).unwrap_or_default();
        let length = made.len().min(space.len());
        space[..length].copy_from_slice(&made[..length]);
        self.read += length;
        self.made += length as u64;
        if self.read == self.out.len() {
            self.out.clear();
            self.read = 0;
        }
        length
    }
}

/// A server whose body comes compressed.
pub(super) struct Compressed<'a> {
    pub(super) compressor: &'a mut Compressor,
    pub(super) io: &'a mut Link,
    /// Bytes from the server that are not compressed yet.
    pub(super) buffer: &'a mut Buffer,
}

impl End for Compressed<'_> {
    fn poll_read(&mut self, cx: &mut Context<'_>, space: &mut [u8]) -> Poll<io::Result<usize>> {
        self.compressor.poll(cx, (self.io, self.buffer), space)
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.io.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io.poll_write_vectored(cx, parts)
    }

    fn acknowledge(&self) {
        self.io.acknowledge();
    }

    fn take_trailers(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.compressor.trailers)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use flate2::{Decompress, FlushDecompress};

    /// What an algorithm makes of a body, however it comes.
    fn compressed(algorithm: Algorithm, framing: Framing, wire: &[u8], piece: usize) -> Vec<u8> {
        let mut compressor = Compressor::new(framing, algorithm, 1);
        let mut buffer = Buffer::new(256);
        for part in wire.chunks(piece) {
            assert_eq!(buffer.fill(part), part.len());
            while !compressor.is_over && compressor.step(&mut buffer).unwrap() {}
        }
        assert!(compressor.is_over);
        compressor.out
    }

    fn inflated(zlib: bool, bytes: &[u8], length: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(length + 1);
        Decompress::new(zlib).decompress_vec(bytes, &mut out, FlushDecompress::Finish).unwrap();
        out
    }

    #[test]
    fn bodies_come_back() {
        let body: Vec<u8> = (0..5000_u32).flat_map(|number| (number % 97).to_le_bytes()).collect();
        let chunked: Vec<u8> = body
            .chunks(33)
            .flat_map(|chunk| [format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat())
            .chain(*b"0\r\n\r\n")
            .collect();
        let whole = Framing::Length(body.len() as u64);
        for (framing, wire) in [(whole, &body), (Framing::Chunked, &chunked)] {
            for piece in [1, 7, 40] {
                let gzip = compressed(Algorithm::Gzip, framing, wire, piece);
                let (head, rest) = gzip.split_at(10);
                let (data, end) = rest.split_at(rest.len() - 8);
                assert_eq!(&head[..3], [0x1f, 0x8b, 8]);
                assert_eq!(end[4..], (body.len() as u32).to_le_bytes());
                assert_eq!(inflated(false, data, body.len()), body);
                let zlib = compressed(Algorithm::Deflate, framing, wire, piece);
                assert_eq!(inflated(true, &zlib, body.len()), body);
                assert_eq!(compressed(Algorithm::Identity, framing, wire, piece), body);
            }
        }
    }
}
