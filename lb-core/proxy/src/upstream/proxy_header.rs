//! Client identity on a server connection: the PROXY header (manual 5.2 "send-proxy") and the
//! source address.

use crate::model::exchange::Exchange;
use crate::model::server::Server;
use haproxy_cfg_parser::model::ServerLine;
use haproxy_cfg_parser::setting;
use lb_tls::{SessionInfo, certificate};
use lb_wire::proxy_protocol::{self, tlv};
use openssl::nid::Nid;
use openssl::pkey::Id;
use openssl::x509::X509;

/// Builds the PROXY header for a connection to `server`. Empty if the server is not configured for
/// one.
pub(super) fn proxy_header(server: &Server, exchange: &Exchange) -> Vec<u8> {
    let mut header = Vec::new();
    if let Some(style) = server.proxy_header {
        let addresses = exchange.src().zip(exchange.dst());
        let tls = exchange.session.tls.as_deref();
        let details = match tls {
            Some(tls) if style.ssl => Some(tls_details(tls, &server.config)),
            _ => None,
        };
        let value = |kind| match kind {
            tlv::AUTHORITY => {
                let proxied = exchange.session.proxied.as_ref().and_then(|proxied| proxied.tlv(kind));
                proxied.or_else(|| Some(tls?.server_name.as_ref()?.as_bytes()))
            }
            tlv::SSL => details.as_deref(),
            tlv::ALPN => tls?.alpn.as_deref(),
            tlv::UNIQUE_ID => crate::model::log::unique_id(exchange),
            _ => None,
        };
        let custom_tlvs: Vec<_> =
            server.tlvs.iter().map(|(kind, format)| (*kind, format.text(exchange))).collect();
        proxy_protocol::write(style, addresses, value, &custom_tlvs, &mut header);
    }
    header
}

/// Builds the value of the SSL TLV (PROXY protocol specification, 2.2.6).
fn tls_details(tls: &SessionInfo, line: &ServerLine) -> Vec<u8> {
    const CLIENT_SSL: u8 = 0x01;
    const CERT_ON_CONNECTION: u8 = 0x02;
    const CERT_IN_SESSION: u8 = 0x04;
    const SUBTYPE_VERSION: u8 = 0x21;
    const SUBTYPE_CN: u8 = 0x22;
    const SUBTYPE_CIPHER: u8 = 0x23;
    const SUBTYPE_SIG_ALG: u8 = 0x24;
    const SUBTYPE_KEY_ALG: u8 = 0x25;

    let has_option = |keyword: &str| line.items(setting::PROXY_V2_OPTIONS).any(|option| option == keyword);
    let wants_cn = has_option("cert-cn") || line.has(setting::SEND_PROXY_V2_SSL_CN);

    let (flags, verify) = match (&tls.peer, tls.resumed) {
        (None, _) => (CLIENT_SSL, 0),
        (Some(_), true) => (CLIENT_SSL | CERT_IN_SESSION, tls.verified),
        (Some(_), false) => (CLIENT_SSL | CERT_IN_SESSION | CERT_ON_CONNECTION, tls.verified),
    };
    let mut details = [&[flags][..], &verify.to_be_bytes()].concat();

    append_tlv(&mut details, SUBTYPE_VERSION, tls.version);
    if wants_cn && let Some(name) = client_common_name(tls) {
        append_tlv(&mut details, SUBTYPE_CN, &name);
    }
    // The key and signature algorithms are those of the certificate that lb has presented.
    if let Some(local) = &tls.own {
        if has_option("cert-key")
            && let Some(algorithm) = key_algorithm(local)
        {
            append_tlv(&mut details, SUBTYPE_KEY_ALG, &algorithm);
        }
        if has_option("cert-sig")
            && let Some(algorithm) = certificate::signature_algorithm(local)
        {
            append_tlv(&mut details, SUBTYPE_SIG_ALG, &algorithm);
        }
    }
    if has_option("ssl-cipher") {
        append_tlv(&mut details, SUBTYPE_CIPHER, tls.cipher);
    }
    details
}

/// Appends a TLV, unless its value exceeds 255 bytes. A truncated common name could be mistaken for another client's.
fn append_tlv(out: &mut Vec<u8>, kind: u8, value: &str) {
    if let Ok(length) = u8::try_from(value.len()) {
        out.extend([kind, 0, length]);
        out.extend(value.bytes());
    }
}

fn client_common_name(tls: &SessionInfo) -> Option<String> {
    let entry = tls.peer.as_ref()?.subject_name().entries_by_nid(Nid::COMMONNAME).next()?;
    let (_, name) = certificate::entry(entry)?;
    if name.contains('\0') { None } else { Some(name) }
}

/// Returns the type and size of a certificate's key, such as `RSA2048`.
fn key_algorithm(certificate: &X509) -> Option<String> {
    let key = certificate.public_key().ok()?;
    let name = match key.id() {
        Id::RSA => "RSA",
        Id::EC => "EC",
        Id::DSA => "DSA",
        _ => return None,
    };
    Some(format!("{name}{}", key.bits()))
}

/// Builds the reuse key of a connection to `server` from its PROXY header, source, destination and
/// pool name. Exchanges with equal keys may share a connection.
pub(crate) fn reuse_key(server: &Server, exchange: &Exchange) -> Vec<u8> {
    let mut key = proxy_header(server, exchange);
    let route = server.route(exchange);
    if let Some(source) = route.from.foreign {
        key.extend_from_slice(source.to_string().as_bytes());
    }
    key.push(0);
    if server.depends_on_client_destination() {
        key.extend_from_slice(route.to.to_string().as_bytes());
    }
    key.push(0);
    if let Some(name) = server.transport().name(exchange) {
        key.extend(name);
    }
    key
}
