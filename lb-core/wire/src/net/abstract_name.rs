//! Names of Unix sockets in the abstract namespace.

/// Maximum name length: the size of `sun_path` minus the leading NUL.
const MAX_NAME_LEN: usize = 107;

/// Returns the name of an `abns@` address as passed to the kernel. It is zero-padded like
/// HAProxy's, because both ends must use identical bytes.
///
/// A name that ends with a NUL character is that of an `abnsz@` address, and is returned without padding.
pub fn abstract_name(name: &str) -> Vec<u8> {
    if let Some(exact) = name.strip_suffix('\0') {
        return exact.as_bytes().to_vec();
    }
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(bytes.len().max(MAX_NAME_LEN), 0);
    bytes
}

/// Returns the form of `name` that [`abstract_name`] expects. `is_exact` is true for `abnsz@`.
pub fn marked_name(name: &str, is_exact: bool) -> String {
    [name, if is_exact { "\0" } else { "" }].concat()
}
