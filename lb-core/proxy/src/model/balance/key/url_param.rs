//! `balance url_param NAME`: hashes a parameter of the query string or of a posted form.

/// Parses the parameter name from the arguments of `balance url_param`.
pub(super) fn parse(args: &[&[u8]]) -> Result<Vec<u8>, String> {
    match args {
        [] => Err("'balance url_param' requires an URL parameter name.".to_owned()),
        // As in HAProxy, the body is searched with or without `check_post`.
        [name] | [name, b"check_post", ..] => Ok(name.to_vec()),
        _ => Err("'balance url_param' only accepts check_post modifier.".to_owned()),
    }
}

/// Returns the value of the first `name=value` parameter in the query string.
pub(super) fn value<'a>(target: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let query = target.get(memchr::memchr(b'?', target)? + 1..)?;
    find(query, name)
}

/// Returns the value of a parameter in the buffered part of a POST's body, up to the first whitespace. Returns
/// `None` if the value is not URL-encoded.
pub(super) fn posted_value<'a>(body: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let value = find(body, name)?.split(|byte| b" \t\r\n".contains(byte)).next()?;
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    value.iter().all(is_token).then_some(value)
}

fn find<'a>(query: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    query.split(|byte| *byte == b'&').find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix(b"="))
}
