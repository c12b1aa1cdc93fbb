//! The only room of this crate that may hold `unsafe`.
#![allow(unsafe_code)]

#[cfg(feature = "aws-lc")]
pub(crate) mod aws_lc;
#[cfg(not(feature = "aws-lc"))]
pub(crate) mod openssl;
pub(crate) mod ticket;

#[cfg(feature = "aws-lc")]
pub(crate) use aws_lc as library;
pub(crate) use lb_wire::sys::set_tcp_option;
#[cfg(not(feature = "aws-lc"))]
pub(crate) use openssl as library;

use ::openssl::error::ErrorStack;
use ::openssl::ssl::{SslContextBuilder, SslRef};
use ::openssl::stack::StackRef;
use ::openssl::x509::store::X509StoreBuilderRef;
use ::openssl::x509::{X509, X509CrlRef, X509Ref};
use foreign_types::ForeignTypeRef;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

/// The time for which a thread runs before [`yield_at`] has it offer its processor, in nanoseconds.
pub(crate) const TURN: i64 = 100_000;

/// Has a thread that gets this signal offer its processor to others, where it has run for [`TURN`] since it last did: a signal that came
/// while others ran must not take the thread's next turn as well.
pub(crate) fn yield_at(signal: Signal) -> nix::Result<()> {
    thread_local!(static RUN: Cell<i64> = const { Cell::new(0) });
    extern "C" fn leave(_: libc::c_int) {
        if run_time() - RUN.get() >= TURN {
            // SAFETY: it takes nothing, and on Linux never fails, so that it leaves `errno` alone.
            unsafe { libc::sched_yield() };
            RUN.set(run_time());
        }
    }
    let action = SigAction::new(SigHandler::Handler(leave), SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: the handler makes system calls that handlers of signals may make, and touches a number of its thread, which is there from
    // the thread's first moment to the last.
    unsafe { sigaction(signal, &action) }.map(drop)
}

/// The time for which this thread has run, in nanoseconds.
fn run_time() -> i64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes to `time`, which outlives the call; it knows this clock, so that the call does not fail.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    time.tv_sec * 1_000_000_000 + time.tv_nsec
}

/// What the kernel knows of a TCP connection (`TCP_INFO`); what an older one does not know is zero.
pub(crate) fn tcp_info(socket: &impl AsFd) -> io::Result<libc::tcp_info> {
    let mut info = std::mem::MaybeUninit::<libc::tcp_info>::zeroed();
    let mut size = std::mem::size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the pointer and the size are those of `info`, which outlives the call; the descriptor is borrowed.
    let done = unsafe {
        libc::getsockopt(
            socket.as_fd().as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            info.as_mut_ptr().cast::<libc::c_void>(),
            &raw mut size,
        )
    };
    // SAFETY: it consists of integers, for which zeroes are values, and the kernel wrote no more than the size.
    if done == 0 { Ok(unsafe { info.assume_init() }) } else { Err(io::Error::last_os_error()) }
}

/// A descriptor that the process inherited, checked to be open.
pub(crate) fn inherited_fd(fd: i32) -> io::Result<BorrowedFd<'static>> {
    if fd < 0 {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: fd is not -1, and the borrow is only used for one fcntl that fails on a descriptor that isn't open.
    let borrowed = unsafe { BorrowedFd::borrow_raw(fd) };
    nix::fcntl::fcntl(borrowed, nix::fcntl::FcntlArg::F_GETFD)?;
    Ok(borrowed)
}

