//! HPACK Huffman decoder (RFC 7541 appendix B). The code is canonical, so the code lengths
//! determine it completely.

/// Code length in bits for each byte value and for the EOS symbol.
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28,
    28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6,
    6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7,
    8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7,
    15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24,
    23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23,
    23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26,
    26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20,
    21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27,
    27, 27, 26, 30,
];

const MAX_CODE_BITS: usize = 30;
/// Maximum length in bits of codes decoded by table lookup. Longer ones use a binary search.
const LOOKUP_BITS: usize = 10;
/// Number of codes that are too long for the lookup table.
const LONG_CODE_COUNT: usize = {
    let mut count = 0;
    let mut byte = 0;
    while byte < LENGTHS.len() {
        if LENGTHS[byte] as usize > LOOKUP_BITS {
            count += 1;
        }
        byte += 1;
    }
    count
};

/// A Huffman code that is too long for the lookup table, left-aligned in 32 bits, with its length and
/// symbol.
#[derive(Clone, Copy)]
struct Code {
    bits: u32,
    length: u8,
    symbol: u16,
}

struct Tables {
    /// Lookup table from the next `LOOKUP_BITS` bits of input to the decoded byte and its code length. A
    /// length of 0 means that the code is too long for this table.
    short: [(u8, u8); 1 << LOOKUP_BITS],
    /// Huffman codes that are too long for the lookup table, in ascending order.
    long: [Code; LONG_CODE_COUNT],
}

static TABLES: Tables = tables();

/// Assigns consecutive codes in order of length and then of symbol, as the canonical code requires.
const fn tables() -> Tables {
    let mut short = [(0, 0); 1 << LOOKUP_BITS];
    let mut long = [Code { bits: 0, length: 0, symbol: 0 }; LONG_CODE_COUNT];
    let mut code = 0_u32;
    let mut length = 1;
    let mut count = 0;
    while length <= MAX_CODE_BITS {
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == length {
                if length <= LOOKUP_BITS {
                    // Fill every entry whose index starts with this code.
                    let first = (code as usize) << (LOOKUP_BITS - length);
                    let mut rest = 0;
                    while rest < 1 << (LOOKUP_BITS - length) {
                        short[first + rest] = (symbol as u8, length as u8);
                        rest += 1;
                    }
                } else {
                    long[count] =
                        Code { bits: code << (32 - length), length: length as u8, symbol: symbol as u16 };
                    count += 1;
                }
                code += 1;
            }
            symbol += 1;
        }
        code <<= 1;
        length += 1;
    }
    Tables { short, long }
}

/// Error for an invalid Huffman encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Invalid;

/// Decodes a Huffman-coded string and appends it to `out`.
pub(super) fn decode(coded: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
    // The shortest code has five bits.
    out.reserve(coded.len() * 8 / 5 + 1);

    let mut rest = coded;
    // The upper `bit_count` bits of `bits` are input that has not been decoded yet.
    let mut bits = 0_u64;
    let mut bit_count = 0_u32;
    loop {
        while bit_count <= 56
            && let [byte, more @ ..] = rest
        {
            bits |= u64::from(*byte) << (56 - bit_count);
            bit_count += 8;
            rest = more;
        }
        // The last byte is padded with ones.
        if bit_count < 8 && (bit_count == 0 || bits >> (64 - bit_count) == (1 << bit_count) - 1) {
            return Ok(());
        }

        let (byte, length) = match TABLES.short[(bits >> (64 - LOOKUP_BITS)) as usize] {
            (_, 0) => decode_long((bits >> 32) as u32)?,
            entry => entry,
        };
        let length = u32::from(length);
        if length > bit_count {
            return Err(Invalid);
        }
        out.push(byte);
        bits <<= length;
        bit_count -= length;
    }
}

/// Returns the byte and the length of the long code at the start of `bits`.
fn decode_long(bits: u32) -> Result<(u8, u8), Invalid> {
    let after = TABLES.long.partition_point(|code| code.bits <= bits);
    let code = after.checked_sub(1).and_then(|at| TABLES.long.get(at)).ok_or(Invalid)?;
    // The EOS symbol must not appear in a string.
    u8::try_from(code.symbol).map(|byte| (byte, code.length)).map_err(|_| Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encode(text: &[u8]) -> Vec<u8> {
        let codes = codes();
        let mut bits: Vec<bool> = text
            .iter()
            .flat_map(|byte| {
                let (code, length) = codes[usize::from(*byte)];
                (0..length).rev().map(move |at| code >> at & 1 == 1)
            })
            .collect();
        while !bits.len().is_multiple_of(8) {
            bits.push(true);
        }
        bits.chunks(8).map(|bits| bits.iter().fold(0, |byte, bit| byte << 1 | u8::from(*bit))).collect()
    }

    /// Returns the code and length of each symbol.
    fn codes() -> Vec<(u32, u8)> {
        let mut order: Vec<usize> = (0..LENGTHS.len()).collect();
        order.sort_by_key(|symbol| (LENGTHS[*symbol], *symbol));
        let mut codes = vec![(0, 0); LENGTHS.len()];
        let mut code = 0_u32;
        let mut length = LENGTHS[order[0]];
        for symbol in order {
            code <<= LENGTHS[symbol] - length;
            length = LENGTHS[symbol];
            codes[symbol] = (code, length);
            code += 1;
        }
        codes
    }

    /// Expected codes are from the table in RFC 7541.
    #[test]
    fn codes_match_rfc_7541() {
        let codes = codes();
        for (symbol, code) in [
            (b'0', (0x0, 5)),
            (b'%', (0x15, 6)),
            (b'X', (0xfc, 8)),
            (b'\\', (0x7fff0, 19)),
            (0xff, (0x3ffffee, 26)),
            (0x16, (0x3ffffffe, 30)),
        ] {
            assert_eq!(codes[usize::from(symbol)], code, "{symbol}");
        }
        assert_eq!(codes[256], (0x3fffffff, 30));
    }

    #[test]
    fn invalid_encodings_are_rejected() {
        for coded in [&[0xff][..], &[0xff, 0xff, 0xff, 0xff], &[0x1f, 0xff], &[0x18]] {
            assert_eq!(decode(coded, &mut Vec::new()), Err(Invalid), "{coded:x?}");
        }
    }

    proptest! {
        #[test]
        fn strings_round_trip(text in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut out = b"before ".to_vec();
            prop_assert_eq!(decode(&encode(&text), &mut out), Ok(()));
            prop_assert_eq!(out, [b"before ", &text[..]].concat());
        }
    }
}
