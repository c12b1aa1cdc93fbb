//! AWS-LC implementations of the operations that differ between TLS libraries. `openssl.rs` defines
//! the same names.

pub(crate) mod quic;

use super::ticket;
use foreign_types::{ForeignType, ForeignTypeRef};
use openssl::error::{Error, ErrorStack};
use openssl::ex_data::Index;
use openssl::pkey::Id;
use openssl::ssl::{
    SslCipherRef, SslContext, SslContextBuilder, SslContextRef, SslOptions, SslRef, SslSessionRef,
};
use openssl::stack::StackRef;
use openssl::x509::store::X509Store;
use openssl::x509::{X509, X509Ref, X509StoreContextRef};
use std::ffi::CStr;
use std::sync::LazyLock;

pub(super) use openssl_sys::HMAC_CTX as TicketMac;
pub(super) use openssl_sys::{
    ASN1_ENUMERATED_get, CRYPTO_set_mem_functions, GENERAL_NAME_print, OCSP_RESPONSE_print,
    SSL_CTX_get_ciphers, SSL_CTX_set_cert_verify_callback, SSL_CTX_set_msg_callback,
    SSL_SESSION_set1_id_context, SSL_get_ciphers, SSL_set_session_id_context, X509_CRL_get_signature_nid,
    X509_CRL_get_version, X509_NAME_print_ex, X509_STORE_CTX_get0_cert, X509_STORE_CTX_get0_param,
    X509_STORE_add_crl, d2i_X509_AUX, i2d_GENERAL_NAME, i2d_OCSP_CERTID, i2d_X509_AUX,
};

/// The OpenSSL API version that this library emulates, if it is not OpenSSL itself.
pub(crate) const INTERFACE: Option<&str> = Some("1.1.1");
pub(crate) const AWS_LC_API_VERSION: Option<u32> = Some(openssl_sys::AWSLC_API_VERSION.cast_unsigned());

pub(crate) const CHACHA20: libc::c_int = openssl_sys::NID_chacha20;

/// Whether signed certificate timestamps are set per context instead of per certificate.
pub(crate) const HAS_ONE_SCT_LIST_PER_CONTEXT: bool = true;

/// Key types whose signature algorithm has a built-in digest.
pub(crate) const KEYS_WITH_BUILTIN_DIGEST: &[Id] = &[Id::ED25519];

/// Options for all contexts. EOF without `close_notify` is accepted, leaving HTTP framing to detect
/// truncation.
pub(crate) const OPTIONS: SslOptions =
    SslOptions::from_bits_retain(openssl_sys::SSL_OP_IGNORE_UNEXPECTED_EOF as u32);

/// Options that enforce the server's cipher preference.
pub(crate) const SERVER_CIPHER_ORDER: SslOptions = SslOptions::CIPHER_SERVER_PREFERENCE;

/// TLS options that make session tickets reusable. Empty, because AWS-LC's tickets always are.
pub(crate) const REUSABLE_TICKETS: SslOptions = SslOptions::empty();

