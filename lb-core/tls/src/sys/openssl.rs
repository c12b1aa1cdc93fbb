//! OpenSSL implementations of the operations that differ between TLS libraries. `aws_lc.rs` defines
//! the same names.

pub(crate) mod quic;

use super::ticket;
use foreign_types::{ForeignType, ForeignTypeRef};
use libc::{c_char, c_int, c_void};
use openssl::error::{Error, ErrorStack};
use openssl::pkey::Id;
use openssl::ssl::{
    ClientHelloResponse, ExtensionContext, SslAlert, SslContextBuilder, SslContextRef, SslOptions, SslRef,
    SslSession, SslSessionRef,
};
use openssl::x509::store::X509Store;
use openssl::x509::{X509, X509Ref};
use std::ffi::CStr;

pub(super) use openssl_sys::EVP_MAC_CTX as TicketMac;

/// The OpenSSL API version that this library emulates, if it is not OpenSSL itself.
pub(crate) const INTERFACE: Option<&str> = None;
pub(crate) const AWS_LC_API_VERSION: Option<u32> = None;

/// `NID_chacha20`.
pub(crate) const CHACHA20: c_int = 1019;

/// Whether signed certificate timestamps are set per context instead of per certificate.
pub(crate) const HAS_ONE_SCT_LIST_PER_CONTEXT: bool = false;

/// Key types whose signature algorithm has a built-in digest.
pub(crate) const KEYS_WITH_BUILTIN_DIGEST: &[Id] = &[Id::ED25519, Id::ED448];

/// Options for all contexts. EOF without `close_notify` is accepted, leaving HTTP framing to detect
/// truncation.
pub(crate) const OPTIONS: SslOptions = SslOptions::NO_COMPRESSION
    .union(SslOptions::NO_SESSION_RESUMPTION_ON_RENEGOTIATION)
    .union(SslOptions::IGNORE_UNEXPECTED_EOF);

/// Options that enforce the server's cipher preference.
pub(crate) const SERVER_CIPHER_ORDER: SslOptions =
    SslOptions::CIPHER_SERVER_PREFERENCE.union(SslOptions::PRIORITIZE_CHACHA);

/// `SSL_OP_NO_ANTI_REPLAY`: keeps session tickets reusable when early data is enabled. Replayed early data is
/// harmless, because lb processes early data only after the handshake completes.
pub(crate) const REUSABLE_TICKETS: SslOptions = SslOptions::from_bits_retain(1 << 24);

/// Arguments: 1 if the message is sent, version, record type, message, its length, session and user data.
type MessageCallback =
    unsafe extern "C" fn(c_int, c_int, c_int, *const c_void, usize, *mut openssl_sys::SSL, *mut c_void);

