//! AES-GCM and AES-CBC converters such as `aes_gcm_enc` (HAProxy manual 7.3.1).

use super::secret::Secret;
use crate::base::sample::encoding::BASE64;
use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use base64::Engine as _;
use haproxy_cfg_parser::model::Refusal;
use openssl::symm::{self, Cipher};

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("aes_cbc_dec", Type::Bin, Type::Bin, |args, _| cbc(args, symm::decrypt)),
    convert("aes_cbc_enc", Type::Bin, Type::Bin, |args, _| cbc(args, symm::encrypt)),
    convert("aes_gcm_dec", Type::Bin, Type::Bin, |args, _| unseal(args)),
    convert("aes_gcm_enc", Type::Bin, Type::Bin, |args, _| seal(args)),
];

/// Length of a GCM authentication tag, in bytes.
const TAG_LEN: usize = 16;

/// Common AES arguments: key size, nonce, key and, for GCM, additional authenticated data (AAD).
struct AesArgs {
    cipher: Cipher,
    nonce: Secret,
    key: Secret,
    aad: Option<Secret>,
}

impl AesArgs {
    fn read(args: &Args<'_>, ciphers: [Cipher; 3]) -> Result<Self, String> {
        let [small, middle, large] = ciphers;
        let cipher = match args.int(0)? {
            Some(128) => small,
            Some(192) => middle,
            Some(256) => large,
            _ => return Err("key size must be 128, 192 or 256 (bits)".into()),
        };
        let aad = args.text(4).filter(|text| !text.is_empty());
        Ok(Self {
            cipher,
            nonce: Secret::read(args, 1, "nonce")?,
            key: Secret::read(args, 2, "key")?,
            aad: aad.map(|_| Secret::read(args, 4, "aad")).transpose()?,
        })
    }

    /// Returns the key, nonce and AAD, or `None` if a length is invalid for the cipher.
    fn resolve(&self, exchange: &crate::model::exchange::Exchange) -> Option<[Vec<u8>; 3]> {
        let (key, nonce) = (self.key.bytes(exchange)?, self.nonce.bytes(exchange)?);
        let aad = match &self.aad {
            Some(aad) => aad.bytes(exchange)?.into_owned(),
            None => Vec::new(),
        };
        let fits = key.len() == self.cipher.key_len() && (1..=16).contains(&nonce.len());
        fits.then(|| [key.into_owned(), nonce.into_owned(), aad])
    }
}

fn gcm(args: &Args<'_>) -> Result<AesArgs, String> {
    AesArgs::read(args, [Cipher::aes_128_gcm(), Cipher::aes_192_gcm(), Cipher::aes_256_gcm()])
}

/// Compiles `aes_gcm_enc(bits,nonce,key,tag[,aad])`, which stores the tag in a variable.
fn seal(args: &Args<'_>) -> Built {
    let given = gcm(args)?;
    let tag = args.var(3).map_err(|why| format!("failed to parse aead_tag : {why}"))?;
    let tag = tag.ok_or("failed to parse aead_tag : missing variable name")?;
    with((given, tag), |(given, variable), input, exchange| {
        let [key, nonce, aad] = given.resolve(exchange)?;
        let mut tag = [0; TAG_LEN];
        let sealed =
            symm::encrypt_aead(given.cipher, &key, Some(&nonce), &aad, &input.into_bytes(), &mut tag);
        let sealed = sealed.ok()?;
        exchange.set_var_later(*variable, Some(Sample::owned(BASE64.encode(tag).into_bytes())));
        Some(Sample::Bin(sealed.into()))
    })
}

/// Compiles `aes_gcm_dec(bits,nonce,key,tag[,aad])`, which yields no value if authentication fails.
fn unseal(args: &Args<'_>) -> Built {
    let given = gcm(args)?;
    let tag = Secret::read(args, 3, "aead_tag")?;
    with((given, tag), |(given, tag), input, exchange| {
        let [key, nonce, aad] = given.resolve(exchange)?;
        // Reject truncated tags, which are easier to forge.
        let tag = tag.bytes(exchange).filter(|tag| tag.len() == TAG_LEN)?;
        let opened = symm::decrypt_aead(given.cipher, &key, Some(&nonce), &aad, &input.into_bytes(), &tag);
        Some(Sample::Bin(opened.ok()?.into()))
    })
}

type CipherFn = fn(Cipher, &[u8], Option<&[u8]>, &[u8]) -> Result<Vec<u8>, openssl::error::ErrorStack>;

/// Compiles `aes_cbc_enc(bits,nonce,key)` or `aes_cbc_dec`.
fn cbc(args: &Args<'_>, crypt: CipherFn) -> Built {
    if args.text(3).is_some_and(|text| !text.is_empty()) {
        return Err(Refusal::CbcWithAad.to_string());
    }
    let given = AesArgs::read(args, [Cipher::aes_128_cbc(), Cipher::aes_192_cbc(), Cipher::aes_256_cbc()])?;
    with((given, crypt), |(given, crypt), input, exchange| {
        let [key, nonce, _] = given.resolve(exchange)?;
        let nonce = Some(&nonce[..]).filter(|nonce| nonce.len() == 16)?;
        crypt(given.cipher, &key, Some(nonce), &input.into_bytes())
            .ok()
            .map(|bytes| Sample::Bin(bytes.into()))
    })
}
