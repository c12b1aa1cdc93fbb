//! Names of Unix sockets in the abstract namespace.

use haproxy_cfg_parser::ByteString;

/// Maximum name length: the size of `sun_path` minus the leading NUL.
const MAX_NAME_LEN: usize = 107;

/// Returns the name of an `abns@` address as passed to the kernel. It is zero-padded like
/// HAProxy's, because both ends must use identical bytes.
///
/// A name that ends with a NUL character is that of an `abnsz@` address, and is returned without padding.
pub fn abstract_name(name: &[u8]) -> Vec<u8> {
    if let Some(exact) = name.strip_suffix(b"\0") {
        return exact.to_vec();
    }
    let mut bytes = name.to_vec();
    bytes.resize(bytes.len().max(MAX_NAME_LEN), 0);
    bytes
}

/// Returns the form of `name` that [`abstract_name`] expects. `is_exact` is true for `abnsz@`.
pub fn marked_name(name: &[u8], is_exact: bool) -> ByteString {
    let mut marked = name.to_vec();
    if is_exact {
        marked.push(0);
    }
    marked.into()
}
