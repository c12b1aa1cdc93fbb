//! FastCGI records and name-value pairs (FastCGI specification 3.3 and 3.4). Performs no I/O.

const VERSION: u8 = 1;
const HEADER_LEN: usize = 8;
const MAX_CONTENT_LEN: usize = u16::MAX as usize;

pub(crate) const BEGIN_REQUEST: u8 = 1;
pub(crate) const ABORT_REQUEST: u8 = 2;
pub(crate) const END_REQUEST: u8 = 3;
const PARAMS: u8 = 4;
pub(crate) const STDIN: u8 = 5;
pub(crate) const STDOUT: u8 = 6;
pub(crate) const STDERR: u8 = 7;
pub(crate) const GET_VALUES: u8 = 9;
pub(crate) const GET_VALUES_RESULT: u8 = 10;

/// Appends `content` as records of type `kind`. Empty content gives one empty record, which ends a stream.
pub(crate) fn write(kind: u8, id: u16, mut content: &[u8], out: &mut Vec<u8>) {
    loop {
        let (part, rest) = content.split_at(content.len().min(MAX_CONTENT_LEN));
        let id = id.to_be_bytes();
        let length = (part.len() as u16).to_be_bytes();
        out.extend_from_slice(&[VERSION, kind, id[0], id[1], length[0], length[1], 0, 0]);
        out.extend_from_slice(part);
        content = rest;
        if content.is_empty() {
            return;
        }
    }
}

/// Appends the `PARAMS` stream for the encoded `pairs`. No pair is split between records, because PHP-FPM
/// decodes each record on its own. Returns `false` if a pair is too large for that.
pub(crate) fn write_params(id: u16, pairs: &[u8], out: &mut Vec<u8>) -> bool {
    let mut unsent = pairs;
    while unsent.len() > MAX_CONTENT_LEN {
        // Find the longest run of complete pairs that fits in one record.
        let mut rest = unsent;
        let mut length = 0;
        while take_pair(&mut rest).is_some() {
            let end = unsent.len() - rest.len();
            if end > MAX_CONTENT_LEN {
                break;
            }
            length = end;
        }
        if length == 0 {
            return false;
        }
        write(PARAMS, id, &unsent[..length], out);
        unsent = &unsent[length..];
    }

    if !unsent.is_empty() {
        write(PARAMS, id, unsent, out);
    }
    write(PARAMS, id, b"", out);
    true
}

/// Appends a name-value pair.
pub(crate) fn put_pair(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    for length in [name.len(), value.len()] {
        match u8::try_from(length) {
            Ok(short @ ..0x80) => out.push(short),
            _ => out.extend_from_slice(&(length as u32 | 1 << 31).to_be_bytes()),
        }
    }
    out.extend_from_slice(name);
    out.extend_from_slice(value);
}

/// Reads a name-value pair and advances `bytes`.
pub fn take_pair<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let name_length = take_length(bytes)?;
    let value_length = take_length(bytes)?;
    let name = bytes.split_off(..name_length)?;
    let value = bytes.split_off(..value_length)?;
    Some((name, value))
}

/// Reads a length, which has four bytes if its top bit is set and one byte otherwise.
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    if *bytes.first()? < 0x80 {
        return Some(usize::from(*bytes.split_off_first()?));
    }
    let encoded = u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?);
    Some((encoded & !(1 << 31)) as usize)
}

/// A whole record or, for `STDOUT`, the part of one that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub(crate) kind: u8,
    pub(crate) id: u16,
    pub(crate) content: &'a [u8],
}

/// The peer sent something other than FastCGI records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// Splits received bytes into records.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The current record's header: version, type, request ID (2 bytes), content length (2 bytes), padding length and
    /// a reserved byte.
    header: [u8; HEADER_LEN],
    /// Number of bytes of `header` that have arrived.
    header_len: usize,
    /// Content bytes of the current record that have not arrived yet.
    remaining: usize,
    /// Padding bytes to skip before the next header.
    padding: usize,
    /// The content so far of a record other than `STDOUT`.
    partial: Vec<u8>,
}

impl Decoder {
    /// Returns whether the bytes so far end with a complete record.
    pub(crate) fn is_between_records(&self) -> bool {
        self.header_len == 0 && self.padding == 0
    }

