//! Streaming compression of response bodies. The body relay reads from the compressor as from a socket, and
//! gets EOF at the end of the body.

use super::h1::{Body, Progress, write_trailers};
use super::message::Framing;
use super::{End, Link};
use crate::net::Buffer;
use crate::proxy::Algorithm;
use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use std::io::{self, IoSlice};
use std::task::{Context, Poll};

/// Size of the compressor's output chunks, in bytes.
const CHUNK_SIZE: usize = 16_384;

/// Compression state of one body.
pub(super) struct Compressor {
    body: Body,
    coder: Encoder,
    out: Vec<u8>,
    /// Number of bytes of `out` already read.
    read: usize,
    /// Whether the input has ended and the compressed stream is finished.
    is_finished: bool,
    trailers: Vec<u8>,
    /// Whether the body is only passed through, because no compression was requested.
    pub(super) is_passthrough: bool,
    /// Copy of the uncompressed body for the cache, and its maximum size.
    copy: Option<(Vec<u8>, usize)>,
    /// Number of uncompressed bytes consumed.
    pub(super) bytes_in: u64,
    /// Number of output bytes produced.
    pub(super) bytes_out: u64,
}

/// Encoder for one compression algorithm. Without `deflate`, it copies its input.
struct Encoder {
    deflate: Option<Compress>,
    /// Running CRC for the gzip trailer.
    crc: Option<Crc>,
    /// Whether the encoder has unflushed data that the client may be waiting for.
    has_unflushed: bool,
}

impl Encoder {
    fn new(algorithm: Algorithm, level: u32, out: &mut Vec<u8>) -> Self {
        let deflate = |header| Some(Compress::new(Compression::new(level), header));
        let (deflate, crc) = match algorithm {
            Algorithm::Identity => (None, None),
            Algorithm::Gzip => {
                // gzip header without file name or timestamp, with OS "unknown" (RFC 1952 2.3).
                out.extend([0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff]);
                (deflate(false), Some(Crc::new()))
            }
            Algorithm::Deflate => (deflate(true), None),
            Algorithm::RawDeflate => (deflate(false), None),
        };
        Self { deflate, crc, has_unflushed: false }
    }

    fn add(&mut self, data: &[u8], flush: FlushCompress, out: &mut Vec<u8>) -> io::Result<()> {
        let Some(deflate) = &mut self.deflate else {
            out.extend_from_slice(data);
            return Ok(());
        };
        if let Some(crc) = &mut self.crc {
            crc.update(data);
        }
        self.has_unflushed = flush == FlushCompress::None;
        let mut rest = data;
        loop {
            out.reserve(CHUNK_SIZE);
            let before = deflate.total_in();
            let status = deflate.compress_vec(rest, out, flush).map_err(io::Error::other)?;
            let taken = usize::try_from(deflate.total_in() - before).unwrap_or(rest.len());
            rest = rest.get(taken..).unwrap_or_default();
            // If the encoder consumed all input without filling `out`, it has no more output to write.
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
    /// Creates a compressor for a body with the given framing.
    pub(super) fn new(framing: Framing, algorithm: Algorithm, level: u32) -> Self {
        let mut out = Vec::with_capacity(CHUNK_SIZE);
        let coder = Encoder::new(algorithm, level, &mut out);
        let body = Body::new(framing);
        Self {
            body,
            coder,
            out,
            read: 0,
            is_finished: false,
            trailers: Vec::new(),
            is_passthrough: false,
            copy: None,
            bytes_in: 0,
            bytes_out: 0,
        }
    }

    /// Creates a compressor that passes the body through unchanged.
    pub(super) fn passthrough(framing: Framing) -> Self {
        Self { is_passthrough: true, ..Self::new(framing, Algorithm::Identity, 0) }
    }

    /// Also keeps a copy of the body, unless it exceeds `max_len` bytes.
    pub(super) fn with_copy(mut self, max_len: usize) -> Self {
        self.copy = Some((Vec::new(), max_len));
        self
    }

    /// Takes the uncompressed copy of the response body, which was collected so that the cache can store
    /// it. Returns `None` if the body is incomplete.
    pub(super) fn take_copy(&mut self) -> Option<Vec<u8>> {
        self.copy.take().filter(|_| self.is_finished).map(|(copy, _)| copy)
    }

    /// Returns whether the body is left uncompressed.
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
        self.bytes_in += data.len() as u64;
        self.bytes_out += self.out.len() as u64;
        Ok(std::mem::take(&mut self.out))
    }

    /// Processes the next piece of the body in `buffer`. Returns `false` if more input is needed.
    fn step(&mut self, buffer: &mut Buffer) -> io::Result<bool> {
        let malformed = || io::Error::from(io::ErrorKind::InvalidData);
        let step = self.body.step(buffer.filled()).map_err(|_| malformed())?;
        match step {
            Progress::Skip(length) => buffer.consume(length),
            Progress::Data(length) => {
                self.bytes_in += length as u64;
                self.copy = self.copy.take().filter(|(copy, max_len)| copy.len() + length <= *max_len);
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
        self.is_finished = true;
        self.coder.finish(&mut self.out)
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        (io, buffer): (&mut Link, &mut Buffer),
        space: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let output = self.out.get(self.read..).unwrap_or_default();
            // Return output here only if it fills a chunk or the body has ended. Smaller amounts are held
            // back and combined with later output, unless reading more input would block.
            if !output.is_empty() && (self.is_finished || output.len() >= space.len().min(CHUNK_SIZE)) {
                return Poll::Ready(Ok(self.read_output(space)));
            }
            if self.is_finished {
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
                    if self.coder.has_unflushed {
                        self.coder.add(b"", FlushCompress::Sync, &mut self.out)?;
                    }
                    let given = self.read_output(space);
                    return if given > 0 { Poll::Ready(Ok(given)) } else { Poll::Pending };
                }
            }
        }
    }

    fn read_output(&mut self, space: &mut [u8]) -> usize {
        let output = self.out.get(self.read..).unwrap_or_default();
        let length = output.len().min(space.len());
        space[..length].copy_from_slice(&output[..length]);
        self.read += length;
        self.bytes_out += length as u64;
        if self.read == self.out.len() {
            self.out.clear();
            self.read = 0;
        }
        length
    }
}

/// Adapter that compresses the body read from a server.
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

    /// Compresses the body in `wire`, feeding it in pieces of `piece` bytes.
    fn compressed(algorithm: Algorithm, framing: Framing, wire: &[u8], piece: usize) -> Vec<u8> {
        let mut compressor = Compressor::new(framing, algorithm, 1);
        let mut buffer = Buffer::new(256);
        for part in wire.chunks(piece) {
            assert_eq!(buffer.fill(part), part.len());
            while !compressor.is_finished && compressor.step(&mut buffer).unwrap() {}
        }
        assert!(compressor.is_finished);
        compressor.out
    }

    fn inflated(zlib: bool, bytes: &[u8], length: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(length + 1);
        Decompress::new(zlib).decompress_vec(bytes, &mut out, FlushDecompress::Finish).unwrap();
        out
    }

    #[test]
    fn compressed_bodies_round_trip() {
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
