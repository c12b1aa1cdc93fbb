//! Variable-length integers (RFC 9000, section 16) and frame headers (RFC 9114, section 7.1).

pub(super) const DATA: u64 = 0x00;
pub(super) const HEADERS: u64 = 0x01;
pub(super) const CANCEL_PUSH: u64 = 0x03;
pub(super) const SETTINGS: u64 = 0x04;
pub(super) const PUSH_PROMISE: u64 = 0x05;
pub(super) const GOAWAY: u64 = 0x07;
pub(super) const MAX_PUSH_ID: u64 = 0x0d;

/// Returns whether `kind` is a frame type of HTTP/2 that HTTP/3 forbids (RFC 9114, section 7.2.8).
pub(super) fn is_reserved_for_http2(kind: u64) -> bool {
    matches!(kind, 0x02 | 0x06 | 0x08 | 0x09)
}

/// Reads one integer whose bytes may arrive separately.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VarintReader {
    value: u64,
    missing: u8,
}

impl VarintReader {
    /// Consumes bytes up to the end of the integer. Returns `None` if `input` ends first.
    pub(super) fn read(&mut self, input: &mut &[u8]) -> Option<u64> {
        while let Some(&byte) = input.split_off_first() {
            *self = match self.missing {
                // The two upper bits of the first byte encode the size: 1, 2, 4 or 8 bytes.
                0 => Self { value: u64::from(byte & 0x3f), missing: (1 << (byte >> 6)) - 1 },
                missing => Self { value: self.value << 8 | u64::from(byte), missing: missing - 1 },
            };
            if self.missing == 0 {
                return Some(self.value);
            }
        }
        None
    }

    fn is_partial(self) -> bool {
        self.missing > 0
    }
}

/// Reads the type and length of one frame after the other. The caller consumes the payloads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeaderReader {
    integer: VarintReader,
    kind: Option<u64>,
}

impl HeaderReader {
    pub(super) fn read(&mut self, input: &mut &[u8]) -> Option<(u64, u64)> {
        if self.kind.is_none() {
            self.kind = Some(self.integer.read(input)?);
        }
        let length = self.integer.read(input)?;
        Some((self.kind.take()?, length))
    }

    pub(super) fn is_partial(self) -> bool {
        self.kind.is_some() || self.integer.is_partial()
    }
}

/// Consumes as much of a payload as `input` has, and subtracts that from `remaining`.
pub(super) fn take_payload<'a>(input: &mut &'a [u8], remaining: &mut u64) -> &'a [u8] {
    let (payload, rest) = input.split_at(input.len().min(usize::try_from(*remaining).unwrap_or(usize::MAX)));
    *input = rest;
    *remaining -= payload.len() as u64;
    payload
}

/// Appends `value`, which must be below 2^62.
pub(super) fn write_varint(value: u64, out: &mut Vec<u8>) {
    match value {
        0..0x40 => out.push(value as u8),
        0x40..0x4000 => out.extend_from_slice(&(value as u16 | 0x4000).to_be_bytes()),
        0x4000..0x4000_0000 => out.extend_from_slice(&(value as u32 | 0x8000_0000).to_be_bytes()),
        _ => out.extend_from_slice(&(value | 0xc0 << 56).to_be_bytes()),
    }
}

/// Appends the header of a DATA frame.
pub fn write_data_header(length: usize, out: &mut Vec<u8>) {
    write_varint(DATA, out);
    write_varint(length as u64, out);
}

/// Appends a frame whose payload `write` appends.
pub(super) fn write_frame(kind: u64, out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    write_varint(kind, out);
    let start = out.len();
    write(out);

    // The length is known only now. Append it, and rotate it to the front of the payload.
    let end = out.len();
    write_varint((end - start) as u64, out);
    let length_size = out.len() - end;
    out[start..].rotate_right(length_size);
}