/// Sets the signature schemes with which a context signs, and those that it accepts from its peers.
pub(crate) fn set_signatures(
    context: &mut SslContextBuilder,
    own: &[u16],
    of_peers: &[u16],
) -> Result<(), ErrorStack> {
    let context = context.as_ptr();
    // SAFETY: the context is borrowed, and both lists outlive the calls, which copy them.
    let is_set = unsafe {
        openssl_sys::SSL_CTX_set_signing_algorithm_prefs(context, own.as_ptr(), own.len()) == 1
            && openssl_sys::SSL_CTX_set_verify_algorithm_prefs(context, of_peers.as_ptr(), of_peers.len())
                == 1
    };
    if is_set { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Limits a session to one TLS 1.3 cipher suite.
pub(crate) fn set_suite(session: &mut SslRef, name: &CStr) -> Result<(), ErrorStack> {
    // SAFETY: the session is borrowed, and the string outlives the call, which only reads it.
    let status = unsafe { openssl_sys::SSL_set_ciphersuites(session.as_ptr(), name.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Adds a CA certificate to the chain of the certificate most recently set on `context`. The context's other
/// certificates are not affected.
pub(crate) fn add_to_chain(context: &mut SslContextBuilder, authority: &X509Ref) -> Result<(), ErrorStack> {
    // SAFETY: both pointers are valid, and the context takes its own reference.
    let status = unsafe { openssl_sys::SSL_CTX_add1_chain_cert(context.as_ptr(), authority.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Sets the key exchange groups of one session.
pub(crate) fn set_groups(session: &mut SslRef, groups: &[u16]) -> Result<(), ErrorStack> {
    // SAFETY: the session is borrowed, and the list outlives the call, which copies it.
    let status = unsafe { openssl_sys::SSL_set1_group_ids(session.as_ptr(), groups.as_ptr(), groups.len()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Limits the plaintext of each record that a session sends, including those of the handshake.
pub(crate) fn set_max_record_len(session: &mut SslRef, length: usize) {
    // SAFETY: the session is borrowed, and the call only stores a number in it.
    unsafe { openssl_sys::SSL_set_max_send_fragment(session.as_ptr(), length) };
}

/// Sets the key exchange groups of a context.
pub(crate) fn set_default_groups(context: &mut SslContextBuilder, groups: &[u16]) -> Result<(), ErrorStack> {
    // SAFETY: the context is borrowed, and the list outlives the call, which copies it.
    let status =
        unsafe { openssl_sys::SSL_CTX_set1_group_ids(context.as_ptr(), groups.as_ptr(), groups.len()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Returns whether a completed handshake is safe from being spliced into another by renegotiation (RFC 5746). TLS 1.3
/// always is.
pub(crate) fn has_secure_renegotiation(session: &SslRef) -> bool {
    // SAFETY: the session is borrowed, and the call only reads a flag from it.
    unsafe { openssl_sys::SSL_get_secure_renegotiation_support(session.as_ptr()) == 1 }
}

/// Lets the server of a session renegotiate. The library requires that its certificate stays the same.
pub(crate) fn allow_renegotiation(session: &mut SslRef) {
    let mode = openssl_sys::ssl_renegotiate_mode_t_ssl_renegotiate_freely;
    // SAFETY: the session is borrowed, and the call only stores a number in it.
    unsafe { openssl_sys::SSL_set_renegotiate_mode(session.as_ptr(), mode) };
}

/// Sets the CA store used to verify peer certificates.
pub(crate) fn set_ca_store(context: &mut SslContextBuilder, store: X509Store) -> Result<(), ErrorStack> {
    // SAFETY: both pointers are valid, and the context takes its own reference.
    let status = unsafe { openssl_sys::SSL_CTX_set1_verify_cert_store(context.as_ptr(), store.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Returns the certificates that a peer has sent, starting with its own.
pub(crate) fn presented(store: &X509StoreContextRef) -> impl Iterator<Item = &X509Ref> {
    // SAFETY: the stack is null or outlives the borrowed context, and is only read.
    let stack = unsafe {
        let stack = openssl_sys::X509_STORE_CTX_get0_untrusted(store.as_ptr());
        (!stack.is_null()).then(|| StackRef::<X509>::from_ptr(stack))
    };
    stack.into_iter().flatten()
}

/// Returns whether a certificate has the extension with the identifier `nid`.
pub(crate) fn has_extension(certificate: &X509Ref, nid: i32) -> bool {
    // SAFETY: the certificate is borrowed, and the call only reads it.
    unsafe { openssl_sys::X509_get_ext_by_NID(certificate.as_ptr(), nid, -1) >= 0 }
}

/// Returns the `EXFLAG_*` bits, which summarise a certificate's extensions.
pub(crate) fn extension_flags(certificate: &X509Ref) -> i32 {
    // SAFETY: the certificate is borrowed, and the library locks it to cache the flags.
    let flags = unsafe { openssl_sys::X509_get_extension_flags(certificate.as_ptr()) };
    flags.cast_signed()
}

/// Staples an OCSP response to the session's certificate.
pub(crate) fn staple(session: &mut SslRef, response: &[u8]) -> Result<(), ErrorStack> {
    // SAFETY: the session is borrowed, and the bytes outlive the call, which copies them.
    let status =
        unsafe { openssl_sys::SSL_set_ocsp_response(session.as_ptr(), response.as_ptr(), response.len()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Returns an error's numeric code.
pub(crate) fn error_code(error: &Error) -> u64 {
    error.code().into()
}

/// `SSL_R_DECRYPTION_FAILED_OR_BAD_RECORD_MAC`.
pub(crate) const BAD_RECORD_MAC: i32 = 139;

/// The error code after the `ClientHello` callback has failed: `ERR_LIB_SSL` with `SSL_R_CONNECTION_REJECTED`.
pub(crate) const CLIENT_HELLO_REJECTED: u64 = 0x1000_0085;

/// Returns an error's reason in OpenSSL's style, converting `HTTP_REQUEST` to `http request`.
pub(crate) fn reason(error: &Error) -> Option<String> {
    error.reason().map(|name| name.to_ascii_lowercase().replace('_', " "))
}

/// Sets how long a context's sessions may be resumed, in seconds.
pub(crate) fn set_lifetime(context: &mut SslContextBuilder, seconds: i64) {
    let seconds = seconds.try_into().unwrap_or(u32::MAX);
    // SAFETY: the context is borrowed, and the calls only store the TLS 1.2 and TLS 1.3 timeouts in
    // it.
    unsafe {
        openssl_sys::SSL_CTX_set_timeout(context.as_ptr(), seconds);
        openssl_sys::SSL_CTX_set_session_psk_dhe_timeout(context.as_ptr(), seconds);
    }
}

/// Configures the signed certificate timestamps (SCTs) sent to clients. AWS-LC holds one list per context,
/// so this does nothing unless `lists` has exactly one entry.
pub(crate) fn set_sct_lists(
    context: &mut SslContextBuilder,
    lists: Vec<(X509, Vec<u8>)>,
) -> Result<(), ErrorStack> {
    let [(_, list)] = &lists[..] else { return Ok(()) };
    // SAFETY: the context is borrowed, and the bytes outlive the call, which copies them.
    let status = unsafe {
        openssl_sys::SSL_CTX_set_signed_cert_timestamp_list(context.as_ptr(), list.as_ptr(), list.len())
    };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

type Choose = Box<dyn Fn(&mut SslRef, &[u8]) -> Result<bool, ErrorStack> + Send + Sync>;

/// The `ex_data` index under which a context stores its certificate selector.
static SELECTOR: LazyLock<Result<Index<SslContext, Choose>, ErrorStack>> =
    LazyLock::new(SslContext::new_ex_index);

/// Installs a ClientHello callback that selects the certificate. `choose` also receives the client's cipher suites, two
/// bytes each, and returns `false` for an unrecognised server name.
pub(crate) fn set_certificate_selector(
    context: &mut SslContextBuilder,
    choose: impl Fn(&mut SslRef, &[u8]) -> Result<bool, ErrorStack> + Send + Sync + 'static,
) {
    // Without the index, the callback refuses every client.
    if let Ok(index) = *SELECTOR {
        context.set_ex_data(index, Box::new(choose));
    }
    // SAFETY: the context is borrowed, and a function pointer is valid for the life of the process.
    unsafe { openssl_sys::SSL_CTX_set_select_certificate_cb(context.as_ptr(), Some(on_client_hello)) };
}

/// The start of `SSL_CLIENT_HELLO`, which is opaque in the bindings of libcrypto.
#[repr(C)]
struct ClientHello {
    session: *mut openssl_sys::SSL,
    message: Span,
    version: u16,
    random: Span,
    session_id: Span,
    cipher_suites: Span,
}

#[repr(C)]
struct Span {
    start: *const u8,
    length: usize,
}

unsafe extern "C" fn on_client_hello(
    hello: *const openssl_sys::SSL_CLIENT_HELLO,
) -> openssl_sys::ssl_select_cert_result_t {
    // SAFETY: the library passes its session and its parsed ClientHello, which are valid during this call.
    let (session, ciphers) = unsafe {
        let ClientHello { session, cipher_suites, .. } = &*hello.cast::<ClientHello>();
        (SslRef::from_ptr_mut(*session), super::bytes(cipher_suites.start, cipher_suites.length))
    };
    // The selector replaces the session's context, so this reference keeps the selector alive.
    let context = session.ssl_context().to_owned();
    let choose = SELECTOR.as_ref().ok().and_then(|index| context.ex_data(*index));
    let alert = match choose.map(|choose| choose(session, ciphers)) {
        Some(Ok(true)) => return openssl_sys::ssl_select_cert_result_t_ssl_select_cert_success,
        Some(Ok(false)) => openssl_sys::SSL_AD_UNRECOGNIZED_NAME,
        _ => openssl_sys::SSL_AD_INTERNAL_ERROR,
    };
    // SAFETY: the session is borrowed. Only its first alert is sent, so this one replaces the library's.
    unsafe { openssl_sys::SSL_send_fatal_alert(session.as_ptr(), alert as u8) };
    openssl_sys::ssl_select_cert_result_t_ssl_select_cert_error
}

/// Returns the name of a cipher suite from its two-byte id, or `None` if it is unknown.
pub(crate) fn cipher_name(_: &SslRef, number: &[u8]) -> Option<String> {
    let number = u16::from_be_bytes(number.try_into().ok()?);
    // SAFETY: the lookup accepts any id and returns null or a static cipher.
    unsafe {
        let found = openssl_sys::SSL_get_cipher_by_value(number);
        (!found.is_null()).then(|| SslCipherRef::from_ptr(found.cast_mut()).name().to_owned())
    }
}

/// Returns the negotiated key exchange group in OpenSSL's numbering, or 0 if there is none.
pub(crate) fn negotiated_group(session: &SslRef) -> i64 {
    /// OpenSSL has no identifier (NID) for TLS group IDs from this value up. It reports such a group as
    /// `0x100_0000 | id`, and this function does the same.
    const FIRST_UNNAMED_GROUP: u16 = 0x1000;
    // SAFETY: the session is borrowed for both calls, which only read an integer from it.
    unsafe {
        match openssl_sys::SSL_get_group_id(session.as_ptr()) {
            new @ FIRST_UNNAMED_GROUP.. => 0x100_0000 | i64::from(new),
            _ => openssl_sys::SSL_get_negotiated_group(session.as_ptr()).into(),
        }
    }
}

/// Makes the connection `session` resume the TLS session `earlier`, which `context` created. Does nothing if
/// the connection uses a different context.
pub(crate) fn resume(
    session: &mut SslRef,
    earlier: &SslSessionRef,
    context: &SslContextRef,
) -> Result<(), ErrorStack> {
    if !std::ptr::eq(session.ssl_context().as_ptr(), context.as_ptr()) {
        return Ok(());
    }
    // SAFETY: `set_session` requires a session from the connection's own context. The caller guarantees that
    // `context` created `earlier`, and the check above shows that the connection uses `context`.
    unsafe { session.set_session(earlier) }
}

/// Enables early data if the size limit `max_bytes` is non-zero. AWS-LC enforces its own limit instead of `max_bytes`.
pub(crate) fn set_early_data(session: &mut SslRef, max_bytes: u32) -> Result<(), ErrorStack> {
    // SAFETY: the session is borrowed, and the call only stores a flag in it.
    unsafe { openssl_sys::SSL_set_early_data_enabled(session.as_ptr(), (max_bytes > 0).into()) };
    Ok(())
}

/// Returns whether the server accepted the early data.
pub(crate) fn early_data_accepted(session: &SslRef) -> bool {
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { openssl_sys::SSL_early_data_accepted(session.as_ptr()) == 1 }
}

/// Always returns an empty slice, which makes the caller skip its ALPN check before sending early data.
/// AWS-LC performs that check itself.
pub(crate) fn session_alpn(_: &SslSessionRef) -> &[u8] {
    &[]
}

/// Installs the session ticket key callback.
pub(super) fn set_ticket_callback(context: &mut SslContextBuilder, callback: ticket::Callback) {
    // SAFETY: the context is borrowed, and a function pointer is valid for the life of the process.
    unsafe { openssl_sys::SSL_CTX_set_tlsext_ticket_key_cb(context.as_ptr(), Some(callback)) };
}

/// Initialises a ticket's HMAC-SHA-256 context with `key`.
///
/// # Safety
/// `mac` must be the pointer that the library passed to the running [`ticket::Callback`].
pub(super) unsafe fn set_ticket_key(mac: *mut TicketMac, key: &[u8]) -> bool {
    // SAFETY: the key outlives the call, which copies it, and the digest is static.
    unsafe {
        let digest = openssl_sys::EVP_sha256();
        openssl_sys::HMAC_Init_ex(mac, key.as_ptr().cast(), key.len(), digest, std::ptr::null_mut()) == 1
    }
}

/// Returns a session that no connection can invalidate. AWS-LC's sessions are immutable.
pub(crate) fn detach_session(session: &SslSessionRef) -> Result<openssl::ssl::SslSession, ErrorStack> {
    Ok(session.to_owned())
}

/// Does nothing, because AWS-LC has no DHE key exchange.
pub(crate) fn set_automatic_dh(_: &mut SslContextBuilder, _: bool) {}

/// Always fails, because AWS-LC has no providers.
pub(crate) fn load_provider(_: &CStr) -> bool {
    false
}

// The other provider operations fail in the same way.
pub(crate) use self::{load_provider as set_property_query, load_provider as set_provider_path};

/// Returns no names, because AWS-LC has no providers.
pub(crate) fn providers() -> Vec<String> {
    Vec::new()
}
