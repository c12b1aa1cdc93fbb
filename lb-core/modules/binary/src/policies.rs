//! The `ssl_c_policies` fetch: the certificate policies of the client certificate (RFC 5280 section 4.2.1.4).

use haproxy_cfg_parser::model::{self, Call};
use lb_proxy::base::sample::Sample;
use lb_proxy::compile::Context;
use lb_proxy::model::sample::Expr;
use lb_proxy::model::sample::fetch::{Args, Built, with};

const SEQUENCE: u8 = 0x30;
const OBJECT_IDENTIFIER: u8 = 0x06;
const OCTET_STRING: u8 = 0x04;
/// The tag of the `extensions` field of a `TBSCertificate`.
const EXTENSIONS: u8 = 0xa3;
/// The encoded object identifier 2.5.29.32.
const CERTIFICATE_POLICIES: &[u8] = &[0x55, 0x1d, 0x20];

/// Compiles `ssl_c_policies([OID])`. Without an argument it lists all policies. With one, it returns that policy if
/// the certificate has it.
pub(crate) fn build(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let requested = args.text(0)?.filter(|oid| !oid.is_empty()).map(str::to_owned);
    if let Some(oid) = &requested
        && oid.split('.').any(|arc| arc.parse::<u128>().is_err())
    {
        return Err(format!("'{oid}' is not a dotted object identifier"));
    }

    let call = model::Expr {
        fetch: Call { name: "ssl_c_der", args: Vec::new() },
        converters: Vec::new(),
        text: "ssl_c_der".into(),
        place: context.here.clone(),
    };
    let certificate =
        Expr::compile(&call, context, args.place).ok_or("the certificate is not available here")?;

    with((certificate, requested), |(certificate, requested), exchange| {
        let mut found = policies(&certificate.eval(exchange)?.into_bytes())?;
        found.retain(|oid| requested.as_ref().is_none_or(|requested| requested == oid));
        (!found.is_empty()).then(|| Sample::owned(found.join(", ").into_bytes()))
    })
}

/// Iterates over the DER elements in `input`, as tag and content. Stops at a malformed one.
fn elements(mut input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = input.split_first_chunk()?;
        // A first byte below 0x80 is the length. Otherwise its low bits count the bytes of the length.
        let (digits, rest) = rest.split_at_checked(usize::from(first.saturating_sub(0x80)))?;
        let long = digits
            .iter()
            .try_fold(0_usize, |length, digit| Some(length.checked_mul(256)? | usize::from(*digit)));
        let (content, rest) = rest.split_at_checked(if first < 0x80 { first.into() } else { long? })?;
        input = rest;
        Some((tag, content))
    })
}

/// Returns the content of the first element of `input` that has `tag`.
fn first(input: &[u8], tag: u8) -> Option<&[u8]> {
    elements(input).find(|(found, _)| *found == tag).map(|(_, content)| content)
}

fn policies(certificate: &[u8]) -> Option<Vec<String>> {
    let extensions = [SEQUENCE, SEQUENCE, EXTENSIONS, SEQUENCE].into_iter().try_fold(certificate, first)?;
    let (_, extension) = elements(extensions)
        .find(|(_, extension)| first(extension, OBJECT_IDENTIFIER) == Some(CERTIFICATE_POLICIES))?;
    let list = first(first(extension, OCTET_STRING)?, SEQUENCE)?;
    elements(list).map(|(_, policy)| dotted(first(policy, OBJECT_IDENTIFIER)?)).collect()
}

/// Decodes an object identifier (X.690 section 8.19).
fn dotted(encoded: &[u8]) -> Option<String> {
    let mut arcs = encoded.split_inclusive(|byte| *byte < 0x80).map(|digits| {
        if *digits.last()? >= 0x80 {
            return None;
        }
        digits.iter().try_fold(0_u128, |arc, digit| Some(arc.checked_mul(128)? | u128::from(digit & 0x7f)))
    });

    // The first number encodes the first two arcs.
    let combined = arcs.next()??;
    let top = (combined / 40).min(2);
    let mut text = format!("{top}.{}", combined - top * 40);
    for arc in arcs {
        text = format!("{text}.{}", arc?);
    }
    Some(text)
}
