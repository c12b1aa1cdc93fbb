//! Hash functions of `hash-type`. They determine server selection, so they must match HAProxy's bit
//! for bit.

/// A hash function with its optional `avalanche` modifier.
#[derive(Debug)]
pub(crate) struct Function {
    digest: fn(&[u8]) -> u32,
    avalanche: bool,
}

impl Function {
    /// Selects a hash function by its `hash-type` name.
    pub(crate) fn new(name: &str, avalanche: bool) -> Result<Self, String> {
        let digest = match name {
            "sdbm" => sdbm,
            "djb2" => djb2,
            "wt6" => wt6,
            "crc32" | "ketama" => crc32fast::hash,
            "none" => number,
            other => {
                return Err(format!(
                    "'hash-type' : unknown function '{other}', expects 'sdbm', 'djb2', 'wt6', 'crc32' or 'none'."
                ));
            }
        };
        Ok(Self { digest, avalanche })
    }

    /// Hashes a key, then applies the `avalanche` modifier if it is configured.
    pub(crate) fn of(&self, key: &[u8]) -> u32 {
        self.finish((self.digest)(key))
    }

    /// Applies only the `avalanche` modifier, for keys that are already numbers.
    pub(crate) fn finish(&self, hash: u32) -> u32 {
        if self.avalanche { avalanche(hash) } else { hash }
    }
}

/// The hash of the sdbm database library: h = c + 65599 h.
pub(crate) fn sdbm(key: &[u8]) -> u32 {
    key.iter().fold(0u32, |hash, byte| hash.wrapping_mul(65599).wrapping_add(u32::from(*byte)))
}

/// Bernstein's hash: h = c + 33 h, starting from 5381.
pub(crate) fn djb2(key: &[u8]) -> u32 {
    key.iter().fold(5381u32, |hash, byte| hash.wrapping_mul(33).wrapping_add(u32::from(*byte)))
}

/// Willy Tarreau's wt6 hash, which rotates two words and is designed for short keys.
pub(crate) fn wt6(key: &[u8]) -> u32 {
    let mut first: u32 = 0xa53c_965a;
    let mut second: u32 = 0x5ca6_953a;
    let mut first_rotation = 6;
    let mut second_rotation = 18;

    for byte in key {
        let byte = u32::from(*byte);
        let next_first = (!second.wrapping_add(byte)).rotate_left(first_rotation);
        second = (!(first ^ byte)).rotate_left(second_rotation);
        first = next_first;

        let mixed = (first >> 16) ^ second;
        first_rotation = mixed & 0x1f;
        second_rotation = (mixed >> 11) & 0x1f;
    }
    first ^ second
}

/// Implements `none`: parses the key as a decimal number and ignores trailing characters.
fn number(key: &[u8]) -> u32 {
    let (negative, digits) = match key {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, key),
    };
    let value = digits
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .fold(0u64, |value, digit| value.wrapping_mul(10).wrapping_add(u64::from(digit - b'0')));
    // Only the low 32 bits select the server, as in HAProxy.
    (if negative { value.wrapping_neg() } else { value }) as u32
}

/// Bob Jenkins' integer hash with full avalanche (burtleburtle.net/bob/hash/integer.html, public domain).
pub(crate) fn avalanche(mut hash: u32) -> u32 {
    hash = hash.wrapping_add(0x7ed5_5d16).wrapping_add(hash << 12);
    hash = (hash ^ 0xc761_c23c) ^ (hash >> 19);
    hash = hash.wrapping_add(0x1656_67b1).wrapping_add(hash << 5);
    hash = hash.wrapping_add(0xd3a2_646c) ^ (hash << 9);
    hash = hash.wrapping_add(0xfd70_46c5).wrapping_add(hash << 3);
    hash = (hash ^ 0xb55a_4f09) ^ (hash >> 16);
    hash.wrapping_mul(0xc000_0001)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn well_known_values() {
        assert_eq!(Function::new("crc32", false).map(|crc| crc.of(b"123456789")), Ok(0xcbf4_3926));
        assert_eq!(djb2(b""), 5381);
        assert_eq!(number(b"42abc"), 42);
        assert_eq!(number(b"-1"), u32::MAX);
    }
}