unsafe extern "C" {
    pub(super) fn ASN1_ENUMERATED_get(value: *const openssl_sys::ASN1_ENUMERATED) -> libc::c_long;
    pub(super) fn CRYPTO_set_mem_functions(
        allocate: Option<unsafe extern "C" fn(usize, *const c_char, c_int) -> *mut c_void>,
        reallocate: Option<unsafe extern "C" fn(*mut c_void, usize, *const c_char, c_int) -> *mut c_void>,
        free: Option<unsafe extern "C" fn(*mut c_void, *const c_char, c_int)>,
    ) -> c_int;
    pub(super) fn SSL_CTX_set_cert_verify_callback(
        context: *mut openssl_sys::SSL_CTX,
        verify: Option<unsafe extern "C" fn(*mut openssl_sys::X509_STORE_CTX, *mut c_void) -> c_int>,
        argument: *mut c_void,
    );
    pub(super) fn SSL_CTX_set_msg_callback(
        context: *mut openssl_sys::SSL_CTX,
        observe: Option<MessageCallback>,
    );
    pub(super) fn SSL_set_session_id_context(
        session: *mut openssl_sys::SSL,
        context: *const u8,
        length: libc::c_uint,
    ) -> c_int;
    pub(super) fn SSL_SESSION_set1_id_context(
        session: *mut openssl_sys::SSL_SESSION,
        context: *const u8,
        length: libc::c_uint,
    ) -> c_int;
    pub(super) fn SSL_CTX_get_ciphers(
        context: *const openssl_sys::SSL_CTX,
    ) -> *mut openssl_sys::stack_st_SSL_CIPHER;
    pub(super) fn SSL_get_ciphers(session: *const openssl_sys::SSL) -> *mut openssl_sys::stack_st_SSL_CIPHER;
    pub(super) fn X509_STORE_add_crl(
        store: *mut openssl_sys::X509_STORE,
        list: *mut openssl_sys::X509_CRL,
    ) -> c_int;
    pub(super) fn X509_STORE_CTX_get0_cert(
        store: *const openssl_sys::X509_STORE_CTX,
    ) -> *mut openssl_sys::X509;
    pub(super) fn X509_STORE_CTX_get0_param(
        store: *const openssl_sys::X509_STORE_CTX,
    ) -> *mut openssl_sys::X509_VERIFY_PARAM;
    pub(super) fn d2i_X509_AUX(
        out: *mut *mut openssl_sys::X509,
        der: *mut *const u8,
        length: libc::c_long,
    ) -> *mut openssl_sys::X509;
    pub(super) fn i2d_X509_AUX(certificate: *const openssl_sys::X509, out: *mut *mut u8) -> c_int;
    pub(super) fn X509_CRL_get_version(list: *const openssl_sys::X509_CRL) -> libc::c_long;
    pub(super) fn X509_CRL_get_signature_nid(list: *const openssl_sys::X509_CRL) -> c_int;
    pub(super) fn i2d_GENERAL_NAME(name: *mut openssl_sys::GENERAL_NAME, out: *mut *mut u8) -> c_int;
    pub(super) fn i2d_OCSP_CERTID(id: *mut openssl_sys::OCSP_CERTID, out: *mut *mut u8) -> c_int;
    pub(super) fn GENERAL_NAME_print(
        out: *mut openssl_sys::BIO,
        name: *mut openssl_sys::GENERAL_NAME,
    ) -> c_int;
    pub(super) fn X509_NAME_print_ex(
        out: *mut openssl_sys::BIO,
        name: *const openssl_sys::X509_NAME,
        indent: c_int,
        flags: libc::c_ulong,
    ) -> c_int;
    pub(super) fn OCSP_RESPONSE_print(
        out: *mut openssl_sys::BIO,
        response: *mut openssl_sys::OCSP_RESPONSE,
        flags: libc::c_ulong,
    ) -> c_int;
}

/// Returns the security level that results from the settings, the cipher list and `openssl.cnf`.
pub(crate) fn security_level(context: &SslContextBuilder) -> u32 {
    // SAFETY: the builder owns a valid context.
    unsafe { SslContextRef::from_ptr(context.as_ptr()) }.security_level()
}

