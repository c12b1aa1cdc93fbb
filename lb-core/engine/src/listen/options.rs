//! Sets the options that can change while a socket is listening, and resets those that a reload has removed.

use super::bind::Failure;
use haproxy_cfg_parser::model::Address;
use haproxy_cfg_parser::setting;
use lb_proxy::compile::BindSpec;
use lb_proxy::model::proxy::Listener;
use lb_wire::net::SocketOptions;
use lb_wire::sys::set_tcp_option;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};
use std::io;
use std::sync::{Arc, Weak};

/// The options that a socket received through `-x` is assumed to have, because its earlier configuration is unknown.
/// They are reset unless the new configuration sets them.
pub(super) const ASSUMED_INHERITED: &str = "mss,tcp-ss,tcp-ut,defer-accept,tfo";

/// Lists the options that `spec` sets, separated by commas. Workers of different versions exchange these names.
pub(super) fn names(spec: &BindSpec) -> String {
    let BindSpec { options, socket, .. } = spec;
    let all = [
        ("mss", options.mss.is_some()),
        ("tcp-ss", options.has(setting::TCP_SS)),
        ("tcp-ut", options.tcp_user_timeout.is_some()),
        ("defer-accept", options.defer_accept),
        ("tfo", options.tfo),
        ("transparent", options.transparent),
        ("tcp-md5sig", socket.md5_key.is_some()),
        ("cc", socket.congestion.is_some()),
        ("rcvbuf", socket.receive_buffer.is_some()),
        ("sndbuf", socket.send_buffer.is_some()),
        ("notsent-lowat", socket.max_unsent.is_some()),
    ];
    all.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect::<Vec<_>>().join(",")
}

/// Tests the options of `spec` on an unused socket, so that a reload fails before it changes a listening one.
pub(super) fn validate(spec: &BindSpec) -> Result<(), Failure> {
    if spec.listener.is_datagram || !matches!(spec.address, Address::Inet { .. }) || names(spec).is_empty() {
        return Ok(());
    }
    let socket = spec.socket.open(Domain::IPV4, Type::STREAM);
    set_tcp_options(spec, &socket.map_err(|error| ("cannot create receiving socket", error))?)
}

/// Sets the options that may require `CAP_NET_ADMIN`.
pub(super) fn set_privileged(spec: &BindSpec, socket: &Socket) -> Result<(), Failure> {
    if !spec.listener.is_datagram
        && let Some(name) = &spec.socket.congestion
    {
        let result = socket.set_tcp_congestion(name.as_bytes());
        if result.is_err() {
            warn_once(
                spec,
                format!("[{}] : cannot set TCP congestion control algorithm '{name}'.", spec.place),
            );
        }
    }

    // `IP_TRANSPARENT` also applies to IPv6 sockets, on which a failure is tolerated.
    if spec.options.transparent
        && let Err(error) = socket.set_ip_transparent_v4(true)
        && socket.domain().is_ok_and(|domain| domain == Domain::IPV4)
    {
        return Err(("cannot make listening socket transparent", error));
    }
    Ok(())
}

/// Gives a bound socket the options of `spec`. `previous` has the [`names`] of its earlier options.
pub(super) fn update(spec: &BindSpec, socket: &Socket, previous: &str) -> Result<(), Failure> {
    // Calling `listen` again updates the backlog. Skip VIP listeners (those with a `permit`), because only their lease
    // may make them listen.
    if !matches!(spec.address, Address::Fd(_))
        && socket.is_listener().unwrap_or(false)
        && spec.listener.permit.is_none()
    {
        socket.listen(spec.backlog).map_err(|error| ("cannot listen to socket", error))?;
    }
    if socket.domain().is_ok_and(|domain| domain == Domain::UNIX) {
        return Ok(());
    }

    let current = names(spec);
    for name in previous.split(',').filter(|name| current.split(',').all(|kept| kept != *name)) {
        // This fails only for an option that the socket's protocol or the kernel lacks.
        let _ = reset(socket, name);
    }

    // Apply the options that listeners have in common with server connections, such as the buffer sizes.
    spec.socket.tune(socket);
    if spec.listener.is_datagram {
        return Ok(());
    }
    spec.socket.apply_md5_key(socket).map_err(|error| ("cannot set the TCP MD5 key", error))?;
    set_tcp_options(spec, socket)
}

/// Calls [`update`] at a point where the reload can no longer fail.
pub(super) fn update_or_warn(spec: &BindSpec, socket: &Socket, previous: &str) {
    if let Err((action, error)) = update(spec, socket, previous) {
        warn_once(spec, format!("[{}] : {action}: {error}.", spec.place));
    }
}

