//! The `jwt_*` converters for JSON Web Tokens (HAProxy manual 7.3.1; RFC 7515, RFC 7518).

mod allowed;
mod encrypted;
pub mod jwk;
mod key;

use super::json_query::Query;
use super::secret::Secret;
use crate::base::sample::encoding::BASE64_URL;
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::plan::Context;
use crate::model::sample::VarKey;
use crate::model::sample::converter::{Built, ConverterSpec, convert, with};
use crate::model::sample::fetch::Args;
use allowed::Allowed;
use base64::Engine as _;
use encrypted::DecryptionKey;
use haproxy_cfg_parser::raw;
use haproxy_cfg_parser::setting;
use key::{Algorithm, Key};
use std::sync::Arc;

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("jwt_header_query", Type::Bin, Type::Any, |args, context| part(args, 0, context)),
    convert("jwt_payload_query", Type::Bin, Type::Any, |args, context| part(args, 1, context)),
    convert("jwt_verify", Type::Bin, Type::Int, verify),
    convert("jwt_verify_cert", Type::Bin, Type::Int, verify_by_certificate),
    convert("jwt_verify_secret", Type::Bin, Type::Int, verify_by_secret),
    convert("jwt_decrypt_secret", Type::Bin, Type::Bin, |args, context| {
        let secret = Secret::read(args, 0, "secret")?;
        let allowed = Allowed::from_global(&context.config.global)?;
        with_token((secret, allowed), |(secret, allowed), input, exchange| {
            decrypt(&DecryptionKey::Secret(secret.bytes(exchange)?.into_owned()), input, allowed)
        })
    }),
    convert("jwt_decrypt_jwk", Type::Bin, Type::Bin, |args, context| {
        let text = args.required(0)?;
        let allowed = Allowed::from_global(&context.config.global)?;
        if let Some(key) = VarKey::parse(text) {
            return with_token((key, allowed), |(key, allowed), input, exchange| {
                decrypt(&DecryptionKey::from_jwk(&exchange.var(*key)?.into_bytes())?, input, allowed)
            });
        }
        let key = DecryptionKey::from_jwk(text.as_bytes())
            .ok_or("expects a JSON Web Key of type 'oct', 'RSA' or 'EC'")?;
        with_token((key, allowed), |(key, allowed), input, _| decrypt(key, input, allowed))
    }),
    convert("jwt_decrypt_cert", Type::Bin, Type::Bin, |args, context| {
        let data = (
            CertificateName::read(args, 0, context)?,
            Arc::clone(&context.store),
            Allowed::from_global(&context.config.global)?,
        );
        with_token(data, |(name, store, allowed), input, exchange| {
            decrypt(
                &DecryptionKey::Private(store.for_jwt(&name.text(exchange)?)?.key.clone()),
                input,
                allowed,
            )
        })
    }),
];

/// Creates a converter whose input is a token, which identifies the client wherever the request carries it.
fn with_token<T, F>(data: T, apply: F) -> Built
where
    T: Send + Sync + 'static,
    F: for<'a> Fn(&'a T, Sample<'a>, &'a Exchange) -> Option<Sample<'a>> + Send + Sync + 'static,
{
    with(data, move |data, input, exchange| {
        exchange.mark_authenticated();
        apply(data, input, exchange)
    })
}