/// A descriptor that a message has just brought.
pub(crate) fn own(fd: RawFd) -> OwnedFd {
    // SAFETY: the kernel made this descriptor for the message's receiver, which is the caller; nobody else has it.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

unsafe extern "C" {
    fn d2i_X509_AUX(
        out: *mut *mut openssl_sys::X509,
        der: *mut *const u8,
        length: libc::c_long,
    ) -> *mut openssl_sys::X509;
    fn i2d_X509_AUX(certificate: *const openssl_sys::X509, out: *mut *mut u8) -> libc::c_int;
}

/// Parses a certificate that is followed by its trusted and rejected uses, which verification then enforces.
pub(crate) fn certificate_with_trust(der: &[u8]) -> Result<X509, ErrorStack> {
    let (mut start, length) = (der.as_ptr(), libc::c_long::try_from(der.len()).unwrap_or(0));
    // SAFETY: the library reads at most `length` bytes of `der` and returns a new certificate or null.
    let certificate = unsafe { d2i_X509_AUX(std::ptr::null_mut(), &raw mut start, length) };
    if certificate.is_null() {
        return Err(ErrorStack::get());
    }
    // SAFETY: the pointer is valid and nothing else owns it.
    Ok(unsafe { <X509 as foreign_types::ForeignType>::from_ptr(certificate) })
}

/// Encodes a certificate together with its trust settings, if it has any.
pub(crate) fn der_with_trust(certificate: &X509Ref) -> Result<Vec<u8>, ErrorStack> {
    // SAFETY: with a null buffer the library only computes the length.
    let length = unsafe { i2d_X509_AUX(certificate.as_ptr(), std::ptr::null_mut()) };
    let mut der = vec![0; usize::try_from(length).map_err(|_| ErrorStack::get())?];
    let mut end = der.as_mut_ptr();
    // SAFETY: `der` has the length that the library has just computed for this immutable certificate.
    if unsafe { i2d_X509_AUX(certificate.as_ptr(), &raw mut end) } == length {
        Ok(der)
    } else {
        Err(ErrorStack::get())
    }
}

/// Adds a list of revoked certificates to a store.
pub(crate) fn add_revoked(store: &mut X509StoreBuilderRef, list: &X509CrlRef) -> Result<(), ErrorStack> {
    // SAFETY: both are alive, and the store counts its own reference to the list.
    let done = unsafe { library::X509_STORE_add_crl(store.as_ptr(), list.as_ptr()) };
    if done == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// The content of an extension of the hello that a client has just sent. For callbacks about it alone: later there is none.
pub(crate) fn hello_extension(session: &SslRef, kind: u16) -> Option<&[u8]> {
    let (mut start, mut length) = (std::ptr::null(), 0);
    // SAFETY: the session is borrowed, and keeps the hello's bytes for as long as its callback may look at them.
    let found = unsafe {
        openssl_sys::SSL_client_hello_get0_ext(session.as_ptr(), kind.into(), &raw mut start, &raw mut length)
    };
    match found {
        1 if length == 0 => Some(&[]),
        // SAFETY: the library has just set both, and they are those of the session's own copy of the hello.
        1 => Some(unsafe { std::slice::from_raw_parts(start, length) }),
        _ => None,
    }
}

/// An OCSP certificate id in DER: what responses are found by.
pub(crate) fn ocsp_id(id: &::openssl::ocsp::OcspCertIdRef) -> Option<Vec<u8>> {
    // SAFETY: the id is borrowed; without a place to write to the call only counts.
    let length = unsafe { library::i2d_OCSP_CERTID(id.as_ptr(), std::ptr::null_mut()) };
    let mut bytes = vec![0; usize::try_from(length).ok().filter(|&length| length > 0)?];
    let mut end = bytes.as_mut_ptr();
    // SAFETY: there is room for as many bytes as the same call has just counted.
    let written = unsafe { library::i2d_OCSP_CERTID(id.as_ptr(), &raw mut end) };
    (written == length).then_some(bytes)
}

/// An OCSP response as the library prints it.
pub(crate) fn ocsp_text(response: &::openssl::ocsp::OcspResponseRef) -> Option<String> {
    /// `BIO_CTRL_INFO`: where the text is.
    const INFO: libc::c_int = 3;
    // SAFETY: a buffer of the library's own, which is freed below; the text is copied before.
    unsafe {
        let out = openssl_sys::BIO_new(openssl_sys::BIO_s_mem());
        if out.is_null() {
            return None;
        }
        let printed = library::OCSP_RESPONSE_print(out, response.as_ptr(), 0) == 1;
        let mut start: *mut u8 = std::ptr::null_mut();
        let length = openssl_sys::BIO_ctrl(out, INFO, 0, (&raw mut start).cast());
        let text = usize::try_from(length)
            .ok()
            .filter(|_| printed && !start.is_null())
            .map(|length| String::from_utf8_lossy(std::slice::from_raw_parts(start, length)).into_owned());
        openssl_sys::BIO_free_all(out);
        text
    }
}

/// The version of a list of revoked certificates, counted from 0, and the library's number of the algorithm that it is signed with.
pub(crate) fn revoked_form(list: &X509CrlRef) -> (i64, i32) {
    // SAFETY: the list is borrowed, and both calls only read a number from it.
    unsafe {
        (library::X509_CRL_get_version(list.as_ptr()), library::X509_CRL_get_signature_nid(list.as_ptr()))
    }
}

/// Types of the extensions in the hello that a client has just sent, two bytes each. For callbacks about it alone.
pub(crate) fn hello_extensions(session: &SslRef) -> Vec<u8> {
    let (mut start, mut length) = (std::ptr::null_mut(), 0);
    // SAFETY: the session is borrowed; the library sets both to a list that it has made for the caller.
    let found = unsafe {
        openssl_sys::SSL_client_hello_get1_extensions_present(
            session.as_ptr(),
            &raw mut start,
            &raw mut length,
        )
    };
    if found != 1 || start.is_null() {
        return Vec::new();
    }
    // SAFETY: the list has that length, is the caller's, and is freed once, after it was copied.
    unsafe {
        let types = std::slice::from_raw_parts(start, length);
        let bytes = types.iter().flat_map(|kind| (*kind as u16).to_be_bytes()).collect();
        openssl_sys::OPENSSL_free(start.cast());
        bytes
    }
}

/// The version that the hello of a client names, as TLS numbers it. For callbacks about it alone.
pub(crate) fn hello_version(session: &SslRef) -> u16 {
    // SAFETY: the session is borrowed, and the call only reads a number from it.
    unsafe { openssl_sys::SSL_client_hello_get0_legacy_version(session.as_ptr()) as u16 }
}

/// Cipher suites in the hello that a client has just sent, two bytes each. OpenSSL has them for callbacks about it alone, AWS-LC once
/// the handshake is over.
pub(crate) fn hello_ciphers(session: &SslRef) -> &[u8] {
    let mut start = std::ptr::null();
    // SAFETY: the session is borrowed, and keeps the hello's bytes for as long as its callback may look at them.
    unsafe {
        let length = openssl_sys::SSL_client_hello_get0_ciphers(session.as_ptr(), &raw mut start);
        if length == 0 || start.is_null() { &[] } else { std::slice::from_raw_parts(start, length) }
    }
}

/// The random bytes of a session's client and of its server.
pub(crate) fn randoms(session: &SslRef) -> [Vec<u8>; 2] {
    let read: [unsafe extern "C" fn(_, _, _) -> _; 2] =
        [openssl_sys::SSL_get_client_random, openssl_sys::SSL_get_server_random];
    read.map(|read| {
        let mut bytes = vec![0; 32];
        // SAFETY: the session is borrowed, and there is room for as many bytes as are asked for.
        let length = unsafe { read(session.as_ptr(), bytes.as_mut_ptr(), bytes.len()) };
        bytes.truncate(length);
        bytes
    })
}

/// A certificate's version, counted from 0.
pub(crate) fn certificate_version(certificate: &X509Ref) -> i32 {
    // SAFETY: the certificate is borrowed, and the call only reads a small number from it.
    unsafe { openssl_sys::X509_get_version(certificate.as_ptr()) as i32 }
}

/// The authority that the certificate of a session's peer was traced back to.
pub(crate) fn root(session: &SslRef) -> Option<X509> {
    // SAFETY: the session is borrowed, and the chain is its own.
    let chain = unsafe { openssl_sys::SSL_get0_verified_chain(session.as_ptr()) };
    // SAFETY: as above, and it is no null pointer.
    let chain = (!chain.is_null()).then(|| unsafe { StackRef::<X509>::from_ptr(chain) })?;
    chain.iter().last().map(ToOwned::to_owned)
}

/// Has a context offer and take these cipher suites of TLS 1.3.
pub(crate) fn set_suites(context: &mut SslContextBuilder, list: &str) -> Result<(), ErrorStack> {
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the context is borrowed, and the text ends with a zero byte and outlives the call, which copies it.
    let done = unsafe { openssl_sys::SSL_CTX_set_ciphersuites(context.as_ptr(), list.as_ptr()) };
    if done == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}

/// Has a context choose among signature algorithms.
pub(crate) fn set_signatures(context: &mut SslContextBuilder, list: &str) -> Result<(), ErrorStack> {
    let list = std::ffi::CString::new(list).map_err(|_| ErrorStack::get())?;
    // SAFETY: the context is borrowed, and the text ends with a zero byte and outlives the call, which copies it.
    let done = unsafe { openssl_sys::SSL_CTX_set1_sigalgs_list(context.as_ptr(), list.as_ptr()) };
    if done == 1 { Ok(()) } else { Err(ErrorStack::get()) }
}
