//! Streaming encoders for each content coding.
//!
//! The Brotli and Zstandard crates are used directly, not through Pingora's encoders. Pingora's encoders
//! cannot flush before the end of a body, which stalls server-sent events. Its Brotli encoder also never
//! writes the final block of the stream.

use crate::block::{self, MAX_BLOCK_LEN};
use brotli::CompressorWriter;
use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use lb_proxy::filter::Boundary;
use lb_proxy::proxy::{Algorithm, Coding};
use std::cell::RefCell;
use std::io::{self, Write};
use zstd::stream::raw::CParameter;

/// Amount by which an output buffer grows, in bytes.
const CHUNK_SIZE: usize = 16_384;
/// Base-2 logarithm of the window of Brotli and Zstandard. With the size of the hash tables, it bounds the
/// memory of each stream.
const WINDOW_LOG: u32 = 18;
/// Highest Brotli quality that lb uses. Above it, the hash table grows to as much as 32 MiB per stream.
const MAX_BROTLI_QUALITY: u32 = 5;
/// Zstandard's hash and chain table sizes at level 3, as base-2 logarithms. Higher levels keep them.
const ZSTD_TABLES: [CParameter; 2] = [CParameter::HashLog(17), CParameter::ChainLog(16)];
/// Lowest Brotli quality that lb uses. At qualities 0 and 1, Brotli compresses each write separately, so a
/// body that arrives in small pieces would not shrink.
const MIN_BROTLI_QUALITY: u32 = 2;
/// Smallest flushed piece that compresses well on its own. A stream with shorter ones, such as server-sent events,
/// needs the history that zlib keeps.
const MIN_INDEPENDENT_LEN: usize = 4096;
/// Maximum number of idle DEFLATE compressors per thread.
const MAX_POOLED: usize = 4;
/// gzip header without file name or timestamp, with OS "unknown" (RFC 1952 2.3).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

thread_local! {
    /// Idle DEFLATE compressors with their level and whether they write the zlib format. Allocating one costs
    /// more than compressing a small body.
    static POOL: RefCell<Vec<(Compress, u32, bool)>> = const { RefCell::new(Vec::new()) };
}

/// Compression state of one body.
pub(crate) enum Encoder {
    Identity,
    Blocks(Blocks),
    Deflate(Deflate),
    /// `None` once the stream has ended.
    Brotli(Option<Box<CompressorWriter<Vec<u8>>>>),
    Zstd(std::sync::Mutex<zstd::stream::write::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    pub(crate) fn new(coding: Coding, level: u32) -> io::Result<Self> {
        let gzip = (coding == Coding::Classic(Algorithm::Gzip)).then(GzipFrame::default);
        Ok(match coding {
            Coding::Classic(Algorithm::Identity) => Self::Identity,
            Coding::Classic(Algorithm::Gzip | Algorithm::RawDeflate) if level == 1 => {
                Self::Blocks(Blocks { pending: Vec::new(), is_relieved: false, gzip })
            }
            Coding::Classic(algorithm) => Self::Deflate(Deflate::new(algorithm, level, gzip)),
            Coding::Brotli => {
                let quality = level.clamp(MIN_BROTLI_QUALITY, MAX_BROTLI_QUALITY);
                Self::Brotli(Some(Box::new(CompressorWriter::new(Vec::new(), 4096, quality, WINDOW_LOG))))
            }
            Coding::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), level.cast_signed())?;
                encoder.set_parameter(CParameter::WindowLog(WINDOW_LOG))?;
                if level > 3 {
                    ZSTD_TABLES.into_iter().try_for_each(|size| encoder.set_parameter(size))?;
                }
                Self::Zstd(encoder.into())
            }
        })
    }

    /// Encodes `data` and appends the available output to `out`. With `relieve`, the DEFLATE formats store the
    /// data without compressing it. Returns whether the data was compressed.
    pub(crate) fn encode(
        &mut self,
        data: &[u8],
        boundary: Boundary,
        relieve: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<bool> {
        if let Self::Blocks(blocks) = self
            && boundary == Boundary::Flush
            && (1..MIN_INDEPENDENT_LEN).contains(&(blocks.pending.len() + data.len()))
        {
            // Blocks end on a byte boundary, so zlib's raw DEFLATE can continue the stream.
            blocks.write_block(b"", false, out);
            *self = Self::Deflate(Deflate::new(Algorithm::RawDeflate, 1, blocks.gzip.take()));
        }
        match self {
            Self::Identity => {
                out.extend_from_slice(data);
                return Ok(false);
            }
            Self::Blocks(blocks) => return Ok(blocks.encode(data, boundary, relieve, out)),
            Self::Deflate(deflate) => return deflate.encode(data, boundary, relieve, out),
            Self::Brotli(slot) => {
                let writer = slot.as_mut().ok_or(io::ErrorKind::InvalidInput)?;
                writer.write_all(data)?;
                if boundary == Boundary::Flush {
                    writer.flush()?;
                }
                out.append(writer.get_mut());
                if let Some(writer) = slot.take_if(|_| boundary == Boundary::End) {
                    out.append(&mut writer.into_inner());
                }
            }
            Self::Zstd(writer) => {
                // The mutex is never locked; it only makes the encoder `Sync`.
                let writer = writer.get_mut().map_err(|_| io::ErrorKind::Other)?;
                writer.write_all(data)?;
                match boundary {
                    Boundary::More => {}
                    Boundary::Flush => writer.flush()?,
                    Boundary::End => writer.do_finish()?,
                }
                out.append(writer.get_mut());
            }
        }
        Ok(true)
    }
}

