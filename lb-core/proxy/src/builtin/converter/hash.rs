//! Non-cryptographic hash converters. The results match HAProxy's exactly, because server selection
//! depends on them.

pub(crate) use crate::base::hash::{avalanche, djb2, sdbm, wt6};
use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use crc32c::crc32c;
use crc32fast::hash as crc32;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("sdbm", Type::Bin, Type::Int, |args, _| hash32(args, sdbm)),
    convert("djb2", Type::Bin, Type::Int, |args, _| hash32(args, djb2)),
    convert("wt6", Type::Bin, Type::Int, |args, _| hash32(args, wt6)),
    convert("crc32", Type::Bin, Type::Int, |args, _| hash32(args, crc32)),
    convert("crc32c", Type::Bin, Type::Int, |args, _| hash32(args, crc32c)),
    convert("xxh32", Type::Bin, Type::Int, |args, _| {
        let seed = args.int(0)?.unwrap_or(0) as u32;
        with(seed, |seed, input, _| Some(Sample::int(xxhash_rust::xxh32::xxh32(&input.into_bytes(), *seed))))
    }),
    // Integer samples are signed, so a 64-bit hash above `i64::MAX` wraps to a negative value.
    convert("xxh64", Type::Bin, Type::Int, |args, _| {
        let seed = args.int(0)?.unwrap_or(0) as u64;
        with(seed, |seed, input, _| {
            Some(Sample::Int(xxhash_rust::xxh64::xxh64(&input.into_bytes(), *seed) as i64))
        })
    }),
    convert("xxh3", Type::Bin, Type::Int, |args, _| {
        let seed = args.int(0)?.unwrap_or(0) as u64;
        with(seed, |seed, input, _| {
            Some(Sample::Int(xxhash_rust::xxh3::xxh3_64_with_seed(&input.into_bytes(), *seed) as i64))
        })
    }),
];

/// Compiles a 32-bit hash converter, whose optional argument enables the avalanche step.
fn hash32(args: &Args<'_>, hash: fn(&[u8]) -> u32) -> Built {
    let use_avalanche = args.int(0)?.unwrap_or(0) != 0;
    with((hash, use_avalanche), |(hash, use_avalanche), input, _| {
        let value = hash(&input.into_bytes());
        Some(Sample::int(if *use_avalanche { avalanche(value) } else { value }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values were recorded from HAProxy 2.6.12.
    #[test]
    fn hashes_match_haproxy() {
        let text = b"abcdef";
        assert_eq!((sdbm(text), avalanche(sdbm(text))), (2_534_611_139, 2_932_316_953));
        assert_eq!((djb2(text), avalanche(djb2(text))), (4_048_079_738, 2_185_610_598));
        assert_eq!((crc32(text), avalanche(crc32(text))), (1_267_612_143, 209_553_029));
        assert_eq!((wt6(text), avalanche(wt6(text))), (2_828_410_606, 57_840_116));
        assert_eq!(crc32c(text), 1_404_891_121);
        assert_eq!(avalanche(sdbm(b"Example.COM:8080/a/b.html")), 201_891_514);
    }
}
