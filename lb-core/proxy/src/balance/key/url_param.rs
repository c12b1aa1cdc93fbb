//! `balance url_param NAME`: hashes a query string parameter.

use haproxy_cfg_parser::raw;

/// Parses the parameter name from the arguments of `balance url_param`.
pub(super) fn parse(args: &[&str]) -> Result<Vec<u8>, String> {
    match args {
        [] => Err("'balance url_param' requires an URL parameter name.".to_owned()),
        [name] => Ok(raw::bytes(name).into_owned()),
        [_, "check_post", ..] => Err("'balance url_param' : 'check_post' is not supported yet.".to_owned()),
        _ => Err("'balance url_param' only accepts check_post modifier.".to_owned()),
    }
}

/// Returns the value of the first `name=value` parameter in the query string.
pub(super) fn value<'a>(target: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let query = target.get(memchr::memchr(b'?', target)? + 1..)?;
    query.split(|byte| *byte == b'&').find_map(|parameter| parameter.strip_prefix(name)?.strip_prefix(b"="))
}
