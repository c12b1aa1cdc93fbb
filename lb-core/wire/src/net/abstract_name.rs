//! Names of Unix sockets in the abstract namespace.

/// Maximum name length: the size of `sun_path` minus the leading NUL.
const MAX_NAME_LEN: usize = 107;

/// Returns the name of an `abns@` address as passed to the kernel. It is zero-padded like
/// HAProxy's, because both ends must use identical bytes.
pub fn abstract_name(name: &str) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    bytes.resize(bytes.len().max(MAX_NAME_LEN), 0);
    bytes
}
