//! Derives the edits with which a request passes a `jwt-auth` rule.

use super::edit::{Edit, Field, Value};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use haproxy_cfg_parser::model::ActionArg;
use serde_json::json;

const MAX_TOKENS: usize = 16;
/// The start of the year 2100.
const EXPIRY: u64 = 4_102_444_800;

/// Returns the assumption that the rule admits the request, and unsigned tokens that together have each of the rule's
/// issuers, audiences and algorithms.
pub(super) fn passing(args: &[ActionArg]) -> Vec<Edit> {
    let issuers = values(args, "issuer");
    let audiences = values(args, "audience");
    let algorithms = Vec::from_iter(values(args, "algorithm").into_iter().flat_map(|list| list.split(',')));
    let types = values(args, "type");
    let scope = values(args, "scope").join(" ");

    let mut edits = vec![(Field::Assumed("jwt-auth".into()), Value::Whole("continue".into()))];
    for index in 0..issuers.len().max(audiences.len()).max(algorithms.len()).min(MAX_TOKENS) {
        let [issuer, audience, algorithm, media_type] =
            [&issuers, &audiences, &algorithms, &types].map(|list| list.get(index).or(list.first()).copied());
        let header = json!({ "alg": algorithm, "typ": media_type });
        let claims = json!({ "iss": issuer, "aud": audience, "scope": scope, "exp": EXPIRY });
        let token = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        edits.push((Field::Header("Authorization".into()), Value::Whole(format!("Bearer {token}."))));
    }
    edits
}

fn values<'a>(args: &'a [ActionArg], option: &str) -> Vec<&'a str> {
    args.chunks(2)
        .filter_map(|pair| match pair {
            [ActionArg::Str(name), ActionArg::Str(value)] if name == option => Some(value.display()),
            _ => None,
        })
        .collect()
}
