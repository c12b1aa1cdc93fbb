//! Calls PCRE2. The `pcre2` crate offers neither a limit for each search nor a callout, and panics without memory.
#![allow(unsafe_code)]

use super::{Deadline, Groups, MatchError};
use pcre2_sys as ffi;
use std::cell::RefCell;
use std::ffi::{CStr, c_int, c_void};
use std::ptr::{self, NonNull};

/// Backtracking memory of the interpreter in a search with a step limit, in KiB. Each thread keeps this memory.
const MAX_KEPT_MEMORY: u32 = 64;
/// Backtracking memory of a search with a deadline, in KiB. It is allocated as needed, and freed afterwards.
const MAX_MEMORY: u32 = 64 << 10;
/// `PCRE2_INFO_FIRSTCODETYPE` of an expression that can match only at the start of a line.
const STARTS_AT_LINE: u32 = 2;

unsafe extern "C" {
    /// Missing from `pcre2-sys`.
    fn pcre2_set_callout_8(
        context: *mut ffi::pcre2_match_context_8,
        callout: unsafe extern "C" fn(*mut c_void, *mut c_void) -> c_int,
        data: *mut c_void,
    ) -> c_int;
}

/// Returns PCRE2's version and date, such as `10.46 2025-08-27`.
pub fn pcre2_version() -> String {
    let mut text = [0_u8; 64];
    // SAFETY: pcre2api(3) requires room for 24 bytes.
    unsafe { ffi::pcre2_config_8(ffi::PCRE2_CONFIG_VERSION, text.as_mut_ptr().cast()) };
    CStr::from_bytes_until_nul(&text).unwrap_or_default().to_string_lossy().into_owned()
}

/// The positions at which PCRE2 attempts a match.
#[derive(Clone, Copy, Debug)]
pub(super) enum Attempts {
    One,
    EachLine,
    EachByte,
}

/// A compiled expression.
#[derive(Debug)]
pub(super) struct Code {
    code: NonNull<ffi::pcre2_code_8>,
    has_machine_code: bool,
    pub(super) attempts: Attempts,
    /// The number of capture groups, including group 0.
    pub(super) group_count: u32,
}

// SAFETY: the code belongs to no thread.
unsafe impl Send for Code {}
// SAFETY: PCRE2 does not modify the code while it matches, and every other use needs `&mut self`.
unsafe impl Sync for Code {}

impl Code {
    /// Compiles `source` with PCRE2's option bits.
    pub(super) fn compile(source: &str, options: u32) -> Result<Self, MatchError> {
        let mut error = 0;
        let mut offset = 0;
        // SAFETY: the length is that of `source`, and a null context selects the defaults.
        let code = unsafe {
            ffi::pcre2_compile_8(
                source.as_ptr(),
                source.len(),
                options,
                &mut error,
                &mut offset,
                ptr::null_mut(),
            )
        };
        let code = NonNull::new(code).ok_or(MatchError)?;

        let info = |what: u32| {
            let mut value = 0_u32;
            // SAFETY: the code is valid, and the three items below are of type `uint32_t`.
            unsafe { ffi::pcre2_pattern_info_8(code.as_ptr(), what, (&raw mut value).cast()) };
            value
        };
        let attempts = if info(ffi::PCRE2_INFO_ALLOPTIONS) & ffi::PCRE2_ANCHORED != 0 {
            Attempts::One
        } else if info(ffi::PCRE2_INFO_FIRSTCODETYPE) == STARTS_AT_LINE {
            Attempts::EachLine
        } else {
            Attempts::EachByte
        };
        Ok(Self {
            code,
            has_machine_code: false,
            attempts,
            group_count: info(ffi::PCRE2_INFO_CAPTURECOUNT) + 1,
        })
    }

    /// Runs the JIT compiler. Where the system forbids generated code, the expression is still interpreted.
    ///
    /// The expression must not enable UTF, because the machine code does not validate the text.
    pub(super) fn generate_machine_code(&mut self) {
        // SAFETY: the code is valid, and no search is using it.
        let status = unsafe { ffi::pcre2_jit_compile_8(self.code.as_ptr(), ffi::PCRE2_JIT_COMPLETE) };
        self.has_machine_code = status == 0;
    }

