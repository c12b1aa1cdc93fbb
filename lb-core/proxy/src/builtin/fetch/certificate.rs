//! Fetches for the client (`ssl_c_*`), frontend (`ssl_f_*`) and server (`ssl_s_*`) certificates
//! (HAProxy manual 7.3.4).

use super::tls::{client, number, server};
use crate::base::sample::Needs::{Client, Server};
use crate::base::sample::{Sample, Type};
use crate::model::exchange::Exchange;
use crate::model::sample::fetch::{Args, Built, FetchSpec, fetch, plain, with};
use lb_tls::certificate;
use openssl::x509::X509;

/// Function that selects one of an exchange's certificates.
type SelectCertificate = fn(&Exchange) -> Option<&X509>;

/// Defines the fetches common to all certificates, under the given name prefix.
macro_rules! certificate {
    ($prefix:literal, $needs:ident, $select:path) => {
        &[
            fetch(concat!($prefix, "_s_dn"), Type::Str, $needs, |args, _| {
                name(args, $select, certificate::Side::Subject)
            }),
            fetch(concat!($prefix, "_i_dn"), Type::Str, $needs, |args, _| {
                name(args, $select, certificate::Side::Issuer)
            }),
            fetch(concat!($prefix, "_serial"), Type::Bin, $needs, |_, _| bytes($select, certificate::serial)),
            fetch(concat!($prefix, "_sha1"), Type::Bin, $needs, |_, _| bytes($select, certificate::sha1)),
            fetch(concat!($prefix, "_der"), Type::Bin, $needs, |_, _| bytes($select, certificate::der)),
            fetch(concat!($prefix, "_notbefore"), Type::Str, $needs, |_, _| {
                string_field($select, certificate::not_before)
            }),
            fetch(concat!($prefix, "_notafter"), Type::Str, $needs, |_, _| {
                string_field($select, certificate::not_after)
            }),
            fetch(concat!($prefix, "_sig_alg"), Type::Str, $needs, |_, _| {
                string_field($select, certificate::signature_algorithm)
            }),
            fetch(concat!($prefix, "_key_alg"), Type::Str, $needs, |_, _| {
                string_field($select, certificate::key)
            }),
            fetch(concat!($prefix, "_version"), Type::Int, $needs, |_, _| {
                plain(|exchange| Some(Sample::int(certificate::version($select(exchange)?))))
            }),
        ]
    };
}

pub(super) const OF_CLIENT: &[FetchSpec] = certificate!("ssl_c", Client, client_certificate);
pub(super) const OF_FRONTEND: &[FetchSpec] = certificate!("ssl_f", Client, frontend_certificate);
pub(super) const OF_SERVER: &[FetchSpec] = certificate!("ssl_s", Server, server_certificate);

pub(super) const ROWS: &[FetchSpec] = &[
    fetch("ssl_c_used", Type::Bool, Client, |_, _| {
        plain(|exchange| Some(Sample::Bool(client(exchange)?.peer.is_some())))
    }),
    fetch("ssl_c_verify", Type::Int, Client, |_, _| number(client, |session| session.verified.into())),
    fetch("ssl_c_err", Type::Int, Client, |_, _| {
        number(client, |session| session.verify_errors.certificate.into())
    }),
    fetch("ssl_c_ca_err", Type::Int, Client, |_, _| {
        number(client, |session| session.verify_errors.ca.into())
    }),
    fetch("ssl_c_ca_err_depth", Type::Int, Client, |_, _| {
        number(client, |session| session.verify_errors.depth.into())
    }),
    fetch("ssl_c_san", Type::Str, Client, |_, _| {
        string_field(client_certificate, |certificate| {
            Some(certificate::subject_alt_names(certificate)).filter(|names| !names.is_empty())
        })
    }),
    fetch("ssl_c_r_dn", Type::Str, Client, |args, _| name(args, root, certificate::Side::Subject)),
    fetch("ssl_c_chain_der", Type::Bin, Client, |_, _| plain(|exchange| chain(&client(exchange)?.chain))),
    fetch("ssl_s_chain_der", Type::Bin, Server, |_, _| plain(|exchange| chain(&server(exchange)?.chain))),
];

fn client_certificate(exchange: &Exchange) -> Option<&X509> {
    client(exchange)?.peer.as_ref()
}

fn frontend_certificate(exchange: &Exchange) -> Option<&X509> {
    client(exchange)?.own.as_ref()
}

fn server_certificate(exchange: &Exchange) -> Option<&X509> {
    server(exchange)?.peer.as_ref()
}

/// Returns the root CA of the client's certificate chain.
fn root(exchange: &Exchange) -> Option<&X509> {
    client(exchange)?.root.as_ref()
}

/// Concatenates the DER certificates in the order that the peer sent them.
fn chain(certificates: &[X509]) -> Option<Sample<'static>> {
    let all: Vec<u8> = certificates.iter().filter_map(certificate::der).flatten().collect();
    (!all.is_empty()).then(|| Sample::Bin(all.into()))
}

fn bytes(select: SelectCertificate, read: fn(&X509) -> Option<Vec<u8>>) -> Built {
    plain(move |exchange| Some(Sample::Bin(read(select(exchange)?)?.into())))
}

fn string_field(select: SelectCertificate, read: fn(&X509) -> Option<String>) -> Built {
    plain(move |exchange| Some(Sample::Str(read(select(exchange)?)?.into_bytes().into())))
}

/// Compiles a fetch for a distinguished name or one of its attributes, as in `ssl_c_s_dn(cn)`.
fn name(args: &Args<'_>, select: SelectCertificate, side: certificate::Side) -> Built {
    let selector = certificate::DnSelector::new(args.text(0)?, args.int(1)?, args.text(2)?)?;
    with(selector, move |selector, exchange| {
        let bytes = selector.sample(select(exchange)?, side)?;
        Some(Sample::Str(bytes.into()))
    })
}
