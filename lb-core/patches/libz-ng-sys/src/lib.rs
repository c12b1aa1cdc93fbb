//! Pure Rust replacement for the `libz-ng-sys` crate, so that lb builds without CMake.
//!
//! `pingora-core` makes `flate2` use `libz-ng-sys`, a C library that is built with CMake. The workspace
//! manifest substitutes this crate. It wraps the Rust zlib `libz-rs-sys` in the names and types that `flate2`
//! expects.

mod sys;

pub use sys::*;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use flate2::Compression;
    use flate2::read::{DeflateDecoder, GzDecoder, ZlibDecoder};
    use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
    use std::io::{Read, Write};

    /// Compresses `text` with an encoder and decompresses it with the matching decoder.
    macro_rules! round_trip {
        ($text:expr, $encoder:ident, $decoder:ident) => {{
            let mut encoder = $encoder::new(Vec::new(), Compression::default());
            encoder.write_all($text).unwrap();
            let packed = encoder.finish().unwrap();
            let mut text = Vec::new();
            $decoder::new(&packed[..]).read_to_end(&mut text).unwrap();
            (packed.len(), text)
        }};
    }

    #[test]
    fn flate2_round_trips_through_this_crate() {
        let text: Vec<u8> = (0..200_000_u32).flat_map(|n| (n / 100).to_string().into_bytes()).collect();
        for (packed, unpacked) in [
            round_trip!(&text, GzEncoder, GzDecoder),
            round_trip!(&text, ZlibEncoder, ZlibDecoder),
            round_trip!(&text, DeflateEncoder, DeflateDecoder),
        ] {
            assert!(packed < text.len() / 10, "{packed}");
            assert_eq!(unpacked, text);
        }
    }

    #[test]
    fn broken_data_is_an_error() {
        let mut text = Vec::new();
        assert!(ZlibDecoder::new(&b"\x78\x9cnot packed"[..]).read_to_end(&mut text).is_err());
    }
}
