//! TLS library bindings. The only module of this crate that may use `unsafe`.
//!
//! The `extern` declarations are in submodules for OpenSSL, because they would not link against AWS-LC, whose symbols
//! have a prefix.
#![allow(unsafe_code)]

#[cfg(feature = "aws-lc")]
pub(crate) mod aws_lc;
#[cfg(not(feature = "aws-lc"))]
pub(crate) mod openssl;
pub(crate) mod ticket;

#[cfg(feature = "aws-lc")]
pub(crate) use aws_lc as library;
#[cfg(not(feature = "aws-lc"))]
pub(crate) use openssl as library;

use ::openssl::error::ErrorStack;
use ::openssl::ssl::{SslCipher, SslCipherRef, SslContextBuilder, SslRef};
use ::openssl::stack::StackRef;
use ::openssl::x509::store::X509StoreBuilderRef;
use ::openssl::x509::verify::X509VerifyParamRef;
use ::openssl::x509::{
    CrlReason, GeneralNameRef, ReasonCode, X509, X509CrlRef, X509NameRef, X509Ref, X509RevokedRef,
    X509StoreContextRef,
};
use foreign_types::ForeignTypeRef;
use libc::{c_char, c_int, c_void};

/// Borrows a buffer of the library.
///
/// # Safety
/// Unless `length` is 0, `start` must point to that many bytes, which stay unchanged for `'a`.
unsafe fn bytes<'a>(start: *const u8, length: usize) -> &'a [u8] {
    // SAFETY: the caller guarantees the range.
    if length == 0 { &[] } else { unsafe { std::slice::from_raw_parts(start, length) } }
}

/// Replaces the library's `malloc`, `realloc` and `free`. Their last arguments are a source file and a line.
///
/// # Safety
/// The functions must behave like C's. The library must not have been used yet, and no other thread may run.
pub unsafe fn set_allocator(
    allocate: unsafe extern "C" fn(usize, *const c_char, c_int) -> *mut c_void,
    reallocate: unsafe extern "C" fn(*mut c_void, usize, *const c_char, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void, *const c_char, c_int),
) {
    // SAFETY: the caller guarantees that no block of another allocator exists.
    unsafe { library::CRYPTO_set_mem_functions(Some(allocate), Some(reallocate), Some(free)) };
}

/// Parses a DER certificate followed by OpenSSL trust settings (`TRUSTED CERTIFICATE`), which list the uses
/// for which it is trusted or rejected. Verification enforces those settings.
pub(crate) fn certificate_with_trust(der: &[u8]) -> Result<X509, ErrorStack> {
    let mut start = der.as_ptr();
    let length = libc::c_long::try_from(der.len()).unwrap_or(0);
    // SAFETY: the library reads at most `length` bytes of `der` and returns a new certificate or null.
    let certificate = unsafe { library::d2i_X509_AUX(std::ptr::null_mut(), &raw mut start, length) };
    if certificate.is_null() {
        return Err(ErrorStack::get());
    }
    // SAFETY: the pointer is valid and nothing else owns it.
    Ok(unsafe { <X509 as foreign_types::ForeignType>::from_ptr(certificate) })
}

/// Encodes a certificate together with its trust settings, if it has any.
pub(crate) fn der_with_trust(certificate: &X509Ref) -> Result<Vec<u8>, ErrorStack> {
    // SAFETY: the certificate is borrowed, and `encoded` passes a valid buffer.
    encoded(|out| unsafe { library::i2d_X509_AUX(certificate.as_ptr(), out) }).ok_or_else(ErrorStack::get)
}

/// Encodes a subject alternative name in DER.
pub(crate) fn general_name_der(name: &GeneralNameRef) -> Option<Vec<u8>> {
    // SAFETY: the name is borrowed, and `encoded` passes a valid buffer.
    encoded(|out| unsafe { library::i2d_GENERAL_NAME(name.as_ptr(), out) })
}

/// Returns the output of one of the library's `i2d` functions for an immutable object. `encode` first receives null, to
/// compute the length, and then a buffer of that length.
fn encoded(encode: impl Fn(*mut *mut u8) -> c_int) -> Option<Vec<u8>> {
    let length = encode(std::ptr::null_mut());
    let mut der = vec![0; usize::try_from(length).ok().filter(|&length| length > 0)?];
    let mut end = der.as_mut_ptr();
    (encode(&raw mut end) == length).then_some(der)
}

