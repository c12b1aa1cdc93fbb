//! Splits a PEM file into its blocks (RFC 7468), so that one can be replaced without touching the rest.

use haproxy_cfg_parser::raw::without_mark;
use std::collections::BTreeSet;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

pub(super) struct Block<'a> {
    label: &'a [u8],
    /// The position in the file, from the BEGIN line to the END line, without the last line end.
    pub(super) range: Range<usize>,
    /// The content in base64, without white space.
    pub(super) base64: Vec<u8>,
}

impl Block<'_> {
    pub(super) fn is_crl(&self) -> bool {
        self.label == b"X509 CRL"
    }

    fn is_certificate(&self) -> bool {
        self.label.ends_with(b"CERTIFICATE")
    }
}

pub(super) fn blocks(file: &[u8]) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    let mut open = None;
    let mut line_end = 0;
    for line in file.split_inclusive(|byte| *byte == b'\n') {
        line_end += line.len();
        let line = without_mark(line).trim_ascii_start();
        let start = line_end - line.len();
        let line = line.trim_ascii_end();

        if let Some(label) = line.strip_prefix(b"-----BEGIN ").and_then(|rest| rest.strip_suffix(b"-----")) {
            open = Some(Block { label, range: start..start, base64: Vec::new() });
        } else if line.starts_with(b"-----END ")
            && let Some(mut block) = open.take()
        {
            block.range.end = start + line.len();
            blocks.push(block);
        } else if let Some(block) = &mut open {
            block.base64.extend_from_slice(line);
        }
    }
    blocks
}

pub(crate) fn has_private_key(file: &[u8]) -> bool {
    blocks(file).iter().any(|block| block.label.ends_with(b"PRIVATE KEY"))
}

/// Returns the certificates in `file`, in base64.
pub(crate) fn certificates(file: &[u8]) -> BTreeSet<Vec<u8>> {
    blocks(file).into_iter().filter(Block::is_certificate).map(|block| block.base64).collect()
}

/// Returns a hash of the certificates and CRLs in `file`, whatever their order, comments and line lengths.
pub(crate) fn fingerprint(file: &[u8]) -> u64 {
    let blocks = blocks(file);
    let public = blocks.iter().filter(|block| block.is_certificate() || block.is_crl());
    public.map(|block| xxh3_64(&block.base64)).fold(0, u64::wrapping_add)
}