/// Sets the signature algorithms of a context.
pub(crate) fn set_signatures(context: &mut SslContextBuilder, list: &str) -> Result<(), ErrorStack> {
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the context is borrowed, and the string is NUL-terminated and outlives the call,
    // which copies it.
    let status = unsafe { openssl_sys::SSL_CTX_set1_sigalgs_list(context.as_ptr(), list.as_ptr()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Sets the signature algorithms accepted for client certificates.
pub(crate) fn set_client_signatures(context: &mut SslContextBuilder, list: &str) -> Result<(), ErrorStack> {
    /// `SSL_CTRL_SET_CLIENT_SIGALGS_LIST`.
    const CLIENT_SIGALGS: c_int = 102;
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the context is borrowed, and the string is NUL-terminated and outlives the call,
    // which copies it.
    let status = unsafe {
        openssl_sys::SSL_CTX_ctrl(context.as_ptr(), CLIENT_SIGALGS, 0, list.as_ptr().cast_mut().cast())
    };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Adds a CA certificate to the chain of the certificate most recently set on `context`. The context's other
/// certificates are not affected.
pub(crate) fn add_to_chain(context: &mut SslContextBuilder, authority: &X509Ref) -> Result<(), ErrorStack> {
    /// `SSL_CTRL_CHAIN_CERT`; with argument 1 the context takes its own reference.
    const CHAIN_CERT: c_int = 89;
    // SAFETY: both pointers are valid, and the call reads nothing else.
    let status =
        unsafe { openssl_sys::SSL_CTX_ctrl(context.as_ptr(), CHAIN_CERT, 1, authority.as_ptr().cast()) };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Sets the key exchange groups of one session.
pub(crate) fn set_groups(session: &mut SslRef, list: &str) -> Result<(), ErrorStack> {
    const SSL_CTRL_SET_GROUPS_LIST: c_int = 92;
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the session is borrowed, and the string is NUL-terminated and outlives the call, which only reads it.
    let status = unsafe {
        openssl_sys::SSL_ctrl(session.as_ptr(), SSL_CTRL_SET_GROUPS_LIST, 0, list.as_ptr().cast_mut().cast())
    };
    if status == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Does nothing, because the context's options decide whether a server may renegotiate.
pub(crate) fn allow_renegotiation(_: &mut SslRef) {}

/// Sets the CA store used to verify peer certificates.
pub(crate) fn set_ca_store(context: &mut SslContextBuilder, store: X509Store) -> Result<(), ErrorStack> {
    context.set_verify_cert_store(store)
}

/// Lets the name that a certificate must match be any text. OpenSSL 4 otherwise refuses names such as `*.example.com`
/// before it has seen the certificate.
#[cfg(validates_host_names)]
pub(crate) fn accept_any_host_syntax(parameters: &mut openssl::x509::verify::X509VerifyParamRef) {
    unsafe extern "C" {
        fn X509_VERIFY_PARAM_set1_host_input_validation(
            parameters: *mut openssl_sys::X509_VERIFY_PARAM,
            validate: extern "C" fn(*const c_char, usize) -> c_int,
        );
    }
    extern "C" fn accept(_name: *const c_char, _length: usize) -> c_int {
        1
    }
    // SAFETY: the parameters are borrowed, and a function pointer is valid for the life of the process.
    unsafe { X509_VERIFY_PARAM_set1_host_input_validation(parameters.as_ptr(), accept) };
}

/// Staples an OCSP response to the session's certificate.
pub(crate) fn staple(session: &mut SslRef, response: &[u8]) -> Result<(), ErrorStack> {
    session.set_ocsp_status(response)
}

/// Returns an error's numeric code.
pub(crate) fn error_code(error: &Error) -> u64 {
    error.code()
}

/// `SSL_R_DECRYPTION_FAILED_OR_BAD_RECORD_MAC`.
pub(crate) const BAD_RECORD_MAC: i32 = 281;

/// The error code after the `ClientHello` callback has failed: `ERR_LIB_SSL` with `SSL_R_CALLBACK_FAILED`.
pub(crate) const CLIENT_HELLO_REJECTED: u64 = 0x0A00_00EA;

/// Returns an error's reason string.
pub(crate) fn reason(error: &Error) -> Option<String> {
    let reason = error.reason()?;
    // OpenSSL 4 has renamed these alerts, but filters on logs expect the old text.
    if reason.starts_with("tls alert ") { Some(format!("ssl/{reason}")) } else { Some(reason.to_owned()) }
}

/// Sets how long a context's sessions may be resumed, in seconds.
pub(crate) fn set_lifetime(context: &mut SslContextBuilder, seconds: i64) {
    unsafe extern "C" {
        fn SSL_CTX_set_timeout(context: *mut openssl_sys::SSL_CTX, seconds: libc::c_long) -> libc::c_long;
    }
    // SAFETY: the context is borrowed, and the call only stores an integer in it.
    unsafe { SSL_CTX_set_timeout(context.as_ptr(), seconds) };
}

/// Sends clients the signed certificate timestamps (SCTs) of the selected certificate.
pub(crate) fn set_sct_lists(
    context: &mut SslContextBuilder,
    lists: Vec<(X509, Vec<u8>)>,
) -> Result<(), ErrorStack> {
    /// `signed_certificate_timestamp` (RFC 6962 3.3).
    const TIMESTAMPS: u16 = 18;
    let messages = ExtensionContext::CLIENT_HELLO
        | ExtensionContext::TLS1_2_SERVER_HELLO
        | ExtensionContext::TLS1_3_CERTIFICATE;
    let find_list = move |own: Option<&X509Ref>| {
        let own = own?.as_ptr();
        lists.iter().find(|(certificate, _)| certificate.as_ptr() == own).map(|(_, list)| list.clone())
    };
    context.add_custom_ext(
        TIMESTAMPS,
        messages,
        move |session, _, certificate| match certificate {
            // Only the leaf certificate of a chain carries timestamps.
            Some((1.., _)) => Ok(None),
            Some((_, own)) => Ok(find_list(Some(own))),
            None => Ok(find_list(session.certificate())),
        },
        |_, _, _, _| Ok(()),
    )
}

/// Installs a ClientHello callback that selects the certificate. `choose` also receives the client's cipher suites, two
/// bytes each, and returns `false` for an unrecognised server name.
pub(crate) fn set_certificate_selector(
    context: &mut SslContextBuilder,
    choose: impl Fn(&mut SslRef, &[u8]) -> Result<bool, ErrorStack> + Send + Sync + 'static,
) {
    context.set_client_hello_callback(move |session, alert| {
        let ciphers = session.client_hello_ciphers().unwrap_or_default().to_vec();
        if choose(session, &ciphers)? {
            return Ok(ClientHelloResponse::SUCCESS);
        }
        *alert = SslAlert::UNRECOGNIZED_NAME;
        Err(ErrorStack::get())
    });
}

/// Returns the name of a cipher suite from its two-byte id, or `None` if it is unknown.
pub(crate) fn cipher_name(session: &SslRef, number: &[u8]) -> Option<String> {
    let known = session.bytes_to_cipher_list(number, false).ok()?;
    known.suites.into_iter().chain(known.signalling_suites).next().map(|cipher| cipher.name().to_owned())
}

/// Returns the negotiated key exchange group in OpenSSL's numbering, or 0 if there is none.
pub(crate) fn negotiated_group(session: &SslRef) -> i64 {
    const SSL_CTRL_GET_NEGOTIATED_GROUP: c_int = 134;
    // A handshake that fails early has no `SSL_SESSION`, which OpenSSL 3.0 dereferences without a check.
    if session.session().is_none() {
        return 0;
    }
    // SAFETY: the session is borrowed, and this `SSL_ctrl` command only reads an integer and ignores its
    // other arguments.
    unsafe { openssl_sys::SSL_ctrl(session.as_ptr(), SSL_CTRL_GET_NEGOTIATED_GROUP, 0, std::ptr::null_mut()) }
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
    let copy = detach_session(earlier)?;
    // SAFETY: the caller guarantees that `context` created `earlier`.
    unsafe { session.set_session(&copy) }
}

/// Returns a session that no connection can invalidate. OpenSSL invalidates a session when a connection that created or
/// resumed it closes without `close_notify`.
pub(crate) fn detach_session(session: &SslSessionRef) -> Result<SslSession, ErrorStack> {
    unsafe extern "C" {
        fn SSL_SESSION_dup(session: *const openssl_sys::SSL_SESSION) -> *mut openssl_sys::SSL_SESSION;
    }
    // SAFETY: the session is borrowed, and a copy that is not null has no other owner.
    unsafe {
        let copy = SSL_SESSION_dup(session.as_ptr());
        if copy.is_null() { Err(ErrorStack::get()) } else { Ok(SslSession::from_ptr(copy)) }
    }
}

/// Sets the maximum amount of early data that a client may send, in bytes.
pub(crate) fn set_early_data(session: &mut SslRef, max_bytes: u32) -> Result<(), ErrorStack> {
    if session.max_early_data() == max_bytes { Ok(()) } else { session.set_max_early_data(max_bytes) }
}

/// Returns whether the server accepted the early data.
pub(crate) fn early_data_accepted(session: &SslRef) -> bool {
    /// `SSL_EARLY_DATA_ACCEPTED`.
    const ACCEPTED: c_int = 2;
    unsafe extern "C" {
        fn SSL_get_early_data_status(session: *const openssl_sys::SSL) -> c_int;
    }
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { SSL_get_early_data_status(session.as_ptr()) == ACCEPTED }
}

/// Returns the ALPN protocol negotiated in a stored session, or an empty slice.
pub(crate) fn session_alpn(session: &SslSessionRef) -> &[u8] {
    unsafe extern "C" {
        fn SSL_SESSION_get0_alpn_selected(
            session: *const openssl_sys::SSL_SESSION,
            start: *mut *const u8,
            length: *mut usize,
        );
    }
    let mut start = std::ptr::null();
    let mut length = 0;
    // SAFETY: the session is borrowed and owns the returned bytes, and an established session is
    // never modified.
    unsafe {
        SSL_SESSION_get0_alpn_selected(session.as_ptr(), &raw mut start, &raw mut length);
        if start.is_null() { &[] } else { std::slice::from_raw_parts(start, length) }
    }
}

/// Installs the session ticket key callback.
pub(super) fn set_ticket_callback(context: &mut SslContextBuilder, callback: ticket::Callback) {
    unsafe extern "C" {
        fn SSL_CTX_set_tlsext_ticket_key_evp_cb(
            context: *mut openssl_sys::SSL_CTX,
            callback: Option<ticket::Callback>,
        ) -> c_int;
    }
    // SAFETY: the context is borrowed, and a function pointer is valid for the life of the process.
    unsafe { SSL_CTX_set_tlsext_ticket_key_evp_cb(context.as_ptr(), Some(callback)) };
}

/// Initialises a ticket's HMAC-SHA-256 context with `key`.
///
/// # Safety
/// `mac` must be the pointer that the library passed to the running [`ticket::Callback`].
pub(super) unsafe fn set_ticket_key(mac: *mut TicketMac, key: &[u8]) -> bool {
    unsafe extern "C" {
        fn OSSL_PARAM_construct_utf8_string(
            key: *const c_char,
            text: *mut c_char,
            length: libc::size_t,
        ) -> openssl_sys::OSSL_PARAM;
        fn OSSL_PARAM_construct_end() -> openssl_sys::OSSL_PARAM;
    }
    // SAFETY: the strings are static and only read, the parameter list is terminated, and the key
    // is copied.
    unsafe {
        let digest = OSSL_PARAM_construct_utf8_string(c"digest".as_ptr(), c"SHA256".as_ptr().cast_mut(), 0);
        let parameters = [digest, OSSL_PARAM_construct_end()];
        openssl_sys::EVP_MAC_init(mac, key.as_ptr(), key.len(), parameters.as_ptr()) == 1
    }
}

/// Makes the library select Diffie-Hellman parameters that suit the certificate and the security level.
pub(crate) fn set_automatic_dh(context: &mut SslContextBuilder, is_enabled: bool) {
    const SSL_CTRL_SET_DH_AUTO: c_int = 118;
    // SAFETY: the context is borrowed, and this command only stores an integer in it.
    unsafe {
        openssl_sys::SSL_CTX_ctrl(
            context.as_ptr(),
            SSL_CTRL_SET_DH_AUTO,
            is_enabled.into(),
            std::ptr::null_mut(),
        );
    }
}

/// Makes a DHE cipher of TLS 1.2 or earlier use the configured parameters. Call it after the ClientHello is parsed and
/// before the cipher is selected.
///
/// If a client offers finite field groups (RFC 7919), OpenSSL 4 uses one of them, however weak, or no DHE at all. No
/// option disables that, so this erases those groups from the library's parsed copy of the list.
#[cfg(negotiates_ffdhe)]
pub(crate) fn ignore_ffdhe_groups(session: &mut SslRef) {
    const SSL_CTRL_GET_IANA_GROUPS: c_int = 135;
    const FFDHE_GROUPS: std::ops::RangeInclusive<u16> = 256..=511;
    /// A value that never names a group (RFC 8701).
    const GREASE: u16 = 0x0A0A;

    if session.version2() == Some(openssl::ssl::SslVersion::TLS1_3) {
        return;
    }
    let mut start: *mut u16 = std::ptr::null_mut();
    // SAFETY: the session is borrowed, and this command only stores a pointer in `start`.
    let count = unsafe {
        openssl_sys::SSL_ctrl(session.as_ptr(), SSL_CTRL_GET_IANA_GROUPS, 0, (&raw mut start).cast())
    };
    if start.is_null() {
        return;
    }

    // SAFETY: the array has `count` elements on the heap, and belongs to the session, which is borrowed exclusively.
    let groups = unsafe { std::slice::from_raw_parts_mut(start, usize::try_from(count).unwrap_or(0)) };
    for group in groups {
        if FFDHE_GROUPS.contains(&*group) {
            *group = GREASE;
        }
    }
}

/// Loads a provider for the life of the process. Returns whether that succeeded.
pub(crate) fn load_provider(name: &CStr) -> bool {
    // SAFETY: null selects the default library context, and the name is copied.
    unsafe { !openssl_sys::OSSL_PROVIDER_load(std::ptr::null_mut(), name.as_ptr()).is_null() }
}

/// Sets the directory from which providers are loaded. Returns whether that succeeded.
pub(crate) fn set_provider_path(path: &CStr) -> bool {
    // SAFETY: null selects the default library context, and the path is copied.
    unsafe { openssl_sys::OSSL_PROVIDER_set_default_search_path(std::ptr::null_mut(), path.as_ptr()) == 1 }
}

/// Sets the properties by which algorithms are selected. Returns whether the query is valid.
pub(crate) fn set_property_query(query: &CStr) -> bool {
    unsafe extern "C" {
        fn EVP_set_default_properties(library: *mut c_void, query: *const c_char) -> c_int;
    }
    // SAFETY: null selects the default library context, and the query is copied. The call is made at startup, before
    // another thread can use the library.
    unsafe { EVP_set_default_properties(std::ptr::null_mut(), query.as_ptr()) == 1 }
}

/// Returns the names of the active providers.
pub(crate) fn providers() -> Vec<String> {
    unsafe extern "C" {
        fn OSSL_PROVIDER_get0_name(provider: *const c_void) -> *const c_char;
        fn OSSL_PROVIDER_do_all(
            library: *mut c_void,
            visit: unsafe extern "C" fn(*mut c_void, *mut c_void) -> c_int,
            argument: *mut c_void,
        ) -> c_int;
    }
    unsafe extern "C" fn visit(provider: *mut c_void, names: *mut c_void) -> c_int {
        // SAFETY: the library passes a live provider, which always has a name, and the vector below.
        unsafe {
            let name = CStr::from_ptr(OSSL_PROVIDER_get0_name(provider));
            (*names.cast::<Vec<String>>()).push(name.to_string_lossy().into_owned());
        }
        1
    }
    let mut names = Vec::<String>::new();
    // SAFETY: null selects the default library context, and `visit` runs only during the call.
    unsafe { OSSL_PROVIDER_do_all(std::ptr::null_mut(), visit, (&raw mut names).cast()) };
    names
}
