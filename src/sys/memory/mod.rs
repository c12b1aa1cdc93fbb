//! The global allocator.

pub(crate) mod exhaustion;
pub(crate) mod reserve;
pub(crate) mod tls_library;

use libmimalloc_sys::{mi_free, mi_malloc, mi_realloc, mi_zalloc};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};

/// Allocator that forwards to mimalloc. It uses plain `mi_malloc` whenever that gives enough alignment,
/// because mimalloc's `_aligned` functions use more memory and are slower for larger sizes.
pub(crate) struct Allocator;

/// Alignment that mimalloc guarantees for allocations of at least this many bytes. A smaller allocation is
/// only aligned to its own size.
const DEFAULT_ALIGN: usize = 16;

/// Returns whether mimalloc's default alignment satisfies `layout`.
#[inline]
fn fits_default_align(layout: Layout) -> bool {
    layout.align() <= DEFAULT_ALIGN && layout.align() <= layout.size()
}

/// Allocates with more than the default alignment, as tokio does for every task. A plain block whose size is a
/// multiple of the alignment is almost always aligned, whereas `mi_malloc_aligned` would use the next size class.
///
/// # Safety
///
/// The contract of [`GlobalAlloc::alloc`] applies.
#[inline]
unsafe fn alloc_aligned(layout: Layout) -> *mut u8 {
    // SAFETY: `mi_malloc` accepts any size, a misaligned block is freed unused, and the caller vouches for `layout`.
    unsafe {
        let block = mi_malloc(layout.size());
        if block.addr() & (layout.align() - 1) == 0 {
            return block.cast();
        }
        mi_free(block);
        MiMalloc.alloc(layout)
    }
}

// SAFETY: all memory comes from mimalloc, which allows mixing its plain and `_aligned` functions. The plain
// ones align to 16 bytes, except that allocations of up to 8 bytes are aligned to 8.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        reserve::with_fallback(layout.size(), move || {
            if fits_default_align(layout) {
                // SAFETY: `mi_malloc` accepts any size.
                unsafe { mi_malloc(layout.size()) }.cast()
            } else {
                // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
                unsafe { alloc_aligned(layout) }
            }
        })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        reserve::with_fallback(layout.size(), move || {
            if fits_default_align(layout) {
                // SAFETY: `mi_zalloc` accepts any size.
                unsafe { mi_zalloc(layout.size()) }.cast()
            } else {
                // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc_zeroed`.
                unsafe { MiMalloc.alloc_zeroed(layout) }
            }
        })
    }

    #[inline]
    unsafe fn dealloc(&self, memory: *mut u8, _layout: Layout) {
        // SAFETY: `memory` was allocated by mimalloc through this allocator.
        unsafe { mi_free(memory.cast()) }
    }

    #[inline]
    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        reserve::with_fallback(size, move || {
            if fits_default_align(layout) && layout.align() <= size {
                // SAFETY: `memory` was allocated by mimalloc through this allocator, and `mi_realloc`
                // accepts any size.
                unsafe { mi_realloc(memory.cast(), size) }.cast()
            } else {
                // SAFETY: the caller upholds the contract of `GlobalAlloc::realloc`.
                unsafe { MiMalloc.realloc(memory, layout, size) }
            }
        })
    }
}

// SAFETY: these are mimalloc's declarations, and any thread may call the functions at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_version() -> std::ffi::c_int;
}

/// Returns mimalloc's version, such as `3.3.2`.
pub(crate) fn allocator_version() -> String {
    let number = mi_version();
    format!("{}.{}.{}", number / 10_000, number / 100 % 100, number % 100)
}

/// Returns freed memory to the kernel. mimalloc does that only during later allocations, so an idle process
/// would keep the temporary memory of loading a configuration.
pub(crate) fn release_freed() {
    mi_collect(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_have_the_requested_alignment() {
        for align in [1, 2, 4, 8, 16, 32, 64, 4096] {
            for size in (0..200).map(|n| 1 + n * n) {
                let layout = Layout::from_size_align(size, align).unwrap_or(Layout::new::<u8>());
                let larger = 2 * size + 1;
                // SAFETY: each allocation is reallocated and freed with its current layout.
                unsafe {
                    let piece = Allocator.alloc(layout);
                    assert!(piece.addr().is_multiple_of(align), "{size} {align}");
                    piece.write(7);
                    let piece = Allocator.realloc(piece, layout, larger);
                    assert!(piece.addr().is_multiple_of(align), "{size} {align}");
                    assert_eq!(piece.read(), 7);
                    Allocator.dealloc(piece, Layout::from_size_align_unchecked(larger, align));
                    let zeroed = Allocator.alloc_zeroed(layout);
                    assert!(zeroed.addr().is_multiple_of(align), "{size} {align}");
                    assert!(std::slice::from_raw_parts(zeroed, size).iter().all(|byte| *byte == 0));
                    Allocator.dealloc(zeroed, layout);
                }
            }
        }
    }
}