/// Adds a certificate revocation list (CRL) to a store.
pub(crate) fn add_crl(store: &mut X509StoreBuilderRef, list: &X509CrlRef) -> Result<(), ErrorStack> {
    // SAFETY: both pointers are valid, and the store takes its own reference to the CRL.
    let status = unsafe { library::X509_STORE_add_crl(store.as_ptr(), list.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Returns the parameters of a running verification. Changes affect only its remaining steps.
pub(crate) fn verification_parameters(store: &mut X509StoreContextRef) -> &mut X509VerifyParamRef {
    // SAFETY: an initialised context always owns parameters, and the context is borrowed exclusively.
    unsafe { X509VerifyParamRef::from_ptr_mut(library::X509_STORE_CTX_get0_param(store.as_ptr())) }
}

/// Returns the peer's own certificate, also before the verification has built a chain.
pub(crate) fn certificate_to_verify(store: &X509StoreContextRef) -> Option<&X509Ref> {
    // SAFETY: the context is borrowed, and the call only reads a pointer from it.
    let certificate = unsafe { library::X509_STORE_CTX_get0_cert(store.as_ptr()) };
    if certificate.is_null() {
        return None;
    }
    // SAFETY: the certificate is non-null and outlives the borrowed context.
    Some(unsafe { X509Ref::from_ptr(certificate) })
}

/// Sets the error of a running verification, in the library's numbering.
pub(crate) fn set_verification_error(store: &mut X509StoreContextRef, code: i32) {
    // SAFETY: the context is borrowed exclusively, and the call only stores a number in it.
    unsafe { openssl_sys::X509_STORE_CTX_set_error(store.as_ptr(), code) };
}

/// Makes the sessions of a context verify their peers with [`crate::verify::verify_chain`].
pub(crate) fn set_chain_verifier(context: &mut SslContextBuilder) {
    unsafe extern "C" fn verify(store: *mut openssl_sys::X509_STORE_CTX, _: *mut c_void) -> c_int {
        // SAFETY: the library passes an initialised context, which nothing else uses during this call.
        crate::verify::verify_chain(unsafe { X509StoreContextRef::from_ptr_mut(store) }).into()
    }
    // SAFETY: the context is borrowed, and a function pointer is valid for the life of the process.
    unsafe {
        library::SSL_CTX_set_cert_verify_callback(context.as_ptr(), Some(verify), std::ptr::null_mut())
    };
}

/// Makes a context issue one TLS 1.3 ticket per handshake instead of two.
pub(crate) fn issue_one_ticket(context: &mut SslContextBuilder) {
    // SAFETY: the context is borrowed, and the call only stores a number in it.
    unsafe { openssl_sys::SSL_CTX_set_num_tickets(context.as_ptr(), 1) };
}

/// Returns the reason for which a CRL's entry revokes a certificate, if it has one.
pub(crate) fn revocation_reason(entry: &X509RevokedRef) -> Option<CrlReason> {
    let (_, reason) = entry.extension::<ReasonCode>().ok()??;
    // SAFETY: `reason` owns a valid value, which the call only reads.
    let code = unsafe { library::ASN1_ENUMERATED_get(reason.as_ptr()) };
    code.try_into().ok().map(CrlReason::from_raw)
}

/// Makes `session` resume only sessions that were established with the same `context`.
pub(crate) fn set_session_id_context(session: &mut SslRef, context: &[u8; 32]) -> Result<(), ErrorStack> {
    // SAFETY: the session is live, and the library copies the stated number of bytes.
    let result = unsafe {
        library::SSL_set_session_id_context(session.as_ptr(), context.as_ptr(), context.len() as _)
    };
    if result == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Prevents the resumption of the session that a client's full handshake is establishing, from the cache and from
/// tickets alike. The session loses its ID context, which every `bind` line requires to equal its own.
pub(crate) fn forbid_resumption(connection: &SslRef) {
    let Some(session) = connection.session() else { return };
    // SAFETY: the session is live, and only its connection uses it until the handshake ends. No byte is read.
    unsafe { library::SSL_SESSION_set1_id_context(session.as_ptr(), c"".as_ptr().cast(), 0) };
}

/// Passes the handshake messages that a context's sessions receive to `capture::record_message`.
pub(crate) fn capture_messages(context: &mut SslContextBuilder) {
    const HANDSHAKE_RECORD: c_int = 22;
    unsafe extern "C" fn observe(
        is_sent: c_int,
        _version: c_int,
        record: c_int,
        start: *const c_void,
        length: usize,
        session: *mut openssl_sys::SSL,
        _argument: *mut c_void,
    ) {
        if is_sent == 0 && record == HANDSHAKE_RECORD {
            // SAFETY: the library passes its session and a message of `length` bytes, both valid during this call.
            unsafe {
                crate::capture::record_message(SslRef::from_ptr_mut(session), bytes(start.cast(), length))
            };
        }
    }

    // SAFETY: the context is borrowed, and a function pointer is valid for the life of the process.
    unsafe { library::SSL_CTX_set_msg_callback(context.as_ptr(), Some(observe)) };
}

/// Returns the data of a ClientHello extension. Only available during the ClientHello callback.
pub(crate) fn hello_extension(session: &SslRef, kind: u16) -> Option<&[u8]> {
    let mut start = std::ptr::null();
    let mut length = 0;
    // SAFETY: the session is borrowed and retains the ClientHello for the duration of the callback.
    let found = unsafe {
        openssl_sys::SSL_client_hello_get0_ext(session.as_ptr(), kind.into(), &raw mut start, &raw mut length)
    };
    // SAFETY: the library has just set `start` and `length` to a range in the session's copy of the ClientHello.
    (found == 1).then(|| unsafe { bytes(start, length) })
}

/// Encodes an OCSP certificate id in DER, the lookup key for OCSP responses.
pub(crate) fn ocsp_id(id: &::openssl::ocsp::OcspCertIdRef) -> Option<Vec<u8>> {
    // SAFETY: `id` is borrowed, and `encoded` passes a valid buffer.
    encoded(|out| unsafe { library::i2d_OCSP_CERTID(id.as_ptr(), out) })
}

/// Formats an OCSP response with the TLS library's `OCSP_RESPONSE_print`.
pub(crate) fn ocsp_text(response: &::openssl::ocsp::OcspResponseRef) -> Option<String> {
    // SAFETY: the BIO is valid during the call, and the response is borrowed.
    printed_text(|out| unsafe { library::OCSP_RESPONSE_print(out, response.as_ptr(), 0) })
}

/// Formats a subject alternative name with the TLS library's `GENERAL_NAME_print`.
pub(crate) fn general_name_text(name: &GeneralNameRef) -> Option<String> {
    // SAFETY: the BIO is valid during the call, and the name is borrowed.
    printed_text(|out| unsafe { library::GENERAL_NAME_print(out, name.as_ptr()) })
}

/// Formats a distinguished name by RFC 2253. Returns `None` for an empty name.
pub(crate) fn rfc2253_text(name: &X509NameRef) -> Option<String> {
    const XN_FLAG_RFC2253: libc::c_ulong = 0x0111_0317;
    printed_text(|out| {
        // SAFETY: the BIO is valid during the call, and the name is borrowed.
        let length = unsafe { library::X509_NAME_print_ex(out, name.as_ptr(), 0, XN_FLAG_RFC2253) };
        c_int::from(length > 0)
    })
}

/// Returns the text that `print` writes to a memory BIO. `print` returns 1 on success.
fn printed_text(print: impl FnOnce(*mut openssl_sys::BIO) -> c_int) -> Option<String> {
    /// `BIO_CTRL_INFO`, which returns the address and length of a memory BIO's data.
    const INFO: c_int = 3;
    // SAFETY: the memory BIO is owned by this block, and its text is copied before the BIO is
    // freed.
    unsafe {
        let out = openssl_sys::BIO_new(openssl_sys::BIO_s_mem());
        if out.is_null() {
            return None;
        }

        let printed = print(out) == 1;
        let mut start: *mut u8 = std::ptr::null_mut();
        let length = openssl_sys::BIO_ctrl(out, INFO, 0, (&raw mut start).cast());
        let mut text = None;
        if printed
            && !start.is_null()
            && let Ok(length) = usize::try_from(length)
        {
            text = Some(String::from_utf8_lossy(std::slice::from_raw_parts(start, length)).into_owned());
        }
        openssl_sys::BIO_free_all(out);
        text
    }
}

/// Returns a CRL's zero-based version and the NID of its signature algorithm.
pub(crate) fn crl_version_and_signature_nid(list: &X509CrlRef) -> (i64, i32) {
    // SAFETY: the CRL is borrowed, and both calls only read an integer from it.
    unsafe {
        (library::X509_CRL_get_version(list.as_ptr()), library::X509_CRL_get_signature_nid(list.as_ptr()))
    }
}

/// Returns the ClientHello's `legacy_version`. Only available during the ClientHello callback.
pub(crate) fn hello_version(session: &SslRef) -> u16 {
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { openssl_sys::SSL_client_hello_get0_legacy_version(session.as_ptr()) as u16 }
}

/// Returns the names of a context's ciphers for TLS 1.2 and earlier, in order of preference.
pub(crate) fn cipher_names(context: &SslContextBuilder) -> Vec<&'static str> {
    // SAFETY: the builder owns a valid context.
    let list = unsafe { library::SSL_CTX_get_ciphers(context.as_ptr()) };
    if list.is_null() {
        return Vec::new();
    }
    // SAFETY: the context owns the list, which is only read.
    let ciphers = unsafe { StackRef::<SslCipher>::from_ptr(list) };
    // Only the suites of TLS 1.3 go by their standard names.
    ciphers.iter().map(SslCipherRef::name).filter(|name| !name.starts_with("TLS_")).collect()
}

/// Returns the ids of the session's enabled cipher suites that authenticate with ECDSA.
pub(crate) fn ecdsa_ciphers(session: &SslRef) -> Vec<[u8; 2]> {
    // SAFETY: the session is borrowed, and it or its context owns the list, which is only read.
    unsafe {
        let list = library::SSL_get_ciphers(session.as_ptr());
        if list.is_null() {
            return Vec::new();
        }
        StackRef::<SslCipher>::from_ptr(list)
            .iter()
            .filter(|cipher| cipher.name().contains("ECDSA"))
            .map(|cipher| openssl_sys::SSL_CIPHER_get_protocol_id(cipher.as_ptr()).to_be_bytes())
            .collect()
    }
}

/// Returns the client random and the server random of a TLS session.
pub(crate) fn randoms(session: &SslRef) -> [Vec<u8>; 2] {
    let read: [unsafe extern "C" fn(_, _, _) -> _; 2] =
        [openssl_sys::SSL_get_client_random, openssl_sys::SSL_get_server_random];
    read.map(|read| {
        let mut bytes = vec![0; 32];
        // SAFETY: the session is borrowed, and the call writes at most `bytes.len()` bytes.
        let length = unsafe { read(session.as_ptr(), bytes.as_mut_ptr(), bytes.len()) };
        bytes.truncate(length);
        bytes
    })
}

/// Returns a certificate's X.509 version field, which counts from zero: 2 means v3.
pub(crate) fn certificate_version(certificate: &X509Ref) -> i32 {
    // SAFETY: the certificate is borrowed, and the call only reads a small number from it.
    unsafe { openssl_sys::X509_get_version(certificate.as_ptr()) as i32 }
}

/// Returns the root CA of the peer's verified certificate chain.
pub(crate) fn verified_root(session: &SslRef) -> Option<X509> {
    // SAFETY: the session is borrowed and owns the chain.
    let chain = unsafe { openssl_sys::SSL_get0_verified_chain(session.as_ptr()) };
    if chain.is_null() {
        return None;
    }
    // SAFETY: the chain is non-null and owned by the borrowed session.
    let chain = unsafe { StackRef::<X509>::from_ptr(chain) };
    chain.iter().last().map(ToOwned::to_owned)
}

/// Sets the TLS 1.3 cipher suites of a context.
pub(crate) fn set_suites(context: &mut SslContextBuilder, list: &str) -> Result<(), ErrorStack> {
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the context is borrowed, and the string is NUL-terminated and outlives the call,
    // which copies it.
    let status = unsafe { openssl_sys::SSL_CTX_set_ciphersuites(context.as_ptr(), list.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}