    /// Passes the records in `bytes` to `receive`.
    ///
    /// # Errors
    /// Fails on a record with another protocol version.
    pub fn feed(&mut self, mut bytes: &[u8], mut receive: impl FnMut(Record<'_>)) -> Result<(), Malformed> {
        let mut take = |limit: usize| bytes.split_off(..limit.min(bytes.len())).unwrap_or_default();
        loop {
            if self.header_len < HEADER_LEN {
                self.padding -= take(self.padding).len();
                let part = take(HEADER_LEN - self.header_len);
                self.header[self.header_len..][..part.len()].copy_from_slice(part);
                self.header_len += part.len();
                if self.header_len > 0 && self.header[0] != VERSION {
                    return Err(Malformed);
                }
                if self.header_len < HEADER_LEN {
                    return Ok(());
                }
                self.remaining = u16::from_be_bytes([self.header[4], self.header[5]]).into();
            }

            let kind = self.header[1];
            let id = u16::from_be_bytes([self.header[2], self.header[3]]);
            let content = take(self.remaining);
            self.remaining -= content.len();
            if self.remaining > 0 {
                match kind {
                    STDOUT if content.is_empty() => {}
                    STDOUT => receive(Record { kind, id, content }),
                    _ => self.partial.extend_from_slice(content),
                }
                return Ok(());
            }

            if self.partial.is_empty() {
                receive(Record { kind, id, content });
            } else {
                self.partial.extend_from_slice(content);
                receive(Record { kind, id, content: &std::mem::take(&mut self.partial) });
            }
            self.header_len = 0;
            self.padding = self.header[6].into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Decodes `bytes` in pieces of `step` bytes, and joins adjacent parts of `STDOUT`.
    fn decode(bytes: &[u8], step: usize) -> Result<Vec<(u8, u16, Vec<u8>)>, Malformed> {
        let mut decoder = Decoder::default();
        let mut records = Vec::<(u8, u16, Vec<u8>)>::new();
        for piece in bytes.chunks(step) {
            decoder.feed(piece, |Record { kind, id, content }| match records.last_mut() {
                Some((STDOUT, last, data)) if kind == STDOUT && *last == id => {
                    data.extend_from_slice(content)
                }
                _ => records.push((kind, id, content.to_vec())),
            })?;
        }
        Ok(records)
    }

    proptest! {
        #[test]
        fn records_survive_any_split_and_padding(
            records in vec((3..12_u8, vec(any::<u8>(), 0..300), 0..9_u8), 0..8),
            step in 1..400_usize,
        ) {
            let mut bytes = Vec::new();
            let mut expected = Vec::new();
            for (id, (kind, content, padding)) in (1..).zip(records) {
                let start = bytes.len();
                write(kind, id, &content, &mut bytes);
                bytes[start + 6] = padding;
                bytes.extend(vec![0xaa; padding.into()]);
                expected.push((kind, id, content));
            }
            prop_assert_eq!(decode(&bytes, step), Ok(expected));
        }

        #[test]
        fn arbitrary_bytes_decode_alike_in_any_split(
            bytes in vec(prop_oneof![0..8_u8, any::<u8>()], 0..200),
            step in 1..20_usize,
        ) {
            prop_assert_eq!(decode(&bytes, step), decode(&bytes, 200));
        }

        #[test]
        fn parameters_are_never_split_between_records(lengths in vec((1..200_usize, 0..30_000_usize), 0..8)) {
            let mut pairs = Vec::new();
            for (name, value) in &lengths {
                put_pair(&vec![b'n'; *name], &vec![b'v'; *value], &mut pairs);
            }
            let mut bytes = Vec::new();
            let mut decoded = Vec::new();
            prop_assert!(write_params(1, &pairs, &mut bytes));
            for (_, _, content) in decode(&bytes, 4096).unwrap_or_default() {
                let mut rest = &content[..];
                let pairs = std::iter::from_fn(|| take_pair(&mut rest));
                decoded.extend(pairs.map(|(name, value)| (name.len(), value.len())));
            }
            prop_assert_eq!(decoded, lengths);
        }
    }
}