/// Restores the default of the option `name`.
fn reset(socket: &Socket, name: &str) -> io::Result<()> {
    let defaults = || Socket::new(socket.domain()?, socket.r#type()?, None);
    let restore_autotuning = |()| lb_wire::sys::unlock_buffer_sizes(socket);
    match name {
        "mss" => socket.set_tcp_mss(0),
        "tcp-ss" => set_tcp_option(socket, libc::TCP_SAVE_SYN, 0),
        "tcp-ut" => socket.set_tcp_user_timeout(None),
        "defer-accept" => set_tcp_option(socket, libc::TCP_DEFER_ACCEPT, 0),
        "tfo" => set_tcp_option(socket, libc::TCP_FASTOPEN, 0),
        "notsent-lowat" => set_tcp_option(socket, libc::TCP_NOTSENT_LOWAT, 0),
        "transparent" => socket.set_ip_transparent_v4(false),
        // Setting an empty key deletes the key.
        "tcp-md5sig" => {
            SocketOptions { md5_key: Some(Vec::new()), ..SocketOptions::default() }.apply_md5_key(socket)
        }
        "cc" => socket.set_tcp_congestion(&defaults()?.tcp_congestion()?),
        // The kernel doubles a requested size.
        "rcvbuf" => {
            socket.set_recv_buffer_size(defaults()?.recv_buffer_size()? / 2).and_then(restore_autotuning)
        }
        "sndbuf" => {
            socket.set_send_buffer_size(defaults()?.send_buffer_size()? / 2).and_then(restore_autotuning)
        }
        _ => Ok(()),
    }
}

/// Sets the TCP options of the `bind` line. They can be set before or after binding.
pub(super) fn set_tcp_options(spec: &BindSpec, socket: &Socket) -> Result<(), Failure> {
    let options = &spec.options;
    // Set `TCP_NODELAY` on the listener, because accepted connections inherit it.
    socket.set_tcp_nodelay(true).map_err(|error| ("cannot create receiving socket", error))?;
    if let Some(mss) = options.mss.and_then(|mss| u32::try_from(mss.abs()).ok()) {
        socket.set_tcp_mss(mss).or_else(|error| tolerate_on_mptcp(spec, "cannot set MSS", error))?;
    }
    if let Some(mode) = options.get(setting::TCP_SS) {
        let mode = mode.parse().unwrap_or(0);
        set_tcp_option(socket, libc::TCP_SAVE_SYN, mode)
            .or_else(|error| tolerate_on_mptcp(spec, "cannot enable TCP Save SYN", error))?;
    }
    if let Some(timeout) = options.tcp_user_timeout {
        socket
            .set_tcp_user_timeout(Some(std::time::Duration::from_millis(timeout)))
            .or_else(|error| tolerate_on_mptcp(spec, "cannot set TCP User Timeout", error))?;
    }
    if options.defer_accept {
        set_tcp_option(socket, libc::TCP_DEFER_ACCEPT, 1)
            .map_err(|error| ("cannot enable DEFER_ACCEPT", error))?;
    }
    if options.tfo {
        set_tcp_option(socket, libc::TCP_FASTOPEN, 256)
            .map_err(|error| ("cannot enable TCP_FASTOPEN", error))?;
    }
    Ok(())
}

/// Turns the failure to set an option into a warning for MPTCP sockets, which lack some TCP options.
fn tolerate_on_mptcp(spec: &BindSpec, action: &'static str, error: io::Error) -> Result<(), Failure> {
    if !spec.socket.is_multipath {
        return Err((action, error));
    }
    warn_once(spec, format!("[{}] : MPTCP listener: {action}: {error}.", spec.place));
    Ok(())
}

/// Logs a warning only once, although each thread has its own socket and binding may be retried.
fn warn_once(spec: &BindSpec, text: String) {
    // This list is static because sockets are bound before an engine exists. Warnings are compared by text, so a `bind`
    // line with several listeners logs each warning once.
    static LOGGED: Mutex<Vec<(Weak<Listener>, String)>> = Mutex::new(Vec::new());
    let mut logged = LOGGED.lock();
    // Forget the listeners of earlier configurations.
    logged.retain(|(listener, _)| listener.strong_count() > 0);
    if logged.iter().all(|(_, known)| *known != text) {
        lb_wire::process::report(lb_wire::process::Severity::Warning, &text);
        logged.push((Arc::downgrade(&spec.listener), text));
    }
}
