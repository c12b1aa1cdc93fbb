//! Fetches for TLS data that is only captured on demand: secrets, random values and the
//! ClientHello.
//!
//! See HAProxy manual 7.3.4 (`ssl_fc_client_random`, `ssl_fc_cipherlist_bin`) and 3.2
//! (`tune.ssl.capture-buffer-size`, `tune.ssl.keylog`).

use super::tls::{client, server};
use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, plain, with};
use lb_tls::{CapturedData, CapturedHello, SessionInfo};

/// Function that selects the client or server TLS session of an exchange.
type Session = fn(&Exchange) -> Option<&SessionInfo>;

/// Defines the fetches common to the client and server sides, under the given name prefix.
macro_rules! session {
    ($prefix:literal, $needs:ident, $session:path) => {
        &[
            fetch(concat!($prefix, "_client_random"), Type::Bin, $needs, |_, _| {
                bytes($session, |captured_data| &captured_data.client_random)
            }),
            fetch(concat!($prefix, "_server_random"), Type::Bin, $needs, |_, _| {
                bytes($session, |captured_data| &captured_data.server_random)
            }),
            fetch(concat!($prefix, "_session_key"), Type::Bin, $needs, |_, _| {
                bytes($session, |captured_data| &captured_data.master_key)
            }),
            fetch(concat!($prefix, "_unique_id"), Type::Bin, $needs, |_, _| {
                bytes($session, |captured_data| &captured_data.tls_unique)
            }),
            fetch(concat!($prefix, "_client_early_traffic_secret"), Type::Str, $needs, |_, _| {
                secret($session, "CLIENT_EARLY_TRAFFIC_SECRET")
            }),
            fetch(concat!($prefix, "_client_handshake_traffic_secret"), Type::Str, $needs, |_, _| {
                secret($session, "CLIENT_HANDSHAKE_TRAFFIC_SECRET")
            }),
            fetch(concat!($prefix, "_server_handshake_traffic_secret"), Type::Str, $needs, |_, _| {
                secret($session, "SERVER_HANDSHAKE_TRAFFIC_SECRET")
            }),
            fetch(concat!($prefix, "_client_traffic_secret_0"), Type::Str, $needs, |_, _| {
                secret($session, "CLIENT_TRAFFIC_SECRET_0")
            }),
            fetch(concat!($prefix, "_server_traffic_secret_0"), Type::Str, $needs, |_, _| {
                secret($session, "SERVER_TRAFFIC_SECRET_0")
            }),
            fetch(concat!($prefix, "_exporter_secret"), Type::Str, $needs, |_, _| {
                secret($session, "EXPORTER_SECRET")
            }),
            fetch(concat!($prefix, "_early_exporter_secret"), Type::Str, $needs, |_, _| {
                secret($session, "EARLY_EXPORTER_SECRET")
            }),
        ]
    };
}

pub(super) const CLIENT: &[FetchSpec] = session!("ssl_fc", Client, client);
pub(super) const SERVER: &[FetchSpec] = session!("ssl_bc", Server, server);

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("ssl_fc_crtname", Type::Str, Client, |_, _| {
        plain(|exchange| {
            Some(Sample::str(client(exchange)?.captured.as_ref()?.certificate.as_ref()?.as_bytes()))
        })
    }),
    fetch("ssl_fc_protocol_hello_id", Type::Int, Client, |_, _| {
        plain(|exchange| Some(Sample::Int(hello(exchange)?.version.into())))
    }),
    fetch("ssl_fc_cipherlist_bin", Type::Str, Client, |args, _| list(args, |hello| &hello.ciphers)),
    fetch("ssl_fc_cipherlist_hex", Type::Bin, Client, |args, _| {
        with(args.int(0)? == Some(1), |skip_grease, exchange| {
            let ciphers = without_grease(&hello(exchange)?.ciphers, *skip_grease);
            Some(Sample::Str(hex::encode_upper(&ciphers).into_bytes().into()))
        })
    }),
    fetch("ssl_fc_cipherlist_str", Type::Str, Client, |args, _| {
        with(args.int(0)?.is_some_and(|filter| filter != 0), |skip_grease, exchange| {
            let hello = hello(exchange)?;
            let ciphers = hello.cipher_names.split(',').zip(hello.ciphers.chunks(2));
            let names: Vec<&str> = ciphers
                .filter(|(_, id)| !without_grease(id, *skip_grease).is_empty())
                .map(|(name, _)| name)
                .collect();
            Some(Sample::Str(names.join(",").into_bytes().into()))
        })
    }),
    fetch("ssl_fc_cipherlist_xxh", Type::Int, Client, |_, _| {
        plain(|exchange| Some(Sample::Int(hello(exchange)?.cipher_hash.cast_signed())))
    }),
    fetch("ssl_fc_extlist_bin", Type::Str, Client, |args, _| list(args, |hello| &hello.extensions)),
    fetch("ssl_fc_eclist_bin", Type::Str, Client, |args, _| list(args, |hello| &hello.groups)),
    fetch("ssl_fc_ecformats_bin", Type::Str, Client, |_, _| {
        plain(|exchange| Some(Sample::Bin(hello(exchange)?.point_formats.as_slice().into())))
    }),
    fetch("ssl_fc_sigalgs_bin", Type::Bin, Client, |args, _| list(args, |hello| &hello.signatures)),
    fetch("ssl_fc_supported_versions_bin", Type::Bin, Client, |args, _| list(args, |hello| &hello.versions)),
];

/// Returns the ClientHello of the client's session, if it was captured.
fn hello(exchange: &Exchange) -> Option<&CapturedHello> {
    client(exchange)?.captured.as_ref()?.hello.as_ref()
}

fn bytes(session: Session, select: fn(&CapturedData) -> &Vec<u8>) -> Built {
    plain(move |exchange| {
        let bytes = select(session(exchange)?.captured.as_ref()?);
        (!bytes.is_empty()).then(|| Sample::Bin(bytes.as_slice().into()))
    })
}

/// Compiles a fetch for the TLS secret whose label in the key log (`SSLKEYLOGFILE` format) is `name`.
fn secret(session: Session, name: &'static str) -> Built {
    plain(move |exchange| {
        let secrets = &session(exchange)?.captured.as_ref()?.secrets;
        let (_, secret) = secrets.iter().find(|(known, _)| known == name)?;
        Some(Sample::str(secret.as_bytes()))
    })
}

/// Compiles a sample fetch for a list of 16-bit values in the ClientHello, such as the cipher suites. If
/// the fetch's argument is 1, GREASE values (RFC 8701) are removed from the list.
fn list(args: &Args<'_>, select: fn(&CapturedHello) -> &Vec<u8>) -> Built {
    with(args.int(0)? == Some(1), move |skip_grease, exchange| {
        Some(Sample::Bin(without_grease(select(hello(exchange)?), *skip_grease).into()))
    })
}

/// Copies a list of 16-bit values, removing GREASE values (RFC 8701 2) if `skip_grease` is set.
fn without_grease(list: &[u8], skip_grease: bool) -> Vec<u8> {
    let is_grease = |value: &&[u8]| matches!(value, [high, low] if high == low && high & 0x0f == 0x0a);
    list.chunks(2).filter(|value| !(skip_grease && is_grease(value))).flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grease_values_are_removed() {
        let list = b"\x0a\x0a\x13\x01\xfa\xfa\x0a\x1a";
        assert_eq!(without_grease(list, true), b"\x13\x01\x0a\x1a");
        assert_eq!(without_grease(list, false), list);
    }
}
