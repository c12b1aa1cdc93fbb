//! The `curve2name` converter, which translates between the names of TLS groups (HAProxy manual 7.3.1).

use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, with};
use std::borrow::Cow;

/// IANA's "TLS Supported Groups" registry, as runs of consecutive numbers: the first number, and the names.
#[rustfmt::skip]
const REGISTRY: &[(i64, &[&str])] = &[
    (1, &[
        "sect163k1", "sect163r1", "sect163r2", "sect193r1", "sect193r2", "sect233k1", "sect233r1", "sect239k1",
        "sect283k1", "sect283r1", "sect409k1", "sect409r1", "sect571k1", "sect571r1", "secp160k1", "secp160r1",
        "secp160r2", "secp192k1", "secp192r1", "secp224k1", "secp224r1", "secp256k1", "secp256r1", "secp384r1",
        "secp521r1", "brainpoolP256r1", "brainpoolP384r1", "brainpoolP512r1", "x25519", "x448",
        "brainpoolP256r1tls13", "brainpoolP384r1tls13", "brainpoolP512r1tls13",
        "GC256A", "GC256B", "GC256C", "GC256D", "GC512A", "GC512B", "GC512C", "curveSM2",
    ]),
    (256, &["ffdhe2048", "ffdhe3072", "ffdhe4096", "ffdhe6144", "ffdhe8192"]),
    (512, &["MLKEM512", "MLKEM768", "MLKEM1024"]),
    (4585, &[
        "SecP256r1MLKEM512", "MLKEM512X25519", "SecP256r1MLKEM768", "X25519MLKEM768", "SecP384r1MLKEM1024",
        "curveSM2MLKEM768",
    ]),
    (25497, &["X25519Kyber768Draft00", "SecP256r1Kyber768Draft00"]),
    (65281, &["arbitrary_explicit_prime_curves", "arbitrary_explicit_char2_curves"]),
];

/// The other names of groups, by number (RFC 8422, appendix A).
const ANSI: &[(i64, &str)] = &[(19, "prime192v1"), (23, "prime256v1")];
#[rustfmt::skip]
const NIST: &[(i64, &str)] = &[
    (1, "K-163"), (3, "B-163"), (6, "K-233"), (7, "B-233"), (9, "K-283"), (10, "B-283"), (11, "K-409"), (12, "B-409"),
    (13, "K-571"), (14, "B-571"), (19, "P-192"), (21, "P-224"), (23, "P-256"), (24, "P-384"), (25, "P-521"),
];
/// The names in OpenSSL's traces, which are valid only as input.
const ALIASES: &[(i64, &str)] = &[(29, "ecdh_x25519"), (30, "ecdh_x448")];

pub(super) const ROWS: &[ConverterSpec] = &[convert("curve2name", Type::Any, Type::Str, |args, _| {
    let names: Vec<(i64, &'static str)> = match args.required(0)?.to_ascii_lowercase().as_str() {
        "iana" => registered().collect(),
        "ansi" => ANSI.to_vec(),
        "nist" => NIST.to_vec(),
        _ => return Err("expected 'iana', 'ansi' or 'nist'".into()),
    };
    with(names, |names, input, _| {
        let number = match &input {
            Sample::Int(number) => Some(*number),
            Sample::Str(name) => number_of(name),
            _ => return None,
        };
        match names.iter().find(|(known, _)| Some(*known) == number) {
            Some((_, name)) => Some(Sample::Str(Cow::Borrowed(name.as_bytes()))),
            None => Some(Sample::Str(input.into_bytes())),
        }
    })
})];

fn registered() -> impl Iterator<Item = (i64, &'static str)> {
    REGISTRY.iter().flat_map(|&(first, names)| (first..).zip(names.iter().copied()))
}

fn number_of(name: &[u8]) -> Option<i64> {
    let mut all = registered().chain([ANSI, NIST, ALIASES].into_iter().flatten().copied());
    all.find(|(_, known)| known.as_bytes().eq_ignore_ascii_case(name)).map(|(number, _)| number)
}
