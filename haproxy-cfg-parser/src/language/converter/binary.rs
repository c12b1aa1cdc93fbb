//! Converters for binary data: hashes, encodings and ciphers (manual 7.3.1).

use super::{Converter, Entry, converter};
use crate::language::Type::{Bin, Bool, Sint, Str};

#[rustfmt::skip]
pub(super) const CONVERTERS: &[Entry<Converter>] = &[
    converter("aes_cbc_dec", "integer,string,string[,string]", Bin, Bin, "Decrypts with AES-CBC."),
    converter("aes_cbc_enc", "integer,string,string[,string]", Bin, Bin, "Encrypts with AES-CBC."),
    converter("aes_gcm_dec", "integer,string,string,string[,string]", Bin, Bin, "Decrypts with AES-GCM and verifies the authentication tag."),
    converter("aes_gcm_enc", "integer,string,string,string[,string]", Bin, Bin, "Encrypts with AES-GCM and stores the authentication tag."),
    converter("b64dec", "", Str, Bin, "Decodes base64."),
    converter("base2", "", Bin, Str, "Formats bytes as binary digits."),
    converter("base64", "", Bin, Str, "Encodes as base64."),
    converter("be2dec", "string[,integer,integer]", Bin, Str, "Formats big-endian chunks as decimal numbers."),
    converter("be2hex", "string[,integer,integer]", Bin, Str, "Formats big-endian chunks in hexadecimal."),
    converter("be_sort", "integer", Bin, Bin, "Sorts big-endian integers of 1, 2, 4 or 8 bytes."),
    converter("bytes", "number or variable[,number or variable]", Bin, Bin, "Extracts a byte range by offset and length."),
    converter("crc32", "[integer]", Bin, Sint, "Computes the CRC-32 checksum used by Ethernet and gzip."),
    converter("crc32c", "[integer]", Bin, Sint, "Computes the CRC-32C (Castagnoli) checksum."),
    converter("digest", "string", Bin, Bin, "Computes a message digest with the named algorithm."),
    converter("djb2", "[integer]", Bin, Sint, "Computes the DJB2 hash."),
    converter("hex", "", Bin, Str, "Formats bytes in hexadecimal."),
    converter("hex2i", "", Str, Sint, "Parses a hexadecimal string as an integer."),
    converter("hmac", "string,string", Bin, Bin, "Computes an HMAC with the given algorithm and key."),
    converter("htonl", "", Sint, Bin, "Encodes an integer as four bytes in network byte order."),
    converter("le2dec", "string[,integer,integer]", Bin, Str, "Formats little-endian chunks as decimal numbers."),
    converter("length", "", Str, Sint, "Length of the input in bytes."),
    converter("sdbm", "[integer]", Bin, Sint, "Computes the SDBM hash."),
    converter("secure_memcmp", "variable", Bin, Bool, "True if the input equals a variable; compares in constant time."),
    converter("sha1", "", Bin, Bin, "Computes the SHA-1 digest."),
    converter("sha2", "[integer]", Bin, Bin, "Computes a SHA-2 digest of the given size in bits."),
    converter("ub64dec", "", Str, Bin, "Decodes URL-safe base64."),
    converter("ub64enc", "", Bin, Str, "Encodes as URL-safe base64."),
    converter("wt6", "[integer]", Bin, Sint, "Computes the WT6 hash."),
    converter("xxh3", "[integer]", Bin, Sint, "Computes the XXH3 hash."),
    converter("xxh32", "[integer]", Bin, Sint, "Computes the 32-bit xxHash."),
    converter("xxh64", "[integer]", Bin, Sint, "Computes the 64-bit xxHash."),
];