/// The header and trailer of the gzip format.
#[derive(Default)]
struct GzipFrame {
    /// `None` until the header is written.
    crc: Option<Crc>,
}

impl GzipFrame {
    /// Adds `data` to the checksum. The first call writes the header.
    fn update(&mut self, data: &[u8], out: &mut Vec<u8>) {
        let crc = self.crc.get_or_insert_with(|| {
            out.extend(GZIP_HEADER);
            Crc::new()
        });
        crc.update(data);
    }

    fn finish(&self, out: &mut Vec<u8>) {
        out.extend(self.crc.iter().flat_map(|crc| [crc.sum(), crc.amount()]).flat_map(u32::to_le_bytes));
    }
}

/// Encoder for gzip and raw DEFLATE at level 1.
pub(crate) struct Blocks {
    /// Input that does not fill a block yet.
    pending: Vec<u8>,
    /// Whether blocks are currently stored uncompressed.
    is_relieved: bool,
    gzip: Option<GzipFrame>,
}

impl Blocks {
    fn encode(&mut self, mut data: &[u8], boundary: Boundary, relieve: bool, out: &mut Vec<u8>) -> bool {
        if let Some(gzip) = &mut self.gzip {
            gzip.update(data, out);
        }
        if relieve != self.is_relieved && !data.is_empty() {
            self.write_block(b"", false, out);
            self.is_relieved = relieve;
        }
        while data.len() > MAX_BLOCK_LEN - self.pending.len() {
            let (first, rest) = data.split_at(MAX_BLOCK_LEN - self.pending.len());
            self.write_block(first, false, out);
            data = rest;
        }
        match boundary {
            Boundary::More => self.pending.extend_from_slice(data),
            Boundary::Flush | Boundary::End => self.write_block(data, boundary == Boundary::End, out),
        }
        if let (Some(gzip), Boundary::End) = (&self.gzip, boundary) {
            gzip.finish(out);
        }
        !self.is_relieved
    }

    /// Writes the pending input followed by `data` as one block.
    fn write_block(&mut self, data: &[u8], is_last: bool, out: &mut Vec<u8>) {
        let mut pending = std::mem::take(&mut self.pending);
        let data = if pending.is_empty() {
            data
        } else {
            pending.extend_from_slice(data);
            &pending
        };
        if is_last || !data.is_empty() {
            (if self.is_relieved { block::store } else { block::compress })(data, is_last, out);
        }
    }
}

