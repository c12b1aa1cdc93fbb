//! Validates PEM files (RFC 7468), and parses their certificates.

use crate::pair::library_reason;
use haproxy_cfg_parser::file::{self, TextError};
use haproxy_cfg_parser::raw::without_mark;
use openssl::error::ErrorStack;
use openssl::x509::X509;

const BEGIN: &[u8] = b"-----BEGIN ";
const TRUSTED: &str = "TRUSTED CERTIFICATE-----";

/// Why a PEM file is refused.
#[derive(Debug, thiserror::Error)]
pub enum PemError {
    /// The file is no text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// The TLS library cannot parse a block.
    #[error("{}", library_reason(.0))]
    Library(#[from] ErrorStack),
    /// The TLS library would take the block at this line for a comment.
    #[error(
        "the block at line {0} is indented or shares that line with other text; put '-----BEGIN' at the start of its \
         own line"
    )]
    Misplaced(usize),
}

/// Returns the text of a PEM file without byte order marks, of which a concatenation can have several.
///
/// # Errors
/// Fails if the TLS library would skip a block that is not commented out.
pub fn pem_text(file: &[u8]) -> Result<Vec<u8>, PemError> {
    let mut text = Vec::with_capacity(file.len());
    for (number, line) in (1..).zip(file::verbatim_text(file)?.split_inclusive(|byte| *byte == b'\n')) {
        let line = without_mark(line);
        let is_comment = line.trim_ascii_start().starts_with(b"#");
        if !is_comment && line.contains(&b'-') && memchr::memmem::find(line, BEGIN).is_some() {
            let label =
                line.trim_ascii_end().strip_prefix(BEGIN).and_then(|rest| rest.strip_suffix(b"-----"));
            if label.is_none_or(|label| label.contains(&b'-')) {
                return Err(PemError::Misplaced(number));
            }
        }
        text.extend_from_slice(line);
    }
    Ok(text)
}

/// Parses all certificates of a PEM file, including `TRUSTED CERTIFICATE` blocks.
pub(crate) fn certificates(file: &[u8]) -> Result<Vec<X509>, PemError> {
    let bytes = pem_text(file)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(if text.contains(TRUSTED) { with_trust_settings(&text)? } else { X509::stack_from_pem(&bytes)? })
}

fn with_trust_settings(text: &str) -> Result<Vec<X509>, ErrorStack> {
    let text = format!("\n{text}");
    let mut all = Vec::new();
    for block in text.split("\n-----BEGIN ").skip(1) {
        let Some(body) = block.strip_prefix(TRUSTED) else {
            all.extend(X509::stack_from_pem(format!("-----BEGIN {block}\n").as_bytes())?);
            continue;
        };
        let base64: String = body.split("-----").next().unwrap_or_default().split_whitespace().collect();
        all.push(crate::sys::certificate_with_trust(&openssl::base64::decode_block(&base64)?)?);
    }
    Ok(all)
}
