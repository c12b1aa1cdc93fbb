//! Compiles the socket options that `bind` and `server` lines share.

use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::Global;
use haproxy_cfg_parser::setting::{self, Key};
use lb_wire::net::{Namespace, SocketOptions};

/// The kind of a socket, which selects its `tune.*` keywords.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Client,
    Datagram,
    Server,
}

/// Compiles the options of a line with the given `address`. `option` returns an option's argument.
pub(super) fn options<'a>(
    address: &str,
    option: impl Fn(Key<setting::Line, setting::Bytes>) -> Option<&'a ByteString>,
    side: Side,
    global: &Global,
) -> Result<SocketOptions, String> {
    let open = |name: &ByteString| {
        let name = name.display();
        Namespace::open(name).map_err(|error| format!("Cannot open namespace '{name}': {error}."))
    };
    let (receive, send, unsent) = match side {
        Side::Client => (setting::RCVBUF_CLIENT, setting::SNDBUF_CLIENT, Some(setting::NOTSENT_LOWAT_CLIENT)),
        Side::Datagram => (setting::RCVBUF_FRONTEND, setting::SNDBUF_FRONTEND, None),
        Side::Server => (setting::RCVBUF_SERVER, setting::SNDBUF_SERVER, Some(setting::NOTSENT_LOWAT_SERVER)),
    };
    Ok(SocketOptions {
        namespace: option(setting::NAMESPACE).map(open).transpose()?,
        is_multipath: matches!(address.split_once('@'), Some(("mptcp" | "mptcp4" | "mptcp6", _))),
        congestion: option(setting::CC).map(|name| name.display().to_owned()),
        md5_key: option(setting::TCP_MD5SIG).map(|key| key.to_vec()),
        receive_buffer: global.nonzero(receive),
        send_buffer: global.nonzero(send),
        max_unsent: unsent.and_then(|key| global.nonzero(key)),
    })
}