/// Encoder for gzip, zlib and raw DEFLATE at any level.
pub(crate) struct Deflate {
    /// `None` once the stream has ended.
    compress: Option<Compress>,
    algorithm: Algorithm,
    level: u32,
    /// Whether the level is currently lowered to 0.
    is_relieved: bool,
    gzip: Option<GzipFrame>,
}

impl Deflate {
    fn new(algorithm: Algorithm, level: u32, gzip: Option<GzipFrame>) -> Self {
        let is_zlib = algorithm == Algorithm::Deflate;
        let pooled = POOL.with_borrow_mut(|pool| {
            let index = pool.iter().position(|(_, of, zlib)| (*of, *zlib) == (level, is_zlib))?;
            Some(pool.swap_remove(index).0)
        });
        let compress = pooled.unwrap_or_else(|| Compress::new(Compression::new(level), is_zlib));
        Self { compress: Some(compress), algorithm, level, is_relieved: false, gzip }
    }

    fn encode(
        &mut self,
        data: &[u8],
        boundary: Boundary,
        relieve: bool,
        out: &mut Vec<u8>,
    ) -> io::Result<bool> {
        let compress = self.compress.as_mut().ok_or(io::ErrorKind::InvalidInput)?;
        if let Some(gzip) = &mut self.gzip {
            gzip.update(data, out);
        }
        if relieve != self.is_relieved && !data.is_empty() {
            // zlib only changes the level when it holds no unflushed data. If it refuses, keep the level.
            deflate(compress, b"", FlushCompress::Sync, out)?;
            if compress.set_level(Compression::new(if relieve { 0 } else { self.level })).is_ok() {
                self.is_relieved = relieve;
            }
        }
        let flush = match boundary {
            Boundary::More => FlushCompress::None,
            Boundary::Flush => FlushCompress::Sync,
            Boundary::End => FlushCompress::Finish,
        };
        deflate(compress, data, flush, out)?;
        if boundary == Boundary::End {
            if let Some(gzip) = &self.gzip {
                gzip.finish(out);
            }
            self.release();
        }
        Ok(!self.is_relieved)
    }

    /// Returns the compressor to the thread's pool.
    fn release(&mut self) {
        let Some(mut compress) = self.compress.take().filter(|_| !self.is_relieved) else { return };
        compress.reset();
        POOL.with_borrow_mut(|pool| {
            if pool.len() == MAX_POOLED {
                pool.remove(0);
            }
            pool.push((compress, self.level, self.algorithm == Algorithm::Deflate));
        });
    }
}

