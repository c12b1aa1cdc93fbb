//! TSIG keys in BIND's format, as `tsig-keygen` writes them. No message quotes the file, which holds a secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use haproxy_cfg_parser::raw::list;
use hickory_proto::rr::Name;
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::sign::Signer;
use std::io;

const SYNTAX: &str =
    "expected one statement 'key \"NAME\" { algorithm NAME; secret \"BASE64\"; };', as tsig-keygen writes it";

#[derive(Clone)]
pub(super) struct Key {
    pub(super) name: Name,
    pub(super) algorithm: Name,
    digest: MessageDigest,
    secret: Vec<u8>,
}

/// Omits the secret.
impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Key").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Key {
    pub(super) fn from_file(file: &[u8]) -> io::Result<Self> {
        Self::parse(&list::decode(file)?).map_err(io::Error::other)
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let words = tokens(text).ok_or(SYNTAX)?;
        let (["key", name, "{", "algorithm", algorithm, "secret", secret, "}"]
        | ["key", name, "{", "secret", secret, "algorithm", algorithm, "}"]) = words[..]
        else {
            return Err(SYNTAX);
        };
        let digest = match algorithm.to_ascii_lowercase().trim_end_matches('.') {
            "hmac-sha1" => MessageDigest::sha1(),
            "hmac-sha224" => MessageDigest::sha224(),
            "hmac-sha256" => MessageDigest::sha256(),
            "hmac-sha384" => MessageDigest::sha384(),
            "hmac-sha512" => MessageDigest::sha512(),
            _ => return Err("the algorithm must be hmac-sha1, -sha224, -sha256, -sha384 or -sha512"),
        };

        let absolute = |text: &str| {
            Name::from_ascii(format!("{}.", text.trim_end_matches('.').to_ascii_lowercase()))
                .map_err(|_| "the key's name is not a valid DNS name")
        };
        let secret = STANDARD.decode(secret.split_whitespace().collect::<String>()).unwrap_or_default();
        if secret.is_empty() {
            return Err("the secret is empty or not valid base64");
        }
        Ok(Self { name: absolute(name)?, algorithm: absolute(algorithm)?, digest, secret })
    }

    /// Returns the HMAC of the concatenated `parts`.
    pub(super) fn mac(&self, parts: &[&[u8]]) -> Result<Vec<u8>, String> {
        let compute = || -> Result<Vec<u8>, ErrorStack> {
            let key = PKey::hmac(&self.secret)?;
            let mut signer = Signer::new(self.digest, &key)?;
            signer.update(&parts.concat())?;
            signer.sign_to_vec()
        };
        compute().map_err(|error| format!("cannot compute the TSIG signature: {error}"))
    }
}

/// Splits `text` into words, strings and braces. Returns `None` if a string or comment does not end.
fn tokens(mut text: &str) -> Option<Vec<&str>> {
    let is_separator = |character: char| character.is_whitespace() || character == ';';
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start_matches(is_separator);
        let (token, rest) = match text.as_bytes() {
            [] => return Some(tokens),
            [b'#', ..] | [b'/', b'/', ..] => {
                text = text.split_once('\n').unwrap_or_default().1;
                continue;
            }
            [b'/', b'*', ..] => {
                text = text[2..].split_once("*/")?.1;
                continue;
            }
            [b'"', ..] => text[1..].split_once('"')?,
            [b'{' | b'}', ..] => text.split_at(1),
            _ => text.split_at(
                text.find(|character: char| is_separator(character) || "{}\"".contains(character))
                    .unwrap_or(text.len()),
            ),
        };
        tokens.push(token);
        text = rest;
    }
}