    /// Finds the first match at or after `start`. Fails if one attempt needs more than `max_steps`.
    #[inline]
    pub(super) fn search(
        &self,
        text: &[u8],
        start: usize,
        max_steps: u32,
    ) -> Result<Option<Groups>, MatchError> {
        thread_local! {
            static SEARCHER: RefCell<Option<Searcher>> = const { RefCell::new(None) };
        }
        SEARCHER.with_borrow_mut(|kept| {
            let searcher = match kept {
                Some(searcher) if searcher.group_count >= self.group_count => searcher,
                _ => kept.insert(Searcher::new(self.group_count, MAX_KEPT_MEMORY)?),
            };
            searcher.run(self, text, start, max_steps)
        })
    }

    /// Like [`Self::search`], but fails at `deadline`. The code must be compiled with `PCRE2_AUTO_CALLOUT`.
    pub(super) fn search_until(
        &self,
        text: &[u8],
        start: usize,
        deadline: &Deadline,
    ) -> Result<Option<Groups>, MatchError> {
        unsafe extern "C" fn check_deadline(_block: *mut c_void, deadline: *mut c_void) -> c_int {
            // SAFETY: this is the reference that `search_until` has passed, and that function is still running.
            let deadline = unsafe { &*deadline.cast::<Deadline>() };
            if deadline.has_passed() { ffi::PCRE2_ERROR_CALLOUT } else { 0 }
        }

        let mut searcher = Searcher::new(self.group_count, MAX_MEMORY)?;
        let data = ptr::from_ref(deadline).cast_mut().cast();
        // SAFETY: the context is valid, and is freed before the borrow of `deadline` ends.
        unsafe { pcre2_set_callout_8(searcher.context, check_deadline, data) };
        searcher.run(self, text, start, u32::MAX)
    }
}

impl Drop for Code {
    fn drop(&mut self) {
        // SAFETY: the code is valid, and is not used again.
        unsafe { ffi::pcre2_code_free_8(self.code.as_ptr()) }
    }
}

/// The limits and the memory of a search.
struct Searcher {
    context: *mut ffi::pcre2_match_context_8,
    data: *mut ffi::pcre2_match_data_8,
    /// The number of groups for which `data` has room.
    group_count: u32,
}

impl Searcher {
    #[cold]
    fn new(group_count: u32, max_memory: u32) -> Result<Self, MatchError> {
        // SAFETY: a null context selects the default allocator.
        let searcher = unsafe {
            Self {
                context: ffi::pcre2_match_context_create_8(ptr::null_mut()),
                data: ffi::pcre2_match_data_create_8(group_count, ptr::null_mut()),
                group_count,
            }
        };
        if searcher.context.is_null() || searcher.data.is_null() {
            return Err(MatchError);
        }
        // SAFETY: the context is valid.
        unsafe { ffi::pcre2_set_heap_limit_8(searcher.context, max_memory) };
        Ok(searcher)
    }

    #[inline]
    fn run(
        &mut self,
        code: &Code,
        text: &[u8],
        start: usize,
        max_steps: u32,
    ) -> Result<Option<Groups>, MatchError> {
        if start > text.len() {
            return Ok(None);
        }
        // The machine code reads the aligned block around the text, so an empty text also needs a real address.
        let subject = if text.is_empty() { c"".as_ptr().cast() } else { text.as_ptr() };
        let run = if code.has_machine_code { ffi::pcre2_jit_match_8 } else { ffi::pcre2_match_8 };
        // SAFETY: all pointers are valid, and `start` lies within the text.
        let status = unsafe {
            ffi::pcre2_set_match_limit_8(self.context, max_steps);
            run(code.code.as_ptr(), subject, text.len(), start, 0, self.data, self.context)
        };
        if status == ffi::PCRE2_ERROR_NOMATCH {
            return Ok(None);
        }

        let written = usize::try_from(status).map_err(|_| MatchError)?;
        // SAFETY: a positive status is the number of pairs of offsets that PCRE2 has written.
        let offsets = unsafe {
            std::slice::from_raw_parts(ffi::pcre2_get_ovector_pointer_8(self.data).cast(), written)
        };
        Ok(Some(Groups::new(offsets.iter().copied(), code.group_count)))
    }
}

impl Drop for Searcher {
    fn drop(&mut self) {
        // SAFETY: both pointers are valid or null, and are not used again.
        unsafe {
            ffi::pcre2_match_data_free_8(self.data);
            ffi::pcre2_match_context_free_8(self.context);
        }
    }
}