fn decrypt(key: &DecryptionKey, token: Sample<'_>, allowed: &Allowed) -> Option<Sample<'static>> {
    key.decrypt(&token.into_bytes(), allowed).map(|content| Sample::Bin(content.into()))
}

/// A certificate name, or a variable that holds one.
type CertificateName = Operand<String>;

impl CertificateName {
    fn read(args: &Args<'_>, index: usize, context: &Context<'_>) -> Result<Self, String> {
        let text = args.required(index)?;
        Ok(VarKey::parse(text).map_or_else(|| Self::Fixed(context.store.jwt_name(text)), Self::Variable))
    }

    fn text(&self, exchange: &Exchange) -> Option<String> {
        match self {
            Self::Fixed(text) => Some(text.clone()),
            Self::Variable(key) => String::from_utf8(exchange.var(*key)?.into_bytes().into_owned()).ok(),
        }
    }
}

/// Error codes that `jwt_verify` returns. Its normal results are 1 for a valid signature and 0 for an invalid
/// one.
const UNKNOWN_ALGORITHM: i64 = -1;
const DISABLED_ALGORITHM: i64 = -2;
const INVALID_TOKEN: i64 = -3;
const UNKNOWN_KEY: i64 = -5;
const UNAVAILABLE_CERTIFICATE: i64 = -7;

/// Compiles `jwt_header_query` or `jwt_payload_query`. `index` selects the dot-separated part of the token: 0
/// for the header, 1 for the payload. The number of parts is not checked, because signed tokens have three
/// and encrypted tokens have five.
fn part(args: &Args<'_>, index: usize, context: &Context<'_>) -> Built {
    with_token(Query::new(args, 0, context)?, move |query, input, _| {
        let token = input.into_bytes();
        let decoded = BASE64_URL.decode(token.split(|byte| *byte == b'.').nth(index)?).ok()?;
        match query {
            Some(query) => query.run(&decoded),
            None => Some(Sample::owned(decoded)),
        }
    })
}

/// An argument that is either a constant or read from a variable.
enum Operand<T> {
    Fixed(T),
    Variable(VarKey),
}

/// Parses the first argument as an algorithm name or a variable that holds one.
fn algorithm(args: &Args<'_>) -> Result<Operand<Algorithm>, String> {
    let name = args.required(0)?;
    match (Algorithm::from_name(name.as_bytes()), VarKey::parse(name)) {
        (Some(algorithm), _) => Ok(Operand::Fixed(algorithm)),
        (None, Some(key)) => Ok(Operand::Variable(key)),
        (None, None) => Err(format!(
            "unknown JWT algorithm '{name}'; use one such as 'HS256', 'RS256' or 'ES256', 'none', or a \
             variable"
        )),
    }
}

impl Operand<Algorithm> {
    /// Returns the signature algorithm, reading its name from a variable if necessary. An unknown name gives
    /// `Err(UNKNOWN_ALGORITHM)`. An unset or empty variable gives `None`.
    fn resolve(&self, exchange: &Exchange) -> Option<Result<Algorithm, i64>> {
        let variable = match self {
            Self::Fixed(algorithm) => return Some(Ok(*algorithm)),
            Self::Variable(variable) => variable,
        };
        let name = exchange.var(*variable)?.into_bytes();
        match Algorithm::from_name(&name) {
            None if name.is_empty() => None,
            known => Some(known.ok_or(UNKNOWN_ALGORITHM)),
        }
    }
}

/// Compiles `jwt_verify_cert(alg,cert)`. A certificate that a variable names must be enabled with `jwt on`. A fixed name
/// may also be that of a public key's file.
fn verify_by_certificate(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let name = CertificateName::read(args, 1, context)?;
    if let Operand::Fixed(name) = &name {
        if key::is_public_key_file(name, context) {
            let key = Operand::Fixed(Key::read(name, context)?);
            return verifier(algorithm(args)?, key, Algorithm::needs_file);
        }
        context.store.allow_jwt(name);
    }
    let data = (algorithm(args)?, name, Arc::clone(&context.store));
    with_token(data, |(algorithm, name, store), input, exchange| {
        let algorithm = match algorithm.resolve(exchange)? {
            Ok(algorithm) => algorithm,
            Err(code) => return Some(Sample::Int(code)),
        };

        let name = name.text(exchange)?;
        let key = store.jwt_certificate(&name).and_then(|certificate| Key::from_certificate(&certificate));
        if key.is_none() && store.withholds_from_jwt(&name) {
            return Some(Sample::Int(UNAVAILABLE_CERTIFICATE));
        }
        // Allow only public-key algorithms: a certificate is public, so it must not serve as an HMAC
        // secret, and `none` tokens are trivially forged.
        let code = match key {
            Some(key) if algorithm.needs_file() => check(&input.into_bytes(), algorithm, &key),
            _ => UNKNOWN_KEY,
        };
        Some(Sample::Int(code))
    })
}

/// Compiles `jwt_verify(alg,key)`. Key files are read at load time, never while serving traffic.
fn verify(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let algorithm = algorithm(args)?;
    let word = args.required_bytes(1)?;
    let text = word.display();
    let key = match (VarKey::parse(text), &algorithm) {
        (Some(key), _) => Operand::Variable(key),
        (None, Operand::Fixed(algorithm)) if !algorithm.needs_file() => Operand::Fixed(Key::secret(word)),
        (None, Operand::Fixed(_)) => Operand::Fixed(Key::read(&raw::text(word), context)?),
        // The algorithm is only known at run time, so the key argument may be an HMAC secret or the name of
        // a public key file.
        (None, Operand::Variable(_)) => Operand::Fixed(Key::secret_or_file(word, context)),
    };

    // An algorithm in a variable usually comes from the token itself, whose sender must not be able to choose `none`.
    let allows_none =
        matches!(algorithm, Operand::Fixed(_)) || context.config.global.has(setting::JWT_ALLOW_NONE_ALG);
    verifier(algorithm, key, move |algorithm| algorithm != Algorithm::None || allows_none)
}

/// Compiles `jwt_verify_secret(alg,secret)`. Its second argument is never the name of a file.
fn verify_by_secret(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let algorithm = algorithm(args)?;
    if matches!(algorithm, Operand::Fixed(fixed) if fixed.needs_file()) {
        return Err("Can't use non-HMAC-based tokens with jwt_verify_secret converter".into());
    }
    let word = args.required_bytes(1)?;
    let key = match VarKey::parse(word.display()) {
        Some(variable) => Operand::Variable(variable),
        None => Operand::Fixed(Key::secret(word)),
    };

    let allows_none = context.config.global.has(setting::JWT_ALLOW_NONE_ALG);
    verifier(algorithm, key, move |algorithm| match algorithm {
        Algorithm::None => allows_none,
        other => !other.needs_file(),
    })
}

/// Creates a converter that verifies tokens with `key`, if their algorithm passes `is_allowed`.
fn verifier(
    algorithm: Operand<Algorithm>,
    key: Operand<Key>,
    is_allowed: impl Fn(Algorithm) -> bool + Send + Sync + 'static,
) -> Built {
    with_token((algorithm, key), move |(algorithm, key), input, exchange| {
        let algorithm = match algorithm.resolve(exchange)? {
            Ok(algorithm) if !is_allowed(algorithm) => return Some(Sample::Int(DISABLED_ALGORITHM)),
            Ok(algorithm) => algorithm,
            Err(code) => return Some(Sample::Int(code)),
        };

        let secret;
        let key = match key {
            Operand::Fixed(key) => key,
            Operand::Variable(variable) => {
                secret = Key::secret(&exchange.var(*variable)?.into_bytes());
                &secret
            }
        };
        // Reject an empty key, because anyone could use it to forge a valid signature.
        if key.is_empty() {
            return None;
        }
        Some(Sample::Int(check(&input.into_bytes(), algorithm, key)))
    })
}

/// Verifies a token's signature. Returns 1 if it is valid, 0 if it is not, or a negative error code.
fn check(token: &[u8], algorithm: Algorithm, key: &Key) -> i64 {
    let mut parts = token.splitn(3, |byte| *byte == b'.');
    let Some(header) = parts.next() else { return INVALID_TOKEN };
    let Some(payload) = parts.next() else { return INVALID_TOKEN };
    let Some(signature) = parts.next() else { return INVALID_TOKEN };
    if signature.contains(&b'.') {
        return INVALID_TOKEN;
    }

    let signed = token.get(..header.len() + 1 + payload.len()).unwrap_or_default();
    if algorithm == Algorithm::None {
        return i64::from(signature.is_empty());
    }
    if signature.is_empty() {
        return INVALID_TOKEN;
    }

    // JWS forbids base64 padding (RFC 7515 2), so a padded signature is invalid.
    if signature.ends_with(b"=") {
        return 0;
    }
    let Ok(signature) = BASE64_URL.decode(signature) else { return INVALID_TOKEN };
    match key.verify(algorithm, signed, &signature) {
        None => UNKNOWN_KEY,
        Some(false) if !algorithm.allows_length(&signature) => INVALID_TOKEN,
        Some(is_valid) => i64::from(is_valid),
    }
}
