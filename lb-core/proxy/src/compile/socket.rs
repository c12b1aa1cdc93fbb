//! Compiles the socket options that `bind` and `server` lines share.

use haproxy_cfg_parser::model::Global;
use lb_wire::net::{Namespace, SocketOptions};

/// Compiles the options of a line with the given `address`. `setting` returns an option's argument. `side` is the
/// last part of the `tune.*` keywords that apply, such as `client`.
pub(super) fn options<'a>(
    address: &str,
    setting: impl Fn(&str) -> Option<&'a str>,
    side: &str,
    global: &Global,
) -> Result<SocketOptions, String> {
    let open = |name: &str| {
        Namespace::open(name).map_err(|error| format!("Cannot open namespace '{name}': {error}."))
    };
    let size = |name: &str| global.size(&format!("tune.{name}.{side}"));
    Ok(SocketOptions {
        namespace: setting("namespace").map(open).transpose()?,
        is_multipath: matches!(address.split_once('@'), Some(("mptcp" | "mptcp4" | "mptcp6", _))),
        congestion: setting("cc").map(str::to_owned),
        md5_key: setting("tcp-md5sig").map(str::to_owned),
        receive_buffer: size("rcvbuf"),
        send_buffer: size("sndbuf"),
        max_unsent: size("notsent-lowat"),
    })
}