fn deflate(
    compress: &mut Compress,
    mut data: &[u8],
    flush: FlushCompress,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    loop {
        out.reserve(CHUNK_SIZE);
        let before = compress.total_in();
        let status = compress.compress_vec(data, out, flush).map_err(io::Error::other)?;
        let taken = usize::try_from(compress.total_in() - before).unwrap_or(data.len());
        data = data.get(taken..).unwrap_or_default();
        // If the encoder consumed all input without filling `out`, it has no more output to write.
        if status == Status::StreamEnd || (data.is_empty() && out.len() < out.capacity()) {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use flate2::read::{DeflateDecoder, GzDecoder, ZlibDecoder};
    use std::io::Read;

    /// Decodes as much of `bytes` as possible. Also returns whether the stream was complete.
    fn decode(coding: Coding, bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut decoder: Box<dyn Read> = match coding {
            Coding::Classic(Algorithm::Identity) => Box::new(bytes),
            Coding::Classic(Algorithm::Gzip) => Box::new(GzDecoder::new(bytes)),
            Coding::Classic(Algorithm::Deflate) => Box::new(ZlibDecoder::new(bytes)),
            Coding::Classic(Algorithm::RawDeflate) => Box::new(DeflateDecoder::new(bytes)),
            Coding::Brotli => Box::new(brotli::Decompressor::new(bytes, 4096)),
            Coding::Zstd => Box::new(zstd::Decoder::new(bytes).unwrap()),
        };
        let mut decoded = Vec::new();
        let is_complete = decoder.read_to_end(&mut decoded).is_ok();
        (decoded, is_complete)
    }

    fn body() -> Vec<u8> {
        (0..20_000_u32).flat_map(|number| (number % 97).to_le_bytes()).collect()
    }

    #[test]
    fn compressed_bodies_round_trip() {
        for (name, coding) in Coding::ALL {
            for (level, piece) in [(1, 33), (1, 16_384), (1, 32_769), (1, 100_000), (2, 33), (6, 100_000)] {
                let (mut encoder, mut out) = (Encoder::new(coding, level).unwrap(), Vec::new());
                for part in body().chunks(piece) {
                    encoder.encode(part, Boundary::More, false, &mut out).unwrap();
                }
                encoder.encode(b"", Boundary::End, false, &mut out).unwrap();
                assert!(decode(coding, &out) == (body(), true), "{name} at level {level}");
                assert!(name == "identity" || out.len() < body().len() / 4, "{name}: {} bytes", out.len());
            }
        }
    }

    #[test]
    fn encoders_stay_small_at_the_highest_level() {
        const STREAMS: usize = 32;
        let data_kib = || -> usize {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
            line.trim().trim_end_matches(" kB").parse().unwrap()
        };
        let mut encoders = Vec::new();
        for (name, coding) in Coding::ALL {
            let before = data_kib();
            for _ in 0..STREAMS {
                let mut encoder = Encoder::new(coding, 9).unwrap();
                encoder.encode(b"data: 1\n\n", Boundary::Flush, false, &mut Vec::new()).unwrap();
                encoders.push(encoder);
            }
            let each = data_kib().saturating_sub(before) / STREAMS;
            assert!(each < 4096, "{name}: {each} KiB");
        }
    }

    #[test]
    fn flushed_data_can_be_decoded_at_once() {
        for (name, coding) in Coding::ALL {
            let (mut encoder, mut out) = (Encoder::new(coding, 1).unwrap(), Vec::new());
            encoder.encode(b"data: 1\n\n", Boundary::More, false, &mut out).unwrap();
            encoder.encode(b"", Boundary::Flush, false, &mut out).unwrap();
            assert_eq!(decode(coding, &out).0, b"data: 1\n\n", "{name}");
        }
    }

    #[test]
    fn short_flushed_messages_are_compressed_against_earlier_ones() {
        let event = |id| {
            format!("data: {{\"id\":{id},\"type\":\"update\",\"status\":\"running\",\"owner\":\"ann\"}}\n\n")
        };
        for algorithm in [Algorithm::Gzip, Algorithm::RawDeflate] {
            let coding = Coding::Classic(algorithm);
            let (mut encoder, mut out, mut sent) = (Encoder::new(coding, 1).unwrap(), Vec::new(), body());
            encoder.encode(&sent, Boundary::Flush, false, &mut out).unwrap();
            let start = out.len();
            for event in (0..1000).map(event) {
                encoder.encode(event.as_bytes(), Boundary::More, false, &mut out).unwrap();
                encoder.encode(b"", Boundary::Flush, false, &mut out).unwrap();
                sent.extend(event.bytes());
            }
            assert!(out.len() - start < (sent.len() - body().len()) / 3, "{} bytes", out.len() - start);
            encoder.encode(b"", Boundary::End, false, &mut out).unwrap();
            assert!(decode(coding, &out) == (sent, true));
        }
    }

    #[test]
    fn deflate_stores_data_while_a_limit_is_reached() {
        for (algorithm, level) in [(Algorithm::Gzip, 1), (Algorithm::Gzip, 2), (Algorithm::Deflate, 1)] {
            let coding = Coding::Classic(algorithm);
            let (mut encoder, mut out) = (Encoder::new(coding, level).unwrap(), Vec::new());
            for relieve in [false, true, false] {
                assert_eq!(encoder.encode(&body(), Boundary::More, relieve, &mut out).unwrap(), !relieve);
            }
            encoder.encode(b"", Boundary::End, false, &mut out).unwrap();
            assert!(decode(coding, &out) == (body().repeat(3), true));
            assert!((body().len()..body().len() * 3 / 2).contains(&out.len()), "{} bytes", out.len());
        }
    }
}
