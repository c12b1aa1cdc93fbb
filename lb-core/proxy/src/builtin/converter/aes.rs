//! AES-GCM and AES-CBC converters such as `aes_gcm_enc` (HAProxy manual 7.3.1).

use super::secret::Secret;
use crate::base::sample::encoding::BASE64;
use crate::base::sample::{Sample, Type};
use crate::model::plan::Context;
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use base64::Engine as _;
use openssl::symm::{self, Cipher};

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("aes_cbc_dec", Type::Bin, Type::Bin, |args, context| cbc(args, context, symm::decrypt)),
    convert("aes_cbc_enc", Type::Bin, Type::Bin, |args, context| cbc(args, context, symm::encrypt)),
    convert("aes_gcm_dec", Type::Bin, Type::Bin, |args, _| gcm_decrypt(args)),
    convert("aes_gcm_enc", Type::Bin, Type::Bin, |args, _| gcm_encrypt(args)),
];

/// Length of a GCM authentication tag, in bytes.
const TAG_LEN: usize = 16;
/// Length of an AES block, in bytes.
const BLOCK_LEN: usize = 16;

/// Common AES arguments: key size, nonce, key and, for GCM, additional authenticated data (AAD).
struct AesArgs {
    cipher: Cipher,
    nonce: Secret,
    key: Secret,
    aad: Option<Secret>,
}

/// The values of [`AesArgs`] for one request.
struct AesValues {
    key: Vec<u8>,
    nonce: Vec<u8>,
    aad: Vec<u8>,
}

impl AesArgs {
    fn read(args: &Args<'_>, ciphers: [Cipher; 3]) -> Result<Self, String> {
        let [aes_128, aes_192, aes_256] = ciphers;
        let cipher = match args.int(0)? {
            Some(128) => aes_128,
            Some(192) => aes_192,
            Some(256) => aes_256,
            _ => return Err("key size must be 128, 192 or 256 (bits)".into()),
        };
        let key = Secret::read(args, 2, "key")?;
        if matches!(&key, Secret::Fixed(bytes) if bytes.len() < cipher.key_len()) {
            return Err(format!("the key must have {} bytes", cipher.key_len()));
        }
        let has_aad = args.bytes(4).is_some_and(|text| !text.is_empty());
        Ok(Self {
            cipher,
            nonce: Secret::read(args, 1, "nonce")?,
            key,
            aad: if has_aad { Some(Secret::read(args, 4, "aad")?) } else { None },
        })
    }

    /// Returns the key, nonce and AAD, or `None` if a length is invalid for the cipher.
    fn resolve(&self, exchange: &crate::model::exchange::Exchange) -> Option<AesValues> {
        let key = self.key.bytes(exchange)?;
        let nonce = self.nonce.bytes(exchange)?;
        let aad = match &self.aad {
            Some(aad) => aad.bytes(exchange)?.into_owned(),
            None => Vec::new(),
        };
        if nonce.is_empty() {
            return None;
        }
        // As in HAProxy, the cipher uses the start of a longer key.
        let key = key.get(..self.cipher.key_len())?.to_vec();
        Some(AesValues { key, nonce: nonce.into_owned(), aad })
    }
}

fn gcm(args: &Args<'_>) -> Result<AesArgs, String> {
    AesArgs::read(args, [Cipher::aes_128_gcm(), Cipher::aes_192_gcm(), Cipher::aes_256_gcm()])
}

/// Compiles `aes_gcm_enc(bits,nonce,key,tag[,aad])`, which stores the tag in a variable.
fn gcm_encrypt(args: &Args<'_>) -> Built {
    let aes = gcm(args)?;
    let tag = args.var(3).map_err(|reason| format!("failed to parse aead_tag : {reason}"))?;
    let tag = tag.ok_or("failed to parse aead_tag : missing variable name")?;
    with((aes, tag), |(aes, variable), input, exchange| {
        let AesValues { key, nonce, aad } = aes.resolve(exchange)?;
        let mut tag = [0; TAG_LEN];
        let ciphertext =
            symm::encrypt_aead(aes.cipher, &key, Some(&nonce), &aad, &input.into_bytes(), &mut tag);
        let ciphertext = ciphertext.ok()?;
        exchange.set_var_later(*variable, Some(Sample::owned(BASE64.encode(tag).into_bytes())));
        Some(Sample::Bin(ciphertext.into()))
    })
}

/// Compiles `aes_gcm_dec(bits,nonce,key,tag[,aad])`, which yields no value if authentication fails.
fn gcm_decrypt(args: &Args<'_>) -> Built {
    let aes = gcm(args)?;
    let tag = Secret::read(args, 3, "aead_tag")?;
    with((aes, tag), |(aes, tag), input, exchange| {
        let AesValues { key, nonce, aad } = aes.resolve(exchange)?;
        // Reject truncated tags, which are easier to forge.
        let tag = tag.bytes(exchange).filter(|tag| tag.len() == TAG_LEN)?;
        let plaintext = symm::decrypt_aead(aes.cipher, &key, Some(&nonce), &aad, &input.into_bytes(), &tag);
        Some(Sample::Bin(plaintext.ok()?.into()))
    })
}

type CipherFn = fn(Cipher, &[u8], Option<&[u8]>, &[u8]) -> Result<Vec<u8>, openssl::error::ErrorStack>;

/// Compiles `aes_cbc_enc(bits,nonce,key[,aad])` or `aes_cbc_dec`.
fn cbc(args: &Args<'_>, context: &mut Context<'_>, crypt: CipherFn) -> Built {
    if args.bytes(3).is_some_and(|text| !text.is_empty()) {
        let place = context.here.clone();
        context
            .advise(&place, "AES-CBC authenticates nothing, so the argument 'aad' has no effect; use GCM.");
    }
    let aes = AesArgs::read(args, [Cipher::aes_128_cbc(), Cipher::aes_192_cbc(), Cipher::aes_256_cbc()])?;
    with((aes, crypt), |(aes, crypt), input, exchange| {
        let AesValues { key, mut nonce, .. } = aes.resolve(exchange)?;
        // As in HAProxy, a short nonce is padded with zeros, and the end of a long one is unused.
        nonce.resize(BLOCK_LEN, 0);
        let output = crypt(aes.cipher, &key, Some(&nonce[..]), &input.into_bytes()).ok()?;
        Some(Sample::Bin(output.into()))
    })
}
